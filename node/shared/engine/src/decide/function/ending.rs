//! What comes before the end of a function's step: the function tidies up, and its child runs end.
//!
//! Invariant: unless the run is terminated, no undo begins while a child run of the function is open.

use crate::{
    FunctionChange, JournalEntry, JournalKind, Millis, PendingEnd, RunStatus, StepStatus, Suspension,
    decide::{Decider, End, task::schedule::GenerationStart},
    run::{Instance, States},
};

/// The least time that a function has to tidy up. It includes the wait for a worker.
const TIDYING_TIME: Millis = Millis(10 * 60 * 1000);

impl<'d> Decider<'_, 'd, '_> {
    /// Returns true if the step can't end yet, and has begun what comes first.
    pub(in crate::decide) fn defers_end(&mut self, instance: &Instance<'d>, end: &End) -> bool {
        let Some(journal) = self.journal_of(instance) else { return false };
        if journal.closing.is_some() {
            // A person may skip a step whose children don't end.
            return end.status != StepStatus::Skipped && self.has_open_children(instance);
        }
        if end.status == StepStatus::Cancelled && journal.tidies_up && !journal.is_tidying && !self.may_have_run(instance) {
            self.tidy_up(instance);
            return true;
        }
        if !self.has_open_children(instance) {
            return false;
        }
        self.cancel_begun_children(instance, "the parent's function has ended");
        let pending = PendingEnd { status: end.status, output: end.output.clone(), failure: end.failure.clone(), skip: end.skip };
        self.change_function(instance, FunctionChange::Closing(pending));
        true
    }

    /// The wait that a function takes up again in place of its success: its last call has timed out, and a signal with a start has
    /// come since. That signal has found the run open, so no other run would get it.
    pub(in crate::decide) fn reopened_wait(&self, instance: &Instance<'d>) -> Option<Suspension> {
        let journal = self.journal_of(instance)?;
        let (_, entry) = journal.timed_out.as_ref().filter(|_| self.may_go_on(instance))?;
        let mut unread = entry.missed_signals.iter().flat_map(|name| self.unread(name));
        unread.any(|key| self.draft.signal(key).is_some_and(|signal| signal.with_start)).then(|| Suspension {
            journal_length: journal.length.saturating_sub(1),
            entry: JournalEntry { ended_at: None, missed_signals: Vec::new(), ..entry.clone() },
            signals: entry.missed_signals.clone(),
            ..Suspension::default()
        })
    }

    fn has_open_children(&self, instance: &Instance<'d>) -> bool {
        self.journal_of(instance).is_some_and(|journal| journal.children.iter().any(|child| child.open_run().is_some()))
    }

    fn tidy_up(&mut self, instance: &Instance<'d>) {
        let Some(task) = instance.step.kind.task() else { return };
        self.cancel_begun_children(instance, "the parent's function was cancelled");
        self.mark_journal(instance, JournalKind::Stop);
        let time = task.grace(self.context.cancel_grace, false).max(TIDYING_TIME);
        self.schedule(instance, task, GenerationStart { step_deadline: Some(self.context.now.plus(time)), ..GenerationStart::default() });
    }

    /// Ends a step that has waited for its last child run.
    pub(super) fn end_if_closed(&mut self, instance: &Instance<'d>) {
        let closing = self.journal_of(instance).and_then(|journal| journal.closing.clone());
        match closing.filter(|_| !self.has_open_children(instance)) {
            Some(PendingEnd { status: StepStatus::Failed, failure: Some(failure), .. }) => self.fail_step(instance, failure),
            Some(PendingEnd { status, output, failure, skip }) => self.end(instance, End { status, output, failure, skip, handled: false }),
            None => {}
        }
    }

    /// Appends the ends of the child runs that have succeeded. So they are undone, and a retry with the journal does not repeat them.
    pub(in crate::decide) fn journal_successes(&mut self, instance: &Instance<'d>) {
        if self.draft.current(instance).is_some_and(|state| state.journal.is_some()) {
            for child in self.begun_children(instance, |child| child.ended() == Some(RunStatus::Succeeded)) {
                self.journal(instance, child.entry);
            }
        }
    }
}
