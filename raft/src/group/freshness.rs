//! How fresh the state of a replica certainly is. So reads that may be a little old need not ask the
//! leader each time, which may be far away.
//!
//! Invariant: the state includes everything that was committed before the time in [`Freshness`].
//!
//! Only a read barrier moves this time, to the moment when it began. The leader answers a barrier
//! after a quorum has confirmed it, and the quorum did so after the barrier began. So no later leader
//! could have committed anything before that moment, and the index in the answer covers everything
//! that was committed until then. The moment is taken from this machine's clock alone.
//!
//! Appends and heartbeats don't move the time, although they have the committed index. A message may
//! have been on its way for long, so its arrival does not say when the index was current. And a
//! deposed leader goes on sending heartbeats until it hears of its successor; a replica that did not
//! vote for the successor accepts them.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use crate::{Group, ReadError};

/// How fresh the state of a replica certainly is.
pub(crate) struct Freshness {
    known: Mutex<Known>,
    /// Has one permit, for the barrier that renews the time in the background.
    renewal: Arc<Semaphore>,
}

#[derive(Default)]
struct Known {
    /// The state includes everything that was committed before this time.
    as_of: Option<Instant>,
    /// True while a snapshot replaces the state, so that only a part of it is there.
    incomplete: bool,
    /// When a snapshot last replaced the state.
    replaced_at: Option<Instant>,
}

impl Default for Freshness {
    fn default() -> Self {
        Self { known: Mutex::default(), renewal: Arc::new(Semaphore::new(1)) }
    }
}

impl Freshness {
    /// Records that a read barrier has succeeded which began at this time.
    pub(crate) fn confirmed(&self, began: Instant) {
        let mut known = self.known.lock();
        if !known.incomplete {
            known.as_of = known.as_of.max(Some(began));
        }
    }

    /// Records that a snapshot begins to replace the state.
    pub(crate) fn replacement_begins(&self) {
        *self.known.lock() = Known { incomplete: true, ..Known::default() };
    }

    /// Records that the state is complete again.
    pub(crate) fn replacement_ended(&self) {
        *self.known.lock() = Known { replaced_at: Some(Instant::now()), ..Known::default() };
    }

    fn is_whole_since(&self, time: Instant) -> bool {
        let known = self.known.lock();
        !known.incomplete && known.replaced_at.is_none_or(|at| at < time)
    }

    /// The age of the state, at most. `None` if it is not known.
    fn age(&self) -> Option<Duration> {
        self.known.lock().as_of.map(|as_of| as_of.elapsed())
    }

    /// `None` if the time is being renewed already.
    fn begin_renewal(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.renewal).try_acquire_owned().ok()
    }
}

impl Group {
    /// False if a snapshot replaces the state of this replica, or has done so since `time`. Reads have missed rows then.
    pub fn is_whole_since(&self, time: Instant) -> bool {
        self.inner().state().freshness().is_whole_since(time)
    }

    /// Makes sure that the state of this replica is at most `max_age` old, and returns its age: the
    /// state includes everything that was committed before that.
    ///
    /// The leader is asked only if the last read barrier began longer ago. After half of `max_age`, it
    /// is asked in the background, so that frequent reads never wait for it.
    ///
    /// # Errors
    /// As [`Group::read_barrier`], if the leader must be asked.
    pub async fn read_within(&self, max_age: Duration) -> Result<Duration, ReadError> {
        let known = self.inner().state().freshness().age().filter(|age| *age <= max_age && !self.has_lost_shard());
        if let Some(age) = known {
            if age > max_age / 2 {
                self.renew();
            }
            return Ok(age);
        }
        let began = Instant::now();
        self.read_barrier().await?;
        Ok(began.elapsed())
    }

    /// Starts a read barrier in the background, unless one is running.
    fn renew(&self) {
        let Some(renewal) = self.inner().state().freshness().begin_renewal() else { return };
        let group = self.clone();
        quorus_tasks::short("read-barrier", async move {
            let stop = group.inner().stop.clone();
            // If it fails, the next read that needs it asks again, and reports the error.
            let _failed = stop.run_until_cancelled(group.read_barrier()).await;
            drop(renewal);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_state_is_as_old_as_the_beginning_of_the_last_barrier() {
        let freshness = Freshness::default();
        assert_eq!(freshness.age(), None);
        let first = Instant::now();
        let second = first + SECOND;
        tokio::time::advance(3 * SECOND).await;
        freshness.confirmed(second);
        assert_eq!(freshness.age(), Some(2 * SECOND));
        // Answers can arrive in another order than the questions were asked.
        freshness.confirmed(first);
        assert_eq!(freshness.age(), Some(2 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_state_that_is_being_replaced_is_not_fresh() {
        let freshness = Freshness::default();
        freshness.confirmed(Instant::now());
        freshness.replacement_begins();
        assert_eq!(freshness.age(), None);
        freshness.confirmed(Instant::now());
        assert_eq!(freshness.age(), None, "the barrier does not know that a part is missing");
        freshness.replacement_ended();
        assert_eq!(freshness.age(), None);
        freshness.confirmed(Instant::now());
        assert_eq!(freshness.age(), Some(Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_learns_of_a_replacement_that_began_and_ended_meanwhile() {
        let (freshness, began) = (Freshness::default(), Instant::now());
        assert!(freshness.is_whole_since(began));
        freshness.replacement_begins();
        assert!(!freshness.is_whole_since(began + SECOND));
        freshness.replacement_ended();
        assert!(!freshness.is_whole_since(began) && freshness.is_whole_since(began + SECOND));
    }
}
