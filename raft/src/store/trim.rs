//! Keeps the log of a group short: makes snapshots, and purges entries that a snapshot includes.
//!
//! The log is limited by the number of its entries and by their bytes. Entries that another replica
//! still needs stay longer, because otherwise this replica would have to send its whole state:
//! entries that a lagging replica does not have yet, and entries after a snapshot that is being
//! sent. A replica that is not in contact gets no such delay.
//!
//! openraft makes snapshots by the number of entries. This module does the rest. After a start it waits until
//! [`crate::store::older`] has read the whole log, because the sizes are not known before.

use std::{sync::Weak, time::Duration};

use openraft::type_config::async_runtime::watch::WatchReceiver;
use tokio_util::sync::CancellationToken;

use crate::{
    Index, Options, ReplicaId,
    group::GroupInner,
    store::Sizes,
    types::{LogId, Raft},
};

/// Longest time between two checks. In addition, the log is checked after each snapshot.
const INTERVAL: Duration = Duration::from_secs(1);
/// The limits of [`Options`] are for a group with up to this many shards.
const SHARDS_PER_LIMIT: usize = 8;

/// Trims the log, until the Raft core of the group has ended.
pub(crate) async fn run(group: Weak<GroupInner>, raft: Raft, core_ended: &CancellationToken) {
    let mut snapshots = raft.watch_snapshot_progress();
    loop {
        tokio::select! {
            biased;
            changed = snapshots.changed() => if changed.is_err() { return core_ended.cancel() },
            () = tokio::time::sleep(INTERVAL) => {}
        }
        let Some(plan) = group.upgrade().and_then(|group| check(&group, &raft, snapshots.get())) else { return core_ended.cancel() };
        // Both calls fail only if the Raft core has ended. The next check notices it.
        if plan.snapshot {
            let _ended = raft.trigger().snapshot().await;
        }
        if let Some(last) = plan.purge {
            let _ended = raft.trigger().purge_log(last).await;
        }
    }
}

/// What is to be done with a log.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    /// True if a snapshot is to be made.
    snapshot: bool,
    /// The last entry to purge.
    purge: Option<Index>,
}

/// What is known about a group when its log is checked.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// Index after the last entry that the last snapshot includes.
    snapshot: Index,
    /// Index after the last applied entry.
    applied: Index,
    /// The first entry that another replica needs from this log.
    needed: Option<Index>,
}

/// Decides what is to be done now. `snapshot` is the last entry of the last snapshot. `None` if the
/// core has ended.
fn check(group: &GroupInner, raft: &Raft, snapshot: Option<LogId>) -> Option<Plan> {
    group.state().outbox().drop_expired();
    group.state().drop_abandoned();
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.running_state.as_ref().ok()?;
    let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
    // These are read before the outbox. So a view that the outbox makes later includes them.
    let (snapshot, applied) = (next(snapshot), next(metrics.last_applied));
    let options = group.host().options();
    // After this time without contact, a replica counts as gone.
    let lately = 2 * options.election_max;
    let in_contact = |replica: &ReplicaId| {
        let heard = metrics.heartbeat.as_ref().and_then(|heard| *heard.get(replica)?);
        heard.is_some_and(|heard| openraft::Instant::elapsed(&heard.into_inner()) <= lately)
    };
    let others = metrics.replication.iter().flatten().filter(|(replica, _)| **replica != group.replica() && in_contact(replica));
    let lagging = others.map(|(_, matched)| next(*matched));
    let shard_count = group.state().shards().borrow().stored.len();
    let log = group.log.read();
    let log = log.as_ref()?;
    if let Some(last) = log.left_out() {
        return Some(Plan { snapshot: snapshot <= last, purge: (snapshot > last).then_some(last) });
    }
    if !log.is_measured() {
        return Some(Plan::default());
    }
    log.measure(|first, sizes| {
        // Nobody can use a log that begins too late. Then only a snapshot helps.
        let needed = lagging.chain(group.state().outbox().needed_from()).filter(|index| *index >= first).min();
        Some(plan(first, sizes, Progress { snapshot, applied, needed }, &for_shards(options, shard_count)))
    })
}

