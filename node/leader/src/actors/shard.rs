//! The supervisor of a shard's leadership: opens the epoch, starts the run actors, and ends with
//! its term.
//!
//! Invariants: no actor of this term acts before the record that opens the epoch is applied. So the
//! state that the actors load contains every event of older terms, and no event of an older term
//! can follow. When the leadership ends, all its actors are killed, and the outcome of their
//! pending proposals is *unknown*.

use super::scan::ScanStart;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorus_engine::StepStatus;
use quorus_node_base::{clock::Clock, observe::names, tasks::SHARD_ACTORS};
use quorus_node_cluster::{fitness::Fitness, liveness::Liveness};
use quorus_node_request::{admission::Admission, routing::RunKey};
use quorus_node_state::{
    changes::Changes,
    limits::LimitRefs,
    replica::RecordAnswer,
    store::{OpenStep, ShardStore},
    system::{SystemPort, SystemStore},
};
use quorus_proto::log;
use quorus_raft::{Group, disk::Disk};
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::{
    OutboxSender, PlanCache, PlanError, RunMessages,
    courier::{Courier, CourierArguments, ShardClients},
    meters::MeterSender,
    pauses::Pauses,
    proposer::Proposer,
    retention::{Purger, PurgerState, Retention},
    run_actor::{RunActor, RunArguments},
    timers::{TimerMessage, Timers, TimersArguments},
};
use crate::{
    dispatch::{Dispatcher, LeaseEntry, LeaseName, WaitingTask},
    mailboxes::{LedShard, ShardMessage, WakePermits},
    traces::{ShardTraces, Traces, repeat_ended},
};

/// A run actor that gets no request for this long is stopped.
const IDLE: Duration = Duration::from_secs(10);
/// While a node has more than [`CROWD`] run actors, idle ones are stopped after this time, because
/// each takes 10 KiB.
const IDLE_IN_CROWD: Duration = Duration::from_secs(2);
/// Run actors of a node that may stay idle for [`IDLE`].
const CROWD: usize = 1_500;
/// How often the supervisor looks for idle run actors.
const SWEEP: Duration = Duration::from_secs(1);
/// Maximum number of run actors that are stopped at a time.
const SWEPT_AT_ONCE: usize = 5_000;
/// About how many queued and leased steps a new leader reads at a time.
const READ_AT_ONCE: usize = 256;

/// What all leaderships of this node share.
#[derive(quorus_macros::SendSync)]
pub struct LeaderContext {
    /// Id of this node.
    pub node_id: u64,
    /// Random id of this process.
    pub boot_id: String,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The disk with the state of all shards.
    pub disk: Arc<dyn Disk>,
    /// Hands queued steps to workers.
    pub dispatcher: Dispatcher,
    /// The cache of compiled plans.
    pub plans: PlanCache,
    /// This node's replica of group 0: workflows, nodes and cluster settings.
    pub system: SystemStore,
    /// How long a cancelled attempt may take to stop.
    pub cancel_grace: Duration,
    /// The most bytes that the values of a run may have together.
    pub run_bytes_max: usize,
    /// See [`crate::mailboxes::WOKEN_MAX`].
    pub woken_max: u32,
    /// How long ended runs are kept.
    pub retention: Retention,
    /// Sends commands to the leader of group 0.
    pub port: SystemPort,
    /// Delivers messages to runs on other shards.
    pub messages: Arc<dyn RunMessages>,
    /// Learns how long decisions wait.
    pub admission: Admission,
    /// Shards that this node can't lead, because it can't read its replica.
    pub fitness: Fitness,
    /// Which other nodes answer.
    pub liveness: Liveness,
    /// The runs that are watched on this node.
    pub changes: Changes,
    /// Sends the traces of runs.
    pub traces: Traces,
    /// The next seed for the random choices of the engine.
    pub seeds: AtomicU64,
    /// The number of run actors on this node.
    pub run_actors: AtomicUsize,
}

impl LeaderContext {
    /// True if this node has so many run actors that idle ones should stop soon.
    pub(crate) fn is_crowded(&self) -> bool {
        self.run_actors.load(Ordering::Relaxed) > CROWD
    }

    /// Returns a new seed for a decision. The seed is not stored: events record the times that are
    /// computed from it.
    pub(crate) fn next_seed(&self) -> u64 {
        self.seeds.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed)
    }
}

/// What the supervisors of a group's shards share in one term.
pub struct LedGroup {
    pub(crate) group: Group,
    pub(crate) term: u64,
    proposer: Proposer,
    pauses: Pauses,
    permits: WakePermits,
    long_scans: Arc<tokio::sync::Mutex<()>>,
    _pause_task: DropGuard,
}

