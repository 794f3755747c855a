//! A suspended function waits without a lease: for a time, a signal or a child run.
//!
//! The step has the status of the `wait`, `signal` or `workflow` step that waits for the same, so it is stopped, paused and
//! timed out like that step. The end of the wait is one entry of the journal, after which the task is queued again.

use serde_json::json;

use super::{journal, schedule::GenerationStart};
use crate::{
    DEPTH_MAX_DEFAULT, EventKind, Failure, JournalEntry, JournalKind, JournalState, Outcome, Payload, RunStatus, SignalKey, StepStatus,
    Suspension, Timestamp, WaitTime,
    decide::{Decider, child::Ended, end::End, permanent, reserved},
    failure_type,
    run::{Instance, States},
};

/// Maximum number of names of signals in one wait.
const SIGNALS_MAX: usize = 16;

impl<'d> Decider<'_, 'd, '_> {
    /// The outcome to record for a suspension: a failure if the function can't wait like this.
    pub(super) fn suspension(&self, instance: &Instance<'d>, mut wait: Box<Suspension>) -> Outcome {
        if let Some(why) = self.objection(instance, &wait) {
            let failure = reserved(failure_type::INVALID_WAIT, format!("the wait `{}` is not possible: {why}", wait.entry.name));
            return Outcome::Failed(Failure { non_retryable: true, ..failure });
        }
        if !self.can_keep(wait.child_input.as_ref()) {
            return Outcome::Failed(self.run_too_large("input of the child run"));
        }
        (wait.entry.kind, wait.entry.started_at) = (JournalKind::Wait, Some(self.context.now));
        Outcome::Suspended(wait)
    }

    fn objection(&self, instance: &Instance<'d>, wait: &Suspension) -> Option<String> {
        let empty = JournalState::default();
        let journal = self.draft.current(instance)?.journal.as_deref().unwrap_or(&empty);
        let declared = &self.draft.run.plan().signals;
        let is_unknown = |name: &&String| !declared.is_empty() && !declared.contains_key(*name);
        let has_child = !wait.child.is_empty();
        if self.context.format < journal::FORMAT {
            Some(format!("waits need format {}; upgrade all nodes", journal::FORMAT))
        } else if wait.journal_length != journal.length {
            Some(format!("the worker knows {} entries of the journal, which has {}", wait.journal_length, journal.length))
        } else if has_child == (wait.time.is_some() || !wait.signals.is_empty()) {
            Some("a wait is either for a time and signals, or for a child run".to_owned())
        } else if wait.signals.len() > SIGNALS_MAX {
            Some(format!("it names more than {SIGNALS_MAX} signals"))
        } else if let Some(name) = wait.signals.iter().find(is_unknown) {
            Some(format!("the workflow knows no signal `{name}`; add it to `signals`"))
        } else if has_child && !instance.step.kind.task()?.children.contains(&wait.child) {
            Some(format!("the task may not start the workflow `{}`; add it to the task's `children`", wait.child))
        } else {
            journal::lacks_room(journal, std::slice::from_ref(&wait.entry))
        }
    }

    pub(super) fn wakes_at(&self, wait: &Suspension) -> Option<Timestamp> {
        wait.time.map(|time| match time {
            WaitTime::For(duration) => self.context.now.plus(duration),
            WaitTime::Until(time) => time,
        })
    }

    /// Begins the wait that the step's attempt has just ended with. It may be over at once.
    pub(super) fn begin_wait(&mut self, instance: &Instance<'d>) {
        let Some((wait, due)) = self.draft.current(instance).and_then(|state| Some((state.suspension()?.clone(), state.due))) else {
            return;
        };
        if self.is_dry_run() {
            return self.skip_in_dry_run(instance, Some(json!({"kind": "wait", "name": wait.entry.name})));
        }
        let oldest = wait.signals.iter().filter_map(|name| self.unread(name).next()).min_by_key(|key| key.seq).cloned();
        match oldest {
            Some(key) => self.receive(instance, &key),
            None if !wait.child.is_empty() || due.is_some_and(|due| due <= self.context.now) => self.on_due(instance),
            None => {}
        }
    }

