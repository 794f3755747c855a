//! Measures whether the shards answer, so that the checker can tell an outage from a lease that was dropped.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorus_chaos_base::probe::apply;
use quorus_check::record::Probe;
use quorus_proto::v1::{GetClusterStatusResponse, GetRunRequest, StartRunRequest};
use quorus_rules::RunHash;
use quorus_sdk::{Client, Options, monotonic_us};
use tokio::time::{MissedTickBehavior, interval};
use tonic::Code;

/// The workflow whose starts show whether a group commits. One whose disks hang still answers reads.
const WRITES: &str = "unrecorded-writes";

/// Reads from each Raft group and writes to it again and again, and adds the results to `probes`.
/// Returns only with an error.
pub(super) async fn measure(endpoints: &[String], lease_ms: u64, probes: &mut Vec<Probe>) -> anyhow::Result<()> {
    let every = Probe::interval(lease_ms);
    let client = Client::new(Options { endpoints: endpoints.to_vec(), timeout: every, try_timeout: every / 3, ..Options::default() })?;
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut known = client.cluster_status().await.map(|status| groups(&status)).unwrap_or_default();
    let mut is_applied = false;
    loop {
        ticks.tick().await;
        let count = known.iter().flatten().copied().max().unwrap_or(0);
        let asks = join_all(known.iter().flat_map(|shards| [false, true].map(|writes| ask(&client, shards, count, writes))));
        // The runs are kept for longer than a game day, so that their removal does not change the replicas during the export.
        let applies = async { is_applied || apply(&client, WRITES, "1d").await.is_ok() };
        let (results, status, applied) = tokio::join!(asks, client.cluster_status(), applies);
        is_applied = applied;
        probes.extend(results.into_iter().flatten());
        // Groups only split. A node that names fewer ones is behind.
        if let Some(newer) = status.ok().map(|status| groups(&status)).filter(|newer| newer.len() > known.len()) {
            known = newer;
        }
    }
}

/// The shards of each group.
fn groups(status: &GetClusterStatusResponse) -> Vec<Vec<u32>> {
    let mut groups: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for shard in status.shards.iter().filter(|shard| shard.shard > 0) {
        groups.entry(shard.group()).or_default().push(shard.shard);
    }
    groups.into_values().collect()
}

/// Reads a run that does not exist, or starts one of [`WRITES`]. None if the answer says nothing about the group.
async fn ask(client: &Client, shards: &[u32], count: u32, writes: bool) -> Option<Probe> {
    let sent_us = monotonic_us();
    let mut ids = (0_u64..).map(|number| format!("probe-{}-{number}", if writes { sent_us } else { 0 }));
    let run_id = ids.find(|id| shards.contains(&RunHash::of("default", id).shard(count)))?;
    let answer = if writes {
        client.start_run(StartRunRequest { workflow: WRITES.to_owned(), run_id, ..StartRunRequest::default() }).await.map(drop)
    } else {
        client.get_run(GetRunRequest { run_id, ..GetRunRequest::default() }).await.map(drop)
    };
    let answered = match answer.map_err(|error| error.api().map(|error| error.code)) {
        Ok(()) | Err(Some(Code::NotFound)) => true,
        Err(Some(Code::ResourceExhausted | Code::Unauthenticated | Code::PermissionDenied | Code::FailedPrecondition)) => return None,
        Err(_) => false,
    };
    Some(Probe { shards: shards.to_vec(), sent_us, ended_us: monotonic_us(), answered })
}
