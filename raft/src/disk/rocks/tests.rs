use std::{fs, ops::ControlFlow, path::PathBuf};

use rocksdb::{BlockBasedOptions, Options};

use super::{options::STATE_PREFIX, *};
use crate::{
    disk::MemoryDisk,
    runtime::{random, seed_thread},
};

/// A batch with one large value has so many further bytes in the log.
const AROUND: u64 = 7 + 12 + 2 + 2 + 3;

fn open(folder: &Path) -> Result<RocksDisk, DiskError> {
    RocksDisk::open(folder, &RocksOptions::default())
}

fn put(disk: &RocksDisk, key: &str, durability: Durability) {
    let mut batch = Batch::new();
    batch.put(Table::Log, key.as_bytes().to_vec(), vec![1; 100]);
    disk.write(batch, durability).unwrap();
}

fn write_ahead_log(folder: &Path) -> PathBuf {
    let mut logs: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.sort();
    logs.pop().unwrap()
}

/// Leaves the files as a killed process would leave them.
fn abandon(disk: RocksDisk) {
    std::mem::forget(disk.db);
}

/// Copies the folder. An abandoned database can't be opened again in place, because this process
/// still has its lock.
fn copy(folder: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        // The database deletes its trash in the background.
        let copied = fs::copy(&path, copy.path().join(path.file_name().unwrap()));
        assert!(copied.is_ok() || is_trash(&path), "{copied:?}");
    }
    copy
}

fn is_trash(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "trash")
}

#[test]
fn the_trash_of_the_last_process_is_freed() {
    let folder = tempfile::tempdir().unwrap();
    put(&open(folder.path()).unwrap(), "key", Durability::Flushed);
    // RocksDB alone would need weeks for them.
    let trash = ["000001.sst.trash", "000002.log.trash", "000003.log.trash"].map(|name| folder.path().join(name));
    for path in &trash {
        File::create(path).unwrap().set_len(1 << 40).unwrap();
    }
    let disk = open(folder.path()).unwrap();
    while trash.iter().any(|path| fs::metadata(path).is_ok_and(|file| file.len() > 0)) {
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(disk.get(Table::Log, b"key").unwrap().is_some());
}

#[test]
fn files_that_wait_to_be_merged_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    for files in 1..4 {
        let mut batch = Batch::new();
        batch.put(Table::State, "key", "value");
        disk.write(batch, Durability::Flushed).unwrap();
        assert_eq!(disk.backlog(), Backlog { files, memtables: 0 });
    }
    assert!(disk.pause_after(1 << 20).is_zero(), "a few files are no reason to wait");
}

#[test]
fn loaded_rows_survive_a_crash_that_loses_earlier_writes_and_need_no_merge() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    let load = |from: u32| {
        let mut batch = Batch::new();
        (from..from + 1000).for_each(|key| batch.put(Table::State, key.to_be_bytes().to_vec(), vec![7; 100]));
        disk.load(batch).unwrap();
    };
    load(0);
    load(1000);
    assert_eq!(disk.backlog(), Backlog::default());
    // The removal is still in memory, so the disk has to flush it first.
    let mut removal = Batch::new();
    removal.delete_range(Table::State, vec![0; 4], vec![1; 4]);
    disk.write(removal, Durability::Buffered).unwrap();
    load(500);
    put(&disk, "unsynced", Durability::Buffered);
    let all = |disk: &RocksDisk| rows(|visit| disk.scan(Table::State, &[], &[1; 4], Order::Forward, visit));
    assert_eq!(all(&disk).len(), 1000);

    abandon(disk);
    let copied = copy(folder.path());
    std::fs::write(write_ahead_log(copied.path()), []).unwrap();
    let disk = open(copied.path()).unwrap();
    assert_eq!(all(&disk).first().unwrap().0, 500_u32.to_be_bytes());
    assert_eq!((all(&disk).len(), disk.get(Table::Log, b"unsynced").unwrap()), (1000, None));
}

