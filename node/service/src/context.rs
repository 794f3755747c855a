//! The dependencies of the service layer: one context for each node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, AtomicUsize},
    },
    time::Duration,
};

use quorus_engine::{Millis, Plan, Timestamp};
use quorus_node_access::Access;
use quorus_node_base::{
    clock::{Clock, bound::ClockBound},
    config::Config,
    trust::Trust,
};
use quorus_node_cluster::{
    backup, balance::Balancer, finalizer::Finalizer, fitness::Fitness, liveness::Liveness, members::Planner, upkeep::Erasure,
};
use quorus_node_leader::{
    actors::{LeaderContext, PlanCache, Retention},
    dispatch::{Dispatcher, PermitPort},
    mailboxes::LedShards,
    traces::Traces,
};
use quorus_node_request::{
    admission::Admission,
    audit::AuditLog,
    routing,
    routing::forward::{MaybeExecuted, Route},
    wire::{RequestContext, errors},
};
use quorus_node_state::{
    archive::Storages,
    changes::Changes,
    store::ShardStore,
    system::{SystemPort, SystemStore},
};
use quorus_node_workers::{executors::Outside, gateway::Gateway};
use quorus_raft::{Group, GroupId, Host, NodeId, Peers, ShardId, disk::Disk};
use quorus_secrets::Secrets;
use tokio::time::Instant;
use tonic::{Request, Status, transport::Channel};

use crate::{OpenRuns, internal::delivered_messages::DeliveredMessages};

/// The parts of a node that its services use.
#[derive(quorus_macros::SendSync)]
pub struct ServiceContext {
    /// The id of this node.
    pub node_id: NodeId,
    /// Raft groups with a replica on this node.
    pub host: Host,
    /// Channels to the other nodes.
    pub peers: Arc<Peers>,
    /// The database of this node.
    pub disk: Arc<dyn Disk>,
    /// State of group 0, such as definitions and placements. Every node has a replica.
    pub system: SystemStore,
    /// Client of the limit coordinator, which runs on the leader of group 0.
    pub permits: PermitPort,
    /// Queued tasks of the shards that this node leads.
    pub dispatcher: Dispatcher,
    /// Client of the leader of group 0.
    pub port: SystemPort,
    /// Shards that this node leads.
    pub led: LedShards,
    /// Cache of compiled plans.
    pub plans: PlanCache,
    /// Cache of the usual durations of runs and steps.
    pub baselines: crate::Baselines,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Whether the wall clock agrees with the clocks of the other nodes.
    pub clock_bound: ClockBound,
    /// Wakes watch streams when their runs have new events.
    pub changes: Changes,
    /// Workers with a stream to this node.
    pub gateway: Gateway,
    /// Which other nodes answer.
    pub liveness: Liveness,
    /// Shards that this node can't lead.
    pub fitness: Fitness,
    /// Permits for requests.
    pub admission: Admission,
    /// The quota of open runs of each namespace.
    pub open_runs: OpenRuns,
    /// The other quotas of each namespace.
    pub quotas: crate::Quotas,
    /// Removes ended runs.
    pub retention: Retention,
    /// Activates new formats of stored data.
    pub finalizer: Finalizer,
    /// Plans the moves of replicas.
    pub planner: Planner,
    /// The progress of the backups of the groups that this node leads.
    pub backups: backup::Progress,
    /// Erases removed data from the disk of this node.
    pub erasure: Erasure,
    /// Opens the archives of backups.
    pub storages: Storages,
    /// Answers the HTTP requests of built-in steps and notifiers. `None`: they go to the network of the machine.
    pub outside: Option<Arc<dyn Outside>>,
    /// The storages from which this node may read the files of steps.
    pub files: crate::run_files::Readable,
    /// The settings of this node.
    pub config: Config,
    /// The certificates of this node.
    pub trust: Trust,
    /// The access rules.
    pub access: Access,
    /// The audit log of this node.
    pub audit: AuditLog,
    /// Finds the values of secrets on this node.
    pub secrets: Secrets,
    /// The random number of this process.
    pub boot_id: u128,
    /// The counter in the uid of the next run. It begins at a random number.
    pub starts: AtomicU32,
}

