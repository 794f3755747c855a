//! Points in the code where a test can make a node crash, exactly between two steps. There are six more functions
//! for tests. One stops the replica of group 0 for a while, and one all threads but those of Raft. One hides which formats the node can read, so that it
//! looks like a program of the release before. One simulates a full disk. One ends background tasks. One makes memtables small.
//!
//! Crash points exist only in builds with debug assertions, and only if `QUORUS_CRASH_AT=<point>@<marker file>` is
//! set. The first node that reaches the point creates the marker file and aborts, as if by `kill -9`. If the marker
//! file already exists, nothing happens.

use quorus_tasks::Tasks;

/// A crash point. It lies between the step in its name and the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPoint {
    /// A lease was decided, but not proposed yet.
    LeaseDecided,
    /// A lease was applied, but its task was not sent yet.
    LeaseApplied,
    /// The end of an attempt was decided, but not proposed yet.
    OutcomeDecided,
    /// The end of an attempt was applied, but not acknowledged yet.
    OutcomeApplied,
    /// The shard of a child run has accepted it, but the parent's shard has not recorded this yet.
    ChildAccepted,
    /// The shard of a parent has recorded the end of a child run, but the child's shard does not
    /// know this yet.
    ParentTold,
    /// A node that makes a cluster has stored the id of that cluster, but has no replica of group 0 yet.
    ClusterNamed,
    /// A new node has stored its number, but has no state of the cluster yet.
    Joined,
    /// Group 0 has recorded that a replica moves, but its Raft group has not changed yet.
    MoveBegun,
    /// A replica that joins a shard was added without a vote, but has no data yet.
    LearnerAdded,
    /// The new replica has caught up, but has no vote yet.
    LearnerCaughtUp,
    /// The new replica votes in place of the old one, but group 0 has not recorded this yet.
    VotersReplaced,
    /// Group 0 has recorded the end of a move, but the old replica is not deleted yet.
    MoveRecorded,
    /// Group 0 has recorded a new group, but the old one is not split yet.
    SplitBegun,
    /// The leader of the old group has applied the split, but the new group may have no leader yet.
    SplitApplied,
    /// The new group has committed an entry, but group 0 has not recorded this yet.
    NewGroupElected,
    /// Group 0 has recorded the end of a split, but no replica has moved yet.
    SplitRecorded,
}

/// Aborts the process if a test has chosen this crash point.
#[cfg(debug_assertions)]
pub fn reached(point: CrashPoint) {
    use std::sync::LazyLock;
    static WANTED: LazyLock<Option<(String, String)>> = LazyLock::new(|| {
        let wanted = std::env::var("QUORUS_CRASH_AT").ok()?;
        wanted.split_once('@').map(|(point, marker)| (point.to_owned(), marker.to_owned()))
    });
    let Some((wanted, marker)) = &*WANTED else { return };
    let name = match point {
        CrashPoint::LeaseDecided => "lease-decided",
        CrashPoint::LeaseApplied => "lease-applied",
        CrashPoint::OutcomeDecided => "outcome-decided",
        CrashPoint::OutcomeApplied => "outcome-applied",
        CrashPoint::ChildAccepted => "child-accepted",
        CrashPoint::ParentTold => "parent-told",
        CrashPoint::ClusterNamed => "cluster-named",
        CrashPoint::Joined => "joined",
        CrashPoint::MoveBegun => "move-begun",
        CrashPoint::LearnerAdded => "learner-added",
        CrashPoint::LearnerCaughtUp => "learner-caught-up",
        CrashPoint::VotersReplaced => "voters-replaced",
        CrashPoint::MoveRecorded => "move-recorded",
        CrashPoint::SplitBegun => "split-begun",
        CrashPoint::SplitApplied => "split-applied",
        CrashPoint::NewGroupElected => "new-group-elected",
        CrashPoint::SplitRecorded => "split-recorded",
    };
    if wanted == name && std::fs::File::create_new(marker).is_ok() {
        std::process::abort();
    }
}

/// Does nothing, because crash points exist only in test builds.
#[cfg(not(debug_assertions))]
pub fn reached(_point: CrashPoint) {}

