//! Finds the steps of a shard that wait for an approval, in the index of steps that wait for a signal or for an
//! approval.
//!
//! Any number of runs may wait for signals. So a run is read only if a workflow has an approval with the name of its
//! step, and a shard whose workflows ask for no approval is not searched at all.

use std::sync::Arc;

use quorus_engine::{Plan, PlannedApproval, PlannedKind, StepId, StepStatus};
use quorus_node_leader::actors::PlanCache;
use quorus_node_request::wire::errors;
use quorus_node_state::store::{LoadedRun, RunPlace, ShardStore, StoreError, digest};
use tonic::Status;

/// Maximum number of index entries that are read in one call. Without this limit, a filter that
/// matches little would read a whole shard.
const SCANNED_MAX: usize = 2_000;
/// A shard with more workflow definitions is always searched. To look at so many would take longer.
const DEFINITIONS_MAX: usize = 64;

/// Finds the next waiting approvals after a place, at most `limit`, which is not 0. With a role,
/// only those that it can give. `show` gets each one: a run can be large, so only one is in memory
/// at a time. Also returns the last place that was read, or `None` if that was the end.
/// Adds to `runs_read` how many runs it has read.
pub fn waiting_approvals<T>(
    store: &ShardStore,
    plans: &PlanCache,
    after: Option<&RunPlace>,
    (namespace, role): (&str, &str),
    limit: usize,
    runs_read: &mut usize,
    show: impl Fn(&Plan, &LoadedRun, &StepId) -> T,
) -> Result<(Vec<T>, Option<RunPlace>), Status> {
    let internal = |error: StoreError| errors::internal(&error);
    let plan_of = |digest: &[u8; 32]| plans.get(store, digest).map_err(|error| errors::internal(&error));
    let asking = plans_with_approvals(store, plans).map_err(internal)?;
    if asking.as_ref().is_some_and(Vec::is_empty) {
        return Ok((Vec::new(), None));
    }
    let places = store.awaiting_places_after(after, SCANNED_MAX).map_err(internal)?;
    let more = places.len() == SCANNED_MAX;
    let mut found = Vec::new();
    let mut last = None;
    // The items of one large run may all wait.
    let mut loaded: Option<LoadedRun> = None;
    for place in places {
        if found.len() == limit {
            return Ok((found, last));
        }
        last = Some(place.clone());
        let RunPlace { uid, step: Some(step) } = place else { continue };
        if asking.as_ref().is_some_and(|plans| plans.iter().all(|plan| approval(plan, &step).is_none())) {
            continue;
        }
        *runs_read += 1;
        let Some(summary) = store.shown_summary(uid).map_err(internal)? else { continue };
        if summary.info.namespace != namespace {
            continue;
        }
        let plan = plan_of(digest(&summary.info, &summary.head))?;
        if approval(&plan, &step).is_none() {
            continue;
        }
        if loaded.as_ref().is_none_or(|run| run.info.uid != uid) {
            let without_values =
                |error: StoreError| if error.is_damage() { store.load_without_values(uid).or(Err(error)) } else { Err(error) };
            loaded = store.load_run(uid).or_else(without_values).map_err(internal)?;
        }
        let Some(run) = &loaded else { continue };
        // The run may have migrated to another version since its summary was read.
        let plan = plan_of(run.digest())?;
        let Some(approval) = approval(&plan, &step) else { continue };
        let waits = run.steps.get(&step).is_some_and(|state| state.status == StepStatus::Awaiting);
        if waits && (role.is_empty() || approval.approvers.iter().any(|approver| approver == role)) {
            found.push(show(&plan, run, &step));
        }
    }
    Ok((found, last.filter(|_| more)))
}

/// The plans of the shard that ask for an approval. `None` if that is not known.
fn plans_with_approvals(store: &ShardStore, plans: &PlanCache) -> Result<Option<Vec<Arc<Plan>>>, StoreError> {
    let definitions = match store.definitions(DEFINITIONS_MAX + 1) {
        Err(error) if error.is_damage() => return Ok(None),
        definitions => definitions?,
    };
    if definitions.len() > DEFINITIONS_MAX {
        return Ok(None);
    }
    let asks = |plan: &Arc<Plan>| plan.steps.iter().any(|step| matches!(step.kind, PlannedKind::Approval(_)));
    // The search reports a definition that can't be used, if a run needs it.
    let all: Option<Vec<_>> = definitions.iter().map(|digest| plans.get(store, digest).ok()).collect();
    Ok(all.map(|all| all.into_iter().filter(asks).collect()))
}