    /// Ends a wait whose time has come, or starts the child run that it is for.
    pub(in crate::decide) fn on_due(&mut self, instance: &Instance<'d>) {
        let Some(state) = self.draft.current(instance) else { return };
        let (attempt, workflow) = (state.attempt, state.suspension().map(|wait| wait.child.clone()).unwrap_or_default());
        if workflow.is_empty() {
            return self.wake_function(instance, |_| {});
        }
        if self.draft.run.info().depth() >= DEPTH_MAX_DEFAULT {
            let message = format!("a run of workflow `{workflow}` would be nested deeper than {DEPTH_MAX_DEFAULT} runs");
            return self.wake_function(instance, |entry| entry.failure = Some(permanent(failure_type::CHILD_REFUSED, &message)));
        }
        if self.is_held_back(instance) {
            return self.postpone(instance);
        }
        if self.may_begin_child(instance) {
            let child = self.child_uid(instance, attempt);
            let (step, run_id) = (instance.id.clone(), format!("child-{child}"));
            // The input stays in the wait: that of the step is the function's own.
            self.push(EventKind::ChildRequested {
                step,
                attempt,
                child,
                run_id,
                workflow,
                version: None,
                again: false,
                input: None,
                step_deadline: None,
            });
        }
    }

    /// Ends a wait with a signal.
    pub(in crate::decide) fn receive(&mut self, instance: &Instance<'d>, key: &SignalKey) {
        let Some(signal) = self.draft.signal(key).cloned() else { return };
        self.push(EventKind::SignalConsumed { signal: key.clone(), step: instance.id.clone() });
        self.wake_function(instance, |entry| {
            (entry.signal, entry.sender, entry.value) = (key.name.to_string(), signal.principal.subject, signal.payload);
        });
    }

    /// Ends a wait with the end of its child run. If the step has cancelled that run, the step ends.
    pub(in crate::decide) fn child_of_function_ended(&mut self, instance: &Instance<'d>, ended: Ended<'_>) {
        let Some(child) = self.draft.current(instance).and_then(|state| state.child.clone()) else { return };
        let has_succeeded = ended.status == RunStatus::Succeeded;
        let unexplained = || reserved(failure_type::CHILD_FAILED, format!("the child run ended as {}", ended.status.name()));
        let failure = (!has_succeeded).then(|| ended.failure.clone().unwrap_or_else(unexplained));
        let value: Option<Payload> = ended.output.filter(|_| has_succeeded).cloned();
        let answer = |entry: &mut JournalEntry| (entry.child_run_id, entry.value, entry.failure) = (child.run_id.clone(), value, failure);
        let Some(reason) = &child.cancel else { return self.wake_function(instance, answer) };
        self.end_wait(instance, answer);
        if !instance.undoes && self.is_stopping(instance) {
            self.end(instance, End::of(StepStatus::Cancelled));
        } else {
            self.fail_step(instance, Failure { non_retryable: true, ..reserved(failure_type::STEP_TIMEOUT, reason) });
        }
    }

    fn wake_function(&mut self, instance: &Instance<'d>, answer: impl FnOnce(&mut JournalEntry)) {
        self.end_wait(instance, answer);
        if let Some(task) = instance.step.kind.task() {
            self.schedule(instance, task, GenerationStart::default());
        }
    }

    fn end_wait(&mut self, instance: &Instance<'d>, answer: impl FnOnce(&mut JournalEntry)) {
        let Some(wait) = self.draft.current(instance).and_then(|state| state.suspension()) else { return };
        let mut entry = JournalEntry { ended_at: Some(self.context.now), ..wait.entry.clone() };
        answer(&mut entry);
        self.journal(instance, entry);
    }
}
