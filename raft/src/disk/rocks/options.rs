//! Settings of the RocksDB database, and of scans.

use std::time::Duration;

use quorus_tasks::Tasks;
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Options, ReadOptions};

use crate::disk::{Order, Table};

/// Version of the format of table files. It is set explicitly because the default rises with the
/// library. The previous release of Quorus could not read files in a newer format, so a downgrade
/// would be impossible.
const FILE_FORMAT: i32 = 7;

/// Number of flushed files of the log that RocksDB merges at once, unless fewer have 256 MiB. A merge also rewrites entries that
/// are not purged yet, so it pays to merge rarely.
pub(super) const LOG_FILES_MERGED: i32 = 16;

/// The same for the state. Each of its flushed files has rows of all shards, so a merge rewrites the whole next level, however few files
/// it takes. But each read has to ask the files that are not merged: with 16, reads cost as much more as merges cost less (measured).
const STATE_FILES_MERGED: i32 = 10;

/// The largest size of the level into which flushed files of the state are merged. A smaller state has only this one. With the
/// default, 256 MiB, the merged files alone would fill the level, and would be merged again at once.
const STATE_LEVEL_BYTES: u64 = 1 << 30;

/// From these numbers of files that are not merged on, RocksDB delays and then stops all writes to the database. The
/// writers of state are slowed down long before, see `crate::disk::pace`.
const FILES_DELAY: i32 = 100;
const FILES_STOP: i32 = 200;

/// Number of memtables of a table that may exist at once. RocksDB delays all writes if all but one are full, and stops
/// them if all are.
const MEMTABLES_MAX: i32 = 6;

/// Length of the part of a key of the state that names a run: group, kind of row, and uid. The files of the state know which
/// of these prefixes they have. So a scan of one run's rows reads only files that have some. Without this, it would read a
/// block of each level even if the run has no such row, and a block can have a large value.
pub(super) const STATE_PREFIX: usize = 21;

/// A memtable of the state remembers the place of the last row for each shard and kind of row, which are the first five bytes of a key.
/// The next row is nearly always close to it. The crate has no function for this option.
const INSERT_HINTS: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.5";

/// The size of the filter for the keys and prefixes in a memtable of the state, as a part of the memtable's size.
const MEMTABLE_FILTER_PART: f64 = 0.02;

/// The size of a block of the state. With the default, 4 KiB, merges take a sixth more CPU time (measured). A larger block would more
/// often have rows of several shards, which its damage would then affect.
const STATE_BLOCK_BYTES: usize = 8 << 10;

/// Sizes of caches and buffers. The defaults suit a node with 1 GiB of memory or more.
#[derive(Clone, Debug)]
pub struct RocksOptions {
    /// Cache for blocks of all tables, in bytes.
    pub block_cache_bytes: usize,
    /// Least size of a memtable of the log, in bytes. Up to six exist at once. It is seldom filled, because the log is flushed
    /// after each flush of the state. It should hold the entries up to then, which are mostly purged and need not be written.
    pub log_buffer_bytes: usize,
    /// Least size of a memtable of the state, in bytes. Up to six exist at once. The rows of active runs are overwritten again
    /// and again. The larger the memtable, the fewer versions of them are written to files and merged. But after a crash,
    /// the groups apply up to this much state again.
    pub state_buffer_bytes: usize,
    /// Limit for the size of all write-ahead logs, in bytes. Above it, RocksDB flushes memtables so
    /// that it can delete old logs. After a crash, it reads all logs that are left. Most of them are only needed for the
    /// table `meta`, which hardly ever fills its memtable, so a flush of a few KiB saves a long start.
    pub wal_bytes_max: u64,
    /// Number of threads for flushes and compactions.
    pub background_jobs: i32,
    /// To remove a damaged file, the disk copies its table. A table with more bytes than this is not copied.
    pub copy_bytes_max: u64,
    /// Blob files may always have this many bytes of deleted values. Above it, they may have a third.
    pub blob_garbage_bytes: u64,
    /// If more than that was removed, the state is merged once it has had no flush for this long.
    pub quiet_after: Duration,
    /// Starts the threads for upkeep.
    pub tasks: Tasks,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 64 << 20,
            log_buffer_bytes: 144 << 20,
            state_buffer_bytes: 96 << 20,
            wal_bytes_max: 192 << 20,
            background_jobs: 2,
            copy_bytes_max: u64::MAX,
            blob_garbage_bytes: 512 << 20,
            quiet_after: Duration::from_secs(30),
            tasks: Tasks::default(),
        }
    }
}

impl RocksOptions {
    /// Options with this size of the state's memtables. The other sizes keep about their usual proportions.
    pub fn with_memtables(bytes: usize) -> Self {
        let (wal_bytes_max, blob_garbage_bytes) = (2 * bytes as u64, 5 * bytes as u64);
        Self { state_buffer_bytes: bytes, log_buffer_bytes: bytes / 2 * 3, wal_bytes_max, blob_garbage_bytes, ..Self::default() }
    }

