//! The files of the audit log: `NUMBER-DAY.jsonl`, with the number of their first line, and the day of
//! all their lines in UTC. A compressed file has `.gz` after this name.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Write},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use flate2::read::MultiGzDecoder;
use quorus_engine::Timestamp;

use super::line::{Line, hash};
use crate::wire::to_proto;

/// Once a file has this many bytes, a new one is begun.
const FILE_BYTES: u64 = 16 * 1024 * 1024;

/// How many bytes are read from a file at a time.
const READ_BYTES: usize = 64 * 1024;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// A file of the audit log.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogFile {
    /// The number of the first audit log line in the file.
    pub(super) first: u64,
    /// The day of all audit log lines in the file, such as `2026-12-23`.
    pub(super) day: String,
    /// True if only the compressed file existed when the folder was listed.
    pub(super) is_compressed: bool,
    /// The path without `.gz`.
    pub(super) path: PathBuf,
}

impl LogFile {
    pub(super) fn compressed_path(&self) -> PathBuf {
        self.path.with_added_extension("gz")
    }

    /// The complete lines, without their line ends. An incomplete last line is still being written, and is left out.
    pub(super) fn texts(&self) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>> + use<>> {
        // The file may have been compressed since it was listed.
        let (file, path): (Box<dyn Read>, _) = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                (Box::new(MultiGzDecoder::new(File::open(self.compressed_path())?)), self.compressed_path())
            }
            plain => (Box::new(plain?), self.path.clone()),
        };
        let mut reader = BufReader::with_capacity(READ_BYTES, file);
        let mut next = move || -> io::Result<Option<Vec<u8>>> {
            let mut text = Vec::new();
            reader.read_until(b'\n', &mut text).map_err(|error| unreadable(&path, &error))?;
            Ok((text.pop() == Some(b'\n')).then_some(text))
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }

    /// The last line that can be read.
    fn end(&self) -> io::Result<End> {
        let last = (self.first..).zip(self.texts()?.map_while(Result::ok)).last();
        Ok(last.map_or_else(|| End { number: self.first, ..End::default() }, |(number, text)| End::of(number, &text)))
    }
}

fn unreadable(path: &Path, error: &io::Error) -> io::Error {
    let text = format!("{} can't be read ({error}); replace it by a copy, or move it out of its folder", path.display());
    io::Error::new(error.kind(), text)
}

/// The last line of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct End {
    /// The number of the audit log line; 0 if there is none.
    pub(crate) number: u64,
    /// The hash of the audit log line, in hexadecimal digits.
    pub(crate) hash: String,
    /// The time at which the audit log line was written.
    pub(crate) time: Timestamp,
}

impl End {
    fn of(number: u64, text: &[u8]) -> Self {
        Self { number, hash: hash(text), time: serde_json::from_slice::<Line>(text).map(|line| line.time).unwrap_or_default() }
    }
}

/// Appends lines to the files of the audit log.
pub(super) struct Files {
    folder: PathBuf,
    keep: Duration,
    file_bytes: u64,
    end: End,
    current: Option<Current>,
}

/// The file that audit log lines are currently appended to.
struct Current {
    file: File,
    day: String,
    /// Length of the file up to the end of its last complete line, in bytes.
    size: u64,
    /// True if a failed write may have left an incomplete line at the end of the file.
    torn: bool,
}

impl Files {
    /// Opens the audit log, and finds its last line. If a crash has cut that line off, removes it: otherwise the next
    /// line would be appended to it.
    pub(super) fn open(folder: &Path, keep: Duration) -> io::Result<Self> {
        create_folder(folder)?;
        let mut files = Self { folder: folder.to_owned(), keep, file_bytes: FILE_BYTES, end: End::default(), current: None };
        let mut all = list(folder)?;
        while let Some(last) = all.pop() {
            // The last file is compressed only if the plain ones were deleted. The chain goes on in a new file.
            if last.is_compressed {
                files.end = last.end()?;
                break;
            }
            let mut text = Vec::new();
            let mut file = OpenOptions::new().read(true).append(true).open(&last.path)?;
            file.read_to_end(&mut text)?;
            let Some(line_end) = text.iter().rposition(|byte| *byte == b'\n') else {
                fs::remove_file(&last.path)?;
                continue;
            };
            let whole = &text[..line_end];
            let line = whole.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
            let lines_before = whole.iter().filter(|byte| **byte == b'\n').count() as u64;
            files.end = End::of(last.first + lines_before, line);
            let size = line_end as u64 + 1;
            files.current = Some(Current { file, day: last.day, size, torn: size < text.len() as u64 });
            break;
        }
        Ok(files)
    }

