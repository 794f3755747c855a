//! The timers of a shard that are due and not fired yet. A few of each namespace are in memory, and namespaces take turns.
//!
//! The *scan* reads the index in the order of due times. If it meets a timer whose namespace has no room in memory, that
//! namespace is *behind* from this position on. The scan passes its further timers, so they delay no other namespace. They are
//! read again from that position when there is room.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use quorus_engine::{RunUid, TimerKind, Timestamp};
use quorus_node_state::store::{StoreError, Timer, TimerEntry};

/// Maximum number of timers of one namespace in memory, and of those that are read from the index at a time.
const PAGE: usize = 64;
/// Maximum number of namespaces with a position of their own. Further ones share one, because each position reads the index again.
const POSITIONS_MAX: usize = 8;
/// The name of the shared position. No namespace has it.
const SHARED: &str = "";

/// Reads a page of due timers, in order. The arguments are the position before the page, and its maximum length.
pub(in crate::actors) trait Index: Fn(&Timer, usize) -> Result<Vec<TimerEntry>, StoreError> {}

impl<F: Fn(&Timer, usize) -> Result<Vec<TimerEntry>, StoreError>> Index for F {}

/// What to do with a timer that has its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::actors) enum Verdict {
    /// Fire it now.
    Fire,
    /// It has to wait for a moment, and stays in memory.
    Keep,
    /// It has to wait for longer. The caller begins a new scan then.
    Forget,
}

/// The due timers of a part of the index.
#[derive(Debug)]
pub(in crate::actors) struct DueTimers {
    /// The scan has read the index up to here.
    scanned: Timer,
    /// The timers in memory, by namespace.
    ready: BTreeMap<String, BTreeSet<Timer>>,
    /// For each namespace that is behind, the position after which its timers are not in memory.
    behind: BTreeMap<String, Timer>,
    /// The namespace that had the last turn.
    served: String,
}

impl DueTimers {
    /// The scan begins at this due time.
    pub(in crate::actors) fn new(first: Timestamp) -> Self {
        Self { scanned: before_all_at(first), ready: BTreeMap::new(), behind: BTreeMap::new(), served: String::new() }
    }

    /// Lets the scan read the timers from this due time on, even if it has passed them.
    pub(in crate::actors) fn scan_from(&mut self, due: Timestamp) {
        if due <= self.scanned.due {
            self.scanned = before_all_at(due);
        }
    }

