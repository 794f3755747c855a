//! The index entries of a run: computes them from the state of the run, and updates them when the
//! state changes.
//!
//! Invariant: the indexes always equal what this module computes from all heads and steps. So an
//! update never has to read an index: the old entries are computed from the old state.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_engine::{Millis, RunHead, RunInfo, RunStatus, RunUid, StepId, StepState, StepStatus, TimerKind, Timestamp};
use quorus_raft::{
    GroupId,
    disk::{Batch, Table},
};

use crate::{
    query::RunRow,
    store::{
        Timer,
        index::{expiry, list, listed::ListIndex, open::is_open, place, place::PlaceIndex, search, timer},
    },
};

/// The timers of a step, in the order of [`StepIndex::timers`].
const STEP_TIMERS: [TimerKind; 3] = [TimerKind::Due, TimerKind::StepTimeout, TimerKind::CancelGrace];

/// The timers of a run itself, in the order of [`HeadIndex::timers`].
const RUN_TIMERS: [TimerKind; 4] = [TimerKind::RunTimeout, TimerKind::CompensationTimeout, TimerKind::SlotTimeout, TimerKind::Late];

/// How the index entries of a run are deleted.
///
/// Most entries of timers and of open runs are deleted within seconds. Ordinary deletions of them stay for hours in a large
/// database, and each scan of these indexes has to pass them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Deletes {
    #[default]
    Ordinary,
    /// See [`Batch::delete_single`]. This is only allowed if this replica has written the whole past of each key: the run has been in
    /// its memory since the start, and no earlier run had the same uid.
    Single,
}

impl Deletes {
    /// The kind for a run that is being started. Uids of child runs and redrives are derived, so a removed run may have had the same.
    pub(super) fn of_new(info: &RunInfo) -> Self {
        if info.parent.is_none() { Self::Single } else { Self::Ordinary }
    }

    fn delete(self, key: Bytes, batch: &mut Batch) {
        match self {
            Self::Ordinary => batch.delete(Table::State, key),
            Self::Single => batch.delete_single(Table::State, key),
        }
    }
}

/// What all index entries of a run have in common.
pub(super) struct RunEntries {
    pub(super) group: GroupId,
    pub(super) uid: RunUid,
    pub(super) deletes: Deletes,
    /// The value of a timer that is added: see [`timer`].
    pub(super) timer_value: Bytes,
}

/// The index entries of a run itself, except those of the list of runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HeadIndex {
    /// The run has an entry in the outbox index.
    owes: bool,
    /// The run needs attention from a person, so it is a dead letter.
    attention: bool,
    timers: [Option<Timestamp>; RUN_TIMERS.len()],
}

impl HeadIndex {
    pub(super) fn of(head: &RunHead) -> Self {
        Self {
            owes: head.owes().next().is_some(),
            attention: head.status == RunStatus::NeedsAttention,
            timers: due_times(RUN_TIMERS, head.timers()),
        }
    }

    /// True if a timer is added when the entries change from `self` to `after`.
    pub(super) fn adds_timer(self, after: Self) -> bool {
        adds_timer(self.timers, after.timers)
    }

    /// Updates the indexes of a run whose entries change from `self` to `after`.
    pub(super) fn write(self, after: Self, of: &RunEntries, batch: &mut Batch) {
        let RunEntries { group, uid, deletes, .. } = *of;
        let key = |index| move || place::key(group, index, uid, None);
        update_key(key(PlaceIndex::Owed), self.owes, after.owes, deletes, batch);
        update_key(key(PlaceIndex::DeadLetter), self.attention, after.attention, deletes, batch);
        for ((kind, before), after) in RUN_TIMERS.into_iter().zip(self.timers).zip(after.timers) {
            update_timer(|due| timer::key(group, &Timer { due, uid, kind, step: None }), before, after, of, batch);
        }
    }
}

/// The index entries of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StepIndex {
    /// The step is queued or leased. It has no index entry of its own: its run counts the open
    /// steps and has the entry.
    pub(super) open: bool,
    /// The step waits for a signal or for an approval.
    awaiting: bool,
    /// The step has an entry in the outbox index.
    owes: bool,
    /// The step is an item that failed for good while its `for_each` went on.
    dead_letter: bool,
    timers: [Option<Timestamp>; STEP_TIMERS.len()],
}

