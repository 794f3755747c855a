//! A run with a virtual clock and workers, and a second state that is folded from the same events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use super::laws;
use crate::{
    ApprovalsBehind, AttemptRef, Command, Context, Credits, Decision, Definition, Event, Millis, NextState, Payload, Plan, Rejection, Run,
    RunHead, RunInfo, RunUid, SignalKey, SignalState, StateMut, StepEntries, StepId, StepState, StepStatus, TimerKind, Timestamp, WorkerId,
    decide_with_state, fold, plan,
};

/// 2026-01-01T00:00:00Z
pub(super) const START: Timestamp = Timestamp(1_767_225_600_000);

/// The state in the form that a replica stores.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Replica {
    pub(super) head: RunHead,
    pub(super) steps: StepEntries,
    pub(super) signals: BTreeMap<SignalKey, SignalState>,
}

impl StateMut for Replica {
    type Error = Infallible;

    fn head(&mut self) -> Result<&mut RunHead, Infallible> {
        Ok(&mut self.head)
    }

    fn step(&mut self, id: &StepId) -> Result<&mut StepState, Infallible> {
        Ok(self.steps.entry(id.clone()).or_default())
    }

    fn signal(&mut self, key: &SignalKey) -> Result<&mut SignalState, Infallible> {
        Ok(self.signals.entry(key.clone()).or_default())
    }
}

/// Workers with room.
#[derive(Clone, Debug, Default)]
pub(super) struct Pool {
    pub(super) by_queue: BTreeMap<String, Vec<WorkerId>>,
    /// A worker that serves all queues, and always has room.
    pub(super) unlimited: Option<WorkerId>,
}

impl Credits for Pool {
    fn take(
        &mut self,
        queue: &str,
        _: Option<&crate::Route>,
        _: &crate::PlannedStep,
        _: &crate::PlannedTask,
        _: &crate::RunInfo,
    ) -> Option<WorkerId> {
        let workers = self.by_queue.get_mut(queue).filter(|workers| !workers.is_empty());
        workers.map(|workers| workers.remove(0)).or_else(|| self.unlimited.clone())
    }
}

pub(super) struct World {
    pub(super) run: Run,
    pub(super) replica: Replica,
    pub(super) events: Vec<Event>,
    pub(super) now: Timestamp,
    pub(super) seed: u64,
    pub(super) pool: Pool,
    pub(super) allow_unverified: bool,
    pub(super) restores: u32,
    pub(super) parks: bool,
    pub(super) run_bytes_max: usize,
    pub(super) used_by_all: f64,
    pub(super) behind: ApprovalsBehind,
    pub(super) policies: crate::Policies,
}

impl World {
    pub(super) fn new(plan: Arc<Plan>, info: RunInfo) -> Self {
        Self {
            run: Run::new(info, plan),
            replica: Replica::default(),
            events: Vec::new(),
            now: START,
            seed: 1,
            pool: Pool::default(),
            allow_unverified: false,
            restores: 0,
            parks: false,
            run_bytes_max: usize::MAX,
            used_by_all: 0.0,
            behind: ApprovalsBehind::new(),
            policies: crate::Policies::default(),
        }
    }

    /// Creates a run from a definition, which must be valid.
    pub(super) fn of(definition: &Definition, input: &serde_json::Value) -> Self {
        Self::of_plan(Arc::new(plan(definition).unwrap()), input)
    }

    pub(super) fn of_plan(plan: Arc<Plan>, input: &serde_json::Value) -> Self {
        let info = RunInfo {
            namespace: "default".to_owned(),
            run_id: "r1".to_owned(),
            uid: RunUid(1),
            workflow: plan.name.clone(),
            input: Payload::json(input),
            ..RunInfo::default()
        };
        Self::new(plan, info)
    }

    pub(super) fn start(&mut self) -> Decision {
        let info = self.run.info().clone();
        self.act(&Command::Start(Box::new(info))).unwrap()
    }

    /// Decides a command without changing the run.
    pub(super) fn decide(&self, command: &Command, credits: &mut dyn Credits) -> Result<(Decision, NextState), Rejection> {
        let mut context = Context {
            now: self.now,
            seed: self.seed,
            lease: Millis(30_000),
            cancel_grace: Millis(10_000),
            run_bytes_max: self.run_bytes_max,
            allow_unverified: self.allow_unverified,
            parks: self.parks,
            used_by_all: self.used_by_all,
            behind: &self.behind,
            era: 0,
            restores: self.restores,
            last_lines: &|_, _| None,
            refuses_child: &|workflow, _| (workflow == "missing").then(|| "there is no such workflow".to_owned()),
            is_cost: &|_| false,
            policies: &self.policies,
            credits,
        };
        decide_with_state(&self.run, command, &mut context)
    }

    /// Decides a command and applies the events. Checks the rules for every decision.
    pub(super) fn act(&mut self, command: &Command) -> Result<Decision, Rejection> {
        let mut pool = self.pool.clone();
        let decided = self.decide(command, &mut pool);
        let again = self.decide(command, &mut self.pool.clone()).map(|(decision, _)| decision);
        self.pool = pool;
        assert_eq!(decided.as_ref().map(|(decision, _)| decision), again.as_ref(), "the same inputs give the same decision");
        let (decision, next) = decided?;
        self.run.take_over(next, &decision.events);
        for event in &decision.events {
            let Ok(()) = fold(&mut self.replica, event);
        }
        self.events.extend(decision.events.iter().cloned());
        laws::check(self);
        Ok(decision)
    }

    pub(super) fn state(&self, step: &str) -> &StepState {
        self.run.step(&StepId::from(step)).unwrap()
    }

    /// The attempt that holds the step's lease, or the last one that did.
    pub(super) fn attempt(&self, step: &StepId) -> AttemptRef {
        let state = self.run.step(step).cloned().unwrap_or_default();
        let recorded = state.outcomes.last().map(|recorded| recorded.token);
        let token = state.lease.as_ref().map(|lease| lease.token).or(recorded).unwrap_or_default();
        AttemptRef { step: step.clone(), attempt: state.attempt, token }
    }

    /// All armed timers, sorted by the time when they are due.
    pub(super) fn timers(&self) -> Vec<(Timestamp, Option<StepId>, TimerKind)> {
        let own = self.run.head().timers().map(|(kind, due)| (due, None, kind));
        let of_steps = self
            .run
            .steps()
            .iter()
            .flat_map(|(id, state)| state.timers().map(|(kind, due)| (due, Some(id.clone()), kind)).collect::<Vec<_>>());
        let mut timers: Vec<_> = own.chain(of_steps).collect();
        timers.sort();
        timers
    }

    /// Moves the clock to the next timer and fires it.
    pub(super) fn fire_next(&mut self) -> Option<Result<Decision, Rejection>> {
        let (due, step, kind) = self.timers().into_iter().next()?;
        self.now = self.now.max(due);
        Some(self.act(&Command::FireTimer { step, kind, due }))
    }

    /// The first open step with this status.
    pub(super) fn first(&self, status: StepStatus) -> Option<StepId> {
        self.run.open_steps().find(|(_, state)| state.status == status).map(|(step, _)| step.clone())
    }
}

/// Prints all events if the test failed.
impl Drop for World {
    #[expect(clippy::disallowed_macros, reason = "a test may print")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let lines = (1..).zip(&self.events).map(|(seq, event)| super::show::event(seq, event));
            println!("{}", lines.collect::<Vec<_>>().join("\n"));
        }
    }
}

pub(super) fn worker(name: &str) -> WorkerId {
    WorkerId { name: name.to_owned(), incarnation: format!("{name}-1") }
}
