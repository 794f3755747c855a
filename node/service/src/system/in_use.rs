//! Refuses to delete a workflow that schedules, triggers or active runs use.
//!
//! Lists can be slightly out of date, so a run that starts at this moment can be missed. This does
//! no harm, because a run keeps the definition that it started with. A listed run may have ended,
//! so it is read again before it prevents the deletion.

use quorus_node_request::{
    definitions::{schedule, trigger},
    wire::{RequestContext, errors, errors::reason},
};
use quorus_proto::v1::{self, RunStatus};
use tonic::{Code, Status};

use crate::{
    ServiceContext, list_runs,
    read::fresh::{RunPresence, presence},
};

/// Maximum number of users of the workflow that the error names.
const NAMED_MAX: usize = 5;
/// Maximum number of schedules or triggers that are read at a time.
const PAGE: usize = 500;

/// Maximum number of pages of runs that are read. A page ends after a fixed number of keys, even if
/// no run matches.
const PAGES_MAX: usize = 100;

/// Fails if the workflow is in use. The error names some of the schedules, triggers or runs that
/// use it.
pub async fn check(context: &ServiceContext, request_context: &RequestContext, namespace: &str, workflow: &str) -> Result<(), Status> {
    let mut definitions = schedules_and_triggers(context, namespace, workflow)?;
    if !definitions.is_empty() {
        context.port.read_barrier().await?;
        definitions = schedules_and_triggers(context, namespace, workflow)?;
    }
    if !definitions.is_empty() {
        let message = format!("workflow `{workflow}` can't be deleted: it is used by {}", definitions.join(", "));
        return Err(errors::status(Code::FailedPrecondition, reason::WORKFLOW_IN_USE, message));
    }
    let runs = open_runs(context, request_context, namespace, workflow).await?;
    if runs.is_empty() {
        return Ok(());
    }
    let more = if runs.len() > NAMED_MAX { " and others" } else { "" };
    let names: Vec<_> = runs.iter().take(NAMED_MAX).map(|run| format!("`{run}`")).collect();
    let message = format!("workflow `{workflow}` can't be deleted: it is used by runs that have not ended: {}{more}", names.join(", "));
    Err(errors::status(Code::FailedPrecondition, reason::WORKFLOW_IN_USE, message))
}

/// Schedules and triggers that start the workflow, in the form that the error shows. At most
/// [`NAMED_MAX`].
fn schedules_and_triggers(context: &ServiceContext, namespace: &str, workflow: &str) -> Result<Vec<String>, Status> {
    let mut found = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let page = context.system.list_schedules(namespace, after.as_deref(), PAGE).map_err(|error| errors::internal(&error))?;
        for (name, state) in page.schedules {
            let starts = schedule::decode(state.definition).is_ok_and(|(_, definition)| definition.run.workflow == workflow);
            found.extend(starts.then(|| format!("schedule `{name}`")));
        }
        after = page.next;
        if after.is_none() || found.len() > NAMED_MAX {
            break;
        }
    }
    let mut after: Option<String> = None;
    loop {
        let page = context.system.list_triggers(namespace, after.as_deref(), PAGE).map_err(|error| errors::internal(&error))?;
        for (name, state) in page.triggers {
            let starts = trigger::decode(state.definition).is_ok_and(|(_, definition)| definition.workflow() == Some(workflow));
            found.extend(starts.then(|| format!("trigger `{name}`")));
        }
        after = page.next;
        if after.is_none() || found.len() > NAMED_MAX {
            break;
        }
    }
    found.truncate(NAMED_MAX);
    Ok(found)
}

/// Ids of runs of the workflow that have not ended. Stops as soon as there are more than the error
/// names.
async fn open_runs(
    context: &ServiceContext,
    request_context: &RequestContext,
    namespace: &str,
    workflow: &str,
) -> Result<Vec<String>, Status> {
    let mut request = v1::ListRunsRequest {
        namespace: namespace.to_owned(),
        workflow: workflow.to_owned(),
        statuses: OPEN.iter().map(|status| *status as i32).collect(),
        page_size: u32::try_from(NAMED_MAX + 1).unwrap_or(1),
        ..v1::ListRunsRequest::default()
    };
    let mut found = Vec::new();
    for _ in 0..PAGES_MAX {
        let page = list_runs(context, request_context, request.clone()).await?;
        for run in page.runs {
            let listed = (run.namespace.as_str(), run.run_id.as_str());
            if presence(context, request_context, listed, &run.run_uid).await? == RunPresence::Active {
                found.push(run.run_id);
            }
        }
        if found.len() > NAMED_MAX || page.next_page_token.is_empty() {
            return Ok(found);
        }
        request.page_token = page.next_page_token;
    }
    if found.is_empty() { Err(errors::overloaded("runs to look at")) } else { Ok(found) }
}

/// The statuses of runs that have not ended.
const OPEN: [RunStatus; 6] =
    [RunStatus::Running, RunStatus::Failing, RunStatus::Cancelling, RunStatus::Queued, RunStatus::Compensating, RunStatus::NeedsAttention];
