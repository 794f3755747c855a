//! The root actor of a node: starts a supervisor for each shard of a group when this node becomes the group's leader,
//! and kills it when this node no longer leads the shard.
//!
//! A supervisor that can't read its shard's replica fails again at each retry. So the root offers
//! the leadership to another node ([`quorus_node_cluster::fitness`]), and starts the supervisor here again only
//! if no other node takes over.
//!
//! Invariant: a node has at most one supervisor for each shard, which belongs to one Raft term.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    error::Error,
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use quorus_node_base::{
    causes::with_causes,
    tasks::{Restartable, SHARD_ACTORS},
};
use quorus_node_cluster::balance;
use quorus_node_state::{store::StoreError, system::SystemStore};
use quorus_raft::{Group, GroupId, Leadership, ProposeError, ShardId};
use quorus_tasks::Tasks;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent, concurrency::JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::{
    actors::{ActorFailed, LeaderContext, LedGroup, ShardArguments, ShardSupervisor},
    dispatch::Ticker,
    mailboxes::ShardMessage,
};

/// Pause before a failed supervisor is started again, if this node still leads the shard.
const RETRY: Duration = Duration::from_millis(500);

/// The root actor, and a handle that resolves when it has ended.
pub type Root = (ActorRef<NodeMessage>, JoinHandle<()>);

/// Starts the root actor.
///
/// # Errors
/// If the actor can't be started.
pub fn start(context: LeaderContext) -> BoxFuture<'static, Result<Root, SpawnErr>> {
    Box::pin(Actor::spawn(None, NodeSupervisor, Arc::new(context)))
}

/// A message to the root actor.
pub enum NodeMessage {
    /// This node has opened its replica of a group.
    Opened(Group),
    /// This node has deleted its replica of a group.
    Closed(GroupId),
    /// The leadership or the shards of a group changed.
    Changed(GroupId),
    /// The pause after a failure is over: start the missing supervisors of this group again, if this node
    /// still leads it.
    Retry(GroupId),
    /// This message is sent after the leadership was offered to other nodes, since the replica can't be read here. If
    /// this node still leads the group in this term, no other node took over.
    Offered(GroupId, u64),
    /// This node's clock left the allowed bound (true) or is within it again (false). While the
    /// clock is outside, and before the first of these messages, the node runs no shard
    /// supervisors, even for shards that it leads.
    ClockOutside(bool),
    /// The cluster is held (true) or was released (false). While it is held, no node runs shard supervisors, so
    /// nothing is decided.
    Held(bool),
}

/// The root actor of a node, which starts and kills the supervisors of its shards.
struct NodeSupervisor;

/// The state of the root actor.
struct NodeState {
    context: Arc<LeaderContext>,
    groups: BTreeMap<GroupId, Group>,
    led: BTreeMap<GroupId, Led>,
    /// The terms of the leaderships that are being offered to other nodes.
    offered: BTreeMap<GroupId, u64>,
    /// The terms in which the end of a supervisor was logged as a warning. Without a majority, a supervisor
    /// ends again after each retry.
    warned: BTreeMap<GroupId, u64>,
    ticker: ActorId,
    clock_outside: bool,
    held: bool,
}

/// A group that this node leads.
struct Led {
    shared: Arc<LedGroup>,
    supervisors: BTreeMap<ShardId, ActorRef<ShardMessage>>,
}

impl Actor for NodeSupervisor {
    type Msg = NodeMessage;
    type State = NodeState;
    type Arguments = Arc<LeaderContext>;

    async fn pre_start(&self, myself: ActorRef<NodeMessage>, context: Arc<LeaderContext>) -> Result<NodeState, ActorProcessingErr> {
        let (ticker, _) = Actor::spawn_linked(None, Ticker, context.dispatcher.clone(), myself.get_cell()).await?;
        let (groups, led, offered) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let held = context.system.held().is_some();
        tell_hold(&context.system);
        follow_hold(&context.system, myself, context.port.tasks());
        Ok(NodeState { context, groups, led, offered, warned: BTreeMap::new(), ticker: ticker.get_id(), clock_outside: true, held })
    }