    /// The last audit log line that was written.
    pub(super) fn end(&self) -> &End {
        &self.end
    }

    /// Appends audit log lines, and gives them their numbers and hashes. After an error, [`Files::end`] says which ones
    /// were written.
    pub(super) fn append<'a>(&mut self, lines: impl IntoIterator<Item = &'a Line>) -> io::Result<()> {
        // Without this check, the audit log lines would go into a deleted file until the next day, and be lost without
        // an error.
        if self.current.as_ref().is_some_and(Current::is_deleted) {
            self.current = None;
        }
        let (mut text, mut end) = (Vec::new(), self.end.clone());
        let mut today = (i64::MIN, String::new());
        for line in lines {
            let time = line.time.max(end.time);
            let number = time.0.div_euclid(DAY_MS);
            if today.0 != number {
                today = (number, day(time));
            }
            let day = &today.1;
            let is_full = |current: &Current| current.day != *day || current.size + text.len() as u64 >= self.file_bytes;
            if self.current.as_ref().is_none_or(is_full) {
                self.write(&text, &end)?;
                text.clear();
                self.begin(day, end.number + 1)?;
                self.remove_old(time)?;
            }
            let begin = text.len();
            let line = Line { number: end.number + 1, before: end.hash, time, ..line.clone() };
            serde_json::to_writer(&mut text, &line).map_err(io::Error::other)?;
            end = End { number: line.number, hash: hash(&text[begin..]), time };
            text.push(b'\n');
        }
        self.write(&text, &end)
    }

    /// Makes sure that everything that was written survives a loss of power.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.current.as_ref().map_or(Ok(()), |current| current.file.sync_data())
    }

    fn write(&mut self, text: &[u8], end: &End) -> io::Result<()> {
        let Some(current) = self.current.as_mut().filter(|_| !text.is_empty()) else { return Ok(()) };
        if current.torn {
            current.file.set_len(current.size)?;
        }
        current.torn = true;
        current.file.write_all(text)?;
        current.torn = false;
        current.size += text.len() as u64;
        self.end = end.clone();
        Ok(())
    }

    fn begin(&mut self, day: &str, first: u64) -> io::Result<()> {
        self.sync()?;
        create_folder(&self.folder)?;
        let path = self.folder.join(format!("{first:012}-{day}.jsonl"));
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        // The name of the file must survive a loss of power, too.
        File::open(&self.folder)?.sync_all()?;
        // The file may exist already, with an incomplete line of an earlier write that failed.
        self.current = Some(Current { file, day: day.to_owned(), size: 0, torn: true });
        Ok(())
    }

    /// Removes files whose audit log lines are all too old.
    fn remove_old(&self, now: Timestamp) -> io::Result<()> {
        let keep = i64::try_from(self.keep.as_millis()).unwrap_or(i64::MAX);
        let oldest = day(Timestamp(now.0.saturating_sub(keep).max(0)));
        for file in list(&self.folder)?.into_iter().filter(|file| file.day < oldest) {
            remove(&file.path)?;
            remove(&file.compressed_path())?;
        }
        Ok(())
    }
}

impl Current {
    /// True if somebody has deleted the file, or put another one in its place.
    fn is_deleted(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
    }
}

/// Removes a file if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Creates the folder of the audit log, unless it exists.
fn create_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// The day of a time in UTC, such as `2026-12-23`. Earlier days come first.
pub(super) fn day(time: Timestamp) -> String {
    to_proto::time(time).to_string().chars().take(10).collect()
}

