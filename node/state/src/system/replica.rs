//! The state machine of group 0. It decides about each command when it applies it. All replicas
//! have to decide alike, so the rules never change.

use std::sync::Arc;

use bytes::Bytes;
use quorus_engine::{Principal, Timestamp};
use quorus_node_base::crash_point;
use quorus_proto::log::Origin;
use quorus_raft::{ApplyError, Entry, Index, NodeId, StateMachine, disk::Batch};

use super::{
    AddressVerdict, ClusterInfo, Commit, HoldChange, MembersChange, ScheduleKey, Switch, SystemAnswer, SystemCommand, SystemStore,
    TrustChange, WorkflowApplied, WorkflowVersion, access, audit,
    audit::Change,
    backup, cluster,
    cluster::{encoding, members::Changed},
    command::tries,
    commit, flow, objectives,
    overlay::{Gaps, Overlay},
    replicas_wanted, resource, revision, schedule, secret, trigger, workflow,
    workflow::WorkflowName,
};
use crate::{formats::Format, store::StoreError};

/// Applies the commands of group 0.
pub struct SystemReplica {
    store: SystemStore,
    /// Changes that are in the batch, but not yet published to readers.
    pending: Pending,
    gaps: Gaps,
}

/// What the commands of one apply call have changed.
#[derive(Default)]
pub(super) struct Pending {
    cluster: Option<Arc<ClusterInfo>>,
    revision: Index,
    /// The schedules that clients have changed. Decisions of the leader about firings don't count.
    schedules: Vec<ScheduleKey>,
    calendars: bool,
    pub(super) secrets: bool,
    access: bool,
    objectives: bool,
    /// True if a trigger was applied or deleted.
    triggers: bool,
    pub(super) resources: bool,
    backup: bool,
    pub(super) flow: flow::Changes,
}

/// The log index and the time of a command.
#[derive(Clone, Copy)]
pub(super) struct AppliedAt {
    pub(super) index: Index,
    pub(super) time: Timestamp,
    /// The format that is active when the command is applied.
    pub(super) format: Format,
}

impl SystemReplica {
    /// Creates the state machine for the state that `store` reads.
    pub fn new(store: SystemStore) -> Self {
        Self { store, pending: Pending::default(), gaps: Gaps::default() }
    }
}

impl SystemStore {
    /// The cluster of a restored state, in a format that is served. Adds to the batch what its activation changes.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn activate_restored(&self, time: Timestamp, batch: &mut Batch) -> Result<Option<Arc<ClusterInfo>>, StoreError> {
        let (mut gaps, mut pending) = (Gaps::default(), Pending::default());
        let mut overlay = Overlay::with_gaps(self.disk(), &mut gaps);
        let at = AppliedAt { index: self.revision(), time, format: self.format() };
        activate_format(&mut overlay, at, Format::OLDEST_SERVED, &mut pending)?;
        overlay.write(batch);
        Ok(pending.cluster.or_else(|| self.cluster()))
    }
}

