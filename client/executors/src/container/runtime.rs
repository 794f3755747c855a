//! What an attempt needs from podman, Docker or Kubernetes.

use std::{collections::BTreeMap, time::Duration};

use quorus_sdk::TaskError;
use serde_json::Value;

use super::{
    attempt::Attempt,
    engine::Engine,
    job::Job,
    phase::{Found, Trouble},
    pods::Pods,
    profiles::Profile,
};
use crate::{files::StoredFile, results::Contents};

/// The files and the results of a command that has failed.
pub(super) type Kept = (Result<BTreeMap<String, StoredFile>, TaskError>, Result<Contents, TaskError>);

#[derive(Debug)]
pub(super) enum Runtime {
    Engine(Engine),
    Pods(Box<Pods>),
}

impl Runtime {
    /// What people call the container of a job.
    pub(super) fn name(&self, job: &Job) -> String {
        match self {
            Self::Engine(_) => format!("the container {}", job.attempt_name()),
            Self::Pods(_) => format!("the pod {}", job.name),
        }
    }

    /// The failure of an attempt whose container has gone.
    pub(super) fn lost(&self, job: &Job) -> TaskError {
        match self {
            Self::Engine(_) => TaskError::failed("ContainerLost", format!("{} was removed", self.name(job))),
            Self::Pods(_) => TaskError::failed("Evicted", format!("{} was deleted", self.name(job))),
        }
    }

    /// Gives a job the smaller resources of its profiles, where it only has the worker's maximum. Fails if they don't fit together.
    pub(super) fn lower_defaults(&self, job: &mut Job, profiles: &[Profile]) -> Result<(), TaskError> {
        match self {
            Self::Engine(engine) => engine.lower_defaults(job, profiles),
            Self::Pods(pods) => pods.lower_defaults(job, profiles)?,
        }
        Ok(())
    }

    pub(super) async fn find(&self, attempt: &Attempt) -> Result<Option<Found>, Trouble> {
        match self {
            Self::Engine(engine) => engine.find(attempt).await,
            Self::Pods(pods) => pods.find(&attempt.job).await,
        }
    }

    /// Creates the container, and starts it.
    pub(super) async fn create(&self, attempt: &Attempt) -> Result<(), Trouble> {
        match self {
            Self::Engine(engine) => engine.create(attempt).await,
            Self::Pods(pods) => pods.create(attempt).await,
        }
    }

    /// Makes a container that was found belong to the attempt.
    pub(super) async fn adopt(&self, attempt: &Attempt, found: &Found) -> Result<(), Trouble> {
        match self {
            Self::Engine(_) => Ok(()),
            Self::Pods(pods) => pods.adopt(attempt, found).await,
        }
    }

    /// Like [`Runtime::find`], but may answer from what is known that the container is still at work.
    pub(super) async fn look(&self, attempt: &Attempt) -> Result<Option<Found>, Trouble> {
        match self {
            Self::Engine(engine) => engine.find(attempt).await,
            Self::Pods(pods) => pods.look(&attempt.job).await,
        }
    }

    /// Hands on stdout and stderr from their beginnings. If it `follows`, it ends with the container.
    pub(super) async fn read_log(&self, job: &Job, follows: bool, out: impl FnMut(&[u8]), err: impl FnMut(&[u8])) -> Result<(), String> {
        match self {
            Self::Engine(engine) => engine.read_log(job, follows, out, err).await,
            // Kubernetes joins both streams.
            Self::Pods(pods) => pods.read_log(job, follows, out).await,
        }
    }

    /// After the command has succeeded: the member `files` of the output, and the contents of the results.
    pub(super) async fn outputs(&self, attempt: &Attempt) -> Result<(Value, Contents), TaskError> {
        match self {
            Self::Engine(engine) => Ok((serde_json::json!(engine.outputs(attempt, false).await?), engine.results(&attempt.job).await?)),
            Self::Pods(pods) => pods.outputs(&attempt.job).await,
        }
    }

    /// After the command has failed: the outputs that it has made, and the contents of its results.
    pub(super) async fn kept_outputs(&self, attempt: &Attempt) -> Kept {
        match self {
            Self::Engine(engine) => (engine.outputs(attempt, true).await, engine.results(&attempt.job).await),
            Self::Pods(pods) => pods.kept_outputs(&attempt.job, &attempt.context).await,
        }
    }

    /// The name of each volume of a run, with the labels that name the run.
    pub(super) async fn volumes(&self) -> Result<Vec<(String, Value)>, String> {
        match self {
            Self::Engine(engine) => engine.volumes().await,
            Self::Pods(pods) => pods.volumes().await,
        }
    }

    pub(super) async fn remove_volume(&self, name: &str) -> Result<(), String> {
        match self {
            Self::Engine(engine) => engine.remove_volume(name).await,
            Self::Pods(pods) => pods.remove_volume(name).await,
        }
    }

    /// Sends SIGTERM to the command.
    pub(super) async fn terminate(&self, job: &Job, grace: Duration) -> Result<(), String> {
        match self {
            Self::Engine(engine) => engine.terminate(job).await,
            Self::Pods(pods) => pods.terminate(job, grace).await,
        }
    }

    /// Kills and removes the container, unless it belongs to an attempt after the one with this token.
    pub(super) async fn remove(&self, job: &Job, token: u64) -> Result<(), String> {
        match self {
            Self::Engine(engine) => engine.remove(&job.attempt_name()).await,
            Self::Pods(pods) => pods.remove(job, token, 1).await,
        }
    }
}
