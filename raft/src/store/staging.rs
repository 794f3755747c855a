//! Receives a snapshot: stages it beside the state, and compares it with what was sent. Then
//! [`super::installation`] replaces the state by it.
//!
//! If a transfer breaks, the staged chunks stay, and the next transfer of the same snapshot can
//! continue after them. They are dropped when the sender has given up that snapshot, too.
//!
//! Invariant: the staged data are exactly the chunks that [`Staged`] counts. The last ones may still be
//! in memory. Only one [`Arrival`] at a time adds to them, and nothing else removes them while it
//! exists. The Raft core may restart while a snapshot arrives. The new core then installs it.

use std::{
    ops::{ControlFlow, Range},
    sync::Arc,
};

use bytes::{BufMut, Bytes, BytesMut};
use quorus_proto::peer::RaftSnapshotEnd;
use sha2::{Digest, Sha256};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::Instant,
};

use super::{StoreError, loading::Loading, outgoing::KEPT_FOR, snapshot::read_chunk};
use crate::{
    GroupId, ShardId,
    disk::{Batch, Disk, DiskError, Durability, Order, Table},
    store::{
        keys::{self, Meta},
        shards::Shards,
    },
};

/// Lock for the staging area of a group, which has room for one snapshot.
pub(crate) type StagingLock = Arc<Mutex<Staged>>;

/// Counts and hashes the chunks of a snapshot, so that the receiver can prove that it is complete.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    chunks: u64,
    bytes: u64,
    hash: Sha256,
}

impl Contents {
    /// Adds a chunk.
    pub(crate) fn add(&mut self, chunk: &[u8]) {
        self.chunks += 1;
        self.bytes += chunk.len() as u64;
        self.hash.update(chunk);
    }

    /// The last message of a snapshot that consists of the chunks so far. It states their number,
    /// length and digest.
    pub(crate) fn seal(&self) -> RaftSnapshotEnd {
        RaftSnapshotEnd { chunks: self.chunks, bytes: self.bytes, digest: self.digest() }
    }

    /// Returns true if the chunks so far are exactly the ones that the sender stated. A sender may
    /// omit the digest.
    pub(crate) fn is_sealed_by(&self, seal: &RaftSnapshotEnd) -> bool {
        (seal.chunks, seal.bytes) == (self.chunks, self.bytes) && (seal.digest.is_empty() || seal.digest == self.digest())
    }

    /// SHA-256 of all chunks, one after the other. It depends only on the rows, not on how they
    /// were split into chunks.
    fn digest(&self) -> Bytes {
        Bytes::copy_from_slice(&self.hash.clone().finalize())
    }

    /// Returns an error if the data that were found on disk are not the ones that have arrived.
    pub(super) fn compare_with_disk(&self, found: &Self) -> Result<(), StoreError> {
        if self.bytes == found.bytes && self.digest() == found.digest() {
            return Ok(());
        }
        let (found, arrived) = (found.bytes, self.bytes);
        let reason =
            format!("a snapshot is not installed: {arrived} bytes arrived, and the {found} bytes that are staged are not the same");
        Err(StoreError::Corrupt(reason))
    }
}

/// What is staged for a group.
#[derive(Debug, Default)]
pub(crate) struct Staged {
    /// Id of the snapshot that the chunks belong to. 0 if no transfer can continue after them.
    snapshot: u64,
    contents: Contents,
    /// The last rows, which are not on disk yet.
    rows: Loading,
    /// When the last chunk arrived. `None` before the first one, and once the installation has begun.
    arrived_at: Option<Instant>,
    /// True if the replica is being deleted. Then nothing may be staged any more.
    closed: bool,
}

impl Staged {
    /// The staging area of a replica that is being deleted.
    pub(super) fn closed() -> Self {
        Self { closed: true, ..Self::default() }
    }

    /// Number, length and digest of the chunks that are staged of a snapshot.
    pub(super) fn of(&self, snapshot: u64) -> RaftSnapshotEnd {
        if self.snapshot == snapshot { self.contents.seal() } else { Contents::default().seal() }
    }

    /// True if chunks are staged, and their sender does not keep the rest of the snapshot any more.
    pub(super) fn is_abandoned(&self) -> bool {
        self.arrived_at.is_some_and(|at| at.elapsed() >= KEPT_FOR)
    }
}

/// A snapshot that is arriving. While it exists, nothing else is staged for the group, and nothing
/// removes the staged data.
#[derive(Debug)]
pub(crate) struct Arrival {
    staged: OwnedMutexGuard<Staged>,
    /// The shards of the sender. `None` if they are those of this replica.
    pub(crate) shards: Option<Shards>,
}

impl Arrival {
    /// Empties the staging area for a new snapshot. `None` while another one arrives, or if the replica is
    /// being deleted. `snapshot` is 0 if the sender can't continue a broken transfer.
    pub(super) fn begin(group: GroupId, disk: &dyn Disk, staging_lock: &StagingLock, snapshot: u64) -> Result<Option<Self>, StoreError> {
        let Ok(mut staged) = Arc::clone(staging_lock).try_lock_owned() else { return Ok(None) };
        if staged.closed {
            return Ok(None);
        }
        if disk.get(Table::Meta, &keys::meta(group, Meta::Installing))?.is_some() {
            // An earlier installation failed half-way. The next open finishes it, and needs the
            // staged data for that.
            return Ok(None);
        }
        clear(group, disk)?;
        *staged = Staged { snapshot, ..Staged::default() };
        Ok(Some(Self { staged, shards: None }))
    }

