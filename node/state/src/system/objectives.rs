//! Stores objectives, maintenance and overrides. There are few, so every node keeps all of them in memory, as one
//! immutable [`SloBook`]. The numbers of good and bad runs are in the meters of group 0.
//!
//! Group 0 also decides whether a change has to wait, when its run asks for a concurrency slot. So no other program is
//! needed, and all nodes agree.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Principal, Timestamp};
use quorus_language::Objective;
use quorus_node_request::definitions::maintenance;
use quorus_proto::{
    log::{ChangeObjective, ObjectiveChanged, StoredObjective, objective_entry::Entry},
    v1,
};

use super::{SYSTEM_GROUP, SystemStore, flow, overlay::Overlay, replica::AppliedAt};
use crate::{
    codec,
    formats::Format,
    slo::{Count, RunResult, SloKey, label},
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// Prefixes of the names under which objectives, maintenance and overrides are stored.
const SLO: &str = "slo/";
const OVERRIDE: &str = "override/";
const MAINTENANCE: &str = "maintenance/";

/// The label in metrics for all workflows without an objective. It bounds the number of label values.
const OTHER: &str = "other";

/// All objectives, and all maintenance.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SloBook {
    /// The objectives, by namespace and name.
    pub slos: BTreeMap<SloKey, StoredSlo>,
    /// Maintenance, by namespace and name.
    pub maintenances: BTreeMap<SloKey, StoredMaintenance>,
    /// The objectives that name a workflow, by namespace and name of the workflow.
    by_workflow: BTreeMap<(String, String), Vec<SloKey>>,
}

/// An objective, and its last change.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredSlo {
    /// The definition of the objective.
    pub slo: v1::Slo,
    /// The definition with its defaults filled in.
    pub objective: Objective,
    /// When the definition was last changed.
    pub changed_at: Timestamp,
    /// Who last changed the definition of the objective.
    pub changed_by: Principal,
    /// The latest override, which lets changes begin although the budget is spent. It may be over.
    pub overridden: Option<Override>,
}

/// A definition of maintenance, and its last change.
#[derive(Clone, Debug)]
pub struct StoredMaintenance {
    /// The definition of the maintenance.
    pub maintenance: v1::Maintenance,
    /// The compiled definition of the maintenance.
    pub compiled: Arc<maintenance::Definition>,
    /// When the definition was last changed.
    pub changed_at: Timestamp,
    /// Who last changed the definition of the maintenance.
    pub changed_by: Principal,
}

impl PartialEq for StoredMaintenance {
    fn eq(&self, other: &Self) -> bool {
        (&self.maintenance, self.changed_at, &self.changed_by) == (&other.maintenance, other.changed_at, &other.changed_by)
    }
}

/// An override: it lets changes begin although an objective or a calendar holds them back.
#[derive(Clone, Debug, PartialEq)]
pub struct Override {
    /// When the override ends.
    pub until: Timestamp,
    /// The reason that the principal gave.
    pub reason: String,
    /// When the override began.
    pub since: Timestamp,
    /// Who began the override.
    pub by: Principal,
}

impl SloBook {
    /// The objectives that name a workflow.
    pub fn of_workflow(&self, namespace: &str, workflow: &str) -> impl Iterator<Item = (&SloKey, &StoredSlo)> {
        let keys = if self.by_workflow.is_empty() { None } else { self.by_workflow.get(&(namespace.to_owned(), workflow.to_owned())) };
        keys.into_iter().flatten().filter_map(move |key| self.slos.get_key_value(key))
    }

    /// The label of a workflow in metrics. Workflows without an objective share one label.
    pub fn workflow_label(&self, namespace: &str, workflow: &str) -> String {
        if self.of_workflow(namespace, workflow).next().is_some() { label(namespace, workflow) } else { OTHER.to_owned() }
    }

    /// All workflows that objectives name, as namespace and name, each with the objectives.
    pub fn workflows(&self) -> impl Iterator<Item = (&str, &str, &[SloKey])> {
        self.by_workflow.iter().map(|((namespace, workflow), keys)| (namespace.as_str(), workflow.as_str(), keys.as_slice()))
    }

    /// True if maintenance of a workflow is under way. Then its runs don't count for objectives.
    pub fn in_maintenance(&self, namespace: &str, workflow: &str, time: Timestamp) -> bool {
        let is_for = |key: &SloKey, stored: &StoredMaintenance| key.namespace == namespace && stored.compiled.is_for(workflow);
        self.maintenances.iter().any(|(key, stored)| is_for(key, stored) && stored.compiled.is_under_way(time))
    }

