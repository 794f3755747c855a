//! Explains a run as a whole: why it has failed or was stopped, and what holds it back.

use quorus_engine::{Plan, RunInfo, RunStatus, SlotState, StepId, StepState, StepStatus, UNBOUNDED_KEY, failed_step};
use quorus_node_request::wire::{errors, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    slo::{Count, SloKey, is_change},
    store::LoadedRun,
    system::{SlotStatus, Switch},
};
use quorus_proto::v1::{self, RunReasonKind as Kind};
use quorus_raft::GroupId;
use quorus_text::{Reason, named, namespace_option, newer_version};
use tonic::Status;

use super::{functions, with_reason};
use crate::runs::{measured, rollback, violations};

/// Maximum number of failed steps that are named as causes. The others are only counted; clients
/// find them among the run's steps.
const CAUSES_MAX: usize = 10;

/// All reasons of a run. `item_name` gives the name of the item that a step is in.
pub(super) fn reasons(
    context: &ServiceContext,
    shard: GroupId,
    plan: &Plan,
    run: &LoadedRun,
    summary: &v1::Run,
    item_name: &dyn Fn(&StepId) -> String,
) -> Result<Vec<Reason>, Status> {
    let name = |id: &StepId| named(id.as_str(), &item_name(id));
    let mut reasons = [causes(plan, run, item_name), rollback::lines(plan, run, &name)].concat();
    let place = namespace_option(&run.info.namespace);
    let undoing = run.steps.iter().filter(|(_, state)| !state.status.is_final());
    for (id, child) in
        undoing.filter_map(|(id, state)| Some((id, state.child.as_ref().filter(|child| child.compensates)?))).take(CAUSES_MAX)
    {
        let waits = Reason::other(format!("waits until its run {} is undone", child.run_id)).of_step(id.as_str(), item_name(id));
        reasons.push(waits.advising(';', format!("quorus runs why {}{place}", child.run_id), "says whether that needs a person"));
    }
    if run.info.dry_run {
        reasons = vec![Reason::other("this is a dry run: it executes only steps that change nothing")];
        match &run.head.failure {
            Some(stop) if run.head.status == RunStatus::Succeeded => reasons.push(Reason::other(format!("it stopped at {}", stop.message))),
            _ => reasons.extend(causes(plan, run, item_name)),
        }
    }
    if !run.head.status.is_final() {
        if let Some(held) = context.system.held() {
            let effect = with_reason("ends that".to_owned(), &held.reason);
            reasons.push(Reason::other(format!("the cluster is held since {}", held.since)).advising(
                ':',
                "quorus restore release",
                &effect,
            ));
        }
        reasons.extend(of_run(context, run, &name)?);
    }
    if plan.cleans_up || run.info.parent.is_some() {
        let part =
            context.dispatcher.still_executed(&context.store(shard), run.info.uid, &run.head).map_err(|error| errors::internal(&error))?;
        let waits = if run.info.parent.is_some() { "its parent waits" } else { "nothing can be undone" };
        reasons.extend(part.map(|part| Reason::other(format!("{waits} until {part}"))));
    }
    if matches!(run.head.status, RunStatus::Failed | RunStatus::NeedsAttention) && !run.info.dry_run {
        let latest = context.system.workflow(&run.info.namespace, &run.info.workflow, 0).map_err(|error| errors::internal(&error))?;
        reasons.extend(latest.and_then(|latest| newer_version(summary, latest.version)));
    }
    reasons.extend(functions::untidy(run));
    reasons.extend(functions::retries(context, shard, run)?);
    reasons.extend(violations::lines(context, &context.store(shard), run)?);
    Ok(reasons)
}

/// Why a run has failed or was stopped, also while it is still compensating. Empty for all other runs.
fn causes(plan: &Plan, run: &LoadedRun, item_name: &dyn Fn(&StepId) -> String) -> Vec<Reason> {
    let head = &run.head;
    let mut causes = Vec::new();
    if let Some((principal, reason)) = &head.cancelled_by {
        let what = if head.status == RunStatus::Terminated { "terminated" } else { "cancelled" };
        causes.push(Reason::new(Kind::Stopped, with_reason(format!("{what} by {}", principal.subject), reason)));
    }
    let Some(failure) = &head.failure else { return causes };
    let place = namespace_option(&run.info.namespace);
    let is_cause = |state: &StepState| state.status == StepStatus::Failed && !state.handled;
    // Groups, loops and the run itself fail with the failure of a step inside of them. If that step is listed, its
    // message is not repeated.
    let inner = |message: &str| {
        let (step, _) = failed_step(message)?;
        run.steps.get(&step).is_some_and(|state| is_cause(state)).then_some(step)
    };
    let is_outer =
        |id: &StepId, state: &StepState| state.failure.as_ref().and_then(|failure| inner(&failure.message)).is_some_and(|step| step != *id);
    // A loop that has succeeded has tolerated the failures of its items.
    let is_tolerated = |id: &StepId| {
        let mut loops = std::iter::successors(Some(id.clone()), StepId::within).filter_map(|item| item.as_item());
        loops.any(|(of, _)| run.steps.get(&of).is_some_and(|state| state.status == StepStatus::Succeeded))
    };
    let mut failed: Vec<_> = run.steps.iter().filter(|(id, state)| is_cause(state) && !is_outer(id, state) && !is_tolerated(id)).collect();
    failed.sort_by_key(|(id, _)| (plan.planned(id).map(|step| step.index), *id));
    let more = failed.len().saturating_sub(CAUSES_MAX);
    failed.truncate(CAUSES_MAX);
    let is_listed = inner(&failure.message).is_some_and(|step| failed.iter().any(|(id, _)| **id == step));
    causes.push(Reason::new(
        Kind::Failed,
        with_reason(format!("failed with {}", failure.kind), if is_listed { "" } else { &failure.message }),
    ));
    for (id, state) in failed {
        let failure = state.failure.as_ref().map(|failure| format!("{}: {}", failure.kind, failure.message)).unwrap_or_default();
        let attempt = match &state.worker {
            Some(worker) if state.attempt > 0 => format!(", attempt {} on worker {}", state.attempt, worker.name),
            _ => String::new(),
        };
        let failed = Reason::new(Kind::StepFailed, with_reason(format!("failed{attempt}"), &failure)).of_step(id.as_str(), item_name(id));
        causes.push(match state.child.as_ref().filter(|child| child.started) {
            Some(child) => failed.advising(';', format!("quorus runs why {}{place}", child.run_id), "says why its run did"),
            None => failed,
        });
        let seen = plan.planned(id).and_then(|step| measured::of_failure(step, state));
        causes.extend(seen.map(|seen| Reason::other(seen).of_step(id.as_str(), item_name(id))));
    }
    if more > 0 {
        causes.push(Reason::other(format!("{more} more steps failed")));
    }
    causes
}

