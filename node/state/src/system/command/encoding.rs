//! Converts the commands to group 0, and its answers.

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::Timestamp;
use quorus_proto::log::{self, node_address_updated::Verdict, system_answer::Answer, system_record::Command};

use crate::{
    codec::{CodecError, decode, decode_named, digest_from_proto, encode_named, principal_from_proto, principal_to_proto},
    formats::Format,
    system::{
        AddressVerdict, Commit, Source, SystemAnswer, SystemCommand, WorkflowApplied,
        backup::hold,
        cluster::{
            encoding::{cluster_from_proto, cluster_to_proto},
            members,
        },
        flow::{answer_from_proto, answer_to_proto, command_from_proto, command_to_proto},
        trust,
    },
};

/// Encodes a command as a record of group 0's log. `time` is when the command was proposed.
pub(in crate::system) fn encode_system_command(
    command: &SystemCommand,
    Source { origin, call_try }: Source,
    time: Timestamp,
    format: Format,
) -> Bytes {
    encode_named(&log::SystemRecord { time_ms: time.0, command: Some(system_command_to_proto(command)), origin, call_try }, format)
}

fn system_command_to_proto(command: &SystemCommand) -> Command {
    match command {
        SystemCommand::ApplyWorkflow { namespace, name, workflow, digest, principal, keep_latest } => {
            Command::ApplyWorkflow(log::ApplyWorkflow {
                keep_latest: *keep_latest,
                namespace: namespace.clone(),
                name: name.clone(),
                workflow: workflow.clone(),
                digest: Bytes::copy_from_slice(digest),
                principal: Some(principal_to_proto(principal)),
            })
        }
        SystemCommand::DeleteWorkflow { namespace, name, principal } => Command::DeleteWorkflow(log::DeleteWorkflow {
            namespace: namespace.clone(),
            name: name.clone(),
            principal: Some(principal_to_proto(principal)),
        }),
        SystemCommand::RegisterCluster(cluster) => {
            Command::RegisterCluster(log::RegisterCluster { cluster: Some(cluster_to_proto(cluster)) })
        }
        SystemCommand::UpdateNodeAddress { node, address, incarnation } => Command::UpdateNodeAddress(log::UpdateNodeAddress {
            node_id: *node,
            address: address.clone(),
            incarnation: incarnation.clone(),
        }),
        SystemCommand::ApplySchedule(command) => Command::ApplySchedule(command.clone()),
        SystemCommand::ChangeSchedule(command) => Command::ChangeSchedule((**command).clone()),
        SystemCommand::ApplyTrigger(command) => Command::ApplyTrigger(command.clone()),
        SystemCommand::ChangeTrigger(command) => Command::ChangeTrigger(command.clone()),
        SystemCommand::Flow(command) => Command::Flow(command_to_proto(command)),
        SystemCommand::ChangeSecret(command) => Command::ChangeSecret(command.clone()),
        SystemCommand::ActivateFormat(format) => Command::ActivateFormat(log::ActivateFormat { format: format.number() }),
        SystemCommand::SetUnverifiedApprovals { allow, principal, reason } => {
            Command::SetUnverifiedApprovals(log::SetUnverifiedApprovals {
                allow: *allow,
                principal: Some(principal_to_proto(principal)),
                reason: reason.clone(),
            })
        }
        SystemCommand::ChangeMembers(change) => Command::ChangeMembers(members::change_to_proto(change)),
        SystemCommand::ChangeHold(change) => Command::ChangeHold(hold::change_to_proto(change)),
        SystemCommand::ChangeTrust(change) => Command::ChangeTrust(trust::change_to_proto(change)),
        SystemCommand::SetBackup(command) => Command::SetBackup(command.clone()),
        SystemCommand::CommitMark(mark) => Command::CommitMark(log::CommitMark { mark: *mark }),
        SystemCommand::ChangeAccess(command) => Command::ChangeAccess(command.clone()),
        SystemCommand::ChangeResource(command) => Command::ChangeResource(command.clone()),
        SystemCommand::NoteAuditHashes(hashes) => Command::NoteAuditHashes(log::NoteAuditHashes { hashes: hashes.clone() }),
        SystemCommand::ChangeObjective(command) => Command::ChangeObjective(command.clone()),
        SystemCommand::SetStrictRules(command) => Command::SetStrictRules(command.clone()),
        SystemCommand::ChangeTemplate(command) => Command::ChangeTemplate(command.clone()),
        SystemCommand::Commit(Commit { judged_at, namespaces, changes, sets }) => {
            let change = |command| log::SystemRecord { command: Some(system_command_to_proto(command)), ..log::SystemRecord::default() };
            Command::Commit(log::Commit {
                judged_at: *judged_at,
                namespaces: namespaces.clone(),
                changes: changes.iter().map(change).collect(),
                sets: sets.clone(),
            })
        }
    }
}