#[test]
fn loaded_rows_are_copied_if_the_file_system_refuses_a_hard_link() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    // A hard link to a name that exists fails, as each one does on FAT. A copy overwrites the file.
    let taken: Vec<_> = (1..100).map(|number| folder.path().join(format!("{number:06}.sst"))).collect();
    taken.iter().for_each(|path| drop(File::create_new(path).unwrap()));
    let mut batch = Batch::new();
    batch.put(Table::State, "key", "value");
    disk.load(batch).unwrap();
    let copies = taken.iter().filter(|path| fs::metadata(path).is_ok_and(|file| file.len() > 0)).count();
    assert_eq!((copies, folder.path().join("LOADING-0").exists()), (1, false));
    drop(disk);
    assert_eq!(open(folder.path()).unwrap().get(Table::State, b"key").unwrap(), Some(Bytes::from("value")));
}

#[test]
fn a_table_file_that_a_killed_process_did_not_finish_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let unfinished = folder.path().join("LOADING-0");
    drop(open(folder.path()).unwrap());
    fs::write(&unfinished, "half of a file").unwrap();
    let disk = open(folder.path()).unwrap();
    assert!(!unfinished.exists());
    let mut batch = Batch::new();
    batch.put(Table::State, "key", "value");
    disk.load(batch).unwrap();
    assert!(!unfinished.exists(), "a finished file has another name");
}

/// The rows of a range, read from the disk or a view of it.
fn rows(scan: impl FnOnce(Visit<'_>) -> Result<(), DiskError>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    scan(&mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })
    .unwrap();
    rows
}

/// A key of one of six runs with up to five rows each. The uids of three runs end with a byte that can't be raised.
fn state_key(random: u64) -> Vec<u8> {
    let run = (random % 6) as u8;
    let mut key = vec![if run > 2 { u8::MAX } else { 7 }; STATE_PREFIX];
    (key[STATE_PREFIX - 2], key[0]) = (run, 0);
    let row = (random / 6 % 5) as u8;
    key.extend((row > 0).then_some(row));
    key
}

fn one_in(times: u64) -> bool {
    random().is_multiple_of(times)
}

/// Scans of one run's rows skip files without such rows. They must find the same as on another disk.
#[test]
#[ignore = "slow"]
fn every_read_finds_what_was_written_and_not_deleted() {
    for seed in 0..12 {
        seed_thread(Some(seed));
        let (folder, memory) = (tempfile::tempdir().unwrap(), MemoryDisk::new());
        let disk = open(folder.path()).unwrap();
        for step in 0..60_u64 {
            let mut batch = Batch::new();
            for _ in 0..random() % 5 {
                let (key, other) = (state_key(random()), state_key(random()));
                match random() % 8 {
                    0 => batch.delete(Table::State, key),
                    1 => batch.delete_range(Table::State, key.clone().min(other.clone()), key.max(other)),
                    _ => batch.put(Table::State, key, step.to_be_bytes().to_vec()),
                }
            }
            memory.write(batch.clone(), Durability::Buffered).unwrap();
            disk.write(batch, if one_in(3) { Durability::Flushed } else { Durability::Buffered }).unwrap();
            if one_in(20) {
                disk.db.compact_range_cf(&disk.family(Table::State).unwrap(), None::<&[u8]>, None::<&[u8]>);
            }
            let keys: Vec<Bytes> = (0..random() % 80).map(|_| state_key(random()).into()).collect();
            let expected = memory.get_many(Table::State, &keys).unwrap();
            assert_eq!(disk.get_many(Table::State, &keys).unwrap(), expected, "seed {seed}, step {step}");
            for at_once in [1, 80] {
                let found: Vec<_> = keys.chunks(at_once).flat_map(|keys| disk.get_unlikely(Table::State, keys).unwrap()).collect();
                assert_eq!(found, expected, "seed {seed}, step {step}");
            }
            let (key, mut to) = (state_key(random()), state_key(random()));
            if !one_in(4) {
                // The end of the run's rows, as the state machine computes it.
                to = key[..STATE_PREFIX].to_vec();
                while to.pop_if(|last| *last == u8::MAX).is_some() {}
                *to.last_mut().unwrap() += 1;
            }
            let from = if one_in(2) { &key[..STATE_PREFIX] } else { &key };
            for order in [Order::Forward, Order::Reverse] {
                let expected = rows(|visit| memory.scan(Table::State, from, &to, order, visit));
                assert_eq!(rows(|visit| disk.scan(Table::State, from, &to, order, visit)), expected, "seed {seed}, step {step}");
                assert_eq!(rows(|visit| disk.view().scan(Table::State, from, &to, order, visit)), expected, "seed {seed}, step {step}");
            }
        }
    }
    seed_thread(None);
}

#[test]
fn a_single_delete_leaves_nothing_for_scans_to_pass() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    let mut batch = Batch::new();
    for key in ["kept", "single", "ordinary"] {
        batch.put(Table::State, key, "");
    }
    batch.delete_single(Table::State, "single");
    batch.delete(Table::State, "ordinary");
    disk.write(batch, Durability::Flushed).unwrap();
    let files: Vec<_> = disk.db.live_files().unwrap().into_iter().map(|file| (file.num_entries, file.num_deletions)).collect();
    assert_eq!(files, [(2, 1)]);
    assert_eq!(disk.get(Table::State, b"single").unwrap(), None);
}