fn of_run(context: &ServiceContext, run: &LoadedRun, name: &dyn Fn(&StepId) -> String) -> Result<Vec<Reason>, Status> {
    let head = &run.head;
    let mut reasons = Vec::new();
    if let Some(subject) = context.system.resources().at_risk.get(&run.info.uid).and_then(|risk| risk.subject.as_ref()) {
        reasons.push(Reason::other(format!("will probably fail: {}", subject.reason)));
    }
    if let Some((principal, reason)) = &head.paused_by {
        reasons.push(Reason::new(Kind::Paused, with_reason(format!("paused by {}: no new attempts begin", principal.subject), reason)));
    }
    if let Some(spent) = &head.spent {
        let used_up = Reason::other(format!("its budget is used up since {}: {spent}", spent.since));
        reasons.push(used_up.advising(';', "quorus runs resume --raise-budget", "continues the run"));
    }
    if let Some(attention) = &head.attention {
        let step = attention.step.as_ref().map(|step| format!(", step {}", name(step))).unwrap_or_default();
        // The causes name the failure of the run already.
        let other = attention.failure.as_ref().filter(|&failure| head.failure.as_ref() != Some(failure));
        let why = other.map(|failure| format!("{}: {}", failure.kind, failure.message)).unwrap_or_default();
        let what = format!("needs attention since {} ({}{step})", attention.since, attention.cause.name());
        reasons.push(Reason::new(Kind::NeedsAttention, with_reason(what, &why)));
    }
    if head.status == RunStatus::Queued
        && let Some(slot) = &head.slot
    {
        reasons.push(for_slot(context, run, slot)?);
    }
    if let Some(step) = &head.rewinds_to {
        let step = name(step);
        reasons.push(Reason::other(format!("the steps that need step {step} are being compensated; then step {step} begins again")));
    }
    Ok(reasons)
}

/// What a queued run waits for: for the end of a calendar's days, for the end of a pause, for group 0, or for a
/// concurrency slot.
fn for_slot(context: &ServiceContext, run: &LoadedRun, slot: &SlotState) -> Result<Reason, Status> {
    if let Some((name, until)) = context.system.resources().holding_changes(context.clock.now())
        && run.head.generation == 0
        && is_change(&run.info)
    {
        let held = Reason::new(Kind::HeldByCalendar, format!("it is a change, and the calendar {name:?} holds changes back until {until}"));
        return Ok(held.advising('.', format!("quorus calendars override {name} --for 1h --reason TEXT"), "lets changes begin"));
    }
    let standing = context.system.slot_of(run.info.uid).map_err(|error| errors::internal(&error))?;
    let limit = standing.as_ref().filter(|standing| standing.status == SlotStatus::Waiting).map_or(slot.limit, |standing| standing.limit);
    // Group 0 will park a run that it does not know yet.
    let is_parked = run.head.generation == 0 && standing.is_none_or(|standing| standing.status == SlotStatus::Parked);
    if is_parked && let Some(reason) = held_by_slo(context, run)? {
        return Ok(reason);
    }
    let flow = context.system.flow();
    Ok(Reason::other(match flow.paused_workflow(&run.info.namespace, &run.info.workflow) {
        Some(Switch { since, by, reason }) if is_parked => {
            with_reason(format!("its workflow is paused by {} since {since}", by.subject), reason)
        }
        _ if slot.key == UNBOUNDED_KEY => "waits for group 0 to confirm that nothing holds it back".to_owned(),
        _ => format!("waits for a slot of the concurrency key {:?}, which {limit} may hold at a time", to_proto::key(&slot.key)),
    }))
}

/// Explains which objective holds back the start of a run, because its error budget is spent. `None` if no objective
/// does, or if the workflow is also paused.
fn held_by_slo(context: &ServiceContext, run: &LoadedRun) -> Result<Option<Reason>, Status> {
    let RunInfo { namespace, workflow, .. } = &run.info;
    if !is_change(&run.info) || context.system.flow().paused_workflow(namespace, workflow).is_some() {
        return Ok(None);
    }
    let held = context.system.holding_changes(namespace, context.clock.now()).map_err(|error| errors::internal(&error))?;
    Ok(held.map(|(SloKey { name, .. }, Count { good, bad })| {
        let runs = good + bad;
        let place = namespace_option(namespace);
        let statement = format!("it is a change, and the budget of the objective {name:?} is spent: {bad} of {runs} runs were bad");
        let command = format!("quorus slo override {name}{place} --for 1h --reason TEXT");
        Reason::new(Kind::HeldByObjective, statement).advising('.', command, "lets changes begin")
    }))
}
