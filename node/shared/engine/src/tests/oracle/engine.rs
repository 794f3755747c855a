//! The engine's side of the comparison: shows what is open, and passes outcomes to the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;

use super::super::world::{World, worker};
use super::node::{Activity, ChildEnd, Live, Report};
use crate::{Command, Failure, Outcome, Payload, Plan, PlannedKind, Principal, RunStatus, StepId, StepStatus, TimerKind};

/// The engine's run of a random plan.
pub(super) struct Engine {
    pub(super) world: World,
    signals: u32,
    /// The last outcome that a worker reported.
    reported: Option<Command>,
}

impl Engine {
    pub(super) fn new(plan: Arc<Plan>) -> Self {
        let mut engine = Self { world: World::of_plan(plan, &json!({})), signals: 0, reported: None };
        // Ready tasks are leased at once.
        engine.world.pool.unlimited = Some(worker("w"));
        engine.world.start();
        engine.go_on();
        engine
    }

    fn act(&mut self, command: &Command) {
        self.world.act(command).unwrap();
        self.go_on();
    }

    /// Continues steps that were left to the next decision, and steps that are retried without a
    /// delay.
    fn go_on(&mut self) {
        loop {
            // For the model, a repaired child run that is active is the same as a new one.
            let asks = self.world.run.open_steps().find(|(_, state)| state.owes() == Some(crate::Owed::LookAtChild));
            let repaired = asks.map(|(step, state)| Command::ChildStarted { step: step.clone(), child: state.child.as_ref().unwrap().uid });
            if let Some(command) = repaired {
                self.world.act(&command).unwrap();
                continue;
            }
            let next = self.world.timers().into_iter().find(|(due, step, kind)| {
                let is_wait = step
                    .as_ref()
                    .and_then(|step| self.world.run.planned(step))
                    .is_some_and(|step| matches!(step.kind, PlannedKind::Wait(_)));
                let held = step.as_ref().is_some_and(|step| self.world.run.holds_back(step));
                *kind == TimerKind::Due && *due <= self.world.now && !is_wait && !held
            });
            let Some((due, step, kind)) = next else { return };
            self.world.act(&Command::FireTimer { step, kind, due }).unwrap();
        }
    }

    /// All open entries except containers.
    pub(super) fn live(&self) -> BTreeMap<String, Live> {
        let open = self.world.run.open_steps().filter_map(|(id, state)| {
            let cancelled = state.child.as_ref().is_some_and(|child| child.cancel.is_some());
            let (doing, stopping) = match (state.status, &self.world.run.planned(id)?.kind) {
                (StepStatus::Leased, _) => (Activity::Attempt, state.cancel_deadline.is_some()),
                (StepStatus::Waiting, PlannedKind::Wait(_)) => (Activity::Sleep, false),
                (StepStatus::Awaiting, PlannedKind::Signal(_)) => (Activity::Signal, false),
                (StepStatus::Awaiting, _) => (Activity::Approval, false),
                (StepStatus::Running, _) if state.child.is_some() => (Activity::Child, cancelled),
                _ => return None,
            };
            Some((id.to_string(), Live { doing, stopping }))
        });
        open.collect()
    }

    /// The steps whose timeout is running.
    pub(super) fn timed(&self) -> BTreeSet<String> {
        let timed = self.world.run.steps().iter().filter(|(id, state)| {
            let written = self.world.run.planned(id).is_some_and(|step| step.timeout == Some(crate::Millis(7_200_000)));
            written && state.step_deadline.is_some() && id.undoes().is_none()
        });
        timed.map(|(id, _)| id.to_string()).collect()
    }

    pub(super) fn cancel(&mut self, compensate: bool) {
        self.act(&Command::Cancel { principal: Principal::default(), reason: String::new(), compensate });
    }

    pub(super) fn retry(&mut self) {
        self.act(&Command::Retry { keep_journal: false, principal: Principal::default(), reason: String::new(), raise_budget: 0.0 });
    }

    pub(super) fn signal(&mut self, name: &str, number: u8) {
        self.signals += 1;
        let id = format!("signal-{}", self.signals);
        let payload = Some(Payload::json(&json!(number)));
        self.act(&Command::Signal { name: name.to_owned(), id, payload, principal: Principal::default(), with_start: false });
    }

