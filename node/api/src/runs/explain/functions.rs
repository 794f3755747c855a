//! What the explanation of a run says about its durable functions.

use quorus_engine::{RunStatus, StepState, Suspension};
use quorus_node_request::wire::errors;
use quorus_node_service::{ServiceContext, possible_repairs, stopped_functions};
use quorus_node_state::store::LoadedRun;
use quorus_raft::GroupId;
use quorus_text::{Reason, namespace_option, plural, shell_word};
use tonic::Status;

/// How many child runs a reason names.
const NAMED_MAX: usize = 3;

/// What a retry would do with the journals of a run, if it has any to go on from.
pub(super) fn retries(context: &ServiceContext, shard: GroupId, run: &LoadedRun) -> Result<Vec<Reason>, Status> {
    let may_be_retried =
        matches!(run.head.status, RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated | RunStatus::NeedsAttention);
    let entries: usize = stopped_functions(run).map(|(_, length)| length as usize).sum();
    if !may_be_retried || entries == 0 || run.info.dry_run {
        return Ok(Vec::new());
    }
    let plan = context.plans.get(&context.store(shard), run.digest()).map_err(|error| errors::internal(&error))?;
    if !possible_repairs(context, run.clone(), plan, "")?.keep_journal {
        return Ok(Vec::new());
    }
    let command = format!("quorus runs retry {} --keep-journal{}", shell_word(&run.info.run_id), namespace_option(&run.info.namespace));
    let effect = "goes on from there, with the same idempotency keys. A plain retry repeats all recorded calls, with new keys";
    let recorded = if entries == 1 { "1 entry".to_owned() } else { format!("{entries} entries") };
    Ok(vec![Reason::other(format!("the journal has {recorded}")).advising(';', command, effect)])
}

/// The functions that have failed while they tidied up.
pub(super) fn untidy(run: &LoadedRun) -> impl Iterator<Item = Reason> {
    run.steps.iter().filter(|(_, state)| state.status.is_final()).filter_map(|(id, state)| {
        let failure = state.failure.as_ref().filter(|_| state.journal.as_ref().is_some_and(|journal| journal.is_tidying))?;
        Some(Reason::other(format!("step {id} has not finished tidying up: {}: {}", failure.kind, failure.message)))
    })
}

/// What a blocked function waits for.
pub(super) fn blocked(run: &LoadedRun, state: &StepState) -> Option<String> {
    let tries = state.journal.as_ref().map(|journal| journal.blocked).filter(|tries| *tries > 0)?;
    let why = state.failure.as_ref().map(|failure| format!(" by {}: {}", failure.kind, failure.message)).unwrap_or_default();
    Some(format!(
        "other code: the function is blocked{why}. Nothing is undone. After a deploy or a rollback it goes on by itself, \
         or at once with `quorus runs resume {}{}`; {} so far",
        shell_word(&run.info.run_id),
        namespace_option(&run.info.namespace),
        plural(tries as usize, "attempt"),
    ))
}

/// What a function waits for that has ended before its child runs.
pub(super) fn closing(state: &StepState) -> Option<String> {
    let open = state.function_children().iter().filter_map(|child| Some(child.open_run()?.run_id.as_str()));
    state.is_closing().then(|| format!("{} to stop; the function has ended", runs(open.collect())))
}

/// What a function with several waits waits for.
pub(super) fn several(state: &StepState, wait: &Suspension, held: &str) -> Option<String> {
    let several = wait.several.as_ref()?;
    let awaited = || state.function_children().iter().filter(|child| several.children.contains(&child.entry.begin));
    let started: Vec<_> = awaited().filter_map(|child| Some(child.open_run()?.run_id.as_str())).collect();
    let signals = wait.signals.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(" or ");
    let parts = [
        (!started.is_empty()).then(|| format!("the end of {}", runs(started))),
        awaited().any(|child| child.run.is_none()).then(|| format!("{held}the start of child runs")),
        (!signals.is_empty()).then(|| format!("a signal {signals}")),
        wait.time.map(|_| "time to pass".to_owned()),
    ];
    Some(parts.into_iter().flatten().collect::<Vec<_>>().join(", or "))
}

fn runs(ids: Vec<&str>) -> String {
    match ids.split_at_checked(NAMED_MAX) {
        Some((named, more)) if !more.is_empty() => format!("the runs {} and {} more", named.join(", "), more.len()),
        _ if ids.len() == 1 => format!("run {}", ids.join("")),
        _ => format!("the runs {}", ids.join(", ")),
    }
}
