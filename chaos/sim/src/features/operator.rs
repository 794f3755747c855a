//! Simulates an operator who drains, removes and replaces nodes and drains regions through the API, and asks again until
//! that is accepted. In a cluster with regions, the operator also says where the leaders should be.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_raft::NodeId;
use quorus_sdk::{
    Client, Options,
    v1::{ChangeNodeRequest, DrainRegionRequest, NodeChange, UndrainRegionRequest},
};
use tokio::task::JoinHandle;

use super::secure;
use crate::{
    load::work,
    scene::Scene,
    story::{self, Story},
};

/// Timeout of a call with all its retries.
const CALL_WITHIN: Duration = Duration::from_secs(12);
/// Timeout of a single try.
const TRY_WITHIN: Duration = Duration::from_secs(4);
/// How often the host checks for new orders, and the pause before a node is asked again.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The reason if the cluster has no such node, so that nothing is left to do.
const NOT_FOUND: &str = "NODE_NOT_FOUND";
/// The reasons for which the cluster may refuse a change that makes sense.
const GOOD_REASONS: [&str; 5] = ["NODE_ANSWERS", "NODE_SILENT", "NODE_LEAVES", "NEEDS_MAJORITY", "NEEDS_NODES"];

/// What the operator is to do. All clones share the same queue.
#[derive(Clone, Default)]
pub(crate) struct Orders {
    waiting: Arc<Mutex<VecDeque<Order>>>,
    /// The number of orders that wait or are being carried out.
    open: Arc<Mutex<usize>>,
}

/// What an order is about. A region can only be drained and undrained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Node(NodeId),
    Region(&'static str),
}

/// A change of a node or a region.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    /// The node or region.
    pub(crate) subject: Subject,
    /// What to do with it.
    pub(crate) change: NodeChange,
    /// Simulated time at which the operator gives up. None if never.
    pub(crate) until: Option<Duration>,
    /// The fault that is over once the order is carried out.
    pub(crate) heals: Option<u64>,
}

impl Orders {
    /// Tells the operator to change a node.
    pub(crate) fn give(&self, order: Order) {
        self.waiting.lock().push_back(order);
        *self.open.lock() += 1;
    }

    /// True if the operator has nothing to do.
    pub(crate) fn are_done(&self) -> bool {
        *self.open.lock() == 0
    }
}

/// Waits for orders and carries them out, several at a time. Never returns.
pub(crate) async fn run(orders: Orders, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let client =
        Client::new(Options { endpoints: scene.endpoints(0), timeout: CALL_WITHIN, try_timeout: TRY_WITHIN, ..secure::client_options() })?;
    if let Some(regions) = scene.regions.clone() {
        let (client, story) = (client.clone(), story.clone());
        tokio::task::spawn_local(async move {
            regions.clone().place_leaders(client.clone(), story.clone()).await;
            story.until_fault().await;
            regions.place_leaders(client, story).await;
        });
    }
    let (finalizer, told) = (client.clone(), story.clone());
    tokio::task::spawn_local(async move {
        told.until_fault().await;
        // The newest format becomes active without this call, too, so a refusal does no harm.
        finalizer.finalize_format(Default::default()).await.ok();
    });
    let mut drains: BTreeMap<Subject, Vec<JoinHandle<()>>> = BTreeMap::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(order) = orders.waiting.lock().pop_front() else { continue };
        let (subject, change) = (order.subject, order.change);
        let carried_out = carry_out(client.clone(), order, story.clone());
        // A drain that is still being repeated could be accepted after its `undrain`, and would never end.
        let before = if change == NodeChange::Undrain { drains.remove(&subject).unwrap_or_default() } else { Vec::new() };
        let open = orders.open.clone();
        let task = tokio::task::spawn_local(async move {
            futures::future::join_all(before).await;
            carried_out.await;
            *open.lock() -= 1;
        });
        if change == NodeChange::Drain {
            drains.entry(subject).or_default().push(task);
        }
    }
}

async fn carry_out(client: Client, order: Order, story: Story) {
    let Order { subject, change, until, heals } = order;
    let name = match subject {
        Subject::Node(node) => format!("operator: {} of node {node}", change.as_str_name()),
        Subject::Region(region) => format!("operator: {} of region {region}", change.as_str_name()),
    };
    let mut told = BTreeSet::new();
    loop {
        let (answer, ends) = match call(&client, subject, change).await {
            Ok(changed) => (format!("accepted, changed: {changed}"), true),
            Err(error) if work::is_answer(&error, true) => {
                let reason = error.reason().to_owned();
                let is_good = GOOD_REASONS.contains(&reason.as_str());
                if !is_good && reason != NOT_FOUND {
                    story.find(format!("members: {name} was refused without need: {error}"));
                }
                (format!("refused: {reason}"), !is_good)
            }
            Err(error) => (format!("no answer: {}", work::kind_of(&error)), false),
        };
        if told.insert(answer.clone()) {
            story.note(format_args!("{name}: {answer}"));
        }
        if ends || until.is_some_and(|until| story::now() >= until) {
            break;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    if let Some(fault) = heals {
        story.heal(fault);
    }
}

/// Returns whether the call has changed something.
async fn call(client: &Client, subject: Subject, change: NodeChange) -> Result<bool, quorus_sdk::Error> {
    let reason = "the simulation asks for it".to_owned();
    Ok(match subject {
        Subject::Node(node_id) => {
            client.change_node(ChangeNodeRequest { node_id, change: change.into(), reason, ..Default::default() }).await?.changed
        }
        Subject::Region(region) if change == NodeChange::Drain => {
            client.drain_region(DrainRegionRequest { region: region.to_owned(), reason, ..Default::default() }).await?.changed
        }
        Subject::Region(region) => {
            client.undrain_region(UndrainRegionRequest { region: region.to_owned(), principal: None }).await?.changed
        }
    })
}
