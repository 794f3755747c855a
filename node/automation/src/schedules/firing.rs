//! Starts the runs of recorded firings, and stops runs that are in their way. Every function can be
//! repeated without another effect.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt};
use quorus_node_base::observe::names;
use quorus_node_leader::mailboxes::{OnConflict, OnReuse};
use quorus_node_request::{
    definitions::{schedule::Definition, timing::rfc3339},
    labels,
    wire::{RequestContext, errors, errors::reason, from_proto, to_proto},
};
use quorus_node_service::{Change, ChangeRun, Owned, ServiceContext, StartRun, change_run, has_ended, start_run};
use quorus_node_state::{
    store::StoreError,
    system::{ScheduleKey, SystemStore},
};
use quorus_proto::{
    log::{DecideFirings, Firing, FiringCause, FiringStatus, OverlapPolicy, StoredSchedule},
    v1,
};
use quorus_text::cut;
use serde_json::json;
use tonic::{Code, Status};

use super::{
    backfill,
    decide::{MESSAGE_CHARS_MAX, starter},
};

/// How many runs of one schedule are queried or started at a time.
pub(super) const SIDE_BY_SIDE: usize = 8;
/// Time limit for starting, ending or reading a run. All are repeated later, and other firings are handled in the
/// meantime.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// The schedule as an [`Owned`] definition, for the check of its owner's permissions. A schedule only ends runs that
/// it has started itself.
pub fn owned<'a>(key: &'a ScheduleKey, state: &'a StoredSchedule) -> Owned<'a> {
    Owned { kind: "schedule", namespace: &key.namespace, name: &key.name, applied_by: state.applied_by.as_ref(), ends_runs: false }
}

/// Reports the firings of a decision that failed because the schedule's owner may not start runs. `state` is the
/// state before the decision.
pub(crate) fn report_refusals(context: &ServiceContext, key: &ScheduleKey, state: &StoredSchedule, decision: &DecideFirings) {
    let is_refused = |firing: &Firing| firing.status() == FiringStatus::Failed && firing.reason == reason::PERMISSION_DENIED;
    // The node warns only about the first of several refusals in a row. If the previous firing can't be read, it
    // warns again.
    let mut is_first = !context.system.firing(key, state.last_firing).ok().flatten().is_some_and(|before| is_refused(&before));
    for firing in decision.updates.iter().chain(&decision.firings).filter(|firing| is_refused(firing)) {
        owned(key, state).report_refusal(context, &firing.message, is_first);
        is_first = false;
    }
}

/// The firings with the status `starting`, and the one with the status `waiting`.
pub(crate) fn on_their_way(
    system: &SystemStore,
    key: &ScheduleKey,
    state: &StoredSchedule,
) -> Result<(Vec<Firing>, Option<Firing>), StoreError> {
    let read = |number: &u64| system.firing(key, *number);
    let starting = state.starting.iter().map(read).collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
    let waiting = if state.waiting > 0 { read(&state.waiting)? } else { None };
    Ok((starting, waiting))
}

/// Starts the runs of the firings, and returns the firings with their new status. Leaves out those
/// that must be tried again.
pub(crate) async fn start_all(
    context: &Arc<ServiceContext>,
    key: &ScheduleKey,
    definition: &Definition,
    state: &StoredSchedule,
    starting: &[Firing],
) -> Vec<Firing> {
    futures::stream::iter(starting.to_vec())
        .map(|firing| start(context, key, definition, state, firing))
        .buffered(SIDE_BY_SIDE)
        .filter_map(std::future::ready)
        .collect()
        .await
}

async fn start(
    context: &Arc<ServiceContext>,
    key: &ScheduleKey,
    definition: &Definition,
    state: &StoredSchedule,
    firing: Firing,
) -> Option<Firing> {
    let result = match request(key, definition, state, &firing) {
        // Boxed, because the compiler limits how deep futures are nested.
        Ok(mut request) => start_run(context, &RequestContext::within(ANSWER_WITHIN), &mut request).boxed().await.map(drop),
        Err(status) => Err(status),
    };
    let now = context.clock.now();
    let ended = match unless_removed(result) {
        Ok(()) => Firing { status: FiringStatus::Started.into(), started_at: Some(to_proto::time(now)), ..firing },
        Err(status) if comes_back(&status) => {
            tracing::debug!(schedule = key.name, run = firing.run_id, %status, "the run of a firing is not started yet");
            return None;
        }
        Err(status) => Firing {
            status: FiringStatus::Failed.into(),
            reason: errors::reason_of(&status).unwrap_or_else(|| reason::INTERNAL.to_owned()),
            message: cut(status.message(), MESSAGE_CHARS_MAX),
            ..firing
        },
    };
    if ended.status() == FiringStatus::Started
        && let Some(due) = &ended.due_at
    {
        let delay = now.0 - from_proto::time(due).0;
        metrics::histogram!(names::SCHEDULE_DELAY).record(delay.max(0) as f64 / 1000.0);
    }
    Some(ended)
}

/// A repeated start whose run has been removed meanwhile has succeeded.
fn unless_removed(result: Result<(), Status>) -> Result<(), Status> {
    result.or_else(|status| if errors::reason_of(&status).as_deref() == Some(reason::RUN_PURGED) { Ok(()) } else { Err(status) })
}

