//! What an attempt needs from podman, Docker or Kubernetes.

use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;

use super::{
    attempt::Attempt,
    engine::Engine,
    job::Job,
    phase::{Found, Trouble},
    pods::Pods,
};
use crate::TaskError;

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

    /// A command that prints the log from its beginning. If it `follows`, it ends with the container.
    pub(super) fn logs(&self, job: &Job, follows: bool) -> Command {
        match self {
            Self::Engine(engine) => engine.logs(job, follows),
            Self::Pods(pods) => pods.logs(job, follows),
        }
    }

    /// After the command has succeeded: the member `files` of the output.
    pub(super) async fn outputs(&self, attempt: &Attempt) -> Result<Value, TaskError> {
        match self {
            Self::Engine(engine) => engine.outputs(attempt, false).await.map(|files| serde_json::json!(files)),
            Self::Pods(pods) => pods.outputs(&attempt.job).await,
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
            Self::Pods(pods) => pods.remove(&job.key, token, 1).await,
        }
    }
}