impl StateMachine for SystemReplica {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        crash_point::stalled();
        let mut overlay = Overlay::with_gaps(self.store.disk(), &mut self.gaps);
        let mut pending = Pending::default();
        let mut answers = Vec::with_capacity(entries.len());
        let mut format = self.store.format();
        for entry in entries {
            let (time, source, command) = SystemCommand::decode_with_source(entry.record.clone()).map_err(|error| {
                self.store.note_newer_format(&error);
                ApplyError::with_source(format!("group 0: record {} can't be applied", entry.index), error)
            })?;
            let at = AppliedAt { index: entry.index, time, format };
            let answer = if source.call_try.map_or(Ok(true), |tried| tries::admit(&mut overlay, tried))? {
                carry_out(&self.store, &mut overlay, at, source.origin.as_ref(), command, &mut pending)?
            } else {
                SystemAnswer::LateTry
            };
            format = pending.cluster.as_ref().map_or(format, |cluster| cluster.format);
            answers.push(answer.encode());
            pending.revision = entry.index;
        }
        if !entries.is_empty() {
            overlay.put(revision::key(super::SYSTEM_GROUP), revision::encode(pending.revision));
        }
        overlay.write(batch);
        self.store.workflow_cache().before_change();
        self.pending = pending;
        Ok(answers)
    }

    fn applied(&mut self, _index: Index) {
        let Pending { cluster, revision, schedules, calendars, secrets, access, objectives, triggers, resources, backup, flow } =
            std::mem::take(&mut self.pending);
        self.store.workflow_cache().after_change();
        self.store.publish_flow(flow);
        if backup {
            self.store.publish_backup();
        }
        if secrets {
            self.store.publish_secrets();
        }
        if access {
            self.store.publish_access();
        }
        if triggers {
            self.store.publish_triggers();
        }
        if objectives {
            self.store.publish_objectives();
        }
        if resources {
            self.store.publish_resources();
        }
        self.store.publish(cluster, revision);
        if calendars {
            self.store.calendars_changed();
        } else {
            schedules.into_iter().for_each(|key| self.store.schedules_changed(Some(key)));
        }
    }

    fn restored(&mut self) -> Result<(), ApplyError> {
        (self.pending, self.gaps) = (Pending::default(), Gaps::default());
        Ok(self.store.reload()?)
    }
}

