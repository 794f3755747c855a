//! Explains why a run does not continue: what each waiting step waits for, and since when. For a
//! run that failed or was stopped: why, and what its rollback has undone.

mod functions;
mod overdue;
mod whole_run;

use quorus_engine::{KindName, Millis, Suspension};
use quorus_node_leader::dispatch::{Absence, Dispatcher, QueueWorkers, SubQueue, with_journal};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::FutureExt as _;
use quorus_engine::{BuiltIn, Plan, PlannedKind, PlannedStep, Role, RunStatus, StepId, StepState, StepStatus, Timestamp};
use quorus_node_request::{
    caller::Serving,
    wire::{SizeLimit, errors, limits::short_reason, to_proto},
};
use quorus_node_service::{ServiceContext, captions, compare_run, possible_repairs, system::vouching};
use quorus_node_state::{store::LoadedRun, system::FlowState};
use quorus_proto::v1;
use quorus_raft::GroupId;
use quorus_text::{namespace_option, plural, shell_word};
use tonic::Status;

use super::{awaited_limits, measured};

/// Maximum number of waiting steps in one response. People don't read more.
const REASONS_MAX: usize = 1_000;

/// Explains what a run waits for. This node leads the run's shard.
pub(crate) async fn explain(
    context: &ServiceContext,
    shard: GroupId,
    message: &v1::ExplainRunRequest,
    size_limit: SizeLimit,
) -> Result<v1::ExplainRunResponse, Status> {
    let store = context.store(shard);
    let unknown = || errors::run_not_found(&message.namespace, &message.run_id);
    let uid = store.current_uid(&message.namespace, &message.run_id).map_err(|error| errors::internal(&error))?.ok_or_else(unknown)?;
    let run = store.load_run(uid).map_err(|error| errors::internal(&error))?.ok_or_else(unknown)?;
    let plan = context.plans.get(&store, run.digest()).map_err(|error| errors::internal(&error))?;
    // Boxed, because the compiler limits how deep futures are nested.
    let compared = if message.compare { compare_run(context, shard, &plan, &run).boxed().await } else { v1::ExplainRunResponse::default() };
    let explain = || explanation(context, shard, &plan, &run, compared, size_limit);
    // The permission to read was checked before. This caller has no roles, so it sees no values of approvals either.
    let hidden = Arc::new(Serving { hides_data: true, ..Serving::default() });
    let explained = if message.without_data { hidden.call(explain) } else { explain() }?;
    let possible_repairs = message.try_repairs.then(|| possible_repairs(context, run, plan, &message.step)).transpose()?;
    Ok(v1::ExplainRunResponse { possible_repairs, ..explained })
}

/// Adds the explanation of a run to its comparison with earlier runs.
fn explanation(
    context: &ServiceContext,
    shard: GroupId,
    plan: &Plan,
    run: &LoadedRun,
    compared: v1::ExplainRunResponse,
    size_limit: SizeLimit,
) -> Result<v1::ExplainRunResponse, Status> {
    let size_limit = size_limit.beside(&compared);
    let mut summary = v1::Run { unread: to_proto::unread(&run.signals), ..to_proto::run_summary(shard, &run.info, &run.head) };
    let is_active = !run.head.status.is_final();
    let (mut waiting, beyond) = match is_active {
        true => of_steps(&ReasonContext { flow: &context.system.flow(), service: context, plan, run }),
        false => (Vec::new(), 0),
    };
    let mut last_lines = super::commands::last_lines(plan, run);
    let reasons = captions::of_loaded(plan, run, |captions| {
        for reason in waiting.iter_mut().filter(|reason| reason.status() != v1::StepStatus::Pending) {
            (reason.item_name, reason.description) = (captions.item_name(&reason.step), captions.description(&reason.step));
        }
        last_lines.iter_mut().for_each(|lines| lines.item_name = captions.item_name(&lines.step));
        whole_run::reasons(context, shard, plan, run, &summary, &|id| captions.item_name(id.as_str()))
    })?;
    let (run_reasons, run_reason_parts) = reasons.into_iter().map(|reason| (reason.sentence, reason.parts)).unzip();
    let asks = |reason: &&mut v1::WaitingReason| reason.kind == KindName::Approval && reason.status() == v1::StepStatus::Awaiting;
    waiting.iter_mut().filter(asks).for_each(|asks| asks.reason = vouching::missing(context, &asks.reason));
    // The failure of the run may have details of up to 2 MiB.
    size_limit.half().run(&mut summary);
    size_limit.share(4).cut(&mut last_lines);
    let room = last_lines.iter().fold(size_limit.beside(&summary), |room, lines| room.beside(lines));
    let waiting_left_out = room.cut(&mut waiting).saturating_add(u32::try_from(beyond).unwrap_or(u32::MAX));
    Ok(v1::ExplainRunResponse { run: Some(summary), run_reasons, run_reason_parts, waiting, waiting_left_out, last_lines, ..compared })
}

