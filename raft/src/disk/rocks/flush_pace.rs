//! Spreads a flush of the state over the time that it has.
//!
//! At full speed, a flush takes most of a core for a third of a second, and the slowest runs take up to 1.5 times as long (measured).
//! So it mostly rests, until the next memtable is partly full or something waits for it.
//!
//! The function that returns the prefix of a key is the only place where our code runs during a flush. It can have no state. So the
//! state here belongs to the process, as the thread for flushes does.

use std::{
    cell::Cell,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rocksdb::SliceTransform;

use super::options::STATE_PREFIX;

/// A flush that has time works and rests for these times in turn.
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(3);

/// Flushes may rest for this long after the memtables were measured. Only writers measure them, so flushes don't rest on an idle node.
const MEASURED_FOR: Duration = Duration::from_secs(3);

/// The number of keys between two readings of the clock.
const LOOK_EVERY: u32 = 32;

static PACE: Pace = Pace::new();

thread_local! {
    /// The keys since the last look, and the end of the last rest. `None` on other threads than that for flushes.
    static FLUSH: Cell<Option<(u32, Instant)>> = Cell::new(super::threads::is_for_flushes().then(|| (0, Instant::now())));
}

/// RocksDB's own extractor of a fixed prefix, but with rests. It has the same name, because each file names the extractor of its
/// filter, and a filter with an unknown name would not be used.
pub(super) fn prefix_extractor() -> SliceTransform {
    SliceTransform::create(format!("rocksdb.FixedPrefix.{STATE_PREFIX}").as_str(), prefix, Some(|key| key.len() >= STATE_PREFIX))
}

fn prefix(key: &[u8]) -> &[u8] {
    if let Some((keys, mut rested)) = FLUSH.get() {
        if keys == 0 && rested.elapsed() >= WORK && PACE.has_time(Instant::now()) {
            std::thread::sleep(REST);
            rested = Instant::now();
        }
        FLUSH.set(Some(((keys + 1) % LOOK_EVERY, rested)));
    }
    key.get(..STATE_PREFIX).unwrap_or(key)
}

/// Takes the size of all memtables of a state, and the size at which one is full.
pub(super) fn measured(bytes: u64, full: u64) {
    PACE.measured(bytes, full, Instant::now());
}

/// No flush rests while the result lives.
pub(super) fn waiting() -> Waiting<'static> {
    PACE.waiting()
}

/// Ends the rests when it is dropped, because closing a database waits for a flush.
pub(super) struct Closing;

impl Drop for Closing {
    fn drop(&mut self) {
        *PACE.rests_until.lock() = None;
    }
}

struct Pace {
    rests_until: Mutex<Option<Instant>>,
    waiters: AtomicUsize,
}

impl Pace {
    const fn new() -> Self {
        Self { rests_until: Mutex::new(None), waiters: AtomicUsize::new(0) }
    }

    fn measured(&self, bytes: u64, full: u64, now: Instant) {
        *self.rests_until.lock() = (bytes < full + full / 3).then_some(now + MEASURED_FOR);
    }

    fn waiting(&self) -> Waiting<'_> {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        Waiting(self)
    }

    fn has_time(&self, now: Instant) -> bool {
        self.waiters.load(Ordering::Relaxed) == 0 && self.rests_until.lock().is_some_and(|until| now < until)
    }
}

/// See [`waiting`].
#[must_use]
pub(super) struct Waiting<'a>(&'a Pace);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::{BlockBasedOptions, DB, Options, ReadOptions};

    use super::*;

    #[test]
    fn a_flush_rests_only_beside_writers_while_nothing_waits_and_the_next_memtable_has_room() {
        let (pace, now) = (Pace::new(), Instant::now());
        assert!(!pace.has_time(now));
        pace.measured(70, 60, now);
        assert!(pace.has_time(now) && !pace.has_time(now + MEASURED_FOR));
        let waiting = pace.waiting();
        assert!(!pace.has_time(now));
        drop(waiting);
        assert!(pace.has_time(now));
        pace.measured(80, 60, now);
        assert!(!pace.has_time(now));
    }

    /// Earlier versions have RocksDB's own extractor.
    #[test]
    fn both_extractors_write_the_same_filters() {
        let keys = ["short".to_owned(), "a".repeat(STATE_PREFIX), "b".repeat(STATE_PREFIX + 5)];
        let own = || SliceTransform::create_fixed_prefix(STATE_PREFIX);
        for (writer, reader) in [(own(), prefix_extractor()), (prefix_extractor(), own())] {
            let folder = tempfile::tempdir().unwrap();
            let open = |extractor| {
                let (mut options, mut blocks) = (Options::default(), BlockBasedOptions::default());
                blocks.set_bloom_filter(10.0, false);
                options.set_block_based_table_factory(&blocks);
                options.create_if_missing(true);
                options.set_prefix_extractor(extractor);
                DB::open(&options, folder.path()).unwrap()
            };
            let db = open(writer);
            keys.iter().for_each(|key| db.put(key, "").unwrap());
            db.flush().unwrap();
            let properties = db.property_value("rocksdb.aggregated-table-properties").unwrap().unwrap();
            assert!(properties.contains("# entries for filter=4;"), "three keys, and one prefix that is no key: {properties}");
            drop(db);
            assert!(std::fs::read_to_string(folder.path().join("LOG")).unwrap().contains(r#"_extractor_name": "rocksdb.FixedPrefix.21""#));

            let db = open(reader);
            for key in &keys[1..] {
                let mut options = ReadOptions::default();
                options.set_prefix_same_as_start(true);
                let mut rows = db.raw_iterator_opt(options);
                rows.seek(&key[..STATE_PREFIX]);
                assert_eq!(rows.key(), Some(key.as_bytes()));
            }
        }
    }
}
