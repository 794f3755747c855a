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
        let next = next_mark(&backup, last, known_since.elapsed(), clock.now(), bound);
        let Some(mark) = next.filter(|_| leads) else { continue };
        if let Err(status) = port.propose(&SystemCommand::CommitMark(mark)).await {
            tracing::debug!(%status, "no mark is committed now");
        }
    }
}

/// The mark to commit now; `None` if none is due. `age` is for how long the last mark has been known. It is not
/// computed from the time of the last mark, because the clock may have been ahead when that mark was made.
fn next_mark(backup: &Backup, last: Mark, age: Duration, now: Timestamp, bound: &ClockBound) -> Option<Mark> {
    let since = mark_at(backup.since);
    let pause = (Duration::from_millis(mark_at(now).saturating_sub(since)) / PART_OF_AGE).clamp(MARK_FIRST_EVERY, MARK_EVERY);
    let is_due = last <= since || age >= pause;
    mark_after(backup, last, now, bound).filter(|_| is_due)
}

/// The number of a mark that is committed now. It is higher than the last one, and later than the beginning of the backup.
///
/// `None` while the clock is not trusted. Marks only rise, so one from a clock that is ahead would give the following ones
/// wrong times.
pub fn mark_after(backup: &Backup, last: Mark, now: Timestamp, bound: &ClockBound) -> Option<Mark> {
    (!bound.is_outside()).then(|| mark_at(now).max(last + 1).max(mark_at(backup.since) + 1))
}

#[cfg(test)]
mod tests {
    use quorus_node_base::clock::{SystemClock, steady::SteadyClock};

    use super::*;

    /// The clock of a node that has heard of no other one.
    fn among(nodes: usize) -> ClockBound {
        ClockBound::new(Arc::new(SteadyClock::new(Arc::new(SystemClock))), nodes, Duration::from_secs(60))
    }

    #[test]
    fn marks_follow_each_other_soon_at_first() {
        let backup = Backup { since: Timestamp(1_000_000), ..Backup::default() };
        let next = |last, age, now| next_mark(&backup, last, Duration::from_secs(age), Timestamp(now), &among(1));
        assert_eq!(next(500_000, 0, 1_000_000), Some(1_000_001), "the first one is later than the beginning");
        assert_eq!(next(1_000_001, 4, 1_004_000), None);
        assert_eq!(next(1_000_001, 5, 1_005_001), Some(1_005_001));
        assert_eq!(next(2_000_000, 59, 2_059_000), None);
        assert_eq!(next(2_000_000, 60, 2_060_000), Some(2_060_000));
        assert_eq!(next(2_000_000, 60, 1_900_000), Some(2_000_001), "the clock was set back");
    }

    #[test]
    fn no_mark_comes_from_a_clock_that_no_majority_has_confirmed() {
        let (backup, bound) = (Backup::default(), among(3));
        let next = || next_mark(&backup, 1_000, MARK_EVERY, Timestamp(2_000), &bound);
        assert_eq!(next(), None);
        let now = bound.machine_now();
        bound.note(2, now, now, Duration::ZERO);
        assert_eq!(next(), Some(2_000));
    }
}
