//! Measures whether each Raft group answers reads. Only a measured outage excuses a repeated task.

use std::sync::Arc;

use quorus_check::record::Probe;
use quorus_node_request::routing::shard_of;
use quorus_sdk::{Client, Options, v1};
use tonic::Code;

use crate::{
    features::secure,
    harvest::NAMESPACE,
    scene::Scene,
    story::{self, Story},
};

/// Probes all groups from the first fault on. Never returns.
pub(crate) async fn run(scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let timeout = Probe::interval(scene.lease.as_secs() * 1_000);
    let client = Client::new(Options { endpoints: scene.endpoints(0), timeout, try_timeout: timeout / 3, ..secure::client_options() })?;
    story.until(|told| told.faults_began.is_some()).await;
    loop {
        let probes = story.look(|told| told.groups.clone()).into_iter().map(|shards| probe(&client, shards, scene.shards));
        let (probes, ()) = tokio::join!(futures::future::join_all(probes), tokio::time::sleep(timeout));
        story.change(|told| told.probes.extend(probes.into_iter().flatten()));
    }
}

/// None if a node has refused the read without asking the shard.
async fn probe(client: &Client, shards: Vec<u32>, all: u32) -> Option<Probe> {
    let first = *shards.first()?;
    let run_id = (0..u32::MAX).map(|number| format!("probe-{number}")).find(|id| shard_of(NAMESPACE, id, all) == first)?;
    let sent_us = story::now_us();
    let answered = match client.get_run(v1::GetRunRequest { run_id, ..Default::default() }).await.err()?.api().map(|api| api.code) {
        Some(Code::ResourceExhausted | Code::Unauthenticated | Code::PermissionDenied) => return None,
        code => code == Some(Code::NotFound),
    };
    Some(Probe { shards, sent_us, ended_us: story::now_us(), answered })
}
