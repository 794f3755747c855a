//! The volumes that the steps of a run share. The first step that names one makes it, and any worker deletes it when the
//! cluster says that the run is over.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use quorus_proto::v1::{CheckRunRequest, CheckRunResponse, RunStatus};
use quorus_sdk::Client;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tonic::Code;
use tracing::{info, warn};

use super::runtime::Runtime;

/// These name the run and the step of a container or a volume. In Kubernetes they are annotations.
pub(super) const CLUSTER_LABEL: &str = "quorus/cluster";
pub(super) const NAMESPACE_LABEL: &str = "quorus/namespace";
pub(super) const RUN_ID_LABEL: &str = "quorus/run";
pub(super) const RUN_LABEL: &str = "quorus/run-uid";
pub(super) const STEP_LABEL: &str = "quorus/step";

const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Pause between two questions about a volume that is kept, or that another worker has to judge.
const ASK_AGAIN: Duration = Duration::from_secs(60);

/// Settings for the volumes of runs. podman and Docker use only `keep`.
#[derive(Clone, Debug)]
pub struct RunVolumes {
    /// How long a volume is kept after its run has ended without success, for a retry.
    pub keep: Duration,
    /// In bytes.
    pub size: u64,
    /// The storage class. Default: that of the cluster.
    pub class: Option<String>,
    /// True if several machines can mount a volume at once.
    pub is_shared: bool,
}

/// The question about the run and the step that some labels name.
pub(super) fn run_of(labels: &Value) -> CheckRunRequest {
    let [namespace, run_id, run_uid, step] =
        [NAMESPACE_LABEL, RUN_ID_LABEL, RUN_LABEL, STEP_LABEL].map(|label| labels[label].as_str().unwrap_or_default().to_owned());
    CheckRunRequest { namespace, run_id, run_uid, step }
}

/// How long a volume stays at least. `None` if it can go. `cluster_id` is that of the cluster for which it was made.
fn stays(run: &CheckRunResponse, cluster_id: &str, keep: Duration) -> Option<Duration> {
    match (run.status(), run.ended_ago.and_then(|ago| Duration::try_from(ago).ok())) {
        // Another cluster may use the same engine or namespace.
        (RunStatus::Unspecified, _) if run.status == 0 => (run.cluster_id != cluster_id).then_some(ASK_AGAIN),
        (_, None) => Some(Duration::ZERO),
        (RunStatus::Succeeded, _) => None,
        (_, Some(ago)) => keep.checked_sub(ago).map(|left| left.min(ASK_AGAIN)),
    }
}

/// Deletes the volumes of runs that are over.
pub(super) async fn maintain(runtime: &Runtime, cluster: &Client, keep: Duration) -> Infallible {
    let mut due: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        sleep(LOOK_EVERY).await;
        let Ok(volumes) = runtime.volumes().await.inspect_err(|error| warn!(error, "the volumes of runs can't be listed")) else {
            continue;
        };
        due.retain(|_, at| *at > Instant::now());
        for (name, labels) in volumes {
            if due.contains_key(&name) {
                continue;
            }
            let stays = match cluster.check_run(run_of(&labels)).await {
                Ok(run) => stays(&run, labels[CLUSTER_LABEL].as_str().unwrap_or_default(), keep),
                Err(error) if error.api().is_some_and(|error| matches!(error.code, Code::PermissionDenied | Code::InvalidArgument)) => {
                    Some(ASK_AGAIN)
                }
                Err(error) => {
                    warn!(%error, "the volumes of runs stay, because the cluster can't be asked about them");
                    break;
                }
            };
            match stays {
                Some(time) => drop(due.insert(name, Instant::now() + time)),
                None => match runtime.remove_volume(&name).await {
                    Ok(()) => info!(name, "the volume of a run that is over is deleted"),
                    Err(error) => warn!(name, error, "the volume of a run that is over can't be deleted now"),
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_goes_after_a_success_or_when_no_retry_has_come() {
        let goes = |status: RunStatus, ended_ago: Option<i64>, cluster_id| {
            let ended_ago = ended_ago.map(|seconds| prost_types::Duration { seconds, nanos: 0 });
            let run = CheckRunResponse { cluster_id: "own".to_owned(), status: status.into(), ended_ago, token: 0 };
            stays(&run, cluster_id, Duration::from_secs(100)).is_none()
        };
        assert!(
            goes(RunStatus::Succeeded, Some(0), "own")
                && goes(RunStatus::Failed, Some(101), "restored")
                && goes(RunStatus::Unspecified, None, "own")
        );
        assert!(
            !goes(RunStatus::NeedsAttention, None, "own")
                && !goes(RunStatus::Failed, Some(99), "own")
                && !goes(RunStatus::Unspecified, None, "other")
        );
    }
}
