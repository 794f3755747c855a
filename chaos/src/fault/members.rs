//! Changes of the cluster's members: nodes join, are drained, removed, replaced and wiped.
//!
//! A change begins at once, and goes on in the background until the cluster has carried it out.
//!
//! Invariant: the fault controller is not locked while this module waits.

use std::{sync::Weak, time::Duration};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{
    cluster::serves,
    node_change::{self, ACCEPTED_WITHIN},
    view::View,
    whole,
};
use quorus_check::record::FaultPhase;
use quorus_proto::v1::NodeChange;
use quorus_sdk::Client;
use tokio::time::{Instant, sleep};

use super::{
    controller::{FaultController, ResolvedFault, State},
    name::FaultName,
};

/// How long a new node may take to be ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long a change may take that the cluster has accepted.
const DONE_WITHIN: Duration = Duration::from_secs(420);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// A change that has begun.
#[derive(Debug)]
pub(super) struct MemberChange {
    /// Id of the fault.
    pub(super) fault: u64,
    /// The kind of the change.
    pub(super) kind: FaultName,
    /// The nodes to which it happens; for a join the new ones.
    pub(super) nodes: Vec<u64>,
    /// True if an operator declares the nodes lost (`quorus nodes replace`), instead of waiting for the repair.
    pub(super) tells: bool,
}

impl State {
    /// The part of a change that has an effect at once: the first new node starts, lost ones are killed.
    pub(super) async fn begin_change(&mut self, resolved: &ResolvedFault) -> anyhow::Result<()> {
        match resolved.kind.name {
            FaultName::Join => {
                self.cluster.stage()?.join().await?;
            }
            FaultName::Replace | FaultName::Wipe => {
                self.must_live(&resolved.chosen)?;
                for node in &resolved.chosen {
                    self.cluster.kill(*node).await?;
                }
            }
            _ => self.must_live(&resolved.chosen)?,
        }
        Ok(())
    }
}

impl MemberChange {
    /// Waits until the cluster has carried out the change, and then ends the fault.
    pub(super) async fn run(self, controller: Weak<FaultController>) {
        let Some(controller) = controller.upgrade() else { return };
        let begin = Instant::now();
        let (phase, what) = match self.carry_out(&controller).await {
            Ok(what) => (FaultPhase::Healed, format!("{what} after {} ms", begin.elapsed().as_millis())),
            Err(error) => (FaultPhase::Indeterminate, format!("GAVE UP: {error:#}")),
        };
        controller.finish(self.fault, phase, &what).await;
    }

    async fn carry_out(&self, controller: &FaultController) -> anyhow::Result<String> {
        let mut came = Vec::new();
        match self.kind {
            FaultName::Join => {
                // The cluster numbers nodes in the order in which they ask. So the next one starts when one has its number.
                for before in self.nodes.iter().take(self.nodes.len().saturating_sub(1)) {
                    await_member(controller, *before).await?;
                    controller.lock().await.cluster.stage()?.join().await?;
                }
                came.clone_from(&self.nodes);
            }
            FaultName::Drain => {
                for node in &self.nodes {
                    ask(controller, *node, NodeChange::Drain).await?;
                }
                let leads = |view: &View| {
                    let led = view.led_by(&self.nodes);
                    if led.is_empty() { Vec::new() } else { vec![format!("they still lead shards {led:?}")] }
                };
                until(controller, "the drained nodes lead nothing", DONE_WITHIN, leads).await?;
                return Ok("they lead nothing".to_owned());
            }
            FaultName::Remove => {
                for node in &self.nodes {
                    ask(controller, *node, NodeChange::Remove).await?;
                    until(controller, "the node has left", DONE_WITHIN, |view| is_member(view, *node)).await?;
                    has_ended(controller, *node).await?;
                    controller.lock().await.cluster.stage()?.forget(*node);
                }
            }
            FaultName::Replace | FaultName::Wipe => {
                until(controller, "the cluster misses the lost nodes", ACCEPTED_WITHIN, |view| is_heard(view, &self.nodes)).await?;
                for node in &self.nodes {
                    came.push(self.successor(controller, *node).await?);
                }
            }
            other => bail!("`{other}` does not change the members of the cluster"),
        }
        controller.lock().await.cluster.publish()?;
        for node in &came {
            await_member(controller, *node).await?;
        }
        if self.kind == FaultName::Replace && self.tells {
            for node in &self.nodes {
                ask(controller, *node, NodeChange::Replace).await?;
            }
        }
        until(controller, "the cluster is whole", DONE_WITHIN, whole::lacks).await?;
        let came: Vec<String> = came.iter().map(|node| format!("node {node} has joined, ")).collect();
        Ok(format!("{}every shard is whole", came.concat()))
    }