/// Applies one command, and keeps its change for audits.
pub(super) fn carry_out(
    store: &SystemStore,
    overlay: &mut Overlay<'_>,
    at: AppliedAt,
    origin: Option<&Origin>,
    command: SystemCommand,
    pending: &mut Pending,
) -> Result<SystemAnswer, StoreError> {
    let change = Change::of(&command).map(|change| change.with_details(&command, overlay, at)).transpose()?;
    let answer = match command {
        SystemCommand::Commit(commit) => {
            let Commit { judged_at, namespaces, changes, sets } = commit;
            if at.format < Format::V5 || commit::has_changes_after(overlay, &namespaces, judged_at)? {
                return Ok(SystemAnswer::Committed { answers: None, revision: at.index });
            }
            let answers =
                changes.into_iter().map(|change| carry_out(store, overlay, at, origin, change, pending)).collect::<Result<_, _>>()?;
            commit::put_sets(overlay, at, &namespaces, sets);
            SystemAnswer::Committed { answers: Some(answers), revision: at.index }
        }
        SystemCommand::SetStrictRules(command) => set_strict_rules(overlay, at, command.strict, pending)?,
        SystemCommand::ApplyWorkflow { namespace, name, workflow, digest, principal, keep_latest } => {
            let reason = origin.filter(|_| at.format >= Format::V4).map_or("", |origin| origin.reason.as_str());
            let kept = if keep_latest { workflow::get(&*overlay, &namespace, &name, 0)? } else { None };
            let applied = apply_workflow(overlay, at, (&namespace, &name), workflow, digest, principal, reason)?;
            if let Some(kept) = kept {
                let reason =
                    format!("the same as version {}, because version {} is only for starts that name it", kept.version, applied.version);
                apply_workflow(overlay, at, (&namespace, &name), kept.workflow, kept.digest, kept.applied_by, &reason)?;
            }
            SystemAnswer::WorkflowApplied(applied)
        }
        SystemCommand::DeleteWorkflow { namespace, name, principal: _ } => {
            let existed = delete_workflow(overlay, &namespace, &name)?;
            if existed {
                flow::end_pause(overlay, &namespace, &name, &mut pending.flow)?;
            }
            SystemAnswer::WorkflowDeleted { existed, revision: at.index }
        }
        SystemCommand::RegisterCluster(wanted) => register_cluster(overlay, wanted, pending)?,
        SystemCommand::UpdateNodeAddress { node, address, incarnation } => {
            SystemAnswer::NodeAddress(update_address(overlay, node, address, &incarnation, pending)?)
        }
        SystemCommand::ApplySchedule(command) => {
            pending.schedules.push(ScheduleKey { namespace: command.namespace.clone(), name: command.name.clone() });
            SystemAnswer::Schedule(schedule::apply(overlay, at, command)?.into())
        }
        SystemCommand::ChangeSchedule(command) => {
            if !schedule::is_decision(&command) {
                pending.schedules.push(ScheduleKey { namespace: command.namespace.clone(), name: command.name.clone() });
            }
            SystemAnswer::Schedule(schedule::change(overlay, at, *command)?.into())
        }
        SystemCommand::ApplyTrigger(command) => {
            pending.triggers = true;
            SystemAnswer::Trigger(trigger::apply(overlay, at, command)?.into())
        }
        SystemCommand::ChangeTrigger(command) => {
            let changed = trigger::change(overlay, at, command)?;
            pending.triggers |= changed.state.is_none();
            SystemAnswer::Trigger(changed.into())
        }
        SystemCommand::ChangeTemplate(command) => SystemAnswer::Resource(super::template::change(overlay, at, command)?),
        SystemCommand::Flow(command) => SystemAnswer::Flow(flow::apply(overlay, at.index, at.time, at.format, command, &mut pending.flow)?),
        SystemCommand::ChangeSecret(command) => {
            let changed = secret::change(overlay, at, command)?;
            pending.secrets |= changed.changed;
            SystemAnswer::Secret(changed)
        }
        SystemCommand::ChangeAccess(command) => {
            let changed = access::change(overlay, at, command)?;
            pending.access |= changed.changed;
            SystemAnswer::Access(changed)
        }
        SystemCommand::ChangeObjective(command) => {
            let changed = objectives::change(overlay, at, command)?;
            pending.objectives |= changed.changed;
            SystemAnswer::Objective(changed)
        }
        SystemCommand::ChangeResource(command) => {
            let is_about_calendar = resource::is_about_calendar(&command);
            let changed = resource::change(overlay, at, command)?;
            pending.resources |= changed.changed;
            pending.calendars |= changed.changed && is_about_calendar;
            SystemAnswer::Resource(changed)
        }
        SystemCommand::ActivateFormat(wanted) => activate_format(overlay, at, wanted, pending)?,
        SystemCommand::SetUnverifiedApprovals { allow, principal, reason } => {
            let switch = Switch { since: at.time, by: principal, reason };
            set_unverified_approvals(overlay, at, allow, switch, pending)?
        }
        SystemCommand::ChangeMembers(change) => change_members(overlay, at, change, pending)?,
        SystemCommand::ChangeHold(change) => change_hold(overlay, at, change, pending)?,
        SystemCommand::ChangeTrust(change) => change_trust(overlay, at, change, pending)?,
        SystemCommand::SetBackup(command) => {
            let changed = backup::set(overlay, at, command)?;
            pending.backup |= changed;
            SystemAnswer::ClusterChanged { changed }
        }
        SystemCommand::CommitMark(mark) => {
            let changed = backup::commit_mark(overlay, mark)?;
            if changed {
                // The backup mark is published before any later log entry can be read, because a node that
                // knows a later entry must also know the mark.
                store.marks().committed(mark);
            }
            SystemAnswer::ClusterChanged { changed }
        }
        SystemCommand::NoteAuditHashes(hashes) => SystemAnswer::ClusterChanged { changed: audit::note_hashes(overlay, at, hashes)? },
    };
    let format = pending.cluster.as_ref().map_or(at.format, |cluster| cluster.format);
    if let Some(change) = change.filter(|_| format >= Format::V3 && answer.has_changed()) {
        if let Some(namespace) = change.namespace_of_definition().filter(|_| format >= Format::V5) {
            commit::note_change(overlay, at, namespace);
        }
        change.keep(overlay, at, origin.cloned())?;
    }
    Ok(answer)
}