impl ServiceContext {
    /// What the leaders of shards need of this node.
    pub fn for_leaders(self: &Arc<Self>, cancel_grace: Duration, run_bytes_max: usize, woken_max: u32, traces: Traces) -> LeaderContext {
        LeaderContext {
            node_id: self.node_id,
            boot_id: format!("{:032x}", self.boot_id),
            clock: self.clock.clone(),
            disk: self.disk.clone(),
            dispatcher: self.dispatcher.clone(),
            plans: self.plans.clone(),
            system: self.system.clone(),
            cancel_grace,
            run_bytes_max,
            woken_max,
            retention: self.retention.clone(),
            port: self.port.clone(),
            messages: Arc::new(DeliveredMessages::new(self.clone())),
            admission: self.admission.clone(),
            fitness: self.fitness.clone(),
            liveness: self.liveness.clone(),
            changes: self.changes.clone(),
            traces,
            seeds: AtomicU64::new(u64::try_from(self.clock.unique() >> 64).unwrap_or(0)),
            run_actors: AtomicUsize::new(0),
        }
    }

    /// Moves the leaderships of this node.
    pub fn balancer(&self) -> Balancer {
        Balancer {
            me: self.node_id,
            host: self.host.clone(),
            system: self.system.clone(),
            liveness: self.liveness.clone(),
            fitness: self.fitness.clone(),
        }
    }

    /// The number of shards, which is fixed when the cluster is created. NO_LEADER until this node
    /// knows it.
    pub fn shards(&self) -> Result<u32, Status> {
        self.system.cluster().map(|cluster| cluster.shard_count).ok_or_else(|| errors::no_leader(0))
    }

    /// The shard of a run, and the shard's replica on this node if there is one.
    pub fn shard_of(&self, namespace: &str, run_id: &str) -> Result<(GroupId, Option<Group>), Status> {
        let shard = routing::shard_of(namespace, run_id, self.shards()?);
        Ok((shard, self.group_of(shard)))
    }

    /// The replica with a shard on this node, if it can answer for the shard.
    pub fn group_of(&self, shard: ShardId) -> Option<Group> {
        // A replica that joins its group knows neither its leader nor its runs yet. Nor does one that has missed the split
        // which made its group.
        let joins = |group: &Group| {
            let Some(cluster) = self.system.cluster() else { return false };
            let is_learner = || cluster.replica_on(group.id(), self.node_id).is_some_and(|(_, replica)| replica.learner);
            let is_older = || cluster.placements.get(&group.id()).is_some_and(|placement| placement.epoch > 1);
            (group.leadership().borrow().leader.is_none() && is_learner()) || (*group.applied().borrow() == 0 && is_older())
        };
        self.host.group_of(shard).filter(|group| !joins(group) && group.is_whole_since(Instant::now()))
    }

    /// Fails if one of these shards has left this node, or was replaced by a snapshot during the request. Call it after reading
    /// them: such a replica reads as an empty one.
    pub fn check_still_here(&self, shards: &[ShardId], request_context: &RequestContext) -> Result<(), Status> {
        let is_whole = |shard: ShardId| self.host.group_of(shard).is_some_and(|group| group.is_whole_since(request_context.began));
        shards.iter().find(|shard| !is_whole(**shard)).map_or(Ok(()), |shard| Err(errors::no_leader(*shard)))
    }