impl LedGroup {
    /// Starts the tasks of a leadership. This node has won the election.
    pub(crate) fn start(group: Group, term: u64, context: &LeaderContext) -> Self {
        let (pauses, pause_task) = Pauses::start(context.system.clone(), context.port.clone());
        let (shards, all) = (group.shards(), context.system.cluster().map_or(1, |cluster| cluster.shard_count));
        Self {
            permits: WakePermits::new(context.woken_max, shards.end - shards.start, all),
            long_scans: Arc::default(),
            proposer: Proposer::start(group.clone(), term, context.system.clone(), context.port.tasks()),
            group,
            term,
            pauses,
            _pause_task: pause_task,
        }
    }
}

/// An actor of a shard failed, which ended the leadership.
#[derive(Debug, thiserror::Error)]
#[error("the actor of {} failed", actor_name(.run.as_ref()))]
pub struct ActorFailed {
    /// The run of the failed run actor; `None` if another actor of the shard failed.
    pub run: Option<RunKey>,
    source: ActorProcessingErr,
}

fn actor_name(run: Option<&RunKey>) -> String {
    run.map_or_else(|| "the shard's timer actor, courier or retention actor".to_owned(), |run| format!("run {run}"))
}

/// The supervisor of a shard's leadership.
pub struct ShardSupervisor;

/// The arguments of the shard supervisor.
pub struct ShardArguments {
    /// The shard to lead.
    pub shard: u32,
    /// The leadership of the shard's group.
    pub led_group: Arc<LedGroup>,
    /// What all leaderships of this node share.
    pub context: Arc<LeaderContext>,
}

/// The state of the supervisor.
pub struct ShardState {
    shard: u32,
    led_group: Arc<LedGroup>,
    context: Arc<LeaderContext>,
    open: Option<Open>,
    runs: BTreeMap<ActorId, RunKey>,
}

/// Tasks that wait for a worker, and leases with the limits that they count against.
type Outstanding = (Vec<WaitingTask>, Vec<(LeaseEntry, LimitRefs)>);

/// The actors and tasks of a leadership. They exist only while its epoch is open.
struct Open {
    led: LedShard,
    timers: ActorRef<TimerMessage>,
    outbox: OutboxSender,
    meters: MeterSender,
    _meter_task: DropGuard,
    traces: ShardTraces,
}

impl Drop for ShardState {
    /// Ends the leadership in the dispatcher, whether the supervisor stopped, failed or was killed.
    fn drop(&mut self) {
        self.context.dispatcher.abandon_shard(self.shard, self.led_group.term);
        self.context.run_actors.fetch_sub(self.runs.len(), Ordering::Relaxed);
        metrics::gauge!(names::RUN_ACTORS).decrement(self.runs.len() as f64);
    }
}

impl Actor for ShardSupervisor {
    type Msg = ShardMessage;
    type State = ShardState;
    type Arguments = ShardArguments;

    async fn pre_start(&self, myself: ActorRef<ShardMessage>, with: ShardArguments) -> Result<ShardState, ActorProcessingErr> {
        myself.cast(ShardMessage::Open)?;
        let ShardArguments { shard, led_group, context } = with;
        Ok(ShardState { shard, led_group, context, open: None, runs: BTreeMap::new() })
    }

    async fn handle(
        &self,
        myself: ActorRef<ShardMessage>,
        message: ShardMessage,
        state: &mut ShardState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ShardMessage::Open if state.context.port.tasks().ends_as_planned(SHARD_ACTORS) => {
                myself.stop(None);
                Ok(())
            }
            ShardMessage::Open => state.open(&myself).await,
            ShardMessage::Activate(key) => state.activate(&myself, key).await,
            ShardMessage::Sweep => {
                state.sweep();
                Ok(())
            }
        }
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<ShardMessage>,
        event: SupervisionEvent,
        state: &mut ShardState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => Ok(()),
            SupervisionEvent::ActorTerminated(actor, ..) => state.stopped(actor.get_id()),
            SupervisionEvent::ActorFailed(actor, error) => {
                // The proposal of the failed run actor may still commit, and its effects may be
                // missing. Only a new epoch makes that certain, so the leadership ends.
                let run = state.runs.get(&actor.get_id()).cloned();
                Err(ActorFailed { run, source: error }.into())
            }
        }
    }
}

