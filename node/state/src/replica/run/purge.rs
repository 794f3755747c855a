//! Removes a run that has ended and has an empty outbox.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::StepId;
use quorus_raft::disk::{Batch, Table};

use super::CachedRun;
use crate::{
    replica::index::ChangingListFields,
    store::{
        ShardStore, StoreError, discarded, head, history,
        index::{place, place::PlaceIndex},
        info, payload,
        payload::PayloadKind,
        reader::Reader,
        signal, step,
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

impl CachedRun {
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
        let mut owes = false;
        store.disk().visit(&place::range_of_run(store.group(), PlaceIndex::Owed, self.uid), |key, _| {
            let step = place::parse(key)?.step;
            owes = step.is_some_and(|step| self.steps.get(&step).is_none_or(|cached| !cached.touched));
            Ok(if owes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(!owes)
    }

    /// Deletes everything about the run except its run id and its stored requests. The caller has
    /// to drop this state.
    pub(in crate::replica) fn purge(&mut self, store: &ShardStore, batch: &mut Batch) -> Result<(), StoreError> {
        // Changes of this apply call are only in the batch, where a scan of the disk does not find
        // them. So they are written to the batch first, and the whole range is deleted after them.
        let folded = self.head_touched || !self.touched.is_empty() || !self.signals.is_empty() || self.discarded;
        self.write(store, batch)?;
        let (group, uid, started_at) = (store.group(), self.uid, self.head.started_at);
        let list = self.stored.list.take();
        ChangingListFields::write(list.as_ref(), None, self.listing(store)?, started_at, group, batch);
        for key in [info::key(group, uid), head::key(group, uid)] {
            batch.delete(Table::State, key);
        }
        for kind in [PayloadKind::Input, PayloadKind::Output] {
            batch.delete(Table::State, payload::key(group, uid, kind));
        }
        let deletion = |range| if folded { Ok(Deletion::Range(range)) } else { Deletion::of(store, range) };
        let steps = deletion(step::range(group, uid))?;
        // An ended run has neither timers nor open steps, but its items may be dead letters.
        if steps.may_have(step::is_of_item) {
            deletion(place::range_of_run(group, PlaceIndex::DeadLetter, uid))?.write(batch);
        }
        steps.write(batch);
        if self.head.seq <= UNREAD_EVENTS_MAX {
            (1..=self.head.seq).for_each(|seq| batch.delete(Table::State, history::key(group, uid, seq)));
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
        store.disk().visit(&range, |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            Ok(if keys.len() <= PURGED_BY_KEY_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(if keys.len() <= PURGED_BY_KEY_MAX { Self::Keys(keys) } else { Self::Range(range) })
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
