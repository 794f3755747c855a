//! Reads the audit log while it is written. All functions here block on the disk.

use std::{
    fs::File,
    io::{self, BufRead, BufReader},
};

use bytes::Bytes;
use quorus_engine::Timestamp;

use super::{
    AuditLog, Line, Verdict,
    files::{LogFile, day, list},
};

/// How many bytes are read for one page of audit log entries. A filter can leave out almost everything.
const SCANNED_MAX: usize = 32 * 1024 * 1024;

/// The position of a line in the merged audit logs of all nodes: its time in milliseconds, the node, and its number
/// there.
pub type Position = (i64, u64, u64);

/// Selects lines of the audit log.
#[derive(Clone, Debug, Default)]
pub struct Query {
    /// Audit log lines at this time or later.
    pub since: Timestamp,
    /// Only audit log lines before this time.
    pub until: Option<Timestamp>,
    /// Only audit log lines after this position.
    pub after: Position,
    /// Only entries with this text in the caller's name or in the id of the credential. Empty for entries of all
    /// callers.
    pub who: String,
    /// Only entries with this text in the name or id of their object. Empty for entries about all objects.
    pub object: String,
    /// Only entries with this verdict. Empty for all verdicts.
    pub verdict: String,
    /// True to include requests that another node forwarded.
    pub forwarded: bool,
}

/// Audit log lines as they are in a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RawLines {
    /// The number of the first audit log line.
    pub first: u64,
    /// The audit log lines without their line ends.
    pub lines: Vec<Bytes>,
    /// True if the file has more audit log lines after these.
    pub more: bool,
}

impl Line {
    /// The position of the line in the merged audit logs of all nodes.
    pub fn position(&self) -> Position {
        (self.time.0, self.node, self.number)
    }
}

impl Query {
    /// True if the subject or the credential matches the query.
    pub fn is_by(&self, subject: &str, credential: &str) -> bool {
        subject.contains(&self.who) || (!self.who.is_empty() && credential.contains(&self.who))
    }

    /// True if one of these names or ids matches the query.
    pub fn is_about<'a>(&self, mut names: impl Iterator<Item = &'a str>) -> bool {
        self.object.is_empty() || names.any(|name| name.contains(&self.object))
    }

    /// True if the verdict matches the query.
    pub fn is_judged(&self, verdict: Verdict) -> bool {
        self.verdict.is_empty() || self.verdict == verdict.name()
    }

    fn takes(&self, line: &Line) -> bool {
        line.time >= self.since
            && line.position() > self.after
            && (self.forwarded || !line.forwarded)
            && self.is_by(&line.subject, &line.credential)
            && self.is_about(line.object.values().map(String::as_str))
            && self.is_judged(line.verdict)
    }
}

impl AuditLog {
    /// Returns at most `limit` audit log lines that match a query, and where the next page begins if there may be more.
    pub fn read(&self, query: &Query, limit: usize) -> io::Result<(Vec<Line>, Option<Position>)> {
        let (mut found, mut scanned) = (Vec::new(), 0);
        let Some(folder) = self.folder() else { return Ok((found, None)) };
        let from = query.since.max(Timestamp(query.after.0));
        let files = list(folder)?;
        for file in &files[first_with(&files, from)?..] {
            for text in texts(file)? {
                let text = text?;
                scanned += text.len();
                // Skip damaged audit log lines. `quorus audit verify` finds them by their hashes.
                let Ok(line) = serde_json::from_slice::<Line>(&text) else { continue };
                if query.until.is_some_and(|until| line.time >= until) {
                    return Ok((found, None));
                }
                let last = Some(line.position());
                if query.takes(&line) {
                    found.push(line);
                }
                if found.len() >= limit || scanned >= SCANNED_MAX {
                    return Ok((found, last));
                }
            }
        }
        Ok((found, None))
    }

