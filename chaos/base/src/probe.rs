//! Measures for how long a small request could not be completed.
//!
//! The probe starts runs with a single `set` step, one after another, on the shard whose leader will fail. It tries
//! all nodes in turn until one completes the start. The gap is the longest time between two completed starts. These
//! starts are not recorded, so their runs are not part of the evidence (`is_unrecorded` in `chaos/check/src/record/evidence.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_proto::v1::{self, ConflictPolicy, ReusePolicy, StartRunRequest, run_service_client::RunServiceClient};
use quorus_sdk::{Client, monotonic_us};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};

use crate::view::groups_in;

/// A small workflow, for runs whose starts are recorded.
pub const WORKFLOW: &str =
    "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: probe}\nspec:\n  steps:\n    - {id: answer, set: {ok: true}}\n";
/// Name of the workflow whose runs the probe starts. Its retention is short, so the cluster soon removes the runs.
pub const MEASURING: &str = "unrecorded-probe";
/// Pause after a completed start, so that the probe does not load the cluster.
const PAUSE: Duration = Duration::from_millis(5);
/// Pause before the next node is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// Timeout for one node. It is longer than an election, so that a node can answer when the election
/// is over.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How many run ids are tried concurrently to find one for each shard.
const IDS_AT_A_TIME: u32 = 32;
/// Limit for the search. It is only reached if ids are very unevenly distributed over the shards.
const ROUNDS_MAX: u32 = 400;

/// The measurements of a probe.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Number of completed starts.
    pub completed: u64,
    /// Number of tries that failed.
    pub refused: u64,
    /// The longest time between two completed starts.
    pub gap: Duration,
    /// The last start that was completed before that time.
    pub before_gap: Option<Acknowledged>,
}

/// A start that the cluster has acknowledged.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    request: StartRunRequest,
    run_uid: String,
}

impl Acknowledged {
    /// Sends the request again. Returns false if the cluster has forgotten that it carried it out.
    pub async fn is_known(&self, client: &Client) -> anyhow::Result<bool> {
        match client.start_run(self.request.clone()).await {
            // A request that is not known starts another run.
            Ok(answer) => Ok(answer.run.is_some_and(|run| run.run_uid == self.run_uid)),
            Err(error) if error.reason() == "RUN_PURGED" => Ok(true),
            Err(error) => Err(error).context("repeating a start that was acknowledged"),
        }
    }
}

/// A running probe.
#[derive(Debug)]
pub struct Probe {
    stop: CancellationToken,
    task: JoinHandle<Report>,
}

impl Probe {
    /// Starts probing. `run_id` must belong to the shard that is to be observed.
    pub fn start(endpoints: &[String], run_id: &str) -> anyhow::Result<Self> {
        let channels = endpoints.iter().map(|endpoint| channel(endpoint)).collect::<Result<Vec<_>, _>>()?;
        let stop = CancellationToken::new();
        let task = tokio::spawn(probe(channels, run_id.to_owned(), stop.clone()));
        Ok(Self { stop, task })
    }

    /// Stops probing and returns the measurements.
    pub async fn finish(self) -> anyhow::Result<Report> {
        self.stop.cancel();
        self.task.await.context("the probe failed")
    }
}

/// Applies a workflow of one step that does nothing. Returns its revision.
pub async fn apply(client: &Client, name: &str, retention: &str) -> anyhow::Result<u64> {
    let text = format!(
        "api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  retention: {retention}\n  steps:\n    - {{id: answer, set: {{ok: true}}}}\n"
    );
    let definition = Some(v1::apply_workflow_request::Definition::Source(v1::Source { text, name: name.to_owned() }));
    Ok(client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await?.revision)
}

/// Applies the probe's workflow and finds a run id for the first shard of each group.
pub async fn ids_by_group(client: &Client) -> anyhow::Result<BTreeMap<u32, String>> {
    // A node that has just started may answer before it knows the shards.
    loop {
        let groups: BTreeSet<u32> = groups_in(&client.cluster_status().await?).map(|group| group.shard).collect();
        if !groups.is_empty() {
            return ids_by_shard(client, &groups).await;
        }
        sleep(PAUSE).await;
    }
}

