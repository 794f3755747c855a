//! Here-documents in shell commands.
//!
//! The shell expands nothing in a here-document with a quoted delimiter. If such a document
//! contains a value, it is rewritten to one that is expanded, with everything but the value
//! escaped. Its reader gets the same text as if the value had been written there, and no line of a
//! value can end the document.

use super::{Piece, Unit, reader::Reader};

/// A here-document whose text starts after the current line.
#[derive(Debug)]
pub(super) struct Here {
    /// True for `<<-`, which ignores tabs at the start of lines.
    has_tabs: bool,
    delimiter: String,
    is_quoted: bool,
    /// Index of the piece that has the delimiter.
    piece: usize,
    /// The program that reads the document as code, if there is one.
    pub(super) reader: Option<&'static str>,
}

impl Reader<'_> {
    /// Reads `<<` and the delimiter.
    pub(super) fn here_operator(&mut self) {
        self.copy();
        self.copy();
        let has_tabs = self.peek() == Some(Unit::Char('-'));
        if has_tabs {
            self.copy();
        }
        while let Some(Unit::Char(' ' | '\t')) = self.peek() {
            self.copy();
        }
        let piece = self.seal();
        let (mut delimiter, mut is_quoted, mut quote) = (String::new(), false, None);
        while let Some(Unit::Char(c)) = self.peek() {
            match (quote, c) {
                (Some(open), _) if open == c => quote = None,
                (None, ' ' | '\t' | '\n' | ';' | '&' | '|' | '<' | '>' | '(' | ')') => break,
                (None, '\'' | '"') => (is_quoted, quote) = (true, Some(c)),
                (None, '\\') => {
                    is_quoted = true;
                    self.copy();
                    if let Some(Unit::Char(escaped)) = self.peek() {
                        delimiter.push(escaped);
                    }
                }
                _ => delimiter.push(c),
            }
            self.copy();
        }
        self.seal();
        self.here.push(Here { has_tabs, delimiter, is_quoted, piece, reader: None });
    }

    /// Reads the texts of all here-documents that the last line announced.
    pub(super) fn here_documents(&mut self) {
        for here in std::mem::take(&mut self.here) {
            let (end, next) = self.extent(&here);
            let text = self.units[self.at..end].iter();
            let values: Vec<usize> = text.filter_map(|unit| if let Unit::Value(value) = unit { Some(*value) } else { None }).collect();
            if let Some(reader) = here.reader {
                self.script.code.extend(values.iter().map(|value| (*value, reader)));
            }
            if !here.is_quoted {
                self.expanded(end);
            } else if !values.is_empty() {
                self.escaped(&here, end, next);
            }
            while self.at < next {
                self.copy();
            }
        }
    }

    /// Returns where the text ends, and where the line with the delimiter ends.
    fn extent(&self, here: &Here) -> (usize, usize) {
        let mut line = self.at;
        while line < self.end {
            let length = self.units[line..self.end].iter().position(|unit| *unit == Unit::Char('\n'));
            let end = length.map_or(self.end, |length| line + length);
            let tabs = self.units[line..end].iter().take_while(|unit| here.has_tabs && **unit == Unit::Char('\t')).count();
            if self.units[line + tabs..end].iter().copied().eq(here.delimiter.chars().map(Unit::Char)) {
                return (line, end);
            }
            line = end + 1;
        }
        (self.end, self.end)
    }

    /// Reads a text that the shell expands. Quotes have no special meaning in it.
    fn expanded(&mut self, end: usize) {
        let outer = std::mem::replace(&mut self.end, end);
        while let Some(unit) = self.peek() {
            match unit {
                Unit::Char('\\') => self.escape_in_quotes(),
                Unit::Char('`') => self.backticks(true),
                Unit::Char('$') => self.dollar(true),
                Unit::Char(_) | Unit::Value(_) => self.copy(),
            }
        }
        self.end = outer;
    }

    /// Rewrites a text that the shell would not expand into one that it does, with everything but
    /// the values escaped.
    fn escaped(&mut self, here: &Here, end: usize, next: usize) {
        let has_line = |delimiter: &str| {
            let mut lines = self.units[self.at..end].split(|unit| *unit == Unit::Char('\n'));
            lines.any(|line| line.iter().copied().skip_while(|unit| *unit == Unit::Char('\t')).eq(delimiter.chars().map(Unit::Char)))
        };
        let is_plain = !here.delimiter.is_empty() && here.delimiter.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let mut delimiter = if is_plain { here.delimiter.clone() } else { "QUORUS_END".to_owned() };
        while has_line(&delimiter) {
            delimiter.push('_');
        }
        self.script.pieces[here.piece] = Piece::Text(delimiter.clone());
        while self.at < end {
            if let Some(Unit::Char('\\' | '$' | '`')) = self.peek() {
                self.text("\\");
            }
            self.copy();
        }
        if end < next {
            self.text(&delimiter);
        }
        self.at = next;
    }
}