/// The data from which the reason of a waiting step is derived.
struct ReasonContext<'a> {
    flow: &'a FlowState,
    service: &'a ServiceContext,
    plan: &'a Plan,
    run: &'a LoadedRun,
}

/// Returns the reasons of the first waiting steps, and the number of the others.
fn of_steps(context: &ReasonContext<'_>) -> (Vec<v1::WaitingReason>, usize) {
    let ReasonContext { plan, run, .. } = *context;
    let mut waiting = Vec::new();
    let open = run.steps.iter().filter(|(_, state)| state.status.is_open());
    let mut open: Vec<_> = open.filter_map(|(id, state)| plan.planned(id).map(|step| (step, id, state))).collect();
    open.sort_by_key(|(step, id, _)| (step.index, *id));
    // To find a reason, all workers are looked at. So limit the number of reasons first.
    let beyond = open.drain(open.len().min(REASONS_MAX)..).count();
    for (step, id, state) in open {
        let (mut reason, since) = why(context, step, id, state);
        if is_overdue(context, id, state) {
            reason.push_str(overdue::CATCHING_UP);
        }
        waiting.push(v1::WaitingReason {
            step: id.to_string(),
            kind: step.kind.name().to_owned(),
            status: to_proto::step_status(state.status).into(),
            reason,
            since: since.map(to_proto::time),
            until: until(state).map(to_proto::time),
            no_worker: state.status == StepStatus::Queued && has_no_worker(context, step, state),
            ..v1::WaitingReason::default()
        });
    }
    // Steps of the run itself that have not begun wait for the steps that they need.
    if run.head.status == RunStatus::Running {
        let is_full = lacks_room(run);
        let not_begun = |step: &&PlannedStep| step.parent.is_none() && step.role == Role::Body && !run.steps.contains_key(&step.id);
        for step in plan.steps.iter().filter(not_begun) {
            let missing: Vec<_> = step.needs.iter().map(|need| &plan.steps[need.index]).filter(|need| !has_ended(run, &need.id)).collect();
            let names = missing.iter().map(|need| need.id.as_str()).collect::<Vec<_>>().join(", ");
            let reason = match missing.is_empty() {
                true if is_full => format!("the end of other steps; {NO_ROOM}"),
                true => "about to begin".to_owned(),
                false => format!("the end of {names}"),
            };
            waiting.push(v1::WaitingReason {
                step: step.id.to_string(),
                kind: step.kind.name().to_owned(),
                status: v1::StepStatus::Pending.into(),
                reason,
                ..v1::WaitingReason::default()
            });
        }
    }
    let more = waiting.drain(waiting.len().min(REASONS_MAX)..).count();
    (waiting, beyond + more)
}

/// True if nothing but other due runs keeps the timer of a step from firing.
fn is_overdue(context: &ReasonContext<'_>, id: &StepId, state: &StepState) -> bool {
    let ServiceContext { system, clock, dispatcher, .. } = context.service;
    let fires_at = |due| system.timer_shifts().moved(due).plus(Millis::of(dispatcher.times().clock_offset_max));
    system.held().is_none() && held_by(context, id).is_empty() && overdue::is_overdue(state, clock.now(), fires_at)
}