/// Decodes a record of group 0's log. Returns the time when the command was proposed, its source, and the command.
pub(in crate::system) fn decode_system_command(record: Bytes) -> Result<(Timestamp, Source, SystemCommand), CodecError> {
    let proto: log::SystemRecord = decode_named("system record", record)?;
    Ok((Timestamp(proto.time_ms), Source { origin: proto.origin, call_try: proto.call_try }, system_command_from_proto(proto.command)?))
}

fn system_command_from_proto(command: Option<Command>) -> Result<SystemCommand, CodecError> {
    Ok(match command.ok_or(CodecError::UnknownKind { what: "system record" })? {
        Command::ApplyWorkflow(command) => SystemCommand::ApplyWorkflow {
            namespace: command.namespace,
            name: command.name,
            keep_latest: command.keep_latest,
            workflow: command.workflow,
            digest: digest_from_proto(&command.digest)?,
            principal: command.principal.map(principal_from_proto).unwrap_or_default(),
        },
        Command::DeleteWorkflow(command) => SystemCommand::DeleteWorkflow {
            namespace: command.namespace,
            name: command.name,
            principal: command.principal.map(principal_from_proto).unwrap_or_default(),
        },
        Command::RegisterCluster(command) => SystemCommand::RegisterCluster(cluster_from_proto(
            command.cluster.ok_or(CodecError::Missing { what: "command RegisterCluster", field: "cluster" })?,
        )),
        Command::UpdateNodeAddress(command) => {
            SystemCommand::UpdateNodeAddress { node: command.node_id, address: command.address, incarnation: command.incarnation }
        }
        Command::ApplySchedule(command) => SystemCommand::ApplySchedule(command),
        Command::ChangeSchedule(command) => {
            command.change.as_ref().ok_or(CodecError::UnknownKind { what: "change of a schedule" })?;
            SystemCommand::ChangeSchedule(command.into())
        }
        Command::ApplyTrigger(command) => SystemCommand::ApplyTrigger(command),
        Command::ChangeTrigger(command) => {
            command.change.as_ref().ok_or(CodecError::UnknownKind { what: "change of a trigger" })?;
            SystemCommand::ChangeTrigger(command)
        }
        Command::Flow(command) => SystemCommand::Flow(command_from_proto(command)?),
        Command::ChangeSecret(command) => SystemCommand::ChangeSecret(command),
        Command::ActivateFormat(command) => SystemCommand::ActivateFormat(Format::from_number(command.format)),
        Command::SetUnverifiedApprovals(command) => SystemCommand::SetUnverifiedApprovals {
            allow: command.allow,
            principal: command.principal.map(principal_from_proto).unwrap_or_default(),
            reason: command.reason,
        },
        Command::ChangeMembers(command) => SystemCommand::ChangeMembers(members::change_from_proto(command)?),
        Command::ChangeHold(command) => SystemCommand::ChangeHold(hold::change_from_proto(command)?),
        Command::ChangeTrust(command) => SystemCommand::ChangeTrust(trust::change_from_proto(command)?),
        Command::SetBackup(command) => SystemCommand::SetBackup(command),
        Command::CommitMark(command) => SystemCommand::CommitMark(command.mark),
        Command::ChangeAccess(command) => SystemCommand::ChangeAccess(command),
        Command::ChangeResource(command) => SystemCommand::ChangeResource(command),
        Command::NoteAuditHashes(command) => SystemCommand::NoteAuditHashes(command.hashes),
        Command::ChangeObjective(command) => SystemCommand::ChangeObjective(command),
        Command::SetStrictRules(command) => SystemCommand::SetStrictRules(command),
        Command::ChangeTemplate(command) => SystemCommand::ChangeTemplate(command),
        Command::Commit(log::Commit { judged_at, namespaces, changes, sets }) => {
            let changes = changes.into_iter().map(|change| system_command_from_proto(change.command)).collect::<Result<_, _>>()?;
            SystemCommand::Commit(Commit { judged_at, namespaces, changes, sets })
        }
    })
}

/// Encodes an answer of group 0.
pub(in crate::system) fn encode_system_answer(answer: &SystemAnswer) -> Bytes {
    system_answer_to_proto(answer).encode_to_vec().into()
}