impl ShardState {
    async fn open(&mut self, myself: &ActorRef<ShardMessage>) -> Result<(), ActorProcessingErr> {
        let began = Instant::now();
        let (shard, term, group) = (self.shard, self.led_group.term, self.led_group.group.clone());
        let since = self.context.clock.now();
        let epoch = log::OpenEpoch { node_id: self.context.node_id, boot_id: self.context.boot_id.clone(), time_ms: since.0 };
        let record = log::Record { term, open_epoch: Some(epoch), shard_offset: shard - group.id(), ..log::Record::default() };
        let opened = group.propose(term, self.context.system.encode_record(record)).await?;
        let epoch_in = began.elapsed();
        if RecordAnswer::decode(&opened.answer) != Some(RecordAnswer::Epoch { opened: true }) {
            // A newer leadership is open, or another group has the shard.
            return Err(quorus_raft::ProposeError::NotLeader { leader: None }.into());
        }

        let store = ShardStore::new(self.context.disk.clone(), shard);
        self.led_group.pauses.catch_up(&self.context, store.needed_revision()?).await;
        // The node must know the shard's highest backup mark before this leader answers any request.
        self.context.system.marks().learn(store.mark()?);
        let (waiting, leases) = outstanding(shard, &self.context, &store, self.context.fitness.is_kept(group.id())).await?;
        let (queued, leased) = (waiting.len(), leases.len());
        let permits = self.led_group.permits.clone();
        let led = LedShard::new(shard, term, group.clone(), permits, self.context.system.clone(), myself.clone());
        let dispatcher = self.context.dispatcher.clone();
        let with = PurgerState {
            led: led.clone(),
            store: store.clone(),
            clock: self.context.clock.clone(),
            retention: self.context.retention.clone(),
            plans: self.context.plans.clone(),
            messages: self.context.messages.clone(),
            measure_in: Duration::ZERO,
            unindexed_from: None,
            expired_from: ScanStart::new(),
        };
        Actor::spawn_linked(None, Purger, with, myself.get_cell()).await?;
        let ranges = self.context.system.timer_shifts().ranges();
        let (clock, permits) = (self.context.clock.clone(), led.permits.timers.clone());
        let long_scans = self.led_group.long_scans.clone();
        let with = TimersArguments { led: led.clone(), store: store.clone(), clock, dispatcher, permits, long_scans, ranges };
        let (timers, _) = Actor::spawn_linked(None, Timers, with, myself.get_cell()).await?;
        let (outbox, entries) = OutboxSender::new();
        let election_max = self.context.dispatcher.times().election_max;
        let with =
            CourierArguments { led: led.clone(), store, clients: Arc::new(ShardClients::of(&self.context)), outbox: entries, election_max };
        Actor::spawn_linked(None, Courier, with, myself.get_cell()).await?;
        let (meters, meter_task) = MeterSender::start(ShardStore::new(self.context.disk.clone(), shard), self.context.port.clone())?;
        let runs = ShardStore::new(self.context.disk.clone(), shard);
        let traces = ShardTraces::new(self.context.traces.clone(), runs, since);
        self.open = Some(Open { led: led.clone(), timers, outbox, meters, _meter_task: meter_task, traces });
        self.context.dispatcher.adopt(led, waiting, leases);
        myself.send_interval(SWEEP, || ShardMessage::Sweep);
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (epoch_in_ms, opened_in_ms) = (millis(epoch_in), millis(began.elapsed()));
        tracing::debug!(shard, term, queued, leased, epoch_in_ms, opened_in_ms, "leads the shard");
        if shard == group.id() {
            repeat_ended(&self.context.traces, &self.context.disk, group, opened.index);
        }
        Ok(())
    }

    async fn activate(&mut self, myself: &ActorRef<ShardMessage>, key: RunKey) -> Result<(), ActorProcessingErr> {
        let Some(open) = &self.open else { return Ok(()) };
        let Some(mailbox) = open.led.mailbox(&key) else { return Ok(()) };
        let with = RunArguments {
            key: key.clone(),
            mailbox,
            led: open.led.clone(),
            proposer: self.led_group.proposer.clone(),
            timers: open.timers.clone(),
            outbox: open.outbox.clone(),
            meters: open.meters.clone(),
            pauses: self.led_group.pauses.clone(),
            traces: open.traces.clone(),
            store: ShardStore::new(self.context.disk.clone(), self.shard),
            context: self.context.clone(),
        };
        let (actor, _) = Actor::spawn_linked(None, RunActor, with, myself.get_cell()).await?;
        self.runs.insert(actor.get_id(), key);
        self.context.run_actors.fetch_add(1, Ordering::Relaxed);
        metrics::gauge!(names::RUN_ACTORS).increment(1.0);
        Ok(())
    }

