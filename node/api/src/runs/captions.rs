//! Adds the names of items and the descriptions of approvals to messages for clients. Messages without items and approvals
//! cost nothing.

use quorus_engine::{Captions, Event, Plan, RunUid, Timestamp};
use quorus_node_leader::actors::PlanCache;
use quorus_node_service::{
    ServiceContext,
    captions::{is_in_item, of_loaded, of_stored},
};
use quorus_node_state::store::{LoadedRun, ShardStore};
use quorus_proto::v1;
use tonic::Status;

/// Completes steps of a run that is in memory.
pub(crate) fn add_to_steps(plan: &Plan, run: &LoadedRun, steps: &mut [v1::StepState]) {
    if steps.iter().any(|step| step.approval.is_some() || is_in_item(&step.step)) {
        of_loaded(plan, run, |captions| steps.iter_mut().for_each(|step| add_to_step(captions, step)));
    }
}

pub(crate) fn add_to_step(captions: &Captions<'_>, step: &mut v1::StepState) {
    step.item_name = captions.item_name(&step.step);
    if let Some(approval) = &mut step.approval {
        approval.description = captions.description(&step.step);
        if !approval.input_schema.is_empty() {
            approval.values = captions.values(&step.step);
        }
    }
}

/// Completes events of a run. `wire` has the same events as `events`, converted for clients.
pub(crate) fn add_to_events(plans: &PlanCache, store: &ShardStore, uid: RunUid, events: &[(u64, Event)], wire: &mut [v1::HistoryEvent]) {
    if wire.iter().any(|event| is_in_item(&event.step)) {
        of_stored(store, plans, uid, |captions| {
            for ((_, event), wire) in events.iter().zip(wire) {
                wire.item_name = captions.item_name_at(&wire.step, event.time);
            }
        });
    }
}

/// Completes dead letters of a shard. Those of a run must follow each other.
pub(crate) fn add_to_dead_letters(plans: &PlanCache, store: &ShardStore, letters: &mut [v1::DeadLetter]) {
    for of_run in letters.chunk_by_mut(|one, next| one.run_uid == next.run_uid) {
        if of_run.iter().any(|letter| is_in_item(&letter.step))
            && let Ok(uid) = u128::from_str_radix(&of_run[0].run_uid, 16).map(RunUid)
        {
            of_stored(store, plans, uid, |captions| {
                of_run.iter_mut().for_each(|letter| letter.item_name = captions.item_name(&letter.step))
            });
        }
    }
}

/// Completes log lines, if this node has a replica of their run. A request for lines does not say which shard that is.
pub(crate) fn add_to_log_lines(context: &ServiceContext, uid: RunUid, lines: &mut [v1::StepLogLine]) -> Result<(), Status> {
    if !lines.iter().any(|line| is_in_item(&line.step)) {
        return Ok(());
    }
    let mut add = |captions: &Captions<'_>| {
        for of_attempt in lines.chunk_by_mut(|one, next| (&one.step, one.attempt) == (&next.step, next.attempt)) {
            let name = captions.item_name_at(&of_attempt[0].step, Timestamp(of_attempt[0].time_ms));
            of_attempt.iter_mut().for_each(|line| line.item_name.clone_from(&name));
        }
    };
    (1..=context.shards()?).find_map(|shard| of_stored(&context.store(shard), &context.plans, uid, &mut add));
    Ok(())
}
