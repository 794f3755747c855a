//! What group 0 keeps for audits: changes of definitions, of access and of the cluster, and hashes of lines of the
//! nodes' audit logs. So it is known who made a change, even if nodes are lost.
//!
//! Invariants: a change and its record are written in the same apply; all that is kept has a bound.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;
use quorus_node_request::origin;
use quorus_proto::log::{self, AuditHash, Origin, StoredChange, StoredChanges, change_schedule, change_trigger, schedule_changed};
use quorus_raft::NodeId;

use super::{
    AddressVerdict, FlowAnswer, FlowCommand, HoldChange, MembersChange, SYSTEM_GROUP, SystemAnswer, SystemCommand, SystemStore,
    TrustChange, access, objectives, overlay::Overlay, replica::AppliedAt, resource,
};
use crate::{
    codec,
    formats::Format,
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// How many changes are kept. Each further change replaces the oldest one.
const CHANGES_MAX: u64 = 50_000;
/// How long changes and hashes are kept.
const KEPT_MS: i64 = 400 * 24 * HOUR_MS;
const HOUR_MS: i64 = 3_600_000;
/// How many characters of each text of a change are kept.
const TEXT_MAX: usize = 256;
/// How many old records of changes and hashes a command removes at most, so that none takes long.
const REMOVED_MAX: usize = 64;

/// Describes a change. It is stored only if the command has an effect.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Change {
    what: &'static str,
    namespace: String,
    name: String,
    by: log::Principal,
    reason: String,
    details: access::Details,
}

/// Identifies a recorded hash: the hour in which it was recorded, and the node.
pub type HashPlace = (u64, NodeId);

/// The sender of the request for which this task proposes a command. `None` if the node acts on its own.
pub fn origin_of_task(node: NodeId) -> Option<Origin> {
    let call = origin::current()?;
    let sender = call.sender();
    Some(Origin {
        subject: cut(&sender.subject),
        issuer: cut(if sender.claimed { "" } else { &sender.issuer }),
        credential: cut(&sender.credential),
        address: sender.address.map(|address| address.to_string()).unwrap_or_default(),
        node_id: node,
        reason: cut(&call.told().reason),
    })
}

