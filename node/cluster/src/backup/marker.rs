//! Commits the backup marks, on the leader of group 0.

use std::{sync::Arc, time::Duration};

use quorus_engine::Timestamp;
use quorus_node_base::clock::{Clock, bound::ClockBound};
use quorus_node_state::{
    archive::{Mark, layout::mark_at},
    system::{Backup, SYSTEM_GROUP, SystemCommand, SystemPort, SystemStore},
};
use quorus_raft::Host;
use tokio::time::Instant;

/// Pause between two checks whether a backup mark is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Time between two marks of the backup.
pub(super) const MARK_EVERY: Duration = Duration::from_secs(60);
/// Time between the first marks. It is short, so that a new backup can soon be restored.
const MARK_FIRST_EVERY: Duration = Duration::from_secs(5);
/// Between the two limits, the time between marks is the age of the backup divided by this.
const PART_OF_AGE: u32 = 8;

/// Commits marks for as long as the cluster has a backup.
pub(super) async fn run(host: Host, system: SystemStore, port: SystemPort, clock: Arc<dyn Clock>, bound: &ClockBound) {
    let (mut last, mut known_since) = (0, Instant::now());
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(backup) = system.backup() else { return };
        let leads = host.group(SYSTEM_GROUP).is_some_and(|group| group.leadership().borrow().here);
        let highest = system.marks().highest();
        if highest != last {
            (last, known_since) = (highest, Instant::now());
        }
        let next = next_mark(&backup, last, known_since.elapsed(), clock.now());
        // Marks only rise, so a mark from a clock that is ahead would give the following ones wrong times.
        let Some(mark) = next.filter(|_| leads && !bound.is_outside()) else { continue };
        if let Err(status) = port.propose(&SystemCommand::CommitMark(mark)).await {
            tracing::debug!(%status, "no mark is committed now");
        }
    }
}

/// The mark to commit now; `None` if none is due. `age` is for how long the last mark has been known. It is not
/// computed from the time of the last mark, because the clock may have been ahead when that mark was made.
fn next_mark(backup: &Backup, last: Mark, age: Duration, now: Timestamp) -> Option<Mark> {
    let since = mark_at(backup.since);
    let pause = (Duration::from_millis(mark_at(now).saturating_sub(since)) / PART_OF_AGE).clamp(MARK_FIRST_EVERY, MARK_EVERY);
    let is_due = last <= since || age >= pause;
    is_due.then(|| mark_after(backup, last, now))
}

/// The number of a mark that is committed now. It is higher than the last one, and later than the beginning of the backup.
pub fn mark_after(backup: &Backup, last: Mark, now: Timestamp) -> Mark {
    mark_at(now).max(last + 1).max(mark_at(backup.since) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_follow_each_other_soon_at_first() {
        let backup = Backup { since: Timestamp(1_000_000), ..Backup::default() };
        let next = |last, age, now| next_mark(&backup, last, Duration::from_secs(age), Timestamp(now));
        assert_eq!(next(500_000, 0, 1_000_000), Some(1_000_001), "the first one is later than the beginning");
        assert_eq!(next(1_000_001, 4, 1_004_000), None);
        assert_eq!(next(1_000_001, 5, 1_005_001), Some(1_005_001));
        assert_eq!(next(2_000_000, 59, 2_059_000), None);
        assert_eq!(next(2_000_000, 60, 2_060_000), Some(2_060_000));
        assert_eq!(next(2_000_000, 60, 1_900_000), Some(2_000_001), "the clock was set back");
    }
}