    /// Makes the memtables larger by a random part, up to a quarter. The replicas of a group get the same writes. With equal
    /// memtables, they would all flush and merge at the same time, and no quorum would be undisturbed.
    pub(super) fn staggered(&self) -> Self {
        let larger = |bytes: usize| rand::random_range(bytes..=bytes + bytes / 4);
        Self { log_buffer_bytes: larger(self.log_buffer_bytes), state_buffer_bytes: larger(self.state_buffer_bytes), ..self.clone() }
    }
}

/// # Errors
/// If the threads for merges can't be set up.
pub(super) fn database_options(options: &RocksOptions) -> Result<Options, rocksdb::Error> {
    // Recovery ends at a file of the log whose predecessor has lost its end, see `super::holes`.
    // Flushes and merges wait for the disk after each MiB. Otherwise a sync of the log would wait behind a whole file.
    let mut database = Options::default().get_options_from_string("track_and_verify_wals=true;strict_bytes_per_sync=true")?;
    super::deletion::set_env_with_trash(&mut database, &super::threads::background()?);
    database.create_if_missing(true);
    database.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    // This accepts a log that is longer than it was synced.
    database.set_track_and_verify_wals_in_manifest(true);
    database.set_max_total_wal_size(options.wal_bytes_max);
    database.set_wal_bytes_per_sync(512 << 10);
    database.set_bytes_per_sync(1 << 20);
    database.set_max_background_jobs(options.background_jobs);
    database.set_max_open_files(-1);
    // A scan reads blob files value by value, so the system has to read ahead.
    database.set_advise_random_on_open(false);
    database.set_keep_log_file_num(4);
    database.set_max_log_file_size(8 << 20);
    Ok(database)
}

pub(super) fn family_options(table: Table, options: &RocksOptions, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_format_version(FILE_FORMAT);
    blocks.set_block_cache(cache);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut family = Options::default();
    family.set_max_write_buffer_number(MEMTABLES_MAX);
    family.set_level_zero_slowdown_writes_trigger(FILES_DELAY);
    family.set_level_zero_stop_writes_trigger(FILES_STOP);
    match table {
        Table::Log => {
            family.set_write_buffer_size(options.log_buffer_bytes);
            family.set_level_zero_file_num_compaction_trigger(LOG_FILES_MERGED);
            family.set_compression_type(DBCompressionType::None);
        }
        Table::Meta => {
            family.set_write_buffer_size(4 << 20);
            family.set_compression_type(DBCompressionType::None);
        }
        Table::State => {
            family = family.get_options_from_string(INSERT_HINTS).expect("the linked RocksDB has this option");
            super::blobs::keep_apart(&mut family, cache);
            blocks.set_block_size(STATE_BLOCK_BYTES);
            blocks.set_bloom_filter(10.0, false);
            // Otherwise the index and the filter of a file are one block each, of up to 1 MiB, and a long list could push
            // them out of the cache. Each file says how it is built, so programs without these settings can read it.
            blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
            blocks.set_partition_filters(true);
            family.set_prefix_extractor(super::prefix::extractor());
            // Most searches for the id of a new run, and most scans of a run that is purged, find nothing.
            family.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_PART);
            family.set_memtable_whole_key_filtering(true);
            family.set_write_buffer_size(options.state_buffer_bytes);
            family.set_level_zero_file_num_compaction_trigger(STATE_FILES_MERGED);
            family.set_max_bytes_for_level_base(STATE_LEVEL_BYTES);
            // See also `super::compression`.
            family.set_compression_type(DBCompressionType::Lz4);
        }
    }
    family.set_block_based_table_factory(&blocks);
    family
}

/// True if all keys from `from` to `to` have the same prefix.
fn has_one_prefix(from: &[u8], to: &[u8]) -> bool {
    let Some(prefix) = from.get(..STATE_PREFIX) else { return false };
    // `to` may be the first key after all keys with this prefix: the prefix with its last byte raised by one. Bytes that can't be
    // raised are left out.
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return false };
    to.starts_with(prefix) || (to.len() == last + 1 && to[..last] == prefix[..last] && to[last] == prefix[last] + 1)
}

pub(super) fn bounds(from: &[u8], to: &[u8], order: Order) -> ReadOptions {
    let mut options = ReadOptions::default();
    // A reverse scan begins at `to`, which can have another prefix.
    let has_one_prefix = order == Order::Forward && has_one_prefix(from, to);
    options.set_total_order_seek(!has_one_prefix);
    options.set_prefix_same_as_start(has_one_prefix);
    options.set_iterate_lower_bound(from);
    // If `to` is smaller than `from`, the range is empty.
    options.set_iterate_upper_bound(to.max(from));
    options
}
