//! Compresses the lowest level of the state with zstd, as soon as the state has more than one level.
//!
//! Until then, each merge writes the whole state again, and zstd would take a third of its time (measured). RocksDB can choose the
//! compression by level. But it would apply the level of zstd to LZ4 too, and so choose its slow variant.

use std::sync::atomic::{AtomicBool, Ordering};

use rocksdb::{AsColumnFamilyRef, DB, properties};

/// With the default level of zstd, 3, compressing took a tenth of a busy machine (measured).
const ZSTD: [(&str, &str); 2] = [("bottommost_compression", "kZSTD"), ("bottommost_compression_opts", "{enabled=true;level=1}")];

/// The lowest of RocksDB's seven levels.
const LOWEST_LEVEL: u64 = 6;

/// Whether zstd is on. It stays on until the database is closed, because it can make the state fit into one level again.
#[derive(Default)]
pub(super) struct Compression(AtomicBool);

impl Compression {
    /// Switches zstd on if the state has more than one level. The base level, into which flushed files are merged, then is a higher one.
    pub(super) fn adapt(&self, db: &DB, state: &impl AsColumnFamilyRef) -> Result<(), rocksdb::Error> {
        if !self.0.load(Ordering::Relaxed)
            && db.property_int_value_cf(state, properties::BASE_LEVEL)?.is_some_and(|level| level < LOWEST_LEVEL)
            && !self.0.swap(true, Ordering::Relaxed)
        {
            db.set_options_cf(state, &ZSTD)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use crate::{
        disk::{Batch, Disk as _, Durability, RocksDisk, RocksOptions, Table},
        runtime::random,
    };

    /// Writes 2 MiB of random digits, which only zstd can compress well, and merges all files. Returns the size of the state.
    fn size_after_merge(disk: &RocksDisk, folder: &Path) -> u64 {
        let mut batch = Batch::new();
        for row in 0..2048_u32 {
            batch.put(Table::State, row.to_be_bytes().to_vec(), (0..64).map(|_| format!("{:016x}", random())).collect::<String>());
        }
        let bytes = batch.len_bytes();
        disk.write(batch, Durability::Flushed).unwrap();
        disk.pause_after(bytes);
        disk.db.compact_range_cf(&disk.family(Table::State).unwrap(), None::<&[u8]>, None::<&[u8]>);
        let files = disk.db.live_files().unwrap();
        files.iter().map(|file| fs::metadata(folder.join(file.name.trim_start_matches('/'))).unwrap().len()).sum()
    }

    #[test]
    fn a_state_that_outgrows_one_level_is_compressed_more() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
        size_after_merge(&disk, folder.path());
        let small = size_after_merge(&disk, folder.path());
        disk.db.set_options_cf(&disk.family(Table::State).unwrap(), &[("max_bytes_for_level_base", "1000000")]).unwrap();
        let large = size_after_merge(&disk, folder.path());
        assert!(large < small / 3 * 2, "{small} and {large} bytes");
    }
}
