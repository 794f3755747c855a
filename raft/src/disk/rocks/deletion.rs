//! Frees the room of obsolete files a little at a time.
//!
//! A file system that discards freed blocks keeps the disk busy meanwhile, and each sync of the log waits: 20 ms for one file. A
//! virtual machine that returns free memory to its host can stop for much longer if many cached files go at once (both measured).
//!
//! RocksDB renames obsolete files to `*.trash` and deletes them at a limited rate, but only in pieces of 64 MiB. So that rate is very
//! low, and a thread of our own shortens the files meanwhile. RocksDB then finds most of them empty.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    time::{Duration, Instant},
};

use librocksdb_sys as ffi;
use quorus_tasks::Tasks;
use rocksdb::{AsRawPtr as _, Env, Options};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    disk::{Space, space_of},
    tasks::Restartable,
};

/// RocksDB deletes a file that is not empty about once a minute.
const ROCKSDB_BYTES_PER_SECOND: i64 = 1 << 20;

/// The bytes that are freed at once.
const PIECE_BYTES: u64 = 2 << 20;

/// The pieces follow each other so quickly that all trash would be gone in this time. So the rate adapts to that of the writers.
const CLEARED_IN: Duration = Duration::from_secs(20);

/// The longest pause between two pieces.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// How often the folder is listed.
const LIST_EVERY: Duration = Duration::from_secs(1);

/// Gives a database these threads, and lets it leave its obsolete files to a [`Shortener`].
#[expect(unsafe_code, reason = "the crate rocksdb has no file manager")]
pub(super) fn set_env_with_trash(database: &mut Options, env: &Env) {
    database.set_env(env);
    // SAFETY: both pointers come from live objects, and `database` is borrowed exclusively. The options share the ownership of the
    // manager, so destroying this handle leaves it alive. The manager refers to `env`, which `set_env` keeps as long as the database.
    unsafe {
        let manager = ffi::rocksdb_sst_file_manager_create(env.as_raw_ptr());
        ffi::rocksdb_sst_file_manager_set_delete_rate_bytes_per_second(manager, ROCKSDB_BYTES_PER_SECOND);
        // RocksDB does not learn what we have freed, so its count of the trash only grows.
        ffi::rocksdb_sst_file_manager_set_max_trash_db_ratio(manager, f64::INFINITY);
        ffi::rocksdb_options_set_sst_file_manager(database.as_raw_ptr(), manager);
        ffi::rocksdb_sst_file_manager_destroy(manager);
    }
}

/// Shortens the trash in the folder of a database, until it is dropped.
pub(super) struct Shortener {
    /// Is dropped before the thread is woken.
    _stop: DropGuard,
    _running: mpsc::Sender<()>,
}

impl Shortener {
    pub(super) fn start(folder: &Path, tasks: &Tasks) -> io::Result<Self> {
        let (folder, (running, stopped)) = (folder.to_owned(), mpsc::channel());
        let stop = CancellationToken::new();
        tasks.restartable_thread(Restartable::DatabaseTrash, "rocksdb:trash", &stop, move || {
            let (mut trash, mut listed) = (Trash::of(&folder), Instant::now());
            while stopped.recv_timeout(trash.free_piece()) == Err(RecvTimeoutError::Timeout) {
                if listed.elapsed() >= LIST_EVERY {
                    (trash, listed) = (Trash::of(&folder), Instant::now());
                }
            }
        })?;
        Ok(Self { _stop: stop.drop_guard(), _running: running })
    }
}

/// The obsolete files that are not empty.
struct Trash {
    /// With their lengths. RocksDB deletes the oldest file first, so that one is the last.
    files: Vec<(PathBuf, u64)>,
    /// `None` if it is not known.
    space: Option<Space>,
}

