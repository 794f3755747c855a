//! Connects nodes to the limit coordinator, which runs on the leader of group 0: the gRPC service
//! of the coordinator, and its client on every node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_engine::{Millis, Timestamp};
use quorus_node_base::clock::Clock;
use quorus_node_request::wire::{MESSAGE_BYTES_MAX, errors, to_proto};
use quorus_node_state::{
    limits::{
        BreakerChanges, BreakerState, CoordinatorTimes, EndedPermits, LimitCoordinator, LimitRef, LimitRefs, LimitSpec, LimitUse,
        LoweredBy, NodeReport, PermitGroup, Reservations,
    },
    system::{FlowCommand, PlacementInfo, SYSTEM_GROUP, SystemCommand, SystemStore},
};
use quorus_proto::{
    peer::{
        self, InspectRequest, InspectResponse, ReportRequest, ReportResponse, ResetRequest, ResetResponse,
        permit_service_client::PermitServiceClient,
        permit_service_server::{PermitService, PermitServiceServer},
    },
    v1,
};
use quorus_raft::{Group, Host, NodeId, Peers, Term};
use tokio::{sync::Notify, time::Instant};
use tonic::{Request, Response, Status};

use crate::dispatch::Dispatcher;

/// How long the coordinator may take to answer. After that, the request fails, and reports are
/// repeated.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// How often a node reports while tasks wait for permits.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// How often a node reports otherwise, if it has permits or if the cluster has limits. The
/// coordinator takes a node without reports for dead.
const SHOW_UP: Duration = Duration::from_millis(500);
/// How often the coordinator's node looks whether the shards without reports are down.
const DOWN_EVERY: Duration = Duration::from_secs(1);
/// A new coordinator closes the breakers that have been half open for this long. A limit can have a key for each run, which no
/// further attempt probes.
const HALF_OPEN_KEPT: Millis = Millis(24 * 60 * 60 * 1_000);

/// Reports this node's permits to the limit coordinator, and runs the coordinator while this node
/// leads group 0. Cheap to clone.
#[derive(Clone)]
pub struct PermitPort {
    inner: Arc<Inner>,
}

struct Inner {
    node_id: NodeId,
    boot_id: String,
    host: Host,
    peers: Arc<Peers>,
    system: SystemStore,
    dispatcher: Dispatcher,
    clock: Arc<dyn Clock>,
    born: Instant,
    coordinator: Mutex<Option<(Term, LimitCoordinator)>>,
}

/// The state of the budgets of some limits, as group 0 has it.
#[derive(Default)]
struct Budgets {
    /// The limits whose budget is used up.
    spent: BTreeSet<LimitRef>,
    /// What is left of the other budgets, if they count attempts.
    attempts_left: BTreeMap<LimitRef, u32>,
}

/// The dependencies of a [`PermitPort`].
pub struct PermitPortParts {
    /// Id of this node.
    pub node_id: NodeId,
    /// Random id of this process.
    pub boot_id: String,
    /// The Raft groups with a replica on this node.
    pub host: Host,
    /// Connections to other nodes.
    pub peers: Arc<Peers>,
    /// This node's replica of group 0.
    pub system: SystemStore,
    /// Has the permits of this node's leaders, and the tasks that wait for permits.
    pub dispatcher: Dispatcher,
    /// The wall clock, for the periods of budgets and for times that people read.
    pub clock: Arc<dyn Clock>,
}

impl PermitPort {
    /// Creates the port of a node.
    pub fn new(parts: PermitPortParts) -> Self {
        let PermitPortParts { node_id, boot_id, host, peers, system, dispatcher, clock } = parts;
        let (born, coordinator) = (Instant::now(), Mutex::new(None));
        Self { inner: Arc::new(Inner { node_id, boot_id, host, peers, system, dispatcher, clock, born, coordinator }) }
    }

    /// The gRPC service that other nodes call.
    pub fn service(&self) -> PermitServiceServer<Self> {
        PermitServiceServer::new(self.clone())
    }

    /// Reports permits, and looks for shards that are down, until it is dropped.
    pub async fn run(self) {
        tokio::join!(self.report_all(), self.find_down_shards());
    }

