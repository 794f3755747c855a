//! The durable timers of a run and of its steps, derived from the state. The stored index of timers
//! holds exactly these.

use crate::{RunHead, RunStatus, StepState, StepStatus, TimedOutAttempt, TimerKind, Timestamp};

impl RunHead {
    /// The armed timers of the run itself: the run timeout, the compensation timeout, the time limit for getting a
    /// slot, and the time at which the run becomes late.
    pub fn timers(&self) -> impl Iterator<Item = (TimerKind, Timestamp)> {
        let slot = self.slot.as_ref().filter(|_| self.status == RunStatus::Queued).and_then(|slot| slot.deadline);
        let late = self.expected_by.filter(|_| self.late_since.is_none() && !self.status.is_final());
        [
            (TimerKind::RunTimeout, self.deadline),
            (TimerKind::CompensationTimeout, self.compensation_deadline),
            (TimerKind::SlotTimeout, slot),
            (TimerKind::Late, late),
        ]
        .into_iter()
        .filter_map(|(kind, time)| time.map(|time| (kind, time)))
    }
}

impl StepState {
    /// The timeout of the current attempt, while that is stopping.
    pub fn timed_out(&self) -> Option<&TimedOutAttempt> {
        self.lease.as_ref()?.timed_out.as_deref()
    }

    /// The end of the grace period, if the current attempt was cancelled or has timed out.
    pub fn stop_deadline(&self) -> Option<Timestamp> {
        self.cancel_deadline.or_else(|| Some(self.timed_out()?.deadline))
    }

    /// The armed timers of the step: end of a wait or back-off, step timeout, and end of the grace
    /// period.
    pub fn timers(&self) -> impl Iterator<Item = (TimerKind, Timestamp)> {
        [(TimerKind::Due, self.due), (TimerKind::StepTimeout, self.step_deadline), (TimerKind::CancelGrace, self.stop_deadline())]
            .into_iter()
            .filter_map(|(kind, time)| time.map(|time| (kind, time)))
    }
}

impl StepStatus {
    /// True if the step was started and has not ended.
    pub fn is_open(self) -> bool {
        match self {
            Self::Queued | Self::Leased | Self::Waiting | Self::BackingOff | Self::Running | Self::Awaiting => true,
            Self::Pending | Self::Succeeded | Self::Failed | Self::Skipped | Self::Cancelled => false,
        }
    }
}
