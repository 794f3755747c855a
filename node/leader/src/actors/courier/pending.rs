//! The courier's queue: outbox entries to deliver now, deliveries under way, and failed deliveries
//! that wait for a retry.
//!
//! The queue is bounded. Entries that don't fit are dropped, and a flag remembers that the courier
//! has to read the outbox index again.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use quorus_node_state::store::RunPlace;
use tokio::time::Instant;

use super::{DeliveryStatus, OutboxEntry};

/// Maximum number of outbox entries that are ready to be delivered, and of those that wait for a
/// retry.
const PLACES_MAX: usize = 10_000;
/// Maximum number of child runs that ask again and again for room in the quota of their namespace.
const NO_ROOM_MAX: usize = 200;
/// Pause before the first retry. It doubles with each further retry, up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The courier's queue.
#[derive(Default)]
pub(super) struct Pending {
    ready: BTreeMap<RunPlace, OutboxEntry>,
    /// The last place that was taken. The next one follows it, so that runs with high uids get their turn under load.
    taken: Option<RunPlace>,
    /// Deliveries under way. True if the outbox entry was added again meanwhile, so that it has to be delivered once
    /// more.
    in_flight: BTreeMap<RunPlace, bool>,
    later: BTreeMap<RunPlace, OutboxEntry>,
    by_time: BTreeSet<(Instant, RunPlace)>,
    /// Failed deliveries so far, for each outbox entry that is being retried.
    tries: BTreeMap<RunPlace, u32>,
    overflowed: bool,
}

impl Pending {
    /// Adds an outbox entry that may have something to deliver.
    pub(super) fn add(&mut self, entry: OutboxEntry) {
        let place = place(&entry);
        if let Some(again) = self.in_flight.get_mut(&place) {
            *again = true;
        } else if !self.later.contains_key(&place) {
            self.make_ready(place, entry);
        }
    }

    /// Takes the next outbox entry to deliver. It counts as under way until [`Pending::done`] is called.
    pub(super) fn next(&mut self) -> Option<OutboxEntry> {
        let after = self.taken.take().map_or(Bound::Unbounded, Bound::Excluded);
        let place = self.ready.range((after, Bound::Unbounded)).chain(&self.ready).next()?.0.clone();
        let entry = self.ready.remove(&place)?;
        self.taken = Some(place.clone());
        self.in_flight.insert(place, false);
        Some(entry)
    }

    /// Records the result of a delivery.
    pub(super) fn done(&mut self, entry: OutboxEntry, delivered: DeliveryStatus, now: Instant) {
        let place = place(&entry);
        let told_again = self.in_flight.remove(&place).unwrap_or(false);
        match delivered {
            // Further ones are left to the next scan. So they don't fill the queue, which would be read again at once.
            DeliveryStatus::NoRoom if self.later.len() >= NO_ROOM_MAX => drop(self.tries.remove(&place)),
            DeliveryStatus::Failed | DeliveryStatus::NoRoom => {
                let tries = self.tries.remove(&place).unwrap_or(0);
                if self.later.len() >= PLACES_MAX {
                    self.overflowed = true;
                    return;
                }
                let at = now + quorus_rules::doubling_pause(RETRY_MIN, RETRY_MAX, tries);
                self.tries.insert(place.clone(), tries + 1);
                self.by_time.insert((at, place.clone()));
                self.later.insert(place, entry);
            }
            DeliveryStatus::Done | DeliveryStatus::Waits => {
                self.tries.remove(&place);
                if told_again {
                    self.make_ready(place, entry);
                }
            }
        }
    }

    /// Makes the outbox entries ready whose pause before a retry is over.
    pub(super) fn wake(&mut self, now: Instant) {
        while let Some((at, place)) = self.by_time.first().cloned() {
            if at > now {
                break;
            }
            self.by_time.pop_first();
            if let Some(entry) = self.later.remove(&place) {
                self.make_ready(place, entry);
            }
        }
    }

    /// Returns when the next pause before a retry ends.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Returns how many deliveries are under way.
    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns true if outbox entries were dropped and there is room again, and resets the flag.
    pub(super) fn overflowed(&mut self) -> bool {
        self.ready.len() < PLACES_MAX / 2 && std::mem::take(&mut self.overflowed)
    }

    fn make_ready(&mut self, place: RunPlace, entry: OutboxEntry) {
        if self.ready.len() < PLACES_MAX {
            self.ready.insert(place, entry);
        } else {
            self.overflowed = true;
        }
    }
}

fn place(entry: &OutboxEntry) -> RunPlace {
    RunPlace { uid: entry.uid, step: entry.step.clone() }
}

#[cfg(test)]
mod tests {
    use quorus_engine::RunUid;
    use quorus_node_request::routing::RunKey;

    use super::*;

    fn entry(uid: u128) -> OutboxEntry {
        OutboxEntry { key: RunKey::new("default", "r"), uid: RunUid(uid), step: Some("s".into()) }
    }

    #[test]
    fn a_place_is_visited_once_at_a_time_and_again_if_something_new_was_told() {
        let (mut pending, now) = (Pending::default(), Instant::now());
        pending.add(entry(1));
        pending.add(entry(1));
        assert_eq!(pending.next(), Some(entry(1)));
        assert_eq!(pending.next(), None);
        pending.add(entry(1));
        assert_eq!((pending.next(), pending.in_flight()), (None, 1));
        pending.done(entry(1), DeliveryStatus::Done, now);
        assert_eq!(pending.next(), Some(entry(1)));
        pending.done(entry(1), DeliveryStatus::Waits, now);
        assert_eq!((pending.next(), pending.in_flight(), pending.next_wake()), (None, 0, None), "nothing is kept of what waits");
    }

    #[test]
    fn new_runs_with_low_uids_do_not_keep_others_waiting() {
        let mut pending = Pending::default();
        [5, 9].into_iter().for_each(|uid| pending.add(entry(uid)));
        let take_and_add = |uid| {
            let taken = pending.next().unwrap();
            pending.add(entry(uid));
            taken.uid.0
        };
        assert_eq!([1, 2, 3].map(take_and_add), [5, 9, 1]);
    }

    #[test]
    fn what_went_wrong_is_tried_again_later_and_later() {
        let (mut pending, mut now) = (Pending::default(), Instant::now());
        pending.add(entry(1));
        let mut pauses = Vec::new();
        for _ in 0..9 {
            assert_eq!(pending.next(), Some(entry(1)));
            pending.done(entry(1), DeliveryStatus::Failed, now);
            pending.add(entry(1));
            assert_eq!(pending.next(), None, "news don't shorten the pause");
            let at = pending.next_wake().unwrap();
            pauses.push((at - now).as_millis());
            now = at;
            pending.wake(now);
        }
        assert_eq!(pauses, [50, 100, 200, 400, 800, 1600, 3200, 5000, 5000]);
    }

    #[test]
    fn more_than_fits_is_found_in_the_index_again() {
        let mut pending = Pending::default();
        for uid in 0..=PLACES_MAX as u128 {
            pending.add(entry(uid));
        }
        assert!(!pending.overflowed(), "not before there is room");
        for _ in 0..=PLACES_MAX / 2 {
            let entry = pending.next().unwrap();
            pending.done(entry, DeliveryStatus::Done, Instant::now());
        }
        assert!(pending.overflowed());
        assert!(!pending.overflowed());
    }
}
