//! Models how attempts of tasks and compensations end.

use super::super::node::{Activity, ChildEnd, Executor, Live, Node, NodeKind, Report, Verdict};
use super::shared::Shared;
use super::step::{Status, Step};

const PREEMPTIONS_MAX: u32 = 10;

impl Step {
    pub(super) fn attempt_ended(&mut self, node: &Node, instance: &str, live: Live, told: Report, shared: &mut Shared) {
        shared.live.remove(instance);
        let stopping = live.stopping;
        let handled = node.continue_on_error;
        let nothing_done = matches!(told, Report::Failed { nothing_done: true, .. } | Report::Stopped { nothing_done: true });
        self.acted |= !nothing_done;
        let retried = match told {
            Report::Succeeded => {
                self.doubt = false;
                return self.end(Status::Succeeded, shared);
            }
            Report::Failed { fatal, nothing_done } => {
                self.doubt |= !nothing_done;
                self.failures += 1;
                self.fatal = fatal;
                !fatal && self.failures < node.attempts
            }
            Report::TimedOut => {
                self.fatal = false;
                self.doubt = true;
                self.failures += 1;
                self.failures < node.attempts
            }
            Report::StepTimedOut => {
                (self.fatal, self.doubt) = (true, true);
                false
            }
            Report::Abandoned | Report::Released => {
                self.preemptions += 1;
                // A gate only watches, so its worker may be lost any number of times.
                self.fatal = self.preemptions > PREEMPTIONS_MAX && !matches!(node.kind, NodeKind::Task(Executor::Gate));
                // A node that shuts down does not know the result of its HTTP call.
                self.doubt |= told == Report::Abandoned || self.fatal || matches!(node.kind, NodeKind::Task(Executor::Http));
                !self.fatal
            }
            Report::Stopped { nothing_done } => {
                self.doubt |= !nothing_done;
                return self.end_and_lift(Status::Cancelled, instance, shared);
            }
            Report::Cut => {
                self.doubt = true;
                return self.end(Status::Cancelled, shared);
            }
            Report::Child(_) | Report::Word { .. } => panic!("an attempt does not end like this: {told:?}"),
        };
        match (retried, stopping) {
            (true, false) => shared.try_again(instance, Activity::Attempt),
            (true, true) => self.end_and_lift(Status::Cancelled, instance, shared),
            (false, _) => self.end_and_lift(Status::Failed { handled }, instance, shared),
        }
    }

    /// The step's timeout expires while its next try waits until people have helped.
    pub(super) fn held_too_long(&mut self, node: &Node, instance: &str, shared: &mut Shared) {
        shared.held.remove(instance);
        self.fatal = true;
        self.end(Status::Failed { handled: node.continue_on_error }, shared);
    }

    /// Ends the step. Lifts its point of no return if every attempt reported that it did nothing.
    fn end_and_lift(&mut self, status: Status, instance: &str, shared: &mut Shared) {
        if !self.acted
            && let Some(binds) = shared.no_return.get_mut(instance)
        {
            *binds = false;
        }
        self.end(status, shared);
    }

    pub(super) fn undo_ended(&mut self, node: &Node, instance: &str, told: Report, shared: &mut Shared) {
        shared.live.remove(instance);
        let count = shared.undo.entry(instance.to_owned()).or_default();
        let again = match told {
            // A child run that has undone its work ends as failed or cancelled.
            Report::Succeeded | Report::Child(ChildEnd::Failed { .. } | ChildEnd::Cancelled) => {
                self.undone = true;
                return;
            }
            Report::Child(ChildEnd::Terminated | ChildEnd::Refused) => false,
            Report::Failed { fatal, .. } => {
                count.failures += 1;
                !fatal && count.failures < node.undo.unwrap_or(1)
            }
            Report::TimedOut => {
                count.failures += 1;
                count.failures < node.undo.unwrap_or(1)
            }
            Report::Abandoned | Report::Released => {
                count.preemptions += 1;
                count.preemptions <= PREEMPTIONS_MAX
            }
            Report::Stopped { .. } | Report::Cut | Report::StepTimedOut | Report::Word { .. } => panic!("nobody stops a compensation"),
        };
        if again {
            shared.begin(instance, Activity::Attempt);
        } else {
            self.undo_failed = true;
            shared.verdict = Some(Verdict::NeedsAttention);
        }
    }
}
