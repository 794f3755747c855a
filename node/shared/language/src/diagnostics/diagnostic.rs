//! [`Diagnostic`]: a mistake or warning in the form that users see.

use std::fmt;

use annotate_snippets::{AnnotationKind, Group, Level, Origin, Renderer, Snippet};
use quorus_proto::v1::Problem;

use crate::diagnostics::span::{Lines, Span, count};

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The definition can't be used.
    Error,
    /// The definition is valid, but probably not what was intended.
    Warning,
}

/// A mistake in a definition or a warning about it, with its position in the text.
#[derive(Clone, Debug, PartialEq)]
pub struct Diagnostic {
    /// Whether this is an error or a warning.
    pub severity: Severity,
    /// Stable code for programs, such as `unknown-field`.
    pub code: String,
    /// Path of the affected part, such as `spec.steps[2].needs[0]`. Empty for the text as a whole.
    pub path: String,
    /// What is wrong, for people.
    pub message: String,
    /// A few words that are shown beside the underlined text. May be empty.
    pub label: String,
    /// How to repair the mistake. May be empty.
    pub hint: String,
    /// Name of the text, such as the name of the file.
    pub source: String,
    /// Line number from 1. 0 if there is no position.
    pub line: u32,
    /// Column from 1, in characters. 0 if there is no position.
    pub column: u32,
    /// Number of characters to underline.
    pub length: u32,
    /// The underlined bytes of the text. Never more than one line.
    pub span: Span,
    /// A second position to show, such as the first of two equal keys.
    pub related: Option<Related>,
}

/// The second position of a [`Diagnostic`].
#[derive(Clone, Debug, PartialEq)]
pub struct Related {
    /// What the position means.
    pub message: String,
    /// Line number from 1.
    pub line: u32,
    /// Column from 1, in characters.
    pub column: u32,
    /// The underlined bytes of the text.
    pub span: Span,
    /// The name and the content of the text, if the position is in another one.
    pub elsewhere: Option<(String, std::sync::Arc<str>)>,
}

impl Diagnostic {
    /// True for an error, false for a warning.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// Converts a problem that a server reported about `text`. It has only a line and a column, so
    /// the bytes are computed from them.
    pub fn from_problem(problem: &Problem, text: &str, name: &str) -> Self {
        let lines = Lines::of(text);
        let span = if problem.line == 0 {
            Span::default()
        } else {
            let start = lines.byte(text, problem.line, problem.column);
            let end = lines.byte(text, problem.line, problem.column.saturating_add(problem.length));
            Span::new(start, end)
        };
        Self {
            severity: if problem.warning { Severity::Warning } else { Severity::Error },
            code: problem.code.clone(),
            path: problem.path.clone(),
            message: problem.message.clone(),
            label: String::new(),
            hint: problem.hint.clone(),
            source: name.into(),
            line: problem.line,
            column: problem.column,
            length: problem.length,
            span,
            related: None,
        }
    }

    /// Renders several lines in the style of rustc: the message, the position, the underlined line
    /// and the hint. There is no line break at the end.
    ///
    /// `text` is the text that was read. With `color` the result contains ANSI escapes.
    pub fn render(&self, text: &str, color: bool) -> String {
        let level = if self.is_error() { Level::ERROR } else { Level::WARNING };
        let mut group = Group::with_title(level.primary_title(&self.message).id(&self.code));
        let (shown, shown_elsewhere);
        let near = self.related.as_ref().filter(|related| related.elsewhere.is_none());
        if self.line == 0 {
            let place = if self.path.is_empty() { self.source.clone() } else { format!("{}: {}", self.source, self.path) };
            group = group.element(Origin::path(place));
        } else {
            // Pass only the relevant lines to the renderer, because it goes through all lines for
            // each diagnostic.
            let related = near.map_or(self.span, |related| related.span);
            let (lines, first) =
                Lines::of(text).around(text, self.span.start.min(related.start), self.span.end.max(related.end).max(self.span.start));
            shown = text[lines.range()].replace(['\t', '\r'], " ");
            let within = |span: Span| (span.start - lines.start).min(shown.len())..(span.end - lines.start).min(shown.len());
            let mut snippet = Snippet::source(&shown)
                .path(&self.source)
                .line_start(first as usize)
                .annotation(AnnotationKind::Primary.span(within(self.span)).label((!self.label.is_empty()).then_some(self.label.as_str())));
            if let Some(related) = near {
                snippet = snippet.annotation(AnnotationKind::Context.span(within(related.span)).label(related.message.as_str()));
            }
            group = group.element(snippet);
        }
        if let Some(Related { message, span, elsewhere: Some((name, text)), .. }) = &self.related {
            let (lines, first) = Lines::of(text).around(text, span.start, span.end.max(span.start));
            shown_elsewhere = text[lines.range()].replace(['\t', '\r'], " ");
            let within = |at: usize| (at - lines.start).min(shown_elsewhere.len());
            let mark = AnnotationKind::Context.span(within(span.start)..within(span.end)).label(message.as_str());
            group = group.element(Snippet::source(&shown_elsewhere).path(name).line_start(first as usize).annotation(mark));
        }
        if !self.hint.is_empty() {
            group = group.element(Level::HELP.message(&self.hint));
        }
        let renderer = if color { Renderer::styled() } else { Renderer::plain() };
        renderer.render(&[group] as &[Group<'_>])
    }

    /// Sort key: by position, and errors before warnings at the same position.
    pub(crate) fn order(&self) -> impl Ord + use<> {
        (self.span, self.severity, self.code.clone(), self.path.clone())
    }
}

impl fmt::Display for Diagnostic {
    /// Writes one line in the style of compilers: `file:line:column: severity[code]: message`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = if self.is_error() { "error" } else { "warning" };
        if self.line == 0 {
            write!(f, "{}: {severity}[{}]: {}", self.source, self.code, self.message)
        } else {
            write!(f, "{}:{}:{}: {severity}[{}]: {}", self.source, self.line, self.column, self.code, self.message)
        }
    }
}

impl std::error::Error for Diagnostic {}

impl From<&Diagnostic> for Problem {
    fn from(diagnostic: &Diagnostic) -> Self {
        // The message has no field for the label, so it becomes part of the hint.
        let hint = match (diagnostic.label.as_str(), diagnostic.hint.as_str()) {
            (label, "") => label.into(),
            ("", hint) => hint.into(),
            (label, hint) => format!("{label}; {hint}"),
        };
        Self {
            path: diagnostic.path.clone(),
            code: diagnostic.code.clone(),
            message: diagnostic.message.clone(),
            hint,
            warning: !diagnostic.is_error(),
            line: diagnostic.line,
            column: diagnostic.column,
            length: diagnostic.length,
        }
    }
}

impl From<Diagnostic> for Problem {
    fn from(diagnostic: Diagnostic) -> Self {
        (&diagnostic).into()
    }
}

/// Renders all diagnostics for a terminal, separated by empty lines, with their number at the end.
pub fn render_all(diagnostics: &[Diagnostic], text: &str, color: bool) -> String {
    let mut rendered: Vec<String> = diagnostics.iter().map(|diagnostic| diagnostic.render(text, color)).collect();
    let errors = count(diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count());
    let warnings = count(diagnostics.len()) - errors;
    let plural = |number: u32, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
    match (errors, warnings) {
        (0, 0) => {}
        (0, _) => rendered.push(plural(warnings, "warning")),
        (_, 0) => rendered.push(plural(errors, "error")),
        _ => rendered.push(format!("{}, {}", plural(errors, "error"), plural(warnings, "warning"))),
    }
    rendered.join("\n\n")
}