impl StepIndex {
    pub(super) fn of(id: &StepId, step: &StepState) -> Self {
        Self {
            open: is_open(step),
            awaiting: step.status == StepStatus::Awaiting,
            owes: step.owes().is_some(),
            dead_letter: step.handled && step.status == StepStatus::Failed && id.as_item().is_some(),
            timers: due_times(STEP_TIMERS, step.timers()),
        }
    }

    /// See [`HeadIndex::adds_timer`].
    pub(super) fn adds_timer(self, after: Self) -> bool {
        adds_timer(self.timers, after.timers)
    }

    /// Updates the indexes of a step whose entries change from `self` to `after`.
    pub(super) fn write(self, after: Self, of: &RunEntries, step: &StepId, batch: &mut Batch) {
        let RunEntries { group, uid, deletes, .. } = *of;
        let key = |index| move || place::key(group, index, uid, Some(step));
        update_key(key(PlaceIndex::Awaiting), self.awaiting, after.awaiting, deletes, batch);
        update_key(key(PlaceIndex::Owed), self.owes, after.owes, deletes, batch);
        update_key(key(PlaceIndex::DeadLetter), self.dead_letter, after.dead_letter, deletes, batch);
        for ((kind, before), after) in STEP_TIMERS.into_iter().zip(self.timers).zip(after.timers) {
            update_timer(|due| timer::key(group, &Timer { due, uid, kind, step: Some(step.clone()) }), before, after, of, batch);
        }
    }
}

/// The part of a run's list entry that can change. If it changes, the entry is written again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChangingListFields {
    status: RunStatus,
    ended_at: Option<Timestamp>,
    error_type: String,
    /// The version of the workflow that the run migrated to; `None` if it never migrated.
    version: Option<u64>,
    late: bool,
    blocked: bool,
    repaired: bool,
    over_budget: bool,
    search: BTreeMap<String, String>,
    /// Empty unless `indexed`.
    errors: String,
    /// True if the search index has the run.
    indexed: bool,
}

/// The part of a run's list entry that never changes.
#[derive(Clone, Debug)]
pub(super) struct FixedListFields {
    pub(super) namespace: String,
    /// The list entry of the run as it was at the run's start. Fields that can change are empty.
    row: RunRow,
    retention: Option<Millis>,
    timers_have_namespace: bool,
}

impl FixedListFields {
    pub(super) fn of(info: &RunInfo) -> Self {
        let (retention, timers_have_namespace) = (info.retention, info.timers_have_namespace);
        Self { namespace: info.namespace.clone(), row: list::row_of(info, &RunHead::default()), retention, timers_have_namespace }
    }

    pub(super) fn timer_value(&self) -> Bytes {
        if self.timers_have_namespace { Bytes::copy_from_slice(self.namespace.as_bytes()) } else { Bytes::new() }
    }

    pub(super) fn run_id(&self) -> &str {
        &self.row.run_id
    }

    pub(super) fn workflow(&self) -> &str {
        &self.row.workflow
    }
}

impl ChangingListFields {
    pub(super) fn of(head: &RunHead, indexed: bool) -> Self {
        let error_type = head.failure.as_ref().map(|failure| failure.kind.clone()).unwrap_or_default();
        let version = head.migrated.as_ref().map(|migrated| migrated.version);
        Self {
            status: head.status,
            ended_at: head.ended_at,
            error_type,
            version,
            late: head.late_since.is_some(),
            blocked: head.blocked > 0,
            repaired: !head.repairs.is_empty(),
            over_budget: list::is_over_budget(head),
            search: head.search.clone(),
            errors: if indexed { list::errors_of(head) } else { String::new() },
            indexed,
        }
    }

