//! Replaces all files of the database, so that none has a deleted row.
//!
//! The first merge drops the deleted keys, and the second one copies the other values to new blob files. One merge would not do:
//! meanwhile RocksDB's own merges can copy a deleted value to a new file.
//!
//! Invariant: an erasure succeeds only if each file that existed after the first merge is gone or empty. RocksDB's C interface does not
//! report the result of a merge.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::CStr,
    fs::{self, File},
    os::unix::fs::MetadataExt as _,
    ptr, thread,
    time::{Duration, Instant},
};

use librocksdb_sys as ffi;
use rocksdb::{AsColumnFamilyRef, AsRawPtr as _, BottommostLevelCompaction, DB};

use super::{RocksDisk, failed, repair};
use crate::disk::{Batch, DiskError, Report, Table, space_of};

const OPERATION: &str = "rewrite the files";
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The longest wait for old views, and for the deletion of old files. The view of a broken snapshot is kept for five minutes.
const PATIENCE: Duration = Duration::from_secs(900);
/// The ending of files that RocksDB does not use any more, see [`super::deletion`].
const TRASH: &str = ".trash";

/// The values of RocksDB's `BlobGarbageCollectionPolicy`.
#[derive(Clone, Copy)]
enum Blobs {
    Copy = 0,
    Keep = 1,
}

type Files = BTreeMap<String, fs::Metadata>;

/// See [`crate::disk::Disk::erase`].
pub(super) fn erase(disk: &RocksDisk, report: Report<'_>) -> Result<(), DiskError> {
    check_possible(disk)?;
    let sequence = disk.db.latest_sequence_number();
    wait(report, "waits for a copy, backup or export that still reads the old data", || {
        let oldest = disk.db.property_int_value("rocksdb.oldest-snapshot-sequence").map_err(|error| failed(OPERATION, &error))?;
        // The number is 0 without a view.
        Ok(oldest.is_some_and(|oldest| oldest == 0 || oldest >= sequence))
    })?;
    begin_new_log(disk)?;
    merge_all(disk, Blobs::Keep, report)?;
    let old = files(disk)?;
    merge_all(disk, Blobs::Copy, report)?;

    // The MANIFEST has the first and the last key of each file that has existed. With this limit, a flush begins a new one.
    limit_manifest(&disk.db, c"1", c"0")?;
    let flushed = begin_new_log(disk);
    // These are the defaults.
    limit_manifest(&disk.db, c"1073741824", c"500")?;
    flushed?;
    wait(report, "deletes the old files", || are_gone(disk, &old))?;
    File::open(disk.db.path()).and_then(|folder| folder.sync_all()).map_err(|error| failed(OPERATION, &error))
}

fn refused(reason: impl Into<String>) -> DiskError {
    DiskError::Failed { operation: OPERATION, reason: reason.into() }
}

/// After a merge has met damage or a full disk, RocksDB accepts no writes.
fn check_possible(disk: &RocksDisk) -> Result<(), DiskError> {
    if !repair::noted(disk.db.path()).map_err(|error| failed(OPERATION, &error))?.is_empty() {
        return Err(refused("a file is damaged. Restart the node, which removes the file if nothing needs the damaged rows"));
    }
    let needed = bytes(&files(disk)?, &Files::new(), Blobs::Copy);
    let free = space_of(disk.db.path()).map_err(|error| failed(OPERATION, &error))?.free;
    if free < needed {
        return Err(refused(format!("that needs {} MiB of free space, but the disk has {} MiB", needed >> 20, free >> 20)));
    }
    Ok(())
}

