//! A mistake in terms of the text: what is wrong, and which bytes are affected.
//!
//! [`crate::Diagnostic`] has the same content with the name of the text and line numbers, for use
//! without the text.

use crate::diagnostics::{
    diagnostic::{Diagnostic, Related, Severity},
    span::{Lines, Span, count},
};

/// A text with its name and the positions of its lines.
#[derive(Clone, Debug)]
pub struct Source {
    pub name: String,
    pub text: String,
    pub(crate) lines: Lines,
}

impl Source {
    pub fn new(text: &str, name: &str) -> Self {
        // Each diagnostic has a copy of the name. No path of a file is longer.
        const NAME_CHARS_MAX: usize = 4_096;
        Self { name: quorus_rules::cut(name, NAME_CHARS_MAX), text: text.into(), lines: Lines::of(text) }
    }
}

/// A mistake, and the bytes that it concerns.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    pub(crate) severity: Severity,
    pub(crate) code: String,
    pub(crate) path: String,
    pub(crate) span: Span,
    pub(crate) message: String,
    /// A few words that are shown beside the underlined text.
    pub(crate) label: String,
    /// How to repair the mistake.
    pub(crate) hint: String,
    /// A second position to show, with its meaning.
    pub(crate) related: Option<(Span, String)>,
}

impl Finding {
    pub fn error(code: &str, path: &str, span: Span, message: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            code: code.into(),
            path: path.into(),
            span,
            message: message.into(),
            label: String::new(),
            hint: String::new(),
            related: None,
        }
    }

    pub(crate) fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    pub(crate) fn related(mut self, span: Span, message: impl Into<String>) -> Self {
        self.related = Some((span, message.into()));
        self
    }

    pub(crate) fn warning(mut self) -> Self {
        self.severity = Severity::Warning;
        self
    }

    /// Converts the finding to a diagnostic with line and column.
    pub fn place(self, source: &Source) -> Diagnostic {
        let span = self.span.first_line(&source.text);
        let (line, column) = source.lines.position(&source.text, span.start);
        Diagnostic {
            severity: self.severity,
            code: self.code,
            path: self.path,
            message: self.message,
            label: self.label,
            hint: self.hint,
            source: source.name.clone(),
            line,
            column,
            length: count(source.text[span.range()].chars().count()),
            span,
            related: self.related.map(|(span, message)| {
                let span = span.first_line(&source.text);
                let (line, column) = source.lines.position(&source.text, span.start);
                Related { message, line, column, span, elsewhere: None }
            }),
        }
    }
}