    /// Stops idle run actors.
    fn sweep(&self) {
        let Some(open) = &self.open else { return };
        let idle = if self.context.is_crowded() { IDLE_IN_CROWD } else { IDLE };
        let Some(before) = Instant::now().checked_sub(idle) else { return };
        open.led.close_idle(before, SWEPT_AT_ONCE);
    }

    fn stopped(&mut self, actor: ActorId) -> Result<(), ActorProcessingErr> {
        if self.runs.remove(&actor).is_none() {
            return Err("the shard's timer actor, courier or retention actor stopped".into());
        }
        self.context.run_actors.fetch_sub(1, Ordering::Relaxed);
        metrics::gauge!(names::RUN_ACTORS).decrement(1.0);
        Ok(())
    }
}

/// Reads the queued and leased steps of a shard from the disk, for the dispatcher. Nothing changes them meanwhile,
/// because no actor of this leadership has begun to act.
async fn outstanding(
    shard: u32,
    context: &LeaderContext,
    store: &ShardStore,
    skips_damaged: bool,
) -> Result<Outstanding, ActorProcessingErr> {
    let (mut waiting, mut leases) = (Vec::new(), Vec::new());
    let (era, shifts) = (context.system.era(), context.system.timer_shifts());
    let mut after = None;
    loop {
        let page = store.open_steps_after(after, READ_AT_ONCE, skips_damaged)?;
        after = page.last().map(|step| step.uid);
        let is_last = page.len() < READ_AT_ONCE;
        for OpenStep { uid, namespace, run_id, digest, paused, held, started_at, steps_ended, step, state } in page {
            let key = RunKey::new(&namespace, &run_id);
            // If a plan can't be used, only its run is affected, not the shard.
            let plan = match context.plans.get(store, &digest) {
                Ok(plan) => Some(plan),
                Err(PlanError::Store(error)) if !(skips_damaged && error.is_damage()) => return Err(error.into()),
                Err(error) => {
                    tracing::error!(run = %key, %error, "the plan of a run can't be used");
                    None
                }
            };
            let dispatcher = &context.dispatcher;
            let info = || store.run_info(uid).ok().flatten().map(std::borrow::Cow::<quorus_engine::RunInfo>::Owned);
            let held = held && plan.as_deref().is_none_or(|plan| quorus_engine::goes_forward(plan, &step));
            match (state.status, &state.lease) {
                // A held back step is queued when its run is resumed or repaired.
                (StepStatus::Queued, _) if paused || held => {}
                (StepStatus::Queued, _) => {
                    let address = super::task::StepAddress { shard, key, uid, step };
                    let progress = super::task::RunProgress { started_at, steps_ended };
                    let mut task = super::task::waiting(dispatcher, plan.as_deref(), address, progress, &state, info);
                    task.expires_at = task.deadline.map(|deadline| shifts.moved(deadline));
                    waiting.push(task);
                }
                (StepStatus::Leased, Some(lease)) => {
                    let heartbeat = plan.as_deref().and_then(|plan| super::task::heartbeat_timeout(plan, &step));
                    let limits = super::task::limits(dispatcher, plan.as_deref(), &step, &state, info);
                    let (duration, deadline) = (Duration::from_millis(lease.duration.0), lease.attempt_deadline);
                    let slots = plan.as_deref().map_or(1, |plan| super::task::slots(plan, &step));
                    let stop = state.stop_deadline().map(|_| {
                        let is_child_run = info().is_none_or(|info| info.parent.is_some());
                        let reason = state.timed_out().map_or("the step was cancelled", |timeout| &timeout.message);
                        super::task::stop_request(
                            plan.as_deref(),
                            is_child_run,
                            &step,
                            state.timed_out().is_some(),
                            reason,
                            context.cancel_grace,
                        )
                    });
                    let attempt = quorus_engine::AttemptRef { step, attempt: state.attempt, token: lease.token };
                    let name = LeaseName { shard, key, uid, attempt, slots };
                    let mut entry = LeaseEntry::new(name, state.worker.unwrap_or_default(), duration, deadline, heartbeat);
                    entry.share = dispatcher.share(&state.queue, &entry.name.key.namespace);
                    // The worker belongs to the cluster from whose backup this one was restored, so the attempt is
                    // lost.
                    entry.inherited_until = (lease.token.era() < era).then(Instant::now);
                    if let Some(stop) = stop {
                        entry.ask_to_stop(stop);
                    }
                    leases.push((entry, limits));
                }
                (status, _) => return Err(format!("step {step} of run {uid} is listed as open, but is {status:?}").into()),
            }
        }
        if is_last {
            return Ok((waiting, leases));
        }
        // The backlog may be long, so let other tasks of this thread run in between.
        tokio::task::yield_now().await;
    }
}