    /// The name of the maintenance that mutes notices about a workflow at this time. Maintenance mutes nothing from before it
    /// was applied, because those notices were sent.
    pub fn muted_by(&self, namespace: &str, workflow: &str, time: Timestamp) -> Option<&str> {
        let mutes = |stored: &StoredMaintenance| {
            stored.changed_at <= time && stored.compiled.is_for(workflow) && stored.compiled.is_under_way(time)
        };
        self.maintenances.iter().find(|(key, stored)| key.namespace == namespace && mutes(stored)).map(|(key, _)| key.name.as_str())
    }

    /// True if an objective of the namespace can hold back runs that are changes.
    pub fn may_hold_changes(&self, namespace: &str) -> bool {
        self.slos.iter().any(|(key, slo)| key.namespace == namespace && slo.objective.holds_changes)
    }
}

impl StoredSlo {
    /// The override that is in force at this time.
    pub fn overridden_at(&self, time: Timestamp) -> Option<&Override> {
        self.overridden.as_ref().filter(|overridden| overridden.until > time)
    }
}

/// The name of the entry of an objective.
pub fn slo_entry(name: &str) -> String {
    format!("{SLO}{name}")
}

/// The name of the entry of maintenance.
pub fn maintenance_entry(name: &str) -> String {
    format!("{MAINTENANCE}{name}")
}

/// The name of the entry of an objective's override.
pub fn override_entry(name: &str) -> String {
    format!("{OVERRIDE}{name}")
}

fn key(namespace: &str, name: &str) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Objective, namespace.len() + 1 + name.len()).text(namespace).last(name.as_bytes()).finish()
}

/// Sets or deletes an objective, maintenance or an override. If an objective is deleted, its override is deleted, too.
pub(super) fn change(overlay: &mut Overlay<'_>, at: AppliedAt, command: ChangeObjective) -> Result<ObjectiveChanged, StoreError> {
    // Older formats can't store objectives.
    if at.format < Format::V3 {
        return Ok(ObjectiveChanged { changed: false, revision: at.index });
    }
    let ChangeObjective { namespace, name, entry, principal } = command;
    let known = overlay.get(&key(&namespace, &name))?.map(decode).transpose()?;
    let changed = known.and_then(|known| known.entry) != entry;
    match entry {
        _ if !changed => {}
        Some(entry) => {
            let stored = StoredObjective { entry: Some(entry), changed_at_ms: at.time.0, changed_by: principal };
            overlay.put(key(&namespace, &name), stored.encode_to_vec().into());
        }
        None => {
            overlay.delete(key(&namespace, &name));
            if let Some(slo) = name.strip_prefix(SLO) {
                overlay.delete(key(&namespace, &override_entry(slo)));
            }
        }
    }
    Ok(ObjectiveChanged { changed, revision: at.index })
}

/// For the audit log: the API method behind a change, the name of the objective or maintenance, and the reason.
pub(super) fn audited_call(command: &ChangeObjective) -> (&'static str, &str, &str) {
    let (kind, name) = command.name.split_at(command.name.find('/').map_or(0, |end| end + 1));
    match (kind, command.entry.as_ref().and_then(|entry| entry.entry.as_ref())) {
        (SLO, Some(_)) => ("ApplySlo", name, ""),
        (SLO, None) => ("DeleteSlo", name, ""),
        (MAINTENANCE, Some(_)) => ("ApplyMaintenance", name, ""),
        (MAINTENANCE, None) => ("DeleteMaintenance", name, ""),
        (_, Some(Entry::Override(made))) => ("OverrideSlo", name, &made.reason),
        _ => ("OverrideSlo", name, ""),
    }
}

/// Reads all objectives.
pub(super) fn read(reader: &(impl Reader + ?Sized)) -> Result<SloBook, StoreError> {
    read_range(reader, KeyWriter::new(SYSTEM_GROUP, Family::Objective, 0))
}

