//! The service for workflows: apply, read, list, delete, plan. Changes go to the leader of group 0;
//! everything else is answered from this node's replica of group 0.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::{PlannedStep, RunInfo};
use quorus_language::Library;
use quorus_node_request::{
    definitions::resource,
    labels, origin,
    wire::{MESSAGE_BYTES_MAX, RequestContext, SizeLimit, errors, from_proto, limits, to_proto},
};
use quorus_node_service::{
    LeaderCall, ServiceContext,
    change::schemas,
    system::{
        change, in_use, policies, recursion, vouching,
        workflow_pause::{PausedWorkflow, pause_workflow, resume_workflow},
    },
};
use quorus_node_service::{quotas, system::STRICT_RULES};
use quorus_node_state::{
    limits::{LimitRules, LimitTarget, hosts_by_step},
    system::{DefinitionKey, Draft, SystemAnswer, SystemCommand, WorkflowVersion},
};
use quorus_proto::v1::{self, Workflow, workflow_service_client::WorkflowServiceClient, workflow_service_server::WorkflowService};
use quorus_raft::Group;
use tonic::{Request, Response, Status, transport::Channel};

use crate::{
    Api, Reply,
    flow::queue_service::{switched, switched_whole},
};

/// Counting of parked runs stops at this number.
const PARKED_COUNTED: usize = 10_000;