#[test]
fn what_was_written_is_read_in_order_both_ways() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    for key in ["b", "a", "c"] {
        put(&disk, key, Durability::Buffered);
    }
    let view = disk.view();
    let mut batch = Batch::new();
    batch.delete_range(Table::Log, "b", "z");
    disk.write(batch, Durability::Synced).unwrap();
    for (order, expected) in [(Order::Forward, "abc"), (Order::Reverse, "cba")] {
        let mut seen = String::new();
        view.scan(Table::Log, b"a", b"d", order, &mut |key, _| {
            seen.push_str(std::str::from_utf8(key).unwrap());
            ControlFlow::Continue(())
        })
        .unwrap();
        assert_eq!(seen, expected);
    }
    assert!(disk.get(Table::Log, b"a").unwrap().is_some());
    assert!(disk.get(Table::Log, b"b").unwrap().is_none());
    assert!(disk.get(Table::State, b"a").unwrap().is_none(), "tables are apart");
}

#[test]
fn an_unsynced_end_may_be_lost_but_what_was_synced_may_not() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    for index in 0..10 {
        put(&disk, &format!("synced {index}"), Durability::Synced);
    }
    put(&disk, "unsynced", Durability::Buffered);
    abandon(disk);

    // A loss of power may tear the last record. The database must open without it.
    let torn = copy(folder.path());
    let log = write_ahead_log(torn.path());
    let bytes = fs::read(&log).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    fs::write(&log, &bytes[..end - 20]).unwrap();
    let padded = copy(torn.path());
    File::options().write(true).open(write_ahead_log(padded.path())).unwrap().set_len(padding::BLOCK).unwrap();
    for torn in [torn, padded] {
        let disk = open(torn.path()).unwrap();
        assert!(disk.get(Table::Log, b"synced 9").unwrap().is_some());
        assert!(disk.get(Table::Log, b"unsynced").unwrap().is_none());
    }

    // A damaged record in the middle is corruption, not the result of a crash. The database must
    // not open.
    let damaged = copy(folder.path());
    let log = write_ahead_log(damaged.path());
    let mut bytes = fs::read(&log).unwrap();
    bytes[end / 2] ^= 0x40;
    fs::write(&log, &bytes).unwrap();
    // Synced records that have become zeros look like padding.
    let zeroed = copy(folder.path());
    bytes[end / 11 * 5..].fill(0);
    fs::write(write_ahead_log(zeroed.path()), &bytes).unwrap();
    for damaged in [damaged, zeroed] {
        let error = open(damaged.path()).err().expect("opened a damaged write-ahead log");
        assert!(matches!(error, DiskError::LostWrites { .. }), "{error}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_batch_is_not_kept_without_the_one_before_it() {
    use std::os::unix::fs::FileExt;

    for gap in [0, 6, 7, 50] {
        let folder = tempfile::tempdir().unwrap();
        let disk = open(folder.path()).unwrap();
        put(&disk, "synced", Durability::Synced);
        let log = write_ahead_log(folder.path());
        let begin = fs::read(&log).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
        let mut batch = Batch::new();
        batch.put(Table::Log, b"a".to_vec(), vec![1; usize::try_from(padding::BLOCK - gap - begin - AROUND).unwrap()]);
        disk.write(batch, Durability::Buffered).unwrap();
        put(&disk, "b", Durability::Buffered);
        abandon(disk);
        let end = fs::read(&log).unwrap()[..32 << 10].iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
        assert!(gap > 6 || end == padding::BLOCK - gap, "the first batch ends at {end}");

        let crashed = copy(folder.path());
        let lost = vec![0; usize::try_from(padding::BLOCK - begin).unwrap()];
        File::options().write(true).open(write_ahead_log(crashed.path())).unwrap().write_all_at(&lost, begin).unwrap();
        let disk = open(crashed.path()).unwrap();
        let kept = ["synced", "a", "b"].map(|key| disk.get(Table::Log, key.as_bytes()).unwrap().is_some());
        assert_eq!(kept, [true, false, false], "{gap} bytes before the end of the block");
    }
}

#[test]
fn a_new_file_of_the_log_is_not_kept_without_the_end_of_the_old_one() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    put(&disk, "synced", Durability::Synced);
    let old = write_ahead_log(folder.path());
    let begin = fs::read(&old).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 1;
    put(&disk, "a", Durability::Buffered);
    put_unlogged(&disk, "flushed");
    // The flush syncs the old file. So the power fails before it has ended.
    let before_flush = copy(folder.path());
    disk.db.flush_cf(&disk.family(Table::State).unwrap()).unwrap();
    put(&disk, "b", Durability::Buffered);
    let new = write_ahead_log(folder.path());
    fs::copy(&new, before_flush.path().join(new.file_name().unwrap())).unwrap();
    abandon(disk);

    let whole = fs::read(before_flush.path().join(old.file_name().unwrap())).unwrap();
    let zeroed = [&whole[..begin], &vec![0; whole.len() - begin]].concat();
    for (content, kept) in [(&whole[..], [true; 3]), (&zeroed, [true, false, false]), (&whole[..begin], [true, false, false])] {
        let crashed = copy(before_flush.path());
        fs::write(crashed.path().join(old.file_name().unwrap()), content).unwrap();
        let disk = open(crashed.path()).unwrap();
        assert_eq!(["synced", "a", "b"].map(|key| disk.get(Table::Log, key.as_bytes()).unwrap().is_some()), kept);
    }
}

