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
        // An ended run has neither timers nor open steps, but it may have dead letters.
        let dead_letters = place::range_of_run(group, PlaceIndex::DeadLetter, uid);
        let discarded = discarded::range(group, uid);
        for range in [step::range(group, uid), history::range(group, uid), signal::range(group, uid), dead_letters, discarded] {
            let mut keys = Vec::new();
            if !folded {
                store.disk().visit(&range, |key, _| {
                    keys.push(Bytes::copy_from_slice(key));
                    Ok(if keys.len() <= PURGED_BY_KEY_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
                })?;
            }
            if folded || keys.len() > PURGED_BY_KEY_MAX {
                batch.delete_range(Table::State, range.0, range.1);
            } else {
                keys.into_iter().for_each(|key| batch.delete(Table::State, key));
            }
        }
        Ok(())
    }
}