/// Applies the probe's workflow and finds a run id for each of these shards. Only the cluster knows which
/// shard an id belongs to, so runs are started until each has one.
pub async fn ids_by_shard(client: &Client, shards: &BTreeSet<u32>) -> anyhow::Result<BTreeMap<u32, String>> {
    let min_revision = apply(client, MEASURING, "10s").await?;
    let began_us = monotonic_us();
    let mut ids = BTreeMap::new();
    for round in 0..ROUNDS_MAX {
        let numbers = (0..IDS_AT_A_TIME).map(|number| round * IDS_AT_A_TIME + number);
        let starts = numbers.map(|number| {
            let (client, run_id) = (client.clone(), format!("probe-{number}"));
            let request = StartRunRequest { min_revision, ..request(&run_id, began_us, 0) };
            tokio::spawn(async move { client.start_run(request).await })
        });
        for start in starts.collect::<Vec<_>>() {
            let run = start.await?.context("starting a probe's run")?.run.context("the answer has no run")?;
            if shards.contains(&run.shard) {
                ids.insert(run.shard, run.run_id);
            }
        }
        if ids.len() == shards.len() {
            return Ok(ids);
        }
    }
    let missing: Vec<&u32> = shards.iter().filter(|shard| !ids.contains_key(shard)).collect();
    bail!("shards {missing:?} own none of {} run ids", ROUNDS_MAX * IDS_AT_A_TIME)
}

fn channel(endpoint: &str) -> anyhow::Result<Channel> {
    Ok(Endpoint::from_shared(endpoint.to_owned())?.connect_timeout(SILENCE_MAX).timeout(SILENCE_MAX).connect_lazy())
}

/// Builds a request with an id that no earlier probe has used. A repeated id would commit nothing, so there would be
/// nothing to measure.
fn request(run_id: &str, began_us: u64, number: u64) -> StartRunRequest {
    StartRunRequest {
        workflow: MEASURING.to_owned(),
        run_id: run_id.to_owned(),
        request_id: format!("{run_id}-{began_us}-{number}"),
        on_conflict: ConflictPolicy::TerminateExisting.into(),
        on_reuse: ReusePolicy::Allow.into(),
        ..StartRunRequest::default()
    }
}

async fn probe(channels: Vec<Channel>, run_id: String, stop: CancellationToken) -> Report {
    let mut report = Report::default();
    let mut nodes = channels.into_iter().map(RunServiceClient::new).collect::<Vec<_>>();
    let (mut last, mut latest) = (Instant::now(), None);
    let began_us = monotonic_us();
    for number in 1.. {
        let request = request(&run_id, began_us, number);
        // The node that answered last is tried first.
        let mut turn = 0;
        let started = loop {
            if stop.is_cancelled() {
                // The time since the last completed start counts, too. Otherwise an outage that
                // never ends would not show.
                report.note(last.elapsed(), latest.as_ref());
                return report;
            }
            let Some(node) = nodes.get_mut(turn) else { return report };
            if let Ok(answer) = node.start_run(request.clone()).await {
                break answer.into_inner().run.unwrap_or_default();
            }
            report.refused += 1;
            turn = (turn + 1) % nodes.len();
            sleep(RETRY_PAUSE).await;
        };
        nodes.rotate_left(turn);
        report.completed += 1;
        report.note(last.elapsed(), latest.as_ref());
        (last, latest) = (Instant::now(), Some(Acknowledged { request, run_uid: started.run_uid }));
        sleep(PAUSE).await;
    }
    report
}

impl Report {
    /// Notes the time between two completed starts. `first` is the first of them.
    fn note(&mut self, time: Duration, first: Option<&Acknowledged>) {
        if time > self.gap {
            (self.gap, self.before_gap) = (time, first.cloned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_before_the_longest_gap_is_remembered() {
        let start = |number| Some(Acknowledged { request: request("r", 0, number), run_uid: number.to_string() });
        let mut report = Report::default();
        for (ms, number) in [(5, 1), (80, 2), (7, 3)] {
            report.note(Duration::from_millis(ms), start(number).as_ref());
        }
        assert_eq!((report.gap, report.before_gap.unwrap().run_uid.as_str()), (Duration::from_millis(80), "2"));
    }
}
