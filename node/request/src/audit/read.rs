//! Reads the audit log while it is written. All functions here block on the disk.

use std::{cmp::Ordering, io, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::Timestamp;

use super::{
    AuditLog, Line, Verdict,
    files::{LogFile, day},
    methods::only_reads,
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
    /// True to read from new to old.
    pub newest_first: bool,
    /// Only audit log lines that come after this position, in the order of the query.
    pub after: Option<Position>,
    /// Only entries with this text in the caller's name or in the id of the credential. Empty for entries of all
    /// callers.
    pub who: String,
    /// Only entries with this text in the name or id of their object. Empty for entries about all objects.
    pub object: String,
    /// Only entries with this verdict. Empty for all verdicts.
    pub verdict: String,
    /// True to include requests that another node forwarded.
    pub forwarded: bool,
    /// True to leave out the calls that only read, unless they were refused.
    pub without_reads: bool,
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

    /// True if the query leaves out a call because it is a read. `verdict` is the name of one.
    pub fn omits(&self, method: &str, verdict: &str) -> bool {
        self.without_reads && only_reads(method) && verdict != Verdict::Denied.name()
    }

    /// Compares positions in the order of the query.
    pub fn order(&self, one: Position, other: Position) -> Ordering {
        if self.newest_first { other.cmp(&one) } else { one.cmp(&other) }
    }

    /// True if a position is on an earlier page.
    pub fn has_passed(&self, position: Position) -> bool {
        self.after.is_some_and(|after| self.order(position, after).is_le())
    }

    /// True if a time is after the end of the query's span.
    fn is_too_new(&self, time: Timestamp) -> bool {
        self.until.is_some_and(|until| time >= until)
    }

    fn takes(&self, line: &Line) -> bool {
        line.time >= self.since
            && !self.is_too_new(line.time)
            && !self.has_passed(line.position())
            && (self.forwarded || !line.forwarded)
            && self.is_by(&line.subject, &line.credential)
            && self.is_about(line.object.values().map(String::as_str))
            && self.is_judged(line.verdict)
            && !self.omits(&line.method, line.verdict.name())
    }
}

/// The lines that a query has found so far.
struct Page<'q> {
    query: &'q Query,
    limit: usize,
    found: Vec<Line>,
    /// How many bytes were read.
    scanned: usize,
}

impl Page<'_> {
    /// Takes the next line. Breaks when the page ends, with the position after which the next page begins.
    fn add(&mut self, text: &[u8]) -> ControlFlow<Option<Position>> {
        self.scanned += text.len();
        // Skip damaged audit log lines. `quorus audit verify` finds them by their hashes.
        let Some(line) = parse(text) else { return ControlFlow::Continue(()) };
        if if self.query.newest_first { line.time < self.query.since } else { self.query.is_too_new(line.time) } {
            return ControlFlow::Break(None);
        }
        let last = Some(line.position());
        if self.query.takes(&line) {
            self.found.push(line);
        }
        if self.found.len() >= self.limit || self.scanned >= SCANNED_MAX { ControlFlow::Break(last) } else { ControlFlow::Continue(()) }
    }
}

impl AuditLog {
    /// Returns at most `limit` audit log lines that match a query, and where the next page begins if there may be more.
    pub fn read(&self, query: &Query, limit: usize) -> io::Result<(Vec<Line>, Option<Position>)> {
        let (files, mut page) = (self.files()?, Page { query, limit, found: Vec::new(), scanned: 0 });
        let passed = query.after.map(|after| Timestamp(after.0));
        if query.newest_first {
            let end = query.until.into_iter().chain(passed.map(|time| Timestamp(time.0.saturating_add(1)))).min();
            let last = end.map_or(Ok(files.len()), |end| last_with(&files, end))?;
            for file in files[..last].iter().rev() {
                let texts = file.texts()?.collect::<io::Result<Vec<_>>>()?;
                // A damaged line counts as old, so that no line is passed over.
                let is_old = |text: &Vec<u8>| end.zip(parse(text)).is_none_or(|(end, line)| line.time < end);
                for text in texts[..texts.partition_point(is_old)].iter().rev() {
                    if let ControlFlow::Break(next) = page.add(text) {
                        return Ok((page.found, next));
                    }
                }
            }
        } else {
            for file in &files[first_with(&files, query.since.max(passed.unwrap_or_default()))?..] {
                for text in file.texts()? {
                    if let ControlFlow::Break(next) = page.add(&text?) {
                        return Ok((page.found, next));
                    }
                }
            }
        }
        Ok((page.found, None))
    }

