//! Describes the events of a run's history.

use quorus_engine::{PolicyVerdict, Principal};
use quorus_proto::v1::{EventType, HistoryEvent, JournalEntry, JournalKind, PolicyViolation, StepStatus};

use super::{amount, budget, failure, run_status, step_status, time, usage};

/// Describes an event, without its time and step. For the end of a run or step, the text begins with the status.
pub fn event(event: &HistoryEvent) -> String {
    let attempt = format!("attempt {}", event.attempt);
    let why = failure(event.failure.as_ref());
    let because = |text: String| if text.is_empty() { text } else { format!(": {text}") };
    let due = event.due_at.as_ref().map(|due| time(Some(due)));
    match event.r#type() {
        EventType::RunStarted if event.dry_run => "started as a dry run".to_owned(),
        EventType::RunStarted => "started".to_owned(),
        EventType::StepQueued => "queued".to_owned(),
        EventType::StepLeased => format!("{attempt} on {}", event.worker),
        EventType::StepCheckpointed => format!("{attempt} made a checkpoint"),
        EventType::StepJournaled => recorded(event.journal.as_deref().unwrap_or(&JournalEntry::default()), &because(why)),
        EventType::AttemptEnded if event.journal.is_some() => {
            let name = event.journal.as_ref().map(|entry| entry.name.as_str()).unwrap_or_default();
            let signal = if event.signal.is_empty() { String::new() } else { format!(" for the signal {}", event.signal) };
            format!("{attempt} suspended in {name:?}{signal}{}", due.map(|due| format!(" until {due}")).unwrap_or_default())
        }
        EventType::AttemptEnded if event.outcome == "continued" => format!("{attempt} continues with a new input"),
        EventType::AttemptEnded => {
            let next = due.map(|due| format!(", next at {due}")).unwrap_or_default();
            format!("{attempt} {}{}{next}", event.outcome, because(why))
        }
        EventType::StepWaiting => format!("waits{}", due.map(|due| format!(" until {due}")).unwrap_or_default()),
        EventType::StepCancelRequested => "is asked to stop".to_owned(),
        EventType::StepEnded => {
            let cause = if event.step_status() == StepStatus::Skipped && why.is_empty() { event.outcome.clone() } else { why };
            format!("{}{}", step_status(event.step_status()), because(cause))
        }
        EventType::RunFailing => format!("fails{}", because(why)),
        EventType::RunCancelRequested => {
            let by = event.principal.as_ref().map(|principal| format!(" by {}", principal.subject)).unwrap_or_default();
            let undo = if event.no_compensate { ", nothing is undone" } else { "" };
            format!("is cancelled{by}{undo}{}", because(event.reason.clone()))
        }
        EventType::RunEnded => format!("{}{}", run_status(event.run_status()), because(why)),
        EventType::Unspecified => "something that this version does not know".to_owned(),
        _ => lifecycle(event, because, why, due),
    }
}

/// The kind of a durable function's call, with the signal or the child run that ended it.
pub fn call(entry: &JournalEntry) -> String {
    match entry.kind() {
        JournalKind::Publish => "publish".to_owned(),
        JournalKind::Wait if !entry.child_run_id.is_empty() => format!("run {}", entry.child_run_id),
        JournalKind::Wait if entry.signal.is_empty() => "wait".to_owned(),
        JournalKind::Wait if entry.sender.is_empty() => format!("signal {}", entry.signal),
        JournalKind::Wait => format!("signal {} from {}", entry.signal, entry.sender),
        JournalKind::Step | JournalKind::Unspecified => "step".to_owned(),
        JournalKind::Begin if entry.child.is_empty() => "begin".to_owned(),
        JournalKind::Begin => format!("start {}", entry.child),
        JournalKind::Cancel => "cancel".to_owned(),
        JournalKind::Patch => "patch".to_owned(),
        JournalKind::Retry => "retry of the run".to_owned(),
        JournalKind::Stop => "cancellation".to_owned(),
    }
}

/// What an entry of a journal says. `why` is its failure, with the words that join it.
fn recorded(entry: &JournalEntry, why: &str) -> String {
    let (name, ended) = (&entry.name, if why.is_empty() { "succeeded" } else { "failed" });
    match entry.kind() {
        JournalKind::Publish => format!("published {name:?}"),
        JournalKind::Wait if !entry.signal.is_empty() => format!("received the signal {}", entry.signal),
        JournalKind::Wait if entry.child_run_id.is_empty() && why.is_empty() => format!("the time of {name:?} has come"),
        JournalKind::Wait => format!("child run {name:?} {ended}{why}"),
        JournalKind::Step | JournalKind::Unspecified => format!("step {name:?} {ended}{why}"),
        JournalKind::Begin => format!("began {name:?}"),
        JournalKind::Cancel => format!("cancelled the child run {name:?}"),
        JournalKind::Patch => format!("took the new way of the patch {name:?}"),
        JournalKind::Retry => "goes on from its journal".to_owned(),
        JournalKind::Stop => "is cancelled, and may tidy up".to_owned(),
    }
}

