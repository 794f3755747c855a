//! Finds the versions of workflows that runs are started with.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorus_engine::{ChildVersion, Payload, Plan, PlannedKind};
use quorus_node_request::wire::errors;
use quorus_node_state::system::WorkflowVersion;
use tonic::{Code, Status};

use crate::{ServiceContext, change::schemas};

/// How long a start waits until this node has the revision of definitions that the request names.
const REVISION_WITHIN: Duration = Duration::from_secs(5);

/// Waits until this node's replica of group 0 has at least this revision.
pub(crate) async fn await_revision(context: &ServiceContext, min_revision: u64) -> Result<(), Status> {
    let mut view = context.system.subscribe();
    let is_there = view.borrow().revision >= min_revision;
    if !is_there {
        let _permit = context.admission.waiting()?;
        let new_enough = view.wait_for(|view| view.revision >= min_revision);
        if !matches!(tokio::time::timeout(REVISION_WITHIN, new_enough).await, Ok(Ok(_))) {
            return Err(errors::no_leader(0));
        }
    }
    Ok(())
}

/// Returns a version of a workflow (0 for the latest) that accepts the input, and the input with its defaults. If this
/// node's version refuses the input, the check is repeated with definitions that are certainly up to date.
pub(crate) async fn version_taking(
    context: &ServiceContext,
    (namespace, name): (&str, &str),
    number: u64,
    input: Option<&Payload>,
) -> Result<(WorkflowVersion, Arc<Plan>, Payload), Status> {
    let look = async || {
        let version = version_of(context, namespace, name, number).await?;
        let plan = context.plans.compile(&version.digest, version.workflow.clone()).map_err(|error| errors::internal(&error))?;
        schemas::check_input(&plan, input).map(|input| (version, plan, input))
    };
    match look().await {
        Err(status) if status.code() == Code::InvalidArgument => {
            context.port.read_barrier().await?;
            look().await
        }
        found => found,
    }
}

/// Returns a version of a workflow (0 for the latest). If this node's replica of group 0 doesn't
/// have it, the search is repeated after a read barrier.
pub async fn version_of(context: &ServiceContext, namespace: &str, name: &str, version: u64) -> Result<WorkflowVersion, Status> {
    let group = context.system_group()?;
    let find = || context.system.workflow(namespace, name, version).map_err(|error| errors::internal(&error));
    if let Some(found) = find()? {
        return Ok(found);
    }
    group.read_barrier().await.map_err(|_| errors::no_leader(0))?;
    find()?.ok_or_else(|| errors::workflow_not_found(namespace, name, version))
}

/// The current versions of the workflows that a plan's steps start. A workflow that does not exist
/// yet is left out, and looked up when its step begins.
pub(crate) fn pinned(context: &ServiceContext, plan: &Plan) -> Result<BTreeMap<String, u64>, Status> {
    let mut pinned = BTreeMap::new();
    for step in &plan.steps {
        if let PlannedKind::Workflow(child) = &step.kind
            && child.version == ChildVersion::Pinned
            && let Some(found) = context.system.workflow(&plan.namespace, &child.name, 0).map_err(|error| errors::internal(&error))?
        {
            pinned.insert(child.name.clone(), found.version);
        }
    }
    Ok(pinned)
}