    /// Updates the list of runs and its smaller indexes. `before` is `None` when the run starts,
    /// `after` is `None` when it is removed. The start time never changes.
    pub(super) fn write(
        before: Option<&Self>,
        after: Option<&Self>,
        deletes: Deletes,
        listing: &FixedListFields,
        started_at: Timestamp,
        group: GroupId,
        batch: &mut Batch,
    ) {
        let uid = listing.row.uid;
        let key = |source: ListIndex<'_>| source.key(group, &listing.namespace, started_at, uid);
        match after {
            Some(Self { status, ended_at, error_type, version, late, blocked, repaired, over_budget, search, errors, indexed }) => {
                let (error_type, version) = (error_type.clone(), version.unwrap_or(listing.row.version));
                let row = RunRow {
                    status: *status,
                    ended_at: *ended_at,
                    error_type,
                    version,
                    late: *late,
                    blocked: *blocked,
                    repaired: *repaired,
                    over_budget: *over_budget,
                    search: search.clone(),
                    errors: errors.clone(),
                    started_at,
                    ..listing.row.clone()
                };
                batch.put(Table::State, key(ListIndex::List), list::encode(&row, *indexed));
            }
            None => batch.delete(Table::State, key(ListIndex::List)),
        }
        update_key(|| key(ListIndex::Workflow(&listing.row.workflow)), before.is_some(), after.is_some(), deletes, batch);
        let searched = [before, after].map(|fields| fields.filter(|fields| fields.indexed).map(|fields| &fields.search));
        if searched[0] != searched[1] {
            let [old, new] =
                searched.map(|values| Vec::from_iter(values.into_iter().flat_map(|values| search::entries(&listing.row, values))));
            for &(field, value) in old.iter().filter(|entry| !new.contains(entry)) {
                batch.delete(Table::State, key(ListIndex::Search(field, value)));
            }
            for &(field, value) in new.iter().filter(|entry| !old.contains(entry)) {
                batch.put(Table::State, key(ListIndex::Search(field, value)), Bytes::new());
            }
        }
        let is_open = |index: Option<&Self>| index.is_some_and(|index| !index.status.is_final());
        update_key(|| key(ListIndex::Open), is_open(before), is_open(after), deletes, batch);
        let expiry = |index: Option<&Self>| {
            let ended_at = index.filter(|index| index.status.is_final())?.ended_at?;
            Some(expiry::key(group, ended_at, listing.retention, uid))
        };
        let (before, after) = (expiry(before), expiry(after));
        if before != after {
            if let Some(key) = before {
                batch.delete(Table::State, key);
            }
            if let Some(key) = after {
                batch.put(Table::State, key, Bytes::new());
            }
        }
    }
}

/// Returns the due time for each of `kinds`, or `None` if the run or step has no such timer.
fn due_times<const N: usize>(kinds: [TimerKind; N], timers: impl Iterator<Item = (TimerKind, Timestamp)>) -> [Option<Timestamp>; N] {
    let mut places = [None; N];
    for (kind, due) in timers {
        if let Some(place) = kinds.iter().position(|known| *known == kind) {
            places[place] = Some(due);
        }
    }
    places
}

fn adds_timer<const N: usize>(before: [Option<Timestamp>; N], after: [Option<Timestamp>; N]) -> bool {
    before.into_iter().zip(after).any(|(before, after)| after.is_some() && after != before)
}

/// Adds or removes the key of an index without values. The key is only built if something changes,
/// which is rare.
pub(super) fn update_key(key: impl FnOnce() -> Bytes, before: bool, after: bool, deletes: Deletes, batch: &mut Batch) {
    match (before, after) {
        (false, true) => batch.put(Table::State, key(), Bytes::new()),
        (true, false) => deletes.delete(key(), batch),
        (true, true) | (false, false) => {}
    }
}

/// Updates the timer index when the due time of a timer changes.
fn update_timer(key: impl Fn(Timestamp) -> Bytes, before: Option<Timestamp>, after: Option<Timestamp>, of: &RunEntries, batch: &mut Batch) {
    if before == after {
        return;
    }
    if let Some(due) = before {
        of.deletes.delete(key(due), batch);
    }
    if let Some(due) = after {
        batch.put(Table::State, key(due), of.timer_value.clone());
    }
}