#[test]
fn a_file_of_the_log_may_end_anywhere_in_its_block() {
    for gap in [0, 1, 6, 7, 8] {
        let folder = tempfile::tempdir().unwrap();
        let disk = open(folder.path()).unwrap();
        let old = write_ahead_log(folder.path());
        let mut batch = Batch::new();
        let length = padding::BLOCK - gap - fs::metadata(&old).unwrap().len() - AROUND;
        // Its zeros are no padding.
        batch.put(Table::Log, b"a".to_vec(), vec![0; usize::try_from(length).unwrap()]);
        disk.write(batch, Durability::Buffered).unwrap();
        assert_eq!(fs::metadata(&old).unwrap().len(), padding::BLOCK - gap);
        put_unlogged(&disk, "flushed");
        disk.db.flush_cf(&disk.family(Table::State).unwrap()).unwrap();
        put(&disk, "b", Durability::Synced);
        abandon(disk);
        let killed = copy(folder.path());
        File::options().write(true).open(killed.path().join(old.file_name().unwrap())).unwrap().set_len(padding::BLOCK).unwrap();
        let disk = open(killed.path()).unwrap();
        assert_eq!(["a", "b"].map(|key| disk.get(Table::Log, key.as_bytes()).unwrap().is_some()), [true; 2], "{gap}");
    }
}

