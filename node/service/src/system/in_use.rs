//! Finds what uses a definition that is deleted. A workflow that schedules, triggers or active runs use can't be deleted. Other
//! users are a warning: they may name a definition that does not exist yet, too.
//!
//! Each run whose start was answered before is found. One that starts at this moment can be missed, but keeps the definition
//! that it started with. A listed run may have ended, so it is read again before it prevents the deletion.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorus_language::{
    Problem,
    applying::{Kind, children},
};
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::{caller, definitions::resource};
use quorus_node_request::{
    definitions::{schedule, trigger},
    wire::{RequestContext, errors, errors::reason},
};
use quorus_node_state::system::{DefinitionKey, Draft, StoredDefinition};
use quorus_proto::v1::{self, RunStatus};
use tonic::{Code, Status};

use crate::{
    ServiceContext, list_runs,
    read::fresh::{RunPresence, presence},
};

/// Maximum number of users of the workflow that the error names.
const NAMED_MAX: usize = 5;
/// Maximum number of pages of runs that are read. A page ends after a fixed number of keys, even if
/// no run matches.
const PAGES_MAX: usize = 100;

/// Judges the deletion of one definition, and returns the warnings.
///
/// # Errors
/// WORKFLOW_IN_USE, with some of the schedules, triggers or runs that use a workflow.
pub async fn check(
    context: &ServiceContext,
    request_context: &RequestContext,
    deleted: &DefinitionKey,
) -> Result<Vec<v1::Problem>, Status> {
    context.port.read_barrier().await?;
    let users = users(&context.draft(&[])?, &[deleted])?;
    check_users(context, request_context, deleted, users.get(deleted).map(Vec::as_slice).unwrap_or_default()).await
}

/// For each of these definitions, the definitions in `state` that name it.
pub fn users(state: &Draft<'_>, deleted: &[&DefinitionKey]) -> Result<BTreeMap<DefinitionKey, Vec<DefinitionKey>>, Status> {
    let mut namespaces: BTreeSet<_> = deleted.iter().map(|key| (!key.kind.is_shared).then_some(key.namespace.as_str())).collect();
    if namespaces.contains(&None) {
        namespaces = [None].into();
    }
    let mut users: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for namespace in namespaces {
        for definition in state.definitions(namespace).map_err(|error| errors::internal(&error))? {
            // Most definitions need not be compiled.
            let text = String::from_utf8_lossy(&definition.encoded);
            if deleted.iter().any(|key| text.contains(&key.name)) {
                for used in named_by(&definition).into_iter().filter(|used| deleted.contains(&used) && *used != definition.key) {
                    users.entry(used).or_default().push(definition.key.clone());
                }
            }
        }
    }
    Ok(users)
}

/// The definitions that one of a namespace names.
fn named_by(StoredDefinition { key, encoded }: &StoredDefinition) -> BTreeSet<DefinitionKey> {
    let of = |kind: &'static Kind| {
        move |name: &str| DefinitionKey {
            kind,
            namespace: if kind.is_shared { String::new() } else { key.namespace.clone() },
            name: name.to_owned(),
        }
    };
    let workflow = of(Kind::of::<v1::Workflow>());
    let mut named = BTreeSet::new();
    match key.kind.noun {
        "workflow" => {
            let Some(plan) = v1::Workflow::decode(encoded.clone()).ok().and_then(|workflow| quorus_language::check(&workflow).0) else {
                return named;
            };
            named.extend(children(&plan).into_iter().map(workflow));
            for step in &plan.steps {
                named.extend(step.limits.iter().map(String::as_str).map(of(Kind::of::<v1::Limit>())));
                let secrets = step.kind.task().map(|task| task.secrets.names(None)).unwrap_or_default();
                named.extend(secrets.iter().map(String::as_str).map(of(Kind::of::<v1::Secret>())));
            }
        }
        "schedule" => {
            let Ok((_, schedule)) = schedule::decode(encoded.clone()) else { return named };
            named.insert(workflow(&schedule.run.workflow));
            named.extend(schedule.not_on.iter().map(String::as_str).map(of(Kind::of::<v1::Calendar>())));
        }
        "trigger" => trigger::decode(encoded.clone()).iter().for_each(|(_, trigger)| named.extend(trigger.workflows().map(workflow))),
        "template" => {}
        "slo" => named.extend(
            v1::Slo::decode(encoded.clone()).ok().and_then(|slo| slo.spec).unwrap_or_default().workflows.iter().map(|name| workflow(name)),
        ),
        _ => named.extend(
            v1::Maintenance::decode(encoded.clone())
                .ok()
                .and_then(|one| one.spec)
                .unwrap_or_default()
                .workflows
                .iter()
                .map(|name| workflow(name)),
        ),
    }
    named
}

