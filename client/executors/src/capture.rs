//! Keeps a limited part of what a program writes, and splits all of it into lines.

use std::collections::VecDeque;

/// Longest part of a line that is shown in the log, in bytes.
const LINE_MAX: usize = 8 * 1024;

/// The part of the output that is kept if there is too much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keep {
    /// The beginning, for results.
    Head,
    /// The end, for messages: the last line usually has the cause of an error.
    Tail,
}

/// A copy of a stream, limited to `max` bytes.
#[derive(Debug)]
pub(super) struct Capture {
    keep: Keep,
    max: usize,
    bytes: VecDeque<u8>,
    truncated: bool,
    /// Size of the whole stream, in bytes.
    written: u64,
}

impl Capture {
    pub(super) fn new(keep: Keep, max: usize) -> Self {
        Self { keep, max, bytes: VecDeque::new(), truncated: false, written: 0 }
    }

    pub(super) fn truncated(&self) -> bool {
        self.truncated
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Number of bytes that are kept.
    pub(super) fn kept(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn push(&mut self, data: &[u8]) {
        self.written += data.len() as u64;
        match self.keep {
            Keep::Head => {
                let room = self.max - self.bytes.len();
                self.truncated |= data.len() > room;
                self.bytes.extend(&data[..room.min(data.len())]);
            }
            Keep::Tail => {
                self.bytes.extend(data);
                let excess = self.bytes.len().saturating_sub(self.max);
                self.truncated |= excess > 0;
                self.bytes.drain(..excess);
            }
        }
    }

    /// Reduces the limit, and cuts what was captured so far.
    pub(super) fn shrink(&mut self, max: usize) {
        self.max = self.max.min(max);
        let excess = self.bytes.len().saturating_sub(max);
        self.truncated |= excess > 0;
        match self.keep {
            Keep::Head => self.bytes.truncate(max),
            Keep::Tail => drop(self.bytes.drain(..excess)),
        }
    }

    /// The captured bytes, without a character that was cut in the middle.
    fn whole_characters(&self) -> Vec<u8> {
        let mut bytes = Vec::from(self.bytes.clone());
        match self.keep {
            _ if !self.truncated => {}
            Keep::Head => bytes.truncate(bytes.len() - cut_at_end(&bytes)),
            Keep::Tail => {
                let cut = bytes.iter().take(3).take_while(|byte| is_continuation(**byte)).count();
                bytes.drain(..cut);
            }
        }
        bytes
    }

    /// The captured bytes as text. Bytes that are not UTF-8 become replacement characters.
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.whole_characters()).into_owned()
    }

    /// True if [`Capture::text`] replaces no bytes.
    pub(super) fn is_utf8(&self) -> bool {
        std::str::from_utf8(&self.whole_characters()).is_ok()
    }
}

/// Splits a stream into lines for the log.
#[derive(Debug, Default)]
pub(super) struct Lines {
    /// The beginning of a line whose end has not come yet.
    line: Vec<u8>,
    is_cut: bool,
}

impl Lines {
    /// Calls `show` with each complete line. Its second argument is true if the end of the line is missing.
    pub(super) fn push(&mut self, data: &[u8], show: impl Fn(&str, bool)) {
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            let room = LINE_MAX.saturating_sub(self.line.len());
            self.line.extend_from_slice(&part[..part.len().min(room)]);
            self.is_cut |= part.len() > room;
            if part.ends_with(b"\n") {
                self.flush(&show);
            }
        }
    }

    /// Calls `show` with the line that has begun, if there is one.
    pub(super) fn flush(&mut self, show: impl Fn(&str, bool)) {
        if !self.line.is_empty() {
            show(String::from_utf8_lossy(&self.line).trim_end_matches(['\r', '\n']), self.is_cut);
        }
        self.line.clear();
        self.is_cut = false;
    }
}

fn is_continuation(byte: u8) -> bool {
    byte & 0b1100_0000 == 0b1000_0000
}

/// Number of bytes at the end that belong to an incomplete character.
fn cut_at_end(bytes: &[u8]) -> usize {
    let tail = bytes.iter().rev().take(3).take_while(|byte| is_continuation(**byte)).count();
    let Some(&first) = bytes.len().checked_sub(tail + 1).and_then(|index| bytes.get(index)) else { return 0 };
    let wanted = match first {
        0b1100_0000..=0b1101_1111 => 2,
        0b1110_0000..=0b1110_1111 => 3,
        0b1111_0000..=0b1111_0111 => 4,
        _ => 1,
    };
    if wanted > tail + 1 { tail + 1 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn captured(keep: Keep, max: usize, parts: &[&str]) -> (String, bool) {
        let mut capture = Capture::new(keep, max);
        parts.iter().for_each(|part| capture.push(part.as_bytes()));
        (capture.text(), capture.truncated())
    }

    #[test]
    fn the_head_keeps_the_beginning() {
        assert_eq!(captured(Keep::Head, 5, &["abc", "defg", "h"]), ("abcde".to_owned(), true));
        assert_eq!(captured(Keep::Head, 5, &["abcde"]), ("abcde".to_owned(), false));
    }

    #[test]
    fn the_tail_keeps_the_end() {
        assert_eq!(captured(Keep::Tail, 5, &["abc", "defg", "h"]), ("defgh".to_owned(), true));
    }

    #[test]
    fn a_character_is_never_cut_in_half() {
        assert_eq!(captured(Keep::Head, 4, &["aé€x"]), ("aé".to_owned(), true));
        assert_eq!(captured(Keep::Head, 6, &["aé€x"]), ("aé€".to_owned(), true));
        assert_eq!(captured(Keep::Tail, 3, &["aé€x"]), ("x".to_owned(), true));
        assert_eq!(captured(Keep::Tail, 4, &["aé€x"]), ("€x".to_owned(), true));
    }

    #[test]
    fn shrinking_cuts_further() {
        let mut capture = Capture::new(Keep::Tail, 10);
        capture.push(b"abcdef");
        capture.shrink(2);
        assert_eq!((capture.text(), capture.truncated()), ("ef".to_owned(), true));
    }
}