fn client(channel: Channel) -> WorkflowServiceClient<Channel> {
    WorkflowServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// A valid definition with its plan and warnings.
pub(super) struct Checked {
    pub(super) workflow: Workflow,
    pub(super) plan: Arc<quorus_engine::Plan>,
    pub(super) warnings: Vec<v1::Problem>,
}

impl Checked {
    /// The command that stores the workflow.
    pub(super) fn command(&self, principal: quorus_engine::Principal) -> SystemCommand {
        self.command_with(principal, false)
    }

    fn command_with(&self, principal: quorus_engine::Principal, keep_latest: bool) -> SystemCommand {
        let ((workflow, digest), (namespace, name)) = (quorus_language::canonical(&self.workflow), names(Some(&self.workflow)));
        SystemCommand::ApplyWorkflow { namespace, name, workflow, digest, principal, keep_latest }
    }

    /// The warnings that depend on the cluster, and on the other definitions in `state`.
    pub(super) fn warnings_in(&self, context: &ServiceContext, state: &Draft<'_>) -> Vec<v1::Problem> {
        let mut warnings: Vec<_> = vouching::warning(context, &self.plan).into_iter().collect();
        warnings.extend(recursion::warnings(context, state, &self.plan));
        warnings.extend(labels::warnings(&self.plan.labels));
        let limits: BTreeSet<_> = self.plan.steps.iter().flat_map(|step| &step.limits).collect();
        for name in limits.iter().filter(|name| !state.flow.limits.contains_key(**name)) {
            let message = format!("there is no limit `{name}`, so nothing limits the steps of workflow {} that name it", self.plan.name);
            let problem = quorus_language::Problem::error("spec.steps", "unknown-limit", message);
            warnings.push(resource::wire(
                problem.with_hint("apply a `Limit` with this name; `quorus limits list` shows those that exist").as_warning(),
            ));
        }
        for limit in limits.into_iter().filter_map(|name| Some(&state.flow.limits.get(name)?.limit)) {
            let message = match limit.refusal(&self.plan.namespace, state.flow.strict_rules) {
                Some(why) => format!("{why}, so the steps of workflow {} that name it fail", self.plan.name),
                None if limit.namespaces.is_empty() && context.access.is_secure() => {
                    format!("limit `{}` names no `namespaces`, so the steps that name it fail after {STRICT_RULES}", limit.name)
                }
                None => continue,
            };
            let hint = format!("a cluster-operator can add `{}` to the `namespaces` of the limit", self.plan.namespace);
            warnings.push(resource::wire(
                quorus_language::Problem::error("spec.steps", "limit-namespaces", message).with_hint(hint).as_warning(),
            ));
        }
        warnings
    }
}

#[quorus_macros::service]
impl WorkflowService for Api {
    async fn apply_workflow(&self, request: Request<v1::ApplyWorkflowRequest>) -> Reply<v1::ApplyWorkflowResponse> {
        let request_context = RequestContext::of(&request);
        let size_limit = request_context.size_limit()?;
        let mut message = request.into_inner();
        let _permit = self.context.admission.change()?;
        let definition = message.definition.clone().map(|definition| match definition {
            v1::apply_workflow_request::Definition::Workflow(workflow) => DefinitionSource::Message(workflow.into()),
            v1::apply_workflow_request::Definition::Source(source) => DefinitionSource::Text(source),
        });
        let checked = check_with_templates(&self.context, definition, &message.namespace).await?;
        let mut checked = checked.map_err(|problems| errors::invalid_workflow(&problems))?;
        // The leader must not look for templates again: it may have others by then, and would not know the caller. An older
        // leader would ignore the namespace of the request.
        if !message.namespace.is_empty() || checked.workflow.spec.as_ref().is_some_and(|spec| !spec.templates.is_empty()) {
            message.definition = Some(v1::apply_workflow_request::Definition::Workflow(checked.workflow.clone()));
        }
        // If the definition is sent as text, the audit log can't read its namespace and name from the
        // message.
        let (namespace, name) = names(Some(&checked.workflow));
        origin::is_about(&namespace, &name);
        let of_cluster = checked.warnings_in(&self.context, &self.context.draft(&[])?);
        checked.warnings.extend(of_cluster);
        quotas::check_command(&self.context, &namespace, &checked.command(quorus_engine::Principal::default()))?;
        let group = self.context.system_group()?;
        let answer = |mut answer: v1::ApplyWorkflowResponse| {
            answer.workflow.iter_mut().for_each(|version| size_limit.half().version(version));
            size_limit.half().problems(&mut answer.warnings);
            Response::new(answer)
        };
        if message.dry_run {
            return self.would_apply(&group, checked, from_proto::principal(message.principal)).await.map(answer);
        }
        let here = || self.apply_workflow_here(&request_context, &group, &checked, &message);
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).apply_workflow(request).await })
            .await
            .map(|response| answer(response.into_inner()))
    }

    async fn get_workflow(&self, request: Request<v1::GetWorkflowRequest>) -> Reply<v1::GetWorkflowResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::GetWorkflowRequest { mut namespace, name, version: number } = request.into_inner();
        limits::check_namespace(&mut namespace)?;
        let _permit = self.context.admission.read()?;
        let find = || self.context.system.workflow(&namespace, &name, number).map_err(|error| errors::internal(&error));
        let mut found = find()?;
        // This node's replica of group 0 may be behind. So "latest" and "not found" need a read
        // barrier.
        if number == 0 || found.is_none() {
            self.context.system_group()?.read_barrier().await.map_err(|_| errors::no_leader(0))?;
            found = find()?;
        }
        let found = found.ok_or_else(|| errors::workflow_not_found(&namespace, &name, number))?;
        let mut shown = version(&found)?;
        show_parked(&self.context, &mut shown)?;
        size_limit.version(&mut shown);
        Ok(Response::new(v1::GetWorkflowResponse { workflow: Some(shown) }))
    }

    async fn list_workflows(&self, request: Request<v1::ListWorkflowsRequest>) -> Reply<v1::ListWorkflowsResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListWorkflowsRequest { mut namespace, page_size, page_token } = request.into_inner();
        limits::check_namespace(&mut namespace)?;
        let _permit = self.context.admission.read()?;
        let after = Some(page_token.as_str()).filter(|token| !token.is_empty());
        let page = self
            .context
            .system
            .list_workflows(&namespace, after, limits::page_size(page_size))
            .map_err(|error| errors::internal(&error))?;
        let mut workflows = page.workflows.iter().map(version).collect::<Result<Vec<_>, _>>()?;
        workflows.iter_mut().for_each(|shown| show_pause(&self.context, shown));
        let next =
            if size_limit.versions(&mut workflows) { workflows.last().map(|last| names(last.workflow.as_ref()).1) } else { page.next };
        Ok(Response::new(v1::ListWorkflowsResponse { workflows, next_page_token: next.unwrap_or_default() }))
    }

    async fn list_workflow_versions(&self, request: Request<v1::ListWorkflowVersionsRequest>) -> Reply<v1::ListWorkflowVersionsResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListWorkflowVersionsRequest { mut namespace, name, page_size, page_token } = request.into_inner();
        limits::check_namespace(&mut namespace)?;
        let _permit = self.context.admission.read()?;
        let before = match page_token.as_str() {
            "" => 0,
            token => token.parse().map_err(|_| errors::invalid_field("page_token", "is not one that a list returned"))?,
        };
        let limit = limits::page_size(page_size);
        let find = || self.context.system.list_versions(&namespace, &name, before, limit).map_err(|error| errors::internal(&error));
        let mut page = find()?;
        if page.versions.is_empty() && before == 0 {
            self.context.system_group()?.read_barrier().await.map_err(|_| errors::no_leader(0))?;
            page = find()?;
            if page.versions.is_empty() {
                return Err(errors::workflow_not_found(&namespace, &name, 0));
            }
        }
        let mut versions = page.versions.iter().map(version).collect::<Result<Vec<_>, _>>()?;
        let next = if size_limit.versions(&mut versions) { versions.last().map(|last| last.version) } else { page.next };
        let next_page_token = next.map(|version| version.to_string()).unwrap_or_default();
        Ok(Response::new(v1::ListWorkflowVersionsResponse { versions, next_page_token }))
    }

    async fn delete_workflow(&self, request: Request<v1::DeleteWorkflowRequest>) -> Reply<v1::DeleteWorkflowResponse> {
        let request_context = RequestContext::of(&request);
        let mut message = request.into_inner();
        limits::check_namespace(&mut message.namespace)?;
        let _permit = self.context.admission.change()?;
        let group = self.context.system_group()?;
        let deleted = DefinitionKey {
            kind: quorus_language::applying::Kind::of::<Workflow>(),
            namespace: message.namespace.clone(),
            name: message.name.clone(),
        };
        let warnings =
            if request_context.forwarded { Vec::new() } else { in_use::check(&self.context, &request_context, &deleted).await? };
        let here = || self.delete_workflow_here(&request_context, &group, &message);
        // A repeated deletion would find nothing to delete. So it is not repeated after an unknown
        // outcome, and the caller gets that error.
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .at_most_once()
            .of_group(&group, here, |channel, request| async move { client(channel).delete_workflow(request).await })
            .await
            .map(|answer| answer.map(|answer| v1::DeleteWorkflowResponse { warnings, ..answer }))
    }

    async fn pause_workflow(&self, request: Request<v1::PauseWorkflowRequest>) -> Reply<v1::PauseWorkflowResponse> {
        let request_context = RequestContext::of(&request);
        let v1::PauseWorkflowRequest { namespace, name, reason, principal } = request.into_inner();
        let principal = from_proto::principal(principal);
        let paused = pause_workflow(&self.context, &request_context, (namespace, name), principal, reason).await?;
        let PausedWorkflow { changed, revision, unconfirmed_shards } = paused;
        Ok(Response::new(v1::PauseWorkflowResponse { changed, revision, unconfirmed_shards }))
    }

    async fn resume_workflow(&self, request: Request<v1::ResumeWorkflowRequest>) -> Reply<v1::ResumeWorkflowResponse> {
        let request_context = RequestContext::of(&request);
        let v1::ResumeWorkflowRequest { namespace, name, principal } = request.into_inner();
        let changed = resume_workflow(&self.context, &request_context, (namespace, name), from_proto::principal(principal)).await?;
        Ok(Response::new(v1::ResumeWorkflowResponse { changed }))
    }

    async fn plan_workflow(&self, request: Request<v1::PlanWorkflowRequest>) -> Reply<v1::PlanWorkflowResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let _permit = self.context.admission.read()?;
        let message = request.into_inner();
        let definition = message.definition.map(|definition| match definition {
            v1::plan_workflow_request::Definition::Workflow(workflow) => DefinitionSource::Message(workflow.into()),
            v1::plan_workflow_request::Definition::Source(source) => DefinitionSource::Text(source),
        });
        let Checked { workflow, plan, warnings } = match check_with_templates(&self.context, definition, &message.namespace).await? {
            Ok(checked) => checked,
            Err(mut problems) => {
                size_limit.problems(&mut problems);
                return Ok(Response::new(v1::PlanWorkflowResponse { problems, ..v1::PlanWorkflowResponse::default() }));
            }
        };
        if let Some(input) = message.input {
            schemas::check_input(&plan, Some(&from_proto::payload(input)))?;
        }
        let (rules, hosts) =
            (self.context.dispatcher.rules(), hosts_by_step(&quorus_language::to_json_value(&quorus_language::expanded(&workflow))));
        let (namespace, name) = names(Some(&workflow));
        let run = RunInfo { namespace, workflow: name, labels: plan.labels.clone(), ..RunInfo::default() };
        let step = |step| v1::PlannedStep {
            limits: with_matching(rules.foreseen(step, &hosts), &rules, step, &run),
            ..quorus_language::planned_step(&plan, step)
        };
        let mut answer = v1::PlanWorkflowResponse {
            problems: warnings,
            critical_path: plan.critical_path().iter().map(ToString::to_string).collect(),
            ..v1::PlanWorkflowResponse::default()
        };
        size_limit.half().problems(&mut answer.problems);
        let mut steps: Vec<_> = plan.steps.iter().map(step).collect();
        answer.steps_left_out = size_limit.beside(&answer).cut(&mut steps);
        answer.steps = steps;
        Ok(Response::new(answer))
    }
}

