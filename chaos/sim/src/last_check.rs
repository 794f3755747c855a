//! Ends each seed with the [last check](quorus_workload::services) of all services on each living node.
//!
//! To make a node the leader, the disks of all others are almost full for a moment. Unlike a drain, that chooses the node, and
//! works while a minority is broken.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Context as _;
use parking_lot::Mutex;
use quorus_check::record::{ServiceCheck, Services};
use quorus_node_state::system::{NodeState, SYSTEM_GROUP};
use quorus_raft::NodeId;
use quorus_workload::services::{Favour, LastCheck};

use crate::{
    harvest,
    load::site::SimulatedSite,
    scene::Scene,
    seed::run_until,
    story::Story,
    world::{World, node::Machine, service},
};

const HOST: &str = "last-check";
/// The check gives up by itself long before this.
const ENDS_WITHIN: Duration = Duration::from_secs(3600);
/// With so many percent free, a node hands its leaderships to one with more room.
const LOW: u64 = 8;
const AMPLE: u64 = 90;

/// What the host of the check shares with the world.
struct Shared {
    scene: Arc<Scene>,
    story: Story,
    runs_have_ended: bool,
    /// The machines whose nodes are checked.
    checked: Vec<u64>,
    /// All machines, because a node may still join.
    machines: Vec<Machine>,
    voters: Mutex<BTreeSet<NodeId>>,
    results: Mutex<Option<Vec<ServiceCheck>>>,
}

impl Favour for Shared {
    fn runs_are_stuck(&self) -> bool {
        !self.runs_have_ended
    }

    fn favour(&self, favoured: Option<NodeId>) {
        if let Some(node) = favoured {
            self.story.note(format_args!("last check: node {node} is to lead"));
        }
        for machine in &self.machines {
            machine.space.simulate(if favoured.is_none() || favoured == machine.node() { AMPLE } else { LOW });
        }
    }

    fn votes(&self, node: NodeId) -> bool {
        self.voters.lock().contains(&node)
    }
}

/// Checks the living nodes. Returns the results together with the ledger of the service.
pub(crate) fn run(world: &mut World, runs_have_ended: bool) -> anyhow::Result<Services> {
    world.story.note("last check: begins");
    // While a minority is broken, a removal may be unfinished. That node can end at any moment.
    let cluster = world.record()?.unwrap_or_default();
    let leaves = |node| cluster.has_removed(node) || cluster.state_of(node) == Some(NodeState::Removing);
    let shared = Arc::new(Shared {
        scene: world.scene.clone(),
        story: world.story.clone(),
        runs_have_ended,
        checked: world.living().filter(|machine| !machine.node().is_some_and(leaves)).map(|machine| machine.number).collect(),
        machines: world.machines.values().cloned().collect(),
        voters: Mutex::new(voters(world)?),
        results: Mutex::default(),
    });
    let given = shared.clone();
    world.host(HOST, move || check(given.clone()));
    run_until(world, ENDS_WITHIN, |world| {
        *shared.voters.lock() = voters(world)?;
        Ok(shared.results.lock().is_some())
    })?;
    world.take_down(HOST, None);
    shared.favour(None);
    world.story.note("last check: ends");
    let last_check = shared.results.lock().take().context("the last check does not end")?;
    Ok(Services { requests: service::requests(), last_check, ..Services::default() })
}

async fn check(shared: Arc<Shared>) -> turmoil::Result {
    let check = LastCheck {
        site: &SimulatedSite::of(shared.scene.clone(), shared.checked.iter().copied())?,
        receiver: &format!("{}/sure", service::URL),
        has_received: &has_received,
        favour: Some(&*shared),
    };
    let results = check.run().await;
    *shared.results.lock() = Some(results);
    std::future::pending().await
}

/// A mark is in the body of a step's request, or is the id of the run in a notice.
fn has_received(mark: &str) -> bool {
    service::has_accepted(|request| request.body["mark"] == mark || request.body["data"]["facts"]["run"] == mark)
}

/// The replicas of group 0 have the numbers of their nodes.
fn voters(world: &World) -> anyhow::Result<BTreeSet<NodeId>> {
    let Some(disk) = harvest::furthest(world, SYSTEM_GROUP)? else { return Ok(BTreeSet::new()) };
    let state = quorus_raft::applied_state(&*disk.view(), SYSTEM_GROUP)?;
    let membership = harvest::membership(&state.map(|state| state.derived).unwrap_or_default())?;
    Ok(membership.configs.iter().flat_map(|voters| voters.replicas.iter().copied()).collect())
}
