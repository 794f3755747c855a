//! The service for commits: definitions of any kinds that are applied and deleted together, or not at all (ADR 0113).
//!
//! - `part` checks one definition as the service of its kind does, and makes its command.
//! - `set` decides which set owns a definition, and `pruning` what is deleted.
//! - `judgement` applies the commands to a draft of group 0, and judges each definition in the result.
//!
//! Invariant: a plan and the real commit have the same judgement. Group 0 takes the commit only if the judged state is still
//! the current one.

mod judgement;
mod part;
mod pruning;
mod set;

use std::sync::Arc;

use futures::FutureExt as _;
use quorus_node_automation::schedules::replace::settle;
use quorus_node_request::{
    audit,
    caller::Caller,
    wire::{RequestContext, errors, errors::reason::PERMISSION_DENIED, limits::MESSAGE_BYTES_MAX},
};
use quorus_node_service::{
    LeaderCall, ServiceContext,
    system::{change::propose_at, policies},
};
use quorus_node_state::system::{ScheduleKey, SystemAnswer, SystemCommand};
use quorus_proto::v1::{self, definition_service_client::DefinitionServiceClient, definition_service_server::DefinitionService};
use quorus_raft::Group;
use tonic::{Code, Request, Response, Status};

use self::judgement::{Judgement, Purpose};
use crate::{Reply, services::Api};

/// How often a commit is judged while other changes of its namespaces come first. Then the client has to ask again.
const JUDGEMENTS_MAX: usize = 10;

#[quorus_macros::service]
impl DefinitionService for Api {
    async fn apply_definitions(&self, request: Request<v1::ApplyDefinitionsRequest>) -> Reply<v1::ApplyDefinitionsResponse> {
        let request_context = RequestContext::of(&request);
        let message = request.into_inner();
        let _permit = self.context.admission.change()?;
        let group = self.context.system_group()?;
        let here = || apply_here(&self.context, &request_context, &group, &message).boxed();
        let there = |channel, request| async move {
            DefinitionServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).apply_definitions(request).await
        };
        LeaderCall::new(&self.context, &request_context, &message).with_permit().of_group(&group, here, there).await
    }

    async fn plan_definitions(&self, request: Request<v1::PlanDefinitionsRequest>) -> Reply<v1::PlanDefinitionsResponse> {
        let request_context = RequestContext::of(&request);
        let caller = request.extensions().get::<Arc<Caller>>().cloned();
        let v1::PlanDefinitionsRequest { commit, principal, deletions_only } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let purpose = if deletions_only { Purpose::Deletions } else { Purpose::Plan };
        let judged =
            Judgement::of(&self.context, &request_context, &commit.unwrap_or_default(), principal.as_ref(), purpose).boxed().await?;
        let (changes, warnings) = judged.shown(request_context.size_limit()?);
        // Clients apply nothing after such a plan, so no later call would be refused and written.
        let is_denied = changes.iter().filter_map(|change| change.refusal.as_ref()).any(|refusal| refusal.reason == PERMISSION_DENIED);
        if let Some(caller) = caller.filter(|_| is_denied) {
            let refusal = errors::status(Code::PermissionDenied, PERMISSION_DENIED, String::new());
            audit::write_denial(&self.context.audit, "/quorus.v1.DefinitionService/PlanDefinitions", &caller, &refusal);
        }
        Ok(Response::new(v1::PlanDefinitionsResponse { changes, warnings }))
    }
}

/// `None` if this node does not lead group 0.
async fn apply_here(
    context: &Arc<ServiceContext>,
    request_context: &RequestContext,
    group: &Group,
    message: &v1::ApplyDefinitionsRequest,
) -> Option<Result<v1::ApplyDefinitionsResponse, Status>> {
    let commit = message.commit.clone().unwrap_or_default();
    // The search for open runs has to ask other nodes, which a forwarded request would not do.
    let mut own = request_context.clone();
    (own.forwarded, own.relayed) = (false, false);
    let request_context = &own;
    let tried = async {
        for _ in 0..JUDGEMENTS_MAX {
            if !group.leadership().borrow().here {
                return Ok(None);
            }
            let mut judged = Judgement::of(context, request_context, &commit, message.principal.as_ref(), Purpose::Apply).await?;
            judged.refusal(commit.max_deletions)?;
            let mut revision = judged.commit.judged_at;
            // Group 0 must see a repeated call even without a change, to refuse its earlier tries.
            if !judged.commit.changes.is_empty() || !judged.commit.sets.is_empty() || request_context.tries.current().is_repeated() {
                match propose(context, request_context, group, &mut judged).await.transpose()? {
                    None => return Ok(None),
                    Some(SystemAnswer::Committed { answers: None, .. }) => continue,
                    Some(answer) => revision = answer.revision(),
                }
            }
            if judged.concerns_leaders(context) {
                judged.warnings.extend(policies::confirm(context, request_context, revision).await?);
            }
            judged.try_issuers(context).await;
            let (changes, warnings) = judged.shown(request_context.size_limit()?);
            return Ok(Some(v1::ApplyDefinitionsResponse { changes, warnings, revision }));
        }
        Err(errors::overloaded("changes of these definitions at once"))
    };
    tried.await.transpose()
}

/// Lets the schedules that are replaced decide about their times so far, and proposes the commit.
async fn propose(
    context: &Arc<ServiceContext>,
    request_context: &RequestContext,
    group: &Group,
    judged: &mut Judgement,
) -> Option<Result<SystemAnswer, Status>> {
    let time = context.clock.now();
    for change in &judged.commit.changes {
        if let SystemCommand::ApplySchedule(schedule) = change
            && let Err(status) = settle(context, group, &ScheduleKey::new(&schedule.namespace, &schedule.name), &schedule.digest).await?
        {
            return Some(Err(status));
        }
    }
    propose_at(context, request_context, group, &SystemCommand::Commit(std::mem::take(&mut judged.commit)), time).await
}