/// Like [`check`], with the definitions that use the deleted one afterwards.
pub async fn check_users(
    context: &ServiceContext,
    request_context: &RequestContext,
    deleted: &DefinitionKey,
    users: &[DefinitionKey],
) -> Result<Vec<v1::Problem>, Status> {
    if deleted.kind.is_workflow() {
        let starters: Vec<_> = users.iter().filter(|user| matches!(user.kind.noun, "schedule" | "trigger")).collect();
        if !starters.is_empty() {
            let message = format!(
                "{deleted} can't be deleted: it is used by {}. Delete these, too, or let them start another workflow",
                listed(deleted, &starters)
            );
            return Err(errors::with_remedy(&errors::status(Code::FailedPrecondition, reason::WORKFLOW_IN_USE, message)));
        }
        check_runs(context, request_context, &deleted.namespace, &deleted.name).await?;
    }
    let effect = match deleted.kind.noun {
        "workflow" => "a step that starts it fails",
        "limit" => "their steps are no longer limited",
        "calendar" => "they fire on its days, too",
        _ if context.access.is_secure() => "their steps can't use the secret",
        _ => "every step may use the secret",
    };
    let problem = Problem::error(
        "metadata.name",
        "still-used",
        format!("{deleted} is still named by {}", listed(deleted, &users.iter().collect::<Vec<_>>())),
    );
    Ok((!users.is_empty()).then(|| resource::wire(problem.with_hint(format!("without it, {effect}")).as_warning())).into_iter().collect())
}

/// A warning for each workflow that no longer starts the deleted one, but has open runs that may.
pub async fn open_parents(
    context: &ServiceContext,
    request_context: &RequestContext,
    deleted: &DefinitionKey,
    parents: &[DefinitionKey],
) -> Result<Vec<v1::Problem>, Status> {
    let mut warnings = Vec::new();
    for parent in parents {
        match check_runs(context, request_context, &parent.namespace, &parent.name).await {
            Err(status) if status.code() == Code::FailedPrecondition => {
                let problem = Problem::error("metadata.name", "still-used", format!("open runs of {parent} may still start {deleted}"));
                warnings.push(resource::wire(problem.with_hint("without it, that step fails").as_warning()));
            }
            checked => checked?,
        }
    }
    Ok(warnings)
}

/// The definitions that the versions of a namespace's open runs name, each with one such run.
/// `None` if there are too many runs to read, or such a version is damaged.
pub async fn named_by_open_runs(
    context: &ServiceContext,
    request_context: &RequestContext,
    state: &Draft<'_>,
    namespace: &str,
) -> Result<Option<BTreeMap<DefinitionKey, String>>, Status> {
    let mut request = v1::ListRunsRequest {
        namespace: namespace.to_owned(),
        statuses: OPEN.iter().map(|status| *status as i32).collect(),
        page_size: 1_000,
        max_staleness: Some(prost_types::Duration::default()),
        ..v1::ListRunsRequest::default()
    };
    let (mut seen, mut named) = (BTreeSet::<(String, u64)>::new(), BTreeMap::new());
    for _ in 0..PAGES_MAX {
        let page = list_runs(context, request_context, request.clone()).await?;
        for run in page.runs {
            let (version, listed) = ((run.workflow.clone(), run.workflow_version), (run.namespace.as_str(), run.run_id.as_str()));
            if seen.contains(&version) || presence(context, request_context, listed, &run.run_uid).await? != RunPresence::Active {
                continue;
            }
            seen.insert(version);
            let stored = state.workflow(namespace, &run.workflow, run.workflow_version).map_err(|error| errors::internal(&error))?;
            let Some(stored) = stored else { continue };
            if stored.is_damaged() {
                return Ok(None);
            }
            let key = DefinitionKey { kind: Kind::of::<v1::Workflow>(), namespace: stored.namespace, name: stored.name };
            for used in named_by(&StoredDefinition { key, encoded: stored.workflow }) {
                named.insert(used, run.run_id.clone());
            }
        }
        if page.next_page_token.is_empty() {
            return Ok(Some(named));
        }
        request.page_token = page.next_page_token;
    }
    Ok(None)
}

/// Names some users of a definition, as far as the caller may see them.
fn listed(used: &DefinitionKey, users: &[&DefinitionKey]) -> String {
    let may_see = |user: &&&DefinitionKey| {
        caller::serving(|serving| decide(&serving.caller, Permission::Read, Where::Namespace(&user.namespace)).is_ok()) != Some(false)
    };
    let name =
        |user: &&DefinitionKey| if used.kind.is_shared { format!("{user} of namespace {}", user.namespace) } else { user.to_string() };
    let mut names: Vec<String> = users.iter().filter(may_see).take(NAMED_MAX).map(name).collect();
    match users.len() - names.len() {
        0 => {}
        more if names.is_empty() => names.push(quorus_text::plural(more, "definition")),
        more => names.push(format!("and {more} more")),
    }
    names.join(", ")
}

/// Fails with WORKFLOW_IN_USE if a workflow has runs that have not ended.
pub async fn check_runs(context: &ServiceContext, request_context: &RequestContext, namespace: &str, workflow: &str) -> Result<(), Status> {
    let runs = open_runs(context, request_context, namespace, workflow).await?;
    if runs.is_empty() {
        return Ok(());
    }
    let more = if runs.len() > NAMED_MAX { " and others" } else { "" };
    let names: Vec<_> = runs.iter().take(NAMED_MAX).map(|run| format!("`{run}`")).collect();
    let message = format!("workflow `{workflow}` can't be deleted: it is used by runs that have not ended: {}{more}", names.join(", "));
    Err(errors::status(Code::FailedPrecondition, reason::WORKFLOW_IN_USE, message))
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
        max_staleness: Some(prost_types::Duration::default()),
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
