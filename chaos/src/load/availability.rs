//! Measures whether the shards answer, so that the checker can tell an outage from a lease that was dropped.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorus_check::record::Probe;
use quorus_proto::v1::{GetClusterStatusResponse, GetRunRequest};
use quorus_rules::RunHash;
use quorus_sdk::{Client, Options, monotonic_us};
use tokio::time::{MissedTickBehavior, interval};
use tonic::Code;

/// Reads from each Raft group again and again, and adds the results to `probes`. Returns only with an error.
pub(super) async fn measure(endpoints: &[String], lease_ms: u64, probes: &mut Vec<Probe>) -> anyhow::Result<()> {
    let every = Probe::interval(lease_ms);
    let client = Client::new(Options { endpoints: endpoints.to_vec(), timeout: every, try_timeout: every / 3, ..Options::default() })?;
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut known = client.cluster_status().await.map(|status| groups(&status)).unwrap_or_default();
    loop {
        ticks.tick().await;
        let count = known.iter().flatten().copied().max().unwrap_or(0);
        let reads = join_all(known.iter().map(|shards| read(&client, shards, count)));
        let (results, status) = tokio::join!(reads, client.cluster_status());
        probes.extend(results.into_iter().flatten());
        // Groups only split. A node that names fewer ones is behind.
        if let Some(newer) = status.ok().map(|status| groups(&status)).filter(|newer| newer.len() > known.len()) {
            known = newer;
        }
    }
}

/// The shards of each group. Older nodes name no groups, because each of their shards is one.
fn groups(status: &GetClusterStatusResponse) -> Vec<Vec<u32>> {
    let mut groups: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for shard in status.shards.iter().filter(|shard| shard.shard > 0) {
        groups.entry(shard.group.unwrap_or(shard.shard)).or_default().push(shard.shard);
    }
    groups.into_values().collect()
}

/// Reads a run that does not exist. None if the answer says nothing about the group.
async fn read(client: &Client, shards: &[u32], count: u32) -> Option<Probe> {
    let run_id = (0_u64..).map(|number| format!("absent-{number}")).find(|id| shards.contains(&RunHash::of("default", id).shard(count)))?;
    let sent_us = monotonic_us();
    let answer = client.get_run(GetRunRequest { run_id, ..GetRunRequest::default() }).await;
    let answered = match answer.map_err(|error| error.api().map(|error| error.code)) {
        Ok(_) | Err(Some(Code::NotFound)) => true,
        Err(Some(Code::ResourceExhausted | Code::Unauthenticated | Code::PermissionDenied)) => return None,
        Err(_) => false,
    };
    Some(Probe { shards: shards.to_vec(), sent_us, ended_us: monotonic_us(), answered })
}