    /// Continues after the chunks that an earlier transfer of the same snapshot has staged. `None`
    /// if these are not the chunks that the sender leaves out.
    pub(super) fn resume(staging_lock: &StagingLock, snapshot: u64, left_out: &RaftSnapshotEnd) -> Option<Self> {
        let staged = Arc::clone(staging_lock).try_lock_owned().ok()?;
        let same = snapshot != 0 && staged.snapshot == snapshot && staged.contents.is_sealed_by(left_out);
        same.then_some(Self { staged, shards: None })
    }

    /// Count and hash of the chunks that have arrived.
    pub(crate) fn contents(&self) -> &Contents {
        &self.staged.contents
    }

    /// Adds a chunk to the staging area.
    pub(super) fn stage(&mut self, group: GroupId, disk: &dyn Disk, chunk: Bytes) -> Result<(), StoreError> {
        self.staged.arrived_at = Some(Instant::now());
        // If this fails half-way, no other transfer may continue after it.
        let snapshot = std::mem::take(&mut self.staged.snapshot);
        self.staged.contents.add(&chunk);
        let prefix = keys::staging(group).to_be_bytes();
        read_chunk(chunk, |key, value| self.staged.rows.add(with_prefix(prefix, &key), value))?;
        if self.staged.rows.is_full() {
            self.staged.rows.write(disk)?;
        }
        self.staged.snapshot = snapshot;
        Ok(())
    }

    /// Writes the rows that are still in memory. Must be called after the last chunk.
    pub(super) fn write_rest(&mut self, disk: &dyn Disk) -> Result<(), StoreError> {
        Ok(self.staged.rows.write(disk)?)
    }

    /// Returns the count and hash of the chunks. No other transfer can continue after them any more.
    /// The staged data stay protected as long as the arrival exists.
    pub(crate) fn close(&mut self) -> Contents {
        std::mem::take(&mut *self.staged).contents
    }
}

fn with_prefix(prefix: [u8; 4], key: &[u8]) -> Bytes {
    let mut whole = BytesMut::with_capacity(4 + key.len());
    whole.put_slice(&prefix);
    whole.put_slice(key);
    whole.freeze()
}

/// Removes the staged data of a group.
pub(super) fn clear(group: GroupId, disk: &dyn Disk) -> Result<(), DiskError> {
    let mut batch = Batch::new();
    let staging = keys::staging(group);
    remove_state(staging..staging + 1, disk, &mut batch)?;
    disk.write(batch, Durability::Buffered)
}

/// Adds the removal of all rows with these prefixes to the batch, if there are any. A needless removal would cost much: the
/// disk keeps a marker for it, and would have to merge the marker with new rows.
pub(super) fn remove_state(prefixes: Range<ShardId>, disk: &dyn Disk, batch: &mut Batch) -> Result<(), DiskError> {
    let (from, to) = (keys::state(prefixes.start), keys::state(prefixes.end));
    let mut is_empty = true;
    disk.scan(Table::State, &from, &to, Order::Forward, &mut |_, _| {
        is_empty = false;
        ControlFlow::Break(())
    })?;
    if !is_empty {
        batch.delete_range(Table::State, from, to);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{advance, pause, resume, sleep, timeout};

    use super::*;
    use crate::{
        disk::MemoryDisk,
        testing::{GROUP, open},
    };

    /// A chunk with one row.
    fn chunk(key: u8, value_bytes: u32) -> Bytes {
        let mut chunk = BytesMut::new();
        chunk.put_u32(1);
        chunk.put_u32(value_bytes);
        chunk.put_u8(key);
        chunk.put_bytes(0, value_bytes as usize);
        chunk.freeze()
    }

    #[tokio::test]
    async fn a_broken_transfer_that_nobody_continues_leaves_nothing_in_memory_or_on_disk() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let (host, group) = open(&disk).await;
        let state = group.inner().state();
        let mut arrival = state.receive(1).unwrap().unwrap();
        state.stage(&mut arrival, chunk(1, 300 << 10)).await.unwrap();
        state.stage(&mut arrival, chunk(2, 10)).await.unwrap();
        drop(arrival);
        let is_on_disk = |key: u8| disk.get(Table::State, &with_prefix(keys::staging(GROUP).to_be_bytes(), &[key])).unwrap().is_some();
        state.drop_abandoned();
        assert_eq!((state.staged(1).unwrap().chunks, [1, 2].map(is_on_disk)), (2, [true, false]), "the sender may still continue");

        pause();
        advance(KEPT_FOR).await;
        resume();
        let dropped = async {
            while state.staged(1).unwrap().chunks > 0 {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(KEPT_FOR / 10, dropped).await.expect("the chunks are dropped");
        // This would write a row that is still in memory.
        state.staging_lock.try_lock().unwrap().rows.write(&*disk).unwrap();
        assert_eq!([1, 2].map(is_on_disk), [false, false]);
        host.shutdown().await;
    }
}
