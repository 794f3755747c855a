//! Purges the entries that all replicas have, before the disk writes them a second time.
//!
//! An entry is in the write-ahead log and in a memtable. It may be deleted once the state that follows from it is flushed. So after
//! each flush of the state, this task purges the logs and then flushes their memtable, which drops the purged entries.
//!
//! Entries that a replica lacks are left to [`crate::store::trim`]. The leader tells its followers which these are, so that the next leader
//! has them, too.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use tokio::{sync::watch, time::timeout};

use crate::{
    Index,
    disk::{Batch, Durability},
    group::GroupInner,
    host::HostInner,
    runtime::blocking,
    types::{LogId, Raft},
};

/// The flush does not wait longer for a group. Its entries are then written to a file, and purged later.
const PATIENCE: Duration = Duration::from_secs(1);

/// All replicas of a group have synced the entries before this index. It is 0 until a leader has said more.
#[derive(Debug, Default)]
pub(crate) struct ReplicatedBefore(AtomicU64);

impl ReplicatedBefore {
    pub(crate) fn get(&self) -> Index {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn raise(&self, index: Index) {
        self.0.fetch_max(index, Ordering::Relaxed);
    }

    /// Takes the progress of the replicas, if this one leads. A replica that has not answered in this term counts as empty.
    pub(crate) fn follow(&self, raft: &Raft) {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        self.raise(metrics.replication.iter().flatten().map(|(_, matched)| after(*matched)).min().unwrap_or(0));
    }
}

/// See [`crate::Host::keep_history`].
#[must_use]
pub struct KeptHistory {
    pub(crate) _count: Arc<()>,
}

fn after(entry: Option<LogId>) -> Index {
    entry.map_or(0, |entry| entry.index + 1)
}

/// Purges after each flush of the state, until the host is dropped or its disk fails.
pub(crate) async fn run(host: Weak<HostInner>, mut state_flushes: watch::Receiver<()>) {
    while state_flushes.changed().await.is_ok() {
        let Some(host) = host.upgrade() else { return };
        let (shared, groups) = (Arc::clone(host.shared()), host.groups());
        drop(host);
        let flush = async {
            if shared.purges_early() {
                join_all(groups.iter().map(|group| timeout(PATIENCE, purge(group)))).await;
            }
            // The deletions were only queued.
            shared.writer().write(Batch::new(), Durability::Buffered).await.ok()?;
            blocking(|| shared.disk().flush_log()).inspect_err(|error| shared.writer().alarm().raise(error)).ok()
        };
        if shared.stopping().run_until_cancelled(flush).await.flatten().is_none() {
            return;
        }
    }
}

/// Purges what all replicas of a group have. `None` if that is too little, or if the Raft core has ended.
async fn purge(group: &GroupInner) -> Option<()> {
    let raft = group.raft()?;
    let applied = after(raft.metrics().borrow_watched().last_applied);
    let end = group.replicated.get().min(applied).min(group.state().outbox().needed_from().unwrap_or(Index::MAX));
    let bytes = group.log.read().as_ref()?.measure(|first, sizes| sizes.since(first).saturating_sub(sizes.since(end)));
    if bytes < group.host().options().early_purge_bytes_min {
        return None;
    }
    raft.trigger().snapshot().await.ok()?;
    raft.wait(None).metrics(|now| after(now.snapshot) >= end, "a snapshot").await.ok()?;
    raft.trigger().purge_log(end.checked_sub(1)?).await.ok()?;
    raft.wait(None).metrics(|now| after(now.purged) >= end, "a purge").await.ok().map(drop)
}
