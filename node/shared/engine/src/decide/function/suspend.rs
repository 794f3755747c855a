//! A suspended function waits without a lease: for a time, a signal or a child run.
//!
//! The step has the status of the `wait`, `signal` or `workflow` step that waits for the same, so it is stopped, paused and
//! timed out like that step. The end of the wait is one entry of the journal, after which the task is queued again.

use serde_json::json;

use super::journal;
use crate::{
    DEPTH_MAX_DEFAULT, EventKind, Failure, JournalEntry, JournalKind, JournalState, Outcome, Payload, SignalKey, StepStatus, Suspension,
    decide::{Decider, child::Ended, end::End, permanent, reserved, task::schedule::GenerationStart},
    failure_type,
    run::{Instance, States},
};

/// Maximum number of names of signals in one wait.
const SIGNALS_MAX: usize = 16;
/// A run keeps the definition that it was started with.
const MIGRATE: &str = "and give open runs the new version with `quorus runs migrate`";

impl<'d> Decider<'_, 'd, '_> {
    /// The outcome to record for a suspension: a failure if the function can't wait like this.
    pub(in crate::decide) fn suspension(&self, instance: &Instance<'d>, mut wait: Box<Suspension>) -> Outcome {
        let empty = JournalState::default();
        let journal = self.journal_of(instance).unwrap_or(&empty);
        if let Some(several) = wait.several.take() {
            *wait = self.summed_up(journal, wait.journal_length, several);
        }
        (wait.entry.kind, wait.entry.started_at) = (JournalKind::Wait, Some(self.context.now));
        if (journal.length.saturating_sub(journal.polled)..journal.length).contains(&wait.journal_length) {
            // The answer to a poll has not reached the worker. So nothing is waited for.
            let nothing = Suspension { journal_length: wait.journal_length, entry: wait.entry, ..Suspension::default() };
            return Outcome::Suspended(Box::new(nothing));
        }
        let failure = match self.objection(instance, journal, &wait) {
            Some(why) => reserved(failure_type::INVALID_WAIT, format!("the wait `{}` is not possible: {why}", wait.entry.name)),
            None if !self.can_keep(wait.child_input.as_ref()) => self.run_too_large("input of the child run"),
            None => return Outcome::Suspended(wait),
        };
        let failure = Failure { non_retryable: true, ..failure };
        if wait.entry.repairable || journal.repairable { Outcome::Blocked(failure) } else { Outcome::Failed(failure) }
    }

    fn objection(&self, instance: &Instance<'d>, journal: &JournalState, wait: &Suspension) -> Option<String> {
        let has_child = !wait.child.is_empty();
        let of_waits = if wait.journal_length != journal.length {
            Some(format!("the worker knows {} entries of the journal, which has {}", wait.journal_length, journal.length))
        } else if let Some(several) = &wait.several {
            self.objection_to_waits(journal, several)
        } else if has_child == (wait.time.is_some() || !wait.signals.is_empty()) {
            Some("a wait is either for a time and signals, or for a child run".to_owned())
        } else {
            let is_repairable = wait.entry.repairable || journal.repairable;
            let of_child = || self.objection_to_child(instance, &wait.child, wait.child_input.as_ref(), is_repairable);
            self.objection_to_signals(&wait.signals).or_else(of_child)
        };
        of_waits.or_else(|| self.held_child(instance)).or_else(|| journal::lacks_room(journal, std::slice::from_ref(&wait.entry)))
    }

    pub(super) fn objection_to_signals(&self, names: &[String]) -> Option<String> {
        if names.len() > SIGNALS_MAX {
            return Some(format!("it names more than {SIGNALS_MAX} signals"));
        }
        let declared = &self.draft.run.plan().signals;
        let unknown = names.iter().find(|name| !declared.is_empty() && !declared.contains_key(*name))?;
        Some(format!("the workflow knows no signal `{unknown}`; add it to `signals`, {MIGRATE}"))
    }

    /// `workflow` is empty if there is no child. Other functions than repairable ones get the refusal of a start as its failure.
    pub(super) fn objection_to_child(
        &self,
        instance: &Instance<'d>,
        workflow: &String,
        input: Option<&Payload>,
        is_repairable: bool,
    ) -> Option<String> {
        if workflow.is_empty() {
            return None;
        }
        if !instance.step.kind.task()?.children.contains(workflow) {
            return Some(format!("the task may not start the workflow `{workflow}`; add it to the task's `children`, {MIGRATE}"));
        }
        let why = (is_repairable && !self.is_dry_run()).then(|| (self.context.refuses_child)(workflow, input))??;
        Some(format!("the workflow `{workflow}` can't be started: {why}"))
    }