impl Api {
    async fn apply_workflow_here(
        &self,
        request_context: &RequestContext,
        group: &Group,
        checked: &Checked,
        message: &v1::ApplyWorkflowRequest,
    ) -> Option<Result<v1::ApplyWorkflowResponse, Status>> {
        let (_, digest) = quorus_language::canonical(&checked.workflow);
        let principal = from_proto::principal(message.principal.clone());
        // Only the leader judges, so that each verdict is counted once. A new leader may not have applied all policies yet.
        if !group.leadership().borrow().here {
            return None;
        }
        group.read_barrier().await.ok()?;
        match self.reused_version(checked, message, digest) {
            Ok(None) => {}
            reused => return reused.transpose(),
        }
        let of_policies = match policies::judge_workflow(
            &self.context,
            &self.context.system.policies(),
            (&checked.workflow, &checked.plan),
            &principal,
            false,
        ) {
            Ok(warnings) => warnings,
            Err(denial) => return Some(Err(denial)),
        };
        let command = checked.command_with(principal, message.keep_latest);
        let answer = match change::propose(&self.context, request_context, group, &command).await? {
            Ok(SystemAnswer::WorkflowApplied(applied)) => applied,
            Ok(_) => return Some(Err(errors::outcome_unknown())),
            Err(status) => return Some(Err(status)),
        };
        let workflow = v1::WorkflowVersion {
            workflow: Some(checked.workflow.clone()),
            version: answer.version,
            digest: data_encoding::HEXLOWER.encode(&digest),
            applied_at: Some(to_proto::time(answer.applied_at)),
            applied_by: Some(to_proto::principal(&answer.applied_by)),
            ..v1::WorkflowVersion::default()
        };
        let warnings = [checked.warnings.clone(), of_policies].concat();
        Some(Ok(v1::ApplyWorkflowResponse { workflow: Some(workflow), changed: answer.changed, revision: answer.revision, warnings }))
    }