    async fn handle(&self, myself: ActorRef<NodeMessage>, message: NodeMessage, state: &mut NodeState) -> Result<(), ActorProcessingErr> {
        match message {
            NodeMessage::Opened(group) => {
                watch(&group, myself, state.context.port.tasks());
                state.groups.insert(group.id(), group);
                Ok(())
            }
            NodeMessage::Closed(group) => {
                state.groups.remove(&group);
                state.changed(&myself, group).await
            }
            NodeMessage::Changed(group) | NodeMessage::Retry(group) => state.changed(&myself, group).await,
            NodeMessage::Offered(group, term) => state.kept(&myself, group, term).await,
            NodeMessage::ClockOutside(outside) => {
                state.clock_outside = outside;
                state.look_at_all(&myself).await
            }
            NodeMessage::Held(held) if held == state.held => Ok(()),
            NodeMessage::Held(held) => {
                state.held = held;
                if held {
                    tell_hold(&state.context.system);
                } else {
                    tracing::info!("the cluster continues");
                }
                state.look_at_all(&myself).await
            }
        }
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<NodeMessage>,
        event: SupervisionEvent,
        state: &mut NodeState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => Ok(()),
            SupervisionEvent::ActorTerminated(actor, last, _) => {
                // The state of a shard's supervisor ends the leadership when it is dropped.
                drop(last);
                state.ended(&myself, actor.get_id(), None)
            }
            SupervisionEvent::ActorFailed(actor, error) => state.ended(&myself, actor.get_id(), Some(error)),
        }
    }
}

impl NodeState {
    /// Starts and stops supervisors after a change that concerns all shards.
    async fn look_at_all(&mut self, myself: &ActorRef<NodeMessage>) -> Result<(), ActorProcessingErr> {
        for group in self.groups.keys().copied().collect::<Vec<_>>() {
            self.changed(myself, group).await?;
        }
        Ok(())
    }

    /// The term in which this node may run the supervisors of a group now.
    fn term_of(&self, group: GroupId) -> Option<u64> {
        let Leadership { term, here, .. } = *self.groups.get(&group)?.leadership().borrow();
        (here && !self.clock_outside && !self.held).then_some(term)
    }

    async fn changed(&mut self, myself: &ActorRef<NodeMessage>, group: GroupId) -> Result<(), ActorProcessingErr> {
        let term = self.term_of(group);
        self.stop_outdated(group, term);
        let Some(term) = term else { return Ok(()) };
        if self.context.fitness.is_unreadable(group) {
            if self.led.get(&group).is_none_or(|led| led.supervisors.len() < led.shared.group.watch_shards().borrow().led.len()) {
                self.offer(myself, group, term);
            }
            return Ok(());
        }
        self.lead(myself, group, term).await
    }

    /// Kills the supervisors of another term, and those of shards that the group gives away.
    fn stop_outdated(&mut self, group: GroupId, term: Option<u64>) {
        let Some(Led { shared, supervisors }) = self.led.get_mut(&group) else { return };
        let is_over = term != Some(shared.term);
        for (shard, supervisor) in supervisors.extract_if(.., |shard, _| is_over || !shared.group.may_lead(*shard)) {
            self.context.dispatcher.abandon_shard(shard, shared.term);
            supervisor.kill();
        }
        if is_over {
            tracing::info!(group, term = shared.term, "no longer leads the group");
            self.led.remove(&group);
        }
    }

    /// Starts the supervisors that a group lacks.
    async fn lead(&mut self, myself: &ActorRef<NodeMessage>, id: GroupId, term: u64) -> Result<(), ActorProcessingErr> {
        let Some(group) = self.groups.get(&id).cloned() else { return Ok(()) };
        // The group that had these shards before a split may still have supervisors for them.
        if let Some(before) = self.led.range(..id).next_back().map(|(before, _)| *before) {
            self.stop_outdated(before, self.term_of(before));
        }
        let shards = group.watch_shards().borrow().led.clone();
        let led = self.led.entry(id).or_insert_with(|| {
            tracing::info!(group = id, term, shards = shards.len(), "leads the group");
            Led { shared: Arc::new(LedGroup::start(group, term, &self.context)), supervisors: BTreeMap::new() }
        });
        for shard in shards {
            if let Entry::Vacant(missing) = led.supervisors.entry(shard) {
                let with = ShardArguments { shard, led_group: led.shared.clone(), context: self.context.clone() };
                missing.insert(Actor::spawn_linked(None, ShardSupervisor, with, myself.get_cell()).await?.0);
            }
        }
        Ok(())
    }

    /// Offers a leadership to the nodes that can read their replica of the group.
    fn offer(&mut self, myself: &ActorRef<NodeMessage>, id: GroupId, term: u64) {
        let Some(group) = self.groups.get(&id).cloned() else { return };
        if self.offered.insert(id, term) == Some(term) {
            return;
        }
        let (context, root) = (self.context.clone(), myself.clone());
        quorus_tasks::short("leadership-offer", async move {
            balance::give_away(context.node_id, &group, &context.liveness, None).await;
            tokio::time::sleep(RETRY).await;
            // If the root actor has stopped, the node is shutting down.
            root.cast(NodeMessage::Offered(id, term)).ok();
        });
    }