    /// The definitions as they would be after these commands. Without commands, as this node knows them.
    pub fn draft(&self, commands: &[quorus_node_state::system::SystemCommand]) -> Result<quorus_node_state::system::Draft<'_>, Status> {
        self.system.draft(commands, self.clock.now()).map_err(|error| errors::internal(&error))
    }

    /// The replica of group 0 on this node.
    pub fn system_group(&self) -> Result<Group, Status> {
        self.host.group(0).ok_or_else(|| errors::no_leader(0))
    }

    /// Chooses a node with a replica of the shard, for requests to a node without one. Prefers a node that answers,
    /// then one whose disk works well, and then one in the same region. A replica with a hanging disk can answer no read.
    pub fn holder_of(&self, shard: GroupId) -> Option<NodeId> {
        let cluster = self.system.cluster()?;
        let placement = cluster.placements.get(&cluster.group_of(shard))?;
        let nodes =
            || placement.replicas.values().filter(|replica| !replica.learner && replica.node != self.node_id).map(|replica| replica.node);
        let region = |node: NodeId| cluster.nodes.get(&node).and_then(|node| node.labels.get("region"));
        let is_far = |node: &NodeId| region(*node) != region(self.node_id);
        let answering = nodes().filter_map(|node| Some((node, self.liveness.seen(node)?.disk)));
        answering.min_by_key(|(node, disk)| (disk.hangs, disk.is_unfit, is_far(node))).map(|(node, _)| node).or_else(|| nodes().next())
    }

    /// Forwards a request to a node that has a replica of the shard, because this node has none. If that node stops
    /// answering, the request is sent to another one. So it must be safe to carry out the request twice.
    ///
    /// # Errors
    /// The error of the other node; NO_LEADER if the request already came from another node.
    pub async fn ask_holder<T, F>(&self, shard: GroupId, request_context: &RequestContext, ask: impl Fn(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut maybe_executed = MaybeExecuted::default();
        loop {
            let (node, channel) = self.holder(shard, request_context)?;
            if let Some(answer) = self.liveness.while_answering(node, ask(channel)).await {
                return answer.map_err(|status| maybe_executed.record(errors::of_other_node(status)));
            }
            maybe_executed.record(errors::outcome_unknown());
        }
    }

    /// Like [`Self::ask_holder`], for a message that is passed on as it is.
    pub async fn relay<M: Clone, T, F>(
        &self,
        shard: GroupId,
        request_context: &RequestContext,
        message: &M,
        ask: impl Fn(Channel, Request<M>) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.ask_holder(shard, request_context, |channel| ask(channel, request_context.relay(message.clone()))).await
    }

    /// A node that has a replica of the shard, and a channel to it. Fails with NO_LEADER if the request was already
    /// forwarded once.
    pub(crate) fn holder(&self, shard: GroupId, request_context: &RequestContext) -> Result<(NodeId, Channel), Status> {
        let node = self
            .holder_of(shard)
            .filter(|_| !request_context.forwarded && !request_context.relayed)
            .ok_or_else(|| errors::no_leader(shard))?;
        Ok((node, self.peers.channel(node).map_err(errors::no_address)?))
    }

    /// Lets the answer to a request name the node that leads the shard of the run, so that the client
    /// sends its next request there. Other nodes know the leader themselves.
    pub fn name_leader(&self, group: &Group, request_context: &RequestContext) {
        if request_context.forwarded {
            return;
        }
        let leader = group.leadership().borrow().leader;
        let Some(cluster) = self.system.cluster() else { return };
        if let Some(node) = leader.and_then(|leader| cluster.nodes.get(&leader)) {
            request_context.led_by(&node.address, cluster.shards_of(group.id()), cluster.shard_count);
        }
    }

    /// The route of a request to the leader of its group. The request takes a permit when it has to
    /// wait.
    pub fn route<'a>(&'a self, group: &'a Group) -> Route<'a> {
        Route { group, me: self.node_id, peers: &self.peers, admission: Some(&self.admission), opened: Some(self.led.opened()) }
    }

    /// The route of a request that already holds a permit.
    pub(crate) fn route_with_permit<'a>(&'a self, group: &'a Group) -> Route<'a> {
        Route { admission: None, ..self.route(group) }
    }

    /// The time by which a run that starts now should be done: the earliest of the times in the workflow's `expect`,
    /// of `asked`, and of the end of `allowed`, which comes from `times_usual`.
    pub fn expected_by(&self, plan: &Plan, now: Timestamp, asked: Option<Timestamp>, allowed: Option<Millis>) -> Option<Timestamp> {
        let expected = plan.expect.as_ref().and_then(|expect| expect.due(now));
        let learned = allowed.map(|allowed| now.plus(allowed));
        expected.into_iter().chain(asked).chain(learned).min()
    }

    /// The stored state of a shard's replica on this node.
    pub fn store(&self, shard: GroupId) -> ShardStore {
        ShardStore::new(self.disk.clone(), shard)
    }
}