    /// The answer with the newest version that has this digest, if the request asks for that.
    fn reused_version(
        &self,
        checked: &Checked,
        message: &v1::ApplyWorkflowRequest,
        digest: [u8; 32],
    ) -> Result<Option<v1::ApplyWorkflowResponse>, Status> {
        const PAGE: usize = 100;
        let (namespace, name) = names(Some(&checked.workflow));
        let mut before = message.reuse_version.then_some(0);
        while let Some(number) = before {
            let page = self.context.system.list_versions(&namespace, &name, number, PAGE).map_err(|error| errors::internal(&error))?;
            if let Some(known) = page.versions.iter().find(|known| known.digest == digest) {
                let (workflow, warnings) = (Some(version(known)?), checked.warnings.clone());
                return Ok(Some(v1::ApplyWorkflowResponse { workflow, changed: false, revision: known.revision, warnings }));
            }
            before = page.next;
        }
        Ok(None)
    }

    async fn would_apply(
        &self,
        group: &Group,
        mut checked: Checked,
        caller: quorus_engine::Principal,
    ) -> Result<v1::ApplyWorkflowResponse, Status> {
        group.read_barrier().await.map_err(|_| errors::no_leader(0))?;
        checked.warnings.extend(policies::judge_workflow(
            &self.context,
            &self.context.system.policies(),
            (&checked.workflow, &checked.plan),
            &caller,
            true,
        )?);
        let (_, digest) = quorus_language::canonical(&checked.workflow);
        let (namespace, name) = names(Some(&checked.workflow));
        let latest = self.context.system.workflow(&namespace, &name, 0).map_err(|error| errors::internal(&error))?;
        let changed = latest.as_ref().is_none_or(|latest| latest.digest != digest);
        let workflow = v1::WorkflowVersion {
            version: latest.map_or(0, |latest| latest.version) + u64::from(changed),
            workflow: Some(checked.workflow),
            digest: data_encoding::HEXLOWER.encode(&digest),
            ..v1::WorkflowVersion::default()
        };
        Ok(v1::ApplyWorkflowResponse {
            workflow: Some(workflow),
            changed,
            revision: self.context.system.revision(),
            warnings: checked.warnings,
        })
    }

