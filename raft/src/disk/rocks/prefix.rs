//! Returns the prefix of a key of the state, and lets flushes and merges rest meanwhile.
//!
//! RocksDB asks for the prefix of each row that it writes to a file. No other code of ours can run during a flush. A compaction filter
//! would run during a merge, but RocksDB would read each blob for it. An extractor can have no state. So the state of the rests belongs
//! to the process, as the threads for flushes and merges do.

use std::{cell::RefCell, time::Instant};

use rocksdb::SliceTransform;

use super::{flush_pace, merge_pace, options::STATE_PREFIX, threads::Job};

/// The number of rows between two readings of the clock.
const LOOK_EVERY: u64 = 32;

thread_local! {
    /// `None` on other threads than those of RocksDB.
    static WORK: RefCell<Option<Work>> = RefCell::new(Job::of_this_thread().map(Work::new));
}

/// What a thread of RocksDB has done.
struct Work {
    job: Job,
    rows: u64,
    /// The end of the last rest.
    rested: Instant,
    merged: merge_pace::Progress,
}

impl Work {
    fn new(job: Job) -> Self {
        Self { job, rows: 0, rested: Instant::now(), merged: merge_pace::Progress::default() }
    }

    fn count_row(&mut self) {
        self.rows += 1;
        if !self.rows.is_multiple_of(LOOK_EVERY) {
            return;
        }
        let has_rested = match self.job {
            Job::Flush => flush_pace::rest(self.rested.elapsed()),
            Job::Merge => self.merged.rest(LOOK_EVERY, self.rested.elapsed()),
        };
        if has_rested {
            self.rested = Instant::now();
        }
    }
}

/// RocksDB's own extractor of a fixed prefix, but with rests. It has the same name, because each file names the extractor of its
/// filter, and a filter with an unknown name would not be used.
pub(super) fn extractor() -> SliceTransform {
    SliceTransform::create(format!("rocksdb.FixedPrefix.{STATE_PREFIX}").as_str(), prefix, Some(|key| key.len() >= STATE_PREFIX))
}

fn prefix(key: &[u8]) -> &[u8] {
    WORK.with_borrow_mut(|work| work.as_mut().map(Work::count_row));
    key.get(..STATE_PREFIX).unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use rocksdb::{BlockBasedOptions, DB, Options, ReadOptions};

    use super::*;

    /// Earlier versions have RocksDB's own extractor.
    #[test]
    fn both_extractors_write_the_same_filters() {
        let keys = ["short".to_owned(), "a".repeat(STATE_PREFIX), "b".repeat(STATE_PREFIX + 5)];
        let own = || SliceTransform::create_fixed_prefix(STATE_PREFIX);
        for (writer, reader) in [(own(), extractor()), (extractor(), own())] {
            let folder = tempfile::tempdir().unwrap();
            let open = |prefixes| {
                let (mut options, mut blocks) = (Options::default(), BlockBasedOptions::default());
                blocks.set_bloom_filter(10.0, false);
                options.set_block_based_table_factory(&blocks);
                options.create_if_missing(true);
                options.set_prefix_extractor(prefixes);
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