/// What holds up a step although its own wait may be over, as the beginning of a reason. Empty if nothing does.
fn held_by(context: &ReasonContext<'_>, id: &StepId) -> &'static str {
    let ReasonContext { plan, run, .. } = *context;
    match run.head.status {
        _ if run.head.paused_by.is_some() => "the run is paused; then ",
        RunStatus::NeedsAttention if quorus_engine::goes_forward(plan, id) => "the run needs attention; then ",
        _ if run.head.spent.is_some() && quorus_engine::goes_forward(plan, id) => "the budget is used up; then ",
        _ => "",
    }
}

const NO_ROOM: &str = "further ones wait, because the open steps of the run have 32 MiB of inputs";

fn lacks_room(run: &LoadedRun) -> bool {
    run.steps.values().map(|state| quorus_engine::open_bytes(state)).sum::<usize>() >= quorus_engine::OPEN_BYTES_MAX
}

fn has_ended(run: &LoadedRun, id: &StepId) -> bool {
    run.steps.get(id).is_some_and(|state| state.status.is_final())
}

/// What an unfinished step waits for, and since when.
fn why(context: &ReasonContext<'_>, step: &PlannedStep, id: &StepId, state: &StepState) -> (String, Option<Timestamp>) {
    let ReasonContext { service, plan, run, .. } = *context;
    let held = held_by(context, id);
    if step.is_withheld(&run.info, state, service.system.restores()) {
        return (withheld(run, id), state.ready_at);
    }
    if let Some(wait) = state.suspension() {
        return (suspended(plan, run, id, state, wait, held), wait.entry.started_at);
    }
    if let Some(what) = functions::closing(state) {
        return (what, state.started_at);
    }
    let (what, since) = by_status(context, step, id, state, held);
    match functions::blocked(run, state) {
        Some(blocked) if state.status == StepStatus::BackingOff => (format!("{held}{blocked}"), since),
        Some(blocked) => (format!("{blocked}. The next one: {what}"), since),
        None => (what, since),
    }
}

fn by_status(context: &ReasonContext<'_>, step: &PlannedStep, id: &StepId, state: &StepState, held: &str) -> (String, Option<Timestamp>) {
    let ReasonContext { flow, service, plan, run } = *context;
    let dispatcher = &service.dispatcher;
    match state.status {
        StepStatus::Queued => {
            let what = match flow.paused_queues.get(&state.queue) {
                Some(paused) => {
                    with_reason(format!("the end of the pause of queue {:?} by {}", state.queue, paused.by.subject), &paused.reason)
                }
                None => match dispatcher.awaited_limits(run.info.uid, id) {
                    None => awaited_worker(flow, dispatcher, &run.info.namespace, step, state),
                    Some(limits) => awaited_limits::reason(service, &limits),
                },
            };
            (format!("{held}{what}"), state.ready_at)
        }
        StepStatus::Leased => {
            let worker = state.worker.as_ref().map(|worker| worker.name.as_str()).unwrap_or_default();
            let since = state.lease.as_ref().map(|lease| lease.leased_at);
            let stopping = match state.timed_out() {
                Some(timeout) => format!(", which was asked to stop ({})", timeout.message),
                None if state.cancel_deadline.is_some() => ", which was asked to stop".to_owned(),
                None => String::new(),
            };
            let is_awaited = !stopping.is_empty() && step.kind.task().is_some_and(|task| task.is_awaited(plan, run.info.parent.is_some()));
            let awaited = if is_awaited { "; nothing is undone until it has stopped, or its lease is over" } else { "" };
            let missing = dispatcher.absence(run.info.uid, id).map(|missing| absent(&missing)).unwrap_or_default();
            let is_gate = step.kind.task().is_some_and(|task| task.builtin == Some(BuiltIn::Gate));
            let last_lines = is_gate.then(|| dispatcher.last_lines(run.info.uid, id, state.attempt)).flatten();
            let seen = last_lines.as_ref().and_then(measured::of_gate).map(|seen| format!("; {seen}")).unwrap_or_default();
            (format!("attempt {} on worker {worker}{stopping}{missing}{awaited}{seen}", state.attempt), since)
        }
        StepStatus::BackingOff => {
            let why = state.failure.as_ref().map(|failure| format!("{}: {}", failure.kind, failure.message)).unwrap_or_default();
            let seen = measured::of_failure(step, state).map(|seen| format!("; {seen}")).unwrap_or_default();
            (with_reason(format!("{held}the next attempt, after attempt {}", state.attempt), &format!("{why}{seen}")), state.started_at)
        }
        StepStatus::Waiting if matches!(step.kind, PlannedKind::Workflow(_)) => {
            (format!("{held}the start of its child run"), state.ready_at)
        }
        StepStatus::Waiting => ("time to pass".to_owned(), state.ready_at),
        StepStatus::Awaiting => (awaited(step, state), state.ready_at),
        StepStatus::Running => (inside(plan, run, id, state), state.started_at),
        StepStatus::Pending | StepStatus::Succeeded | StepStatus::Failed | StepStatus::Skipped | StepStatus::Cancelled => {
            (String::new(), state.ready_at)
        }
    }
}

/// What a person has to do about a task that is withheld.
fn withheld(run: &LoadedRun, id: &StepId) -> String {
    let (place, run_id, step) = (namespace_option(&run.info.namespace), shell_word(&run.info.run_id), shell_word(id.as_str()));
    format!(
        "a person: it has `on_crash: fail`, and may have been executed before the restore or recovery. \
         If it had its effect: `quorus runs skip {run_id} {step} --reason TEXT{place}`. \
         If not: `quorus runs restart {run_id} --from {step}{place}`"
    )
}

/// What a suspended function waits for. `held` says what holds up the run.
fn suspended(plan: &Plan, run: &LoadedRun, id: &StepId, state: &StepState, wait: &Suspension, held: &str) -> String {
    let signals = wait.signals.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(" or ");
    let what = match state.status {
        _ if let Some(what) = functions::several(state, wait, held) => what,
        StepStatus::Running => inside(plan, run, id, state),
        StepStatus::Awaiting if state.due.is_some() => format!("a signal {signals}, or its timeout"),
        StepStatus::Awaiting => format!("a signal {signals}"),
        _ if wait.child.is_empty() => "time to pass".to_owned(),
        _ => format!("{held}the start of its child run"),
    };
    format!("{what}; the function is suspended in {:?}, and needs no worker meanwhile", wait.entry.name)
}

/// The part of its queue in which a task waits.
fn sub_queue_of(step: &PlannedStep, state: &StepState) -> SubQueue {
    let (selectors, slots, task_type) = match &step.kind {
        PlannedKind::Task(task) => (task.selectors(state.route.as_deref()).clone(), task.slots, task.task_type.clone()),
        _ => (BTreeMap::new(), 1, String::new()),
    };
    let selectors = if state.journal.is_some() { with_journal(selectors) } else { selectors };
    SubQueue { queue: state.queue.clone(), selectors: Arc::new(selectors), slots, task_type }
}

/// True if no worker can take a queued step, however long it waits.
fn has_no_worker(context: &ReasonContext<'_>, step: &PlannedStep, state: &StepState) -> bool {
    let ReasonContext { flow, service, run, .. } = *context;
    service.dispatcher.has_no_worker(&sub_queue_of(step, state).of_namespace(&run.info.namespace), flow)
        || flow.paused_queues.contains_key(&state.queue)
}

/// Says which worker a queued step needs, and whether such a worker is connected.
fn awaited_worker(flow: &FlowState, dispatcher: &Dispatcher, namespace: &str, step: &PlannedStep, state: &StepState) -> String {
    let has_selectors = matches!(&step.kind, PlannedKind::Task(task) if !task.selectors.is_empty());
    let sub_queue = sub_queue_of(step, state);
    let slots = sub_queue.slots;
    let QueueWorkers { of_queue, other_types, of_type, fitting, drained_regions, too_few_slots } =
        dispatcher.workers_for(&sub_queue.of_namespace(namespace));
    let queue = &sub_queue.queue;
    if of_type == 0 {
        // There is a ready-made worker only for commands and containers.
        let remedy = match &step.kind {
            PlannedKind::Task(task) if task.task_type == "exec" => {
                let concurrency = if slots > 1 { format!(" --concurrency {slots}") } else { String::new() };
                format!("; `quorus worker exec --queue {}{concurrency}` starts one", shell_word(queue))
            }
            PlannedKind::Task(task) if task.task_type == "quorus.container" => {
                format!("; `quorus worker container --queue {} --allow-image IMAGE` or `quorus worker pod` starts one", shell_word(queue))
            }
            _ => String::new(),
        };
        if of_queue == 0 {
            return format!("a worker for queue {queue:?}: none is connected that serves it{remedy}");
        }
        let task_type = &sub_queue.task_type;
        return format!("a worker for queue {queue:?} that knows the type {task_type:?}: {}{remedy}", known_types(&other_types));
    }
    let fit = if of_type < of_queue { format!("know the type {:?}", sub_queue.task_type) } else { "serve it".to_owned() };
    if let Some(most) = too_few_slots {
        return format!(
            "a worker for queue {queue:?} with {slots} slots: the largest has {most}; start one with a concurrency of {slots} or more"
        );
    }
    if fitting.is_empty() && !drained_regions.is_empty() {
        let regions = Vec::from_iter(drained_regions).join(", ");
        return format!(
            "a worker for queue {queue:?}: all that could take it are in a drained region ({regions}), see `quorus regions list`"
        );
    }
    if fitting.is_empty() && !has_selectors && state.journal.is_some() {
        return format!(
            "a worker for queue {queue:?} that reads journals and has a key for the namespace {namespace:?}: \
             none of the {of_type} that {fit} is one"
        );
    }
    if fitting.is_empty() && !has_selectors {
        return format!(
            "a worker for queue {queue:?} whose key is for the namespace {namespace:?}: none of the {of_type} that {fit} has one"
        );
    }
    if fitting.is_empty() {
        let labels: Vec<_> = sub_queue.selectors.iter().map(|(name, value)| format!("{name}={value}")).collect();
        if queue == quorus_engine::BUILTIN_QUEUE {
            return format!(
                "a node with the labels {}: none has them, or all that do are drained or silent; see `quorus nodes list` and `quorus regions list`",
                labels.join(", ")
            );
        }
        return format!("a worker for queue {queue:?} with the labels {}: none of the {of_type} that {fit} has them", labels.join(", "));
    }
    if fitting.iter().all(|worker| flow.drained_workers.contains_key(worker)) {
        return format!("a worker for queue {queue:?}: all that {fit} are drained, see `quorus workers list`");
    }
    if slots > 1 {
        return format!("{slots} free slots of one worker for queue {queue:?}, priority {}", state.priority);
    }
    format!("a free worker for queue {queue:?}, priority {}", state.priority)
}

/// Says which types of tasks the workers of a queue know.
fn known_types(types: &BTreeSet<String>) -> String {
    const NAMED_MAX: usize = 20;
    if types.is_empty() {
        return "its workers have keys for other namespaces".to_owned();
    }
    let named: Vec<_> = types.iter().take(NAMED_MAX).map(|known| format!("{known:?}")).collect();
    let more =
        if types.len() > NAMED_MAX { format!(" and {} more, see `quorus workers list`", types.len() - NAMED_MAX) } else { String::new() };
    format!("its workers know only {}{more}", named.join(", "))
}

/// The addition to the reason if the worker of an attempt has left or does not answer.
fn absent(missing: &Absence) -> String {
    let how = if missing.gone { "which has disconnected" } else { "which does not answer" };
    format!(", {how}: the attempt is abandoned in {} s unless the worker returns", missing.given_up_in.as_secs())
}

fn awaited(step: &PlannedStep, state: &StepState) -> String {
    match &step.kind {
        PlannedKind::Signal(signal) => {
            let matching = signal.matches.as_ref().map(|matches| format!(" that matches {}", matches.source())).unwrap_or_default();
            format!("a signal {:?}{matching}", signal.name)
        }
        PlannedKind::Approval(approval) => {
            let given = state.approvals.iter().filter(|given| given.approve).count();
            let missing = usize::try_from(approval.required).unwrap_or(usize::MAX).saturating_sub(given);
            let approvals = match given {
                0 => plural(missing, "approval"),
                _ => format!("{missing} more of {} approvals", approval.required),
            };
            let asked = approval.values.as_ref().filter(|_| given == 0).and_then(|values| values.schema["properties"].as_object());
            let names = asked.map(|asked| format!(", with the values {}", asked.keys().cloned().collect::<Vec<_>>().join(", ")));
            format!("{approvals} by {}{}", approval.approvers.join(" or "), names.unwrap_or_default())
        }
        _ => "something outside".to_owned(),
    }
}

/// What a running container or child run waits for.
fn inside(plan: &Plan, run: &LoadedRun, id: &StepId, state: &StepState) -> String {
    if let Some(child) = &state.child {
        let what = match (child.compensates, child.cancel.is_some(), child.started) {
            (true, _, _) => "to undo what it did",
            (false, true, _) => "to stop",
            (false, false, true) => "to end",
            (false, false, false) => "to be accepted. It waits while the namespace has no room in its quota of open runs",
        };
        return format!("run {} {what}", child.run_id);
    }
    let is_below = |other: &StepId| {
        plan.planned(other).and_then(|step| step.parent).is_some_and(|parent| plan.steps[parent].id.as_str() == id.planned() && other != id)
    };
    let items =
        run.steps.iter().filter(|(other, state)| state.status.is_open() && other.as_item().is_some_and(|(of, _)| of == *id)).count();
    if items > 0 {
        let room = if lacks_room(run) { format!("; {NO_ROOM}") } else { String::new() };
        return format!("the end of {}{room}", plural(items, "item"));
    }
    let item = if id.as_item().is_some() { Some(id.clone()) } else { id.within() };
    let open = run.steps.iter().filter(|(other, state)| state.status.is_open() && other.within() == item && is_below(other)).count();
    format!("the end of {} in it", plural(open, "step"))
}

/// The earliest deadline of a step: when it continues or fails at the latest.
fn until(state: &StepState) -> Option<Timestamp> {
    let attempt = state.lease.as_ref().and_then(|lease| lease.attempt_deadline);
    state.due.into_iter().chain(state.schedule_deadline).chain(state.stop_deadline().or(attempt)).chain(state.step_deadline).min()
}

fn with_reason(text: String, reason: &str) -> String {
    if reason.is_empty() { text } else { format!("{text}: {}", short_reason(reason)) }
}
