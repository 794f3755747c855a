//! Builds the task that a worker receives for an attempt. It depends only on the plan and on the
//! state of the run, so every leader builds the same task.

use std::{borrow::Cow, time::Duration};

use prost::Message;
use quorus_engine::{Millis, Plan, RunInfo, RunUid, StepId, StepState, Timestamp};
use quorus_node_request::{routing::RunKey, wire::to_proto};
use quorus_node_state::{limits::LimitRefs, system::SecretBook};
use quorus_proto::v1;

use super::secrets;
use crate::{
    dispatch::{Dispatcher, LeaseName, Selectors, StopRequest, WaitingTask, with_journal},
    traces::Traces,
};

/// Returns the task of a lease; `None` if the plan has no such task.
pub(crate) fn task(
    plan: &Plan,
    info: &RunInfo,
    state: &StepState,
    name: &LeaseName,
    secrets: &SecretBook,
    traces: &Traces,
    cancel_grace: Duration,
) -> Option<v1::Task> {
    let planned = plan.planned(&name.attempt.step)?;
    let task = planned.kind.task()?;
    let names = task.secrets.names(state.input.as_ref());
    let lease = name.to_proto();
    let granted = state.lease.as_ref().and_then(|lease| Some(lease.attempt_deadline?.0.abs_diff(lease.leased_at.0)));
    Some(v1::Task {
        lease: lease.encode_to_vec().into(),
        token: name.attempt.token.0,
        idempotency_key: data_encoding::HEXLOWER.encode(&info.current_key(&name.attempt.step, state)),
        namespace: lease.namespace,
        run_id: lease.run_id,
        run_uid: info.uid.to_string(),
        workflow: info.workflow.clone(),
        step: lease.step,
        attempt: name.attempt.attempt,
        r#type: task.task_type.clone(),
        queue: if state.queue.is_empty() { task.queue.clone() } else { state.queue.clone() },
        input: state.task_input().map(to_proto::payload),
        checkpoint: state.checkpoint.as_ref().map(to_proto::payload),
        attempt_timeout_ms: planned.attempt_timeout_times_usual.and(granted).unwrap_or(task.attempt_timeout.0),
        heartbeat_timeout_ms: task.heartbeat_timeout.map_or(0, |timeout| timeout.0),
        traceparent: traces.traceparent(info, &name.attempt.step, name.attempt.attempt),
        tracestate: info.tracestate.clone(),
        labels: planned.labels.clone(),
        shard: name.shard,
        slots: lease.slots,
        secret_places: secrets::places(secrets, &names, task.builtin.is_some()),
        secrets: names,
        starter: task.builtin.is_some().then(|| to_proto::principal(info.starter())),
        // A restarted step may still be in doubt because of its earlier generation. Its idempotency key is new, so
        // the worker is only warned if an earlier attempt had this key.
        in_doubt: state.in_doubt && (state.failures + state.preemptions + state.kept_generations > 0 || state.is_blocked()),
        fails_on_crash: task.fail_on_crash,
        has_compensation: planned.compensation.is_some(),
        cancel_grace_ms: task.assured_grace(Millis::of(cancel_grace)).map_or(0, |grace| grace.0),
        children: task.children.clone(),
        round: state.journal.as_ref().map_or(0, |journal| journal.round),
        // The caller adds what comes from the history.
        ..v1::Task::default()
    })
}

/// The request for an attempt that was cancelled or has timed out. `default` is the setting `cancel_grace`.
pub(crate) fn stop_request(
    plan: Option<&Plan>,
    is_child_run: bool,
    step: &StepId,
    has_timed_out: bool,
    reason: &str,
    default: Duration,
) -> StopRequest {
    let Some((plan, task)) = plan.and_then(|plan| Some((plan, plan.planned(step)?.kind.task()?))) else {
        return StopRequest::new(reason, default, true);
    };
    let grace = task.grace(Millis::of(default), has_timed_out);
    StopRequest::new(reason, Duration::from_millis(grace.0), task.is_awaited(plan, is_child_run))
}

