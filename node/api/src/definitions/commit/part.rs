//! One definition of a commit: the permission for it, its checks and its command.

use std::sync::Arc;

use quorus_engine::Principal;
use quorus_node_access::{Needs, Where, decide, needs_of};
use quorus_node_request::{
    caller::{self, Serving},
    wire::{errors, from_proto},
};
use quorus_node_service::{
    ServiceContext,
    system::{change::named, policies},
};
use quorus_node_state::{
    codec::principal_to_proto,
    system::{DefinitionKey, Draft, SystemCommand},
};
use quorus_proto::{
    log::{self, change_schedule, change_trigger},
    v1::{self, any_definition::Definition as Typed},
};
use tonic::Status;

use crate::definitions::{
    kind::{HasMetadata, Key, Kind},
    schedule_service, template_service, trigger_service,
    workflow_service::{self, DefinitionSource},
};

/// Decides whether the caller may call the method with this verb for a definition, such as `Apply`.
pub(super) fn permitted(key: &DefinitionKey, verb: &str) -> Result<(), Status> {
    let decided = caller::serving(|serving| match needs_of(&key.kind.method_name(verb)) {
        Some(Needs::Permission(permission, _)) if !key.kind.is_shared => {
            decide(&serving.caller, permission, Where::Namespace(&key.namespace))
        }
        Some(Needs::Permission(permission, _)) if !permission.is_of_cluster() => decide(&serving.caller, permission, Where::Any),
        Some(Needs::Permission(permission, _)) => decide(&serving.caller, permission, Where::All),
        _ => Err(Status::unimplemented("there is no such method")),
    });
    decided.unwrap_or(Ok(()))
}

/// The caller, with the roles in the namespace of a definition.
pub(super) fn principal(key: &DefinitionKey, claimed: Option<&v1::Principal>) -> Principal {
    let converted = || from_proto::principal(claimed.cloned());
    let serving =
        caller::serving(|serving| Serving { caller: serving.caller.clone(), namespace: key.namespace.clone(), ..Serving::default() });
    serving.map_or_else(converted, |serving| Arc::new(serving).call(converted))
}

/// A definition whose fields are valid.
pub(super) enum Checked {
    Workflow(Box<workflow_service::Checked>, Principal),
    /// A workflow with templates or defaults. The plans of many would not fit into memory, so it is planned again.
    Expanding(Box<v1::Workflow>, Principal),
    Schedule(Box<schedule_service::Checked>),
    Trigger(Box<trigger_service::Checked>),
    Template(Box<v1::StepTemplate>),
    /// The other kinds don't depend on other definitions. These are the warnings.
    Alone(Vec<v1::Problem>),
}

impl Checked {
    /// Checks a definition by itself. Also returns the command that stores it.
    pub(super) async fn of(
        context: &ServiceContext,
        key: &DefinitionKey,
        definition: Typed,
        principal: Principal,
    ) -> Result<(Self, SystemCommand), Status> {
        match definition {
            Typed::Workflow(workflow) => {
                let checked = planned(workflow.into())?;
                let command = checked.command(principal.clone());
                if checked.workflow.spec.as_ref().is_some_and(|spec| !spec.templates.is_empty() || spec.defaults.is_some()) {
                    return Ok((Self::Expanding(checked.workflow.into(), principal), command));
                }
                Ok((Self::Workflow(checked.into(), principal), command))
            }
            Typed::Schedule(schedule) => {
                let checked = schedule_service::Checked::of(context, schedule, principal_to_proto(&principal)).await?;
                let command = SystemCommand::ApplySchedule(checked.apply.clone());
                Ok((Self::Schedule(checked.into()), command))
            }
            Typed::Trigger(trigger) => {
                let checked = trigger_service::Checked::of(context, trigger, principal_to_proto(&principal)).await?;
                let command = SystemCommand::ApplyTrigger(checked.apply.clone());
                Ok((Self::Trigger(checked.into()), command))
            }
            Typed::Template(mut template) => {
                template.metadata().namespace.clone_from(&key.namespace);
                Ok((Self::Template(template.clone().into()), alone(context, key, template, &principal).await?.1))
            }
            Typed::Slo(definition) => alone(context, key, definition, &principal).await,
            Typed::Maintenance(definition) => alone(context, key, definition, &principal).await,
            Typed::Limit(definition) => alone(context, key, definition, &principal).await,
            Typed::Secret(definition) => alone(context, key, definition, &principal).await,
            Typed::Access(definition) => alone(context, key, definition, &principal).await,
            Typed::Notifier(definition) => alone(context, key, definition, &principal).await,
            Typed::Calendar(definition) => alone(context, key, definition, &principal).await,
            Typed::Policy(definition) => alone(context, key, definition, &principal).await,
        }
    }

