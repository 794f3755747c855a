//! Names of items and descriptions of approvals, as far as the caller may see them.
//!
//! Both show values of a run, so they need the permission `data`. People who may approve also see the values in
//! descriptions, because the author wrote these for them.

use std::sync::Arc;

use quorus_engine::{Audience, Captions, Plan, RunInfo, RunUid, StepId};
use quorus_node_access::{Permission, Where, decide};
use quorus_node_leader::actors::{PlanCache, PlanError};
use quorus_node_request::caller;
use quorus_node_state::store::{LoadedRun, ShardStore, digest};

/// True for an item, and for a step in one. No other step has the name of an item.
pub fn is_in_item(step: &str) -> bool {
    step.contains('[')
}

/// Reads captions of a run that is in memory.
pub fn of_loaded<T>(plan: &Plan, run: &LoadedRun, read: impl FnOnce(&Captions<'_>) -> T) -> T {
    let entry = |id: &StepId| run.steps.get(id).map(|state| (**state).clone());
    read(&Captions::new(plan, &run.info, &run.head, &entry, audience(plan, &run.info)))
}

/// Reads captions of a run from the store. `None` if the run is gone or can't be read: a response is of use without them.
pub fn of_stored<T>(store: &ShardStore, plans: &PlanCache, uid: RunUid, read: impl FnOnce(&Captions<'_>) -> T) -> Option<T> {
    let load = || -> Result<_, PlanError> {
        let Some((info, head)) = store.run_info(uid)?.zip(store.run_head(uid)?) else { return Ok(None) };
        Ok(Some((plans.get(store, digest(&info, &head))?, info, head)))
    };
    let (plan, info, head) = load().inspect_err(|error| tracing::warn!(%uid, %error, "can't read the names of a run's items")).ok()??;
    let entry = |id: &StepId| store.step(uid, id).ok().flatten();
    Some(read(&Captions::new(&plan, &info, &head, &entry, audience(&plan, &info))))
}

fn audience(plan: &Plan, info: &RunInfo) -> Audience {
    let hides_names = quorus_node_request::wire::to_proto::hides_data();
    let may_approve = || caller::serving(|serving| decide(&serving.caller, Permission::Approve, Where::Namespace(&info.namespace)).is_ok());
    let redacted_input = plan.input_schema.as_ref().filter(|schema| quorus_language::has_write_only(schema)).map(|schema| {
        let mut input = serde_json::from_slice(&info.input.data).unwrap_or_default();
        quorus_language::redact(schema, &mut input);
        Arc::new(input)
    });
    Audience { hides_names, hides_values: hides_names && may_approve() != Some(true), redacted_input }
}
