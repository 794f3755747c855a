//! The snapshot that a replica sends. If a transfer breaks, the viewed state is kept for a while,
//! so that the next attempt only sends the rest.
//!
//! All transfers of a group that run at the same time send the same view. So openraft, which does
//! not say for which replica it wants a snapshot, always gets the right one.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorus_proto::peer::RaftSnapshotEnd;
use tokio::time::Instant;

use super::{Contents, SnapshotData, StoreError, snapshot::SnapshotView};
use crate::{
    GroupId, Index, ReplicaId,
    disk::{Disk, DiskError},
    runtime,
    store::shards::Shards,
    types::{Snapshot, SnapshotMeta},
};

/// How long the view is kept after a transfer broke. Meanwhile RocksDB can't remove old data.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(300);

/// A view with damaged rows is replaced after this time, plus four times as long as it took to reach them. With a new view, the
/// transfer begins again.
const DAMAGED_KEPT_FOR: Duration = Duration::from_secs(10);

/// How long the log is kept for a replica that has just installed a snapshot. By then openraft knows
/// that the replica continues after the snapshot.
const CONTINUES_WITHIN: Duration = Duration::from_secs(30);

/// Number of positions that are remembered for each transfer. With 256 KiB for each chunk this is
/// far more than the buffers between sender and receiver hold.
const POSITIONS_MAX: usize = 256;

/// A place between two chunks of a snapshot.
#[derive(Clone)]
pub(crate) struct Position {
    /// The chunks before this place.
    before: Contents,
    rest: SnapshotView,
}

impl Position {
    /// Moves behind the next chunk, and returns it. `None` at the end.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Bytes>, DiskError> {
        let chunk = self.rest.next_chunk()?;
        if let Some(chunk) = &chunk {
            self.before.add(chunk);
        }
        Ok(chunk)
    }

    /// Number, length and digest of the chunks before this place.
    pub(crate) fn seal(&self) -> RaftSnapshotEnd {
        self.before.seal()
    }
}

/// A view of the state that is sent to one or more replicas.
pub(crate) struct Outgoing {
    /// Random and never 0. It tells the receiver to which snapshot its staged chunks belong.
    id: u64,
    made: Instant,
    /// Set when a chunk could not be read.
    given_up_at: OnceLock<Instant>,
    meta: SnapshotMeta,
    start: Position,
    /// The progress of the transfers that have begun and not ended yet.
    trails: Mutex<BTreeMap<ReplicaId, Trail>>,
    outbox: Weak<Outbox>,
}

/// The way of a transfer through the chunks.
struct Trail {
    /// The last places that it has passed, in order.
    positions: VecDeque<Position>,
    /// When the last chunk was sent.
    moved: Instant,
}

impl Outgoing {
    pub(super) fn new(view: SnapshotView, outbox: Weak<Outbox>) -> Result<Arc<Self>, StoreError> {
        let (meta, start) = (view.meta()?, Position { before: Contents::default(), rest: view });
        Ok(Arc::new(Self {
            id: runtime::random() | 1,
            made: Instant::now(),
            given_up_at: OnceLock::new(),
            meta,
            start,
            trails: Mutex::default(),
            outbox,
        }))
    }

    pub(super) fn into_snapshot(self: Arc<Self>) -> Snapshot {
        openraft::Snapshot { meta: self.meta.clone(), snapshot: SnapshotData::View(self) }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The shards whose rows it has.
    pub(crate) fn shards(&self) -> Shards {
        self.start.rest.shards()
    }

    /// The place before the first chunk.
    pub(crate) fn start(&self) -> Position {
        self.start.clone()
    }

    /// Index of the first entry that the viewed state does not include.
    fn next_index(&self) -> Index {
        self.meta.last_log_id.map_or(0, |last| last.index + 1)
    }
}

/// One attempt to send a snapshot to a replica. If it is dropped before everything has arrived, the
/// view is kept for the next attempt.
pub(crate) struct Transfer {
    outgoing: Arc<Outgoing>,
    replica: ReplicaId,
}

impl Transfer {
    pub(crate) fn new(outgoing: Arc<Outgoing>, replica: ReplicaId) -> Self {
        Self { outgoing, replica }
    }

    /// True if an earlier attempt has sent a part of the snapshot.
    pub(crate) fn has_begun(&self) -> bool {
        self.outgoing.trails.lock().contains_key(&self.replica)
    }

    /// The place behind the chunks that the replica has staged. The start, if they are not the first
    /// chunks of this snapshot.
    pub(crate) fn resume(&self, staged: &RaftSnapshotEnd) -> Position {
        let trails = self.outgoing.trails.lock();
        let mut positions = trails.get(&self.replica).into_iter().flat_map(|trail| &trail.positions);
        let found = positions.find(|position| position.before.is_sealed_by(staged));
        found.unwrap_or(&self.outgoing.start).clone()
    }

