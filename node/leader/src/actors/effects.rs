//! Carries out the effects of applied events: pushes tasks to workers, queues steps, cancels
//! attempts and arms timers.
//!
//! All effects can also be derived from the stored state, as a new leader does. The leader that
//! made the decision takes them from the events, which is faster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_engine::{
    AttemptRef, Event, EventKind, Failure, JournalKind, Outcome, OutcomeKind, Payload, Run, RunStatus, RunUid, StepId, StepState,
    StepStatus, TimerKind, Timestamp, Token,
};
use quorus_node_base::observe::{handles, names};
use quorus_node_request::{routing::RunKey, wire::journal};
use quorus_node_state::{
    formats::Format,
    store::{ShardStore, StoreError, Timer},
    system::{SecretBook, SloBook},
};
use quorus_proto::v1;
use ractor::ActorRef;

use super::{drift, secrets, task, timers::TimerMessage};
use crate::{
    dispatch::{CreditDraw, Dispatcher, LeaseEntry, LeaseName, PermitEnd},
    mailboxes::{Credit, SessionKey},
    traces::Traces,
};

/// The label of steps that are measured for an indicator.
const SLI: &str = "sli";
const PROVISIONING: &str = "provisioning";
const DRIFT: &str = "drift";

pub(super) struct Effects<'a> {
    pub shard: u32,
    pub term: u64,
    pub key: &'a RunKey,
    pub run: &'a Run,
    pub dispatcher: &'a Dispatcher,
    pub timers: &'a ActorRef<TimerMessage>,
    pub cancel_grace: Duration,
    pub traces: &'a Traces,
    pub secrets: Arc<SecretBook>,
    /// True if the cluster is in the mode `secure`.
    pub is_secure: bool,
    pub objectives: Arc<SloBook>,
    pub store: &'a ShardStore,
    /// The active format of the cluster.
    pub format: Format,
}

/// A leased attempt whose task may not use a secret or a limit that it names. The run actor has to fail the
/// attempt with this failure.
pub(super) type Refused = (AttemptRef, Failure);