    async fn delete_workflow_here(
        &self,
        request_context: &RequestContext,
        group: &Group,
        message: &v1::DeleteWorkflowRequest,
    ) -> Option<Result<v1::DeleteWorkflowResponse, Status>> {
        let principal = from_proto::principal(message.principal.clone());
        let command = SystemCommand::DeleteWorkflow { namespace: message.namespace.clone(), name: message.name.clone(), principal };
        Some(match change::propose(&self.context, request_context, group, &command).await? {
            Ok(SystemAnswer::WorkflowDeleted { existed: true, revision }) => {
                Ok(v1::DeleteWorkflowResponse { revision, warnings: Vec::new() })
            }
            Ok(SystemAnswer::WorkflowDeleted { .. }) => Err(errors::workflow_not_found(&message.namespace, &message.name, 0)),
            Ok(_) => Err(errors::outcome_unknown()),
            Err(status) => Err(status),
        })
    }
}

/// A definition, as a message or as text.
pub(super) enum DefinitionSource {
    Message(Box<Workflow>),
    Text(v1::Source),
}

/// Like [`check`], with the latest templates of the cluster. A definition that names no namespace gets this one.
async fn check_with_templates(
    context: &ServiceContext,
    definition: Option<DefinitionSource>,
    namespace: &str,
) -> Result<Result<Checked, Vec<v1::Problem>>, Status> {
    let mut library = Library::new(namespace);
    let workflow = match &definition {
        Some(DefinitionSource::Message(workflow)) => Some(Workflow::clone(workflow)),
        Some(DefinitionSource::Text(source)) if source.text.contains("use") => quorus_language::read(&source.text, &source.name).workflow,
        _ => None,
    };
    if let Some(mut workflow) = workflow
        && !library.complete(&mut workflow).is_empty()
    {
        context.port.read_barrier().await?;
        super::template_service::complete(&mut library, &context.draft(&[])?, &mut workflow)?;
    }
    let mut checked = match check(definition, &library) {
        // The default namespace is not written, so that the digest is the same with and without it.
        Ok(checked) if !["", quorus_language::DEFAULT_NAMESPACE].contains(&namespace) => checked,
        other => return Ok(other),
    };
    let metadata = checked.workflow.metadata.get_or_insert_default();
    if !metadata.namespace.is_empty() {
        return Ok(Ok(checked));
    }
    namespace.clone_into(&mut metadata.namespace);
    // The warnings of a text have its lines.
    let Checked { workflow, warnings, .. } = checked;
    Ok(check(Some(DefinitionSource::Message(workflow.into())), &library).map(|placed| Checked { warnings, ..placed }))
}

