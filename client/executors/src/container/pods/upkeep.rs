//! What a worker does beside its attempts: it follows all pods, renews its claims, and deletes pods whose attempts have ended.

use std::{convert::Infallible, path::Path, time::Duration};

use futures::StreamExt as _;
use quorus_sdk::Client;
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, sleep};
use tonic::Code;
use tracing::{debug, info, warn};

use super::{
    super::{folder::Folder, job::KEY_LABEL, volumes::run_of},
    PODS, Pods,
    api::Refusal,
    claims::{CLAIM_ANNOTATION, Known},
    status,
};

/// Longest time between two renewals of the claims. The claim of a worker that dies may be this old, and must outlast its lease.
const RENEW_EVERY_MAX: Duration = Duration::from_secs(5);
const RENEWALS_AT_ONCE: usize = 32;
/// Pause between two lists. Without the right to watch, it grows with the number of pods.
const LIST_EVERY: Duration = Duration::from_secs(1);
const PAUSE_PER_POD: Duration = Duration::from_millis(10);
/// A watch ends after this time, and a new list follows. So a connection that is dead without a sign does not matter for long.
const WATCH_FOR: Duration = Duration::from_secs(60);

impl Pods {
    /// `cluster` is asked before a pod without a claim is deleted.
    pub(in super::super) async fn maintain(&self, state: &Path, cluster: Option<&Client>) -> Infallible {
        let ticks = || {
            let mut ticks = tokio::time::interval((self.orphan_timeout / 5).min(RENEW_EVERY_MAX));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        };
        let renew = async {
            let mut ticks = ticks();
            loop {
                ticks.tick().await;
                self.renew_claims().await;
            }
        };
        let sweep = async {
            let mut ticks = ticks();
            loop {
                ticks.tick().await;
                self.remove_lost().await;
                self.remove_orphans(cluster).await;
                Folder::all(state).iter().filter(|folder| folder.is_expired() && !self.is_in_use(folder)).for_each(Folder::remove);
            }
        };
        tokio::select! {
            never = self.follow() => never,
            never = renew => never,
            never = sweep => never,
        }
    }

    async fn follow(&self) -> Infallible {
        let mut is_told = false;
        loop {
            let mut pause = LIST_EVERY;
            match self.api.list(PODS, KEY_LABEL).await {
                Ok(mut list) => {
                    is_told = false;
                    let pods = list["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
                    let pause_of_pods = PAUSE_PER_POD * u32::try_from(pods.len()).unwrap_or(u32::MAX);
                    self.known.lock().replace(pods, Instant::now());
                    let version = list["metadata"]["resourceVersion"].as_str().unwrap_or_default();
                    if !self.may_watch || matches!(tokio::time::timeout(WATCH_FOR, self.watch(version)).await, Ok(Err(_))) {
                        pause += pause_of_pods;
                    }
                }
                Err(Refusal { message, .. }) => {
                    if !std::mem::replace(&mut is_told, true) {
                        warn!(error = message, "pods can't be listed");
                    }
                    // Their workers could not renew their claims either, and their kubelets could confirm nothing.
                    *self.known.lock() = Known::default();
                }
            }
            sleep(pause).await;
        }
    }

    /// Takes the changes after a list, until the server ends the watch.
    async fn watch(&self, version: &str) -> Result<(), Refusal> {
        let mut response = self.api.stream(&format!("{PODS}?watch=true&labelSelector={KEY_LABEL}&resourceVersion={version}")).await?;
        let mut buffer = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            buffer.extend_from_slice(&chunk);
            let complete = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            for line in buffer[..complete].split_inclusive(|byte| *byte == b'\n') {
                let mut event: Value = serde_json::from_slice(line).unwrap_or_default();
                let pod = event.get_mut("object").map(Value::take).unwrap_or_default();
                match event["type"].as_str() {
                    Some("ADDED" | "MODIFIED") => self.known.lock().put(pod, Instant::now()),
                    Some("DELETED") => self.known.lock().remove(&pod),
                    _ => return Ok(()),
                }
            }
            buffer.drain(..complete);
        }
        Ok(())
    }

    pub(in super::super) async fn renew_claims(&self) {
        let names: Vec<String> = self.claimed.lock().iter().map(|(name, _)| name.clone()).collect();
        let claim = &json!({"annotations": {CLAIM_ANNOTATION: self.new_claim()}});
        let renewals = futures::stream::iter(names).map(|name| async move { self.api.patch(&format!("{PODS}/{name}"), claim).await.err() });
        let failed: Vec<Refusal> = renewals.buffer_unordered(RENEWALS_AT_ONCE).filter_map(std::future::ready).collect().await;
        if let Some(first) = failed.first() {
            warn!(pods = failed.len(), error = first.message, "claims on pods can't be renewed; the pods go on");
        }
    }

    /// A pod on a lost machine keeps its name until it is deleted by force. Its attempt has some time to see the cause.
    async fn remove_lost(&self) {
        let lost = self.known.lock().lost_for(RENEW_EVERY_MAX, Instant::now());
        for pod in lost {
            let name = pod["metadata"]["name"].as_str();
            match self.api.delete(PODS, &pod, 0).await {
                Ok(()) => warn!(name, "a pod is deleted by force, because its machine has not confirmed its end"),
                Err(Refusal { message, .. }) => debug!(name, error = message, "a pod on a lost machine can't be deleted now"),
            }
        }
    }

    async fn remove_orphans(&self, cluster: Option<&Client>) {
        let suspects = self.known.lock().suspects(Instant::now());
        futures::stream::iter(suspects)
            .for_each_concurrent(RENEWALS_AT_ONCE, |pod| async move {
                let name = pod["metadata"]["name"].as_str().unwrap_or_default();
                if self.claimed.lock().iter().any(|(own, _)| own == name) {
                    return;
                }
                // A claim also runs out if its worker can't reach Kubernetes. Only the cluster knows whether the attempt is valid.
                let asked = async { Some(cluster?.check_run(run_of(&pod["metadata"]["annotations"])).await) };
                let is_orphan = match asked.await {
                    Some(Ok(run)) => run.token != status::token(&pod),
                    Some(Err(error)) => match error.api().map(|error| error.code) {
                        Some(Code::InvalidArgument) => self.accepts_updates(name).await,
                        // The pod is of another team, whose workers judge it.
                        Some(Code::PermissionDenied) => false,
                        _ => return warn!(%error, name, "a pod without a claim stays, because the cluster can't be asked about it"),
                    },
                    None => self.accepts_updates(name).await,
                };
                if is_orphan {
                    match self.api.delete(PODS, &pod, 1).await {
                        Ok(()) => info!(name, "a pod that no worker has claimed is removed"),
                        Err(Refusal { message, .. }) => warn!(name, error = message, "a pod that no worker has claimed can't be removed"),
                    }
                }
            })
            .await;
    }

    /// If the cluster can't say more: true if the pod's worker could have renewed its claim. A webhook that is down prevents that.
    async fn accepts_updates(&self, name: &str) -> bool {
        let claim = json!({"annotations": {CLAIM_ANNOTATION: self.new_claim()}});
        if self.api.patch(&format!("{PODS}/{name}?dryRun=All"), &claim).await.is_err() {
            return false;
        }
        // The webhook may have come back just now. If the claim is renewed meanwhile, the deletion is refused.
        sleep(RENEW_EVERY_MAX).await;
        true
    }
}