    /// Returns audit log lines with numbers above `after`, from files with lines of the day of `since` or later. They
    /// have at most `bytes_max` together, unless the first one is longer.
    pub fn raw_lines(&self, after: u64, since: Timestamp, bytes_max: usize) -> io::Result<RawLines> {
        let (files, since) = (self.files()?, day(since));
        let begin = files.partition_point(|file| file.first <= after.saturating_add(1)).saturating_sub(1);
        for (index, file) in files.iter().enumerate().skip(begin).filter(|(_, file)| file.day >= since) {
            let (mut found, mut bytes) = (RawLines::default(), 0);
            for (number, text) in (file.first..).zip(file.texts()?) {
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
        if first_time(next)?.is_none_or(|first| first >= time) {
            break;
        }
        begin += 1;
    }
    Ok(begin)
}

/// The number of files, from the first on, that can have audit log lines before this time.
fn last_with(files: &[LogFile], time: Timestamp) -> io::Result<usize> {
    let day = day(time);
    let mut end = files.partition_point(|file| file.day <= day);
    while end > 0 && first_time(&files[end - 1])?.is_some_and(|first| first >= time) {
        end -= 1;
    }
    Ok(end)
}

/// `None` if the file is empty, or if its first line is damaged.
fn first_time(file: &LogFile) -> io::Result<Option<Timestamp>> {
    Ok(file.texts()?.next().transpose()?.and_then(|text| parse(&text)).map(|line| line.time))
}

fn parse(text: &[u8]) -> Option<Line> {
    serde_json::from_slice(text).ok()
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc, time::Duration};

    use quorus_node_base::clock::SystemClock;

    use super::*;

    async fn log(data: &Path, subjects: &[&str]) -> AuditLog {
        let log = AuditLog::open(data, Duration::from_secs(3600), Arc::new(SystemClock), &quorus_tasks::Tasks::default()).unwrap();
        for (subject, index) in subjects.iter().zip(0..) {
            let object = [("name".to_owned(), format!("w{index}"))].into();
            let verdict = if index == 1 { Verdict::Denied } else { Verdict::Ok };
            log.append(Line { subject: (*subject).to_owned(), object, verdict, ..Line::default() });
        }
        assert!(log.append_synced(Line { forwarded: true, ..Line::default() }).await);
        log
    }

    #[test]
    fn actions_and_refusals_are_no_reads() {
        let query = Query { without_reads: true, ..Query::default() };
        assert!(query.omits("RunService/GetRun", "ok") && !Query::default().omits("RunService/GetRun", "ok"));
        assert!(!query.omits("RunService/GetRun", "denied") && !query.omits("LifecycleService/RetryRun", "ok"));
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
        assert_eq!(found(Query { after: more, ..Query::default() }), [3]);
    }

    #[tokio::test]
    async fn the_newest_entries_come_first_however_many_files_there_are() {
        let data = tempfile::tempdir().unwrap();
        let log = log(data.path(), &[]).await;
        for _ in 0..40 {
            assert!(log.append_synced(Line { reason: "x".repeat(1 << 20), ..Line::default() }).await);
        }
        assert!(log.files().unwrap().len() > 2);
        let (mut query, mut numbers) = (Query { newest_first: true, ..Query::default() }, Vec::new());
        loop {
            let (lines, next) = log.read(&query, 15).unwrap();
            numbers.extend(lines.iter().map(|line| line.number));
            let Some(next) = next else { break };
            query.after = Some(next);
        }
        assert_eq!(numbers, (2..=41).rev().collect::<Vec<_>>());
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