/// Identifies a step of a run.
pub(crate) struct StepAddress {
    pub(crate) shard: u32,
    pub(crate) key: RunKey,
    pub(crate) uid: RunUid,
    pub(crate) step: StepId,
}

/// How far a run has come.
#[derive(Clone, Copy)]
pub(crate) struct RunProgress {
    pub(crate) started_at: Timestamp,
    pub(crate) steps_ended: u32,
}

/// The tasks of a run keep its place in their queues until this many steps have ended. Those in loops never do.
const STEPS_IN_PLACE: u32 = 100;

/// Describes a queued step for the dispatcher. Without a plan, the step accepts any worker and
/// counts against no limit.
pub(crate) fn waiting<'i>(
    dispatcher: &Dispatcher,
    plan: Option<&Plan>,
    address: StepAddress,
    progress: RunProgress,
    state: &StepState,
    info: impl FnOnce() -> Option<Cow<'i, RunInfo>>,
) -> WaitingTask {
    let task = plan.and_then(|plan| plan.planned(&address.step)).and_then(|step| step.kind.task());
    let selectors = match task {
        _ if state.journal.is_some() => {
            with_journal(task.map(|task| task.selectors(state.route.as_deref()).clone()).unwrap_or_default()).into()
        }
        Some(task) if !task.selectors.is_empty() => task.selectors(state.route.as_deref()).clone().into(),
        _ => Selectors::default(),
    };
    let keeps_place = address.step.is_plain() && progress.steps_ended < STEPS_IN_PLACE;
    WaitingTask {
        limits: limits(dispatcher, plan, &address.step, state, info),
        shard: address.shard,
        key: address.key,
        uid: address.uid,
        step: address.step,
        queue: state.queue.clone(),
        selectors,
        slots: task.map_or(1, |task| task.slots),
        task_type: task.map(|task| task.task_type.clone()).unwrap_or_default(),
        priority: state.priority,
        since: waits_since(task.map(|task| task.schedule_timeout), state),
        run_since: keeps_place.then_some(progress.started_at),
        deadline: state.schedule_deadline,
        expires_at: state.schedule_deadline,
    }
}

/// Returns when the step was queued, computed from its deadline. It is the same under every leader.
fn waits_since(schedule_timeout: Option<Millis>, state: &StepState) -> Timestamp {
    let deadline = state.schedule_deadline.zip(schedule_timeout);
    let queued = deadline.map(|(deadline, timeout)| Timestamp(deadline.0.saturating_sub(i64::try_from(timeout.0).unwrap_or(i64::MAX))));
    // If the deadline was computed from another timeout than the current one, the result may be too early. A step is
    // never queued before it is ready.
    queued.max(state.ready_at).unwrap_or_default()
}

/// Returns the limits that a queued or leased step counts against.
pub(crate) fn limits<'i>(
    dispatcher: &Dispatcher,
    plan: Option<&Plan>,
    step: &StepId,
    state: &StepState,
    info: impl FnOnce() -> Option<Cow<'i, RunInfo>>,
) -> LimitRefs {
    let planned = plan.and_then(|plan| plan.planned(step));
    match planned.and_then(|planned| Some((planned, planned.kind.task()?))) {
        Some((planned, task)) => dispatcher.limits_of(planned, task, state.input.as_ref(), info),
        None => LimitRefs::default(),
    }
}

/// Returns how long the code of a step may run without a heartbeat; `None` if there is no limit.
pub(crate) fn heartbeat_timeout(plan: &Plan, step: &StepId) -> Option<Millis> {
    plan.planned(step)?.kind.task()?.heartbeat_timeout
}

/// Returns how many of a worker's slots the task of a step takes.
pub(crate) fn slots(plan: &Plan, step: &StepId) -> u32 {
    plan.planned(step).and_then(|step| step.kind.task()).map_or(1, |task| task.slots)
}