fn system_answer_to_proto(answer: &SystemAnswer) -> log::SystemAnswer {
    let answer = match answer {
        SystemAnswer::LateTry => Answer::LateTry(log::LateTry {}),
        SystemAnswer::Committed { answers, revision } => Answer::Committed(log::Committed {
            stale: answers.is_none(),
            answers: answers.iter().flatten().map(system_answer_to_proto).collect(),
            revision: *revision,
        }),
        SystemAnswer::WorkflowApplied(applied) => Answer::WorkflowApplied(log::WorkflowApplied {
            version: applied.version,
            changed: applied.changed,
            revision: applied.revision,
            applied_at_ms: applied.applied_at.0,
            applied_by: Some(principal_to_proto(&applied.applied_by)),
        }),
        SystemAnswer::WorkflowDeleted { existed, revision } => {
            Answer::WorkflowDeleted(log::WorkflowDeleted { existed: *existed, revision: *revision })
        }
        SystemAnswer::ClusterRegistered { cluster_id, changed } => {
            Answer::ClusterRegistered(log::ClusterRegistered { cluster_id: cluster_id.clone(), changed: *changed })
        }
        SystemAnswer::NodeAddress(verdict) => {
            let verdict = match verdict {
                AddressVerdict::Updated => Verdict::Updated,
                AddressVerdict::Unchanged => Verdict::Unchanged,
                AddressVerdict::UnknownNode => Verdict::UnknownNode,
                AddressVerdict::OtherIncarnation => Verdict::OtherIncarnation,
            };
            Answer::NodeAddressUpdated(log::NodeAddressUpdated { verdict: verdict.into() })
        }
        SystemAnswer::Schedule(changed) => Answer::ScheduleChanged((**changed).clone()),
        SystemAnswer::Trigger(changed) => Answer::TriggerChanged((**changed).clone()),
        SystemAnswer::Flow(answer) => Answer::Flow(answer_to_proto(answer)),
        SystemAnswer::Secret(changed) => Answer::SecretChanged(*changed),
        SystemAnswer::Access(changed) => Answer::AccessChanged(*changed),
        SystemAnswer::Objective(changed) => Answer::ObjectiveChanged(*changed),
        SystemAnswer::Resource(changed) => Answer::ResourceChanged(*changed),
        SystemAnswer::ClusterChanged { changed } => Answer::ClusterChanged(log::ClusterChanged { changed: *changed, node_id: 0 }),
        SystemAnswer::NodeAdded { node, changed } => Answer::ClusterChanged(log::ClusterChanged { changed: *changed, node_id: *node }),
    };
    log::SystemAnswer { answer: Some(answer) }
}

/// Decodes an answer of group 0.
pub(in crate::system) fn decode_system_answer(bytes: Bytes) -> Result<SystemAnswer, CodecError> {
    system_answer_from_proto(decode("system answer", bytes)?)
}

fn system_answer_from_proto(proto: log::SystemAnswer) -> Result<SystemAnswer, CodecError> {
    Ok(match proto.answer.ok_or(CodecError::UnknownKind { what: "system answer" })? {
        Answer::LateTry(_) => SystemAnswer::LateTry,
        Answer::Committed(log::Committed { stale, answers, revision }) => {
            let answers = answers.into_iter().map(system_answer_from_proto).collect::<Result<_, _>>()?;
            SystemAnswer::Committed { answers: (!stale).then_some(answers), revision }
        }
        Answer::WorkflowApplied(answer) => SystemAnswer::WorkflowApplied(WorkflowApplied {
            version: answer.version,
            changed: answer.changed,
            revision: answer.revision,
            applied_at: Timestamp(answer.applied_at_ms),
            applied_by: answer.applied_by.map(principal_from_proto).unwrap_or_default(),
        }),
        Answer::WorkflowDeleted(answer) => SystemAnswer::WorkflowDeleted { existed: answer.existed, revision: answer.revision },
        Answer::ClusterRegistered(answer) => SystemAnswer::ClusterRegistered { cluster_id: answer.cluster_id, changed: answer.changed },
        Answer::ScheduleChanged(changed) => SystemAnswer::Schedule(changed.into()),
        Answer::TriggerChanged(changed) => SystemAnswer::Trigger(changed.into()),
        Answer::Flow(answer) => SystemAnswer::Flow(answer_from_proto(answer)?),
        Answer::SecretChanged(changed) => SystemAnswer::Secret(changed),
        Answer::AccessChanged(changed) => SystemAnswer::Access(changed),
        Answer::ObjectiveChanged(changed) => SystemAnswer::Objective(changed),
        Answer::ResourceChanged(changed) => SystemAnswer::Resource(changed),
        Answer::ClusterChanged(log::ClusterChanged { changed, node_id: 0 }) => SystemAnswer::ClusterChanged { changed },
        Answer::ClusterChanged(log::ClusterChanged { changed, node_id: node }) => SystemAnswer::NodeAdded { node, changed },
        Answer::NodeAddressUpdated(answer) => SystemAnswer::NodeAddress(match Verdict::try_from(answer.verdict) {
            Ok(Verdict::Updated) => AddressVerdict::Updated,
            Ok(Verdict::Unchanged) => AddressVerdict::Unchanged,
            Ok(Verdict::UnknownNode) => AddressVerdict::UnknownNode,
            Ok(Verdict::OtherIncarnation) => AddressVerdict::OtherIncarnation,
            Ok(Verdict::Unspecified) | Err(_) => {
                return Err(CodecError::UnknownValue { what: "verdict", value: answer.verdict });
            }
        }),
    })
}
