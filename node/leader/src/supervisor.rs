//! The root actor of a node: starts the supervisor of a shard when this node becomes its leader,
//! and kills it when this node no longer leads the shard.
//!
//! A supervisor that can't read its shard's replica fails again at each retry. So the root offers
//! the leadership to another node ([`quorus_node_cluster::fitness`]), and starts the supervisor here again only
//! if no other node takes over.
//!
//! Invariant: a node has at most one supervisor for each shard, which belongs to one Raft term.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorus_node_base::causes::with_causes;
use quorus_node_cluster::balance;
use quorus_node_state::{store::StoreError, system::SystemStore};
use quorus_raft::{Group, GroupId, Leadership};
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent, concurrency::JoinHandle};

use crate::{
    actors::{ActorFailed, LeaderContext, ShardArguments, ShardSupervisor},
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
    /// This node has opened its replica of a shard.
    Opened(Group),
    /// This node has deleted its replica of a shard.
    Closed(GroupId),
    /// The leadership of a shard changed.
    Changed(GroupId, Leadership),
    /// The pause after a failure is over: start the supervisor of this shard again, if this node
    /// still leads it.
    Retry(GroupId),
    /// This message is sent after the leadership was offered to other nodes, since the replica can't be read here. If
    /// this node still leads the shard in this term, no other node took over.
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
    led: BTreeMap<GroupId, (u64, ActorRef<ShardMessage>)>,
    /// The terms of the leaderships that are being offered to other nodes.
    offered: BTreeMap<GroupId, u64>,
    /// The terms in which the end of a supervisor was logged as a warning. Without a majority, a supervisor
    /// ends again after each retry.
    warned: BTreeMap<GroupId, u64>,
    ticker: ActorId,
    clock_outside: bool,
    held: bool,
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
        follow_hold(&context.system, myself);
        Ok(NodeState { context, groups, led, offered, warned: BTreeMap::new(), ticker: ticker.get_id(), clock_outside: true, held })
    }

    async fn handle(&self, myself: ActorRef<NodeMessage>, message: NodeMessage, state: &mut NodeState) -> Result<(), ActorProcessingErr> {
        match message {
            NodeMessage::Opened(group) => {
                watch(&group, myself);
                state.groups.insert(group.id(), group);
                Ok(())
            }
            NodeMessage::Closed(shard) => {
                state.groups.remove(&shard);
                state.changed(&myself, shard, &Leadership::default()).await
            }
            NodeMessage::Changed(shard, leadership) => state.changed(&myself, shard, &leadership).await,
            NodeMessage::Retry(shard) => {
                let Some(group) = state.groups.get(&shard) else { return Ok(()) };
                let leadership = *group.leadership().borrow();
                state.changed(&myself, shard, &leadership).await
            }
            NodeMessage::Offered(shard, term) => state.kept(&myself, shard, term).await,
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
        let leaderships: Vec<_> = self.groups.iter().map(|(shard, group)| (*shard, *group.leadership().borrow())).collect();
        for (shard, leadership) in leaderships {
            self.changed(myself, shard, &leadership).await?;
        }
        Ok(())
    }

    async fn changed(&mut self, myself: &ActorRef<NodeMessage>, shard: GroupId, leadership: &Leadership) -> Result<(), ActorProcessingErr> {
        let leads = leadership.here && !self.clock_outside && !self.held;
        let stays = |term: u64| leads && leadership.term == term;
        if self.led.get(&shard).is_some_and(|(term, _)| stays(*term)) {
            return Ok(());
        }
        if let Some((term, supervisor)) = self.led.remove(&shard) {
            tracing::info!(shard, term, "no longer leads the shard");
            self.context.dispatcher.abandon_shard(shard, term);
            supervisor.kill();
        }
        if !leads {
            return Ok(());
        }
        if self.context.fitness.is_unreadable(shard) {
            self.offer(myself, shard, leadership.term);
            return Ok(());
        }
        self.lead(myself, shard, leadership.term).await
    }

    async fn lead(&mut self, myself: &ActorRef<NodeMessage>, shard: GroupId, term: u64) -> Result<(), ActorProcessingErr> {
        let Some(group) = self.groups.get(&shard) else { return Ok(()) };
        let with = ShardArguments { shard, term, group: group.clone(), context: self.context.clone() };
        let (supervisor, _) = Actor::spawn_linked(None, ShardSupervisor, with, myself.get_cell()).await?;
        self.led.insert(shard, (term, supervisor));
        Ok(())
    }

    /// Offers a leadership to the nodes that can read their replica of the shard.
    fn offer(&mut self, myself: &ActorRef<NodeMessage>, shard: GroupId, term: u64) {
        let Some(group) = self.groups.get(&shard).cloned() else { return };
        if self.offered.insert(shard, term) == Some(term) {
            return;
        }
        let (context, root) = (self.context.clone(), myself.clone());
        tokio::spawn(async move {
            balance::give_away(context.node_id, &group, &context.liveness, None).await;
            tokio::time::sleep(RETRY).await;
            // If the root actor has stopped, the node is shutting down.
            root.cast(NodeMessage::Offered(shard, term)).ok();
        });
    }

    /// Starts the supervisor of the shard on this node after all, because no other node has taken over the
    /// leadership. Perhaps only a few runs have unreadable data.
    async fn kept(&mut self, myself: &ActorRef<NodeMessage>, shard: GroupId, term: u64) -> Result<(), ActorProcessingErr> {
        if self.offered.get(&shard) != Some(&term) {
            return Ok(());
        }
        self.offered.remove(&shard);
        let here = self.groups.get(&shard).is_some_and(|group| {
            let leadership = group.leadership();
            let now = leadership.borrow();
            now.here && now.term == term
        });
        if here && !self.clock_outside && !self.held && !self.led.contains_key(&shard) {
            self.lead(myself, shard, term).await
        } else {
            Ok(())
        }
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
        let Some(shard) = self.led.iter().find(|(_, (_, actor))| actor.get_id() == child).map(|(shard, _)| *shard) else { return Ok(()) };
        if let Some((term, _)) = self.led.remove(&shard) {
            self.context.dispatcher.abandon_shard(shard, term);
            if let Some(error) = error.as_deref().filter(|error| StoreError::is_behind(*error)) {
                let run = error.downcast_ref::<ActorFailed>().and_then(|failed| failed.run.clone());
                tracing::error!(shard, term, error = with_causes(error), "the shard's replica can't be read; another node has to lead");
                self.context.fitness.lost(shard, with_causes(error), run);
                self.offer(myself, shard, term);
                return Ok(());
            }
            let error = error.as_deref().map(|error| with_causes(error));
            if self.warned.insert(shard, term) == Some(term) {
                tracing::debug!(shard, term, error, "the shard's supervisor ended again");
            } else {
                tracing::warn!(shard, term, error, "the shard's supervisor ended; it is started again unless the leadership is over");
            }
        }
        myself.send_after(RETRY, move || NodeMessage::Retry(shard));
        Ok(())
    }
}

/// Logs why the cluster is held, and what to do. Does nothing if it is not.
fn tell_hold(system: &SystemStore) {
    if let Some(held) = system.held() {
        let reason = held.reason;
        tracing::error!(since = %held.since, "the cluster is held, and no run continues until `quorus restore release`: {reason}");
    }
}

/// Tells the root actor whether the cluster is held.
fn follow_hold(system: &SystemStore, root: ActorRef<NodeMessage>) {
    let mut record = system.watch_cluster();
    tokio::spawn(async move {
        loop {
            let held = record.borrow_and_update().as_ref().is_some_and(|cluster| cluster.held.is_some());
            if root.cast(NodeMessage::Held(held)).is_err() || record.changed().await.is_err() {
                break;
            }
        }
    });
}

/// Tells the root actor about every change of a shard's leadership.
fn watch(group: &Group, root: ActorRef<NodeMessage>) {
    let shard = group.id();
    let mut leadership = group.leadership();
    tokio::spawn(async move {
        loop {
            let now = *leadership.borrow_and_update();
            if root.cast(NodeMessage::Changed(shard, now)).is_err() || leadership.changed().await.is_err() {
                break;
            }
        }
    });
}