    /// Judges the definition in the state after the commit. Returns the warnings.
    pub(super) fn judge(self, context: &ServiceContext, after: &Draft<'_>, is_plan: bool) -> Result<Vec<v1::Problem>, Status> {
        match self {
            Self::Workflow(checked, caller) => {
                let of_policies =
                    policies::judge_workflow(context, &after.resources.policies, (&checked.workflow, &checked.plan), &caller, is_plan)?;
                let of_cluster = checked.warnings_in(context, after);
                Ok([checked.warnings, of_cluster, of_policies].concat())
            }
            Self::Expanding(workflow, caller) => Self::Workflow(planned(workflow)?.into(), caller).judge(context, after, is_plan),
            Self::Schedule(mut checked) => checked.judge(context, after),
            Self::Trigger(checked) => checked.judge(context, after),
            Self::Template(template) => template_service::judge(&template, after),
            Self::Alone(warnings) => Ok(warnings),
        }
    }
}

fn planned(workflow: Box<v1::Workflow>) -> Result<workflow_service::Checked, Status> {
    let checked = workflow_service::check(Some(DefinitionSource::Message(workflow)), &quorus_language::Library::default());
    checked.map_err(|problems| errors::invalid_workflow(&problems))
}

async fn alone<K: Kind>(
    context: &ServiceContext,
    key: &DefinitionKey,
    mut definition: K,
    principal: &Principal,
) -> Result<(Checked, SystemCommand), Status> {
    definition.check(context)?;
    if !key.kind.is_shared {
        named(&mut definition.metadata().namespace, &key.name)?;
    }
    Ok((Checked::Alone(definition.warnings(context)), K::command(&plain(key), Some(definition), principal)?))
}

pub(super) fn plain(key: &DefinitionKey) -> Key {
    Key { namespace: key.namespace.clone(), name: key.name.clone() }
}

/// The command that deletes a definition.
pub(super) fn deletion(key: &DefinitionKey, principal: Principal) -> Result<SystemCommand, Status> {
    let (Key { namespace, name }, stored) = (plain(key), Some(principal_to_proto(&principal)));
    match key.kind.noun {
        "workflow" => Ok(SystemCommand::DeleteWorkflow { namespace, name, principal }),
        "schedule" => {
            let change = Some(change_schedule::Change::Delete(log::DeleteSchedule {}));
            Ok(SystemCommand::ChangeSchedule(log::ChangeSchedule { namespace, name, principal: stored, change }.into()))
        }
        "trigger" => {
            let change = Some(change_trigger::Change::Delete(log::DeleteTrigger {}));
            Ok(SystemCommand::ChangeTrigger(log::ChangeTrigger { namespace, name, principal: stored, change }))
        }
        "template" => v1::StepTemplate::command(&plain(key), None, &principal),
        "slo" => v1::Slo::command(&plain(key), None, &principal),
        "maintenance" => v1::Maintenance::command(&plain(key), None, &principal),
        "limit" => v1::Limit::command(&plain(key), None, &principal),
        "secret" => v1::Secret::command(&plain(key), None, &principal),
        "access" => v1::Access::command(&plain(key), None, &principal),
        "notifier" => v1::Notifier::command(&plain(key), None, &principal),
        "calendar" => v1::Calendar::command(&plain(key), None, &principal),
        "policy" => v1::Policy::command(&plain(key), None, &principal),
        other => Err(Status::unimplemented(format!("a commit can't delete a {other}"))),
    }
}
