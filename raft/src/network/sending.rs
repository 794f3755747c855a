//! Limits how many snapshots a node sends at the same time, and how fast. Counts those that fail.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep_until, timeout},
};

use crate::{GroupId, NodeId};

/// A copy keeps failing once this many transfers in a row have broken.
const FAILING_FROM: u32 = 3;
/// Failures are forgotten after this time without another one.
const FAILURES_KEPT: Duration = Duration::from_secs(300);

/// Permits and pace for all snapshots that a node sends.
pub(crate) struct Sending {
    permits: Semaphore,
    /// 0 if there is no limit.
    bytes_per_second: u64,
    /// The next chunk may be sent at this time.
    next: Mutex<Instant>,
    /// For each receiver, the number of broken transfers since the last complete one, and when the last one broke.
    failures: Mutex<BTreeMap<(GroupId, NodeId), (u32, Instant)>>,
}

impl Sending {
    pub(crate) fn new(at_once: usize, bytes_per_second: u64) -> Self {
        Self { permits: Semaphore::new(at_once), bytes_per_second, next: Mutex::new(Instant::now()), failures: Mutex::default() }
    }

    /// Counts a transfer that has reached the node, and then broke.
    pub(super) fn broke(&self, group: GroupId, node: NodeId, reason: &str) {
        let mut failures = self.failures.lock();
        let earlier = failures.get(&(group, node)).filter(|(_, last)| last.elapsed() < FAILURES_KEPT).map_or(0, |(count, _)| *count);
        failures.insert((group, node), (earlier + 1, Instant::now()));
        if earlier + 1 == FAILING_FROM {
            tracing::error!(group, node, reason, "the copy of a replica keeps failing");
        }
    }

    pub(super) fn installed(&self, group: GroupId, node: NodeId) {
        self.failures.lock().remove(&(group, node));
    }

    /// The receivers whose copies keep failing.
    pub(crate) fn failing(&self) -> Vec<(GroupId, NodeId)> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (_, last)| last.elapsed() < FAILURES_KEPT);
        failures.iter().filter(|(_, (count, _))| *count >= FAILING_FROM).map(|(receiver, _)| *receiver).collect()
    }

    /// Waits for a permit to send a snapshot. `None` if there is none within this time.
    pub(super) async fn permit(&self, patience: Duration) -> Option<SemaphorePermit<'_>> {
        timeout(patience, self.permits.acquire()).await.ok()?.ok()
    }

    /// Waits until a chunk of this length may be sent.
    pub(super) async fn pace(&self, bytes: usize) {
        if self.bytes_per_second == 0 {
            return;
        }
        let duration = Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / self.bytes_per_second);
        let (now, start) = {
            let (now, mut next) = (Instant::now(), self.next.lock());
            let start = now.max(*next);
            *next = start + duration;
            (now, start)
        };
        if start > now {
            sleep_until(start).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_transfers_together_keep_to_the_pace() {
        let sending = Sending::new(2, 1000);
        let began = Instant::now();
        let transfer = async || {
            for _ in 0..5 {
                sending.pace(500).await;
            }
        };
        tokio::join!(transfer(), transfer());
        // Ten chunks of half a second each. The first one goes at once.
        let took = began.elapsed();
        assert!((4500..4600).contains(&took.as_millis()), "{took:?}");

        Sending::new(2, 0).pace(usize::MAX).await;
        assert_eq!(began.elapsed(), took);
    }

    #[tokio::test(start_paused = true)]
    async fn a_permit_is_not_awaited_forever() {
        let sending = Sending::new(1, 0);
        let permit = sending.permit(Duration::from_secs(1)).await;
        assert!(permit.is_some() && sending.permit(Duration::from_secs(1)).await.is_none());
        drop(permit);
        assert!(sending.permit(Duration::from_secs(1)).await.is_some());
    }
}