    pub(super) fn tell(&mut self, instance: &str, doing: Option<Activity>, told: Report) {
        let step = StepId::from(instance);
        let attempt = self.world.attempt(&step);
        let failure = |fatal, nothing_done| Failure { kind: "Told".to_owned(), non_retryable: fatal, nothing_done, ..Failure::default() };
        let complete = |outcome| Command::Complete { attempt: attempt.clone(), outcome };
        let command = match (told, doing) {
            (Report::StepTimedOut, _) => self.timer(&step, TimerKind::StepTimeout),
            (Report::Cut, _) => self.timer(&step, TimerKind::CancelGrace),
            (Report::Succeeded, Some(Activity::Sleep)) => self.timer(&step, TimerKind::Due),
            (Report::Succeeded, Some(Activity::Child)) => self.child_ended(&step, RunStatus::Succeeded, None),
            (Report::Child(ChildEnd::Failed { fatal }), _) => self.child_ended(&step, RunStatus::Failed, Some(failure(fatal, false))),
            (Report::Child(ChildEnd::Cancelled), _) => self.child_ended(&step, RunStatus::Cancelled, None),
            (Report::Child(ChildEnd::Terminated), _) => self.child_ended(&step, RunStatus::Terminated, None),
            (Report::Child(ChildEnd::Refused), _) => {
                let child = self.world.state(instance).child.as_ref().unwrap().uid;
                Command::ChildRefused { step, child, failure: Failure::default() }
            }
            (Report::Word { who, yes }, _) => return self.word(step, who, yes),
            (Report::Succeeded, _) => complete(Outcome::Succeeded(None)),
            (Report::Failed { fatal, nothing_done }, _) => complete(Outcome::Failed(failure(fatal, nothing_done))),
            (Report::TimedOut, _) => Command::AttemptTimeout { attempt },
            (Report::Abandoned, _) => Command::Abandon { attempt, reason: "gone".to_owned() },
            (Report::Released, _) => complete(Outcome::Released(None)),
            (Report::Stopped { nothing_done }, _) => complete(Outcome::Cancelled { nothing_done }),
        };
        self.act(&command);
        // In the model, an attempt that has timed out stops at once.
        let step = StepId::from(instance);
        if self.world.run.step(&step).is_some_and(|state| state.timed_out().is_some()) {
            self.act(&Command::Complete { attempt: self.world.attempt(&step), outcome: Outcome::Cancelled { nothing_done: false } });
        }
        if let Command::Complete { .. } = command {
            self.reported = Some(command);
        }
    }

    /// Repeats the last report, like a worker that missed the answer. The answer must be the same,
    /// and nothing may change.
    pub(super) fn repeat(&mut self) {
        let Some(command) = &self.reported else { return };
        let before = self.world.events.len();
        self.world.act(command).unwrap();
        assert_eq!(self.world.events.len(), before, "a repeated report changed something");
    }

    /// Moves the clock to this timer. Other timers fire only when the test chooses them.
    fn timer(&mut self, step: &StepId, kind: TimerKind) -> Command {
        let due = self.world.state(step.as_str()).timers().find(|(of, _)| *of == kind).map(|(_, due)| due).unwrap();
        self.world.now = self.world.now.max(due);
        Command::FireTimer { step: Some(step.clone()), kind, due }
    }

    fn child_ended(&self, step: &StepId, status: RunStatus, failure: Option<Failure>) -> Command {
        let child = self.world.state(step.as_str()).child.as_ref().unwrap().uid;
        Command::ChildEnded { step: step.clone(), child, status, output: None, failure, no_return: false, unknown_result: false }
    }

    /// Sends a person's decision. The engine must reject a second one from the same person.
    fn word(&mut self, step: StepId, who: u8, yes: bool) {
        let subject = format!("person-{who}");
        let heard = self.world.state(step.as_str()).approvals.iter().any(|given| given.principal.subject == subject);
        let principal =
            Principal { subject, roles: vec!["managers".to_owned()], issuer: String::new(), verified: true, ..Principal::default() };
        let command = Command::Approve { values: None, step, approve: yes, principal, reason: String::new() };
        if heard {
            self.world.act(&command).unwrap_err();
        } else {
            self.act(&command);
        }
    }
}