    /// Starts a new node for one that is lost. Returns its number.
    async fn successor(&self, controller: &FaultController, lost: u64) -> anyhow::Result<u64> {
        let mut state = controller.lock().await;
        let stage = state.cluster.stage()?;
        if self.kind == FaultName::Wipe {
            return stage.wipe(lost).await;
        }
        stage.forget(lost);
        stage.join().await
    }
}

async fn ask(controller: &FaultController, node: u64, what: NodeChange) -> anyhow::Result<()> {
    let endpoints = controller.lock().await.cluster.endpoints()?;
    node_change::ask(&Client::with_endpoints(endpoints)?, node, what).await
}

/// Waits until a node that joins is ready. Fails if the cluster has given it another number.
async fn await_member(controller: &FaultController, node: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let found = controller.lock().await.cluster.nodes()?.into_iter().find(|one| one.id == node);
        let card = found.with_context(|| format!("node {node} is not in the stage"))?;
        if card.pid.is_none() {
            bail!("node {node} ended instead of joining; see {}", card.log.display());
        }
        if serves(&format!("http://{}", card.grpc)).await {
            let view = View::take([(node, card.grpc)]).await;
            let given = view.answers.values().flatten().map(|answer| answer.answered_by).next();
            match given {
                Some(given) if given != node => bail!("the cluster gave the number {given} to the node that should get {node}"),
                Some(_) => return Ok(()),
                None => {}
            }
        }
        if Instant::now() > deadline {
            bail!("node {node} is not ready after {} s; see {}", READY_WITHIN.as_secs(), card.log.display());
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// Waits until the process of a node that was removed has ended.
async fn has_ended(controller: &FaultController, node: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let mut state = controller.lock().await;
        state.look_after().await?;
        if state.cluster.pid_of(node)?.is_none() {
            return Ok(());
        }
        drop(state);
        if Instant::now() > deadline {
            bail!("node {node} has left the cluster, but still runs after {} s", READY_WITHIN.as_secs());
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// Says that a node is still a member, if it is.
fn is_member(view: &View, node: u64) -> Vec<String> {
    match view.of_system_leader() {
        Some(status) if status.nodes.iter().all(|known| known.node_id != node) => Vec::new(),
        Some(_) => vec![format!("node {node} is still a member")],
        None => vec!["group 0 has no leader".to_owned()],
    }
}

/// Names the nodes that still believe that one of the lost nodes answers.
fn is_heard(view: &View, lost: &[u64]) -> Vec<String> {
    let answers = view.answers.values().flatten();
    let believers = answers.filter(|answer| answer.nodes.iter().any(|node| node.reachable && lost.contains(&node.node_id)));
    believers.map(|answer| format!("node {} has not noticed it", answer.answered_by)).collect()
}

/// Asks all nodes again and again until nothing is lacking.
async fn until(controller: &FaultController, what: &str, patience: Duration, lacks: impl Fn(&View) -> Vec<String>) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let nodes = controller.lock().await.cluster.nodes()?;
        let view = View::take(nodes.into_iter().map(|node| (node.id, node.grpc)).collect::<Vec<_>>()).await;
        let lacking = lacks(&view);
        if lacking.is_empty() {
            return Ok(());
        }
        if began.elapsed() > patience {
            bail!("still waiting after {} s until {what}: {}", patience.as_secs(), lacking.join(", "));
        }
        // Each look connects to all nodes, which would slow a long copy down.
        sleep(LOOK_AGAIN.max(began.elapsed() / 200)).await;
    }
}
