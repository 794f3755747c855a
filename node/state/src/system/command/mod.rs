//! Commands that group 0 applies, and its answers.

pub(super) mod encoding;
pub(super) mod tries;

use bytes::Bytes;
use quorus_engine::{Principal, Timestamp};
use quorus_proto::log;
use quorus_raft::{Index, NodeId};

use super::{ClusterInfo, Commit, FlowAnswer, FlowCommand, HoldChange, MembersChange, TrustChange, audit::Change};
use crate::{archive::Mark, codec::CodecError, formats::Format};

/// A command for group 0.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "commands are few, and are encoded at once")]
pub enum SystemCommand {
    /// Creates a new version of a workflow, unless the latest one has the same digest.
    ApplyWorkflow {
        /// Namespace of the workflow.
        namespace: String,
        /// Name of the workflow.
        name: String,
        /// The definition, as an encoded `v1.Workflow`.
        workflow: Bytes,
        /// SHA-256 of the encoded workflow.
        digest: [u8; 32],
        /// After a new version, the one that was the latest is stored again. Since format 6.
        keep_latest: bool,
        /// The principal who sent the command.
        principal: Principal,
    },
    /// Deletes all versions of a workflow.
    DeleteWorkflow {
        /// Namespace of the workflow.
        namespace: String,
        /// Name of the workflow.
        name: String,
        /// The principal who sent the command.
        principal: Principal,
    },
    /// Registers the cluster at its bootstrap. Only the first registration counts.
    RegisterCluster(ClusterInfo),
    /// Updates the address of a node.
    UpdateNodeAddress {
        /// The node that has moved.
        node: NodeId,
        /// The address where other nodes reach the node.
        address: String,
        /// The incarnation of the node's data folder.
        incarnation: String,
    },
    /// Creates or changes a schedule.
    ApplySchedule(log::ApplySchedule),
    /// Changes the state of a schedule, such as its pause or its firings.
    ChangeSchedule(Box<log::ChangeSchedule>),
    /// Creates or changes a trigger.
    ApplyTrigger(log::ApplyTrigger),
    /// Changes the state of a trigger, such as its pause.
    ChangeTrigger(log::ChangeTrigger),
    /// A command for flow control.
    Flow(FlowCommand),
    /// Sets or deletes the rules for a secret.
    ChangeSecret(log::ChangeSecret),
    /// Activates a newer format of stored data.
    ActivateFormat(Format),
    /// Allows or refuses approvals by people whose identity is not verified. Since format 2.
    SetUnverifiedApprovals {
        /// True to allow approvals without a verified name.
        allow: bool,
        /// The principal who sent the command.
        principal: Principal,
        /// The reason that the principal gave.
        reason: String,
    },
    /// Changes the nodes of the cluster, or where replicas are. Since format 3.
    ChangeMembers(MembersChange),
    /// Holds or releases the cluster. Since format 3.
    ChangeHold(HoldChange),
    /// Changes how connections are protected. Since format 3.
    ChangeTrust(TrustChange),
    /// Begins, changes or ends the backup of the cluster. Since format 3.
    SetBackup(log::SetBackup),
    /// Commits a backup mark: see [`super::Marks`]. Since format 3.
    CommitMark(Mark),
    /// Sets or deletes an entry of the access rules. Since format 3.
    ChangeAccess(log::ChangeAccess),
    /// Sets or deletes a resource that the whole cluster shares. Since format 3.
    ChangeResource(log::ChangeResource),
    /// Records the hashes of the last lines of the nodes' audit logs. Since format 3.
    NoteAuditHashes(Vec<log::AuditHash>),
    /// Sets or deletes an objective, maintenance or an override. Since format 3.
    ChangeObjective(log::ChangeObjective),
    /// Changes several definitions, all or none. Since format 5.
    Commit(Commit),
    /// Turns the strict rules for several teams on or off. Since format 5.
    SetStrictRules(log::SetStrictRules),
    /// Sets or deletes a template. Since format 5.
    ChangeTemplate(log::ChangeTemplate),
}

/// The answer of group 0 to a command.
#[derive(Clone, Debug, PartialEq)]
pub enum SystemAnswer {
    /// Answer to any command whose call had a later try applied. Nothing has changed.
    LateTry,
    /// Answer to `ApplyWorkflow`.
    WorkflowApplied(WorkflowApplied),
    /// Answer to `DeleteWorkflow`.
    WorkflowDeleted {
        /// False if there was no such workflow.
        existed: bool,
        /// The log index of the change.
        revision: Index,
    },
    /// Answer to `RegisterCluster`.
    ClusterRegistered {
        /// The id of the registered cluster. It differs from the one in the command if another
        /// cluster was registered first.
        cluster_id: String,
        /// True if this command registered the cluster.
        changed: bool,
    },
    /// Answer to `UpdateNodeAddress`.
    NodeAddress(AddressVerdict),
    /// Answer to `ApplySchedule` and `ChangeSchedule`.
    Schedule(Box<log::ScheduleChanged>),
    /// Answer to `ApplyTrigger` and `ChangeTrigger`.
    Trigger(Box<log::TriggerChanged>),
    /// The answer to the command `Flow`.
    Flow(FlowAnswer),
    /// Answer to `ChangeSecret`.
    Secret(log::SecretChanged),
    /// Answer to `ChangeAccess`.
    Access(log::AccessChanged),
    /// Answer to `ChangeObjective`.
    Objective(log::ObjectiveChanged),
    /// Answer to `ChangeResource` and `ChangeTemplate`.
    Resource(log::ResourceChanged),
    /// Answer to `ActivateFormat`, `SetUnverifiedApprovals`, `SetStrictRules`, `SetBackup`, `CommitMark`, `ChangeHold`,
    /// `ChangeTrust`, `NoteAuditHashes`, and most of `ChangeMembers`.
    ClusterChanged {
        /// False if the setting already had this value.
        changed: bool,
    },
    /// Answer to `Commit`.
    Committed {
        /// The answer to each change. `None` if nothing was changed, because the judged state is out of date.
        answers: Option<Vec<SystemAnswer>>,
        /// The log index of the commit.
        revision: Index,
    },
    /// Answer to `ChangeMembers` with a new node.
    NodeAdded {
        /// The number of the node that was added.
        node: NodeId,
        /// False if the node had been added before.
        changed: bool,
    },
}

