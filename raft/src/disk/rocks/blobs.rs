//! Keeps large rows of the state in blob files, so that merges copy only their keys.
//!
//! Each flush writes a blob file, and RocksDB deletes it when merges have dropped all of its keys. Runs that end together usually expire
//! together, so most values are written once and never copied.
//!
//! The deleted values in a file that stays are its *garbage*. RocksDB collects it by copying the other values of the oldest files. It does
//! so in each merge, even if there is no garbage. So the collection is on only while there is much of it.

use rocksdb::{AsColumnFamilyRef, Cache, DB, DBCompressionType, Options};

/// Smaller rows stay in the table files, where they are compressed together.
const VALUE_BYTES_MIN: u64 = 1 << 10;

/// A flush fits into one file.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// One merge copies the values of files with at most about this many bytes. Other merges wait for it, and it needs this much room.
const COLLECTED_BYTES_MAX: u64 = 1 << 30;

pub(super) fn keep_apart(family: &mut Options, cache: &Cache) {
    family.set_enable_blob_files(true);
    family.set_min_blob_size(VALUE_BYTES_MIN);
    family.set_blob_file_size(FILE_BYTES_MAX);
    family.set_blob_compression_type(DBCompressionType::Lz4);
    family.set_blob_cache(cache);
    // While the collection is on, it begins merges by itself.
    family.set_blob_gc_force_threshold(0.0);
}

/// Raises the limit of open files as far as the process may. RocksDB keeps each file open that it has read.
pub(super) fn allow_many_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _refused = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// The size of the blob files of a column family, with their garbage.
pub(super) fn bytes(db: &DB, family: &impl AsColumnFamilyRef) -> Result<u64, rocksdb::Error> {
    Ok(db.property_int_value_cf(family, "rocksdb.live-blob-file-size")?.unwrap_or(0))
}

/// Switches the collection of garbage on and off.
pub(super) struct Collection {
    /// This much garbage is never collected.
    allowed_bytes: u64,
    /// See [`parts`].
    parts: Option<u64>,
}

impl Collection {
    pub(super) fn new(allowed_bytes: u64) -> Self {
        Self { allowed_bytes, parts: None }
    }

    pub(super) fn adapt(&mut self, db: &DB, state: &impl AsColumnFamilyRef) -> Result<(), rocksdb::Error> {
        let garbage = db.property_int_value_cf(state, "rocksdb.live-blob-file-garbage-size")?.unwrap_or(0);
        let parts = parts(bytes(db, state)?, garbage, self.allowed_bytes);
        if parts != self.parts {
            let (is_on, oldest) = (parts.is_some().to_string(), (1.0 / parts.unwrap_or(1) as f64).to_string());
            db.set_options_cf(state, &[("enable_blob_garbage_collection", &is_on), ("blob_garbage_collection_age_cutoff", &oldest)])?;
            self.parts = parts;
        }
        Ok(())
    }
}

