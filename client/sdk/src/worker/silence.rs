//! Notices that the node of a worker has stopped sending, although it has promised signs of life.
//!
//! Looks are counted, not time. So a worker that was blocked itself reads its stream before it blames the node.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// A node is silent after this many looks without a message. There are two in each interval of its signs.
const LOOKS: u32 = 6;
/// The number doubles at most this often.
const DOUBLINGS_MAX: u32 = 5;

/// The watch over one stream.
pub(super) struct Silence {
    /// `None` if the node sends no signs of life.
    looks: Option<Interval>,
    empty_looks: u32,
    empty_looks_max: u32,
}

impl Silence {
    /// `streams_left` is how many streams in a row were given up soon for their silence. One large task on a slow link
    /// looks like that, so each one doubles the patience.
    pub(super) fn new(alive_interval: Duration, streams_left: u32) -> Self {
        let looks = Some(alive_interval / 2).filter(|every| !every.is_zero()).map(|every| {
            let mut looks = interval_at(Instant::now() + every, every);
            looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            looks
        });
        Self { looks, empty_looks: 0, empty_looks_max: LOOKS << streams_left.min(DOUBLINGS_MAX) }
    }

    /// Records that a message has come.
    pub(super) fn heard(&mut self) {
        self.empty_looks = 0;
    }

    /// Returns when the node is silent. If this future is dropped, no look is lost.
    pub(super) async fn lasts(&mut self) {
        let Some(looks) = &mut self.looks else { return std::future::pending().await };
        while self.empty_looks <= self.empty_looks_max {
            looks.tick().await;
            self.empty_looks += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALIVE: Duration = Duration::from_millis(400);

    async fn silent_after(mut silence: Silence) -> Option<u128> {
        let began = Instant::now();
        tokio::time::timeout(Duration::from_secs(600), silence.lasts()).await.ok().map(|()| began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_patience_doubles_and_an_older_node_is_never_silent() {
        assert_eq!(silent_after(Silence::new(ALIVE, 0)).await, Some(1_400));
        assert_eq!(silent_after(Silence::new(ALIVE, 1)).await, Some(2_600));
        assert_eq!(silent_after(Silence::new(Duration::ZERO, 0)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_worker_counts_as_one_look() {
        let silence = Silence::new(ALIVE, 0);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(silent_after(silence).await, Some(1_200));
    }
}
