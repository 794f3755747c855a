//! The run actor: decides all requests for one run, in a loop of *decide, replicate, act*.
//!
//! In each turn the run actor takes the waiting requests from its mailbox and decides them one by
//! one, each on the state that the decisions so far lead to. It proposes all decisions at once.
//! Only when they are applied does it carry out their effects and send the answers. The run in
//! memory is a cache: when it may be wrong, the run actor loads the run from disk again.
//!
//! Invariants:
//! - Each run has at most one proposal under way.
//! - No effect and no answer precedes the apply of its decision. If nothing had to be applied, the
//!   answer waits until a quorum has confirmed the leadership.
//! - If a proposal turns out to be stale, its requests are decided again on freshly loaded state.

mod damaged;
mod start;
mod turn;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use quorus_engine::{
    ApprovalsBehind, Command, Context, Decision, Event, EventKind, Millis, NextState, Outcome, Owed, Plan, Rejection, Run, RunUid,
    StepStatus, decide_with_state,
};
use quorus_node_base::{crash_point::CrashPoint, observe::names};
use quorus_node_request::routing::RunKey;
use quorus_node_state::{
    limits::Meter,
    store::{ShardStore, StoreError},
};
use quorus_proto::log;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use self::turn::Turn;
use super::{
    OutboxSender, PlanError,
    effects::Effects,
    meters::{self, MeterSender},
    notices::Told,
    pauses::Pauses,
    people,
    policies::LeaderJudge,
    proposer::Proposer,
    results::{FirstEnd, fails_change, first_result},
    shard::LeaderContext,
    timers::TimerMessage,
};
use crate::{
    dispatch::CreditDraw,
    mailboxes::{Answer, Ask, Decided, LedShard, Mailbox, Refusal, Reply, Request},
    traces::ShardTraces,
};

/// Maximum number of requests that are taken from the mailbox in one turn.
const REQUESTS_MAX: usize = 256;
/// A turn takes no further request once its events have this many bytes.
const BYTES_MAX: usize = 512 * 1024;
/// How often a turn may find that its state was stale before its requests are dropped. Once is
/// rare; twice is a bug.
const STALE_MAX: usize = 3;

/// The actor that decides all requests for one run.
pub(crate) struct RunActor;

/// The only message to a run actor, from itself. Requests come through its [`Mailbox`].
pub(crate) struct Begin;

/// The arguments of a run actor.
pub(crate) struct RunArguments {
    pub key: RunKey,
    pub mailbox: Arc<Mailbox>,
    pub led: LedShard,
    pub proposer: Proposer,
    pub timers: ActorRef<TimerMessage>,
    pub outbox: OutboxSender,
    pub meters: MeterSender,
    pub pauses: Pauses,
    pub traces: ShardTraces,
    pub store: ShardStore,
    pub context: Arc<LeaderContext>,
}

/// The state of a run actor.
pub(crate) struct RunState {
    with: RunArguments,
    /// The newest run with this run id; `None` if there is none, or before it is loaded. For a request that empties the
    /// outbox of an earlier run, it is that run.
    run: Option<Run>,
    loaded: bool,
    has_logged_damage: bool,
    /// For the record of this turn, if the head of the run is damaged.
    history_bytes: Option<u64>,
}

impl Actor for RunActor {
    type Msg = Begin;
    type State = RunState;
    type Arguments = RunArguments;

    async fn pre_start(&self, myself: ActorRef<Begin>, with: RunArguments) -> Result<RunState, ActorProcessingErr> {
        myself.cast(Begin)?;
        Ok(RunState { with, run: None, loaded: false, has_logged_damage: false, history_bytes: None })
    }