fn wait(report: Report<'_>, what: &str, is_done: impl Fn() -> Result<bool, DiskError>) -> Result<(), DiskError> {
    let began = Instant::now();
    while !is_done()? {
        if began.elapsed() > PATIENCE {
            return Err(refused(format!("after {} minutes, the node still {what}", PATIENCE.as_secs() / 60)));
        }
        report(what).map_err(refused)?;
        thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

/// Flushes all tables, so that the write-ahead logs up to now become obsolete.
fn begin_new_log(disk: &RocksDisk) -> Result<(), DiskError> {
    // A flush of empty memtables does nothing. No row has this key.
    let mut batch = Batch::new();
    batch.delete(Table::Meta, vec![0xff; 4]);
    disk.write_unsynced(&batch, true)?;
    [Table::Meta, Table::State, Table::Log].into_iter().try_for_each(|table| disk.flush(table))
}

/// The files that can have keys or values, by their names.
fn files(disk: &RocksDisk) -> Result<Files, DiskError> {
    let mut files = Files::new();
    for entry in fs::read_dir(disk.db.path()).map_err(|error| failed(OPERATION, &error))? {
        let entry = entry.map_err(|error| failed(OPERATION, &error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_numbered = name.starts_with(|first: char| first.is_ascii_digit());
        if name.starts_with("MANIFEST-") || (is_numbered && [".sst", ".blob", ".log", TRASH].iter().any(|end| name.ends_with(end))) {
            // The file may have been renamed or deleted since it was listed.
            let found = entry.metadata().or_else(|_| fs::metadata(disk.db.path().join(format!("{name}{TRASH}"))));
            files.extend(found.ok().map(|found| (name, found)));
        }
    }
    Ok(files)
}

/// The size of the files that a merge writes again.
fn bytes(files: &Files, except: &Files, blobs: Blobs) -> u64 {
    let counts = |name: &str| name.ends_with(".sst") || (matches!(blobs, Blobs::Copy) && name.ends_with(".blob"));
    files.iter().filter(|(name, _)| counts(name) && !except.contains_key(*name)).map(|(_, file)| file.len()).sum()
}

fn are_gone(disk: &RocksDisk, old: &Files) -> Result<bool, DiskError> {
    let mut left = files(disk)?;
    left.retain(|name, file| file.len() > 0 && (old.contains_key(name) || old.contains_key(name.trim_end_matches(TRASH))));
    for (name, _) in left.iter().filter(|(name, file)| name.ends_with(TRASH) && file.nlink() > 1) {
        // Trash with another name is not shortened. If this fails, the next look finds the file again.
        let _left = fs::remove_file(disk.db.path().join(name));
    }
    if left.keys().any(|name| name.ends_with(".log")) {
        begin_new_log(disk)?;
    }
    Ok(left.is_empty())
}

/// Writes all table files again.
#[expect(unsafe_code, reason = "the crate rocksdb can't interrupt a merge")]
fn merge_all(disk: &RocksDisk, blobs: Blobs, report: Report<'_>) -> Result<(), DiskError> {
    let live = || disk.db.live_files().map_err(|error| failed(OPERATION, &error));
    let (before, tables): (_, BTreeSet<_>) = (files(disk)?, live()?.into_iter().map(|file| file.name).collect());
    let total = bytes(&before, &Files::new(), blobs).div_ceil(1 << 20);
    let what = if matches!(blobs, Blobs::Copy) { "rewrites all files" } else { "merges the tables" };
    let merged = thread::scope(|scope| {
        let merging = scope.spawn(|| Table::ALL.into_iter().try_for_each(|table| disk.family(table).map(|of| merge(&disk.db, &of, blobs))));
        let mut follow = || -> Result<(), DiskError> {
            loop {
                let done = total.min(bytes(&files(disk)?, &before, blobs) >> 20);
                report(&format!("{what}: {done} of at most {total} MiB")).map_err(refused)?;
                if merging.is_finished() {
                    return Ok(());
                }
                thread::sleep(LOOK_EVERY);
            }
        };
        let followed = follow();
        // SAFETY: the database is open while `disk` is borrowed, and any thread may call this.
        unsafe { ffi::rocksdb_disable_manual_compaction(DB::as_raw_ptr(&disk.db)) };
        followed.and(merging.join().unwrap_or_else(|_| Err(refused("the merge has panicked"))))
    });
    // SAFETY: as above.
    unsafe { ffi::rocksdb_enable_manual_compaction(DB::as_raw_ptr(&disk.db)) };
    merged?;
    match live()?.into_iter().find(|file| tables.contains(&file.name)) {
        Some(file) => Err(refused(format!("{} was not merged; the file LOG beside it says why", file.name))),
        None => Ok(()),
    }
}

#[expect(unsafe_code, reason = "the crate rocksdb lacks the options for blob files")]
fn merge(db: &DB, family: &impl AsColumnFamilyRef, blobs: Blobs) {
    // SAFETY: the database and the family are borrowed for the whole call. The options are destroyed once, after their last use. Null
    // keys stand for the two ends of the table.
    unsafe {
        let options = ffi::rocksdb_compactoptions_create();
        ffi::rocksdb_compactoptions_set_bottommost_level_compaction(options, BottommostLevelCompaction::Force as u8);
        ffi::rocksdb_compactoptions_set_blob_garbage_collection_policy(options, blobs as i32);
        ffi::rocksdb_compactoptions_set_blob_garbage_collection_age_cutoff(options, 1.0);
        ffi::rocksdb_compact_range_cf_opt(db.as_raw_ptr(), family.inner(), options, ptr::null(), 0, ptr::null(), 0);
        ffi::rocksdb_compactoptions_destroy(options);
    }
}

#[expect(unsafe_code, reason = "the crate rocksdb can't change the options of an open database")]
fn limit_manifest(db: &DB, bytes: &CStr, growth_percent: &CStr) -> Result<(), DiskError> {
    let names = [c"max_manifest_file_size".as_ptr(), c"max_manifest_space_amp_pct".as_ptr()];
    let (values, mut error) = ([bytes.as_ptr(), growth_percent.as_ptr()], ptr::null_mut());
    // SAFETY: both arrays have two C strings that outlive the call. An error is a C string that the caller has to free.
    unsafe {
        ffi::rocksdb_set_db_options(db.as_raw_ptr(), 2, names.as_ptr(), values.as_ptr(), &raw mut error);
        if error.is_null() {
            return Ok(());
        }
        let refusal = refused(CStr::from_ptr(error).to_string_lossy());
        ffi::rocksdb_free(error.cast());
        Err(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk as _, Durability, RocksOptions};

    const GONE: &str = "qzj-7391-xkw";

    fn files_with_it(disk: &RocksDisk) -> Vec<std::path::PathBuf> {
        let paths = fs::read_dir(disk.db.path()).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| fs::read(path).is_ok_and(|content| String::from_utf8_lossy(&content).contains(GONE))).collect()
    }

    #[test]
    fn no_file_has_a_deleted_key_or_value_even_after_an_interruption_and_with_an_old_view() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
        let (mut puts, mut deletes) = (Batch::new(), Batch::new());
        for table in Table::ALL {
            puts.put(table, "kept", vec![1; 2048]);
            puts.put(table, GONE, GONE.repeat(200));
            deletes.delete(table, GONE);
        }
        disk.write(puts, Durability::Flushed).unwrap();
        let interrupted = disk.erase(&mut |_| Err("enough".to_owned()));
        assert!(interrupted.unwrap_err().to_string().contains("enough"));
        let mut view = Some(disk.view());
        disk.write(deletes, Durability::Synced).unwrap();
        let before = format!("{:?}", files_with_it(&disk));
        assert!([".sst", ".blob", ".log", "MANIFEST"].iter().all(|kind| before.contains(kind)), "{before}");

        let erased = disk.erase(&mut |activity| {
            assert_eq!(view.take().is_some(), activity.starts_with("waits"), "{activity}");
            Ok(())
        });
        erased.unwrap();
        assert!(files_with_it(&disk).is_empty(), "{:?}", files_with_it(&disk));
        drop(disk);
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
        assert!(Table::ALL.into_iter().all(|table| disk.get(table, b"kept").unwrap().unwrap() == vec![1_u8; 2048]));
    }
}