impl Effects<'_> {
    /// Carries out the effects of applied events. `self.run` is the state after all of them, so a
    /// step that was queued or leased and then ended within these events has no effect. Returns the
    /// refused attempts.
    pub(super) fn of_events(&self, uid: RunUid, events: &[Event], draw: &mut CreditDraw<'_>) -> Result<Vec<Refused>, StoreError> {
        let mut refused = Vec::new();
        let current = uid == self.run.info().uid;
        if let Some(end) = events.iter().rfind(|event| matches!(event.kind, EventKind::RunEnded { status: RunStatus::Terminated, .. })) {
            self.dispatcher.terminated(uid, end.time);
        }
        for event in events {
            match &event.kind {
                EventKind::RunStarted(info) => {
                    metrics::counter!(names::RUNS_STARTED).increment(u64::from(!info.dry_run));
                    self.arm(uid, None, TimerKind::RunTimeout, info.deadline);
                    self.arm(uid, None, TimerKind::Late, info.expected_by);
                }
                EventKind::StepQueued { step, step_deadline, .. } => {
                    self.arm(uid, Some(step), TimerKind::StepTimeout, *step_deadline);
                    self.dispatcher.closed(uid, step);
                    if current {
                        self.queue(step);
                    }
                }
                EventKind::StepLeased { step, attempt, token, worker, step_deadline, .. } => {
                    self.arm(uid, Some(step), TimerKind::StepTimeout, *step_deadline);
                    self.dispatcher.dequeued(uid, step);
                    let slots = task::slots(self.run.plan(), step);
                    let credit = draw.spend(worker, slots);
                    let attempt = AttemptRef { step: step.clone(), attempt: *attempt, token: *token };
                    match credit {
                        Some(credit) if current && self.is_leased(step, *token) => match self.refusal(step) {
                            None => self.lease(attempt, slots, credit)?,
                            Some(failure) => {
                                self.dispatcher.release(credit);
                                refused.push((attempt, failure));
                            }
                        },
                        Some(credit) => self.dispatcher.release(credit),
                        None => {}
                    }
                }
                EventKind::StepAwaiting { step, restores: 1.., .. } => {
                    self.dispatcher.dequeued(uid, step);
                    self.dispatcher.attempt_ended(uid, step, PermitEnd::Unused);
                    if self.run.step_status(step) == StepStatus::Awaiting {
                        tracing::warn!(run = %self.key, %step, "a step waits for a person: it may have been executed before the restore or recovery");
                    }
                }
                EventKind::ScopeRetried { step, retry_at, .. } => self.arm(uid, Some(step), TimerKind::Due, Some(*retry_at)),
                EventKind::ScopeStarted { step, step_deadline, .. }
                | EventKind::ScopeReopened { step, step_deadline }
                | EventKind::StepAwaiting { step, step_deadline, .. }
                | EventKind::ChildRequested { step, step_deadline, .. } => {
                    self.arm(uid, Some(step), TimerKind::StepTimeout, *step_deadline)
                }
                EventKind::SlotRequested { deadline, .. } => self.arm(uid, None, TimerKind::SlotTimeout, *deadline),
                EventKind::PhaseChanged { scope: None, .. } | EventKind::RunReopened { .. } => {
                    if current {
                        self.arm_run(uid);
                    }
                    if current && matches!(event.kind, EventKind::RunReopened { .. }) {
                        self.queue_others(events);
                    }
                }
                EventKind::RunPaused { .. } | EventKind::AttentionRequested { .. } | EventKind::BudgetExceeded { .. } if current => {
                    self.each_queued(|step| {
                        if self.run.holds_back(step) {
                            self.dispatcher.dequeued(uid, step);
                            // The task was already dequeued for a lease that is now withheld:
                            // release its permit.
                            self.dispatcher.attempt_ended(uid, step, PermitEnd::Unused);
                        }
                    });
                }
                EventKind::RunResumed { .. } if current => self.queue_others(events),
                EventKind::RunPaused { .. }
                | EventKind::AttentionRequested { .. }
                | EventKind::BudgetExceeded { .. }
                | EventKind::RunResumed { .. } => {}
                // These events have no effect of their own. What follows from them is in other
                // events, or in the outbox of the run: see `outbox`.
                EventKind::StepCheckpointed { .. }
                | EventKind::StepJournaled { .. }
                | EventKind::FunctionChanged { .. }
                | EventKind::RunFailing { .. }
                | EventKind::RunCancelRequested { .. }
                | EventKind::PhaseChanged { scope: Some(_), .. }
                | EventKind::StepReopened { .. }
                | EventKind::SignalReceived { .. }
                | EventKind::SignalConsumed { .. }
                | EventKind::ApprovalRecorded { .. }
                | EventKind::ChildStarted { .. }
                | EventKind::ChildCancelRequested { .. }
                | EventKind::ChildCompensationRequested { .. }
                | EventKind::ChildEnded { .. }
                | EventKind::ParentNotified
                | EventKind::SlotGranted
                | EventKind::SlotReleased
                | EventKind::NoReturnBound { .. }
                | EventKind::NoReturnLifted { .. }
                | EventKind::Repaired { .. }
                | EventKind::RunMigrated { .. }
                | EventKind::RunAnnotated { .. }
                | EventKind::PoolChanged { .. }
                | EventKind::UsageReported { .. }
                | EventKind::PolicyViolated { .. }
                | EventKind::SearchValuesSet { .. }
                | EventKind::BudgetRaised { .. } => {}
                EventKind::RunLate => metrics::counter!(names::RUNS_LATE).increment(1),
                EventKind::AttemptEnded { step, attempt, outcome, retry_at, .. } => {
                    self.dispatcher.attempt_ended(uid, step, permit_end(outcome));
                    match not_from_the_worker(outcome) {
                        Some(reason) => self.dispatcher.cut(uid, step, reason),
                        None => self.dispatcher.closed(uid, step),
                    }
                    self.arm(uid, Some(step), TimerKind::Due, *retry_at);
                    handles::ATTEMPTS.with([outcome.kind().name()]).increment(1);
                    if current && self.run.step(step).is_some_and(|state| follows_failure(state, *attempt)) {
                        metrics::counter!(names::RETRIES).increment(1);
                    }
                }
                EventKind::StepWaiting { step, until, step_deadline } => {
                    self.arm(uid, Some(step), TimerKind::Due, Some(*until));
                    self.arm(uid, Some(step), TimerKind::StepTimeout, *step_deadline);
                }
                EventKind::StepCancelRequested { step, deadline, reason, timeout } => {
                    self.arm(uid, Some(step), TimerKind::CancelGrace, Some(*deadline));
                    if let Some(name) = self.lease_name(step).filter(|_| current) {
                        let (plan, is_child_run) = (self.run.plan(), self.run.info().parent.is_some());
                        let stop = task::stop_request(Some(plan), is_child_run, step, timeout.is_some(), reason, self.cancel_grace);
                        self.dispatcher.cancel(&name, stop);
                    }
                }
                EventKind::StepEnded { step, status, output, .. } => {
                    self.dispatcher.closed(uid, step);
                    self.dispatcher.dequeued(uid, step);
                    self.measure(step, *status, output.as_ref());
                }
                EventKind::RunEnded { status, reason, .. } => {
                    metrics::counter!(names::RUNS_ENDED, "status" => status.name()).increment(u64::from(!self.run.info().dry_run));
                    self.dispatcher.run_ended(uid, reason);
                }
            }
        }
        if current {
            self.answer_polls(events);
        }
        Ok(refused)
    }

    /// Sends the ends of waits to the attempts that have polled them.
    fn answer_polls(&self, events: &[Event]) {
        let mut answers = BTreeMap::<&StepId, Vec<v1::JournalEntry>>::new();
        for event in events {
            if let EventKind::StepJournaled { step, attempt, entry, .. } = &event.kind
                && entry.kind == JournalKind::Wait
                && self.run.step(step).is_some_and(|state| state.lease.is_some() && state.attempt == *attempt)
            {
                answers.entry(step).or_default().push(journal::for_worker(entry));
            }
        }
        for (step, entries) in answers {
            let length = self.run.step(step).and_then(|state| state.journal.as_ref()).map_or(0, |journal| journal.length);
            let Some(name) = self.lease_name(step) else { continue };
            // A worker appends nothing until it has the answer, so these entries are the last ones.
            let offset = length.saturating_sub(u32::try_from(entries.len()).unwrap_or(u32::MAX));
            self.dispatcher.answer(&name, v1::JournalAnswer { lease: name.encode(), offset, entries });
        }
    }

    /// Returns the failure to record if the task of this step may not use a secret or a limit that it names.
    fn refusal(&self, step: &StepId) -> Option<Failure> {
        let (plan, info) = (self.run.plan(), self.run.info());
        let of_limit = self.dispatcher.refusal(plan.planned(step)?, &info.namespace).map(|message| Failure {
            kind: quorus_engine::failure_type::LIMIT_NOT_ALLOWED.to_owned(),
            message,
            non_retryable: true,
            nothing_done: true,
            ..Failure::default()
        });
        of_limit.or_else(|| secrets::refusal(self.is_secure, &self.secrets, plan, info, step, self.run.step(step)?))
    }

    /// Pushes the task of a lease to its worker again, if the step still has this lease. If the
    /// attempt was asked to stop, the worker must not begin it: the task is taken back instead.
    pub(super) fn redeliver(&self, step: &StepId, token: Token, session: SessionKey) -> Result<Option<Refused>, StoreError> {
        let name = self.lease_name(step).filter(|name| name.attempt.token == token);
        let Some((name, state)) = name.zip(self.run.step(step)) else { return Ok(None) };
        if state.stop_deadline().is_some() {
            self.dispatcher.take_back(&name, session, self.cancel_grace);
        } else if let Some(failure) = self.refusal(step) {
            return Ok(Some((name.attempt, failure)));
        } else if let Some(task) = self.task(state, &name)? {
            self.dispatcher.redeliver(&name, session, task);
        }
        Ok(None)
    }

    fn each_queued(&self, mut act: impl FnMut(&StepId)) {
        for (step, _) in self.run.open_steps().filter(|(_, state)| state.status == StepStatus::Queued) {
            act(step);
        }
    }

    /// Queues the steps for which these events have no `StepQueued`. A task that is queued twice takes the turns of two workers, so of
    /// two workers the same one would get all such tasks.
    fn queue_others(&self, events: &[Event]) {
        let with_event: BTreeSet<_> = events
            .iter()
            .filter_map(|event| match &event.kind {
                EventKind::StepQueued { step, .. } => Some(step),
                _ => None,
            })
            .collect();
        self.each_queued(|step| {
            if !with_event.contains(step) {
                self.queue(step);
            }
        });
    }

    /// Puts a queued step into the dispatcher's queue. A step that is held back enters the queue
    /// when its run is resumed or repaired.
    pub(super) fn queue(&self, step: &StepId) {
        if self.run.holds_back(step) {
            return;
        }
        let Some(state) = self.run.step(step).filter(|state| state.status == StepStatus::Queued) else { return };
        let address = task::StepAddress { shard: self.shard, key: self.key.clone(), uid: self.run.info().uid, step: step.clone() };
        let info = || Some(std::borrow::Cow::Borrowed(self.run.info()));
        let progress = task::RunProgress { started_at: self.run.head().started_at, steps_ended: self.run.head().steps_ended };
        self.dispatcher.queued(self.term, task::waiting(self.dispatcher, Some(self.run.plan()), address, progress, state, info));
    }

    /// Pushes the task of a new lease to the worker whose credit the decision has spent.
    fn lease(&self, attempt: AttemptRef, slots: u32, Credit { session, worker, share, .. }: Credit) -> Result<(), StoreError> {
        let name = LeaseName { shard: self.shard, key: self.key.clone(), uid: self.run.info().uid, attempt, slots };
        let Some(state) = self.run.step(&name.attempt.step) else { return Ok(()) };
        let Some((lease, task)) = state.lease.as_ref().zip(self.task(state, &name)?) else { return Ok(()) };
        if let Some((ready, started)) = state.ready_at.zip(state.started_at) {
            handles::SCHEDULE_TO_START.record(seconds_between(ready, started));
        }
        let heartbeat = task::heartbeat_timeout(self.run.plan(), &name.attempt.step);
        let duration = Duration::from_millis(lease.duration.0);
        let mut entry = LeaseEntry::new(name, worker, duration, lease.attempt_deadline, heartbeat);
        entry.share = share;
        self.dispatcher.leased(self.term, entry, session, task);
        Ok(())
    }

    fn task(&self, state: &StepState, name: &LeaseName) -> Result<Option<v1::Task>, StoreError> {
        let Some(mut task) = task::task(self.run.plan(), self.run.info(), state, name, &self.secrets, self.traces, self.cancel_grace)
        else {
            return Ok(None);
        };
        task.has_journal = true;
        task.format = self.format.number();
        task.journal = self.journal(&name.attempt.step)?;
        if let Some(undone) = name.attempt.step.undoes() {
            task.undo = self.journal(&undone)?.into_iter().filter(|entry| !entry.undo.is_empty()).collect();
            let key = self.run.step(&undone).map(|state| self.run.info().current_key(&undone, state));
            task.undone_key = key.map(|key| data_encoding::HEXLOWER.encode(&key)).unwrap_or_default();
        }
        Ok(Some(task))
    }

    /// Reads the journal of a step from the history, oldest entry first.
    fn journal(&self, step: &StepId) -> Result<Vec<v1::JournalEntry>, StoreError> {
        let Some(state) = self.run.step(step).and_then(|state| state.journal.as_ref()) else { return Ok(Vec::new()) };
        let uid = self.run.info().uid;
        let events = self.store.journal(uid, step, state.last, usize::MAX, usize::MAX)?;
        // With a part of its journal, a function would repeat recorded steps.
        if events.len() != state.length as usize {
            return Err(StoreError::Missing { what: "entries of a journal", uid });
        }
        let entry = |(_, event): &(u64, Event)| match &event.kind {
            EventKind::StepJournaled { entry, .. } => Some(journal::for_worker(entry)),
            _ => None,
        };
        Ok(events.iter().rev().filter_map(entry).collect())
    }

    fn is_leased(&self, step: &StepId, token: Token) -> bool {
        self.run.step(step).and_then(|state| state.lease.as_ref()).is_some_and(|lease| lease.token == token)
    }

    fn lease_name(&self, step: &StepId) -> Option<LeaseName> {
        let state = self.run.step(step)?;
        let token = state.lease.as_ref()?.token;
        let attempt = AttemptRef { step: step.clone(), attempt: state.attempt, token };
        Some(LeaseName {
            shard: self.shard,
            key: self.key.clone(),
            uid: self.run.info().uid,
            attempt,
            slots: task::slots(self.run.plan(), step),
        })
    }

    fn arm(&self, uid: RunUid, step: Option<&StepId>, kind: TimerKind, due: Option<Timestamp>) {
        if let Some(due) = due {
            let timer = Timer { due, uid, kind, step: step.cloned() };
            // If the timer actor has stopped, this leadership is about to end. The next leader
            // finds the timer in the index on disk.
            self.timers.cast(TimerMessage::Armed(timer)).ok();
        }
    }

    /// Arms the timers of the run itself, as the current head has them.
    fn arm_run(&self, uid: RunUid) {
        for (kind, due) in self.run.head().timers() {
            self.arm(uid, None, kind, Some(due));
        }
    }

    fn measure(&self, step: &StepId, status: StepStatus, output: Option<&Payload>) {
        if self.run.info().dry_run {
            return;
        }
        let planned = self.run.plan().planned(step);
        let kind = planned.map_or("unknown", |step| step.kind.name());
        handles::STEPS_ENDED.with([status.name(), kind]).increment(1);
        if planned.is_some_and(|step| step.labels.get(SLI).is_some_and(|value| value == DRIFT)) {
            let info = self.run.info();
            drift::count(&self.objectives.workflow_label(&info.namespace, &info.workflow), status, output);
        }
        let state = self.run.step(step);
        if let Some(state) = state.filter(|state| state.attempt > 0 && planned.is_some_and(|step| step.kind.task().is_some())) {
            handles::STEP_ATTEMPTS.record(f64::from(state.attempt));
        }
        if let Some((ready, ended)) = state.and_then(|state| state.ready_at.zip(state.ended_at)) {
            handles::STEP_DURATION.with([kind]).record(seconds_between(ready, ended));
            if planned.is_some_and(|step| step.labels.get(SLI).is_some_and(|value| value == PROVISIONING)) {
                let info = self.run.info();
                let workflow = self.objectives.workflow_label(&info.namespace, &info.workflow);
                metrics::histogram!(names::PROVISIONING, "workflow" => workflow).record(seconds_between(ready, ended));
            }
        }
    }
}

