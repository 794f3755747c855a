use std::{ops::ControlFlow, path::PathBuf};

use bytes::Bytes;
use tempfile::TempDir;

use super::*;
use crate::{
    disk::{Batch, Disk, Durability, Order, RocksDisk, RocksOptions},
    store::keys::{self, Meta},
};

fn key(group: u32, row: u32) -> Vec<u8> {
    [group.to_be_bytes(), row.to_be_bytes()].concat()
}

fn open(folder: &TempDir) -> RocksDisk {
    RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap()
}

/// A value that can't be compressed, so that the file contains it as it is.
fn value(group: u32, row: u32) -> Vec<u8> {
    let mut state = u64::from(group) << 32 | u64::from(row);
    let next = || {
        state = state.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next).take(100).collect()
}

/// Makes a database with a replica of each group, and their state in one file. `groups` are the numbers of their rows.
fn database(groups: &[u32]) -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let (mut state, mut replicas) = (Batch::new(), Batch::new());
    for (group, rows) in (1..).zip(groups) {
        replicas.put(Table::Meta, keys::meta(group, Meta::Replica), vec![0; 8]);
        for row in 0..*rows {
            state.put(Table::State, key(group, row), value(group, row));
        }
    }
    open(&folder).write(state, Durability::Flushed).unwrap();
    let mut files = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|path| path.extension().is_some_and(|extension| extension == "sst")).unwrap();
    open(&folder).write(replicas, Durability::Synced).unwrap();
    (folder, file)
}

fn flip_bit(file: &Path, at: impl FnOnce(&[u8]) -> usize) {
    let mut content = fs::read(file).unwrap();
    let at = at(&content);
    content[at] ^= 1;
    fs::write(file, content).unwrap();
}

/// Makes a database with the state of three groups in one file, and flips a bit in the rows of group 2.
fn damaged() -> (TempDir, PathBuf) {
    let (folder, file) = database(&[500; 3]);
    flip_bit(&file, |content| content.len() / 2);
    (folder, file)
}

/// Deletes the replica of a group, as [`crate::Host::destroy`] does.
fn destroy(disk: &RocksDisk, group: u32) {
    let mut batch = Batch::new();
    for table in Table::ALL {
        batch.delete_range(table, keys::state(group), keys::state_end(group));
    }
    disk.write(batch, Durability::Synced).unwrap();
}

/// The number of rows of a group.
fn count(disk: &RocksDisk, group: u32) -> Result<usize, DiskError> {
    let mut count = 0;
    disk.scan(Table::State, &key(group, 0), &key(group + 1, 0), Order::Forward, &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(count)
}

/// Writes so many files to the table that RocksDB merges all of them, if it may. If that fails, the next write does, too.
fn merge(disk: &RocksDisk) -> Result<(), DiskError> {
    (0..40).try_for_each(|_| {
        let mut batch = Batch::new();
        // Nothing has these keys. Every file overlaps with the others, because they are at both ends.
        batch.delete(Table::State, key(0, 0));
        batch.delete(Table::State, key(9, 0));
        disk.write(batch, Durability::Flushed)
    })
}

/// Writes until a merge has failed, and returns its error. Merges have a low priority, so on a busy machine they begin late.
fn failed_merge(disk: &RocksDisk) -> DiskError {
    // RocksDB stops the writes, and waits for the merge, before there are this many files.
    (0..10).find_map(|_| merge(disk).err()).unwrap()
}

#[test]
#[ignore = "slow"]
fn a_damaged_file_stays_while_its_rows_are_needed_and_is_removed_afterwards() {
    let (folder, file) = damaged();
    let path = file.display().to_string();
    let disk = open(&folder);
    assert!(disk.damaged().is_empty(), "nothing has read the file yet");
    let error = failed_merge(&disk);
    assert!(matches!(error, DiskError::Failed { .. }) && error.to_string().contains(&path), "{error}");
    drop(disk);

    // Each start would fail in the same way, if the files were still merged.
    for _ in 0..2 {
        let disk = open(&folder);
        assert_eq!(disk.damaged(), [DamagedFile { path: path.clone(), table: Table::State, obstacle: Obstacle::Needed }]);
        merge(&disk).unwrap();
        assert!(matches!(count(&disk, 2), Err(DiskError::Damaged { .. })));
        assert_eq!([1, 3].map(|group| count(&disk, group).unwrap()), [500, 500]);
    }

    // The replica is replaced by a new one.
    let mut batch = Batch::new();
    batch.delete_range(Table::State, key(2, 0), key(3, 0));
    batch.put(Table::State, key(2, 250), "new");
    open(&folder).write(batch, Durability::Synced).unwrap();
    let small = RocksOptions { copy_bytes_max: 1, ..RocksOptions::default() };
    let disk = RocksDisk::open(folder.path(), &small).unwrap();
    assert!(matches!(disk.damaged(), [DamagedFile { obstacle: Obstacle::NoRoom { bytes: 1000.. }, .. }]), "{:?}", disk.damaged());
    // The damaged rows are deleted, so they fail no read.
    for row in 0..500 {
        let found = disk.get_unlikely(Table::State, &[key(2, row).into()]).unwrap();
        assert_eq!(found, [(row == 250).then(|| Bytes::from("new"))]);
    }
    drop(disk);

    for _ in 0..2 {
        let disk = open(&folder);
        assert!(disk.damaged().is_empty());
        merge(&disk).unwrap();
        assert_eq!([1, 2, 3].map(|group| count(&disk, group).unwrap()), [500, 1, 500]);
        assert_eq!(disk.get(Table::State, &key(2, 250)).unwrap(), Some(Bytes::from("new")));
    }
    assert!(!file.exists() && noted(folder.path()).unwrap().is_empty());
}

#[test]
fn damage_that_a_read_has_found_is_repaired_before_the_database_merges_the_file() {
    let (folder, file) = damaged();
    let disk = open(&folder);
    assert!(count(&disk, 2).is_err());
    let mut batch = Batch::new();
    batch.delete_range(Table::State, key(2, 0), key(3, 0));
    disk.write(batch, Durability::Synced).unwrap();
    drop(disk);
    let disk = open(&folder);
    merge(&disk).unwrap();
    drop(disk);
    assert!(!file.exists());
}

/// Makes a database in which two groups have two large values each, and changes their blob file.
fn damaged_blobs(damage: impl FnOnce(&Path)) -> TempDir {
    let ((folder, _), mut batch) = (database(&[1, 1]), Batch::new());
    for (group, row) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        batch.put(Table::State, key(group, row), value(group, row).repeat(20));
    }
    open(&folder).write(batch, Durability::Flushed).unwrap();
    let mut files = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    damage(&files.find(|path| path.extension().is_some_and(|extension| extension == "blob")).unwrap());
    folder
}

