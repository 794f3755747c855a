//! What the Raft core, the handles and the gRPC service share of a replica's state, see [`super::state`].

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorus_proto::peer::RaftSnapshotEnd;
use tokio::{
    sync::{oneshot, watch},
    task::yield_now,
    time::sleep,
};

use super::{
    Arrival, StoreError,
    deferred::Demand,
    outgoing::Outbox,
    staging::{Staged, StagingLock},
};
use crate::{
    GroupId, GroupShards, Index, ShardId, SplitOff, StateMachine,
    disk::{Disk, View},
    group::freshness::Freshness,
    runtime::blocking,
    store::writer::Alarm,
};

type WantedView = (Index, oneshot::Sender<Box<dyn View>>);

/// The part of the state that outlives a restart of the Raft core: the state machine, and the
/// watched index.
pub(crate) struct StateShared {
    pub(super) group: GroupId,
    pub(super) disk: Arc<dyn Disk>,
    alarm: Alarm,
    pub(super) machine: Mutex<Box<dyn StateMachine>>,
    pub(super) applied: watch::Sender<Index>,
    shards: watch::Sender<GroupShards>,
    pub(super) split_off: watch::Sender<SplitOff>,
    pub(super) demand: Demand,
    freshness: Freshness,
    /// Held while a snapshot arrives, so that only one is staged at a time.
    pub(super) staging_lock: StagingLock,
    pub(super) outbox: Arc<Outbox>,
    /// Number of times the state was opened. A Raft core that was abandoned may still try to apply a batch. Its store
    /// has a lower number, and is refused.
    pub(super) generation: AtomicU64,
    /// A reader that wants the disk as it is right after the entry with this index.
    pub(crate) wanted_view: Mutex<Option<WantedView>>,
}

impl StateShared {
    pub(crate) fn new(
        shards: Range<ShardId>,
        disk: Arc<dyn Disk>,
        alarm: Alarm,
        machine: Box<dyn StateMachine>,
        split_off: watch::Sender<SplitOff>,
    ) -> Arc<Self> {
        let (group, shards) = (shards.start, watch::Sender::new(GroupShards { stored: shards.clone(), led: shards }));
        let (machine, applied, generation) = (Mutex::new(machine), watch::Sender::new(0), AtomicU64::new(0));
        let (demand, freshness, staging_lock, outbox) = (Demand::default(), Freshness::default(), StagingLock::default(), Arc::default());
        Arc::new(Self {
            group,
            disk,
            alarm,
            machine,
            applied,
            shards,
            split_off,
            demand,
            freshness,
            staging_lock,
            outbox,
            generation,
            wanted_view: Mutex::default(),
        })
    }

    pub(crate) fn shards(&self) -> &watch::Sender<GroupShards> {
        &self.shards
    }

    /// Publishes a lower end of the shards. This must come before the applied index that goes with it.
    pub(super) fn set_shards(&self, end: ShardId) {
        self.shards.send_if_modified(|shards| {
            let is_lower = end < shards.stored.end;
            (shards.stored.end, shards.led.end) = (shards.stored.end.min(end), shards.led.end.min(end));
            is_lower
        });
    }

    /// Watches the index of the last entry that the state includes. Deferred entries are not included.
    pub(crate) fn applied(&self) -> watch::Receiver<Index> {
        self.applied.subscribe()
    }

    /// Must be called before waiting for an entry to be applied. Then the entry is not deferred.
    pub(crate) fn want(&self, index: Index) {
        if *self.applied.borrow() < index {
            self.demand.want(index);
        }
    }

    /// Index of the last deferred entry. `None` if the state includes all entries that are known to be committed.
    pub(crate) fn last_deferred(&self) -> Option<Index> {
        self.demand.last_deferred()
    }

    pub(crate) fn freshness(&self) -> &Freshness {
        &self.freshness
    }

    /// The snapshot that is being sent.
    pub(crate) fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Prepares for an arriving snapshot. `None` while another one arrives. `snapshot` is its id, or
    /// 0 if it has none.
    pub(crate) fn receive(&self, snapshot: u64) -> Result<Option<Arrival>, StoreError> {
        self.check(Arrival::begin(self.group, self.disk.as_ref(), &self.staging_lock, snapshot))
    }

    /// Prepares for the rest of a snapshot, whose first chunks are staged. `None` if the staged
    /// chunks are not the ones that the sender leaves out.
    pub(crate) fn receive_rest(&self, snapshot: u64, left_out: &RaftSnapshotEnd) -> Option<Arrival> {
        Arrival::resume(&self.staging_lock, snapshot, left_out)
    }

    /// Number, length and digest of the chunks that are staged of a snapshot. `None` while a
    /// snapshot arrives.
    pub(crate) fn staged(&self, snapshot: u64) -> Option<RaftSnapshotEnd> {
        self.staging_lock.try_lock().ok().map(|staged| staged.of(snapshot))
    }

    /// Drops the chunks of a broken transfer that can't be continued any more. Must be called regularly.
    pub(crate) fn drop_abandoned(&self) {
        if self.staging_lock.try_lock().is_ok_and(|staged| staged.is_abandoned()) {
            // A new arrival empties the staging area. If the disk fails, the alarm has the reason.
            let _empty = self.receive(0);
        }
    }

    /// Stages a chunk of an arriving snapshot. Returns when the next one may follow.
    pub(crate) async fn stage(&self, arrival: &mut Arrival, chunk: Bytes) -> Result<(), StoreError> {
        let bytes = chunk.len();
        self.check(arrival.stage(self.group, self.disk.as_ref(), chunk))?;
        rest(self.disk.pause_after(bytes)).await;
        Ok(())
    }

    /// Refuses whatever a Raft core that was stopped still tries to apply, and all snapshots. Returns when none arrives
    /// any more. The group must be stopped, because that ends a transfer.
    pub(crate) async fn close(&self) {
        {
            let _applying = blocking(|| self.machine.lock());
            self.generation.fetch_add(1, Ordering::SeqCst);
        }
        *self.staging_lock.lock().await = Staged::closed();
    }

    /// Locks the machine, for a Raft core that opened the state as this generation. Returns an error if the state was
    /// opened again since then.
    pub(super) fn lock(&self, generation: u64) -> Result<MutexGuard<'_, Box<dyn StateMachine>>, StoreError> {
        let machine = self.machine.lock();
        if self.generation.load(Ordering::SeqCst) != generation {
            return Err(StoreError::Corrupt("the group was opened again; this core was abandoned".to_owned()));
        }
        Ok(machine)
    }

    /// Raises the alarm if a disk operation failed, because nothing may be written after that.
    pub(super) fn check<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(StoreError::Disk(error)) = &result {
            self.alarm.raise(error);
        }
        result
    }
}

/// Waits for this time, or at least lets other tasks run.
pub(super) async fn rest(pause: Duration) {
    if pause.is_zero() { yield_now().await } else { sleep(pause).await }
}