fn apply_workflow(
    overlay: &mut Overlay<'_>,
    at: AppliedAt,
    (namespace, name): (&str, &str),
    definition: Bytes,
    digest: [u8; 32],
    principal: Principal,
    reason: &str,
) -> Result<WorkflowApplied, StoreError> {
    let name_key = workflow::name_key(namespace, name);
    let known = overlay.get(&name_key)?.map(workflow::decode_name).transpose()?.unwrap_or_default();
    if known.latest_digest == Some(digest)
        && let Some(latest) = workflow::listed(&*overlay, namespace, name, known.latest_version)?
    {
        return Ok(applied(WorkflowVersion { digest, ..latest }, false));
    }
    let version = WorkflowVersion {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        version: known.latest_version + 1,
        workflow: definition,
        digest,
        applied_at: at.time,
        applied_by: principal,
        revision: at.index,
        reason: reason.to_owned(),
    };
    let known = WorkflowName {
        latest_version: version.version,
        latest_digest: Some(digest),
        first_version: if known.latest_digest.is_some() { known.first_version } else { version.version },
    };
    overlay.put(name_key, workflow::encode_name(&known));
    overlay.put(workflow::version_key(namespace, name, version.version), workflow::encode_version(&version));
    Ok(applied(version, true))
}

fn applied(version: WorkflowVersion, changed: bool) -> WorkflowApplied {
    WorkflowApplied {
        version: version.version,
        changed,
        revision: version.revision,
        applied_at: version.applied_at,
        applied_by: version.applied_by,
    }
}

fn delete_workflow(overlay: &mut Overlay<'_>, namespace: &str, name: &str) -> Result<bool, StoreError> {
    let name_key = workflow::name_key(namespace, name);
    let Some(known) = overlay.get(&name_key)?.map(workflow::decode_name).transpose()? else { return Ok(false) };
    if known.latest_digest.is_none() {
        return Ok(false);
    }
    for version in known.first_version..=known.latest_version {
        overlay.delete(workflow::version_key(namespace, name, version));
    }
    overlay.put(name_key, workflow::encode_name(&WorkflowName { latest_digest: None, ..known }));
    Ok(true)
}

fn register_cluster(overlay: &mut Overlay<'_>, wanted: ClusterInfo, pending: &mut Pending) -> Result<SystemAnswer, StoreError> {
    if let Some(bytes) = overlay.get(&cluster::key())? {
        let registered = encoding::decode_cluster(bytes)?;
        return Ok(SystemAnswer::ClusterRegistered { cluster_id: registered.cluster_id, changed: false });
    }
    let answer = SystemAnswer::ClusterRegistered { cluster_id: wanted.cluster_id.clone(), changed: true };
    pending.flow.switched |= wanted.strict_rules;
    put_cluster(overlay, wanted, pending);
    Ok(answer)
}

fn update_address(
    overlay: &mut Overlay<'_>,
    node: NodeId,
    address: String,
    incarnation: &str,
    pending: &mut Pending,
) -> Result<AddressVerdict, StoreError> {
    let Some(bytes) = overlay.get(&cluster::key())? else { return Ok(AddressVerdict::UnknownNode) };
    let mut cluster = encoding::decode_cluster(bytes)?;
    let Some(known) = cluster.nodes.get_mut(&node) else { return Ok(AddressVerdict::UnknownNode) };
    if known.incarnation != incarnation {
        return Ok(AddressVerdict::OtherIncarnation);
    }
    if known.address == address {
        return Ok(AddressVerdict::Unchanged);
    }
    known.address = address;
    put_cluster(overlay, cluster, pending);
    Ok(AddressVerdict::Updated)
}

/// Activates a newer format. An older one is never activated again, because nodes could not read
/// what was written since.
fn activate_format(overlay: &mut Overlay<'_>, at: AppliedAt, wanted: Format, pending: &mut Pending) -> Result<SystemAnswer, StoreError> {
    let known = overlay.get(&cluster::key())?.map(encoding::decode_cluster).transpose()?;
    let Some(cluster) = known.filter(|cluster| cluster.format < wanted) else {
        return Ok(SystemAnswer::ClusterChanged { changed: false });
    };
    let replication_factor = if cluster.format < Format::V3 && wanted >= Format::V3 {
        // No node could join before, so all nodes are founders.
        replicas_wanted(cluster.replication_factor, cluster.nodes.len())
    } else {
        cluster.replication_factor
    };
    if cluster.format < Format::V4 && wanted >= Format::V4 {
        flow::empty_rate_buckets(overlay, at.time)?;
    }
    if cluster.format < Format::V6 && wanted >= Format::V6 {
        flow::clear_ended_keys(overlay)?;
    }
    put_cluster(overlay, ClusterInfo { format: wanted, replication_factor, ..cluster }, pending);
    Ok(SystemAnswer::ClusterChanged { changed: true })
}

