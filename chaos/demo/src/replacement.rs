//! The last part of the demo: the node that was killed is lost for good, and a fourth node takes its
//! place.

use std::{fs, time::Duration};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{cluster::Cluster, node_change, view::View, whole};
use quorus_proto::v1::NodeChange;
use quorus_sdk::Client;
use tokio::time::{Instant, sleep};

use crate::{Options, show, showcase, story::READY_PATIENCE};

/// Pause between two checks of the cluster.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Kills a node and deletes its data, lets another node join, and waits until every shard has all of its replicas
/// again.
pub(super) async fn replace(cluster: &mut Cluster, client: &Client, lost: u64, options: &Options) -> anyhow::Result<()> {
    let begin = Instant::now();
    cluster.kill(lost).await?;
    let data = cluster.data_of(lost);
    fs::remove_dir_all(&data).with_context(|| format!("deleting {}", data.display()))?;
    cluster.forget(lost);
    show::shout(&format!("kill -9 node {lost} again, and delete its data: this time it won't come back"));

    let new = cluster.add()?;
    if options.open {
        showcase::prepare_successor(cluster, new, lost);
    }
    cluster.start_node(new)?;
    cluster.wait_ready(READY_PATIENCE).await.context("starting the node that joins")?;
    show::note(&format!("node {new} has joined with an empty folder, and replaces node {lost}"));
    node_change::ask(client, lost, NodeChange::Replace).await?;

    let deadline = Instant::now() + READY_PATIENCE;
    loop {
        let nodes: Vec<_> = cluster.ids().into_iter().map(|id| (id, cluster.address_of(id).to_string())).collect();
        let view = View::take(nodes).await;
        let lacks = whole::lacks(&view);
        if lacks.is_empty() {
            let status = view.of_system_leader().cloned().unwrap_or_default();
            let copied = status.nodes.iter().find(|node| node.node_id == new).map_or(0, |node| node.replicas);
            let shards = status.shards.iter().filter(|shard| shard.shard > 0).count();
            let seconds = begin.elapsed().as_secs_f64();
            show::note(&format!("{copied} shards were copied to node {new}: all {shards} are whole, {seconds:.1} s after the loss"));
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!("the cluster is not whole {} s after node {new} has joined: {}", READY_PATIENCE.as_secs(), lacks.join(", "));
        }
        sleep(LOOK_AGAIN).await;
    }
}