    async fn handle(&self, myself: ActorRef<Begin>, _begin: Begin, state: &mut RunState) -> Result<(), ActorProcessingErr> {
        loop {
            let (mut requests, asked) = state.with.mailbox.take(REQUESTS_MAX).await;
            if requests.is_empty() {
                // The run was idle, so its mailbox was closed.
                myself.stop(None);
                return Ok(());
            }
            let was_woken = matches!(requests[..], [Request { ask: Ask::Start(_) | Ask::Command(Command::FireTimer { .. }), .. }]);
            for _ in 0..STALE_MAX {
                requests = state.turn(requests).await?;
                if requests.is_empty() {
                    break;
                }
            }
            state.with.context.admission.decided(asked);
            if !requests.is_empty() {
                tracing::error!(run = %state.with.key, "a decision was stale {STALE_MAX} times in one term; its requests are dropped");
            }
            if state.expects_nothing(was_woken) && state.with.led.close_if_empty(&state.with.key) {
                myself.stop(None);
                return Ok(());
            }
        }
    }
}

impl RunState {
    /// True if the run is not worth its memory: it has ended, or it only waits on a crowded node, after its start or a timer.
    /// A run that has ended and still has its concurrency slot will record the release in a moment.
    fn expects_nothing(&self, was_woken: bool) -> bool {
        let Some(run) = &self.run else { return false };
        let has_tasks = || run.open_steps().any(|(_, step)| matches!(step.status, StepStatus::Queued | StepStatus::Leased));
        let is_done = run.head().status.is_final() && !run.head().owes().any(|owed| matches!(owed, Owed::ReleaseSlot));
        is_done || (was_woken && self.with.context.is_crowded() && !has_tasks())
    }

    /// Decides requests and carries out the decisions. Returns the requests that have to be decided
    /// again.
    async fn turn(&mut self, mut requests: Vec<Request>) -> Result<Vec<Request>, ActorProcessingErr> {
        if let Err(error) = self.load_for(&mut requests).or_else(|error| self.load_damaged(error, &mut requests)) {
            let LoadError::Plan(error @ (PlanError::Missing(_) | PlanError::Unusable { .. })) = error else { return Err(error.into()) };
            tracing::error!(run = %self.with.key, %error, "the run can't be loaded; its requests are refused");
            for request in requests {
                request.reply.send(Err(Refusal::Broken(error.to_string())));
            }
            return Ok(Vec::new());
        }
        if requests.is_empty() {
            return Ok(requests);
        }
        let dispatcher = self.with.context.dispatcher.clone();
        let namespace = self.with.key.namespace.clone();
        let mut draw = CreditDraw::new(&dispatcher, &namespace);
        let mut turn = Turn::default();
        let mut decided = Vec::with_capacity(requests.len());
        let mut requests = requests.into_iter();
        for mut request in requests.by_ref() {
            draw.add(request.credit.take());
            let answer = self.decide(&request, &mut turn, &mut draw)?;
            decided.push(Decided { request, answer });
            if turn.bytes >= BYTES_MAX {
                break;
            }
        }
        if let Some((bytes, batch)) = self.history_bytes.take().zip(turn.batches.first_mut()) {
            batch.history_bytes = Some(bytes);
        }
        // Leave the requests that did not fit to the next turn.
        if !requests.as_slice().is_empty() {
            self.with.mailbox.put_back(requests);
        }
        if !turn.batches.is_empty() {
            turn.crash_point(CrashPoint::LeaseDecided, CrashPoint::OutcomeDecided);
            let records = turn.batches.iter_mut().map(|batch| batch.record(&self.with.key)).collect();
            // An error ends the run actor and with it the leadership. Records that are under way may still commit. Only
            // when a new epoch is open is it certain which of them did. The requests are dropped, which answers them
            // with "unknown".
            let ends_run = turn.ends_run(&self.with.context.changes);
            if !self.with.proposer.propose(self.with.led.shard, records, turn.definition.take(), ends_run).await? {
                drop(draw);
                self.load()?;
                self.with.led.forget_definitions();
                return Ok(self.requests_to_repeat(decided));
            }
        }
        turn.crash_point(CrashPoint::LeaseApplied, CrashPoint::OutcomeApplied);
        turn.batches.iter_mut().for_each(|batch| self.with.traces.applied(std::mem::take(&mut batch.traced)));
        self.act(&turn, &mut draw)?;
        drop(draw);
        if turn.batches.is_empty() {
            self.with.led.answer(decided);
        } else {
            // The decisions were applied in this leadership's term, so they were made on the latest
            // state. The answers need no confirmation.
            decided.into_iter().for_each(Decided::send);
        }
        Ok(Vec::new())
    }

