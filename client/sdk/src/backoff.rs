//! Decides which node to try next, and how long to wait before that.
//!
//! The failure of one node says nothing about the others. So a [`Rotation`] first tries every node
//! once without waiting. Only when all have failed does it wait. The wait doubles with each further
//! round, up to a limit. It is partly random, so that clients that lost the same node do not all
//! come back at the same moment.

use std::time::Duration;

pub(crate) use quorus_rules::Backoff;

/// Goes through a list of nodes again and again.
#[derive(Clone, Debug)]
pub(crate) struct Rotation {
    count: usize,
    index: usize,
    failed_in_a_row: usize,
    backoff: Backoff,
}

impl Rotation {
    /// Begins with the node at `index`. `count` is the number of nodes.
    pub(crate) fn new(count: usize, index: usize, backoff: Backoff) -> Self {
        let count = count.max(1);
        Self { count, index: index % count, failed_in_a_row: 0, backoff }
    }

    /// Index of the node to try now.
    pub(crate) fn index(&self) -> usize {
        self.index
    }

    /// Goes to the next node after a failure. Returns how long to wait before trying it.
    pub(crate) fn failed(&mut self, jitter: f64) -> Duration {
        self.index = (self.index + 1) % self.count;
        self.failed_in_a_row += 1;
        if self.failed_in_a_row.is_multiple_of(self.count) { self.backoff.failed_with(jitter) } else { Duration::ZERO }
    }

    /// Tries the node at `index` next, because it is known to work.
    pub(crate) fn go_to(&mut self, index: usize) {
        self.index = index % self.count;
    }

    /// Must be called when a node has answered. The next failure then starts a new round, with the
    /// shortest delay.
    pub(crate) fn succeeded(&mut self) {
        self.failed_in_a_row = 0;
        self.backoff.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn delay_doubles_up_to_the_cap() {
        let mut backoff = Backoff::new(MS(50), MS(300));
        let delays: Vec<_> = (0..5).map(|_| backoff.failed_with(1.0)).collect();
        assert_eq!(delays, [MS(50), MS(100), MS(200), MS(300), MS(300)]);
    }

    #[test]
    fn jitter_never_goes_below_half() {
        let mut backoff = Backoff::new(MS(100), MS(100));
        assert_eq!(backoff.failed_with(0.0), MS(50));
        assert_eq!(backoff.failed_with(-7.0), MS(50));
        assert_eq!(backoff.failed_with(7.0), MS(100));
    }

    #[test]
    fn every_node_is_tried_once_before_the_first_wait() {
        let mut rotation = Rotation::new(3, 2, Backoff::new(MS(50), MS(1000)));
        assert_eq!(rotation.index(), 2);
        assert_eq!((rotation.failed(1.0), rotation.index()), (MS(0), 0));
        assert_eq!((rotation.failed(1.0), rotation.index()), (MS(0), 1));
        assert_eq!((rotation.failed(1.0), rotation.index()), (MS(50), 2));
        assert_eq!((rotation.failed(1.0), rotation.index()), (MS(0), 0));
    }

    #[test]
    fn an_answer_starts_a_new_round() {
        let mut rotation = Rotation::new(1, 0, Backoff::new(MS(50), MS(1000)));
        assert_eq!((rotation.failed(1.0), rotation.failed(1.0)), (MS(50), MS(100)));
        rotation.succeeded();
        assert_eq!(rotation.failed(1.0), MS(50));
    }
}
