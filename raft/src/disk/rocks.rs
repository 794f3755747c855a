//! The disk for production: RocksDB with three column families and one write-ahead log.
//!
//! A synced write is a plain write followed by one sync of the write-ahead log. So writes of
//! applied state never wait for an fsync.
//!
//! Unlogged writes are only in a memtable until RocksDB flushes it. A flush writes whole memtables,
//! the oldest first, and before that it syncs the write-ahead logs that the memtable belongs to. So no
//! crash keeps an unlogged write without the logged ones before it.
//!
//! When RocksDB opens, it reads its write-ahead log up to the first damaged record, and ignores the
//! rest. After a loss of power this is right for the end of the log that was never synced, but
//! wrong for anything before it. The file `SYNCED` tells the two cases apart. It holds the sequence
//! number of the last synced write, and [`RocksDisk::open`] refuses a database that ends before
//! this number. The file itself is not synced, because that would cost a second fsync. So after a
//! loss of power its number may be too low, but never too high. Unlogged writes have sequence numbers,
//! too, but do not count, because a crash may lose them.
//!
//! The existence of the file is durable, and proves that the database was once complete. From then
//! on, a missing column family means that the MANIFEST is damaged. It is then reported, and never
//! created again as an empty one.
//!
//! RocksDB refuses all writes as soon as it has tried to merge a damaged table file. [`repair`] removes such files
//! when the database is opened again.

mod blobs;
mod compression;
mod deletion;
mod erasure;
mod flush_pace;
mod flushes;
mod holes;
mod load;
mod merge_pace;
mod options;
mod padding;
mod prefix;
mod quiet_merge;
mod reads;
mod repair;
mod synced_file;
mod threads;
mod upkeep;
mod view;