/// True if the same request may succeed later.
pub(crate) fn comes_back(status: &Status) -> bool {
    let passing = [
        reason::NO_LEADER,
        reason::OUTCOME_UNKNOWN,
        reason::DRAINING,
        reason::OVERLOADED,
        reason::QUOTA_EXCEEDED,
        reason::DISK_FULL,
        reason::INTERNAL,
    ];
    match errors::reason_of(status) {
        Some(reason) => passing.contains(&reason.as_str()),
        None => matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::ResourceExhausted | Code::Aborted
        ),
    }
}

/// The request to start a firing's run. It is the same on every node, and each time.
fn request(key: &ScheduleKey, definition: &Definition, state: &StoredSchedule, firing: &Firing) -> Result<StartRun, Status> {
    let input = input(key, definition, firing).map_err(|error| errors::invalid_field("spec.run.input", error))?;
    let mut labels = definition.run.labels.clone();
    labels.insert(labels::SCHEDULE.to_owned(), key.name.clone());
    labels.extend(backfill::of_run(&key.name, &firing.run_id).map(|id| (labels::BACKFILL.to_owned(), id.to_owned())));
    Ok(StartRun {
        namespace: key.namespace.clone(),
        workflow: definition.run.workflow.clone(),
        workflow_version: definition.run.workflow_version,
        run_id: firing.run_id.clone(),
        request_id: format!("schedule:{}:{}", state.uid, firing.run_id),
        input: input.map(from_proto::payload),
        labels,
        on_conflict: Some(OnConflict::Reject),
        on_reuse: Some(OnReuse::Reject),
        min_revision: 0,
        traceparent: String::new(),
        tracestate: String::new(),
        principal: from_proto::principal_of_node(starter(state, firing).unwrap_or_default()),
        expected_by: expected_by(definition, firing),
        dry_run: false,
    })
}

/// The time by which the run of a firing should be done. It is computed from the nominal time, so a run that starts
/// late has less time. For firings by hand and backfills, it is computed from the time of the request.
fn expected_by(definition: &Definition, firing: &Firing) -> Option<quorus_engine::Timestamp> {
    let begin = if firing.cause() == FiringCause::Time { firing.scheduled_at.as_ref() } else { firing.decided_at.as_ref() };
    definition.expect.as_ref()?.due(from_proto::time(begin?))
}

/// The input of a firing's run. `None` if the schedule has none.
pub fn input(key: &ScheduleKey, definition: &Definition, firing: &Firing) -> Result<Option<v1::Payload>, String> {
    let Some(template) = &definition.input else { return Ok(None) };
    let nominal = firing.scheduled_at.as_ref().map_or(quorus_engine::Timestamp(0), from_proto::time);
    let cause = match firing.cause() {
        FiringCause::Backfill => "backfill",
        FiringCause::Manual => "manual",
        FiringCause::Time | FiringCause::Unspecified => "time",
    };
    let schedule = json!({
        "namespace": key.namespace,
        "name": key.name,
        "scheduled_at": rfc3339(nominal),
        "local_time": definition.timing.local(nominal),
        "cause": cause,
    });
    let value = template.render(&[Arc::new(schedule)]).map_err(|error| error.to_string())?;
    Ok(Some(v1::Payload { data: value.to_string().into(), encoding: String::new() }))
}

/// Returns those runs that have ended or do not exist. `None` if that can't be found out now.
pub(crate) async fn ended(context: &Arc<ServiceContext>, key: &ScheduleKey, runs: &[String]) -> Option<BTreeSet<String>> {
    let answers: Vec<Option<(String, bool)>> = futures::stream::iter(runs.to_vec())
        .map(|run_id| ask_whether_ended(context, &key.namespace, run_id))
        .buffered(SIDE_BY_SIDE)
        .collect()
        .await;
    let answers: Option<Vec<_>> = answers.into_iter().collect();
    Some(answers?.into_iter().filter(|(_, ended)| *ended).map(|(run_id, _)| run_id).collect())
}

/// Returns the id of a run, and whether the run has ended. `None` if that can't be found out now.
pub(super) async fn ask_whether_ended(context: &ServiceContext, namespace: &str, run_id: String) -> Option<(String, bool)> {
    // Boxed, because the compiler limits how deep futures are nested.
    let ended = has_ended(context, &RequestContext::within(ANSWER_WITHIN), namespace, &run_id).boxed().await.ok()?;
    Some((run_id, ended))
}

/// Asks a run to stop because a firing waits for its end. Returns true if the run was asked, or has
/// ended already.
pub(crate) async fn stop(context: &Arc<ServiceContext>, key: &ScheduleKey, state: &StoredSchedule, firing: &Firing, run_id: &str) -> bool {
    let reason = format!("schedule {} fires again", key.name);
    let change = if firing.overlap() == OverlapPolicy::TerminateOther {
        Change::Terminate { reason }
    } else {
        Change::Cancel { reason, compensate: true }
    };
    let principal = from_proto::principal_of_node(starter(state, firing).unwrap_or_default());
    let mut request = ChangeRun { namespace: key.namespace.clone(), run_id: run_id.to_owned(), principal, change };
    // Boxed, because the compiler limits how deep futures are nested.
    match change_run(context, &RequestContext::within(ANSWER_WITHIN), &mut request).boxed().await {
        Ok(_) => true,
        // If the run has ended in the meantime, the next read will show that.
        Err(status) => !comes_back(&status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_firing_whose_run_was_removed_before_the_next_leader_repeats_it_has_started() {
        assert!(unless_removed(Err(errors::status(Code::FailedPrecondition, reason::RUN_PURGED, "removed"))).is_ok());
        assert!(unless_removed(Err(errors::status(Code::AlreadyExists, reason::RUN_EXISTS, "another run"))).is_err());
    }
}