/// The approval that a step asks for; `None` if it is another kind of step.
fn approval<'a>(plan: &'a Plan, step: &StepId) -> Option<&'a PlannedApproval> {
    match &plan.planned(step)?.kind {
        PlannedKind::Approval(approval) => Some(approval),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message as _;
    use quorus_engine::{RunHead, RunInfo, RunUid, StepState};
    use quorus_node_state::{
        codec,
        codec::HeadNotes,
        store::{
            definition, head,
            index::{place, place::PlaceIndex},
            info, step,
            testing::disk_with,
        },
    };
    use quorus_proto::v1::{self, step::Kind};

    use super::*;

    const SHARD: u32 = 3;
    const SIGNAL: [u8; 32] = [1; 32];
    const APPROVAL: [u8; 32] = [2; 32];

    fn step_of(digest: [u8; 32]) -> &'static str {
        if digest == SIGNAL { "go" } else { "sign_off" }
    }

    fn workflow(digest: [u8; 32], kind: Kind) -> (Bytes, Bytes) {
        let step = v1::Step { id: step_of(digest).to_owned(), kind: Some(kind), ..v1::Step::default() };
        let workflow = v1::Workflow {
            api_version: "quorus/v1".to_owned(),
            kind: "Workflow".to_owned(),
            metadata: Some(v1::Metadata { name: "w".to_owned(), ..v1::Metadata::default() }),
            spec: Some(v1::WorkflowSpec { steps: vec![step], ..v1::WorkflowSpec::default() }),
        };
        (definition::key(SHARD, &digest), workflow.encode_to_vec().into())
    }

    /// The state of a run whose only step waits.
    fn waiting(uid: u128, digest: [u8; 32]) -> [(Bytes, Bytes); 4] {
        let (uid, step) = (RunUid(uid), StepId::from(step_of(digest)));
        let info = RunInfo { namespace: "ns".to_owned(), run_id: "r".to_owned(), uid, digest, ..RunInfo::default() };
        let state = StepState { status: StepStatus::Awaiting, ..StepState::default() };
        [
            (info::key(SHARD, uid), codec::encode_info_without_input(&info)),
            (head::key(SHARD, uid), codec::encode_head(&RunHead::default(), HeadNotes::default())),
            (step::key(SHARD, uid, &step), codec::encode_step(state, codec::StepValues::default())),
            (place::key(SHARD, PlaceIndex::Awaiting, uid, Some(&step)), Bytes::new()),
        ]
    }

    #[test]
    fn approvals_are_found_among_many_signals_and_without_any_nothing_is_searched() {
        let signal = v1::SignalStep { name: "go".to_owned(), ..v1::SignalStep::default() };
        let approval = v1::ApprovalStep { approvers: vec!["managers".to_owned()], ..v1::ApprovalStep::default() };
        let signals = 0..SCANNED_MAX as u128 + 5;
        let rows = || {
            let workflow = workflow(SIGNAL, Kind::Signal(signal.clone()));
            signals.clone().flat_map(|uid| waiting(uid, SIGNAL)).chain([workflow])
        };
        let mut runs_read = 0;
        let mut uids = |disk, after: Option<&RunPlace>, role| {
            let show = |_: &Plan, run: &LoadedRun, _: &StepId| run.info.uid.0;
            waiting_approvals(&ShardStore::new(disk, SHARD), &PlanCache::default(), after, ("ns", role), 10, &mut runs_read, show).unwrap()
        };
        assert_eq!(uids(disk_with(rows()), None, ""), (vec![], None));

        let late = signals.end + 1;
        let others = waiting(late, APPROVAL).into_iter().chain([workflow(APPROVAL, Kind::Approval(approval))]);
        let disk = disk_with(rows().chain(others));
        let (first, next) = uids(disk.clone(), None, "");
        assert_eq!((first, next.is_some()), (vec![], true), "one call reads a part of the index");
        assert_eq!(uids(disk.clone(), next.as_ref(), "managers"), (vec![late], None));
        assert_eq!(uids(disk, next.as_ref(), "others"), (vec![], None));
        assert_eq!(runs_read, 2, "no run that waits for a signal is read");
    }
}
