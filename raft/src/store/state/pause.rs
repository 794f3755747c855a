//! How long a replica waits before its next batch, see [`crate::disk::Disk::pause_after`].

use std::time::Duration;

use tokio::time::Instant;

/// Timers are rounded up to whole milliseconds. So shorter pauses add up until they are this long.
const SHORTEST: Duration = Duration::from_millis(2);

/// The end of the pauses that the disk has asked for. A replica that writes more slowly than the disk allows never waits.
#[derive(Default)]
pub(super) struct Pause(Option<Instant>);

impl Pause {
    /// Adds the pause for a batch that was just written.
    pub(super) fn add(&mut self, pause: Duration) {
        if !pause.is_zero() {
            let now = Instant::now();
            self.0 = Some(self.0.map_or(now, |end| end.max(now)) + pause);
        }
    }

    pub(super) async fn wait(&self) {
        if let Some(end) = self.0.filter(|end| *end >= Instant::now() + SHORTEST) {
            tokio::time::sleep_until(end).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds of simulated time that 1,000 batches wait in all, with this pause and this idle time after each.
    async fn waited(pause_us: u64, idle_ms: u64) -> u128 {
        let (mut pause, mut waited) = (Pause::default(), Duration::ZERO);
        for _ in 0..1_000 {
            pause.add(Duration::from_micros(pause_us));
            tokio::time::advance(Duration::from_millis(idle_ms)).await;
            let began = Instant::now();
            pause.wait().await;
            waited += began.elapsed();
        }
        waited.as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_below_the_allowed_rate_never_waits() {
        assert_eq!([waited(100, 1).await, waited(15_000, 20).await], [0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_faster_writer_is_held_to_the_rate_whatever_the_size_of_its_batches() {
        assert_eq!([waited(100, 0).await, waited(15_000, 0).await, waited(15_000, 5).await], [100, 15_000, 10_000]);
    }
}