    /// Tells the coordinator on this node which of the shards that it misses can have no leader.
    async fn find_down_shards(&self) {
        let inner = &*self.inner;
        loop {
            tokio::time::sleep(DOWN_EVERY).await;
            // Without limits, there is no coordinator.
            let Ok(missed) = self.with_coordinator(|now, coordinator| coordinator.missed_shards(now)) else { continue };
            let Some(cluster) = inner.system.cluster() else { continue };
            let placement = |shard: &u32| cluster.placements.get(&cluster.group_of(*shard));
            let voters = missed.iter().filter_map(placement).flat_map(PlacementInfo::voters);
            let others = voters.filter(|node| *node != inner.node_id).collect();
            let gone = inner.host.refusing_among(others).await;
            let is_down = |shard: &u32| placement(shard).is_some_and(|placement| !placement.has_majority(|node| !gone.contains(&node)));
            self.with_coordinator(|now, coordinator| coordinator.set_down(now, missed.into_iter().filter(is_down).collect())).ok();
        }
    }

    /// Sends a report after each change, and at intervals while there are limits or permits.
    async fn report_all(&self) {
        let changed = self.inner.dispatcher.permits_changed();
        let mut sequence = 0;
        let mut reported_at = Instant::now();
        loop {
            let dispatcher = &self.inner.dispatcher;
            let limited = !dispatcher.rules().is_empty() || dispatcher.has_permits();
            if !limited {
                wait(&changed, SHOW_UP).await;
                continue;
            }
            sequence += 1;
            let waits = self.exchange(sequence).await;
            let pause = if waits { ASK_AGAIN } else { SHOW_UP };
            // Wait for a few milliseconds after a report, so that many changes need only one.
            tokio::time::sleep_until(reported_at + Duration::from_millis(5)).await;
            wait(&changed, pause).await;
            reported_at = Instant::now();
        }
    }