use std::{
    fs::File,
    path::Path,
    sync::{
        Arc, Once,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use rocksdb::{
    BoundColumnFamily, Cache, ColumnFamilyDescriptor, DB, ErrorKind, ReadOptions, ReadTier, WriteBatch, WriteOptions, properties,
};
use tokio::sync::watch;

pub use self::options::RocksOptions;
use self::{
    deletion::Shortener,
    flushes::StateFlushes,
    load::Loader,
    options::{LOG_FILES_MERGED, bounds, database_options, family_options},
    padding::Padding,
    reads::Reads,
    repair::Families,
    synced_file::SyncedFile,
    upkeep::Upkeep,
    view::RocksView,
};
use super::{
    Batch, DamagedFile, Disk, DiskError, Durability, Op, Order, Report, Table, View, Visit, create_private_folder,
    pace::{Backlog, Unmerged},
};

/// Delay in seconds before RocksDB rewrites a flushed file only to drop its sequence numbers. It
/// does so with each file in the lowest level that has data, as soon as no view needs these
/// numbers. Views are opened and dropped all the time, so without a delay this took 7 % of a busy
/// node's CPU (measured). After a day most of the files were merged anyway. The option can only be
/// set on an open database.
const REWRITE_LATER: [(&str, &str); 1] = [("bottommost_file_compaction_delay", "86400")];

/// RocksDB looks for this many keys in one pass over its files. A longer call would gain nothing, and could look like a disk that hangs.
const KEYS_READ_AT_ONCE: usize = 32;

/// A scan reads no filters, so [`Disk::verify`] also looks up one in so many keys. A part of a filter is for a few thousand keys.
const LOOKED_UP_EVERY: usize = 512;

/// A disk in a RocksDB database.
pub struct RocksDisk {
    /// The first field, so that it is dropped before the database.
    _closing: flush_pace::Closing,
    upkeep: Upkeep,
    db: Arc<DB>,
    names: Names,
    reads: Arc<Reads>,
    /// The last logged write has this sequence number, or a higher one if other writes happened at the
    /// same time.
    logged: AtomicU64,
    synced_file: SyncedFile,
    padding: Padding,
    damaged: Vec<DamagedFile>,
    unmerged: Unmerged,
    state_flushes: StateFlushes,
    /// The size at which a memtable of the state is full.
    state_buffer_bytes: u64,
    loader: Loader,
    _shortener: Shortener,
    /// The last field, so that it is dropped after the database.
    _open: OpenDatabase,
}

/// The names of the column families, in the order of [`Table::ALL`].
type Names = Arc<[String; 3]>;

/// Number of databases that are open in this process.
static OPEN: AtomicUsize = AtomicUsize::new(0);

/// Counts an open database, until it is dropped.
///
/// When the process exits, RocksDB's static objects are destroyed. If another thread were still
/// closing a database then, it would use them and abort. So the exit waits a moment until the last
/// database is closed.
struct OpenDatabase;

impl OpenDatabase {
    /// Must be called after a database was opened. Opening registers the destruction of RocksDB's
    /// static objects, and exit handlers run in the reverse order of their registration.
    fn count() -> Self {
        static REGISTERED: Once = Once::new();
        // SAFETY: the function takes nothing, does not unwind, and touches only an atomic and the clock.
        #[expect(unsafe_code, reason = "the standard library has no way to run something at exit")]
        REGISTERED.call_once(|| unsafe {
            libc::atexit(wait_for_closing);
        });
        OPEN.fetch_add(1, Ordering::AcqRel);
        Self
    }
}

impl Drop for OpenDatabase {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Closing a database flushes the memtables if they have unlogged writes, so it can take seconds on a
/// slow disk.
extern "C" fn wait_for_closing() {
    for _ in 0..5000 {
        if OPEN.load(Ordering::Acquire) == 0 {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

impl RocksDisk {
    /// Opens the database in a folder, or creates it. Removes damaged files if nothing needs their damaged parts.
    ///
    /// # Errors
    /// [`DiskError::LostWrites`] if synced writes are missing, otherwise the error from RocksDB.
    pub fn open(path: impl AsRef<Path>, options: &RocksOptions) -> Result<Self, DiskError> {
        let (path, options) = (path.as_ref(), &options.staggered());
        make_folder(path).map_err(|error| failed("make the data folder", &error))?;
        holes::mark(path).map_err(|error| failed("mark a hole in the write-ahead log", &error))?;
        blobs::allow_many_files();
        // Opening may need the room of the trash that the last process has left.
        let shortener = Shortener::start(path, &options.tasks).map_err(|error| failed("set up threads", &error))?;
        let cache = Cache::new_hyper_clock_cache(options.block_cache_bytes, 0);
        let options_of = |table| family_options(table, options, &cache);
        let noted = repair::noted(path).map_err(|error| failed("read the list of damaged files", &error))?;
        let families = Families::of(path);
        let descriptors = families.all().map(|(table, name)| {
            let mut family = options_of(table);
            // Otherwise RocksDB would try at once to merge the damaged files again.
            family.set_disable_auto_compactions(!noted.is_empty());
            ColumnFamilyDescriptor::new(name, family)
        });
        let mut database = database_options(options).map_err(|error| failed("set up threads", &error))?;
        database.create_missing_column_families(!SyncedFile::exists(path).map_err(|error| failed("look for the file SYNCED", &error))?);
        let db = DB::open_cf_descriptors(&database, path, descriptors).map_err(|error| open_failed(&error))?;
        let synced_file = SyncedFile::open(path)?;
        let found = db.latest_sequence_number();
        let synced = synced_file.last.load(Ordering::Relaxed);
        if found < synced {
            return Err(DiskError::LostWrites { path: path.display().to_string(), found, synced });
        }
        // RocksDB has flushed and synced everything that it recovered from its write-ahead log, so
        // all of it counts as synced.
        synced_file.last.store(found, Ordering::Relaxed);
        let (names, damaged) = families.repair(&db, &noted, options.copy_bytes_max, options_of)?;
        for name in &names {
            db.set_options_cf(&family(&db, name)?, &REWRITE_LATER).map_err(|error| failed("set options", &error))?;
        }
        let loader = Loader::new(path, options_of(Table::State)).map_err(|error| failed("remove unfinished table files", &error))?;
        let (db, names) = (Arc::new(db), Arc::new(names));
        let may_merge = damaged.iter().all(|file| file.table != Table::State);
        let upkeep =
            Upkeep::start(&db, &names[Table::State as usize], options, may_merge).map_err(|error| failed("set up threads", &error))?;
        Ok(Self {
            _closing: flush_pace::Closing,
            upkeep,
            db,
            names,
            reads: Arc::default(),
            logged: AtomicU64::new(found),
            synced_file,
            padding: Padding::new(path),
            damaged,
            unmerged: Unmerged::default(),
            state_flushes: StateFlushes::default(),
            state_buffer_bytes: options.state_buffer_bytes as u64,
            loader,
            _shortener: shortener,
            _open: OpenDatabase::count(),
        })
    }

    fn family(&self, table: Table) -> Result<Arc<BoundColumnFamily<'_>>, DiskError> {
        family(&self.db, &self.names[table as usize])
    }

    fn flush(&self, table: Table) -> Result<(), DiskError> {
        self.db.flush_cf(&self.family(table)?).map_err(|error| self.write_failed("flush", &error))
    }

    /// What waits to be flushed and merged, in the table with most of it.
    fn backlog(&self) -> Backlog {
        let of_table = |(table, free): (Table, i32)| {
            let family = self.family(table).ok()?;
            let files = self.db.property_value_cf(&family, properties::num_files_at_level(0)).ok()??.parse::<u64>().ok()?;
            let memtables = self.db.property_int_value_cf(&family, properties::NUM_IMMUTABLE_MEM_TABLE).ok()??;
            Some(Backlog { files: files.saturating_sub(free.unsigned_abs().into()), memtables })
        };
        let tables = [(Table::State, 0), (Table::Log, LOG_FILES_MERGED)];
        tables.into_iter().filter_map(of_table).max_by_key(|backlog| backlog.as_files()).unwrap_or_default()
    }

    /// Converts an error of a write or a flush. RocksDB reports damage that it found in the background to the next writes.
    fn write_failed(&self, operation: &'static str, error: &rocksdb::Error) -> DiskError {
        repair::note(self.db.path(), error);
        failed(operation, error)
    }

    fn write_unsynced(&self, batch: &Batch, is_logged: bool) -> Result<(), DiskError> {
        let mut writes = WriteBatch::with_capacity_bytes(batch.len_bytes() + 32 * batch.ops().len());
        let families = [self.family(Table::Log)?, self.family(Table::Meta)?, self.family(Table::State)?];
        for op in batch.ops() {
            match op {
                Op::Put(table, key, value) => writes.put_cf(&families[*table as usize], key, value),
                Op::Delete(table, key) => writes.delete_cf(&families[*table as usize], key),
                Op::DeleteSingle(table, key) => writes.single_delete_cf(&families[*table as usize], key),
                Op::DeleteRange(table, from, to) => writes.delete_range_cf(&families[*table as usize], from, to),
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(!is_logged);
        // Each change of the batch gets a sequence number above this one.
        let before = self.db.latest_sequence_number();
        let bytes = writes.size_in_bytes();
        self.reads.calls.during(|| self.db.write_opt(writes, &options)).map_err(|error| self.write_failed("write", &error))?;
        merge_pace::count_written(batch.ops().len());
        self.upkeep.count_freed(batch.freed_bytes());
        if is_logged {
            self.padding.count(bytes);
            self.logged.fetch_max(before + batch.ops().len() as u64, Ordering::AcqRel);
        }
        Ok(())
    }
}

/// Creates the folder, and syncs its two parent folders. RocksDB syncs only its own folder. Without
/// this, a loss of power soon after the first start could leave an empty data folder, and the node
/// would forget its votes.
fn make_folder(path: &Path) -> std::io::Result<()> {
    create_private_folder(path)?;
    for (above, folder) in path.ancestors().skip(1).take(2).enumerate() {
        let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
        match File::open(folder).and_then(|opened| opened.sync_all()) {
            // A folder further up that this user may not read was not created by this user either,
            // so it needs no sync.
            Err(error) if above > 0 && error.kind() == std::io::ErrorKind::PermissionDenied => {}
            done => done?,
        }
    }
    Ok(())
}

impl Disk for RocksDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let family = self.family(table)?;
        let value = self.reads.calls.during(|| self.db.get_cf(&family, key)).map_err(|error| self.reads.failed(&self.db, "get", &error))?;
        Ok(value.map(Bytes::from))
    }

    fn get_many(&self, table: Table, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, DiskError> {
        let (family, mut values) = (self.family(table)?, Vec::with_capacity(keys.len()));
        for keys in keys.chunks(KEYS_READ_AT_ONCE) {
            for value in self.reads.calls.during(|| self.db.batched_multi_get_cf(&family, keys, false)) {
                values.push(value.map_err(|error| self.reads.failed(&self.db, "get", &error))?.as_deref().map(Bytes::copy_from_slice));
            }
        }
        Ok(values)
    }

    fn get_unlikely(&self, table: Table, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, DiskError> {
        // RocksDB searches the deleted ranges of each file for each key, and uses no filter of a memtable that has such ranges. But a
        // key that is absent without them is also absent with them. An error may concern deleted rows, so the second read decides.
        let (family, mut options, mut values) = (self.family(table)?, ReadOptions::default(), Vec::with_capacity(keys.len()));
        #[expect(deprecated, reason = "the option has no successor")]
        options.set_ignore_range_deletions(true);
        let checked = |key, is_absent| if is_absent { Ok(None) } else { self.get(table, key) };
        if let [key] = keys {
            let found = self.reads.calls.during(|| self.db.get_pinned_cf_opt(&family, key, &options));
            return Ok(vec![checked(key, matches!(found, Ok(None)))?]);
        }
        for keys in keys.chunks(KEYS_READ_AT_ONCE) {
            let found = self.reads.calls.during(|| self.db.batched_multi_get_cf_opt(&family, keys, false, &options));
            for (key, found) in keys.iter().zip(found) {
                values.push(checked(key, matches!(found, Ok(None)))?);
            }
        }
        Ok(values)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
        let rows = self.db.raw_iterator_cf_opt(&self.family(table)?, bounds(from, to, order));
        self.reads.walk(&self.db, rows, order, visit)
    }

    fn verify(&self, table: Table, from: &[u8], to: &[u8], visit: Visit<'_>) -> Result<(), DiskError> {
        let (mut scanning, mut looking) = (bounds(from, to, Order::Forward), ReadOptions::default());
        scanning.fill_cache(false);
        looking.fill_cache(false);
        let (family, mut keys, mut count) = (self.family(table)?, Vec::new(), 0_usize);
        self.reads.walk(&self.db, self.db.raw_iterator_cf_opt(&family, scanning), Order::Forward, &mut |key, value| {
            keys.extend(count.is_multiple_of(LOOKED_UP_EVERY).then(|| key.to_vec()));
            count += 1;
            visit(key, value)
        })?;
        for key in keys {
            let found = self.reads.calls.during(|| self.db.get_pinned_cf_opt(&family, key, &looking));
            found.map_err(|error| self.reads.failed(&self.db, "get", &error))?;
        }
        Ok(())
    }

    fn get_durable(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        // This skips the memtables as soon as one unlogged write has happened.
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        let value = self.db.get_cf_opt(&self.family(table)?, key, &options).map_err(|error| self.reads.failed(&self.db, "get", &error))?;
        Ok(value.map(Bytes::from))
    }

    fn write(&self, batch: Batch, durability: Durability) -> Result<(), DiskError> {
        if !batch.is_empty() {
            self.write_unsynced(&batch, durability != Durability::Unlogged)?;
        }
        if durability == Durability::Flushed {
            let _waiting = flush_pace::waiting();
            for table in Table::ALL {
                self.flush(table)?;
            }
        }
        if durability >= Durability::Synced {
            let sequence = self.logged.load(Ordering::Acquire);
            let end = self.padding.due();
            self.db.flush_wal(true).map_err(|error| self.write_failed("sync the write-ahead log", &error))?;
            self.synced_file.set(sequence)?;
            if let Some(end) = end {
                end.pad();
            }
        }
        Ok(())
    }

    fn load(&self, rows: Batch) -> Result<(), DiskError> {
        let _waiting = flush_pace::waiting();
        self.loader.load(&self.db, &self.family(Table::State)?, &rows).map_err(|error| self.write_failed("load", &error))
    }

    fn pause_after(&self, bytes: usize) -> Duration {
        self.state_flushes.count(bytes, || {
            let state = self.family(Table::State).ok()?;
            let memtables = self.db.property_int_value_cf(&state, properties::CUR_SIZE_ALL_MEM_TABLES).ok()??;
            flush_pace::measured(memtables, self.state_buffer_bytes);
            Some(memtables)
        });
        // Nothing is merged while there are damaged files, so a pause would not help.
        if !self.damaged.is_empty() {
            return Duration::ZERO;
        }
        self.unmerged.pause_after(bytes, || {
            let backlog = self.backlog();
            merge_pace::set_urgent(backlog.is_urgent());
            backlog
        })
    }

    fn state_flushes(&self) -> Option<watch::Receiver<()>> {
        Some(self.state_flushes.subscribe())
    }

    fn flush_log(&self) -> Result<(), DiskError> {
        self.flush(Table::Log)
    }

    fn flush_state(&self) -> Result<(), DiskError> {
        self.flush(Table::State)
    }

    fn erase(&self, report: Report<'_>) -> Result<(), DiskError> {
        crate::runtime::blocking(|| erasure::erase(self, report))
    }

    fn oldest_call(&self) -> Option<u64> {
        self.reads.calls.oldest()
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(RocksView::new(&self.db, &self.names, &self.reads))
    }

    fn damaged(&self) -> &[DamagedFile] {
        &self.damaged
    }

    fn damage_found(&self) -> Option<watch::Receiver<()>> {
        Some(self.reads.damage_found())
    }

    fn synced(&self) -> u64 {
        self.synced_file.last.load(Ordering::Relaxed)
    }

    fn born(&self) -> Option<u64> {
        // The file `SYNCED` is created with the database and only written in place, so its creation
        // time is that of the database.
        let made = self.synced_file.file.metadata().ok()?.created().ok()?;
        u64::try_from(made.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()
    }
}

fn name(table: Table) -> &'static str {
    match table {
        Table::Log => "log",
        Table::Meta => "meta",
        Table::State => "state",
    }
}

fn family<'a>(db: &'a DB, name: &str) -> Result<Arc<BoundColumnFamily<'a>>, DiskError> {
    db.cf_handle(name).ok_or_else(|| DiskError::Failed { operation: "open a column family", reason: format!("{name} is missing") })
}

/// Names the usual cause if the database is locked: the system only says that the file is "temporarily
/// unavailable".
fn open_failed(error: &rocksdb::Error) -> DiskError {
    if error.kind() == ErrorKind::Corruption {
        return DiskError::Damaged { operation: "open", reason: error.to_string() };
    }
    let error = error.to_string();
    let cause = if error.contains("While lock file") { "another process uses it: " } else { "" };
    DiskError::Failed { operation: "open", reason: format!("{cause}{error}") }
}

fn failed(operation: &'static str, error: &dyn std::error::Error) -> DiskError {
    DiskError::Failed { operation, reason: error.to_string() }
}

#[cfg(test)]
mod tests;