    /// Returns the requests that have to be decided again after a stale proposal. A lease is
    /// refused instead: its worker's credit is returned, and the task goes back to its queue.
    fn requests_to_repeat(&self, decided: Vec<Decided>) -> Vec<Request> {
        let mut again = Vec::with_capacity(decided.len());
        for Decided { request, .. } in decided {
            match (&request.ask, &self.run) {
                (Ask::Command(Command::Lease { step, .. }), Some(run)) => {
                    if run.step(step).is_some_and(|state| state.status == StepStatus::Queued) {
                        self.effects(run).queue(step);
                    }
                    request.reply.send(Err(Rejection::NotQueued(step.clone()).into()));
                }
                _ => again.push(request),
            }
        }
        again
    }

    fn decide(
        &mut self,
        request: &Request,
        turn: &mut Turn,
        draw: &mut CreditDraw<'_>,
    ) -> Result<Result<Answer, Refusal>, ActorProcessingErr> {
        let current = self.run.as_ref().map(|run| run.info().uid);
        if request.uid.is_some() && request.uid != current {
            return Ok(Err(Rejection::UnknownRun.into()));
        }
        match &request.ask {
            Ask::Start(start) => self.start(start, start::command, turn, draw),
            Ask::Bury(start) => self.start(start, |start| Command::Bury(Box::new(start.info.clone())), turn, draw),
            Ask::Command(command) => {
                let Some(uid) = current else { return Ok(Err(Rejection::UnknownRun.into())) };
                turn.has_advanced |= matches!(command, Command::Advance);
                let too_late = self.too_late(command);
                if let Command::Complete { attempt, outcome: Outcome::Succeeded(_) } = command {
                    draw.follow(uid, &attempt.step);
                }
                Ok(self.command(command, turn, draw).and_then(|_| too_late.map_or(Ok(Answer { uid, existing: false }), Err)))
            }
            Ask::Change { request_id, digest, command } => {
                let Some(uid) = current else { return Ok(Err(Rejection::UnknownRun.into())) };
                let decided = turn.batches.iter().filter(|batch| batch.uid == uid).find_map(|batch| batch.requests.get(request_id));
                let RunKey { namespace, run_id } = &self.with.key;
                let known = match decided {
                    Some(before) => Some(Some(*before)),
                    None => {
                        self.with.store.request(namespace, run_id, request_id)?.filter(|known| known.uid == uid).map(|known| known.digest)
                    }
                };
                if let Some(before) = known {
                    // Requests that were stored in format 1 have no digest. They count as equal.
                    let repeated = before.is_none_or(|before| before == *digest);
                    return Ok(if repeated { Ok(Answer { uid, existing: true }) } else { Err(Refusal::RequestIdReused) });
                }
                let changed = match self.command(command, turn, draw) {
                    Ok(changed) => changed,
                    Err(refusal) => return Ok(Err(refusal)),
                };
                // A resume that changes nothing is stored, too. Otherwise its repetition would undo a later pause.
                if let Some(run) = &self.run {
                    let batch = turn.batch_of(uid, run.head().seq);
                    if !changed {
                        batch.request_time_ms = Some(self.with.context.clock.now().0);
                    }
                    batch.requests.insert(request_id.clone(), *digest);
                }
                Ok(Ok(Answer { uid, existing: false }))
            }
            Ask::Redeliver { step, token, session } => {
                let Some(uid) = current else { return Ok(Err(Rejection::UnknownRun.into())) };
                // After a recovery, the worker may have ended this attempt long ago, and have forgotten its lease.
                let restores = self.with.context.system.restores();
                let may_have_run =
                    |run: &Run| run.planned(step).is_some_and(|planned| planned.may_have_run(run.info(), run.step(step), restores));
                if !self.run.as_ref().is_some_and(may_have_run) {
                    turn.redeliveries.push((step.clone(), *token, *session));
                }
                Ok(Ok(Answer { uid, existing: false }))
            }
        }
    }