    /// Starts the supervisors of the group on this node after all, because no other node has taken over the
    /// leadership. Perhaps only a few runs have unreadable data.
    async fn kept(&mut self, myself: &ActorRef<NodeMessage>, group: GroupId, term: u64) -> Result<(), ActorProcessingErr> {
        if self.offered.get(&group) != Some(&term) {
            return Ok(());
        }
        self.offered.remove(&group);
        let now = self.term_of(group);
        self.stop_outdated(group, now);
        if now != Some(term) {
            return Ok(());
        }
        self.context.fitness.keep(group);
        self.lead(myself, group, term).await
    }

    /// Handles the end of a child actor. A failed supervisor is started again after a pause; one
    /// that the root has killed is not.
    fn ended(
        &mut self,
        myself: &ActorRef<NodeMessage>,
        child: ActorId,
        error: Option<ActorProcessingErr>,
    ) -> Result<(), ActorProcessingErr> {
        if child == self.ticker {
            return Err(error.unwrap_or_else(|| "the dispatcher's ticker stopped".into()));
        }
        let ended = self.led.iter_mut().find_map(|(group, led)| {
            let (shard, _) = led.supervisors.extract_if(.., |_, actor| actor.get_id() == child).next()?;
            Some((*group, shard, led.shared.term))
        });
        let Some((group, shard, term)) = ended else { return Ok(()) };
        self.context.dispatcher.abandon_shard(shard, term);
        if let Some(error) = error.as_deref().filter(|error| StoreError::is_behind(*error)) {
            let run = error.downcast_ref::<ActorFailed>().and_then(|failed| failed.run.clone());
            tracing::error!(shard, term, error = with_causes(error), "the shard's replica can't be read; another node has to lead");
            self.context.fitness.lost(group, with_causes(error), run);
            self.offer(myself, group, term);
            return Ok(());
        }
        let refusal = error.as_deref().and_then(|error| refusal_behind(error));
        if refusal.is_none() {
            self.context.port.tasks().note_failure(SHARD_ACTORS);
        }
        let is_hand_over = matches!(refusal, Some(ProposeError::NotLeader { .. }));
        let error = error.as_deref().map(|error| with_causes(error));
        if is_hand_over || self.warned.insert(group, term) == Some(term) {
            tracing::debug!(shard, term, error, "the shard's supervisor ended");
        } else {
            tracing::warn!(shard, term, error, "the shard's supervisor ended; it is started again unless the leadership is over");
        }
        myself.send_after(RETRY, move || NodeMessage::Retry(group));
        Ok(())
    }
}

/// The failed proposal that has ended a supervisor. That is usual when a leadership moves, during a split, and without a majority.
fn refusal_behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a ProposeError> {
    std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| error.downcast_ref())
}

/// Logs why the cluster is held, and what to do. Does nothing if it is not.
fn tell_hold(system: &SystemStore) {
    if let Some(held) = system.held() {
        let reason = held.reason;
        tracing::error!(since = %held.since, "the cluster is held, and no run continues until `quorus restore release`: {reason}");
    }
}

/// Tells the root actor whether the cluster is held.
fn follow_hold(system: &SystemStore, root: ActorRef<NodeMessage>, tasks: &Tasks) {
    let done = CancellationToken::new();
    tasks.restartable(Restartable::HoldWatcher, &done, (system.watch_cluster(), root, done.clone()), |(record, root, done)| {
        Box::pin(async move {
            loop {
                let held = record.borrow_and_update().as_ref().is_some_and(|cluster| cluster.held.is_some());
                if root.cast(NodeMessage::Held(held)).is_err() || record.changed().await.is_err() {
                    break;
                }
            }
            done.cancel();
        })
    });
}

/// Tells the root actor about every change of a group's leadership and of its shards.
fn watch(group: &Group, root: ActorRef<NodeMessage>, tasks: &Tasks) {
    let done = CancellationToken::new();
    let state = (group.id(), group.leadership(), group.watch_shards(), root, done.clone());
    tasks.restartable(Restartable::LeadershipWatcher, &done, state, |(id, leadership, shards, root, done)| {
        Box::pin(async move {
            while root.cast(NodeMessage::Changed(*id)).is_ok() {
                let changed = tokio::select! {
                    biased;
                    changed = leadership.changed() => changed,
                    changed = shards.changed() => changed,
                };
                if changed.is_err() {
                    break;
                }
            }
            done.cancel();
        })
    });
}