    /// Must be called when the replica has installed the snapshot.
    pub(crate) fn installed(self) {
        let none_is_open = {
            let mut trails = self.outgoing.trails.lock();
            trails.remove(&self.replica);
            trails.is_empty()
        };
        if let Some(outbox) = self.outgoing.outbox.upgrade() {
            outbox.installed(&self.outgoing, none_is_open);
        }
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let moved = self.outgoing.trails.lock().get(&self.replica).map(|trail| trail.moved);
        if let (Some(moved), Some(outbox)) = (moved, self.outgoing.outbox.upgrade()) {
            outbox.keep(&self.outgoing, moved + KEPT_FOR);
        }
    }
}

/// Records how far a transfer is. It belongs to the stream of chunks, which may live a little longer
/// than the [`Transfer`].
pub(crate) struct Progress {
    outgoing: Arc<Outgoing>,
    replica: ReplicaId,
}

impl Progress {
    pub(crate) fn of(transfer: &Transfer) -> Self {
        Self { outgoing: Arc::clone(&transfer.outgoing), replica: transfer.replica }
    }

    /// Called when a chunk can't be read. A later attempt gets a new view, in which the damaged rows may be removed.
    pub(crate) fn unreadable(&self) {
        let given_up_at = *self.outgoing.given_up_at.get_or_init(|| Instant::now() + DAMAGED_KEPT_FOR + 4 * self.outgoing.made.elapsed());
        if let Some(outbox) = self.outgoing.outbox.upgrade() {
            let mut current = outbox.current.lock();
            if Weak::ptr_eq(&current.outgoing, &Arc::downgrade(&self.outgoing)) && Instant::now() >= given_up_at {
                (current.outgoing, current.kept) = (Weak::new(), None);
            }
        }
    }

    /// Called when a chunk is sent. `position` is the place behind it.
    pub(crate) fn passed(&self, position: &Position) {
        let mut trails = self.outgoing.trails.lock();
        let moved = Instant::now();
        let trail = trails.entry(self.replica).or_insert_with(|| Trail { positions: VecDeque::new(), moved });
        if trail.positions.len() == POSITIONS_MAX {
            trail.positions.pop_front();
        }
        trail.positions.push_back(position.clone());
        trail.moved = moved;
    }
}

/// The snapshot that a group is sending, or was sending a short time ago.
#[derive(Default)]
pub(crate) struct Outbox {
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    /// The last snapshot that openraft got, as long as something uses it.
    outgoing: Weak<Outgoing>,
    /// Keeps `outgoing` until this time, because a transfer broke.
    kept: Option<(Arc<Outgoing>, Instant)>,
    /// Index at which a replica continues that has just installed a snapshot. Valid until this
    /// time.
    continues: Option<(Index, Instant)>,
}

impl Outbox {
    /// The snapshot to be sent now: the current one as long as the log, whose first entry is
    /// `log_first`, continues it, otherwise a new one.
    pub(super) fn snapshot(self: &Arc<Self>, group: GroupId, disk: &dyn Disk, log_first: Index) -> Result<Snapshot, StoreError> {
        self.drop_expired();
        let mut current = self.current.lock();
        if let Some(outgoing) = current.outgoing.upgrade()
            && outgoing.next_index() >= log_first
        {
            return Ok(outgoing.into_snapshot());
        }
        // The view is made while `current` is locked. So `needed_from` either knows it, or was
        // called before it was made.
        let outgoing = Outgoing::new(SnapshotView::new(group, disk.view())?, Arc::downgrade(self))?;
        (current.outgoing, current.kept) = (Arc::downgrade(&outgoing), None);
        Ok(outgoing.into_snapshot())
    }

    /// Index of the first log entry that the receivers of the current snapshot will need.
    pub(crate) fn needed_from(&self) -> Option<Index> {
        let current = self.current.lock();
        let sending = current.outgoing.upgrade().map(|outgoing| outgoing.next_index());
        let continues = current.continues.filter(|(_, until)| Instant::now() < *until).map(|(index, _)| index);
        sending.into_iter().chain(continues).min()
    }

    /// Releases the kept view if its time is over. Must be called regularly.
    pub(crate) fn drop_expired(&self) {
        let mut current = self.current.lock();
        if current.kept.as_ref().is_some_and(|(_, until)| *until <= Instant::now()) {
            current.kept = None;
        }
    }

    /// Called when the group is opened. Transfers of the previous Raft core are not resumed.
    pub(super) fn clear(&self) {
        *self.current.lock() = Current::default();
    }

    /// Keeps the view if it is still the current one. Attempts that send nothing do not prolong the
    /// time.
    fn keep(&self, outgoing: &Arc<Outgoing>, until: Instant) {
        let mut current = self.current.lock();
        if Weak::ptr_eq(&current.outgoing, &Arc::downgrade(outgoing)) {
            let until = current.kept.as_ref().map_or(until, |(_, earlier)| until.max(*earlier));
            current.kept = Some((Arc::clone(outgoing), until));
        }
    }

    fn installed(&self, outgoing: &Arc<Outgoing>, none_is_open: bool) {
        let mut current = self.current.lock();
        if Weak::ptr_eq(&current.outgoing, &Arc::downgrade(outgoing)) {
            current.continues = Some((outgoing.next_index(), Instant::now() + CONTINUES_WITHIN));
            if none_is_open {
                current.kept = None;
            }
        }
    }
}