/// The files of the audit log, the oldest first. None if there is no folder. A file that exists in both forms counts as plain.
pub(super) fn list(folder: &Path) -> io::Result<Vec<LogFile>> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut files = Vec::new();
    for entry in entries {
        let mut path = entry?.path();
        let is_compressed = path.extension().is_some_and(|extension| extension == "gz");
        if is_compressed {
            path.set_extension("");
        }
        let name = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".jsonl"));
        let parts = name.and_then(|name| name.split_once('-')).and_then(|(first, day)| Some((first.parse().ok()?, day.to_owned())));
        if let Some((first, day)) = parts {
            files.push(LogFile { first, day, is_compressed, path });
        }
    }
    files.sort();
    files.dedup_by(|one, other| one.path == other.path);
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const DAY: i64 = 24 * 3_600_000;

    fn line(time: i64, subject: &str) -> Line {
        Line { time: Timestamp(time), subject: subject.to_owned(), ..Line::default() }
    }

    /// The audit log lines of all files, after a check that they are a chain.
    fn chain(folder: &Path) -> Vec<Line> {
        let texts: Vec<_> = list(folder).unwrap().iter().map(|file| fs::read_to_string(&file.path).unwrap()).collect();
        let texts: Vec<_> = texts.iter().flat_map(|text| text.lines()).collect();
        let lines: Vec<Line> = texts.iter().map(|text| serde_json::from_str(text).unwrap()).collect();
        for (index, line) in lines.iter().enumerate().skip(1) {
            assert_eq!((line.number, &line.before), (lines[index - 1].number + 1, &hash(texts[index - 1].as_bytes())));
        }
        lines
    }

    #[test]
    fn lines_are_a_chain_over_files_days_and_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("audit");
        let open = || Files { file_bytes: 400, ..Files::open(&folder, Duration::from_secs(3 * 24 * 3600)).unwrap() };
        let mut files = open();
        files.append(&[line(5, "a"), line(3, "b"), line(DAY, "c")]).unwrap();
        files.sync().unwrap();
        let mut files = open();
        files.append(&[line(DAY + 1, "d"), line(DAY + 2, "e"), line(DAY + 3, "f")]).unwrap();
        let lines = chain(&folder);
        assert_eq!(lines.iter().map(|line| line.subject.as_str()).collect::<String>(), "abcdef");
        assert_eq!(lines[1].time, Timestamp(5), "the clock was set back");
        assert_eq!(open().end(), files.end());
        let all = list(&folder).unwrap();
        assert_eq!(all.iter().map(|file| file.day.as_str()).take(2).collect::<Vec<_>>(), ["1970-01-01", "1970-01-02"]);
        assert!(all.len() > 2, "a full file is followed by another one");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&folder), mode(&all[0].path)), (0o700, 0o600));

        files.append(&[line(4 * DAY, "g")]).unwrap();
        assert_eq!(chain(&folder)[0].subject, "c", "the first day is too old");
    }

    #[test]
    fn after_the_files_were_deleted_lines_go_into_a_new_one() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("audit");
        let mut files = Files::open(&folder, Duration::from_secs(3600)).unwrap();
        files.append(&[line(1, "a")]).unwrap();
        fs::remove_dir_all(&folder).unwrap();
        files.append(&[line(2, "b")]).unwrap();
        files.append(&[line(3, "c")]).unwrap();
        let numbers: Vec<_> = chain(&folder).into_iter().map(|line| (line.number, line.subject)).collect();
        assert_eq!(numbers, [(2, "b".to_owned()), (3, "c".to_owned())]);
    }

    #[test]
    fn a_line_that_a_crash_has_cut_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let open = || Files::open(folder.path(), Duration::from_secs(3600)).unwrap();
        open().append(&[line(1, "a"), line(2, "b")]).unwrap();
        let path = list(folder.path()).unwrap().remove(0).path;
        let size = fs::metadata(&path).unwrap().len();
        File::options().write(true).open(&path).unwrap().set_len(size - 3).unwrap();
        open().append(&[line(3, "c")]).unwrap();
        let subjects: Vec<_> = chain(folder.path()).into_iter().map(|line| (line.number, line.subject)).collect();
        assert_eq!(subjects, [(1, "a".to_owned()), (2, "c".to_owned())]);
    }
}