    /// The answer to the outcome of an attempt that has timed out. It ends the attempt, but does not count.
    fn too_late(&self, command: &Command) -> Option<Refusal> {
        let Command::Complete { attempt, .. } = command else { return None };
        let timeout = self.run.as_ref()?.step(&attempt.step).filter(|state| state.attempt == attempt.attempt)?.timed_out()?;
        Some(Rejection::StaleLease { step: attempt.step.clone(), why: timeout.message.clone() }.into())
    }

    /// Decides a command on the current state, and folds the resulting events into it. Returns
    /// false if the command changed nothing.
    fn command(&mut self, command: &Command, turn: &mut Turn, draw: &mut CreditDraw<'_>) -> Result<bool, Refusal> {
        let Some(run) = &mut self.run else { return Err(Rejection::UnknownRun.into()) };
        let parks = match command {
            Command::Start(info) | Command::Redrive { info, .. } => self.with.pauses.may_hold_back(info),
            _ => false,
        };
        let context = &self.with.context;
        let now = context.clock.now();
        let shared = run.plan().budget.as_ref().and_then(|budget| Meter::of_workflow(run.info(), budget, now));
        let used_by_all =
            shared.map_or(Ok(0.0), |meter| context.system.used(&meter)).map_err(|error| Refusal::Broken(error.to_string()))?;
        let broken = |error: StoreError| Refusal::Broken(error.to_string());
        if matches!(command, Command::Compensate { .. } | Command::Retry { .. } | Command::RestartFrom { .. } | Command::Skip { .. })
            && run.plan().cleans_up
            && let Some(part) = context.dispatcher.still_executed(&self.with.store, run.info().uid, run.head()).map_err(broken)?
        {
            return Err(Refusal::StillExecuted(part.to_string()));
        }
        let behind = match command {
            Command::Skip { .. } | Command::Migrate { .. } => context.plans.approvals_behind(&context.system, run).map_err(broken)?,
            Command::Terminate { .. } if run.info().parent.is_some() => {
                context.plans.approvals_behind(&context.system, run).map_err(broken)?
            }
            _ => ApprovalsBehind::new(),
        };
        people::check_distinct(command, run, &behind, &context.system, now)?;
        let known = people::as_known(command, run, &context.system);
        let command = known.as_ref().unwrap_or(command);
        let resources = context.system.resources();
        let of_start = turn.of_start.take();
        let mut context = Context {
            now,
            seed: context.next_seed(),
            lease: Millis::of(context.dispatcher.times().lease),
            cancel_grace: Millis::of(context.cancel_grace),
            run_bytes_max: context.run_bytes_max,
            allow_unverified: context.system.allows_unverified_approvals(),
            parks,
            used_by_all,
            behind: &behind,
            era: context.system.era(),
            restores: context.system.restores(),
            last_lines: &|step, attempt| context.dispatcher.last_lines(run.info().uid, step, attempt),
            refuses_child: &|workflow, input| context.plans.refusal(&context.system, (&run.info().namespace, workflow), input),
            is_cost: &|unit| context.dispatcher.is_cost(unit),
            policies: &LeaderJudge { book: &resources.policies, of_start: of_start.as_ref() },
            credits: draw,
        };
        let (decision, next) = decide_safely(run, command, &mut context)?;
        if decision.events.is_empty() {
            return Ok(false);
        }
        if let Command::Migrate { version, digest, .. } = command {
            turn.definition = self.definition_of(*version, digest)?;
            // End the turn here: later requests have to be decided with the new plan.
            turn.bytes = BYTES_MAX;
        }
        let Some(run) = &mut self.run else { return Err(Rejection::UnknownRun.into()) };
        turn.batch_of(run.info().uid, run.head().seq);
        let told = Told::before(resources, run, &decision.events);
        let (mut usage, mut traced, mut first_end, mut failed_change) = (Vec::new(), Vec::new(), None, false);
        if self.with.traces.has(run.info()) || decision.events.iter().any(is_measured) {
            for event in &decision.events {
                if let Some(result) = first_result(run.info(), run.head(), event) {
                    let book = self.with.context.system.objectives();
                    first_end = Some(FirstEnd::of(run.info(), run.head(), (result, event.time), &book, &mut usage));
                }
                failed_change |= fails_change(run.info(), run.head(), event);
                traced.extend(self.with.traces.of_event(run, event));
                let before = matches!(event.kind, EventKind::UsageReported { .. }).then(|| run.head().usage.clone());
                run.apply(event);
                usage.extend(before.into_iter().flat_map(|before| meters::added_usage(&self.with.context.dispatcher, run, event, &before)));
            }
        } else {
            run.take_over(next, &decision.events);
        }
        if let Some(batch) = turn.batches.last_mut() {
            batch.usage.extend(usage);
            batch.usage.extend(meters::added_attempts(&self.with.context.dispatcher, run, &decision.events));
            batch.first_end = batch.first_end.take().or(first_end);
            batch.fails_change |= failed_change;
            batch.traced.extend(traced);
            batch
                .notices
                .extend(told.map(|told| told.notices(run, &decision.events, &self.with.context.system.objectives())).unwrap_or_default());
            batch.notices.extend(super::notices::for_triggers(&self.with.context.system, run, &decision.events));
            turn.bytes += batch.encode(&decision.events);
            batch.events.extend(decision.events);
        }
        Ok(true)
    }

