//! Finds steps whose time has come, but whose run was not woken yet.

use quorus_engine::{Millis, StepState, StepStatus, Timestamp};

/// What is added to the reason of such a step.
pub(super) const CATCHING_UP: &str = "; it is overdue, and the cluster is catching up with many runs that are due";
/// A timer may take this long without a backlog.
const USUAL_DELAY_MAX: Millis = Millis(2_000);

/// `fires_at` says when the leader may fire a timer with a due time.
pub(super) fn is_overdue(state: &StepState, now: Timestamp, fires_at: impl Fn(Timestamp) -> Timestamp) -> bool {
    let due = match state.status {
        StepStatus::Waiting | StepStatus::BackingOff | StepStatus::Awaiting => state.due,
        _ => None,
    };
    due.is_some_and(|due| fires_at(due).plus(USUAL_DELAY_MAX) < now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_overdue_some_time_after_its_timer_could_have_fired() {
        let overdue = |status, due: Option<i64>, now| {
            let state = StepState { status, due: due.map(Timestamp), ..StepState::default() };
            is_overdue(&state, Timestamp(now), |due| due.plus(Millis(500)))
        };
        assert!(overdue(StepStatus::Waiting, Some(1_000), 3_501) && overdue(StepStatus::BackingOff, Some(1_000), 3_501));
        assert!(!overdue(StepStatus::Waiting, Some(1_000), 3_500) && !overdue(StepStatus::Awaiting, None, 9_000));
    }
}
