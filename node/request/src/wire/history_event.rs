//! Converts history events to messages for clients.

use quorus_engine::{ChildNews, Event, EventKind, FunctionChange, Outcome, SkipCause, StepId};
use quorus_proto::v1::{self, EventType};

use super::to_proto::{failure, payload, principal, run_status, step_status, time};

/// Converts an event of a run's history for the API.
pub fn event(sequence: u64, event: &Event) -> v1::HistoryEvent {
    let mut wire = v1::HistoryEvent { sequence, time: Some(time(event.time)), ..v1::HistoryEvent::default() };
    match &event.kind {
        EventKind::RunStarted(info) => {
            wire.r#type = EventType::RunStarted.into();
            wire.payload = Some(payload(&info.input));
            wire.principal = Some(principal(&info.principal));
            wire.due_at = info.deadline.map(time);
            wire.dry_run = info.dry_run;
            wire.run_status = v1::RunStatus::Running.into();
        }
        EventKind::StepQueued { step, input, route, schedule_deadline, .. } => {
            of_route(&mut wire, route.as_deref());
            of_step(&mut wire, EventType::StepQueued, step);
            wire.payload = input.as_ref().map(payload);
            wire.due_at = schedule_deadline.map(time);
            wire.step_status = v1::StepStatus::Queued.into();
        }
        EventKind::StepLeased { step, attempt, token, worker, input, route, attempt_deadline, .. } => {
            of_route(&mut wire, route.as_deref());
            of_step(&mut wire, EventType::StepLeased, step);
            wire.attempt = *attempt;
            wire.token = token.0;
            wire.worker = worker.name.clone();
            wire.payload = input.as_ref().map(payload);
            wire.due_at = attempt_deadline.map(time);
            wire.step_status = v1::StepStatus::Leased.into();
        }
        EventKind::StepCheckpointed { step, attempt, checkpoint } => {
            of_step(&mut wire, EventType::StepCheckpointed, step);
            wire.attempt = *attempt;
            wire.payload = Some(payload(checkpoint));
        }
        EventKind::StepJournaled { step, attempt, entry, .. } => {
            of_step(&mut wire, EventType::StepJournaled, step);
            wire.attempt = *attempt;
            wire.payload = entry.value.as_ref().map(payload);
            wire.failure = entry.failure.as_ref().map(failure);
            wire.journal = Some(Box::new(super::journal::for_history(entry)));
        }
        EventKind::AttemptEnded { step, attempt, outcome, retry_at, .. } => {
            of_step(&mut wire, EventType::AttemptEnded, step);
            wire.attempt = *attempt;
            wire.due_at = retry_at.map(time);
            outcome_into(&mut wire, outcome);
        }
        EventKind::StepWaiting { step, until, .. } => {
            of_step(&mut wire, EventType::StepWaiting, step);
            wire.due_at = Some(time(*until));
            wire.step_status = v1::StepStatus::Waiting.into();
        }
        EventKind::StepCancelRequested { step, deadline, reason, timeout: _ } => {
            of_step(&mut wire, EventType::StepCancelRequested, step);
            wire.due_at = Some(time(*deadline));
            wire.reason = reason.clone();
        }
        EventKind::StepEnded { step, status, output, failure: cause, skip, handled, .. } => {
            of_step(&mut wire, EventType::StepEnded, step);
            wire.step_status = step_status(*status).into();
            wire.payload = output.as_ref().map(payload);
            wire.failure = cause.as_ref().map(failure);
            wire.outcome = skip.map(SkipCause::name).unwrap_or_default().to_owned();
            wire.handled = *handled;
        }
        EventKind::RunFailing { failure: cause } => {
            wire.r#type = EventType::RunFailing.into();
            wire.failure = Some(failure(cause));
            wire.run_status = v1::RunStatus::Failing.into();
        }
        EventKind::RunCancelRequested { principal: who, reason, compensate } => {
            wire.r#type = EventType::RunCancelRequested.into();
            wire.principal = Some(principal(who));
            wire.reason = reason.clone();
            wire.run_status = v1::RunStatus::Cancelling.into();
            wire.no_compensate = !compensate;
        }
        EventKind::RunEnded { status, output, failure: cause, principal: who, reason, unknown_result: _ } => {
            wire.r#type = EventType::RunEnded.into();
            wire.run_status = run_status(*status).into();
            wire.payload = output.as_ref().map(payload);
            wire.failure = cause.as_ref().map(failure);
            wire.principal = who.as_ref().map(principal);
            wire.reason = reason.clone();
        }
        other => step_event_into(&mut wire, other),
    }
    wire
}

