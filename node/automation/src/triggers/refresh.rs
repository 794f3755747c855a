//! Quorum reads for requests that are not authenticated yet. Requests share them, and a new one begins only after a
//! pause, so that unknown senders can't keep the leader of group 0 busy.

use std::time::Duration;

use tokio::{sync::Mutex, time::Instant};

/// Shortest time from the beginning of a read to the beginning of the next one.
const PAUSE: Duration = Duration::from_millis(20);

/// Lets requests wait until this node's replica of group 0 is up to date.
#[derive(Default)]
pub(crate) struct Refresh(Mutex<Reads>);

#[derive(Default)]
struct Reads {
    /// When the last read began. It may have been given up, because its client has left.
    began: Option<Instant>,
    /// When the last complete read began, and whether it succeeded.
    done: Option<(Instant, bool)>,
}

impl Refresh {
    /// Returns true once the replica has everything that had committed before the call. `read` is a
    /// quorum read. It is not begun if the read of another request can be shared.
    pub(crate) async fn wait(&self, read: impl Future<Output = bool>) -> bool {
        let asked = Instant::now();
        let mut reads = self.0.lock().await;
        if let Some((began, succeeded)) = reads.done
            && began > asked
        {
            return succeeded;
        }
        if let Some(before) = reads.began {
            tokio::time::sleep_until(before + PAUSE).await;
        }
        let began = Instant::now();
        reads.began = Some(began);
        let succeeded = read.await;
        reads.done = Some((began, succeeded));
        succeeded
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_requests_cost_few_reads_and_none_gets_an_older_one() {
        let (refresh, reads) = (Refresh::default(), AtomicU32::new(0));
        let read = || async {
            reads.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(PAUSE / 4).await;
            true
        };
        let asked = (0..100).map(|_| refresh.wait(read()));
        assert!(futures::future::join_all(asked).await.into_iter().all(|succeeded| succeeded));
        assert_eq!(reads.load(Ordering::Relaxed), 2, "one for the first request, and one for all that came after it had begun");
        assert!(refresh.wait(read()).await);
        assert_eq!(reads.load(Ordering::Relaxed), 3, "what was committed since the last read counts, too");
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_leave_begin_no_more_reads_than_others() {
        let (refresh, reads) = (Refresh::default(), AtomicU32::new(0));
        for _ in 0..100 {
            let read = async {
                reads.fetch_add(1, Ordering::Relaxed);
                std::future::pending().await
            };
            assert!(tokio::time::timeout(PAUSE / 10, refresh.wait(read)).await.is_err());
        }
        assert!(reads.load(Ordering::Relaxed) <= 11, "{reads:?}");
    }
}