/// The number of parts into which the files are divided; a merge collects in the oldest part. `None` if there is too little garbage.
/// It is a power of two, so that the options seldom change.
fn parts(bytes: u64, garbage: u64, allowed: u64) -> Option<u64> {
    (garbage > allowed.max(bytes / 3)).then(|| bytes.div_ceil(COLLECTED_BYTES_MAX).next_power_of_two())
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        time::{Duration, Instant},
    };

    use super::*;
    use crate::{
        disk::{Batch, Disk as _, Durability, RocksDisk, RocksOptions, Table},
        runtime::random,
    };

    const GIB: u64 = 1 << 30;

    #[test]
    fn garbage_is_collected_above_a_third_and_in_parts_of_a_limited_size() {
        let sizes = [(0, 0), (GIB, GIB / 2), (GIB, GIB - 1), (100 * GIB, 33 * GIB), (100 * GIB, 34 * GIB)];
        assert_eq!(sizes.map(|(bytes, garbage)| parts(bytes, garbage, GIB / 2)), [None, None, Some(1), None, Some(128)]);
    }

    fn key(row: u32) -> Vec<u8> {
        row.to_be_bytes().to_vec()
    }

    /// Flushes 100 random values of 2 KiB into a file of their own, and returns the first one.
    fn flush_values(disk: &RocksDisk, first: u32) -> Vec<u8> {
        let values: Vec<Vec<u8>> = (0..100).map(|_| (0..256).flat_map(|_| random().to_be_bytes()).collect()).collect();
        let mut batch = Batch::new();
        (first..).zip(&values).for_each(|(row, value)| batch.put(Table::State, key(row), value.clone()));
        disk.write(batch, Durability::Flushed).unwrap();
        values[0].clone()
    }

    fn delete_and_merge(disk: &RocksDisk, rows: std::ops::Range<u32>) {
        let mut batch = Batch::new();
        batch.delete_range(Table::State, key(rows.start), key(rows.end));
        disk.write(batch, Durability::Flushed).unwrap();
        disk.db.compact_range_cf(&disk.family(Table::State).unwrap(), None::<&[u8]>, None::<&[u8]>);
    }

    fn blob_files(disk: &RocksDisk) -> BTreeSet<std::path::PathBuf> {
        let paths = std::fs::read_dir(disk.db.path()).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "blob")).collect()
    }

    fn wait_until(is_done: impl Fn() -> bool) {
        let began = Instant::now();
        while !is_done() {
            assert!(began.elapsed() < Duration::from_secs(120));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    #[test]
    fn a_merge_copies_no_large_value_and_frees_the_files_of_deleted_ones() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
        let values = [0, 100, 200, 300, 400].map(|first| flush_values(&disk, first));
        let mut files = blob_files(&disk);
        assert_eq!(files.len(), 5);
        delete_and_merge(&disk, 350..500);
        files.pop_last();
        wait_until(|| blob_files(&disk) == files);
        assert_eq!(disk.get(Table::State, &key(300)).unwrap().unwrap(), values[3]);
    }

    #[test]
    fn removed_values_leave_the_disk_without_further_writes() {
        let folder = tempfile::tempdir().unwrap();
        let options = RocksOptions { blob_garbage_bytes: 100_000, quiet_after: Duration::ZERO, ..RocksOptions::default() };
        let disk = RocksDisk::open(folder.path(), &options).unwrap();
        let values = [0, 100, 200].map(|first| flush_values(&disk, first));
        let mut batch = Batch::new();
        batch.delete_range(Table::State, key(100), key(300));
        batch.frees(200 * 2048);
        disk.write(batch, Durability::Unlogged).unwrap();
        wait_until(|| blob_files(&disk).len() == 1);
        assert_eq!(disk.get(Table::State, &key(0)).unwrap().unwrap(), values[0]);
    }

    #[test]
    fn a_few_values_that_stay_do_not_keep_the_room_of_the_others_even_without_writes() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RocksDisk::open(folder.path(), &RocksOptions { blob_garbage_bytes: 0, ..RocksOptions::default() }).unwrap();
        let values = [0, 100, 200, 300].map(|first| flush_values(&disk, first));
        // The oldest file has no garbage.
        [101..200, 201..300, 301..400].into_iter().for_each(|rows| delete_and_merge(&disk, rows));
        let state = disk.family(Table::State).unwrap();
        wait_until(|| bytes(&disk.db, &state).unwrap() < 160 * 2048);
        for (row, value) in [0, 100, 200, 300].into_iter().zip(values) {
            assert_eq!(disk.get(Table::State, &key(row)).unwrap().unwrap(), value);
        }
        // The collection ends, so the files stay the same.
        wait_until(|| {
            let files = blob_files(&disk);
            std::thread::sleep(Duration::from_millis(200));
            files == blob_files(&disk)
        });
    }
}