    /// Returns the workflow definition that a run migrates to, if the shard has not stored it yet.
    fn definition_of(&self, version: u64, digest: &[u8; 32]) -> Result<Option<log::StoredDefinition>, Refusal> {
        let broken = |error: StoreError| Refusal::Broken(error.to_string());
        if self.with.store.has_definition(digest).map_err(broken)? {
            return Ok(None);
        }
        let workflow = self.run.as_ref().map(|run| run.info().workflow.as_str()).unwrap_or_default();
        let found = self.with.context.system.workflow(&self.with.key.namespace, workflow, version).map_err(broken)?;
        let found = found.filter(|found| found.digest == *digest);
        let found = found.ok_or_else(|| Refusal::Broken(format!("version {version} of workflow {workflow} is not there any more")))?;
        Ok(Some(log::StoredDefinition { digest: Bytes::copy_from_slice(digest), workflow: found.workflow, shard_offset: 0 }))
    }

    /// Carries out the effects of a turn whose events are applied.
    fn act(&mut self, turn: &Turn, draw: &mut CreditDraw<'_>) -> Result<(), StoreError> {
        let Some(run) = &self.run else { return Ok(()) };
        let effects = self.effects(run);
        let mut refused = Vec::new();
        for batch in &turn.batches {
            refused.extend(effects.of_events(batch.uid, &batch.events, draw)?);
            self.with.outbox.tell(&self.with.key, run, batch.uid, &batch.events);
            batch.usage.iter().for_each(|(meter, _)| self.with.meters.changed(meter));
            batch.first_end.iter().for_each(FirstEnd::measure);
            if batch.fails_change {
                metrics::counter!(names::CHANGE_INCIDENTS).increment(1);
            }
        }
        for (step, token, session) in &turn.redeliveries {
            refused.extend(effects.redeliver(step, *token, *session)?);
        }
        for (attempt, failure) in refused {
            self.ask_itself(run, Command::Complete { attempt, outcome: Outcome::Failed(failure) });
        }
        let migrated = turn.batches.iter().flat_map(|batch| &batch.events).any(|event| matches!(event.kind, EventKind::RunMigrated { .. }));
        // A command that was refused, or has changed nothing, would be repeated for ever.
        let is_stuck = turn.has_advanced && turn.batches.is_empty();
        if (run.has_backlog() && !is_stuck) || migrated {
            // A fan-out that is too large for one decision continues in the next turn.
            self.ask_itself(run, Command::Advance);
        }
        // The run has migrated to another workflow version. Load it again, to get the new plan.
        self.loaded &= !migrated;
        Ok(())
    }

    /// Puts a command into the run's own mailbox, for its next turn.
    fn ask_itself(&self, run: &Run, command: Command) {
        let (uid, ask) = (Some(run.info().uid), Ask::Command(command));
        self.with.led.deliver(&self.with.key, Request { uid, ask, credit: None, reply: Reply::nobody(), permit: None });
    }

