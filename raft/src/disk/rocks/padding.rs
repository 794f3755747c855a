//! Pads the write-ahead log with zeros to the end of its last block, so that most syncs don't change the size of the file.
//!
//! A sync of a file that has grown must also write the file's inode, or commit the file system's journal. RocksDB reserves
//! space for its log, but keeps the size. It writes at its own position, so the next records replace the zeros.
//!
//! When RocksDB reads zeros instead of a record, it goes on with the next block. So it could skip records that a loss of power
//! took, and keep later ones. [`super::holes`] prevents that.
//!
//! Padding is only an optimisation. If it fails, the log grows with each write.
//!
//! RocksDB's `recycle_log_file_num` would do the same, but then it refuses unlogged writes, which the state of shards
//! needs.

use std::{
    fs::{self, File},
    io::{self, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::atomic::{AtomicI64, Ordering},
};

use parking_lot::Mutex;

/// Sizes in bytes of a block of RocksDB's log, and of the header of a record.
pub(super) const BLOCK: u64 = 32 << 10;
const HEADER: i64 = 7;

/// Knows when the log needs new padding, and which file it is.
pub(super) struct Padding {
    folder: PathBuf,
    /// An estimate of the zeros that are left. RocksDB does not tell its position, or that it has begun a new file.
    left: AtomicI64,
    /// The file that was padded last, and the end of its padding. It is not kept open, because RocksDB deletes old logs.
    last: Mutex<Option<(PathBuf, u64)>>,
}

/// The end of the records in a log.
pub(super) struct End {
    file: File,
    length: u64,
}

impl Padding {
    pub(super) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), left: AtomicI64::new(0), last: Mutex::new(None) }
    }

    /// Counts a batch that is written to the log.
    pub(super) fn count(&self, bytes: usize) {
        self.left.fetch_sub(i64::try_from(bytes).unwrap_or(0) + HEADER, Ordering::Relaxed);
    }

    /// The end of the log, if its padding is used up. Call it before a sync, and [`End::pad`] after it.
    pub(super) fn due(&self) -> Option<End> {
        if self.left.load(Ordering::Relaxed) > 0 {
            return None;
        }
        let mut last = self.last.lock();
        // A file that has not grown may be an old one. Only then is the folder listed, which has all table files, too.
        let grown = last.take().and_then(|(path, padded)| End::of(&path).ok().filter(|end| end.length > padded).map(|end| (path, end)));
        let (path, end) = grown.or_else(|| newest_log(&self.folder).and_then(|path| End::of(&path).ok().map(|end| (path, end))))?;
        self.left.store(end.missing().cast_signed(), Ordering::Relaxed);
        *last = Some((path, end.length + end.missing()));
        Some(end)
    }
}

impl End {
    fn of(path: &Path) -> io::Result<Self> {
        let mut file = File::options().write(true).open(path)?;
        let length = file.seek(SeekFrom::End(0))?;
        Ok(Self { file, length })
    }

    /// Number of bytes to the end of the block.
    fn missing(&self) -> u64 {
        self.length.next_multiple_of(BLOCK) - self.length
    }

    pub(super) fn pad(self) {
        if self.missing() > 0 {
            allocate(&self.file, self.length, self.missing());
        }
    }
}

/// The write-ahead logs in a folder, with their numbers.
pub(super) fn logs(folder: &Path) -> impl Iterator<Item = (u64, PathBuf)> {
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| {
        let number: u64 = entry.file_name().to_str()?.strip_suffix(".log")?.parse().ok()?;
        Some((number, entry.path()))
    })
}

fn newest_log(folder: &Path) -> Option<PathBuf> {
    logs(folder).max().map(|(_, path)| path)
}

/// Other threads may append meanwhile. Unlike `set_len` or a write of zeros, `fallocate` never destroys their records.
#[cfg(target_os = "linux")]
fn allocate(file: &File, offset: u64, length: u64) {
    let _refused = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), offset, length);
}

#[cfg(not(target_os = "linux"))]
fn allocate(_: &File, _: u64, _: u64) {}