/// True if the previous attempt failed, so that this one is a retry.
fn follows_failure(state: &StepState, attempt: u32) -> bool {
    let is_failure = |kind| matches!(kind, OutcomeKind::Failed | OutcomeKind::TimedOut);
    state.outcomes.iter().any(|recorded| recorded.attempt.saturating_add(1) == attempt && is_failure(recorded.kind))
}

fn seconds_between(from: Timestamp, to: Timestamp) -> f64 {
    (to.0.saturating_sub(from.0)) as f64 / 1000.0
}

/// Returns why an attempt is over, if its worker does not know that yet. A worker that stopped on request ignores the
/// message.
fn not_from_the_worker(outcome: &Outcome) -> Option<&'static str> {
    match outcome {
        Outcome::Succeeded(_) | Outcome::Failed(_) | Outcome::Released(_) => None,
        Outcome::Suspended(_) | Outcome::Blocked(_) | Outcome::Continued(_) => None,
        Outcome::TimedOut(_) => Some("the attempt timed out"),
        Outcome::Abandoned(_) => Some("the lease was lost"),
        Outcome::Cancelled { .. } => Some("the attempt was cancelled"),
    }
}

/// Translates an outcome for the limits of the attempt: the called service worked, failed, or neither.
fn permit_end(outcome: &Outcome) -> PermitEnd {
    match outcome {
        Outcome::Succeeded(_) => PermitEnd::Succeeded,
        Outcome::Failed(_) | Outcome::TimedOut(_) => PermitEnd::Failed,
        Outcome::Abandoned(_) | Outcome::Released(_) | Outcome::Cancelled { .. } => PermitEnd::Neutral,
        Outcome::Suspended(_) | Outcome::Blocked(_) | Outcome::Continued(_) => PermitEnd::Neutral,
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::{Definition, Kind, Millis, RunInfo, StepDefinition, TaskDefinition, WorkerId, plan};
    use quorus_node_base::clock::SystemClock;
    use quorus_proto::peer::{LinkRequest, SessionOpened, link_request, link_response::Message};
    use ractor::{Actor, ActorProcessingErr};
    use tokio::sync::mpsc::unbounded_channel;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::{
        dispatch::{Times, serve_link},
        mailboxes::LedShards,
    };

    struct NoTimers;

    impl Actor for NoTimers {
        type Msg = TimerMessage;
        type State = ();
        type Arguments = ();

        async fn pre_start(&self, _myself: ActorRef<TimerMessage>, (): ()) -> Result<(), ActorProcessingErr> {
            Ok(())
        }
    }

    fn apply(run: &mut Run, kind: EventKind) {
        run.apply(&Event { time: Timestamp(1), kind });
    }

    /// If the push of a task is lost and the run is then cancelled, a new leader must not deliver
    /// the task again: the worker would begin it after the cancel was acknowledged.
    #[tokio::test]
    async fn the_task_of_an_attempt_that_was_asked_to_stop_is_taken_back_instead_of_delivered_again() {
        let second = Duration::from_secs(1);
        let dispatcher = Dispatcher::new(Times::new(30 * second, second, second), Arc::new(SystemClock), LedShards::default());
        let (requests, from_gateway) = unbounded_channel();
        let (to_gateway, mut responses) = unbounded_channel();
        tokio::spawn(serve_link(dispatcher.clone(), UnboundedReceiverStream::new(from_gateway), to_gateway));
        let opened = SessionOpened { session: 1, worker: "w".into(), incarnation: "i".into(), ..SessionOpened::default() };
        requests.send(LinkRequest { message: Some(link_request::Message::SessionOpened(opened)) }).unwrap();
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }

        let step = StepId::from("s");
        let task = Kind::Task(TaskDefinition { task_type: "t".into(), ..TaskDefinition::default() });
        let definition = StepDefinition { id: step.to_string(), kind: Some(task), ..StepDefinition::default() };
        let plan = plan(&Definition { name: "w".into(), steps: vec![definition], ..Definition::default() }).unwrap();
        let info = RunInfo { uid: RunUid(1), ..RunInfo::default() };
        let mut run = Run::new(info.clone(), Arc::new(plan));
        apply(&mut run, EventKind::RunStarted(Box::new(info)));
        let leased = EventKind::StepLeased {
            step: step.clone(),
            route: None,
            attempt: 1,
            token: Token(2),
            worker: WorkerId { name: "w".into(), incarnation: "i".into() },
            queue: "default".into(),
            priority: 3,
            lease: Millis(40_000),
            input: None,
            step_deadline: None,
            attempt_deadline: None,
        };
        apply(&mut run, leased);
        apply(
            &mut run,
            EventKind::StepCancelRequested { step: step.clone(), deadline: Timestamp(9), reason: "cancelled".into(), timeout: None },
        );

        let (timers, _) = Actor::spawn(None, NoTimers, ()).await.unwrap();
        let key = RunKey::new("default", "r");
        let effects = Effects {
            shard: 1,
            term: 1,
            key: &key,
            run: &run,
            dispatcher: &dispatcher,
            timers: &timers,
            cancel_grace: 10 * second,
            traces: &Traces::default(),
            secrets: Arc::default(),
            is_secure: false,
            objectives: Arc::default(),
            store: &ShardStore::new(quorus_node_state::store::testing::disk_with([]), 1),
            format: Format::NEWEST,
        };
        assert!(effects.redeliver(&step, Token(2), SessionKey { link: 0, session: 1 }).unwrap().is_none());
        let told = responses.try_recv().ok().and_then(|response| response.message);
        let Some(Message::Cancel(cancel)) = &told else { panic!("{told:?}") };
        let attempt = AttemptRef { step: step.clone(), attempt: 1, token: Token(2) };
        let name = LeaseName { shard: 1, key: key.clone(), uid: RunUid(1), attempt, slots: 1 };
        assert_eq!(LeaseName::decode(&cancel.cancel.clone().unwrap().lease), Some(name));
        assert!(responses.try_recv().is_err(), "and nothing is pushed");
        timers.stop(None);
    }
}