    fn effects<'a>(&'a self, run: &'a Run) -> Effects<'a> {
        Effects {
            shard: self.with.led.shard,
            term: self.with.led.term,
            key: &self.with.key,
            run,
            dispatcher: &self.with.context.dispatcher,
            timers: &self.with.timers,
            cancel_grace: self.with.context.cancel_grace,
            traces: &self.with.context.traces,
            secrets: self.with.context.system.secrets(),
            is_secure: self.with.context.system.is_secure(),
            objectives: self.with.context.system.objectives(),
            store: &self.with.store,
            format: self.with.context.system.format(),
        }
    }

    /// Loads the run that the first request is for, and leaves requests for another run to the next turn.
    fn load_for(&mut self, requests: &mut Vec<Request>) -> Result<(), LoadError> {
        if !self.loaded {
            self.load()?;
        }
        let newest = self.run.as_ref().map(|run| run.info().uid);
        let is_for_earlier = |request: &Request| empties_outbox(&request.ask) && request.uid.is_some() && request.uid != newest;
        let Some(position) = requests.iter().position(is_for_earlier) else { return Ok(()) };
        self.with.mailbox.put_back(requests.split_off(position.max(1)).into_iter());
        if position == 0
            && let Some(uid) = requests.first().and_then(|request| request.uid)
        {
            // The next turn loads the newest run again.
            self.loaded = false;
            self.run = self.read(uid)?;
        }
        Ok(())
    }

    fn load(&mut self) -> Result<(), LoadError> {
        self.run = None;
        if let Some(uid) = self.with.store.unlikely_uid(&self.with.key.namespace, &self.with.key.run_id)? {
            self.run = self.read(uid)?;
        }
        self.loaded = true;
        Ok(())
    }

    fn read(&self, uid: RunUid) -> Result<Option<Run>, LoadError> {
        let store = &self.with.store;
        let Some(loaded) = store.load_run(uid)? else { return Ok(None) };
        if self.with.context.fitness.is_kept(self.with.led.group.id()) {
            // Otherwise a damaged journal is found after its lease was applied, which ends the leadership.
            store.check_journals(&loaded)?;
        }
        let plan: Arc<Plan> = self.with.context.plans.get(store, loaded.digest())?;
        Ok(Some(Run::load(loaded.info, loaded.head, loaded.steps, loaded.signals, plan)))
    }
}

/// True if the request records that a message was delivered which an ended run can have in its outbox. A new run may have
/// taken over the run id before that.
fn empties_outbox(ask: &Ask) -> bool {
    matches!(ask, Ask::Command(Command::SlotReleased | Command::ParentNotified | Command::ChildEnded { .. }))
}

/// True if [`first_result`], [`fails_change`] or [`meters::added_usage`] may have a result for this event. They compare
/// the run right before the event with the run after it.
fn is_measured(event: &Event) -> bool {
    matches!(
        event.kind,
        EventKind::RunEnded { .. }
            | EventKind::AttentionRequested { .. }
            | EventKind::RunAnnotated { .. }
            | EventKind::UsageReported { .. }
    )
}

/// Calls the engine and catches its panics: a bug that one run triggers must not end the other runs
/// of the shard.
pub(super) fn decide_safely(run: &Run, command: &Command, context: &mut Context<'_>) -> Result<(Decision, NextState), Refusal> {
    match catch_unwind(AssertUnwindSafe(|| decide_with_state(run, command, context))) {
        Ok(decided) => Ok(decided?),
        Err(_) => {
            let info = run.info();
            tracing::error!(run_id = %info.run_id, run_uid = %info.uid, seq = run.head().seq, "the engine panicked on a run; nothing was changed");
            Err(Refusal::Broken("the engine panicked; see the node's log".to_owned()))
        }
    }
}

/// Why a run can't be loaded.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    /// The disk failed, or holds data that this version can't read.
    #[error("the run can't be read")]
    Store(#[from] StoreError),
    /// The workflow definition is missing or does not compile.
    #[error("the run's plan can't be made")]
    Plan(#[from] PlanError),
}
