//! Replaces the state of a group by a staged snapshot, as a whole.
//!
//! The installation starts when the staged snapshot is complete. It syncs a marker, replaces the
//! old state by the staged one, and removes the marker. If a crash interrupts it, the next open
//! finishes it. The log and the vote do not change, because a replica may vote at any time.
//!
//! All of this is logged, and afterwards the state counts as logged, even if it was unlogged before.
//! So the installed state survives every crash that keeps a later purge of the log.
//!
//! It works chunk by chunk, and lets other tasks run in between, because heartbeats must not wait
//! for a large state. The machine is only locked for each single step. Nothing is applied
//! meanwhile, because openraft applies and installs in the same task. If the group is opened again,
//! the old core can't write any more, and the new one finishes the installation.

use std::ops::Range;

use bytes::Bytes;
use tokio::task::yield_now;

use super::{
    Arrival, Contents, LogStore, StateShared, StoreError,
    loading::Loading,
    shared_state::rest,
    snapshot::{SnapshotView, read_chunk},
    staging::{Staged, clear, remove_state},
};
use crate::{
    GroupId, ShardId,
    disk::{Batch, Disk, Durability, Table},
    store::{
        keys::{self, Meta},
        shards::{Shards, stored_key},
    },
    stored_shards,
};

/// Installs snapshots for one run of the Raft core.
pub(super) struct Installation<'a> {
    pub(super) state: &'a StateShared,
    pub(super) log: &'a LogStore,
    pub(super) generation: u64,
}

impl Installation<'_> {
    /// Replaces the state by the staged one, if the staged data equal what arrived. `applied` is
    /// the encoded last entry and membership of the staged state.
    pub(super) async fn install(&self, mut arrival: Arrival, applied: Bytes) -> Result<(), StoreError> {
        let group = self.state.group;
        self.state.check(arrival.write_rest(&*self.state.disk))?;
        let arrived = arrival.close();
        let mut found = Contents::default();
        let mut rows = SnapshotView::staged(group, self.state.disk.view());
        while let Some(chunk) = self.next_chunk(&mut rows)? {
            found.add(&chunk);
            yield_now().await;
        }
        arrived.compare_with_disk(&found)?;
        let mut batch = Batch::new();
        batch.put(Table::Meta, keys::meta(group, Meta::Installing), applied.clone());
        if let Some(sent) = arrival.shards {
            // A snapshot from before a split can have more shards than a replica that was made after it.
            let own = Shards::read(&*self.state.disk.view(), group)?;
            let kept = Shards { end: own.end.min(sent.end), split: own.split.max(sent.split) };
            kept.write(group, &mut batch);
            if kept.end < own.end {
                // Reads must not be led to the rows that are about to be deleted.
                self.state.set_shards(kept.end);
                batch.delete_range(Table::State, keys::state(kept.end), keys::state(own.end));
            }
        }
        self.write_synced(batch).await?;
        self.finish(applied).await
    }

    /// Called when a group is opened. Finishes an interrupted installation, if there is one.
    /// Otherwise removes staged data, unless a snapshot is still arriving.
    pub(super) async fn recover(&self) -> Result<(), StoreError> {
        let (group, disk) = (self.state.group, &*self.state.disk);
        let marker = disk.get(Table::Meta, &keys::meta(group, Meta::Installing)).map_err(StoreError::from);
        if let Some(applied) = self.state.check(marker)? {
            tracing::warn!(group, "the installation of a snapshot was interrupted; finishing it");
            return self.finish(applied).await;
        }
        if let Ok(mut staged) = self.state.staging_lock.try_lock() {
            self.state.check(clear(group, disk).map_err(StoreError::from))?;
            *staged = Staged::default();
        }
        Ok(())
    }

    /// Replaces the state by the staged one. It can be repeated after a crash, until its last batch
    /// removes the marker.
    async fn finish(&self, applied: Bytes) -> Result<(), StoreError> {
        // After an error the state stays incomplete, until the next open finishes the installation.
        self.state.freshness().replacement_begins();
        let mut replacement = Replacement::new(self.state.group, &*self.state.disk, applied)?;
        self.state.set_shards(replacement.shards.end);
        loop {
            // This fails if the Raft core was abandoned. Then it must not change the state any more.
            let step = {
                let _machine = self.state.lock(self.generation)?;
                self.state.check(replacement.next())?
            };
            match step {
                Step::Rows { bytes } => rest(self.state.disk.pause_after(bytes)).await,
                Step::Last(batch) => {
                    self.write_synced(batch).await?;
                    self.state.freshness().replacement_ended();
                    return Ok(());
                }
            }
        }
    }

    fn next_chunk(&self, rows: &mut SnapshotView) -> Result<Option<Bytes>, StoreError> {
        // This fails if the Raft core was abandoned. Then it must not install the rest of a large state.
        drop(self.state.lock(self.generation)?);
        self.state.check(rows.next_chunk().map_err(StoreError::from))
    }

    /// Writes a batch through the node's writer, so that this task does not block during the fsync.
    async fn write_synced(&self, batch: Batch) -> Result<(), StoreError> {
        let synced = {
            let _machine = self.state.lock(self.generation)?;
            self.log.queue_synced(batch)
        };
        synced.await
    }
}

