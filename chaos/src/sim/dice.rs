//! Random numbers for drawing a simulation from its seed.

use quorus_chaos_base::splitmix;

/// A stream of random numbers. Each purpose has a stream of its own, so that drawing more for one
/// purpose does not change what is drawn for another.
#[derive(Clone, Debug)]
pub(super) struct Dice(u64);

impl Dice {
    /// The stream of a seed for a named purpose.
    pub(super) fn new(mut seed: u64, purpose: &str) -> Self {
        Self(purpose.bytes().fold(splitmix::next(&mut seed), |state, byte| splitmix::mix(state ^ u64::from(byte))))
    }

    /// Any 64-bit number.
    pub(super) fn draw(&mut self) -> u64 {
        splitmix::next(&mut self.0)
    }

    /// A number from `first` to `last`, both included.
    pub(super) fn between(&mut self, first: u64, last: u64) -> u64 {
        first + self.draw() % (last.saturating_sub(first) + 1)
    }

    /// True with the given probability in percent.
    pub(super) fn percent(&mut self, percent: u64) -> bool {
        self.draw() % 100 < percent
    }

    /// One element, each with the same probability. Panics if the slice is empty.
    pub(super) fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.between(0, of.len() as u64 - 1) as usize]
    }

    /// A number around `mean`, from a fifth of it to twice as much.
    pub(super) fn around(&mut self, mean: u64) -> u64 {
        let (a, b) = (self.between(mean / 5, mean), self.between(0, mean));
        a + b.min(2 * mean)
    }
}