    /// Sends one report, and applies the answer. Returns true if tasks still wait for permits, or
    /// if there was no answer.
    async fn exchange(&self, sequence: u64) -> bool {
        let inner = &*self.inner;
        let shards = inner.dispatcher.confirmed_shards();
        let report = inner.dispatcher.permit_report();
        let groups: Vec<_> = report.groups.iter().collect();
        let request = ReportRequest {
            node_id: inner.node_id,
            boot_id: inner.boot_id.clone(),
            sequence,
            shards,
            groups: groups.iter().map(|(limits, group)| group_to_proto(limits, group)).collect(),
        };
        let asked = tokio::time::timeout(
            ANSWERS_WITHIN,
            self.ask(
                |port| port.report_here(request.clone()),
                |mut client| {
                    let request = request.clone();
                    async move { client.report(request).await }
                },
            ),
        );
        let answer = match asked.await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => {
                inner.dispatcher.permits_not_told(report);
                return true;
            }
        };
        let mut waits = false;
        for (((limits, group), granted), full) in groups.iter().zip(answer.granted).zip(answer.full) {
            waits |= group.wanted > granted;
            if granted > 0 {
                inner.dispatcher.permits_granted(limits, granted);
            }
            if full {
                // Only tasks in this report are refused: later ones may get permits. If this node's
                // replica of group 0 is behind, a budget is missing in `spent`. The next report
                // makes up for that.
                let spent = self.budgets(limits.iter()).unwrap_or_default().spent;
                inner.dispatcher.permits_refused(limits, group.wanted.saturating_sub(granted), &spent);
            }
        }
        waits
    }

    /// How much of the limits is in use, by the limit's name. With an empty `limit`, all limits.
    ///
    /// # Errors
    /// If the coordinator can't be reached.
    pub async fn inspect(&self, limit: &str) -> Result<BTreeMap<String, Vec<v1::LimitUse>>, Status> {
        let request = InspectRequest { limit: limit.to_owned() };
        let answer = self.ask(
            |port| port.inspect_here(&request),
            |mut client| {
                let request = request.clone();
                async move { client.inspect(request).await }
            },
        );
        Ok(answer.await?.limits.into_iter().map(|limit| (limit.limit, limit.uses)).collect())
    }

    /// Closes the breakers of a limit: that of one key, or all if `key` is empty. Returns how many
    /// were not closed.
    ///
    /// # Errors
    /// If the coordinator can't be reached.
    pub async fn reset(&self, limit: &str, key: &str) -> Result<u32, Status> {
        let request = ResetRequest { limit: limit.to_owned(), key: key.to_owned() };
        let answer = self.ask(
            |port| port.reset_here(&request),
            |mut client| {
                let request = request.clone();
                async move { client.reset(request).await }
            },
        );
        Ok(answer.await?.reset)
    }

    async fn ask<T, There>(
        &self,
        here: impl FnOnce(&Self) -> Result<T, Status>,
        there: impl FnOnce(PermitServiceClient<tonic::transport::Channel>) -> There,
    ) -> Result<T, Status>
    where
        There: Future<Output = Result<Response<T>, Status>>,
    {
        let group = self.inner.host.group(SYSTEM_GROUP).ok_or_else(|| errors::no_leader(SYSTEM_GROUP))?;
        let leadership = *group.leadership().borrow();
        match leadership.leader {
            Some(node) if node == self.inner.node_id => {
                self.start_coordinator().await?;
                here(self)
            }
            Some(node) => {
                let channel = self.inner.peers.channel(node).map_err(errors::no_address)?;
                // A limit can have many keys, which make a long answer.
                let client = PermitServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
                Ok(there(client).await.map_err(errors::of_other_node)?.into_inner())
            }
            None => Err(errors::no_leader(SYSTEM_GROUP)),
        }
    }

    /// Group 0, and the term that its coordinator must have. Fails unless this node leads group 0, and a quorum
    /// acknowledged that lately.
    fn led_term(&self) -> Result<(Group, Term), Status> {
        let inner = &*self.inner;
        let group = inner.host.group(SYSTEM_GROUP).ok_or_else(|| errors::no_leader(SYSTEM_GROUP))?;
        let leadership = *group.leadership().borrow();
        if !leadership.here || !group.quorum_acked_within(inner.dispatcher.times().election_max) {
            return Err(errors::no_leader(SYSTEM_GROUP));
        }
        Ok((group, leadership.term))
    }

    /// Creates the coordinator of the current term, unless it exists.
    async fn start_coordinator(&self) -> Result<(), Status> {
        let inner = &*self.inner;
        let no_leader = || errors::no_leader(SYSTEM_GROUP);
        let (group, term) = self.led_term()?;
        let is_current = |coordinator: &Option<(Term, LimitCoordinator)>| coordinator.as_ref().is_some_and(|(of, _)| *of == term);
        if is_current(&inner.coordinator.lock()) {
            return Ok(());
        }
        // After the barrier, this replica has all reservations of earlier coordinators.
        group.read_barrier().await.map_err(|_| no_leader())?;
        let mut coordinator = inner.coordinator.lock();
        if is_current(&coordinator) || self.led_term()?.1 != term {
            return Ok(());
        }
        let shards = inner.system.cluster().map(|cluster| cluster.shard_count).ok_or_else(no_leader)?;
        let times = inner.dispatcher.times();
        // The clock of an earlier coordinator may have been behind this one.
        let wall = inner.clock.now().minus(Millis::of(times.clock_offset_max));
        let now = Millis::of(inner.born.elapsed());
        let own_time = |time: Timestamp| Millis(now.0.saturating_add(u64::try_from(time.0.saturating_sub(wall.0)).unwrap_or(0)));
        let [stored, breakers] = inner.system.buckets_and_breakers().map_err(|error| errors::internal(&error))?;
        let reserved = stored.into_iter().map(|(limit, full_at)| (limit, own_time(full_at))).collect();
        let times = CoordinatorTimes {
            settle: Millis::of(times.election_max * 2 + ANSWERS_WITHIN),
            quiet: Millis::of(times.lease.mul_f64(1.1) + times.election_max * 2 + ANSWERS_WITHIN),
        };
        let mut new = LimitCoordinator::new(times, now, shards, reserved);
        let kept = |(limit, until): (LimitRef, Timestamp)| (limit, (wall < until.plus(HALF_OPEN_KEPT)).then(|| own_time(until)));
        new.take_over_breakers(breakers.into_iter().map(kept).collect());
        *coordinator = Some((term, new));
        Ok(())
    }

    /// Calls `act` with the coordinator, and sends its new reservations and changed breakers to group 0. Fails unless
    /// this node runs the current coordinator.
    fn with_coordinator<T>(&self, act: impl FnOnce(Millis, &mut LimitCoordinator) -> T) -> Result<T, Status> {
        let (group, term) = self.led_term()?;
        let mut coordinator = self.inner.coordinator.lock();
        let (_, coordinator) = coordinator.as_mut().filter(|(of, _)| *of == term).ok_or_else(|| errors::no_leader(SYSTEM_GROUP))?;
        let now = Millis::of(self.inner.born.elapsed());
        let result = act(now, coordinator);
        if let Some(reservations) = coordinator.begin_reserving(now) {
            quorus_tasks::short("reservation", self.clone().reserve(group.clone(), term, reservations));
        }
        if let Some(changes) = coordinator.begin_storing(now) {
            quorus_tasks::short("breakers", self.clone().store_breakers(group, term, changes));
        }
        Ok(result)
    }

    /// Stores reservations in group 0, and tells the coordinator the result.
    async fn reserve(self, group: Group, term: Term, reservations: Reservations) {
        let inner = &*self.inner;
        let (now, wall) = (Millis::of(inner.born.elapsed()), inner.clock.now());
        let buckets = reservations.iter().map(|(limit, full_at)| (limit.clone(), wall.plus(Millis(full_at.0.saturating_sub(now.0)))));
        let command = SystemCommand::Flow(FlowCommand::ReserveTokens { buckets: buckets.collect() });
        let is_stored = group.propose(term, command.encode(wall, inner.system.format())).await.is_ok();
        if let Some((_, coordinator)) = inner.coordinator.lock().as_mut().filter(|(of, _)| *of == term) {
            coordinator.end_reserving(if is_stored { reservations } else { Reservations::new() });
        }
    }

    /// Stores changes of breakers in group 0, and tells the coordinator the result.
    async fn store_breakers(self, group: Group, term: Term, changes: BreakerChanges) {
        let inner = &*self.inner;
        let (now, wall) = (Millis::of(inner.born.elapsed()), inner.clock.now());
        let wall_time = |time: Millis| wall.plus(Millis(time.0.saturating_sub(now.0)));
        let breakers = changes.iter().map(|(limit, open_until)| (limit.clone(), open_until.map(wall_time))).collect();
        let command = SystemCommand::Flow(FlowCommand::StoreBreakers { breakers });
        let is_stored = group.propose(term, command.encode(wall, inner.system.format())).await.is_ok();
        if let Some((_, coordinator)) = inner.coordinator.lock().as_mut().filter(|(of, _)| *of == term) {
            coordinator.end_storing(if is_stored { BreakerChanges::new() } else { changes });
        }
    }

    fn report_here(&self, request: ReportRequest) -> Result<ReportResponse, Status> {
        let report = NodeReport {
            node: request.node_id,
            boot: request.boot_id,
            sequence: request.sequence,
            shards: request.shards.into_iter().collect(),
            groups: request.groups.into_iter().map(group_from_proto).collect(),
        };
        let rules = self.inner.dispatcher.rules();
        let wanted = report.groups.iter().filter(|(_, group)| group.wanted > 0);
        let Budgets { spent, attempts_left } = self.budgets(wanted.flat_map(|(limits, _)| limits.iter()))?;
        let grants = self.with_coordinator(|now, coordinator| {
            coordinator.set_attempts_left(now, attempts_left);
            coordinator.report(now, &rules, &spent, report)
        })?;
        let (granted, full) = grants.into_iter().map(|grant| (grant.permits, grant.full)).unzip();
        Ok(ReportResponse { granted, full })
    }

    fn inspect_here(&self, request: &InspectRequest) -> Result<InspectResponse, Status> {
        let rules = self.inner.dispatcher.rules();
        let wall = self.inner.clock.now();
        let asked: Vec<_> = rules.all().filter(|limit| request.limit.is_empty() || limit.name == request.limit).collect();
        let budgets = asked.iter().map(|limit| self.used(limit, wall)).collect::<Result<Vec<_>, _>>()?;
        let limits = self.with_coordinator(|now, coordinator| {
            let inspected = asked.iter().zip(budgets).map(|(limit, budget)| {
                let mut uses = coordinator.uses(now, limit);
                for (key, used) in budget {
                    uses.entry(key).or_default().used = Some(used);
                }
                let uses = uses.into_iter().map(|(key, used)| use_to_proto(key, &used, now, wall, limit.breaker.is_some()));
                peer::InspectedLimit { limit: limit.name.clone(), uses: uses.collect() }
            });
            inspected.collect()
        })?;
        Ok(InspectResponse { limits })
    }

    /// How much of a limit's budget is used, by the value of the limit's key, and when the budget
    /// starts again.
    fn used(&self, limit: &LimitSpec, now: Timestamp) -> Result<BTreeMap<String, (f64, Timestamp)>, Status> {
        let budget = limit.budget.as_ref().and_then(|budget| Some((budget, budget.per.ends_after(now)?)));
        let Some((budget, until)) = budget else { return Ok(BTreeMap::new()) };
        let used = self.inner.system.used_of_limit(until, &limit.name, &budget.unit).map_err(|error| errors::internal(&error))?;
        Ok(used.into_iter().map(|(key, used)| (key, (used, until))).collect())
    }

    /// Reads the state of the budgets of `limits`.
    fn budgets<'l>(&self, limits: impl Iterator<Item = &'l LimitRef>) -> Result<Budgets, Status> {
        let (rules, now) = (self.inner.dispatcher.rules(), self.inner.clock.now());
        let mut budgets = Budgets::default();
        for limit in limits {
            let Some(spec) = rules.get(&limit.limit) else { continue };
            let Some((budget, meter)) = spec.budget.as_ref().zip(spec.meter(limit, now)) else { continue };
            let used = self.inner.system.used(&meter).map_err(|error| errors::internal(&error))?;
            if used >= budget.limit {
                budgets.spent.insert(limit.clone());
            } else if spec.counts_attempts() {
                budgets.attempts_left.insert(limit.clone(), (budget.limit - used).ceil() as u32);
            }
        }
        Ok(budgets)
    }

    fn reset_here(&self, request: &ResetRequest) -> Result<ResetResponse, Status> {
        Ok(ResetResponse { reset: self.with_coordinator(|now, coordinator| coordinator.reset(now, &request.limit, &request.key))? })
    }
}

