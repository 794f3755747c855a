//! Models how signals, approvals, sleeps and child runs end.

use super::super::node::{Activity, ChildEnd, Live, Node, NodeKind, Report};
use super::shared::Shared;
use super::step::{Status, Step};

impl Step {
    /// Handles the answer to a sleep, a signal or an approval.
    pub(super) fn answered(&mut self, node: &Node, instance: &str, told: Report, shared: &mut Shared) {
        let status = match told {
            Report::Succeeded => Status::Succeeded,
            Report::Word { who, yes: true } => {
                let NodeKind::Approval { required } = node.kind else { panic!("{instance} asks nobody") };
                if !self.approvals.contains(&who) {
                    self.approvals.push(who);
                }
                if self.approvals.len() < required {
                    return;
                }
                Status::Succeeded
            }
            // The decision of a person who has approved can't be changed.
            Report::Word { who, yes: false } if self.approvals.contains(&who) => return,
            Report::StepTimedOut | Report::Word { yes: false, .. } => {
                self.fatal = true;
                Status::Failed { handled: node.continue_on_error }
            }
            _ => panic!("{instance} does not end like this: {told:?}"),
        };
        shared.live.remove(instance);
        self.end(status, shared);
    }

    pub(super) fn child_told(&mut self, node: &Node, instance: &str, live: Live, told: Report, shared: &mut Shared) {
        if told == Report::StepTimedOut {
            // The step ends when its child run has ended.
            self.timed_out = true;
            shared.live.insert(instance.to_owned(), Live { stopping: true, ..live });
            return;
        }
        shared.live.remove(instance);
        let fatal = match told {
            Report::Succeeded => {
                self.doubt = false;
                return self.end(Status::Succeeded, shared);
            }
            Report::Child(ChildEnd::Failed { fatal }) => fatal,
            Report::Child(ChildEnd::Terminated) => {
                self.doubt = true;
                false
            }
            Report::Child(ChildEnd::Cancelled | ChildEnd::Refused) => false,
            _ => panic!("a child does not end like this: {told:?}"),
        };
        if self.stopped {
            return self.end(Status::Cancelled, shared);
        }
        self.failures += 1;
        self.fatal = fatal || self.timed_out;
        if !self.fatal && self.failures < node.attempts {
            shared.try_again(instance, Activity::Child);
        } else {
            self.end(Status::Failed { handled: node.continue_on_error }, shared);
        }
    }
}
