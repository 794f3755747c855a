//! Detects that this replica has applied other entries than its leader has.
//!
//! This can't happen while every node keeps what it confirmed. But a node with an old copy of its
//! data folder, or with a disk that ignores fsync, can help to elect a leader that lacks committed
//! entries. openraft does not compare entries up to the committed index, so replicas that differ
//! would both continue. Therefore this module compares what a leader sends with the entries that
//! are applied here, wherever both have the same index.
//!
//! A replica that differs continues to follow, because the group may need it for a majority. But it
//! is not healthy, and does not stand for election. Only a snapshot from the leader repairs it,
//! because the snapshot replaces the whole state. To follow, it may have to cut applied entries off its
//! log. If it stops while its log is that short, the next start refuses the replica as corrupt.

use std::{
    cmp::Ordering::{Equal, Greater, Less},
    mem::discriminant,
    sync::atomic::Ordering,
};

use openraft::type_config::async_runtime::watch::WatchReceiver;

use crate::{
    GroupId, Index,
    disk::{Batch, Disk, DiskError, Table},
    group::GroupInner,
    store::keys::{self, Meta},
    types::{AppendRequest, LogId, Payload, Raft, RaftEntry},
};

/// Value of `GroupInner::differs` for a replica that agrees with its leader. No entry has this
/// index.
const NO_DIFFERENCE: Index = Index::MAX;

/// Reads the index at which the replica was found to differ from its leader. Returns
/// [`NO_DIFFERENCE`] if it does not differ.
pub(crate) fn load(disk: &dyn Disk, group: GroupId) -> Result<Index, DiskError> {
    let stored = disk.get(Table::Meta, &keys::meta(group, Meta::Differs))?;
    Ok(stored.and_then(|bytes| Some(Index::from_be_bytes(bytes[..].try_into().ok()?))).unwrap_or(NO_DIFFERENCE))
}

/// Returns true if the two ids show that this replica and its leader have different entries. A
/// deposed leader may have other entries that never committed; they do not count, because its
/// request is refused.
fn have_different_entries(here: LogId, sent: LogId, request: &AppendRequest) -> bool {
    here != sent && here.leader_id.term <= request.vote.leader_id.term
}

impl GroupInner {
    /// Index of the first entry at which the leader was seen to have another entry than the one
    /// applied here. `None` if no difference was seen.
    pub(crate) fn differs_at(&self) -> Option<Index> {
        Some(self.differs.load(Ordering::Relaxed)).filter(|index| *index != NO_DIFFERENCE)
    }

    /// Compares the entries that a leader sends with the ones applied here. Requests with only new
    /// entries cost almost nothing.
    pub(crate) fn compare(&self, raft: &Raft, request: &AppendRequest) {
        if self.differs_at().is_some() {
            return;
        }
        let Some(applied) = raft.data_metrics().borrow_watched().last_applied else { return };
        let before = request.prev_log_id.filter(|id| match self.applied_id(applied, id.index) {
            Some(here) => have_different_entries(here, *id, request),
            None => false,
        });
        // It is enough to compare the last entry that is both in the request and applied here. If
        // it is the same, all entries before it are the same, too.
        let last = || {
            let first = request.entries.first()?.log_id.index;
            let common = usize::try_from(applied.index.checked_sub(first)?).unwrap_or(usize::MAX);
            let entry = request.entries.get(common).or(request.entries.last())?;
            let here = self.applied_entry(entry.log_id.index)?;
            let same = match (&here.payload, &entry.payload) {
                (Payload::Normal(here), Payload::Normal(sent)) => here == sent,
                (here, sent) => discriminant(here) == discriminant(sent),
            };
            (have_different_entries(here.log_id, entry.log_id, request) || (here.log_id == entry.log_id && !same)).then_some(entry.log_id)
        };
        if let Some(id) = before.or_else(last) {
            self.record_difference(raft, id.index);
        }
    }

    fn applied_id(&self, applied: LogId, index: Index) -> Option<LogId> {
        match index.cmp(&applied.index) {
            Less => self.applied_entry(index).map(|entry| entry.log_id),
            Equal => Some(applied),
            Greater => None,
        }
    }

    /// Reads an applied entry from the log. `None` if it was purged.
    fn applied_entry(&self, index: Index) -> Option<RaftEntry> {
        self.log.read().as_ref()?.entry(index)
    }

    fn record_difference(&self, raft: &Raft, index: Index) {
        self.differs.store(index, Ordering::Relaxed);
        raft.runtime_config().elect(false);
        tracing::error!(
            group = self.id(),
            replica = self.replica(),
            index,
            "this replica has applied another entry at this index than its leader. A node of the group lost data that it had confirmed, for example because \
             it runs on an old copy of its data folder"
        );
        let mut batch = Batch::new();
        batch.put(Table::Meta, keys::meta(self.id(), Meta::Differs), index.to_be_bytes().to_vec());
        self.host().writer().queue_unsynced(batch);
    }

    /// Clears the mark of a difference, after a snapshot from the leader has replaced the whole
    /// state.
    pub(crate) fn clear_difference(&self, raft: &Raft) {
        if self.differs.swap(NO_DIFFERENCE, Ordering::Relaxed) != NO_DIFFERENCE {
            raft.runtime_config().elect(true);
            let mut batch = Batch::new();
            batch.delete(Table::Meta, keys::meta(self.id(), Meta::Differs));
            self.host().writer().queue_unsynced(batch);
        }
    }
}
