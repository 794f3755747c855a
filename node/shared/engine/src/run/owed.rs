//! What a run owes to other runs and to group 0: starting a child, reporting its end, requesting or
//! releasing a concurrency slot.
//!
//! All of it is derived from the run's state, and the stored index of owed work holds exactly these
//! entries, so that a new leader finds them. The leader delivers each until a command such as
//! [`crate::Command::ChildStarted`] confirms it. The state of the step or run that owes has
//! everything that the delivery needs.

use crate::{ChildState, FunctionChild, Phase, RunHead, RunStatus, StepState, StepStatus};

/// Something that a run has to deliver to another run, or to group 0, which grants concurrency
/// slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Owed {
    /// Start the child run [`StepState::child`] with [`StepState::input`]. Owed until
    /// `ChildStarted`, `ChildRefused` or `ChildEnded`.
    StartChild,
    /// Find out whether the child run of the last try was repaired. Owed until `ChildStarted` (it
    /// is active again) or `ChildEnded`.
    LookAtChild,
    /// Cancel the child run. A child that does not exist yet must never start. Owed until
    /// `ChildEnded`.
    CancelChild,
    /// Ask the ended child run to undo its work. Owed until `ChildStarted` (the child has begun to
    /// undo) or `ChildEnded`.
    CompensateChild,
    /// Tell the parent run [`RunHead::parent`] how this run ended. Owed until `ParentNotified`.
    NotifyParent,
    /// Request the concurrency slot [`RunHead::slot`]. Owed until `SlotGranted` or `SlotDenied`.
    AcquireSlot,
    /// Release the concurrency slot, or withdraw the request for it. Owed until `SlotReleased`.
    ReleaseSlot,
}

impl StepState {
    /// The first thing that the step owes to a child run, if any.
    pub fn owes(&self) -> Option<Owed> {
        self.owed().next().map(|(owed, ..)| owed)
    }

    /// What the step owes to each of its child runs. The last value is set for a child that a `Begin` has started.
    pub fn owed(&self) -> impl Iterator<Item = (Owed, &ChildState, Option<&FunctionChild>)> {
        let own = self.child.as_deref().and_then(|child| Some((child.is_owed(self.status == StepStatus::Running)?, child, None)));
        let begun = self.function_children().iter().filter_map(|child| {
            let run = child.run.as_ref()?;
            Some((run.is_owed(true)?, run, Some(child)))
        });
        own.into_iter().chain(begun)
    }

    /// All child runs that the step knows.
    pub fn child_runs(&self) -> impl Iterator<Item = &ChildState> {
        self.child.as_deref().into_iter().chain(self.function_children().iter().filter_map(|child| child.run.as_ref()))
    }
}

impl ChildState {
    /// `is_running` is true if the step still wants the child run.
    fn is_owed(&self, is_running: bool) -> Option<Owed> {
        match (self.compensates, self.cancel.is_some(), self.started) {
            _ if self.ended.is_some() => None,
            (true, _, false) if is_running => Some(Owed::CompensateChild),
            // A terminated run still owes this, although it does not wait for the child.
            (false, true, _) => Some(Owed::CancelChild),
            (false, false, false) if is_running && self.again => Some(Owed::LookAtChild),
            (false, false, false) if is_running => Some(Owed::StartChild),
            _ => None,
        }
    }
}

impl RunHead {
    /// What the run owes to its parent, and to group 0 for its concurrency slot.
    pub fn owes(&self) -> impl Iterator<Item = Owed> {
        let is_final = self.status.is_final();
        let slot = self.slot.as_ref().filter(|slot| !slot.released).and_then(|slot| match (is_final, slot.granted) {
            (true, _) => Some(Owed::ReleaseSlot),
            (false, false) => (self.status == RunStatus::Queued).then_some(Owed::AcquireSlot),
            (false, true) => None,
        });
        let notice = (is_final && self.parent.is_some() && !self.parent_notified).then_some(Owed::NotifyParent);
        slot.into_iter().chain(notice)
    }

    /// The phase of the run. The stored phase stays `Forward` while the run is failing or
    /// cancelling; this method returns `Stopping` for it.
    pub fn phase(&self) -> Phase {
        match (self.status, self.phase) {
            (RunStatus::Failing | RunStatus::Cancelling, Phase::Forward) => Phase::Stopping,
            // The run had failed or was cancelled when it came to need attention, so its steps were
            // being stopped.
            (RunStatus::NeedsAttention, Phase::Forward) if self.failure.is_some() || self.cancelled_by.is_some() => Phase::Stopping,
            (_, phase) => phase,
        }
    }
}
