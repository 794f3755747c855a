//! Task type `quorus.container`: runs a command in a container of podman or Docker, or in a pod. `docs/containers.md` has its
//! input. Its output is that of [`exec`](mod@super::exec).
//!
//! | | pure | acts |
//! |---|---|---|
//! | both | `job.rs`, `images.rs`, `paths.rs`, `profiles.rs`, `parameters.rs`: what to run. `phase.rs`: what a state means | `attempt.rs`, `logs.rs`, `folder.rs`, `volumes.rs` |
//! | podman, Docker | `engine/format.rs` | `engine/mod.rs`, `engine/guard.rs` |
//! | Kubernetes | `pods/template.rs`, `pods/manifest.rs`, `pods/mounts.rs`, `pods/status.rs`, `pods/claims.rs`, `pods/stamped.rs` | `pods/mod.rs`, `pods/api.rs`, `pods/events.rs`, `pods/upkeep.rs`, `pods/transfer.rs` |
//!
//! Invariants:
//! - The name of a container follows from its task, and an attempt looks for it before it creates one. So neither a restart
//!   of the worker nor a lost answer makes a second one.
//! - A container that has ended stays until a node has acknowledged its outcome.
//! - A container does not depend on its worker to go away: the guard removes containers, and other workers remove pods.
//! - The values of secrets are in no argument of a program, and in no definition of a pod.

mod attempt;
mod engine;
mod folder;
mod images;
mod job;
mod logs;
mod parameters;
mod paths;
mod phase;
mod pods;
mod profiles;
mod program;
mod runtime;
mod volumes;

use std::{convert::Infallible, path::PathBuf, sync::Arc, time::Duration};

use quorus_sdk::{Client, Output, TaskContext, TaskError};
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use engine::{EngineSettings, Pull, guard, run_option};
pub use images::ImagePattern;
pub use job::Rules;
pub use pods::{PodSettings, PodTemplate, Transfer};
pub use profiles::{Profile, Profiles};
pub use volumes::RunVolumes;

use crate::files::Storage;
pub use quorus_sdk::WorkerState;
use runtime::Runtime;

/// Type of the tasks that this executor handles.
pub const TASK_TYPE: &str = "quorus.container";

/// How long a worker that stops waits for the removal of its containers.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

/// Settings for both containers and pods.
#[derive(Clone, Debug)]
pub struct Settings {
    /// What steps may ask for.
    pub rules: Rules,
    /// Where the files of steps are.
    pub storage: Option<Storage>,
    /// How long a container may wait for its image, or a pod for its machine.
    pub start_timeout: Duration,
    /// The folder of the [`WorkerState`] that the worker is built with.
    pub state: PathBuf,
}

/// What a worker offers to the steps that ask for it.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// What steps may name in `profiles`.
    pub profiles: Profiles,
    /// Lets steps have a `volume`. Only [`Containers::maintain_with`] deletes volumes.
    pub volumes: Option<RunVolumes>,
}

/// Executes tasks in containers or pods. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Containers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    settings: Settings,
    extras: Extras,
    runtime: Runtime,
    attempts: TaskTracker,
    /// Cancelled when the worker has stopped, and all containers must go.
    closing: CancellationToken,
}

impl Containers {
    /// Uses podman or Docker. Fails if it does not work. Another process must run [`guard`].
    pub async fn of_engine(settings: Settings, engine: EngineSettings) -> Result<Self, String> {
        Self::of_engine_with(settings, engine, Extras::default()).await
    }

    /// Like [`Containers::of_engine`], with profiles or volumes.
    pub async fn of_engine_with(settings: Settings, engine: EngineSettings, extras: Extras) -> Result<Self, String> {
        Ok(Self::new(settings, extras, Runtime::Engine(engine::Engine::connect(engine).await?)))
    }

    /// Uses Kubernetes, through the program `quorus-kube`, which must be beside this one or in `PATH`. Fails if Kubernetes
    /// does not answer, if a right is missing, or if it refuses the template.
    pub async fn of_kubernetes(settings: Settings, pods: PodSettings) -> Result<Self, String> {
        Self::of_kubernetes_with(settings, pods, Extras::default()).await
    }

    /// Like [`Containers::of_kubernetes`], with profiles or volumes.
    pub async fn of_kubernetes_with(settings: Settings, pods: PodSettings, extras: Extras) -> Result<Self, String> {
        let pods = pods::Pods::connect(pods, &settings, &extras).await?;
        Ok(Self::new(settings, extras, Runtime::Pods(Box::new(pods))))
    }

    fn new(settings: Settings, extras: Extras, runtime: Runtime) -> Self {
        Self(Arc::new(Shared { settings, extras, runtime, attempts: TaskTracker::new(), closing: CancellationToken::new() }))
    }

    /// Runs the container of a task, and returns its output.
    pub async fn execute(self, context: TaskContext) -> Result<Output, TaskError> {
        let (result, received) = oneshot::channel();
        // A task of its own, because it goes on after the result, and after this future was dropped.
        self.0.attempts.spawn(attempt::execute(Arc::clone(&self.0), context, result));
        received.await.unwrap_or_else(|_| Err(TaskError::failed("Panic", "the attempt has panicked; the worker's log has the details")))
    }

    /// Must run beside the worker. It renews the claims on pods, and removes the pods that nobody claims.
    pub async fn maintain(&self) -> Infallible {
        self.maintain_pods(None).await
    }

    /// Like [`Containers::maintain`], but spares each pod whose attempt the cluster calls valid, and deletes the volumes of runs.
    pub async fn maintain_with(&self, cluster: &Client) -> Infallible {
        let Some(settings) = &self.0.extras.volumes else { match self.maintain_pods(Some(cluster)).await {} };
        tokio::select! {
            never = self.maintain_pods(Some(cluster)) => never,
            never = volumes::maintain(&self.0.runtime, cluster, settings.keep) => never,
        }
    }

    async fn maintain_pods(&self, cluster: Option<&Client>) -> Infallible {
        match &self.0.runtime {
            Runtime::Engine(_) => std::future::pending().await,
            Runtime::Pods(pods) => pods.maintain(&self.0.settings.state, cluster).await,
        }
    }

    /// For a cluster that ends with its worker: removes the containers, and the volumes that this worker has made with an engine.
    pub async fn remove_all_with_volumes(self) {
        self.clone().remove_all().await;
        if let Runtime::Engine(engine) = &self.0.runtime {
            engine.remove_own_volumes().await;
        }
    }

    /// After the worker has stopped: removes all its containers.
    pub async fn remove_all(self) {
        self.0.closing.cancel();
        self.0.attempts.close();
        if tokio::time::timeout(CLOSE_WITHIN, self.0.attempts.wait()).await.is_err() {
            tracing::warn!(left = self.0.attempts.len(), "not all containers are removed yet; they go when their leases have ended");
        }
    }

    /// After the worker has stopped: leaves its containers to the next one.
    pub async fn leave_all(self) {
        if let Runtime::Pods(pods) = &self.0.runtime {
            // With an older claim, the next worker only has less time.
            let _ = tokio::time::timeout(CLOSE_WITHIN, pods.renew_claims()).await;
        }
    }
}