impl Trash {
    fn of(folder: &Path) -> Self {
        let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let paths = paths.filter(|path| path.extension().is_some_and(|extension| extension == "trash"));
        let mut files: Vec<_> =
            paths.filter_map(|path| own_length(&fs::symlink_metadata(&path).ok()?).map(|length| (path, length))).collect();
        files.sort_by(|one, other| other.cmp(one));
        Self { space: if files.is_empty() { None } else { space_of(folder).ok() }, files }
    }

    /// Returns how long to wait afterwards.
    fn free_piece(&mut self) -> Duration {
        let bytes = self.files.iter().map(|(_, length)| length).sum();
        let Some((path, length)) = self.files.last_mut() else { return LIST_EVERY };
        let pause = pause(bytes, self.space);
        let freed = if pause.is_zero() { *length } else { PIECE_BYTES.min(*length) };
        *length -= freed;
        let shortened = shorten(path, *length);
        if let Err(error) = &shortened
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %path.display(), "an obsolete file can't be shortened, so it is deleted at once");
            // If this fails, too, RocksDB tries it later.
            let _left = fs::remove_file(&*path);
        }
        if *length == 0 || shortened.is_err() {
            self.files.pop();
        }
        pause.mul_f64(freed as f64 / PIECE_BYTES as f64)
    }
}

/// The length of a file. `None` if it is empty, or if it has another name, for example in a copy of the folder with hard links.
fn own_length(file: &fs::Metadata) -> Option<u64> {
    Some(file.len()).filter(|length| *length > 0 && file.is_file() && file.nlink() == 1)
}

/// Does nothing if the file has got another name, or if RocksDB has made it shorter already.
fn shorten(path: &Path, length: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    if own_length(&file.metadata()?) > Some(length) { file.set_len(length) } else { Ok(()) }
}

/// The time between two pieces if the trash has this many bytes. There is none long before a node counts its disk as nearly full.
fn pause(trash: u64, space: Option<Space>) -> Duration {
    let is_tight = |Space { free, total }| free < (total / 5).min(20 << 30) || free / 10 < trash;
    if space.is_none_or(is_tight) { Duration::ZERO } else { PAUSE_MAX.min(CLEARED_IN.mul_f64(PIECE_BYTES as f64 / trash.max(1) as f64)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn more_trash_goes_faster_and_at_once_if_room_is_short() {
        let millis = |trash, free, total| pause(trash, Some(Space { free, total })).as_millis();
        assert_eq!([1, GIB / 8, GIB].map(|trash| millis(trash, 50 * GIB, 1000 * GIB)), [500, 312, 39]);
        assert_eq!([millis(6 * GIB, 50 * GIB, 100 * GIB), millis(1, 19 * GIB, 1000 * GIB), millis(1, GIB, 6 * GIB)], [0, 0, 0]);
        assert_eq!(pause(1, None), Duration::ZERO);
    }

    #[test]
    fn only_trash_without_another_name_is_shortened_and_the_oldest_first() {
        let folder = tempfile::tempdir().unwrap();
        let names = ["000001.sst", "000002.sst.trash", "000003.log.trash", "000004.sst.trash", "000005.sst.trash"];
        let paths = names.map(|name| folder.path().join(name));
        paths.iter().for_each(|path| File::create(path).unwrap().set_len(PIECE_BYTES + 7).unwrap());
        fs::hard_link(&paths[1], folder.path().join("copy")).unwrap();
        let mut trash = Trash { space: Some(Space { free: GIB, total: GIB }), ..Trash::of(folder.path()) };
        fs::hard_link(&paths[4], folder.path().join("later copy")).unwrap();
        let lengths = || paths.each_ref().map(|path| fs::metadata(path).unwrap().len());
        let whole = PIECE_BYTES + 7;
        trash.free_piece();
        assert_eq!(lengths(), [whole, whole, 7, whole, whole]);
        while !trash.files.is_empty() {
            trash.free_piece();
        }
        assert_eq!(lengths(), [whole, whole, 0, 0, whole]);
    }
}
