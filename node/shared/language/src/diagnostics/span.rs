//! Positions in a text as byte ranges, and as lines and columns.

use std::ops::Range;

/// A range of bytes in a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    /// First byte of the range.
    pub start: usize,
    /// First byte after the range.
    pub end: usize,
}

impl Span {
    /// Creates a range without the byte at `end`. It is empty if `end` is before `start`.
    pub fn new(start: usize, end: usize) -> Self {
        Self { start, end: end.max(start) }
    }

    /// The span as a standard range, for indexing the text.
    pub fn range(self) -> Range<usize> {
        self.start..self.end
    }

    /// The part of the span on its first line, because only one line can be underlined. Trailing
    /// blanks are left out.
    ///
    /// An empty span is extended to one character, if there is one. The result always starts and
    /// ends at characters of `text`.
    pub(crate) fn first_line(self, text: &str) -> Self {
        let start = floor_boundary(text, self.start);
        let end = floor_boundary(text, self.end.max(start));
        let line = text[start..end].split('\n').next().unwrap_or_default().trim_end();
        if line.is_empty() {
            let next = text[start..].chars().next().filter(|c| *c != '\n' && *c != '\r').map_or(0, char::len_utf8);
            return Self::new(start, start + next);
        }
        Self::new(start, start + line.len())
    }
}

/// The nearest start of a character at or before `index`.
fn floor_boundary(text: &str, index: usize) -> usize {
    let mut index = index.min(text.len());
    while !text.is_char_boundary(index) {
        index -= 1;
    }
    index
}

/// The start of each line, so that a position is found with a binary search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lines {
    /// First byte of each line. The first entry is 0.
    starts: Vec<usize>,
}

impl Lines {
    pub(crate) fn of(text: &str) -> Self {
        let mut starts = vec![0];
        starts.extend(text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at + 1));
        Self { starts }
    }

    /// Line and column of a byte, both from 1. The column counts characters.
    pub(crate) fn position(&self, text: &str, byte: usize) -> (u32, u32) {
        let byte = floor_boundary(text, byte);
        let line = self.starts.partition_point(|start| *start <= byte).max(1) - 1;
        let start = self.starts.get(line).copied().unwrap_or(0);
        (count(line) + 1, count(text[start..byte].chars().count()) + 1)
    }

    /// The byte at a line and column, both from 1. A position after the end becomes the end.
    pub(crate) fn byte(&self, text: &str, line: u32, column: u32) -> usize {
        let start = self.starts.get((line.max(1) - 1) as usize).copied().unwrap_or(text.len());
        let rest = text[start..].split('\n').next().unwrap_or_default();
        start + rest.char_indices().nth((column.max(1) - 1) as usize).map_or(rest.len(), |(at, _)| at)
    }

    /// The bytes of all lines from the one with `first` to the one with `last`, and the number of
    /// the first line.
    pub(crate) fn around(&self, text: &str, first: usize, last: usize) -> (Span, u32) {
        let from = self.starts.partition_point(|start| *start <= first).max(1) - 1;
        let to = self.starts.partition_point(|start| *start <= last);
        let start = self.starts.get(from).copied().unwrap_or(0);
        let end = self.starts.get(to).map_or(text.len(), |next| next - 1);
        (Span::new(start, end), count(from) + 1)
    }
}

/// Converts a count to 32 bits. Texts are far smaller than 4 GiB, so this never loses anything.
pub(crate) fn count(value: usize) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_characters_from_one_and_come_back() {
        let text = "ä: 1\nbb: ü x\n";
        let lines = Lines::of(text);
        let x = text.find('x').unwrap();
        assert_eq!(lines.position(text, x), (2, 7));
        assert_eq!(lines.byte(text, 2, 7), x);
        assert_eq!(lines.position(text, 0), (1, 1));
        assert_eq!(lines.position(text, 9999), (3, 1));
    }

    #[test]
    fn the_first_line_of_a_span_has_no_trailing_blanks_and_splits_no_character() {
        let text = "a: b  \n  c: ü";
        assert_eq!(Span::new(0, text.len()).first_line(text), Span::new(0, 4));
        let u = text.find('ü').unwrap();
        assert_eq!(Span::new(u + 1, u + 1).first_line(text), Span::new(u, u + 2));
        assert_eq!(Span::new(6, 6).first_line(text), Span::new(6, 6));
    }
}
