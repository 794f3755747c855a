//! Adds many rows as a finished table file, instead of through the write-ahead log and a memtable.
//!
//! RocksDB then writes the rows once. Otherwise it writes them four times or more: to the log, to a file, and in merges
//! with other files. If none of the keys exist, the file goes to the lowest level, and need not be merged at all.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use rocksdb::{BoundColumnFamily, DB, IngestExternalFileOptions, Options, SstFileWriter};

use crate::disk::{Batch, Op, Table};

/// Begins the name of a file that is being written. It is in the folder of the database, which has no folders of its own.
/// RocksDB ignores files with such names.
const UNFINISHED: &str = "LOADING-";

/// Writes table files for the state, and adds them to the database.
pub(super) struct Loader {
    folder: PathBuf,
    /// The options of the table of the state.
    options: Options,
    files: AtomicU64,
}

impl Loader {
    /// Removes what a process left behind that was killed while it wrote a file. `folder` is that of the database.
    pub(super) fn new(folder: &Path, options: Options) -> io::Result<Self> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { folder: folder.to_owned(), options, files: AtomicU64::new(0) })
    }

    /// See [`crate::disk::Disk::load`]. `state` is the column family of the state.
    pub(super) fn load(&self, db: &DB, state: &Arc<BoundColumnFamily<'_>>, rows: &Batch) -> Result<(), rocksdb::Error> {
        let path = self.folder.join(format!("{UNFINISHED}{}", self.files.fetch_add(1, Ordering::Relaxed)));
        let mut file = SstFileWriter::create(&self.options);
        file.open(&path)?;
        for op in rows.ops() {
            if let Op::Put(Table::State, key, value) = op {
                file.put(key, value)?;
            }
        }
        file.finish()?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // If keys of this range were changed lately, their memtable must be flushed first. RocksDB would stop all writes
        // meanwhile.
        options.set_allow_blocking_flush(false);
        let add = |options: &IngestExternalFileOptions| db.ingest_external_file_cf_opts(state, options, vec![&path]);
        if add(&options).is_ok() {
            return Ok(());
        }
        db.flush_cf(state)?;
        options.set_allow_blocking_flush(true);
        if add(&options).is_ok() {
            return Ok(());
        }
        // RocksDB moves a file with a hard link, which some file systems don't have.
        options.set_move_files(false);
        add(&options)?;
        // If this fails, the next start removes the file.
        let _left = fs::remove_file(&path);
        Ok(())
    }
}
