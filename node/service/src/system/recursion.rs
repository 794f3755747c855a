//! Warns of a workflow that starts itself through other workflows or triggers, which its definition alone does not show.

use std::collections::{BTreeSet, VecDeque};

use quorus_engine::{Plan, indirect_recursions};
use quorus_language::applying::children;
use quorus_node_request::{
    definitions::resource,
    definitions::trigger::{Definition, Source, decode},
    wire::errors,
};
use quorus_proto::v1;
use tonic::Status;

use crate::ServiceContext;

/// The warnings for a workflow that is applied, from the latest versions in `state`.
pub fn warnings(context: &ServiceContext, state: &quorus_node_state::system::Draft<'_>, plan: &Plan) -> Vec<v1::Problem> {
    // A workflow that can't be read can't be started either.
    let find = |name: &str| {
        let version = state.workflow(&plan.namespace, name, 0).ok()?.filter(|version| !version.is_damaged())?;
        context.plans.compile(&version.digest, version.workflow).ok()
    };
    let warning = |problem: quorus_engine::Problem| v1::Problem { warning: true, ..resource::wire(problem) };
    indirect_recursions(plan, find).into_iter().map(warning).collect()
}

/// A warning if the runs that a trigger starts lead to further events of it, through triggers with `after` and through child runs.
pub fn trigger_cycle(
    context: &ServiceContext,
    state: &quorus_node_state::system::Draft<'_>,
    (namespace, name): (&str, &str),
    trigger: &Definition,
) -> Result<Option<quorus_engine::Problem>, Status> {
    let (Source::Ends(followed), Some(started)) = (&trigger.source, trigger.workflow()) else { return Ok(None) };
    let stored = state.definitions(Some(namespace)).map_err(|error| errors::internal(&error))?.into_iter();
    let others = stored.filter(|other| other.key.kind.noun == "trigger" && other.key.name != name);
    let others: Vec<Definition> = others.filter_map(|other| Some(decode(other.encoded).ok()?.1)).collect();
    let (mut ways, mut seen) = (VecDeque::from([vec![started.to_owned()]]), BTreeSet::new());
    while let Some(way) = ways.pop_front() {
        let Some(last) = way.last().filter(|last| seen.insert((*last).clone())) else { continue };
        if followed.contains(last) {
            let message = format!("runs start each other without end: {last} -> {}", way.join(" -> "));
            return Ok(Some(
                quorus_engine::Problem::error("spec.after", "trigger-cycle", message)
                    .with_hint("give one of the triggers a `filter` that ends it"),
            ));
        }
        let followers = others.iter().filter(|other| matches!(&other.source, Source::Ends(followed) if followed.contains(last)));
        let version = state.workflow(namespace, last, 0).map_err(|error| errors::internal(&error))?;
        let readable = version.filter(|version| !version.is_damaged());
        let plan = readable.and_then(|version| context.plans.compile(&version.digest, version.workflow).ok());
        let next = followers.filter_map(Definition::workflow).chain(plan.as_deref().map(children).unwrap_or_default());
        ways.extend(next.map(|next| [way.as_slice(), &[next.to_owned()]].concat()));
    }
    Ok(None)
}