fn read_range(reader: &(impl Reader + ?Sized), prefix: KeyWriter) -> Result<SloBook, StoreError> {
    let mut book = SloBook::default();
    // The keys are sorted so that the override of an objective comes before the objective.
    let mut overridden = BTreeMap::new();
    reader.visit(&prefix.range(), |key, value| {
        let mut parts = KeyReader::new(key)?;
        let (namespace, name) = (parts.text()?, parts.last_text()?.to_owned());
        let StoredObjective { entry, changed_at_ms, changed_by } = decode(Bytes::copy_from_slice(value))?;
        let (at, by) = (Timestamp(changed_at_ms), changed_by.map(codec::principal_from_proto).unwrap_or_default());
        let id = name.split_once('/').map(|(_, id)| id.to_owned()).unwrap_or_default();
        let key = SloKey { namespace, name: id };
        match entry.and_then(|entry| entry.entry) {
            Some(Entry::Override(made)) => {
                let made = Override { until: Timestamp(made.until_ms), reason: made.reason, since: at, by };
                overridden.insert(key, made);
            }
            Some(Entry::Slo(bytes)) => {
                let slo: v1::Slo = codec::decode("objective", bytes)?;
                let spec = slo.spec.clone().unwrap_or_default();
                let objective = Objective::of(&spec);
                for workflow in spec.workflows {
                    let keys = book.by_workflow.entry((key.namespace.clone(), workflow)).or_default();
                    if !keys.contains(&key) {
                        keys.push(key.clone());
                    }
                }
                let overridden = overridden.remove(&key);
                book.slos.insert(key, StoredSlo { slo, objective, changed_at: at, changed_by: by, overridden });
            }
            Some(Entry::Maintenance(bytes)) => {
                let maintenance: v1::Maintenance = codec::decode("maintenance", bytes)?;
                match maintenance::compile(&maintenance) {
                    Ok(compiled) => {
                        let stored = StoredMaintenance { maintenance, compiled: Arc::new(compiled), changed_at: at, changed_by: by };
                        book.maintenances.insert(key, stored);
                    }
                    // Definitions are checked before they are stored. But this node may lack a time zone that the
                    // storing node knows.
                    Err(problems) => {
                        let why = problems.first().map(ToString::to_string).unwrap_or_default();
                        tracing::error!(maintenance = key.label(), why, "a definition can't be read, and has no effect here");
                    }
                }
            }
            // Only a newer version writes an entry with another name. It is safe to ignore it.
            None => {}
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(book)
}

fn decode(bytes: Bytes) -> Result<StoredObjective, StoreError> {
    Ok(codec::decode("objective", bytes)?)
}

/// Counts the runs in the window of an objective.
fn count(reader: &(impl Reader + ?Sized), key: &SloKey, objective: &Objective, now: Timestamp) -> Result<Count, StoreError> {
    let sum = |result| {
        let used = key.meters(objective, result, now).map(|meter| flow::used(reader, &meter)).sum::<Result<f64, StoreError>>()?;
        // The totals are whole numbers, and small enough to be exact as floats.
        Ok::<_, StoreError>(used as u64)
    };
    Ok(Count { good: sum(RunResult::Good)?, bad: sum(RunResult::Bad)? })
}

/// The first objective of a namespace that holds changes back now, with its count of runs. Group 0 decides with this
/// rule, so it must never change: all replicas must decide alike.
pub(super) fn holding_changes(
    reader: &(impl Reader + ?Sized),
    namespace: &str,
    now: Timestamp,
) -> Result<Option<(SloKey, Count)>, StoreError> {
    let book = read_range(reader, KeyWriter::new(SYSTEM_GROUP, Family::Objective, 64).text(namespace))?;
    for (key, slo) in book.slos {
        if slo.objective.holds_changes && slo.overridden_at(now).is_none() {
            let count = count(reader, &key, &slo.objective, now)?;
            if count.is_spent(&slo.objective) {
                return Ok(Some((key, count)));
            }
        }
    }
    Ok(None)
}

impl SystemStore {
    /// Counts the runs in the window of an objective, as far as the leaders of the shards have reported
    /// them.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn count_for(&self, key: &SloKey, objective: &Objective, now: Timestamp) -> Result<Count, StoreError> {
        count(self.disk(), key, objective, now)
    }

    /// The first objective of a namespace that holds changes back now, with its count of runs.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn holding_changes(&self, namespace: &str, now: Timestamp) -> Result<Option<(SloKey, Count)>, StoreError> {
        if !self.objectives().may_hold_changes(namespace) {
            return Ok(None);
        }
        holding_changes(self.disk(), namespace, now)
    }
}
