//! Converts the stored state of a schedule to the message for clients.

use std::{collections::BTreeSet, time::Duration};

use futures::StreamExt;
use prost::Message;
use quorus_engine::Timestamp;
use quorus_language::Problem;
use quorus_node_request::{
    definitions::{resource, schedule::Definition},
    wire::{
        SameName, errors,
        errors::reason,
        to_proto::{stored_principal, time},
    },
};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::ScheduleKey;
use quorus_proto::{
    log::{self, StoredSchedule},
    v1,
};
use tonic::{Code, Status};

use super::firing::{SIDE_BY_SIDE, ask_whether_ended, owned};

/// How many of the next times are returned with a schedule if the request names no number.
pub const NEXT_DEFAULT: u32 = 5;
/// Maximum number of next times that are returned with a schedule.
pub const NEXT_MAX: u32 = 1000;
/// How long an answer waits to learn which runs have ended.
const ENDED_WITHIN: Duration = Duration::from_secs(2);

/// Converts the state of a schedule. Adds the next times and the latest firings.
pub fn view(
    context: &ServiceContext,
    key: &ScheduleKey,
    state: &StoredSchedule,
    next: u32,
    recent: usize,
) -> Result<v1::ScheduleState, Status> {
    let (schedule, definition, warnings) = read(context, state)?;
    let next = if next == 0 { NEXT_DEFAULT } else { next.min(NEXT_MAX) };
    let after = Timestamp(state.decided_until_ms).max(context.clock.now());
    let mut firings = Vec::new();
    if recent > 0 {
        let visitor = |firing| {
            firings.push(view_of_firing(firing));
            firings.len() < recent
        };
        context.system.visit_firings(key, u64::MAX, visitor).map_err(|error| errors::internal(&error))?;
    }
    let pause = state.pause.clone().map(|pause| v1::SchedulePause {
        since: Some(time(Timestamp(pause.since_ms))),
        principal: pause.principal.map(stored_principal),
        reason: pause.reason,
    });
    let backfills = state.backfills.iter().map(|range| v1::ScheduleBackfill {
        id: range.id.clone(),
        from: Some(time(Timestamp(range.done_until_ms + 1))),
        until: Some(time(Timestamp(range.until_ms))),
        overlap: range.overlap().to_proto().into(),
        principal: range.principal.clone().map(stored_principal),
    });
    let exists = state.revision > 0;
    let warnings = warnings.into_iter().chain(owned(key, state).warning(context).filter(|_| exists));
    Ok(v1::ScheduleState {
        schedule: Some(schedule),
        digest: data_encoding::HEXLOWER.encode(&state.digest),
        created_by: state.created_by.clone().map(stored_principal),
        created_at: exists.then(|| time(Timestamp(state.created_at_ms))),
        applied_by: state.applied_by.clone().map(stored_principal),
        applied_at: exists.then(|| time(Timestamp(state.applied_at_ms))),
        pause,
        next: definition.map(|definition| local_times(&definition, state.uid, after, next, None)).unwrap_or_default(),
        recent: firings,
        active_runs: state.active_runs.clone(),
        backfills: backfills.collect(),
        started_total: state.started_total,
        skipped_total: state.skipped_total,
        failed_total: state.failed_total,
        revision: state.revision,
        warnings: warnings.map(resource::wire).collect(),
        missing: state.missing,
    })
}

/// Removes the runs that have ended from the active runs of a namespace's schedules. A schedule itself notices the end
/// of a run only when it decides about a firing. A run stays listed if its shard does not answer in time.
pub async fn without_ended_runs(context: &ServiceContext, namespace: &str, schedules: &mut [v1::ScheduleState]) {
    let runs: Vec<String> = schedules.iter().flat_map(|schedule| schedule.active_runs.clone()).collect();
    let asked = futures::stream::iter(runs).map(|run_id| ask_whether_ended(context, namespace, run_id)).buffer_unordered(SIDE_BY_SIDE);
    let answers: Vec<_> = asked.take_until(tokio::time::sleep(ENDED_WITHIN)).collect().await;
    let ended: BTreeSet<String> = answers.into_iter().flatten().filter(|(_, ended)| *ended).map(|(run_id, _)| run_id).collect();
    for schedule in schedules {
        schedule.active_runs.retain(|run| !ended.contains(run));
    }
}

/// Converts a stored firing.
pub fn view_of_firing(firing: log::Firing) -> v1::Firing {
    let status = firing.status().to_proto();
    let cause = firing.cause().to_proto();
    let overlap = firing.overlap().to_proto();
    v1::Firing {
        number: firing.number,
        scheduled_at: firing.scheduled_at,
        skipped_until: firing.skipped_until,
        count: firing.count,
        due_at: firing.due_at,
        status: status.into(),
        reason: firing.reason,
        message: firing.message,
        run_id: firing.run_id,
        cause: cause.into(),
        decided_at: firing.decided_at,
        started_at: firing.started_at,
        requested_by: firing.requested_by.map(stored_principal),
        overlap: overlap.into(),
        missing: firing.missing,
        muted_by: firing.muted_by,
    }
}

/// Returns the definition of a schedule, and warnings about it. If this node can't compile the
/// definition, it is returned with a warning: a newer node may be able to.
fn read(context: &ServiceContext, state: &StoredSchedule) -> Result<(v1::Schedule, Option<Definition>, Vec<Problem>), Status> {
    match context.system.schedule_definition(state.definition.clone()) {
        Ok((schedule, mut definition)) => {
            let outdated = std::mem::take(&mut definition.outdated);
            Ok((schedule, Some(definition), outdated))
        }
        Err(why) => {
            let schedule = v1::Schedule::decode(state.definition.clone())
                .map_err(|error| errors::status(Code::Internal, reason::INTERNAL, format!("the definition can't be read: {error}")))?;
            let message = format!("this node can't read the definition, and does not fire it when it leads: {why}");
            let hint = "update the program and the time zone data of every node, or apply the schedule again";
            let problem = Problem { warning: true, ..Problem::error("spec", "unreadable", message).with_hint(hint) };
            Ok((schedule, None, vec![problem]))
        }
    }
}

/// Returns the first `count` times of a schedule after an instant, but none after `until`.
pub fn local_times(definition: &Definition, uid: u64, after: Timestamp, count: u32, until: Option<Timestamp>) -> Vec<v1::ScheduleTime> {
    let times = std::iter::successors(definition.timing.after(after), |time| definition.timing.after(*time));
    let times = times.take_while(|next| until.is_none_or(|until| *next <= until));
    times
        .take(count as usize)
        .map(|nominal| v1::ScheduleTime {
            scheduled_at: Some(time(nominal)),
            local: definition.timing.local(nominal),
            due_at: Some(time(Timestamp(nominal.0 + definition.jitter_of(uid, nominal)))),
        })
        .collect()
}