    /// Reads about `most` further timers from an index whose timers are due until `until`. Returns false if there may be more.
    pub(in crate::actors) fn scan(&mut self, index: impl Index, until: Timestamp, most: usize) -> Result<bool, StoreError> {
        for _ in 0..most.div_ceil(PAGE) {
            let page = index(&self.scanned, PAGE)?;
            let is_last = page.len() < PAGE;
            for entry in page {
                let before = std::mem::replace(&mut self.scanned, entry.timer.clone());
                if !self.is_read_later(&entry) && !self.add(&entry) {
                    let has_own = self.behind.len() < POSITIONS_MAX || self.behind.contains_key(&entry.namespace);
                    let name = if has_own { entry.namespace } else { SHARED.to_owned() };
                    let position = self.behind.entry(name).or_insert_with(|| before.clone());
                    *position = before.min(position.clone());
                }
            }
            if is_last {
                self.scanned = before_all_at(until);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads about `most` timers for each namespace that is behind, and has none left in memory. Returns false if one of them
    /// has got none yet.
    pub(in crate::actors) fn refill(&mut self, index: impl Index, most: usize) -> Result<bool, StoreError> {
        let mut is_done = true;
        for name in self.behind.keys().filter(|name| !self.ready.contains_key(*name)).cloned().collect::<Vec<_>>() {
            let Some(mut position) = self.behind.remove(&name) else { continue };
            let (mut has_room, mut is_last) = (true, false);
            for _ in 0..most.div_ceil(PAGE) {
                let page = index(&position, PAGE)?;
                is_last = page.len() < PAGE;
                for entry in page {
                    let is_own = entry.namespace == name || (name == SHARED && !self.is_read_later(&entry));
                    if is_own && !self.add(&entry) {
                        has_room = false;
                        break;
                    }
                    position = entry.timer;
                }
                if is_last || !has_room || self.ready.contains_key(&name) {
                    break;
                }
            }
            if !(is_last && has_room) {
                is_done &= !has_room || self.ready.contains_key(&name);
                self.behind.insert(name, position);
            }
        }
        Ok(is_done)
    }

    /// Takes the first timer that may fire, of the next namespace in turn that has one.
    pub(in crate::actors) fn take(&mut self, mut judge: impl FnMut(&Timer) -> Verdict) -> Option<TimerEntry> {
        let later = self.ready.range::<str, _>((Bound::Excluded(self.served.as_str()), Bound::Unbounded));
        let earlier = self.ready.range::<str, _>((Bound::Unbounded, Bound::Included(self.served.as_str())));
        let mut forgotten = Vec::new();
        let found = later.chain(earlier).find_map(|(namespace, timers)| {
            timers.iter().find_map(|timer| {
                let entry = || TimerEntry { timer: timer.clone(), namespace: namespace.clone() };
                let verdict = judge(timer);
                forgotten.extend((verdict == Verdict::Forget).then(entry));
                (verdict == Verdict::Fire).then(entry)
            })
        });
        for entry in forgotten.iter().chain(&found) {
            if self.ready.get_mut(&entry.namespace).is_some_and(|timers| timers.remove(&entry.timer) && timers.is_empty()) {
                self.ready.remove(&entry.namespace);
            }
        }
        found.inspect(|entry| self.served.clone_from(&entry.namespace))
    }

    /// True if timers are in memory.
    pub(in crate::actors) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// True if a namespace has due timers that did not fit into memory.
    pub(in crate::actors) fn is_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// True if a namespace that is behind has no timer left in memory.
    pub(in crate::actors) fn needs_refill(&self) -> bool {
        self.behind.keys().any(|name| if name == SHARED { self.ready.is_empty() } else { !self.ready.contains_key(name) })
    }

    fn is_read_later(&self, entry: &TimerEntry) -> bool {
        self.behind.get(&entry.namespace).is_some_and(|position| *position < entry.timer)
    }

    /// Returns false if the namespace has no room.
    fn add(&mut self, entry: &TimerEntry) -> bool {
        let timers = self.ready.entry(entry.namespace.clone()).or_default();
        let has_room = timers.len() < PAGE || timers.contains(&entry.timer);
        if has_room {
            timers.insert(entry.timer.clone());
        }
        has_room
    }
}

/// A position in the index before all timers that are due at this time. No run has its uid.
fn before_all_at(due: Timestamp) -> Timer {
    Timer { due, uid: RunUid(0), kind: TimerKind::RunTimeout, step: None }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    const NOW: Timestamp = Timestamp(1_000);

    /// An index that counts the timers which are read. A timer that has fired is deleted.
    struct Shard {
        timers: RefCell<BTreeMap<Timer, String>>,
        read: Cell<usize>,
        due: RefCell<DueTimers>,
    }

    impl Shard {
        /// The timers have these due times and namespaces.
        fn new(timers: impl Iterator<Item = (i64, String)>) -> Self {
            let timer = |uid, due| Timer { due: Timestamp(due), uid: RunUid(uid), kind: TimerKind::Due, step: None };
            let timers = (1..).zip(timers).map(|(uid, (due, namespace))| (timer(uid, due), namespace)).collect();
            Self { timers: RefCell::new(timers), read: Cell::new(0), due: RefCell::new(DueTimers::new(Timestamp(0))) }
        }

        fn page(&self, after: &Timer, most: usize) -> Result<Vec<TimerEntry>, StoreError> {
            let entry = |(timer, namespace): (&Timer, &String)| TimerEntry { timer: timer.clone(), namespace: namespace.clone() };
            let page: Vec<_> = self.timers.borrow().range((Bound::Excluded(after), Bound::Unbounded)).take(most).map(entry).collect();
            self.read.set(self.read.get() + page.len());
            Ok(page)
        }

        /// Fires timers until none is left that may fire. Returns their namespaces.
        fn fire_all(&self, judge: impl Fn(&Timer) -> Verdict) -> Vec<String> {
            let (mut due, mut fired) = (self.due.borrow_mut(), Vec::new());
            let index = |after: &Timer, most| self.page(after, most);
            loop {
                let is_read = due.scan(index, NOW, 500).unwrap() & due.refill(index, 500).unwrap();
                assert!(due.ready.values().all(|timers| timers.len() <= PAGE));
                let taken: Vec<_> = std::iter::from_fn(|| due.take(&judge)).take(20).collect();
                if is_read && taken.is_empty() && !due.needs_refill() {
                    return fired;
                }
                fired.extend(taken.iter().filter_map(|entry| self.timers.borrow_mut().remove(&entry.timer)));
            }
        }
    }

    fn of(namespace: &str, due: i64, count: usize) -> impl Iterator<Item = (i64, String)> {
        std::iter::repeat_n((due, namespace.to_owned()), count)
    }

    #[test]
    fn the_timers_of_one_namespace_do_not_delay_later_ones_of_another() {
        let shard = Shard::new(of("billing", 1, 20_000).chain(of("other", 2, 300)));
        let fired = shard.fire_all(|_| Verdict::Fire);
        assert_eq!(fired.len(), 20_300);
        let last = fired.iter().rposition(|namespace| namespace == "other").unwrap();
        assert!(last < 1_500, "{last}");
        assert!(!shard.due.borrow().is_behind());
    }

    #[test]
    fn reads_for_each_timer_grow_neither_with_timers_nor_with_namespaces() {
        for (namespaces, count, reads) in [(1, 1_000, 2), (1, 50_000, 2), (100, 50_000, 16)] {
            let shard = Shard::new((0..count).map(|number| (1, format!("n{}", number % namespaces))));
            assert_eq!(shard.fire_all(|_| Verdict::Fire).len(), count);
            assert!(shard.read.get() <= reads * count + PAGE, "{namespaces} {count}: {}", shard.read.get());
        }
    }

    #[test]
    fn thousands_of_timers_that_have_to_wait_hold_up_none_behind_them_and_a_new_scan_finds_them() {
        let shard = Shard::new(of("n", 1, 10_000).chain(of("n", 2, 1)));
        assert_eq!(shard.fire_all(|timer| if timer.due.0 == 1 { Verdict::Forget } else { Verdict::Fire }).len(), 1);
        assert!(shard.fire_all(|_| Verdict::Fire).is_empty());
        shard.due.borrow_mut().scan_from(Timestamp(1));
        assert_eq!(shard.fire_all(|_| Verdict::Fire).len(), 10_000);
    }

    #[test]
    fn timers_that_are_kept_fire_later_without_a_new_scan() {
        let shard = Shard::new(of("n", 1, 1_000).chain(of("other", 2, 1)));
        assert_eq!(shard.fire_all(|timer| if timer.due.0 == 1 { Verdict::Keep } else { Verdict::Fire }), ["other"]);
        assert_eq!(shard.fire_all(|_| Verdict::Fire).len(), 1_000);
    }
}