#[test]
fn a_damaged_blob_file_stays_while_its_values_are_needed_and_is_removed_afterwards() {
    let folder = damaged_blobs(|file| flip_bit(file, |content| content.len() * 3 / 4));
    let disk = open(&folder);
    // Only a merge that collects garbage reads values.
    let collect = [("enable_blob_garbage_collection", "true"), ("blob_garbage_collection_age_cutoff", "1")];
    disk.db.set_options_cf(&disk.family(Table::State).unwrap(), &collect).unwrap();
    failed_merge(&disk);
    drop(disk);

    let disk = open(&folder);
    let path = folder.path().join("*.blob").display().to_string();
    assert_eq!(disk.damaged(), [DamagedFile { path, table: Table::State, obstacle: Obstacle::Needed }]);
    assert!(matches!(count(&disk, 2), Err(DiskError::Damaged { .. })));
    destroy(&disk, 2);
    drop(disk);

    let disk = open(&folder);
    assert!(disk.damaged().is_empty() && noted(folder.path()).unwrap().is_empty());
    assert_eq!(disk.get(Table::State, &key(1, 2)).unwrap().unwrap(), value(1, 2).repeat(20));
}

#[test]
fn a_missing_blob_file_is_damage_that_any_read_reports() {
    let folder = damaged_blobs(|file| fs::remove_file(file).unwrap());
    let disk = open(&folder);
    let found = disk.damage_found().unwrap();
    assert!(disk.get(Table::State, &key(1, 0)).is_ok() && !found.has_changed().unwrap());
    assert!(matches!(disk.view().get(Table::State, &key(1, 1)), Err(DiskError::Damaged { .. })));
    assert!(found.has_changed().unwrap());
    drop(disk);

    let disk = open(&folder);
    assert!(matches!(disk.damaged(), [DamagedFile { obstacle: Obstacle::Needed, .. }]), "{:?}", disk.damaged());
    [1, 2].into_iter().for_each(|group| destroy(&disk, group));
    drop(disk);
    assert!(open(&folder).damaged().is_empty());
}

#[test]
#[ignore = "slow"]
fn no_damaged_part_of_a_blob_file_gives_a_wrong_value_or_goes_unnoted() {
    // The fields of the file's header, of the first record's header, its key, and its value.
    for at in [0, 4, 8, 12, 13, 30, 38, 46, 54, 58, 62, 90] {
        let folder = damaged_blobs(|file| flip_bit(file, |_| at));
        match open(&folder).get(Table::State, &key(1, 1)) {
            Ok(read) => assert_eq!(read.unwrap(), value(1, 1).repeat(20), "byte {at}"),
            Err(error) => assert!(noted(folder.path()).unwrap().contains(ANY_BLOB_FILE), "byte {at}: {error}"),
        }
    }
}

#[test]
fn a_copy_that_was_interrupted_is_dropped() {
    let (folder, _) = damaged();
    let disk = open(&folder);
    disk.db.create_cf("state.1", &Options::default()).unwrap();
    disk.db.put_cf(&family(&disk.db, "state.1").unwrap(), key(1, 0), "copied").unwrap();
    drop(disk);
    for _ in 0..2 {
        let disk = open(&folder);
        assert!(disk.db.cf_handle("state.1").is_none());
        assert_eq!(count(&disk, 1).unwrap(), 500);
    }
}

#[test]
fn a_damaged_block_with_rows_of_several_groups_is_removed_once_their_replicas_are_deleted() {
    // Groups 3 and 4 are so small that their rows share a block with each other, or with those of groups 2 or 5.
    let rows = [500, 500, 3, 3, 500, 500];
    let (folder, file) = database(&rows);
    let row = value(3, 2);
    flip_bit(&file, |content| content.windows(row.len()).position(|part| part == row).unwrap());
    let disk = open(&folder);
    let unreadable: Vec<u32> = (1..=6).filter(|group| count(&disk, *group).is_err()).collect();
    assert!(unreadable.len() > 1 && !unreadable.contains(&1) && !unreadable.contains(&6), "{unreadable:?}");
    unreadable.iter().for_each(|group| destroy(&disk, *group));
    drop(disk);

    let disk = open(&folder);
    assert!(disk.damaged().is_empty());
    merge(&disk).unwrap();
    for (group, rows) in (1..).zip(rows) {
        let expected = if unreadable.contains(&group) { 0 } else { rows as usize };
        assert_eq!(count(&disk, group).unwrap(), expected, "group {group}");
    }
    drop(disk);
    assert!(!file.exists());
}