/// Converts events of containers, signals, approvals, children, concurrency slots and usage.
fn step_event_into(wire: &mut v1::HistoryEvent, kind: &EventKind) {
    match kind {
        EventKind::ScopeStarted { step, attempt, input, total, .. } => {
            of_step(wire, EventType::ScopeStarted, step);
            wire.attempt = *attempt;
            wire.payload = input.as_ref().map(payload);
            wire.total = *total;
            wire.step_status = v1::StepStatus::Running.into();
        }
        EventKind::PhaseChanged { scope, phase, failure: cause, deadline } => {
            wire.r#type = EventType::PhaseChanged.into();
            wire.step = scope.as_ref().map(StepId::to_string).unwrap_or_default();
            wire.phase = phase.name().to_owned();
            wire.failure = cause.as_ref().map(failure);
            wire.due_at = deadline.map(time);
        }
        EventKind::ScopeRetried { step, failure: cause, retry_at } => {
            of_step(wire, EventType::ScopeRetried, step);
            wire.failure = Some(failure(cause));
            wire.due_at = Some(time(*retry_at));
            wire.step_status = v1::StepStatus::BackingOff.into();
        }
        EventKind::StepReopened { step, generation, .. } => {
            of_step(wire, EventType::StepReopened, step);
            wire.generation = *generation;
            wire.step_status = v1::StepStatus::Pending.into();
        }
        EventKind::ScopeReopened { step, .. } => {
            of_step(wire, EventType::ScopeReopened, step);
            wire.step_status = v1::StepStatus::Running.into();
        }
        EventKind::StepAwaiting { step, step_deadline, restores } => {
            if *restores > 0 {
                wire.reason = "it may have been executed before the restore or recovery".to_owned();
            }
            of_step(wire, EventType::StepAwaiting, step);
            wire.due_at = step_deadline.map(time);
            wire.step_status = v1::StepStatus::Awaiting.into();
        }
        EventKind::SignalReceived { name, id, payload: carried, principal: who, with_start: _ } => {
            wire.r#type = EventType::SignalReceived.into();
            wire.signal = name.clone();
            wire.signal_id = id.clone();
            wire.payload = carried.as_ref().map(payload);
            wire.principal = Some(principal(who));
        }
        EventKind::SignalConsumed { signal, step } => {
            of_step(wire, EventType::SignalConsumed, step);
            wire.signal = signal.name.to_string();
        }
        EventKind::ApprovalRecorded { step, approval } => {
            of_step(wire, EventType::ApprovalRecorded, step);
            wire.outcome = if approval.approve { "approved" } else { "rejected" }.to_owned();
            wire.principal = Some(principal(&approval.principal));
            wire.reason = approval.reason.clone();
            wire.payload = approval.values.as_ref().map(payload);
        }
        EventKind::ChildRequested { .. }
        | EventKind::ChildStarted { .. }
        | EventKind::ChildCancelRequested { .. }
        | EventKind::ChildCompensationRequested { .. }
        | EventKind::ChildEnded { .. } => child_into(wire, kind),
        EventKind::FunctionChanged { step, change } => function_into(wire, step, change),
        EventKind::SlotRequested { key, deadline, .. } => {
            wire.r#type = EventType::SlotRequested.into();
            wire.key = super::to_proto::key(key);
            wire.due_at = deadline.map(time);
            wire.run_status = v1::RunStatus::Queued.into();
        }
        EventKind::NoReturnBound { step } => of_step(wire, EventType::NoReturnBound, step),
        EventKind::NoReturnLifted { step } => of_step(wire, EventType::NoReturnLifted, step),
        EventKind::PoolChanged { step, .. } => of_step(wire, EventType::PoolChanged, step),
        EventKind::UsageReported { step, attempt, usage } => {
            of_step(wire, EventType::UsageReported, step);
            wire.attempt = *attempt;
            wire.usage = usage.clone();
        }
        other => run_event_into(wire, other),
    }
}

