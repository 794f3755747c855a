//! Frees the room of removed runs on a node that writes little.
//!
//! Only a merge frees it, and RocksDB begins one only after several flushes. But deletions are small, and fill no memtable.

use std::time::Instant;

use rocksdb::{AsColumnFamilyRef, DB, properties};

use super::RocksOptions;

/// Decides when the whole state is merged.
pub(super) struct QuietMerge {
    options: RocksOptions,
    /// The bytes that were removed up to the last such merge.
    freed: u64,
    /// The size of the table files, which changes with each flush and merge, and since when they have it.
    tables: (u64, Instant),
}

impl QuietMerge {
    pub(super) fn new(options: &RocksOptions) -> Self {
        Self { options: options.clone(), freed: 0, tables: (0, Instant::now()) }
    }

    /// True if the caller should merge now. `freed` is the sum of all removed bytes.
    pub(super) fn begins(&mut self, db: &DB, state: &impl AsColumnFamilyRef, freed: u64) -> Result<bool, rocksdb::Error> {
        let tables = db.property_int_value_cf(state, properties::LIVE_SST_FILES_SIZE)?.unwrap_or(0);
        Ok(self.begins_at(Instant::now(), tables, freed))
    }

    /// A merge rewrites the table files. So it waits until as much was removed as these have.
    fn begins_at(&mut self, now: Instant, tables: u64, freed: u64) -> bool {
        if tables != self.tables.0 {
            self.tables = (tables, now);
        }
        let begins = now >= self.tables.1 + self.options.quiet_after && freed - self.freed > self.options.blob_garbage_bytes.max(tables);
        if begins {
            self.freed = freed;
        }
        begins
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_quiet_state_is_merged_once_if_that_frees_more_than_it_writes() {
        let (mut merge, start) = (QuietMerge::new(&RocksOptions::default()), Instant::now());
        let mut begins =
            |seconds, tables: u64, freed: u64| merge.begins_at(start + Duration::from_secs(seconds), tables << 20, freed << 20);
        assert_eq!([begins(0, 10, 600), begins(20, 11, 600), begins(40, 11, 600), begins(50, 11, 600)], [false, false, false, true]);
        assert_eq!([begins(60, 11, 600), begins(70, 11, 1_100), begins(80, 11, 1_200)], [false, false, true]);
        assert_eq!([begins(90, 2_000, 3_000), begins(200, 2_000, 3_000), begins(210, 2_000, 3_300)], [false, false, true]);
    }
}