    /// The failure of a child run that would be nested too deeply.
    pub(super) fn too_deep(&self, workflow: &str) -> Option<Failure> {
        let message = || format!("a run of workflow `{workflow}` would be nested deeper than {DEPTH_MAX_DEFAULT} runs");
        (self.draft.run.info().depth() >= DEPTH_MAX_DEFAULT).then(|| permanent(failure_type::CHILD_REFUSED, &message()))
    }

    /// Begins the wait that the step's attempt has just ended with. It may be over at once.
    pub(in crate::decide) fn begin_wait(&mut self, instance: &Instance<'d>) {
        // These are the children that have blocked an earlier attempt.
        self.start_children(instance);
        let Some((wait, due)) = self.draft.current(instance).and_then(|state| Some((state.suspension()?.clone(), state.due))) else {
            return;
        };
        if self.is_dry_run() {
            return self.skip_in_dry_run(instance, Some(json!({"kind": "wait", "name": wait.entry.name})));
        }
        if self.journal_of(instance).is_some_and(|journal| journal.length != wait.journal_length) {
            return self.queue_function(instance);
        }
        if wait.several.is_some() {
            return self.wake_if_over(instance);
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
        if state.suspension().is_some_and(|wait| wait.several.is_some()) {
            return self.wake_if_over(instance);
        }
        let (attempt, workflow) = (state.attempt, state.suspension().map(|wait| wait.child.clone()).unwrap_or_default());
        if workflow.is_empty() {
            let signals = state.suspension().map(|wait| wait.signals.clone()).unwrap_or_default();
            return self.wake_function(instance, |entry| *entry = entry.timed_out(&signals));
        }
        if let Some(failure) = self.too_deep(&workflow) {
            return self.wake_function(instance, |entry| entry.failure = Some(failure));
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

    /// Ends a wait with a signal. Among several waits, one whose time came earlier may end in its place.
    pub(in crate::decide) fn receive(&mut self, instance: &Instance<'d>, key: &SignalKey) {
        let Some(wait) = self.draft.current(instance).and_then(|state| state.suspension()) else { return };
        if wait.several.is_some() {
            return self.wake_if_over(instance);
        }
        self.end_with_signal(instance, wait.entry.clone(), key);
        self.queue_function(instance);
    }

    pub(super) fn end_with_signal(&mut self, instance: &Instance<'d>, entry: JournalEntry, key: &SignalKey) {
        let Some(signal) = self.draft.signal(key).cloned() else { return };
        self.push(EventKind::SignalConsumed { signal: key.clone(), step: instance.id.clone() });
        let (name, sender, ended_at) = (key.name.to_string(), signal.principal.subject, Some(self.context.now));
        self.journal(instance, JournalEntry { signal: name, signal_id: signal.id, sender, value: signal.payload, ended_at, ..entry });
    }

    /// Ends a wait with the end of its child run. If the step has cancelled that run, the step ends.
    pub(in crate::decide) fn child_of_function_ended(&mut self, instance: &Instance<'d>, ended: Ended<'_>) {
        let Some(child) = self.draft.current(instance).and_then(|state| state.child.clone()) else { return };
        let (value, failure) = ended.for_function();
        let has_failed = failure.is_some();
        let answer = |entry: &mut JournalEntry| (entry.child_run_id, entry.value, entry.failure) = (child.run_id.clone(), value, failure);
        let Some(reason) = &child.cancel else { return self.wake_function(instance, answer) };
        let is_cancelled = !instance.undoes && self.is_stopping(instance);
        // The call stays open for a function that tidies up. Otherwise its first step after it would get the cancellation.
        if !(is_cancelled && has_failed && self.journal_of(instance).is_some_and(|journal| journal.tidies_up)) {
            self.end_wait(instance, answer);
        }
        if is_cancelled {
            self.end(instance, End::of(StepStatus::Cancelled));
        } else {
            self.fail_step(instance, Failure { non_retryable: true, ..reserved(failure_type::STEP_TIMEOUT, reason) });
        }
    }

    fn wake_function(&mut self, instance: &Instance<'d>, answer: impl FnOnce(&mut JournalEntry)) {
        self.end_wait(instance, answer);
        self.queue_function(instance);
    }

    pub(in crate::decide) fn queue_function(&mut self, instance: &Instance<'d>) {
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