    /// Returns audit log lines with numbers above `after`, from files with lines of the day of `since` or later. They
    /// have at most `bytes_max` together, unless the first one is longer.
    pub fn raw_lines(&self, after: u64, since: Timestamp, bytes_max: usize) -> io::Result<RawLines> {
        let Some(folder) = self.folder() else { return Ok(RawLines::default()) };
        let (files, since) = (list(folder)?, day(since));
        let begin = files.partition_point(|file| file.first <= after.saturating_add(1)).saturating_sub(1);
        for (index, file) in files.iter().enumerate().skip(begin).filter(|(_, file)| file.day >= since) {
            let (mut found, mut bytes) = (RawLines::default(), 0);
            for (number, text) in (file.first..).zip(texts(file)?) {
                let text = text?;
                if number <= after {
                    continue;
                }
                bytes += text.len();
                if bytes > bytes_max && !found.lines.is_empty() {
                    return Ok(RawLines { more: true, ..found });
                }
                if found.lines.is_empty() {
                    found.first = number;
                }
                found.lines.push(text.into());
            }
            // Don't return lines of two files together. If lines are missing at the end of the first file,
            // their numbers would have a gap.
            if !found.lines.is_empty() {
                return Ok(RawLines { more: index + 1 < files.len(), ..found });
            }
        }
        Ok(RawLines::default())
    }
}

/// The index of the first file that can have audit log lines with this time or a later one.
fn first_with(files: &[LogFile], time: Timestamp) -> io::Result<usize> {
    let day = day(time);
    let mut begin = files.partition_point(|file| file.day < day);
    // A day can have many files, so skip those that end before `time`.
    while let Some(next) = files.get(begin + 1) {
        let first = texts(next)?.next().transpose()?.and_then(|text| serde_json::from_slice::<Line>(&text).ok());
        if first.is_none_or(|line| line.time >= time) {
            break;
        }
        begin += 1;
    }
    Ok(begin)
}

/// The complete lines of a file, without their line ends. An incomplete last line is still being written, and
/// is left out.
fn texts(file: &LogFile) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>> + use<>> {
    let mut reader = BufReader::new(File::open(&file.path)?);
    let mut next = move || -> io::Result<Option<Vec<u8>>> {
        let mut text = Vec::new();
        reader.read_until(b'\n', &mut text)?;
        Ok((text.pop() == Some(b'\n')).then_some(text))
    };
    Ok(std::iter::from_fn(move || next().transpose()))
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc, time::Duration};

    use quorus_node_base::clock::SystemClock;

    use super::*;

    async fn log(data: &Path, subjects: &[&str]) -> AuditLog {
        let log = AuditLog::open(data, Duration::from_secs(3600), Arc::new(SystemClock)).unwrap();
        for (subject, index) in subjects.iter().zip(0..) {
            let object = [("name".to_owned(), format!("w{index}"))].into();
            let verdict = if index == 1 { Verdict::Denied } else { Verdict::Ok };
            log.append(Line { subject: (*subject).to_owned(), object, verdict, ..Line::default() });
        }
        assert!(log.append_synced(Line { forwarded: true, ..Line::default() }).await);
        log
    }

    #[tokio::test]
    async fn entries_are_found_page_by_page() {
        let data = tempfile::tempdir().unwrap();
        let log = log(data.path(), &["ada", "bob", "ada"]).await;
        let found = |query: Query| log.read(&query, 10).unwrap().0.into_iter().map(|line| line.number).collect::<Vec<_>>();
        assert_eq!(found(Query::default()), [1, 2, 3]);
        assert_eq!(found(Query { forwarded: true, ..Query::default() }), [1, 2, 3, 4]);
        assert_eq!(found(Query { who: "ad".to_owned(), ..Query::default() }), [1, 3]);
        assert_eq!(found(Query { object: "w2".to_owned(), ..Query::default() }), [3]);
        assert_eq!(found(Query { verdict: "denied".to_owned(), ..Query::default() }), [2]);
        let (first, more) = log.read(&Query::default(), 2).unwrap();
        assert_eq!(first.len(), 2);
        assert_eq!(found(Query { after: more.unwrap(), ..Query::default() }), [3]);
    }

    #[tokio::test]
    async fn raw_lines_are_as_long_as_wanted() {
        let data = tempfile::tempdir().unwrap();
        let log = log(data.path(), &["a", "b"]).await;
        let first = log.raw_lines(0, Timestamp(0), 1).unwrap();
        assert_eq!((first.first, first.lines.len(), first.more), (1, 1, true));
        let rest = log.raw_lines(1, Timestamp(0), usize::MAX).unwrap();
        assert_eq!((rest.first, rest.lines.len(), rest.more), (2, 2, false));
        assert_eq!(log.raw_lines(3, Timestamp(0), usize::MAX).unwrap(), RawLines::default());
    }
}