impl Change {
    /// Describes the change that a command makes. `None` for changes that are not stored: pauses, and what
    /// the cluster does often by itself.
    pub(super) fn of(command: &SystemCommand) -> Option<Self> {
        let by = codec::principal_to_proto;
        let named = |what: &'static str, namespace: &str, name: &str, by: log::Principal| {
            Some(Self { what, namespace: namespace.to_owned(), name: name.to_owned(), by, ..Self::default() })
        };
        match command {
            SystemCommand::ApplyWorkflow { namespace, name, principal, .. } => named("ApplyWorkflow", namespace, name, by(principal)),
            SystemCommand::DeleteWorkflow { namespace, name, principal } => named("DeleteWorkflow", namespace, name, by(principal)),
            SystemCommand::ApplySchedule(command) => {
                named("ApplySchedule", &command.namespace, &command.name, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::ChangeSchedule(command) => {
                command.change.as_ref().filter(|change| matches!(change, change_schedule::Change::Delete(_)))?;
                named("DeleteSchedule", &command.namespace, &command.name, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::ApplyTrigger(command) => {
                named("ApplyTrigger", &command.namespace, &command.name, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::ChangeTrigger(command) => {
                command.change.as_ref().filter(|change| matches!(change, change_trigger::Change::Delete(_)))?;
                named("DeleteTrigger", &command.namespace, &command.name, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::ChangeTemplate(command) => {
                let what = if command.template.is_empty() { "DeleteTemplate" } else { "ApplyTemplate" };
                named(what, &command.namespace, &command.name, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::ChangeSecret(command) => {
                let what = if command.secret.is_some() { "ApplySecret" } else { "DeleteSecret" };
                named(what, "", &command.name, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::Flow(FlowCommand::PutLimit { limit, principal }) => named("ApplyLimit", "", &limit.name, by(principal)),
            SystemCommand::Flow(FlowCommand::DeleteLimit { name, principal }) => named("DeleteLimit", "", name, by(principal)),
            SystemCommand::ActivateFormat(format) => named("FinalizeFormat", "", &format.to_string(), log::Principal::default()),
            SystemCommand::SetUnverifiedApprovals { allow, principal, reason } => {
                let name = if *allow { "allow" } else { "refuse" };
                Some(Self { reason: reason.clone(), ..named("SetUnverifiedApprovals", "", name, by(principal))? })
            }
            SystemCommand::ChangeAccess(command) => {
                let (what, name) = access::audited_call(command);
                named(what, "", name, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::ChangeObjective(command) => {
                let (what, name, reason) = objectives::audited_call(command);
                let by = command.principal.clone().unwrap_or_default();
                Some(Self { reason: reason.to_owned(), ..named(what, &command.namespace, name, by)? })
            }
            SystemCommand::ChangeResource(command) => {
                let (what, name, reason) = resource::audited_call(command)?;
                Some(Self { reason, ..named(what, "", name, command.principal.clone().unwrap_or_default())? })
            }
            SystemCommand::ChangeTrust(change) => Self::of_trust(change),
            SystemCommand::ChangeMembers(change) => Self::of_members(change),
            SystemCommand::ChangeHold(HoldChange::Hold { principal, reason }) => {
                Some(Self { reason: reason.clone(), ..named("HoldCluster", "", "", by(principal))? })
            }
            SystemCommand::ChangeHold(HoldChange::Release { .. }) => named("ReleaseCluster", "", "", log::Principal::default()),
            SystemCommand::SetBackup(command) => {
                let what = if command.settings.is_some() { "StartBackup" } else { "StopBackup" };
                let to = command.settings.as_ref().map_or("", |settings| settings.to.as_str());
                named(what, "", to, command.principal.clone().unwrap_or_default())
            }
            SystemCommand::UpdateNodeAddress { node, .. } => named("UpdateNodeAddress", "", &node_name(*node), log::Principal::default()),
            SystemCommand::SetStrictRules(command) => {
                let by = command.principal.clone().unwrap_or_default();
                Some(Self {
                    reason: command.reason.clone(),
                    ..named("SetStrictRules", "", if command.strict { "strict" } else { "lenient" }, by)?
                })
            }
            // Each change of a commit is kept by itself.
            SystemCommand::Commit(_)
            | SystemCommand::Flow(_)
            | SystemCommand::RegisterCluster(_)
            | SystemCommand::CommitMark(_)
            | SystemCommand::NoteAuditHashes(_) => None,
        }
    }

    /// The namespace of the definition that is applied or deleted; empty if the whole cluster shares it. `None` for other changes.
    pub(super) fn namespace_of_definition(&self) -> Option<&str> {
        (self.what.starts_with("Apply") || self.what.starts_with("Delete")).then_some(&self.namespace)
    }

    /// Adds what a changed entry of the access rules allows. It has to be called before the command is applied.
    pub(super) fn with_details(self, command: &SystemCommand, overlay: &Overlay<'_>, at: AppliedAt) -> Result<Self, StoreError> {
        match command {
            SystemCommand::ChangeAccess(command) if at.format >= Format::V4 => {
                Ok(Self { details: access::audited_details(overlay, command)?, ..self })
            }
            _ => Ok(self),
        }
    }

    fn of_trust(change: &TrustChange) -> Option<Self> {
        let (what, name) = match change {
            TrustChange::SetSecurity(security) => ("SetSecurity", security.to_string()),
            TrustChange::AddIssuer { number, root: Some(_), .. } => ("AddRoot", format!("root {number}")),
            TrustChange::AddIssuer { number, .. } => ("AddIssuer", format!("issuer {number}")),
            TrustChange::DropRoots { before } => ("DropRoot", format!("before root {before}")),
            TrustChange::AddToken { .. } => ("CreateJoinToken", String::new()),
            TrustChange::UseToken { incarnation, .. } => ("UseJoinToken", incarnation.clone()),
            // Nodes renew their certificates regularly, so this is not stored.
            TrustChange::Report { .. } => return None,
        };
        Some(Self { what, name, ..Self::default() })
    }

    fn of_members(change: &MembersChange) -> Option<Self> {
        let (what, name) = match change {
            MembersChange::AddNode { address, .. } => ("AddNode", address.clone()),
            MembersChange::SetLabels { node, .. } => ("SetNodeLabels", node_name(*node)),
            MembersChange::SetLeaderRegions { regions } => ("SetLeaderRegions", regions.join(",")),
            MembersChange::SetState { node, principal, reason, .. } => {
                let by = codec::principal_to_proto(principal);
                return Some(Self { what: "ChangeNode", name: node_name(*node), by, reason: reason.clone(), ..Self::default() });
            }
            MembersChange::SetRegionDrained { region, drained, principal, reason } => {
                let (what, by) = (if *drained { "DrainRegion" } else { "UndrainRegion" }, codec::principal_to_proto(principal));
                return Some(Self { what, name: region.clone(), by, reason: reason.clone(), ..Self::default() });
            }
            MembersChange::RemoveNode { node } => ("RemoveNode", node_name(*node)),
            MembersChange::Recover(recovery) => {
                ("Recover", recovery.lost.iter().map(|node| node_name(*node)).collect::<Vec<_>>().join(","))
            }
            MembersChange::EndDrain { .. }
            | MembersChange::BeginMove { .. }
            | MembersChange::EndMove { .. }
            | MembersChange::CancelMove { .. }
            | MembersChange::BeginSplit { .. }
            | MembersChange::EndSplit { .. }
            | MembersChange::PlaceShards => return None,
        };
        Some(Self { what, name, ..Self::default() })
    }

    /// Stores the change. `origin` is the sender that the command names. It says more than the command's
    /// principal.
    pub(super) fn keep(self, overlay: &mut Overlay<'_>, at: AppliedAt, origin: Option<Origin>) -> Result<(), StoreError> {
        // Replicas with an older program store the same bytes.
        let cut = |text: &str| if at.format >= Format::V4 { cut(text) } else { text.chars().take(TEXT_MAX).collect() };
        let mut origin = origin.unwrap_or_default();
        if origin.subject.is_empty() {
            (origin.subject, origin.issuer) = (cut(&self.by.subject), cut(if self.by.verified { &self.by.issuer } else { "" }));
        }
        if origin.reason.is_empty() {
            origin.reason = cut(&self.reason);
        }
        let change = StoredChange {
            time_ms: at.time.0,
            what: self.what.to_owned(),
            namespace: cut(&self.namespace),
            name: cut(&self.name),
            origin: Some(origin),
            revision: at.index,
            details: self.details.iter().map(|(name, text)| ((*name).to_owned(), cut(text))).collect(),
        };
        let mut kept = kept(overlay)?;
        overlay.put(change_key(kept.next), change.encode_to_vec().into());
        kept.next += 1;
        for _ in 0..REMOVED_MAX {
            let Some(oldest) = overlay.get(&change_key(kept.first))? else { break };
            let oldest: StoredChange = codec::decode("kept change", oldest)?;
            let is_old = oldest.time_ms < at.time.0.saturating_sub(KEPT_MS);
            // Never delete the change that was just stored, even if its time is too old.
            if kept.next - kept.first < 2 || !(is_old || kept.next - kept.first > CHANGES_MAX) {
                break;
            }
            overlay.delete(change_key(kept.first));
            kept.first += 1;
        }
        overlay.put(changes_key(), kept.encode_to_vec().into());
        Ok(())
    }
}

/// True if a command has changed something.
pub(super) fn has_changed(answer: &SystemAnswer) -> bool {
    match answer {
        SystemAnswer::WorkflowApplied(applied) => applied.changed,
        SystemAnswer::WorkflowDeleted { existed, .. } => *existed,
        SystemAnswer::ClusterRegistered { changed, .. }
        | SystemAnswer::ClusterChanged { changed }
        | SystemAnswer::NodeAdded { changed, .. }
        | SystemAnswer::Flow(FlowAnswer::Changed { changed, .. }) => *changed,
        SystemAnswer::NodeAddress(verdict) => *verdict == AddressVerdict::Updated,
        SystemAnswer::Schedule(changed) => changed.verdict() == schedule_changed::Verdict::Changed,
        SystemAnswer::Trigger(changed) => changed.changed,
        SystemAnswer::Secret(changed) => changed.changed,
        SystemAnswer::Access(changed) => changed.changed,
        SystemAnswer::Objective(changed) => changed.changed,
        SystemAnswer::Resource(changed) => changed.changed,
        SystemAnswer::Flow(FlowAnswer::Slot(_)) | SystemAnswer::LateTry => false,
        SystemAnswer::Committed { answers, .. } => answers.iter().flatten().any(has_changed),
    }
}

/// Records the hashes of the last lines of the nodes' audit logs. The first hash of each node and hour is
/// kept, so that a later change of older lines is noticed. Returns false if all hashes were known.
pub(super) fn note_hashes(overlay: &mut Overlay<'_>, at: AppliedAt, hashes: Vec<AuditHash>) -> Result<bool, StoreError> {
    if at.format < Format::V3 {
        return Ok(false);
    }
    let (now, mut changed) = (hour(at.time.0), false);
    for hash in hashes {
        let (last, first) = (last_hash_key(hash.node_id), first_hash_key((now, hash.node_id)));
        let known = overlay.get(&last)?.map(|bytes| codec::decode::<AuditHash>("audit hash", bytes)).transpose()?;
        if known.is_some_and(|known| known.number == hash.number && known.hash == hash.hash) {
            continue;
        }
        changed = true;
        let bytes: Bytes = AuditHash { time_ms: at.time.0, ..hash }.encode_to_vec().into();
        if overlay.get(&first)?.is_none() {
            overlay.put(first, bytes.clone());
        }
        overlay.put(last, bytes);
    }
    if changed {
        let mut old = Vec::new();
        let oldest = hour(at.time.0.saturating_sub(KEPT_MS));
        overlay.visit(&KeyWriter::new(SYSTEM_GROUP, Family::Audit, 1).byte(FIRST_HASH).range(), |key, _| {
            if hash_place(key)?.0 >= oldest || old.len() >= REMOVED_MAX {
                return Ok(ControlFlow::Break(()));
            }
            old.push(Bytes::copy_from_slice(key));
            Ok(ControlFlow::Continue(()))
        })?;
        old.into_iter().for_each(|key| overlay.delete(key));
    }
    Ok(changed)
}

impl SystemStore {
    /// Returns at most `limit` changes with numbers above `after`, with their numbers, the oldest first.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn kept_changes(&self, after: u64, limit: usize) -> Result<Vec<(u64, StoredChange)>, StoreError> {
        let (_, end) = KeyWriter::new(SYSTEM_GROUP, Family::Audit, 1).byte(CHANGE).range();
        let mut changes = Vec::new();
        self.disk().visit(&(change_key(after.saturating_add(1)), end), |key, value| {
            if changes.len() >= limit {
                return Ok(ControlFlow::Break(()));
            }
            let mut key = KeyReader::new(key)?;
            key.byte()?;
            changes.push((key.number()?, codec::decode("kept change", Bytes::copy_from_slice(value))?));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(changes)
    }

    /// Returns at most `limit` recorded hashes after `after`, by time, and where the next page begins if
    /// there are more. The last page also has the newest hash of each node.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn audit_hashes(&self, after: Option<HashPlace>, limit: usize) -> Result<(Vec<AuditHash>, Option<HashPlace>), StoreError> {
        let all = |part| KeyWriter::new(SYSTEM_GROUP, Family::Audit, 1).byte(part).range();
        let (mut hashes, mut last, mut more) = (Vec::new(), after, false);
        let (begin, end) = all(FIRST_HASH);
        let begin = after.map_or(begin, |(hour, node)| first_hash_key((hour, node.saturating_add(1))));
        self.disk().visit(&(begin, end), |key, value| {
            if hashes.len() >= limit {
                more = true;
                return Ok(ControlFlow::Break(()));
            }
            last = Some(hash_place(key)?);
            hashes.push(codec::decode("audit hash", Bytes::copy_from_slice(value))?);
            Ok(ControlFlow::Continue(()))
        })?;
        if more {
            return Ok((hashes, last));
        }
        self.disk().visit(&all(LAST_HASH), |_, value| {
            hashes.push(codec::decode("audit hash", Bytes::copy_from_slice(value))?);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((hashes, None))
    }
}

// The bytes after the family in the keys of the audit records.
const CHANGES: u8 = 0;
const CHANGE: u8 = 1;
const FIRST_HASH: u8 = 2;
const LAST_HASH: u8 = 3;

fn changes_key() -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Audit, 1).byte(CHANGES).finish()
}

fn change_key(number: u64) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Audit, 9).byte(CHANGE).number(number).finish()
}

fn first_hash_key((hour, node): HashPlace) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Audit, 17).byte(FIRST_HASH).number(hour).number(node).finish()
}

fn last_hash_key(node: NodeId) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Audit, 9).byte(LAST_HASH).number(node).finish()
}

/// The range of keys under which the hashes of audit logs are stored.
pub(super) fn hashes() -> (Bytes, Bytes) {
    let all = |part| KeyWriter::new(SYSTEM_GROUP, Family::Audit, 1).byte(part).range();
    (all(FIRST_HASH).0, all(LAST_HASH).1)
}

fn hash_place(key: &[u8]) -> Result<HashPlace, StoreError> {
    let mut key = KeyReader::new(key)?;
    key.byte()?;
    Ok((key.number()?, key.number()?))
}

/// The first change has the number 1, so that `after: 0` reads all changes.
fn kept(overlay: &Overlay<'_>) -> Result<StoredChanges, StoreError> {
    let stored = overlay.get(&changes_key())?.map(|bytes| codec::decode("kept changes", bytes)).transpose()?;
    Ok(stored.unwrap_or(StoredChanges { first: 1, next: 1 }))
}

fn hour(time_ms: i64) -> u64 {
    u64::try_from(time_ms / HOUR_MS).unwrap_or(0)
}

fn node_name(node: NodeId) -> String {
    format!("node {node}")
}

fn cut(text: &str) -> String {
    quorus_text::cut(text, TEXT_MAX)
}

#[cfg(test)]
mod tests;
