//! Changes group 0: workflows, schedules and triggers on its leader, and pauses and limits from any
//! node.

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_node_request::wire::{RequestContext, errors, from_proto, limits};
use quorus_node_state::{
    codec,
    system::{FlowAnswer, FlowCommand, Source, SystemAnswer, SystemCommand, propose_here},
};
use quorus_proto::{log::ChangeResource, v1};
use quorus_raft::Group;
use tonic::Status;

use crate::ServiceContext;

/// Proposes a command to group 0. `None` if this node does not lead it.
pub async fn propose(
    context: &ServiceContext,
    request_context: &RequestContext,
    group: &Group,
    command: &SystemCommand,
) -> Option<Result<SystemAnswer, Status>> {
    propose_at(context, request_context, group, command, context.clock.now()).await
}

/// Proposes a command to group 0 with a given time in place of the current one. `None` if this node
/// does not lead it.
pub async fn propose_at(
    context: &ServiceContext,
    request_context: &RequestContext,
    group: &Group,
    command: &SystemCommand,
    time: Timestamp,
) -> Option<Result<SystemAnswer, Status>> {
    propose_here(group, command.encode_from(Source::of(request_context, context.node_id), time, context.system.format())).await
}

/// The result of a change of pauses or limits.
pub struct FlowChange {
    /// False if everything already was as requested.
    pub changed: bool,
    /// The revision of group 0 with the change.
    pub revision: u64,
    /// True if one command could not do everything, so that it has to be repeated.
    pub more: bool,
}

/// Changes a pause or a limit. Any node can do this, because the command has the same effect if it
/// is carried out twice.
pub async fn change_flow(context: &ServiceContext, request_context: &RequestContext, command: FlowCommand) -> Result<FlowChange, Status> {
    match context.port.propose_for(request_context, &SystemCommand::Flow(command)).await? {
        SystemAnswer::Flow(FlowAnswer::Changed { changed, revision, more }) => Ok(FlowChange { changed, revision, more }),
        _ => Err(errors::outcome_unknown()),
    }
}

/// Sets a resource that the whole cluster shares, such as a notifier. Deletes it if `resource` is empty. `entry` is
/// the name of its entry. Returns whether anything was changed, and the revision of group 0 after that.
pub async fn change_resource(
    context: &ServiceContext,
    request_context: &RequestContext,
    entry: String,
    resource: Bytes,
    principal: Option<v1::Principal>,
) -> Result<(bool, u64), Status> {
    let principal = Some(codec::principal_to_proto(&from_proto::principal(principal)));
    let command = SystemCommand::ChangeResource(ChangeResource { name: entry, resource, principal });
    match context.port.propose_for(request_context, &command).await? {
        SystemAnswer::Resource(changed) => Ok((changed.changed, changed.revision)),
        _ => Err(errors::outcome_unknown()),
    }
}

/// Builds the error for a definition with mistakes. Warnings are left out.
pub fn refused(problems: &[quorus_language::Problem]) -> Status {
    let violation = |problem: &quorus_language::Problem| {
        let hint = problem.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
        (problem.path.clone(), format!("{}{hint}", problem.message))
    };
    errors::invalid(problems.iter().filter(|problem| !problem.warning).map(violation).collect())
}

/// Fills in the default namespace if none is given, and checks namespace and name.
pub fn named(namespace: &mut String, name: &str) -> Result<(), Status> {
    limits::fill_namespace(namespace);
    errors::must_all(&[(limits::is_name(namespace), "namespace", limits::NAME_RULE), (!name.is_empty(), "name", "is required")])
}

#[cfg(test)]
mod tests {
    use quorus_language::Problem;
    use tonic_types::StatusExt as _;

    use super::*;

    #[test]
    fn every_mistake_of_a_resource_is_listed_or_counted() {
        for count in [30, 3_000] {
            let problems: Vec<_> = (0..count).map(|index| Problem::error(format!("spec.x{index}"), "bad", "is wrong")).collect();
            let status = refused(&problems);
            let listed = status.get_details_bad_request().unwrap().field_violations.len();
            let counted = status.get_details_error_info().unwrap().metadata.get("violations").cloned();
            assert!(listed >= 30, "{listed}");
            assert_eq!(counted, (listed < count).then(|| count.to_string()));
        }
    }
}