async fn wait(changed: &Notify, most: Duration) {
    tokio::time::timeout(most, changed.notified()).await.ok();
}

fn group_to_proto(limits: &[LimitRef], group: &PermitGroup) -> peer::PermitGroup {
    peer::PermitGroup {
        limits: limits.iter().map(|limit| peer::LimitRef { limit: limit.limit.clone(), key: limit.key.clone() }).collect(),
        held: group.held,
        wanted: group.wanted,
        rank: group.rank,
        unused: group.ended.unused,
        succeeded: group.ended.succeeded,
        failed: group.ended.failed,
        succeeded_ms: group.ended.succeeded_ms,
    }
}

fn group_from_proto(proto: peer::PermitGroup) -> (LimitRefs, PermitGroup) {
    let limits = proto.limits.into_iter().map(|limit| LimitRef { limit: limit.limit, key: limit.key }).collect();
    let ended = EndedPermits { unused: proto.unused, succeeded: proto.succeeded, failed: proto.failed, succeeded_ms: proto.succeeded_ms };
    (limits, PermitGroup { held: proto.held, wanted: proto.wanted, rank: proto.rank, ended })
}

fn use_to_proto(key: String, used: &LimitUse, now: Millis, wall: Timestamp, has_breaker: bool) -> v1::LimitUse {
    let (state, until) = match used.breaker {
        _ if !has_breaker => (v1::BreakerState::Unspecified, None),
        BreakerState::Closed => (v1::BreakerState::Closed, None),
        BreakerState::Open(until) => (v1::BreakerState::Open, Some(wall.plus(Millis(until.0.saturating_sub(now.0))))),
        BreakerState::HalfOpen(_) => (v1::BreakerState::HalfOpen, None),
    };
    let (succeeded, failed) = used.ended;
    v1::LimitUse {
        key,
        in_use: used.in_use,
        waiting: used.waiting,
        tokens: used.tokens,
        breaker: state.into(),
        opens_until: until.map(to_proto::time),
        failures: failed,
        outcomes: succeeded + failed,
        used: used.used.map_or(0.0, |(amount, _)| amount),
        used_until: used.used.map(|(_, until)| to_proto::time(until)),
        concurrency: used.concurrency.unwrap_or(0),
        lowered_at: used.lowered.map(|lowered| to_proto::time(wall.minus(Millis(now.0.saturating_sub(lowered.at.0))))),
        lowered_because: used.lowered.map_or_else(String::new, |lowered| match lowered.by {
            LoweredBy::Failures => format!("attempts failed at a concurrency of {}", lowered.from),
            LoweredBy::Durations { average, usual } => {
                format!("attempts took {average} at a concurrency of {}, and usually take {usual}", lowered.from)
            }
        }),
    }
}

#[tonic::async_trait]
impl PermitService for PermitPort {
    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<ReportResponse>, Status> {
        self.start_coordinator().await?;
        self.report_here(request.into_inner()).map(Response::new)
    }

    async fn inspect(&self, request: Request<InspectRequest>) -> Result<Response<InspectResponse>, Status> {
        self.start_coordinator().await?;
        self.inspect_here(&request.into_inner()).map(Response::new)
    }

    async fn reset(&self, request: Request<ResetRequest>) -> Result<Response<ResetResponse>, Status> {
        self.start_coordinator().await?;
        self.reset_here(&request.into_inner()).map(Response::new)
    }
}
