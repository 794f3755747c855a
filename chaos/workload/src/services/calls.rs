//! The calls of the last check. Each goes to one node, so that no other answers in its place.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use quorus_language::applying::{Call, Definition, Kind};
use quorus_sdk::v1::{self, GetClusterStatusResponse, cluster_service_client::ClusterServiceClient, run_service_client::RunServiceClient};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, client::Grpc};

use super::LastCheck;

/// The namespace of all definitions and runs.
pub(super) const NAMESPACE: &str = "default";
/// Longer than the pause before a background task starts again, and than a limit waits for the leases of a lost node.
const WORKS_WITHIN: Duration = Duration::from_secs(90);
const TRY_WITHIN: Duration = Duration::from_secs(15);
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Tries until it succeeds. Returns the last error if the time is over.
pub(super) async fn insist<T, F: Future<Output = anyhow::Result<T>>>(once: impl Fn() -> F) -> anyhow::Result<T> {
    let until = Instant::now() + WORKS_WITHIN;
    loop {
        let tried = timeout(TRY_WITHIN, Box::pin(once())).await.unwrap_or_else(|_| Err(anyhow!("no answer")));
        if tried.is_ok() || Instant::now() >= until {
            return tried;
        }
        sleep(AGAIN_AFTER).await;
    }
}

impl LastCheck<'_> {
    fn request<T>(&self, message: T) -> Request<T> {
        crate::site::request(message, self.site.key())
    }

    pub(super) async fn status(&self, place: usize) -> anyhow::Result<GetClusterStatusResponse> {
        let request = self.request(v1::GetClusterStatusRequest {});
        Ok(ClusterServiceClient::new(self.site.channel(place)?).get_cluster_status(request).await?.into_inner())
    }

    /// Waits for a wanted status in which all shards have leaders.
    pub(super) async fn until(&self, is_wanted: impl Fn(&GetClusterStatusResponse) -> bool) -> anyhow::Result<GetClusterStatusResponse> {
        insist(|| async {
            let status = self.status(0).await?;
            let leaders: Vec<u64> = status.shards.iter().map(|shard| shard.leader_node).collect();
            ensure!(!leaders.contains(&0) && is_wanted(&status), "group 0 and the shards have the leaders {leaders:?}");
            Ok(status)
        })
        .await
    }

    /// Returns false if the cluster can't do without the node.
    pub(super) async fn change_node(&self, node_id: u64, change: v1::NodeChange) -> anyhow::Result<bool> {
        insist(|| async {
            let request = v1::ChangeNodeRequest { node_id, change: change.into(), reason: "last check".to_owned(), ..Default::default() };
            match ClusterServiceClient::new(self.site.channel(0)?).change_node(self.request(request)).await {
                Ok(_) => Ok(true),
                Err(status) if status.code() == Code::FailedPrecondition => Ok(false),
                Err(status) => Err(status.into()),
            }
        })
        .await
    }

    pub(super) async fn start(&self, place: usize, workflow: &str, run_id: &str, input: &Value) -> anyhow::Result<()> {
        let input = Some(v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() });
        let request = v1::StartRunRequest { workflow: workflow.to_owned(), run_id: run_id.to_owned(), input, ..Default::default() };
        RunServiceClient::new(self.site.channel(place)?).start_run(self.request(request)).await?;
        Ok(())
    }

    pub(super) async fn history(&self, place: usize, run_id: &str) -> anyhow::Result<Vec<v1::HistoryEvent>> {
        let request = self.request(v1::GetRunHistoryRequest { run_id: run_id.to_owned(), page_size: 500, ..Default::default() });
        Ok(RunServiceClient::new(self.site.channel(place)?).get_run_history(request).await?.into_inner().events)
    }

    /// `spec` has the fields in flow style, without braces.
    pub(super) async fn apply(&self, kind: &str, name: &str, spec: &str) -> anyhow::Result<()> {
        let text = format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n");
        let read = quorus_language::read_resources(&text, name).pop().context("the definition is empty")?;
        let definition = Definition::read(&read).with_context(|| format!("{kind} {name} is invalid: {:?}", read.diagnostics))?;
        insist(|| self.send(definition.apply(), Code::Ok)).await.with_context(|| format!("applying {kind} {name}"))
    }

    /// A workflow is deleted when its runs have ended.
    pub(super) async fn delete(&self, kind: &str, name: &str) -> anyhow::Result<()> {
        let known = Kind::named(kind).context("there is no such kind")?;
        insist(|| self.send(known.delete(NAMESPACE, name), Code::NotFound)).await.with_context(|| format!("deleting {kind} {name}"))
    }

    async fn send(&self, call: Call, harmless: Code) -> anyhow::Result<()> {
        let mut grpc = Grpc::new(self.site.channel(0)?);
        grpc.ready().await?;
        match grpc.unary(self.request(call.request), call.path.parse()?, call.codec).await {
            Err(status) if status.code() != harmless => Err(status.into()),
            _ => Ok(()),
        }
    }
}
