//! Derives a run's status after each event, and what its open steps wait for. This is separate from
//! the engine's fold on purpose, so that both can't make the same mistake.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus};

use super::{joined::RunView, testimony::due_ms};

/// The run's status after each event; index 0 is the status after sequence 1.
pub(super) fn statuses(events: &[HistoryEvent]) -> Vec<RunStatus> {
    let mut status = RunStatus::Unspecified;
    let mut cancelled = false;
    // The status to return to when the run gets its concurrency slot.
    let mut before_slot = RunStatus::Unspecified;
    let mut seen = Vec::with_capacity(events.len());
    for event in events {
        let stopping = if cancelled { RunStatus::Cancelling } else { RunStatus::Failing };
        status = match event.r#type() {
            EventType::RunStarted => RunStatus::Running,
            EventType::SlotRequested => {
                before_slot = status;
                RunStatus::Queued
            }
            EventType::SlotGranted if status == RunStatus::Queued => before_slot,
            EventType::RunFailing => RunStatus::Failing,
            EventType::RunCancelRequested => {
                cancelled = true;
                RunStatus::Cancelling
            }
            EventType::PhaseChanged if event.step.is_empty() => match event.phase.as_str() {
                "compensating" | "rewinding" => RunStatus::Compensating,
                "compensated" => stopping,
                "running" => RunStatus::Running,
                _ => status,
            },
            EventType::AttentionRequested => RunStatus::NeedsAttention,
            EventType::RunReopened => match event.phase.as_str() {
                "compensating" => RunStatus::Compensating,
                "rewinding" => {
                    cancelled = false;
                    RunStatus::Compensating
                }
                "running" => {
                    cancelled = false;
                    RunStatus::Running
                }
                _ => stopping,
            },
            EventType::RunEnded => {
                cancelled = cancelled || event.principal.is_some();
                event.run_status()
            }
            _ => status,
        };
        seen.push(status);
    }
    seen
}

/// True for a status that only a repair can change.
pub(super) fn is_final(status: RunStatus) -> bool {
    matches!(status, RunStatus::Succeeded | RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated)
}

/// What an open step waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waits<'e> {
    /// A worker that takes the step from its queue.
    Worker,
    /// The outcome of a granted attempt.
    Outcome { attempt: u32, token: u64 },
    /// A due time, in milliseconds since 1970.
    Time(i64),
    /// A signal or an approval.
    Somebody,
    /// The steps inside the container.
    Inside,
    /// A child run, given by its uid.
    Child(&'e str),
    /// An event that should have followed in the same decision, and is missing.
    Nothing,
}

/// The open steps of a run, what each waits for, and the event since which it waits.
pub(super) fn open<'e>(run: &RunView<'e>) -> Vec<(&'e str, Waits<'e>, &'e HistoryEvent)> {
    let mut open: BTreeMap<&str, (Waits<'e>, &'e HistoryEvent)> = BTreeMap::new();
    let mut begun: BTreeMap<&'e str, &str> = BTreeMap::new();
    for event in &run.record.events {
        let step = event.step.as_str();
        let waits = match event.r#type() {
            EventType::StepQueued | EventType::PoolChanged => Waits::Worker,
            EventType::StepLeased => Waits::Outcome { attempt: event.attempt, token: event.token },
            EventType::AttemptEnded if !event.signal.is_empty() => Waits::Somebody,
            // A function goes on beside such a child run. It may wait for it later.
            EventType::ChildRequested if event.journal.is_some() => {
                begun.insert(&event.child_run_uid, step);
                continue;
            }
            EventType::ChildEnded if event.journal.is_some() => {
                begun.remove(event.child_run_uid.as_str());
                continue;
            }
            EventType::AttemptEnded => due_ms(event).map_or(Waits::Nothing, Waits::Time),
            EventType::StepWaiting | EventType::ScopeRetried => Waits::Time(due_ms(event).unwrap_or(0)),
            EventType::StepAwaiting => Waits::Somebody,
            EventType::StepClosing => Waits::Nothing,
            EventType::ScopeStarted | EventType::ScopeReopened => Waits::Inside,
            EventType::ChildRequested | EventType::ChildCompensationRequested => Waits::Child(&event.child_run_uid),
            EventType::StepEnded | EventType::StepReopened => {
                open.remove(step);
                continue;
            }
            _ => continue,
        };
        open.insert(step, (waits, event));
    }
    let child_of = |step: &str| begun.iter().find(|(_, of)| **of == step).map(|(uid, _)| Waits::Child(uid));
    open.into_iter()
        .map(|(step, (waits, event))| (step, child_of(step).filter(|_| waits == Waits::Nothing).unwrap_or(waits), event))
        .collect()
}

/// True if the last pause in these events was not followed by a resume.
pub(super) fn is_paused(events: &[HistoryEvent]) -> bool {
    let turn = |event: &&HistoryEvent| matches!(event.r#type(), EventType::RunPaused | EventType::RunResumed);
    events.iter().rfind(turn).is_some_and(|event| event.r#type() == EventType::RunPaused)
}

/// The run's status after these events.
pub(super) fn status(events: &[HistoryEvent]) -> RunStatus {
    statuses(events).last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_follows_from_the_events() {
        let event = |kind: EventType, phase: &str, status: RunStatus| HistoryEvent {
            r#type: kind.into(),
            phase: phase.to_owned(),
            run_status: status.into(),
            ..HistoryEvent::default()
        };
        let events = [
            event(EventType::RunStarted, "", RunStatus::Running),
            event(EventType::SlotRequested, "", RunStatus::Queued),
            event(EventType::SlotGranted, "", RunStatus::Running),
            event(EventType::RunCancelRequested, "", RunStatus::Cancelling),
            event(EventType::PhaseChanged, "compensating", RunStatus::Unspecified),
            event(EventType::PhaseChanged, "compensated", RunStatus::Unspecified),
            event(EventType::PhaseChanged, "finally", RunStatus::Unspecified),
            event(EventType::RunEnded, "", RunStatus::Cancelled),
            event(EventType::RunReopened, "compensating", RunStatus::Unspecified),
            event(EventType::SlotRequested, "", RunStatus::Unspecified),
            event(EventType::SlotGranted, "", RunStatus::Unspecified),
            event(EventType::RunReopened, "running", RunStatus::Unspecified),
        ];
        use RunStatus::{Cancelled, Cancelling, Compensating, Queued, Running};
        let begins = [Running, Queued, Running, Cancelling, Compensating, Cancelling, Cancelling, Cancelled];
        assert_eq!(statuses(&events), [&begins[..], &[Compensating, Queued, Compensating, Running]].concat());
    }
}