/// Replaces the state of a group by the staged one, step by step. The steps can be taken again after a crash, until the
/// batch of the last one has removed the marker.
struct Replacement<'a> {
    shards: Range<ShardId>,
    disk: &'a dyn Disk,
    applied: Bytes,
    /// The staged rows. `None` before the old state is removed.
    staged: Option<SnapshotView>,
    rows: Loading,
}

enum Step {
    /// Part of the state was replaced. `bytes` is the length of its rows.
    Rows { bytes: usize },
    /// All rows are written. The caller must sync this batch.
    Last(Batch),
}

impl<'a> Replacement<'a> {
    fn new(group: GroupId, disk: &'a dyn Disk, applied: Bytes) -> Result<Self, StoreError> {
        Ok(Self { shards: stored_shards(&*disk.view(), group)?, disk, applied, staged: None, rows: Loading::default() })
    }

    fn next(&mut self) -> Result<Step, StoreError> {
        let (group, staging) = (self.shards.start, keys::staging(self.shards.start));
        let mut batch = Batch::new();
        let Some(staged) = &mut self.staged else {
            batch.delete(Table::Meta, keys::meta(group, Meta::Applied));
            for of in [self.shards.clone(), keys::applied(group)..keys::applied(group) + 1] {
                remove_state(of, self.disk, &mut batch)?;
            }
            self.disk.write(batch, Durability::Buffered)?;
            self.staged = Some(SnapshotView::staged(group, self.disk.view()));
            return Ok(Step::Rows { bytes: 0 });
        };
        if let Some(chunk) = staged.next_chunk()? {
            let bytes = chunk.len();
            read_chunk(chunk, |key, value| {
                if let Some(key) = stored_key(&self.shards, &key) {
                    self.rows.add(key, value);
                }
            })?;
            if self.rows.is_full() {
                self.rows.write(self.disk)?;
            }
            return Ok(Step::Rows { bytes });
        }
        self.rows.write(self.disk)?;
        batch.put(Table::Meta, keys::meta(group, Meta::Applied), self.applied.clone());
        batch.delete(Table::Meta, keys::meta(group, Meta::Installing));
        batch.delete_range(Table::State, keys::state(staging), keys::state_end(staging));
        Ok(Step::Last(batch))
    }
}

/// Finishes an interrupted installation while the group is not open. Does nothing if there is none.
pub(crate) fn finish_installation(group: GroupId, disk: &dyn Disk) -> Result<(), StoreError> {
    let Some(applied) = disk.get(Table::Meta, &keys::meta(group, Meta::Installing))? else { return Ok(()) };
    let mut replacement = Replacement::new(group, disk, applied)?;
    loop {
        if let Step::Last(batch) = replacement.next()? {
            return Ok(disk.write(batch, Durability::Synced)?);
        }
    }
}
