//! The log lines of an attempt on their way to a node.
//!
//! Lines are numbered, so readers are told of every line that is missing, wherever it was lost.

use std::collections::VecDeque;

use bytes::Bytes;
use quorus_proto::v1::{LogLine, StreamEnds};

/// Longest log line, in bytes.
pub const LOG_LINE_BYTES_MAX: usize = 4 * 1024;
/// The end of a text that was cut.
pub const CUT_MARK: &str = "… [cut]";

/// Of the lines that wait for a heartbeat, this many bytes are kept of the first ones, and as many of the last ones.
const PART_BYTES: usize = 128 * 1024;
/// Size of a log line without its text, in bytes, for the limits.
const LINE_OVERHEAD: usize = 32;
/// Number of lines of each stream that the failure of an attempt gets if it times out.
const LAST_LINES: usize = 10;
/// Longest of these lines, in bytes.
const LAST_LINE_BYTES_MAX: usize = 512;

/// Cuts a text to `bytes_max`. If it was longer, it then ends with [`CUT_MARK`].
pub fn cut_with_mark(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max.saturating_sub(CUT_MARK.len())));
        text.push_str(CUT_MARK);
    }
}

/// The lines that were not sent yet. If there are too many, those in the middle are dropped.
#[derive(Debug, Default)]
pub(crate) struct UnsentLines {
    first: Vec<LogLine>,
    first_bytes: usize,
    last: VecDeque<LogLine>,
    last_bytes: usize,
    /// Number of lines that the attempt has written.
    written: u32,
    /// The newest line that was sent.
    sent: Option<Box<LogLine>>,
}

impl UnsentLines {
    pub(crate) fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.first_bytes + self.last_bytes
    }

    /// Numbers a line and adds it.
    pub(crate) fn push(&mut self, mut line: LogLine) {
        self.written = self.written.saturating_add(1);
        line.number = self.written;
        cut_with_mark(&mut line.text, LOG_LINE_BYTES_MAX);
        self.keep(line);
    }

    fn keep(&mut self, line: LogLine) {
        if self.first_bytes < PART_BYTES {
            self.first_bytes += size(&line);
            return self.first.push(line);
        }
        self.last_bytes += size(&line);
        self.last.push_back(line);
        while self.last_bytes > PART_BYTES
            && let Some(oldest) = self.last.pop_front()
        {
            self.last_bytes -= size(&oldest);
        }
    }

    /// Takes the lines for a heartbeat.
    pub(crate) fn take(&mut self) -> Vec<LogLine> {
        let mut lines = std::mem::take(&mut self.first);
        lines.extend(std::mem::take(&mut self.last));
        (self.first_bytes, self.last_bytes) = (0, 0);
        if let Some(newest) = lines.last() {
            self.sent = Some(Box::new(newest.clone()));
        }
        lines
    }

    /// Called when the stream has closed, which may have lost lines. Only a later line shows such a gap. So if no line waits,
    /// the newest one is sent again.
    pub(crate) fn stream_closed(&mut self) {
        if let Some(line) = self.sent.take().filter(|_| self.is_empty()) {
            self.keep(*line);
        }
    }
}

/// The last lines of the two streams of a command.
#[derive(Debug, Default)]
pub(crate) struct LastLines {
    stdout: VecDeque<String>,
    stderr: VecDeque<String>,
}

impl LastLines {
    pub(crate) fn push(&mut self, line: &LogLine) {
        let lines = match line.stream.as_str() {
            "stdout" => &mut self.stdout,
            "stderr" => &mut self.stderr,
            _ => return,
        };
        if lines.len() == LAST_LINES {
            lines.pop_front();
        }
        let mut text = line.text.clone();
        cut_with_mark(&mut text, LAST_LINE_BYTES_MAX);
        lines.push_back(text);
    }

    /// `None` if the attempt wrote nothing to these streams.
    pub(crate) fn message(&self, lease: &Bytes) -> Option<StreamEnds> {
        let text = |lines: &VecDeque<String>| lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        let has_lines = !self.stdout.is_empty() || !self.stderr.is_empty();
        has_lines.then(|| StreamEnds { lease: lease.clone(), stdout: text(&self.stdout), stderr: text(&self.stderr) })
    }
}

fn size(line: &LogLine) -> usize {
    line.text.len() + LINE_OVERHEAD
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_too_many_lines_the_first_and_the_last_are_sent() {
        let mut unsent = UnsentLines::default();
        (1..=100_000).for_each(|number| unsent.push(LogLine { text: number.to_string(), ..LogLine::default() }));
        assert!(unsent.bytes() < 2 * PART_BYTES + 100);
        let lines = unsent.take();
        assert!(lines.iter().all(|line| line.text == line.number.to_string()));
        assert_eq!((lines[0].number, lines[lines.len() - 1].number), (1, 100_000));
        assert_eq!(lines.windows(2).filter(|pair| pair[1].number != pair[0].number + 1).count(), 1);
        unsent.push(LogLine::default());
        assert_eq!(unsent.take()[0].number, 100_001, "later lines are sent, too");
    }

    #[test]
    fn a_cut_text_says_so_within_its_limit() {
        let cut = |text: &str| {
            let mut text = text.to_owned();
            cut_with_mark(&mut text, 14);
            text
        };
        assert_eq!([cut("ééééééé"), cut("éééééééé")], ["ééééééé", "éé… [cut]"]);
    }
}
