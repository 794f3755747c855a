//! Remembers leases that have ended, so that a late copy of their task is not executed again.

#![expect(clippy::disallowed_types, reason = "the order of the set is never used, and a search in a tree of this size is slow")]

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;

/// Number of leases that are remembered. A late copy arrives within one change of session, long
/// before this many other leases end.
const MAX: usize = 16 * 1024;

/// The last [`MAX`] leases that ended.
#[derive(Debug, Default)]
pub(crate) struct EndedLeases {
    leases: HashSet<Bytes>,
    order: VecDeque<Bytes>,
}

impl EndedLeases {
    pub(crate) fn contains(&self, lease: &Bytes) -> bool {
        self.leases.contains(lease)
    }

    pub(crate) fn remember(&mut self, lease: &[u8]) {
        // The lease of a task is a part of its message, and would keep all of it in memory.
        let lease = Bytes::copy_from_slice(lease);
        if self.leases.insert(lease.clone()) {
            self.order.push_back(lease);
        }
        if self.order.len() > MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.leases.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_keeps_the_newest() {
        let lease = |number: usize| Bytes::from(number.to_string());
        let mut over = EndedLeases::default();
        (0..MAX + 10).for_each(|number| over.remember(&lease(number)));
        assert_eq!((over.leases.len(), over.order.len()), (MAX, MAX));
        assert!(!over.contains(&lease(9)) && over.contains(&lease(10)));
    }
}
