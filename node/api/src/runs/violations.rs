//! Tells which policies a run has violated without being denied. A denial is a failure, and is explained as one.

use quorus_engine::{EventKind, PolicyVerdict, PolicyViolation, StepId};
use quorus_node_request::wire::{errors, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_state::store::{LoadedRun, ShardStore};
use quorus_text::{self as text, Reason};
use tonic::Status;

/// Maximum number of events that are searched for violations.
const SEARCHED_MAX: usize = 5_000;
/// Maximum size of these events.
const SEARCHED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// One line for each policy and verdict. The history is read only if the cluster has policies.
pub(super) fn lines(context: &ServiceContext, store: &ShardStore, run: &LoadedRun) -> Result<Vec<Reason>, Status> {
    if context.system.policies().is_empty() {
        return Ok(Vec::new());
    }
    let events = store.history_within(run.info.uid, 1, SEARCHED_MAX, SEARCHED_BYTES_MAX).map_err(|error| errors::internal(&error))?;
    // The first violation of each kind, and the number of the others.
    let mut found: Vec<(Option<&StepId>, &PolicyViolation, usize)> = Vec::new();
    for (_, event) in &events {
        let EventKind::PolicyViolated { step, violation } = &event.kind else { continue };
        match found.iter_mut().find(|(_, known, _)| known.policy == violation.policy && known.verdict == violation.verdict) {
            Some((_, _, more)) => *more += 1,
            None if violation.verdict == PolicyVerdict::Denied => {}
            None => found.push((step.as_ref(), violation.as_ref(), 0)),
        }
    }
    let mut lines = Vec::new();
    for (step, violation, more) in found {
        let more = if more == 0 { String::new() } else { format!("(and {more} more) ") };
        let statement = format!("{more}{}", text::violation(&to_proto::violation(violation)));
        lines.push(match step {
            Some(step) => Reason::other(statement).of_step(step.as_str(), String::new()),
            None => Reason::other(format!("its start {statement}")),
        });
    }
    if !lines.is_empty() && events.last().is_some_and(|(last, _)| *last < run.head.seq) {
        let statement = format!("these are the violations in the first {} events", events.len());
        lines.push(Reason::other(statement).advising(';', "quorus runs history", "has all"));
    }
    Ok(lines)
}