fn child_into(wire: &mut v1::HistoryEvent, kind: &EventKind) {
    match kind {
        EventKind::ChildRequested { step, attempt, child, run_id, again, input, step_deadline, .. } => {
            of_step(wire, EventType::ChildRequested, step);
            wire.child_again = *again;
            wire.attempt = *attempt;
            wire.child_run_id = run_id.clone();
            wire.child_run_uid = child.to_string();
            wire.payload = input.as_ref().map(payload);
            wire.due_at = step_deadline.map(time);
            wire.step_status = v1::StepStatus::Running.into();
        }
        EventKind::ChildStarted { step } => of_step(wire, EventType::ChildStarted, step),
        EventKind::ChildCancelRequested { step, reason } => {
            of_step(wire, EventType::ChildCancelRequested, step);
            wire.reason = reason.clone();
        }
        EventKind::ChildCompensationRequested { step, child, run_id } => {
            of_step(wire, EventType::ChildCompensationRequested, step);
            wire.child_run_id = run_id.clone();
            wire.child_run_uid = child.to_string();
            wire.step_status = v1::StepStatus::Running.into();
        }
        EventKind::ChildEnded { step, status, failure: cause, unknown_result: _ } => {
            of_step(wire, EventType::ChildEnded, step);
            wire.run_status = run_status(*status).into();
            wire.failure = cause.as_ref().map(failure);
        }
        // This can't happen: the caller passes only events of child runs.
        _ => {}
    }
}

/// The child runs of a function have the events of other child runs. `journal` tells them apart, and names their call.
fn function_into(wire: &mut v1::HistoryEvent, step: &StepId, change: &FunctionChange) {
    let kind = match change {
        FunctionChange::Child { name, uid, run_id, news, seq: _ } => {
            (wire.child_run_id, wire.child_run_uid) = (run_id.clone(), uid.to_string());
            let kind = v1::JournalKind::Begin.into();
            wire.journal = Some(Box::new(v1::JournalEntry { kind, name: name.clone(), ..v1::JournalEntry::default() }));
            match news {
                ChildNews::Requested => EventType::ChildRequested,
                ChildNews::Started => EventType::ChildStarted,
                ChildNews::CancelRequested(reason) => {
                    wire.reason = reason.clone();
                    EventType::ChildCancelRequested
                }
                ChildNews::Ended { status, failure: cause, .. } => {
                    (wire.run_status, wire.failure) = (run_status(*status).into(), cause.as_ref().map(failure));
                    EventType::ChildEnded
                }
            }
        }
        FunctionChange::Closing(end) => {
            (wire.outcome, wire.step_status) = (end.status.name().to_owned(), v1::StepStatus::Awaiting.into());
            EventType::StepClosing
        }
        FunctionChange::SignalsForgotten(signals) => {
            wire.total = u32::try_from(signals.len()).unwrap_or(u32::MAX);
            EventType::SignalsForgotten
        }
    };
    of_step(wire, kind, step);
}

