//! Compresses the older files of the audit log with gzip. The newest ones stay plain, because log collectors follow them.
//!
//! The compressed copy is synced under its final name before the plain file is removed. After a crash, both may exist. People may also unpack
//! a file in the folder. So a compressed file is never replaced, and the plain one is removed only if both have the same lines.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, Read as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};

use super::files::{LogFile, remove};

/// The name of the copy until it is complete. The next copy replaces one that a crash has left.
const INCOMPLETE: &str = ".compressing";
/// The thread rests after each piece, so that it does not delay runs.
const PIECE_BYTES: u64 = 128 * 1024;
const REST: Duration = Duration::from_millis(3);
/// How long a file is left out after its compression has failed.
const RETRY_AFTER: Duration = Duration::from_secs(300);

/// When the compression of files has failed, by the numbers of their first lines.
pub(super) type Failures = BTreeMap<u64, Instant>;

/// The newest plain file that is followed by at least `plain_bytes` of plain files. It is never the file that is being written.
pub(super) fn next(files: Vec<LogFile>, plain_bytes: u64, failures: &mut Failures) -> io::Result<Option<LogFile>> {
    failures.retain(|_, failed| failed.elapsed() < RETRY_AFTER);
    let mut newer = 0;
    for file in files.into_iter().rev().filter(|file| !file.is_compressed) {
        if newer < plain_bytes.max(1) {
            newer += fs::metadata(&file.path)?.len();
        } else if !failures.contains_key(&file.first) {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// Makes sure that a file has a compressed copy that survives a loss of power.
pub(super) fn copy(file: &LogFile, folder: &Path) -> io::Result<()> {
    if file.compressed_path().try_exists()? {
        if !is_copied(file)? {
            return Err(io::Error::other("the file with .gz has other lines, or is damaged; remove the wrong one of the two"));
        }
        File::open(file.compressed_path())?.sync_all()?;
        return File::open(folder)?.sync_all();
    }
    let incomplete = folder.join(INCOMPLETE);
    if let Err(error) = write(&file.path, &incomplete) {
        // The disk may be full.
        remove(&incomplete).ok();
        return Err(error);
    }
    fs::rename(incomplete, file.compressed_path())?;
    File::open(folder)?.sync_all()
}

fn is_copied(file: &LogFile) -> io::Result<bool> {
    let (plain, mut unpacked) = (fs::read(&file.path)?, Vec::new());
    let read = MultiGzDecoder::new(File::open(file.compressed_path())?).take(plain.len() as u64 + 1).read_to_end(&mut unpacked);
    Ok(read.is_ok() && unpacked == plain)
}

fn write(from: &Path, to: &Path) -> io::Result<()> {
    let plain = File::open(from)?;
    let copy = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(to)?;
    // Most of what remains are hashes, so a higher level gains little.
    let mut encoder = GzEncoder::new(copy, Compression::fast());
    while io::copy(&mut (&plain).take(PIECE_BYTES), &mut encoder)? > 0 {
        thread::sleep(REST);
    }
    let copy = encoder.finish()?;
    // Scripts select files by this time.
    copy.set_modified(plain.metadata()?.modified()?)?;
    copy.sync_all()
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::PermissionsExt as _, sync::Arc};

    use quorus_engine::Timestamp;
    use quorus_node_base::clock::SystemClock;

    use super::*;
    use crate::audit::{
        AuditLog, Line, Query,
        files::{Files, list},
    };

    const DAY: i64 = 24 * 3_600_000;
    const KEEP: Duration = Duration::from_secs(10 * 24 * 3600);

    fn append(data: &Path, day: i64) {
        let lines: Vec<_> = (0..100).map(|index| Line { time: Timestamp(day * DAY + index), ..Line::default() }).collect();
        Files::open(&data.join("audit"), KEEP).unwrap().append(&lines).unwrap();
    }

    /// A log with five files of 100 lines.
    fn log(data: &Path) -> AuditLog {
        (0..5).for_each(|day| append(data, day));
        let log = AuditLog::open(data, KEEP, Arc::new(SystemClock), &quorus_tasks::Tasks::default()).unwrap();
        while log.head().is_none() {
            thread::yield_now();
        }
        log
    }

    fn compress(log: &AuditLog, plain_bytes: u64) -> Vec<bool> {
        while log.compress_one(plain_bytes).unwrap() {}
        log.files().unwrap().iter().map(|file| file.is_compressed).collect()
    }

    fn export(log: &AuditLog) -> io::Result<Vec<bytes::Bytes>> {
        let mut lines = Vec::new();
        loop {
            let page = log.raw_lines(lines.len() as u64, Timestamp(0), 5_000)?;
            lines.extend(page.lines);
            if !page.more {
                return Ok(lines);
            }
        }
    }

    #[test]
    fn older_files_are_compressed_and_read_as_before() {
        let data = tempfile::tempdir().unwrap();
        let log = log(data.path());
        let read = |newest_first| log.read(&Query { newest_first, since: Timestamp(DAY + 7), ..Query::default() }, 1_000).unwrap();
        let (before, listed) = ((export(&log).unwrap(), read(false), read(true)), log.files().unwrap());
        assert_eq!((before.0.len(), before.1.0.len()), (500, 393));
        let plain = fs::metadata(&listed[4].path).unwrap().len();
        assert_eq!(compress(&log, plain + 1), [true, true, true, false, false]);
        assert_eq!(compress(&log, 0), [true, true, true, true, false]);
        assert_eq!((export(&log).unwrap(), read(false), read(true)), before);
        assert_eq!(listed[0].texts().unwrap().count(), 100, "a reader has listed the file before it was compressed");
        let copy = fs::metadata(listed[3].compressed_path()).unwrap();
        assert!(copy.len() < plain / 2 && copy.permissions().mode() & 0o777 == 0o600);
        assert_eq!(fs::read_dir(data.path().join("audit")).unwrap().count(), 5);
    }

    #[test]
    fn a_crash_during_the_compression_loses_and_repeats_no_line() {
        let data = tempfile::tempdir().unwrap();
        let (log, folder) = (log(data.path()), data.path().join("audit"));
        let before = export(&log).unwrap();
        copy(&log.files().unwrap()[1], &folder).unwrap();
        fs::write(folder.join(INCOMPLETE), vec![7; 100_000]).unwrap();
        assert_eq!(export(&log).unwrap(), before);
        assert_eq!(compress(&log, 1), [true, true, true, true, false]);
        assert_eq!((export(&log).unwrap(), fs::read_dir(folder).unwrap().count()), (before, 5));
    }

    #[test]
    fn a_file_that_differs_from_its_compressed_copy_stays_and_stops_no_other() {
        let data = tempfile::tempdir().unwrap();
        let (log, folder) = (log(data.path()), data.path().join("audit"));
        let (before, file) = (export(&log).unwrap(), log.files().unwrap().remove(3));
        copy(&file, &folder).unwrap();
        File::options().write(true).open(&file.path).unwrap().set_len(500).unwrap();
        let error = log.compress_one(1).unwrap_err().to_string();
        assert!(error.contains("000000000301-1970-01-04.jsonl: the file with .gz has other lines"), "{error}");
        assert_eq!(compress(&log, 1), [true, true, true, false, false]);
        fs::remove_file(&file.path).unwrap();
        assert_eq!(export(&log).unwrap(), before);
    }

    #[test]
    fn a_damaged_compressed_file_is_named_and_does_not_stop_the_log() {
        let data = tempfile::tempdir().unwrap();
        let log = log(data.path());
        compress(&log, 1);
        let files = log.files().unwrap();
        let whole = fs::read(files[3].compressed_path()).unwrap();
        for length in [0, 5, whole.len() / 2, whole.len() - 1] {
            fs::write(files[3].compressed_path(), &whole[..length]).unwrap();
            let error = export(&log).unwrap_err().to_string();
            assert!(error.contains("000000000301-1970-01-04.jsonl.gz can't be read"), "{error}");
        }
        assert_eq!(log.read(&Query { newest_first: true, ..Query::default() }, 50).unwrap().0.len(), 50);
        fs::remove_file(&files[4].path).unwrap();
        append(data.path(), 5);
    }

    #[test]
    fn the_chain_goes_on_after_a_compressed_file_and_old_ones_are_removed() {
        let data = tempfile::tempdir().unwrap();
        let (log, folder) = (log(data.path()), data.path().join("audit"));
        compress(&log, 1);
        let before = export(&log).unwrap();
        fs::remove_file(&log.files().unwrap()[4].path).unwrap();
        append(data.path(), 4);
        assert_eq!(export(&log).unwrap(), before);
        append(data.path(), 12);
        assert_eq!(list(&folder).unwrap().iter().map(|file| file.first).collect::<Vec<_>>(), [201, 301, 401, 501]);
    }
}
