//! The reads and writes that are in progress, so that another thread can notice one that does not return.
//!
//! Each call gets a rising number. No clock is read: a call hangs if the observer sees the same number again and again.

use std::sync::atomic::{AtomicU64, Ordering};

/// More calls than this at a time may not all be noticed.
const SLOTS: usize = 64;

/// The calls in progress.
pub(super) struct Calls {
    last: AtomicU64,
    /// The numbers of the calls. 0 in free slots.
    slots: [AtomicU64; SLOTS],
}

impl Default for Calls {
    fn default() -> Self {
        Self { last: AtomicU64::new(0), slots: [const { AtomicU64::new(0) }; SLOTS] }
    }
}

impl Calls {
    /// Makes a call, and lists it meanwhile.
    pub(super) fn during<T>(&self, call: impl FnOnce() -> T) -> T {
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let taken = self.slots.iter().find(|slot| slot.compare_exchange(0, number, Ordering::Relaxed, Ordering::Relaxed).is_ok());
        let result = call();
        if let Some(slot) = taken {
            slot.store(0, Ordering::Relaxed);
        }
        result
    }

    /// The number of the call that began first. `None` if there is none.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.slots.iter().map(|slot| slot.load(Ordering::Relaxed)).filter(|number| *number != 0).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_stays_the_oldest_while_others_come_and_go() {
        let calls = Calls::default();
        calls.during(|| {
            let first = calls.oldest();
            assert!(first.is_some());
            (0..2 * SLOTS).for_each(|_| calls.during(|| assert_eq!(calls.oldest(), first)));
        });
        assert_eq!(calls.oldest(), None);
    }
}