/// Converts events of the run as a whole.
fn run_event_into(wire: &mut v1::HistoryEvent, kind: &EventKind) {
    match kind {
        EventKind::ParentNotified => wire.r#type = EventType::ParentNotified.into(),
        EventKind::SlotGranted => {
            wire.r#type = EventType::SlotGranted.into();
            wire.run_status = v1::RunStatus::Running.into();
        }
        EventKind::SlotReleased => wire.r#type = EventType::SlotReleased.into(),
        EventKind::RunPaused { principal: who, reason } => {
            wire.r#type = EventType::RunPaused.into();
            wire.principal = Some(principal(who));
            wire.reason = reason.clone();
        }
        EventKind::RunResumed { principal: who, reason } => {
            wire.r#type = EventType::RunResumed.into();
            wire.principal = Some(principal(who));
            wire.reason = reason.clone();
        }
        EventKind::AttentionRequested { cause, step, failure: why, .. } => {
            wire.r#type = EventType::AttentionRequested.into();
            wire.step = step.as_ref().map(StepId::to_string).unwrap_or_default();
            wire.outcome = cause.name().to_owned();
            wire.failure = why.as_ref().map(failure);
            wire.run_status = v1::RunStatus::NeedsAttention.into();
        }
        EventKind::Repaired { repair, step, principal: who, reason, overrides, addresses: _, keeps_journals } => {
            wire.keep_journal = *keeps_journals;
            wire.r#type = EventType::Repaired.into();
            wire.repair = repair.name().to_owned();
            wire.step = step.as_ref().map(StepId::to_string).unwrap_or_default();
            wire.principal = Some(principal(who));
            wire.reason = reason.clone();
            wire.r#override = *overrides;
        }
        EventKind::RunReopened { phase, deadline, .. } => {
            wire.r#type = EventType::RunReopened.into();
            wire.phase = phase.name().to_owned();
            wire.due_at = deadline.map(time);
        }
        EventKind::RunMigrated { version, .. } => {
            wire.r#type = EventType::RunMigrated.into();
            wire.workflow_version = *version;
        }
        EventKind::RunAnnotated { principal: who, text, incident, kind: _ } => {
            wire.r#type = EventType::RunAnnotated.into();
            wire.principal = Some(principal(who));
            wire.reason = text.clone();
            wire.incident = *incident;
        }
        EventKind::BudgetExceeded { unit, used, limit } => {
            wire.r#type = EventType::BudgetExceeded.into();
            wire.budget = Some(v1::RunBudget { unit: unit.clone(), used: *used, limit: *limit, exceeded: true });
        }
        EventKind::BudgetRaised { by, principal: who, reason } => {
            wire.r#type = EventType::BudgetRaised.into();
            wire.budget_raised_by = *by;
            wire.principal = Some(principal(who));
            wire.reason = reason.clone();
        }
        EventKind::SearchValuesSet { values, problems } => {
            wire.r#type = EventType::SearchValuesSet.into();
            wire.payload = Some(payload(&quorus_engine::Payload::json(&values.clone().into_iter().collect())));
            // The reason can quote a value.
            let problems: Vec<String> = problems.iter().map(|(name, why)| format!("{name}: {}", super::to_proto::key(why))).collect();
            wire.reason = problems.join("; ");
        }
        EventKind::RunLate => wire.r#type = EventType::RunLate.into(),
        EventKind::PolicyViolated { step, violation } => {
            wire.r#type = EventType::PolicyViolated.into();
            wire.step = step.as_ref().map(StepId::to_string).unwrap_or_default();
            wire.violation = Some(super::to_proto::violation(violation));
        }
        // This can't happen: the callers have converted all other kinds of events.
        _ => {}
    }
}

fn of_route(wire: &mut v1::HistoryEvent, route: Option<&quorus_engine::Route>) {
    if let Some(route) = route {
        (wire.queues, wire.selectors) = (route.queues.clone(), route.selectors.clone());
    }
}

fn of_step(wire: &mut v1::HistoryEvent, kind: EventType, step: &StepId) {
    wire.step = step.to_string();
    wire.r#type = kind.into();
}

fn outcome_into(wire: &mut v1::HistoryEvent, outcome: &Outcome) {
    let (name, status) = match outcome {
        Outcome::Succeeded(output) => {
            wire.payload = output.as_ref().map(payload);
            ("succeeded", v1::StepStatus::Succeeded)
        }
        Outcome::Failed(cause) => {
            wire.failure = Some(failure(cause));
            ("failed", v1::StepStatus::Failed)
        }
        Outcome::TimedOut(cause) => {
            wire.failure = Some(failure(cause));
            ("timed_out", v1::StepStatus::Failed)
        }
        Outcome::Abandoned(reason) => {
            wire.reason = reason.clone();
            ("abandoned", v1::StepStatus::Failed)
        }
        Outcome::Released(checkpoint) => {
            wire.payload = checkpoint.as_ref().map(payload);
            ("released", v1::StepStatus::Queued)
        }
        Outcome::Suspended(wait) => {
            wire.journal = Some(Box::new(super::journal::for_history(&wait.entry)));
            wire.payload = wait.child_input.as_ref().map(payload);
            wire.signal = wait.signals.join(", ");
            let awaits = !wait.signals.is_empty() || wait.several.is_some() && wait.time.is_none();
            ("suspended", if awaits { v1::StepStatus::Awaiting } else { v1::StepStatus::Waiting })
        }
        Outcome::Blocked(cause) => {
            wire.failure = Some(failure(cause));
            ("blocked", v1::StepStatus::BackingOff)
        }
        Outcome::Continued(next) => {
            wire.payload = next.input.as_ref().map(payload);
            ("continued", v1::StepStatus::Queued)
        }
        Outcome::Cancelled { .. } => ("cancelled", v1::StepStatus::Cancelled),
    };
    wire.outcome = name.to_owned();
    wire.step_status = status.into();
}
