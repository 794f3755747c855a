//! Runs as clients see them: read from this node's replica, converted, and shortened to the size
//! that the caller takes.

use quorus_engine::{Budget, PlannedKind, RunUid};
use quorus_node_request::wire::{SizeLimit, errors, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    limits::Meter,
    store::{LoadedRun, ShardStore},
};
use quorus_proto::v1;
use quorus_raft::GroupId;
use tonic::Status;

use super::{steps, write_only};

/// Reads the current run with this id, as applied on this node, and shortens it to the size
/// limit of the response.
pub(crate) fn read_run(
    context: &ServiceContext,
    shard: GroupId,
    namespace: &str,
    run_id: &str,
    size_limit: SizeLimit,
) -> Result<Option<v1::Run>, Status> {
    let store = context.store(shard);
    let Some(uid) = store.current_uid(namespace, run_id).map_err(|error| errors::internal(&error))? else { return Ok(None) };
    read_uid(context, shard, uid, size_limit)
}

/// The current run with this id, without steps and values; `None` if it can't be read.
pub(crate) fn summary(context: &ServiceContext, shard: GroupId, namespace: &str, run_id: &str) -> Option<v1::Run> {
    let store = context.store(shard);
    let run = store.run_summary(store.current_uid(namespace, run_id).ok()??).ok()??;
    Some(to_proto::run_summary(shard, &run.info, &run.head))
}

/// Reads a run by its uid, as applied on this node, and shortens it to the size limit of the
/// response.
pub(crate) fn read_uid(context: &ServiceContext, shard: GroupId, uid: RunUid, size_limit: SizeLimit) -> Result<Option<v1::Run>, Status> {
    let mut run = whole_run(context, shard, uid)?;
    run.iter_mut().for_each(|run| size_limit.run(run));
    Ok(run)
}

/// Reads a run with all its steps and values, without shortening it.
pub(crate) fn whole_run(context: &ServiceContext, shard: GroupId, uid: RunUid) -> Result<Option<v1::Run>, Status> {
    let store = context.store(shard);
    let Some(run) = store.load_shown_run(uid).map_err(|error| errors::internal(&error))? else { return Ok(None) };
    show_run(context, &store, shard, &run).map(Some)
}

/// How much of its workflow's budget a run has used.
fn used_budget(context: &ServiceContext, budget: &Budget, run: &LoadedRun) -> Result<v1::RunBudget, Status> {
    // The budget of an ended run is that of the hour, day or month in which the run ended, not the current one.
    let now = run.head.ended_at.unwrap_or_else(|| context.clock.now());
    let used = match Meter::of_workflow(&run.info, budget, now) {
        Some(meter) => context.system.used(&meter).map_err(|error| errors::internal(&error))?,
        None => run.head.usage.get(&budget.unit).copied().unwrap_or(0.0),
    };
    let limit = budget.limit + run.head.budget_raised;
    Ok(v1::RunBudget { unit: budget.unit.clone(), used, limit, exceeded: run.head.spent.is_some() })
}

/// Converts a run with its steps to the message that clients get.
pub(crate) fn show_run(context: &ServiceContext, store: &ShardStore, shard: GroupId, run: &LoadedRun) -> Result<v1::Run, Status> {
    let plan = context.plans.get(store, run.digest()).map_err(|error| errors::internal(&error))?;
    let mut wire = to_proto::run_summary(shard, &run.info, &run.head);
    wire.input = Some(write_only::shown_input(&plan, &run.info.input));
    wire.output = run.head.output.as_ref().map(to_proto::payload);
    (wire.steps, wire.item_steps_left_out) = steps::steps(&plan, run);
    wire.undone = steps::undone(&plan, run);
    (wire.skipped_compensations, wire.skipped_compensations_left_out) = steps::skipped_compensations(run);
    wire.unread = to_proto::unread(&run.signals);
    wire.budget = plan.budget.as_ref().map(|budget| used_budget(context, budget, run)).transpose()?;
    let can_undo = || plan.steps.iter().any(|step| step.compensation.is_some() || matches!(step.kind, PlannedKind::Workflow(_)));
    if !wire.undone.is_empty() && run.head.status.is_final() && wire.compensation() == v1::CompensationState::Unspecified && can_undo() {
        wire.set_compensation(v1::CompensationState::Incomplete);
    }
    Ok(wire)
}