/// Describes events of containers, signals, approvals, child runs and repairs.
fn lifecycle(event: &HistoryEvent, because: impl Fn(String) -> String, why: String, due: Option<String>) -> String {
    let by = event.principal.as_ref().map(|principal| format!(" by {}", principal.subject)).unwrap_or_default();
    let until = due.map(|due| format!(" until {due}")).unwrap_or_default();
    let reason = || because(event.reason.clone());
    let child = if event.child_run_id.is_empty() { "its run".to_owned() } else { format!("run {}", event.child_run_id) };
    match event.r#type() {
        EventType::ScopeStarted if event.total > 0 => format!("begins with {} items", event.total),
        EventType::ScopeStarted => "begins".to_owned(),
        EventType::PhaseChanged => format!("now {}{}", event.phase, because(why)),
        EventType::ScopeRetried => format!("is tried again{}", because(why)),
        EventType::StepReopened => format!("begins again, generation {}", event.generation),
        EventType::ScopeReopened => "continues".to_owned(),
        EventType::StepAwaiting if !event.reason.is_empty() => format!("waits for a person: {}", event.reason),
        EventType::StepAwaiting => format!("waits for a signal or for people{until}"),
        EventType::SignalReceived => format!("signal {} arrived{by}", event.signal),
        EventType::SignalConsumed => format!("took the signal {}", event.signal),
        EventType::ApprovalRecorded => {
            let unverified = event.principal.as_ref().is_some_and(|principal| !principal.verified);
            let mark = if unverified { " (UNVERIFIED)" } else { "" };
            format!("{}{by}{mark}{}", event.outcome, reason())
        }
        EventType::ChildRequested if event.child_again => format!("asks whether run {} was repaired", event.child_run_id),
        EventType::ChildRequested => format!("starts run {}", event.child_run_id),
        EventType::ChildStarted => format!("{child} has started"),
        EventType::ChildCancelRequested => format!("cancels {child}{}", reason()),
        EventType::ChildCompensationRequested => format!("requests the compensation of run {}", event.child_run_id),
        EventType::ChildEnded => format!("{child} {}{}", run_status(event.run_status()), because(why)),
        EventType::ParentNotified => "its parent was informed".to_owned(),
        EventType::SlotRequested if event.key.is_empty() => "waits while its workflow is paused".to_owned(),
        EventType::SlotRequested => format!("waits for a slot of {}{until}", event.key),
        EventType::SlotGranted => "got its slot".to_owned(),
        EventType::SlotReleased => "gave its slot back".to_owned(),
        EventType::RunPaused => format!("is paused{by}{}", reason()),
        EventType::RunResumed => format!("is resumed{by}{}", reason()),
        EventType::NoReturnBound => "is past the point of no return".to_owned(),
        EventType::NoReturnLifted => "did nothing, so the point of no return does not apply".to_owned(),
        EventType::AttentionRequested => format!("needs attention: {}{}", event.outcome, because(why)),
        EventType::Repaired => {
            let over = if event.r#override { " (OVERRIDE)" } else { "" };
            let journal = if event.keep_journal { " from the journal" } else { "" };
            format!("{}{journal}{by}{over}{}", event.repair, reason())
        }
        EventType::RunReopened => format!("continues: {}", event.phase),
        EventType::RunMigrated => format!("continues with version {}", event.workflow_version),
        EventType::RunAnnotated => {
            let incident = if event.incident { ": caused an incident" } else { "" };
            format!("note{by}{incident}{}", reason())
        }
        EventType::PoolChanged => "moves on to its next pool".to_owned(),
        EventType::UsageReported => format!("attempt {} has used {}", event.attempt, usage(&event.usage)),
        EventType::BudgetExceeded => format!("is out of budget: {}", event.budget.as_ref().map(budget).unwrap_or_default()),
        EventType::BudgetRaised => format!("may use {} more{by}{}", amount(event.budget_raised_by), reason()),
        EventType::SearchValuesSet if event.reason.is_empty() => "has new search values".to_owned(),
        EventType::SearchValuesSet => format!("lacks a search value{}", reason()),
        EventType::StepClosing => format!("ends as {} when its child runs have stopped", event.outcome),
        EventType::SignalsForgotten => format!("no longer recognises the ids of {} signals of earlier rounds", event.total),
        EventType::RunLate => "is late, and continues".to_owned(),
        EventType::PolicyViolated => violation(&event.violation.clone().unwrap_or_default()),
        _ => String::new(),
    }
}

/// Describes the violation of a policy, for example `denied by policy pinned: the image is not pinned`.
pub fn violation(violation: &PolicyViolation) -> String {
    let PolicyViolation { policy, mode, verdict, message, owner, runbook, reason, by, .. } = violation.clone();
    let verdicts = [PolicyVerdict::Denied, PolicyVerdict::Excepted, PolicyVerdict::Overridden];
    let verdict = verdicts.into_iter().find(|known| known.name() == verdict).unwrap_or_default();
    let by = by.map(|by| Principal { subject: by.subject, ..Principal::default() });
    let text = quorus_engine::PolicyViolation { policy, verdict, message, owner, runbook, reason, by, ..Default::default() }.to_string();
    match (verdict, mode.as_str()) {
        (PolicyVerdict::Violated, "dry_run") => format!("{text}; the policy is in mode dry_run"),
        (PolicyVerdict::Violated, "enforce") => format!("{text}; a compensation is never denied"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_event_has_a_text() {
        let kinds: Vec<_> = (1..100).filter_map(|number| EventType::try_from(number).ok()).collect();
        assert!(kinds.contains(&EventType::RunLate), "{kinds:?}");
        for kind in kinds {
            let (outcome, reason) = ("approved".to_owned(), "a remark".to_owned());
            let of_kind = HistoryEvent { r#type: kind.into(), outcome, reason, ..HistoryEvent::default() };
            assert!(!event(&of_kind).is_empty(), "{kind:?}");
        }
    }
}