#[test]
fn few_syncs_make_the_log_longer_also_in_a_new_file() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    for _ in 0..2 {
        let mut lengths = Vec::new();
        for index in 0..1000 {
            put(&disk, &format!("{index}"), Durability::Synced);
            lengths.push(fs::metadata(write_ahead_log(folder.path())).unwrap().len());
        }
        // A new file is noticed within two blocks, which hold about 500 of these records.
        let mut later = lengths.split_off(600);
        later.dedup();
        assert!(later.len() <= 3 && later.iter().all(|length| length % padding::BLOCK == 0), "{later:?}");
        disk.write(Batch::new(), Durability::Flushed).unwrap();
    }
}

#[test]
fn padding_destroys_no_record_of_another_thread_and_hides_no_later_file() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    std::thread::scope(|threads| {
        threads.spawn(|| (0..5000).for_each(|index| put(&disk, &format!("buffered {index}"), Durability::Buffered)));
        (0..200).for_each(|index| put(&disk, &format!("synced {index}"), Durability::Synced));
    });
    // A flush of another table begins a new file, and keeps the old one. That can be padded after RocksDB has closed it.
    let old = write_ahead_log(folder.path());
    put_unlogged(&disk, "flushed");
    disk.db.flush_cf(&disk.family(Table::State).unwrap()).unwrap();
    put(&disk, "in the new file", Durability::Synced);
    assert_ne!(write_ahead_log(folder.path()), old);
    let old = File::options().write(true).open(old).unwrap();
    old.set_len(old.metadata().unwrap().len().next_multiple_of(padding::BLOCK)).unwrap();
    abandon(disk);

    let killed = copy(folder.path());
    let disk = open(killed.path()).unwrap();
    assert_eq!(rows(|visit| disk.scan(Table::Log, b"a", b"z", Order::Forward, visit)).len(), 5201);
}

fn put_unlogged(disk: &RocksDisk, value: &str) {
    let mut batch = Batch::new();
    batch.put(Table::State, "state", value.to_owned());
    disk.write(batch, Durability::Unlogged).unwrap();
}

#[test]
fn unlogged_writes_may_be_lost_until_they_are_flushed_and_the_database_opens_without_them() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    put(&disk, "before", Durability::Synced);
    put_unlogged(&disk, "flushed");
    assert_eq!(disk.get_durable(Table::State, b"state").unwrap(), None);
    disk.write(Batch::new(), Durability::Flushed).unwrap();
    put_unlogged(&disk, "unlogged");
    put(&disk, "between", Durability::Synced);
    put_unlogged(&disk, "last");
    // Nothing was logged since the last sync, so this must not count the unlogged write as synced.
    disk.write(Batch::new(), Durability::Synced).unwrap();
    assert_eq!(disk.get(Table::State, b"state").unwrap(), Some(Bytes::from("last")));
    assert_eq!(disk.get_durable(Table::State, b"state").unwrap(), Some(Bytes::from("flushed")));
    let synced = disk.synced();
    abandon(disk);

    let killed = copy(folder.path());
    let disk = open(killed.path()).unwrap();
    assert_eq!(disk.get(Table::State, b"state").unwrap(), Some(Bytes::from("flushed")));
    for key in ["before", "between"] {
        assert!(disk.get(Table::Log, key.as_bytes()).unwrap().is_some(), "{key}");
    }
    assert!(disk.synced() >= synced, "the folder is no old copy");
}