/// The version of a workflow that is in force after `ApplyWorkflow`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkflowApplied {
    /// The number of the workflow's version.
    pub version: u64,
    /// False if the latest version already had the same content.
    pub changed: bool,
    /// The log index of the change that created the version.
    pub revision: Index,
    /// When the version was created.
    pub applied_at: Timestamp,
    /// Who created the version.
    pub applied_by: Principal,
}

/// The answer to a node that reports its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressVerdict {
    /// The new address of the node was recorded.
    Updated,
    /// The address of the node was already recorded.
    Unchanged,
    /// No node with this id is registered.
    UnknownNode,
    /// The node was registered with another data folder. With this one, it must not take part under
    /// its id.
    OtherIncarnation,
}

/// The call that a command comes from.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Source {
    /// Who made the call.
    pub origin: Option<log::Origin>,
    /// `None` for what a node does by itself.
    pub call_try: Option<log::CallTry>,
}

impl SystemCommand {
    /// Encodes the command as a log record while `format` is active. If the command exists only
    /// since a newer format, the record names that format, so that programs that can't read it
    /// stop.
    pub fn encode(&self, time: Timestamp, format: Format) -> Bytes {
        self.encode_from(Source::default(), time, format)
    }

    /// Encodes the command like [`Self::encode`], with its try, and with its origin if the change is kept for audits.
    pub fn encode_from(&self, source: Source, time: Timestamp, format: Format) -> Bytes {
        let format = format.max(self.since());
        let origin = source.origin.filter(|_| matches!(self, Self::Commit(_)) || Change::of(self).is_some());
        encoding::encode_system_command(self, Source { origin, ..source }, time, format)
    }

    /// The oldest format that has the command.
    fn since(&self) -> Format {
        match self {
            Self::ActivateFormat(format) => *format,
            Self::RegisterCluster(cluster) => cluster.format,
            Self::SetUnverifiedApprovals { .. } => Format::V2,
            Self::ChangeMembers(MembersChange::SetRegionDrained { .. }) => Format::V6,
            Self::ChangeMembers(_)
            | Self::SetBackup(_)
            | Self::CommitMark(_)
            | Self::ChangeHold(_)
            | Self::ChangeTrust(_)
            | Self::ChangeAccess(_)
            | Self::ChangeObjective(_)
            | Self::ChangeResource(_)
            | Self::NoteAuditHashes(_) => Format::V3,
            Self::Commit(_) | Self::SetStrictRules(_) | Self::ChangeTemplate(_) => Format::V5,
            _ => Format::V1,
        }
    }

    /// Decodes a record. Returns the command, and when it was proposed.
    ///
    /// # Errors
    /// If the record is damaged, or was written by a newer version.
    pub fn decode(record: Bytes) -> Result<(Timestamp, Self), CodecError> {
        Self::decode_with_source(record).map(|(time, _, command)| (time, command))
    }

    /// Decodes a record like [`Self::decode`]. Also returns the source of the command.
    pub(crate) fn decode_with_source(record: Bytes) -> Result<(Timestamp, Source, Self), CodecError> {
        encoding::decode_system_command(record)
    }
}

impl SystemAnswer {
    /// True if the command has changed something.
    pub fn has_changed(&self) -> bool {
        super::audit::has_changed(self)
    }

    /// The log index of the change of a definition. 0 if the answer has none.
    pub fn revision(&self) -> Index {
        match self {
            Self::WorkflowApplied(WorkflowApplied { revision, .. })
            | Self::WorkflowDeleted { revision, .. }
            | Self::Flow(FlowAnswer::Changed { revision, .. })
            | Self::Secret(log::SecretChanged { revision, .. })
            | Self::Access(log::AccessChanged { revision, .. })
            | Self::Objective(log::ObjectiveChanged { revision, .. })
            | Self::Resource(log::ResourceChanged { revision, .. })
            | Self::Committed { revision, .. } => *revision,
            _ => 0,
        }
    }

    /// Encodes the answer to a command.
    pub fn encode(&self) -> Bytes {
        encoding::encode_system_answer(self)
    }

    /// Decodes an answer.
    ///
    /// # Errors
    /// If the bytes are not an encoded answer.
    pub fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        encoding::decode_system_answer(bytes)
    }
}