/// Stops the replica of group 0 while the file in `QUORUS_STALL_SYSTEM` has a line with the id of this process. So the
/// node's view of group 0 gets out of date, while everything else continues.
#[cfg(debug_assertions)]
pub fn stalled() {
    use std::{sync::LazyLock, thread::sleep, time::Duration};
    static FILE: LazyLock<Option<std::ffi::OsString>> = LazyLock::new(|| std::env::var_os("QUORUS_STALL_SYSTEM"));
    let Some(file) = &*FILE else { return };
    let wanted = || std::fs::read_to_string(file).is_ok_and(|pids| pids.lines().any(|pid| pid.trim() == std::process::id().to_string()));
    if wanted() {
        tokio::task::block_in_place(|| {
            while wanted() {
                sleep(Duration::from_millis(20));
            }
        });
    }
}

/// Does nothing, because the replica of group 0 can be stopped only in test builds.
#[cfg(not(debug_assertions))]
pub fn stalled() {}

/// Blocks all threads of the current runtime while the file in `QUORUS_STALL_WORK` has a line with the id of this process.
/// Only in test builds.
pub fn allow_stalled_work() {
    let Some(file) = std::env::var_os("QUORUS_STALL_WORK").filter(|_| cfg!(debug_assertions)) else { return };
    let pause = std::time::Duration::from_millis(20);
    for _ in 0..tokio::runtime::Handle::current().metrics().num_workers() {
        let file = file.clone();
        quorus_tasks::short("stalled-work", async move {
            loop {
                while std::fs::read_to_string(&file).is_ok_and(|ids| ids.lines().any(|id| id.parse() == Ok(std::process::id()))) {
                    std::thread::sleep(pause);
                }
                tokio::time::sleep(pause).await;
            }
        });
    }
}

/// The background tasks of this process. In test builds, a kind ends whenever it runs while the file in `QUORUS_END_TASKS` has
/// the line `NAME panic` or `NAME return`.
pub fn tasks() -> Tasks {
    let Some(file) = std::env::var_os("QUORUS_END_TASKS").filter(|_| cfg!(debug_assertions)) else { return Tasks::default() };
    let tasks = Tasks::for_test();
    let planned = tasks.clone();
    let read = move || {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        planned.plan_ends(lines.filter_map(|(name, end)| Some((name.to_owned(), end.parse().ok()?))).collect());
    };
    read();
    quorus_tasks::short::<()>("planned-ends", async move {
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            read();
        }
    });
    tasks
}

/// True while the file in `QUORUS_HIDE_NEWEST_FORMAT` exists. Then the node does not report that
/// it can read the newest format, like a program of the release before.
#[cfg(debug_assertions)]
pub fn hides_newest_format() -> bool {
    static FILE: std::sync::LazyLock<Option<std::ffi::OsString>> =
        std::sync::LazyLock::new(|| std::env::var_os("QUORUS_HIDE_NEWEST_FORMAT"));
    FILE.as_ref().is_some_and(|file| std::path::Path::new(file).exists())
}

/// Always false, because the format can be hidden only in test builds.
#[cfg(not(debug_assertions))]
pub fn hides_newest_format() -> bool {
    false
}

/// The simulated free space of the disk, in bytes. The variable `QUORUS_DISK_FREE_MIB` names a file that has it in
/// MiB. `None` without such a file.
#[cfg(debug_assertions)]
pub(crate) fn pretended_free_bytes() -> Option<u64> {
    static FILE: std::sync::LazyLock<Option<std::ffi::OsString>> = std::sync::LazyLock::new(|| std::env::var_os("QUORUS_DISK_FREE_MIB"));
    let mebibytes: u64 = std::fs::read_to_string(FILE.as_ref()?).ok()?.trim().parse().ok()?;
    Some(mebibytes << 20)
}

/// Always `None`, because disks can be made full only in test builds.
#[cfg(not(debug_assertions))]
pub(crate) fn pretended_free_bytes() -> Option<u64> {
    None
}

/// The size of memtables that a test has set with `QUORUS_MEMTABLE_KIB`, in bytes.
pub fn small_memtable_bytes() -> Option<usize> {
    let kibibytes: usize = std::env::var("QUORUS_MEMTABLE_KIB").ok().filter(|_| cfg!(debug_assertions))?.parse().ok()?;
    Some(kibibytes << 10)
}