/// Checks a definition. If it is invalid, returns all errors and warnings.
pub(super) fn check(definition: Option<DefinitionSource>, library: &Library) -> Result<Checked, Vec<v1::Problem>> {
    match definition {
        None => Err(vec![v1::Problem {
            path: "definition".to_owned(),
            code: "missing".to_owned(),
            message: "neither `workflow` nor `source` is set".to_owned(),
            ..v1::Problem::default()
        }]),
        Some(DefinitionSource::Text(source)) => match library.load(&source.text, &source.name) {
            Ok(loaded) => Ok(Checked {
                workflow: loaded.workflow,
                plan: loaded.plan,
                warnings: loaded.warnings.iter().map(v1::Problem::from).collect(),
            }),
            Err(diagnostics) => Err(diagnostics.iter().map(v1::Problem::from).collect()),
        },
        Some(DefinitionSource::Message(mut workflow)) => {
            library.complete(&mut workflow);
            let (plan, problems) = quorus_language::check_new(&workflow);
            let warnings = problems.into_iter().map(resource::wire).collect();
            match plan {
                Some(plan) => Ok(Checked { workflow: *workflow, plan: plan.into(), warnings }),
                None => Err(warnings),
            }
        }
    }
}

/// Converts a stored version of a workflow to the message for clients.
fn version(stored: &WorkflowVersion) -> Result<v1::WorkflowVersion, Status> {
    let workflow = Workflow::decode(Bytes::clone(&stored.workflow)).map_err(|error| errors::internal(&error))?;
    Ok(v1::WorkflowVersion {
        workflow: Some(workflow),
        version: stored.version,
        digest: data_encoding::HEXLOWER.encode(&stored.digest),
        applied_at: (!stored.is_damaged()).then(|| to_proto::time(stored.applied_at)),
        applied_by: Some(to_proto::principal(&stored.applied_by)),
        reason: stored.reason.clone(),
        ..v1::WorkflowVersion::default()
    })
}

/// The namespace and the name of a definition. Without a namespace, the default one.
fn names(workflow: Option<&Workflow>) -> (String, String) {
    let metadata = workflow.and_then(|workflow| workflow.metadata.clone()).unwrap_or_default();
    let namespace = if metadata.namespace.is_empty() { quorus_language::DEFAULT_NAMESPACE.to_owned() } else { metadata.namespace };
    (namespace, metadata.name)
}

/// Adds to the names of a step's limits those whose `match` selects the step in this run.
fn with_matching(mut names: Vec<String>, rules: &LimitRules, step: &PlannedStep, run: &RunInfo) -> Vec<String> {
    let Some(task) = step.kind.task() else { return names };
    let has_match = |name: &String| rules.get(name).is_some_and(|limit| matches!(limit.target, LimitTarget::Match(_)));
    names.extend(rules.refs(step, task, run, None).iter().map(|counted| counted.limit.clone()).filter(has_match));
    names.sort();
    names.dedup();
    names
}

/// Adds to a workflow version who paused the workflow, if it is paused.
fn show_pause(context: &ServiceContext, shown: &mut v1::WorkflowVersion) {
    let (namespace, name) = names(shown.workflow.as_ref());
    shown.paused = context.system.flow().paused_workflow(&namespace, &name).map(switched);
}

/// Adds to a workflow version who paused the workflow, and how many runs are parked.
fn show_parked(context: &ServiceContext, shown: &mut v1::WorkflowVersion) -> Result<(), Status> {
    let (namespace, name) = names(shown.workflow.as_ref());
    shown.paused = context.system.flow().paused_workflow(&namespace, &name).map(switched_whole);
    let parked = context.system.parked_runs(&namespace, &name, PARKED_COUNTED).map_err(|error| errors::internal(&error))?;
    shown.parked_runs = u32::try_from(parked).unwrap_or(u32::MAX);
    Ok(())
}
