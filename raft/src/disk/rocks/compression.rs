//! Compresses the lowest level of the state and new blob files with zstd, as soon as the state is large.
//!
//! Until it has more than one level, each merge writes all table files again, and zstd would take a third of its time (measured).
//! RocksDB can choose the compression by level. But it would apply the level of zstd to LZ4 too, and so choose its slow variant.

use rocksdb::{AsColumnFamilyRef, DB, properties};

/// With the default level of zstd, 3, compressing took a tenth of a busy machine (measured).
const ZSTD: [(&str, &str); 4] = [
    ("bottommost_compression", "kZSTD"),
    ("bottommost_compression_opts", "{enabled=true;level=1}"),
    ("blob_compression_type", "kZSTD"),
    ("blob_compression_opts", "{level=1}"),
];

/// The lowest of RocksDB's seven levels.
const LOWEST_LEVEL: u64 = 6;

/// A state with blob files of this size is large, even if its table files fit into one level.
const BLOB_BYTES_LARGE: u64 = 16 << 30;

/// Whether zstd is on. It stays on until the database is closed, because it can make the state small again.
#[derive(Default)]
pub(super) struct Compression(bool);

impl Compression {
    /// Switches zstd on if the state is large. With more than one level, flushed files are not merged into the lowest one.
    pub(super) fn adapt(&mut self, db: &DB, state: &impl AsColumnFamilyRef) -> Result<(), rocksdb::Error> {
        if self.0 {
            return Ok(());
        }
        let has_levels = db.property_int_value_cf(state, properties::BASE_LEVEL)?.is_some_and(|level| level < LOWEST_LEVEL);
        if has_levels || super::blobs::bytes(db, state)? >= BLOB_BYTES_LARGE {
            db.set_options_cf(state, &ZSTD)?;
            self.0 = true;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::blobs, *};
    use crate::{
        disk::{Batch, Disk as _, Durability, RocksDisk, RocksOptions, Table},
        runtime::random,
    };

    /// Writes small and large rows of random digits, which only zstd can compress well, and merges all files. Returns the size of the
    /// table files and of the blob files.
    fn sizes_after_merge(disk: &RocksDisk) -> [u64; 2] {
        let (state, mut batch) = (disk.family(Table::State).unwrap(), Batch::new());
        for row in 0..4096_u32 {
            let numbers = 32 << (row % 2);
            batch.put(Table::State, row.to_be_bytes().to_vec(), (0..numbers).map(|_| format!("{:016x}", random())).collect::<String>());
        }
        Compression::default().adapt(&disk.db, &state).unwrap();
        disk.write(batch, Durability::Flushed).unwrap();
        disk.db.compact_range_cf(&state, None::<&[u8]>, None::<&[u8]>);
        [disk.db.live_files().unwrap().iter().map(|file| file.size as u64).sum(), blobs::bytes(&disk.db, &state).unwrap()]
    }

    #[test]
    fn a_state_that_outgrows_one_level_is_compressed_more() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
        sizes_after_merge(&disk);
        let small = sizes_after_merge(&disk);
        disk.db.set_options_cf(&disk.family(Table::State).unwrap(), &[("max_bytes_for_level_base", "500000")]).unwrap();
        let large = sizes_after_merge(&disk);
        assert!(large.iter().zip(small).all(|(large, small)| *large < small / 3 * 2), "{small:?} and {large:?} bytes");
    }
}
