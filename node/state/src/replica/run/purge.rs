//! Removes runs that have ended and have an empty outbox.
//!
//! Invariant: scans only choose how rows are deleted. If one meets damaged data, a range is deleted, which gives the same state.

use std::{collections::BTreeSet, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::{RunUid, StepId};
use quorus_raft::disk::{Batch, Table};

use super::CachedRun;
use crate::{
    codec,
    replica::index::{ChangingListFields, FixedListFields},
    store::{
        ShardStore, StoreError, discarded, head, history,
        index::{place, place::PlaceIndex},
        info,
        key::{Family, KeyReader},
        neighbours::{RUNS_MIN, between, first_rows},
        payload,
        payload::PayloadKind,
        reader::Reader,
        signal, step, unless_damaged,
    },
};

/// If a run has more keys of a family than this, they are deleted as a range, otherwise one by one.
/// Each deleted range slows down later reads of the table until it is compacted, so ranges are only
/// for runs whose keys would fill a batch (see docs/performance.md, "Lists and
/// retention").
const PURGED_BY_KEY_MAX: usize = 1_000;

/// A history of up to this many events is not scanned: each key that it can have is deleted. A scan would open every file
/// that is not merged, and can read large payloads, even those of other runs.
const UNREAD_EVENTS_MAX: u64 = 16;

/// Limits the search for runs that stay between the removed ones: it finds at most this number for each removed run.
const KEPT_READ_FOR_EACH: usize = 2;

impl CachedRun {
    /// A run whose head is damaged. It may only be removed, never changed.
    pub(in crate::replica) fn rebuild(store: &ShardStore, uid: RunUid) -> Result<Option<Self>, StoreError> {
        Ok(store.rebuild_head(uid)?.map(|(head, notes)| Self::of_head(uid, head, notes)))
    }

    /// Records that an operator discarded a failed item in this generation.
    pub(in crate::replica) fn discard(&mut self, store: &ShardStore, step: &StepId, generation: u32, batch: &mut Batch) {
        self.discarded = true;
        batch.put(Table::State, discarded::key(store.group(), self.uid, step), discarded::encode(generation));
    }

    /// Returns true if the run has ended and neither it nor any of its steps has something left to
    /// deliver.
    pub(in crate::replica) fn may_be_purged(&self, store: &ShardStore) -> Result<bool, StoreError> {
        if !self.head.status.is_final() || self.head.owes().next().is_some() {
            return Ok(false);
        }
        // Steps that were folded in this apply call are newer here than on disk.
        if self.touched.iter().filter_map(|id| self.steps.get(id)).any(|cached| cached.state.owes().is_some()) {
            return Ok(false);
        }
        if self.stored.owes_nothing {
            return Ok(true);
        }
        let mut owes = false;
        store.disk().visit(&place::range_of_run(store.group(), PlaceIndex::Owed, self.uid), |key, _| {
            let step = place::parse(key)?.step;
            owes = step.is_some_and(|step| self.steps.get(&step).is_none_or(|cached| !cached.touched));
            Ok(if owes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(!owes)
    }

    /// Deletes the index entries of the run. The caller has to drop this state, and to pass the result to [`delete_rows`]. Then only
    /// the run id and the stored requests are left.
    pub(in crate::replica) fn purge(&mut self, store: &ShardStore, batch: &mut Batch) -> Result<PurgedRun, StoreError> {
        let is_folded = self.head_touched || !self.touched.is_empty() || !self.signals.is_empty() || self.discarded;
        self.write(store, batch)?;
        let (list, started_at) = (self.stored.list.take(), self.head.started_at);
        ChangingListFields::write(list.as_ref(), None, self.stored.deletes, self.listing(store)?, started_at, store.group(), batch);
        Ok(PurgedRun { uid: self.uid, events: self.head.seq, values: self.stored.notes.values, is_folded })
    }
}

/// Reads what the removal of these runs needs, as far as they are neighbours. The other runs are left out.
pub(in crate::replica) fn read_neighbours(store: &ShardStore, mut uids: Vec<RunUid>) -> Result<Vec<CachedRun>, StoreError> {
    uids.sort_unstable();
    let read = |family| first_rows(store.disk(), store.group(), family, &uids);
    let (heads, mut infos, owed) = (read(Family::Head)?, read(Family::Info)?, read(Family::Owed)?);
    let mut runs = Vec::with_capacity(heads.len());
    for (uid, row) in heads {
        let Some((head, notes)) = row.map(codec::decode_head).transpose()? else { continue };
        let mut run = CachedRun::of_head(uid, head, notes);
        run.listing = infos.remove(&uid).flatten().map(codec::decode_info).transpose()?.map(|info| Box::new(FixedListFields::of(&info)));
        run.stored.owes_nothing = owed.get(&uid) == Some(&None);
        runs.push(run);
    }
    Ok(runs)
}

/// A removed run whose rows with its uid at the beginning of the key are still there.
pub(in crate::replica) struct PurgedRun {
    uid: RunUid,
    events: u64,
    values: u32,
    /// True if the run has changed in this apply call. These changes are only in the batch, where a scan of the disk does not find them.
    is_folded: bool,
}

/// Deletes the rows of removed runs. `unwritten` has the other runs that may have rows which are only in the batch.
///
/// Runs that a node starts after one another have neighbouring uids, and usually expire together. A few ranges then replace
/// dozens of deleted keys for each run. The resulting state is the same either way.
pub(in crate::replica) fn delete_rows(
    store: &ShardStore,
    mut runs: Vec<PurgedRun>,
    unwritten: impl Iterator<Item = RunUid>,
    batch: &mut Batch,
) -> Result<(), StoreError> {
    runs.sort_unstable_by_key(|run| run.uid);
    let unwritten: BTreeSet<RunUid> = if runs.len() < RUNS_MIN { BTreeSet::new() } else { unwritten.collect() };
    for near in runs.chunk_by(|run, next| !run.is_folded && !next.is_folded && run.uid.is_near(next.uid)) {
        let mut kept = if near.len() < RUNS_MIN { BTreeSet::new() } else { kept_among(store, near)? };
        kept.extend(near.first().zip(near.last()).into_iter().flat_map(|(first, last)| unwritten.range(first.uid..last.uid)));
        for neighbours in near.chunk_by(|run, next| kept.range(run.uid..next.uid).next().is_none()) {
            match neighbours {
                [first, .., last] if neighbours.len() >= RUNS_MIN => delete_between(store, first.uid, last.uid, batch)?,
                few => few.iter().try_for_each(|run| run.delete(store, batch))?,
            }
        }
    }
    Ok(())
}

/// Returns the uids of the other runs between these. If there are too many to read, the later ones of `runs` count as kept.
/// If a head is damaged, all do.
fn kept_among(store: &ShardStore, runs: &[PurgedRun]) -> Result<BTreeSet<RunUid>, StoreError> {
    let (mut kept, [first, .., last]) = (BTreeSet::new(), runs) else { return Ok(BTreeSet::new()) };
    let scanned = store.disk().visit(&between(store.group(), Family::Head, first.uid, last.uid), |key, _| {
        let uid = KeyReader::new(key)?.uid()?;
        let Err(later) = runs.binary_search_by_key(&uid, |run| run.uid) else { return Ok(ControlFlow::Continue(())) };
        kept.insert(uid);
        if kept.len() < KEPT_READ_FOR_EACH * runs.len() {
            return Ok(ControlFlow::Continue(()));
        }
        kept.extend(runs[later..].iter().map(|run| run.uid));
        Ok(ControlFlow::Break(()))
    });
    Ok(if unless_damaged(scanned)?.is_some() { kept } else { runs.iter().map(|run| run.uid).collect() })
}

fn delete_between(store: &ShardStore, first: RunUid, last: RunUid, batch: &mut Batch) -> Result<(), StoreError> {
    let range = |family| between(store.group(), family, first, last);
    for family in [Family::Info, Family::Head, Family::Payload, Family::Step, Family::History] {
        Deletion::Range(range(family)).write(batch);
    }
    // Few runs have rows of these families.
    for family in [Family::DeadLetter, Family::Signal, Family::Discarded] {
        Deletion::of(store, range(family))?.write(batch);
    }
    Ok(())
}

impl PurgedRun {
    fn delete(&self, store: &ShardStore, batch: &mut Batch) -> Result<(), StoreError> {
        let (group, uid) = (store.group(), self.uid);
        for key in [info::key(group, uid), head::key(group, uid)] {
            batch.delete(Table::State, key);
        }
        if self.values as usize <= PURGED_BY_KEY_MAX {
            let of_run = [PayloadKind::Input, PayloadKind::Output].map(|kind| payload::key(group, uid, kind));
            let values = (1..=self.values).map(|number| payload::value_key(group, uid, number));
            of_run.into_iter().chain(values).for_each(|key| batch.delete(Table::State, key));
        } else {
            Deletion::Range(between(group, Family::Payload, uid, uid)).write(batch);
        }
        let deletion = |range| if self.is_folded { Ok(Deletion::Range(range)) } else { Deletion::of(store, range) };
        let steps = deletion(step::range(group, uid))?;
        // An ended run has neither timers nor open steps, but its items may be dead letters.
        if steps.may_have(step::is_of_item) {
            deletion(place::range_of_run(group, PlaceIndex::DeadLetter, uid))?.write(batch);
        }
        steps.write(batch);
        if self.events <= UNREAD_EVENTS_MAX {
            (1..=self.events).for_each(|seq| batch.delete(Table::State, history::key(group, uid, seq)));
        } else {
            deletion(history::range(group, uid))?.write(batch);
        }
        for range in [signal::range(group, uid), discarded::range(group, uid)] {
            deletion(range)?.write(batch);
        }
        Ok(())
    }
}

/// How the rows of a run in one family are deleted.
enum Deletion {
    Keys(Vec<Bytes>),
    Range((Bytes, Bytes)),
}

impl Deletion {
    /// Scans the disk for the keys in a range.
    fn of(store: &ShardStore, range: (Bytes, Bytes)) -> Result<Self, StoreError> {
        let mut keys = Vec::new();
        let scanned = store.disk().visit(&range, |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            Ok(if keys.len() <= PURGED_BY_KEY_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        });
        Ok(if unless_damaged(scanned)?.is_some() && keys.len() <= PURGED_BY_KEY_MAX { Self::Keys(keys) } else { Self::Range(range) })
    }

    fn may_have(&self, is_wanted: impl Fn(&[u8]) -> bool) -> bool {
        match self {
            Self::Keys(keys) => keys.iter().any(|key| is_wanted(key)),
            Self::Range(_) => true,
        }
    }

    fn write(self, batch: &mut Batch) {
        match self {
            Self::Keys(keys) => keys.into_iter().for_each(|key| batch.delete(Table::State, key)),
            Self::Range((from, to)) => batch.delete_range(Table::State, from, to),
        }
    }
}