/// The limits for the log of a group with this number of shards. Its log grows faster, and its snapshot takes longer.
fn for_shards(options: &Options, shard_count: usize) -> Options {
    let times = |limit: u64| limit.saturating_mul(shard_count.div_ceil(SHARDS_PER_LIMIT) as u64);
    Options {
        keep_logs: times(options.keep_logs),
        log_bytes_max: times(options.log_bytes_max),
        needed_log_bytes_max: times(options.needed_log_bytes_max),
        ..options.clone()
    }
}

/// Decides what is to be done with a log whose first entry is `first`.
fn plan(first: Index, sizes: &Sizes, now: Progress, options: &Options) -> Plan {
    let applied_since_snapshot = sizes.since(now.snapshot).saturating_sub(sizes.since(now.applied));
    let by_count = now.snapshot.saturating_sub(options.keep_logs);
    let usual = by_count.max(sizes.end_within(options.log_bytes_max)).min(now.snapshot);
    let at_least = sizes.end_within(options.needed_log_bytes_max).min(usual);
    let end = now.needed.map_or(usual, |needed| needed.clamp(at_least, usual));
    // Purge many entries at once, because each purge costs a write.
    let many = end >= first.saturating_add(options.keep_logs.clamp(1, 1024));
    let large = sizes.since(first).saturating_sub(sizes.since(end)) > options.log_bytes_max / 16;
    Plan { snapshot: applied_since_snapshot > options.log_bytes_max, purge: (end > first && (many || large)).then(|| end - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn options() -> Options {
        Options { keep_logs: 1000, log_bytes_max: 16 * MIB, needed_log_bytes_max: 64 * MIB, ..Options::default() }
    }

    /// A log of entries that have 1 MiB each.
    fn large_entries(indexes: std::ops::Range<Index>) -> Sizes {
        let mut sizes = Sizes::default();
        indexes.for_each(|index| sizes.push(index, 1 << 20));
        sizes
    }

    #[test]
    fn a_snapshot_is_made_when_many_bytes_were_applied_since_the_last_one() {
        let sizes = large_entries(0..100);
        let made = |snapshot, applied| plan(0, &sizes, Progress { snapshot, applied, needed: None }, &options()).snapshot;
        assert!(!made(50, 66));
        assert!(made(50, 68));
        // Entries that are not applied yet can't be in a snapshot.
        assert!(!made(50, 50));
    }

    #[test]
    fn a_log_of_large_entries_is_purged_by_its_bytes() {
        let sizes = large_entries(0..100);
        let purged = |snapshot, needed| plan(0, &sizes, Progress { snapshot, applied: 100, needed }, &options()).purge;
        assert_eq!(purged(100, None), Some(83), "16 entries stay");
        assert_eq!(purged(50, None), Some(49), "entries that no snapshot includes stay");
        assert_eq!(purged(0, None), None);
        assert_eq!(purged(100, Some(70)), Some(69), "entries that a replica needs stay");
        assert_eq!(purged(100, Some(10)), Some(35), "but not more than 64 MiB");
        assert_eq!(purged(100, Some(99)), Some(83), "a replica that needs less changes nothing");
    }

    #[test]
    fn a_log_of_small_entries_is_purged_by_their_number() {
        let mut sizes = Sizes::default();
        (0..5000).for_each(|index| sizes.push(index, 100));
        let purged = |first, snapshot| plan(first, &sizes, Progress { snapshot, applied: 5000, needed: None }, &options()).purge;
        assert_eq!(purged(0, 3000), Some(1999));
        assert_eq!(purged(1500, 3000), None, "too few to be worth a write");
        assert_eq!(purged(0, 900), None);
    }

    #[test]
    fn sizes_follow_the_log() {
        let mut sizes = large_entries(10..20);
        assert_eq!((sizes.since(10), sizes.since(19), sizes.end_within(3 * MIB)), (10 * MIB, MIB, 17));
        sizes.truncate(15);
        assert_eq!((sizes.since(10), sizes.since(14)), (5 * MIB, MIB));
        sizes.purge(13);
        assert_eq!((sizes.since(0), sizes.end_within(0), sizes.end_within(9 * MIB)), (2 * MIB, Index::MAX, 13));
    }
}