fn set_unverified_approvals(
    overlay: &mut Overlay<'_>,
    at: AppliedAt,
    allow: bool,
    switch: Switch,
    pending: &mut Pending,
) -> Result<SystemAnswer, StoreError> {
    let known = overlay.get(&cluster::key())?.map(encoding::decode_cluster).transpose()?;
    // Format 1 can't store who changed the setting, so the command has no effect before format 2.
    let Some(cluster) = known.filter(|cluster| at.format >= Format::V2 && cluster.allow_unverified_approvals != allow) else {
        return Ok(SystemAnswer::ClusterChanged { changed: false });
    };
    put_cluster(overlay, ClusterInfo { allow_unverified_approvals: allow, approvals_changed: Some(switch), ..cluster }, pending);
    Ok(SystemAnswer::ClusterChanged { changed: true })
}

fn set_strict_rules(overlay: &mut Overlay<'_>, at: AppliedAt, strict: bool, pending: &mut Pending) -> Result<SystemAnswer, StoreError> {
    let Some(cluster) = cluster::get(overlay)?.filter(|cluster| at.format >= Format::V5 && cluster.strict_rules != strict) else {
        return Ok(SystemAnswer::ClusterChanged { changed: false });
    };
    put_cluster(overlay, ClusterInfo { strict_rules: strict, children_inherit_labels: true, ..cluster }, pending);
    pending.flow.switched = true;
    Ok(SystemAnswer::ClusterChanged { changed: true })
}

fn change_members(
    overlay: &mut Overlay<'_>,
    at: AppliedAt,
    change: MembersChange,
    pending: &mut Pending,
) -> Result<SystemAnswer, StoreError> {
    let known = overlay.get(&cluster::key())?.map(encoding::decode_cluster).transpose()?;
    // Older formats can't store what the command changes.
    let Some(mut cluster) = known.filter(|_| at.format >= Format::V3) else {
        return Ok(SystemAnswer::ClusterChanged { changed: false });
    };
    let Changed { changed, node } = cluster.change_members(at, change);
    if changed {
        put_cluster(overlay, cluster, pending);
    }
    Ok(match node {
        Some(node) => SystemAnswer::NodeAdded { node, changed },
        None => SystemAnswer::ClusterChanged { changed },
    })
}

fn change_hold(overlay: &mut Overlay<'_>, at: AppliedAt, change: HoldChange, pending: &mut Pending) -> Result<SystemAnswer, StoreError> {
    let known = overlay.get(&cluster::key())?.map(encoding::decode_cluster).transpose()?;
    // Older formats can't store what the command changes.
    let Some(mut cluster) = known.filter(|_| at.format >= Format::V3) else {
        return Ok(SystemAnswer::ClusterChanged { changed: false });
    };
    let changed = cluster.change_hold(at, change);
    if changed {
        put_cluster(overlay, cluster, pending);
    }
    Ok(SystemAnswer::ClusterChanged { changed })
}

fn change_trust(overlay: &mut Overlay<'_>, at: AppliedAt, change: TrustChange, pending: &mut Pending) -> Result<SystemAnswer, StoreError> {
    let known = overlay.get(&cluster::key())?.map(encoding::decode_cluster).transpose()?;
    // Older formats can't store what the command changes.
    let Some(mut cluster) = known.filter(|_| at.format >= Format::V3) else {
        return Ok(SystemAnswer::ClusterChanged { changed: false });
    };
    let changed = cluster.change_trust(at.time, change);
    if changed {
        put_cluster(overlay, cluster, pending);
    }
    Ok(SystemAnswer::ClusterChanged { changed })
}

fn put_cluster(overlay: &mut Overlay<'_>, cluster: ClusterInfo, pending: &mut Pending) {
    overlay.put(cluster::key(), encoding::encode_cluster(&cluster));
    pending.cluster = Some(Arc::new(cluster));
}