/// Otherwise groups with little state would keep their log entries for ever.
#[test]
fn unlogged_writes_are_flushed_when_the_write_ahead_log_is_too_long() {
    let folder = tempfile::tempdir().unwrap();
    let disk = RocksDisk::open(folder.path(), &RocksOptions { wal_bytes_max: 1 << 20, ..RocksOptions::default() }).unwrap();
    put_unlogged(&disk, "small");
    // This is far less than a memtable holds.
    for _ in 0..20 {
        let mut batch = Batch::new();
        batch.put(Table::Log, "entry", vec![1; 100 << 10]);
        disk.write(batch, Durability::Buffered).unwrap();
    }
    while disk.get_durable(Table::State, b"state").unwrap().is_none() {
        std::thread::yield_now();
    }
}

fn manifest(folder: &Path) -> PathBuf {
    let current = fs::read_to_string(folder.join("CURRENT")).unwrap();
    folder.join(current.trim())
}

#[test]
fn a_table_that_the_manifest_forgot_is_damage_and_is_not_made_again_empty() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    let mut batch = Batch::new();
    batch.put(Table::State, "run", "state");
    disk.write(batch, Durability::Synced).unwrap();
    put(&disk, "after", Durability::Synced);
    abandon(disk);

    // Cut off the last record of the MANIFEST, which created the table `state`.
    let cut = copy(folder.path());
    let path = manifest(cut.path());
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..bytes.len() - 11]).unwrap();
    let error = open(cut.path()).map(|_| ()).unwrap_err();
    assert!(error.to_string().contains("state"), "{error}");
    open(copy(folder.path()).path()).unwrap();
}

#[test]
fn a_first_start_that_was_interrupted_is_taken_up_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut options = Options::default();
    options.create_if_missing(true);
    drop(DB::open(&options, folder.path()).unwrap());
    let disk = open(folder.path()).unwrap();
    put(&disk, "a", Durability::Synced);
}

/// The previous release of Quorus must be able to read the files of this one. If this test fails
/// after an update of the library, set the old format explicitly instead of raising the expected
/// one.
#[test]
fn files_have_the_layout_that_the_release_before_reads() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    for table in Table::ALL {
        let mut batch = Batch::new();
        batch.put(table, "key", "value");
        disk.write(batch, Durability::Synced).unwrap();
        disk.db.flush_cf(&disk.family(table).unwrap()).unwrap();
    }
    let files: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
    let files: Vec<_> = files.iter().filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect();
    assert_eq!(files.len(), Table::ALL.len());
    for file in files {
        // The last 12 bytes of a table file are the format version (4 bytes, little-endian) and a
        // magic number (8 bytes).
        let bytes = fs::read(file).unwrap();
        let layout = bytes[bytes.len() - 12..].first_chunk().copied().map(u32::from_le_bytes);
        assert_eq!(layout, Some(7), "{}", file.display());
    }
}

/// The previous release of Quorus has other settings for indexes and filters, and writes no blob files.
#[test]
fn files_can_be_read_with_other_settings_than_they_were_written_with() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path()).unwrap();
    let mut batch = Batch::new();
    // So many that their index and their filter have several parts.
    for run in 0..20_000 {
        batch.put(Table::State, format!("run {run:05}"), vec![1; 200]);
    }
    batch.put(Table::State, "value", vec![2; 5000]);
    disk.write(batch, Durability::Flushed).unwrap();
    drop(disk);
    let (mut blocks, mut settings) = (BlockBasedOptions::default(), Options::default());
    blocks.set_bloom_filter(10.0, false);
    settings.set_block_based_table_factory(&blocks);
    let families = ["default", "log", "meta", "state"].map(|name| ColumnFamilyDescriptor::new(name, settings.clone()));
    let db = DB::open_cf_descriptors(&Options::default(), folder.path(), families).unwrap();
    let state = family(&db, "state").unwrap();
    assert_eq!(db.get_cf(&state, "value").unwrap().unwrap(), [2; 5000], "it is in a blob file");
    for (run, exists) in [("run 00000", true), ("run 12345", true), ("run 19999", true), ("run 20000", false)] {
        assert_eq!(db.get_cf(&state, run).unwrap().is_some(), exists, "{run}");
    }
}
