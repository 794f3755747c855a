//! [`read`] and [`read_all`]: convert a text to a message. No plan is needed for this.

use std::{collections::BTreeSet, sync::Arc};

use prost_reflect::{DynamicMessage, MessageDescriptor};
use quorus_proto::v1::Workflow;

use crate::{
    diagnostics::{
        diagnostic::{Diagnostic, Severity},
        finding::{Finding, Source},
        span::Span,
    },
    document::{
        node::Value,
        parse::{Document, parse},
        source_map::SourceMap,
    },
    language::schema,
    reader::{resource, typed, walk::Walk},
    workflow::{check::covers, engine::Problem, header},
};

/// Maximum number of diagnostics that [`fn@crate::load`] returns. Nobody reads more.
const DIAGNOSTICS_MAX: usize = 100;
/// Maximum number of mistakes for which a position is computed. In a text with one long line,
/// counting the columns takes time for each.
pub(crate) const PLACED_MAX: usize = 10 * DIAGNOSTICS_MAX;

/// The result of reading a document.
#[derive(Clone, Debug)]
pub struct Read {
    /// The message. If there are errors, it contains only the parts that could be read, and serves
    /// only to find further errors. `None` if nothing could be read.
    pub workflow: Option<Workflow>,
    /// Positions of all parts in the text.
    pub source_map: SourceMap,
    /// All errors and warnings, in the order of the text.
    pub diagnostics: Vec<Diagnostic>,
    /// The text, which is needed to compute positions of later problems.
    source: Arc<Source>,
    /// Paths of messages of which a part could not be read.
    incomplete: BTreeSet<String>,
    /// Number of mistakes without a computed position.
    left_out: usize,
}

impl Read {
    /// True if there are no errors. Warnings are ignored.
    pub fn is_ok(&self) -> bool {
        self.workflow.is_some() && !self.diagnostics.iter().any(Diagnostic::is_error)
    }

    /// Finds the position of a problem in the text.
    pub fn locate(&self, problem: &Problem) -> Diagnostic {
        let text = &self.source.text;
        let span = self.source_map.find(text, &problem.path, problem.offset).unwrap_or_default();
        let mut finding = Finding::error(problem.code, &problem.path, span, problem.message.as_str());
        // A short suggestion is shown beside the underlined text, anything longer below.
        match problem.hint.clone().unwrap_or_default() {
            hint if hint.is_correction => finding.label = hint.text,
            hint => finding.hint = hint.text,
        }
        finding.severity = if problem.warning { Severity::Warning } else { Severity::Error };
        finding.place(&self.source)
    }
}

/// Reads a text with one definition. `name` is the name of the text in messages, such as that of
/// the file.
///
/// ```
/// let read = quorus_language::read("api_version: quorus/v1\nkind: Workflow\nmetadata: {nmae: x}\nspec: {timeout: 1y}\n", "x.yaml");
/// let found: Vec<_> = read.diagnostics.iter().map(|d| (d.line, d.column, d.code.as_str())).collect();
/// assert_eq!(found, [(3, 12, "unknown-field"), (4, 17, "bad-duration")]);
/// ```
pub fn read(text: &str, name: &str) -> Read {
    let source = Arc::new(Source::new(text, name));
    match single(text) {
        Some(document) => self::document(document, source),
        None => empty(source),
    }
}

/// Reads a definition of another kind than a workflow. Returns the message and all diagnostics.
pub(crate) fn read_message(text: &str, name: &str, descriptor: &MessageDescriptor, kind: &str) -> (Option<DynamicMessage>, Read) {
    let source = Arc::new(Source::new(text, name));
    let Some(document) = single(text) else { return (None, empty(source)) };
    let noun = kind.to_lowercase();
    let (message, mut read) = examine(document, source, descriptor, &noun);
    if let Some(message) = &message {
        let text = |name: &str| message.get_field_by_name(name).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default();
        read.add(&typed::check_kind(&text("api_version"), &text("kind"), kind));
    }
    (message, read)
}

/// Reads a part of a definition, such as some fields of a step. Returns the first error.
pub(crate) fn read_part(text: &str, descriptor: &MessageDescriptor) -> Result<DynamicMessage, Box<Diagnostic>> {
    let source = Arc::new(Source::new(text, ""));
    let (message, read) = match single(text) {
        Some(document) => examine(document, source, descriptor, "step"),
        None => (None, empty(source)),
    };
    match read.diagnostics.into_iter().find(Diagnostic::is_error) {
        Some(error) => Err(error.into()),
        None => Ok(message.unwrap_or_else(|| DynamicMessage::new(descriptor.clone()))),
    }
}

/// The first document of a text. A second document is reported as a mistake.
fn single(text: &str) -> Option<Document> {
    let mut documents = parse(text).into_iter();
    let mut first = documents.next()?;
    if let Some(mut second) = documents.next() {
        match second.root.value {
            // A syntax error after the first document is reported unchanged.
            Value::Broken => first.findings.append(&mut second.findings),
            _ => first.findings.push(
                Finding::error("several-documents", "", second.root.span, "one definition is expected, a second one starts here")
                    .hint("put it in a file of its own"),
            ),
        }
    }
    Some(first)
}

fn empty(source: Arc<Source>) -> Read {
    let empty = Finding::error("empty", "", Span::default(), "there is no definition in here").hint("start with `api_version: quorus/v1`");
    unread(empty, source)
}

/// The result for a text of which nothing was read, because of this mistake.
fn unread(mistake: Finding, source: Arc<Source>) -> Read {
    let diagnostics = vec![mistake.place(&source)];
    Read { workflow: None, source_map: SourceMap::default(), diagnostics, source, incomplete: BTreeSet::new(), left_out: 0 }
}

/// Reads every definition of a text in which `---` separates documents. An empty text has none.
pub fn read_all(text: &str, name: &str) -> Vec<Read> {
    let source = Arc::new(Source::new(text, name));
    parse(text).into_iter().map(|parsed| document(parsed, Arc::clone(&source))).collect()
}

fn document(document: Document, source: Arc<Source>) -> Read {
    // Its fields are not those of a workflow, so errors about them would mislead.
    if let Some(finding) = resource::other_kind(&document.root) {
        return unread(finding, source);
    }
    let (message, mut read) = examine(document, source, &schema::workflow(), "workflow");
    read.workflow = message.and_then(|message| message.transcode_to().ok());
    let header = read.workflow.as_ref().map(header::check).unwrap_or_default();
    read.add(&header);
    read
}

/// Reads the tree of a document as a message. `noun` is the kind of definition in error messages.
fn examine(document: Document, source: Arc<Source>, descriptor: &MessageDescriptor, noun: &str) -> (Option<DynamicMessage>, Read) {
    let mut walk = Walk { noun: noun.to_owned(), findings: document.findings, ..Walk::default() };
    walk.map.insert("", None, &document.root);
    let message = walk.message(descriptor, &document.root, "");
    let Walk { map, mut findings, incomplete, .. } = walk;
    let mut read = Read { workflow: None, source_map: map, diagnostics: Vec::new(), source, incomplete, left_out: 0 };
    findings.sort_by(|one, other| (one.span, &one.code).cmp(&(other.span, &other.code)));
    // An anchored value is read again for each alias, under another path. Report its mistakes once.
    findings.dedup_by(|one, other| one.span == other.span && one.code == other.code);
    read.left_out = findings.len().saturating_sub(PLACED_MAX);
    read.diagnostics = findings.into_iter().take(PLACED_MAX).map(|finding| finding.place(&read.source)).collect();
    (message, read)
}

impl Read {
    /// Adds problems, except those that an earlier diagnostic already explains. Then sorts all
    /// diagnostics.
    pub(crate) fn add(&mut self, problems: &[Problem]) {
        self.add_placed(problems.iter().map(|problem| (problem, None)));
    }

    /// The whole text.
    pub(crate) fn text(&self) -> &str {
        &self.source.text
    }

    /// Like [`Self::add`]. Some of the problems have their diagnostic already.
    pub(crate) fn add_placed<'p>(&mut self, problems: impl IntoIterator<Item = (&'p Problem, Option<Diagnostic>)>) {
        let known = self.diagnostics.len();
        let place = |diagnostic: &Diagnostic| (diagnostic.span, diagnostic.code.clone(), diagnostic.message.clone());
        let mut seen: BTreeSet<_> = self.diagnostics.iter().map(place).collect();
        for (problem, placed) in problems {
            if self.diagnostics.len() > PLACED_MAX {
                self.left_out += 1;
                continue;
            }
            let diagnostic = placed.unwrap_or_else(|| self.locate(problem));
            if !explained(&self.diagnostics[..known], &self.incomplete, problem) && seen.insert(place(&diagnostic)) {
                self.diagnostics.push(diagnostic);
            }
        }
        self.diagnostics.sort_by_key(Diagnostic::order);
    }

    /// The diagnostics. If there are too many, only the first ones and the number of the others.
    pub(crate) fn into_diagnostics(mut self) -> Vec<Diagnostic> {
        if self.diagnostics.len() > DIAGNOSTICS_MAX {
            let more = self.left_out + self.diagnostics.len() - DIAGNOSTICS_MAX;
            self.diagnostics.truncate(DIAGNOSTICS_MAX);
            let message = format!("{more} more are not shown");
            let end = Span::new(self.source.text.len(), self.source.text.len());
            self.diagnostics.push(Finding::error("too-many", "", end, message).place(&self.source));
        }
        self.diagnostics
    }
}

/// True if an earlier error covers the problem's path. Also true if the problem reports a missing
/// part that exists, but could not be read.
fn explained(diagnostics: &[Diagnostic], incomplete: &BTreeSet<String>, problem: &Problem) -> bool {
    let covered = diagnostics.iter().any(|known| known.is_error() && !known.path.is_empty() && covers(&known.path, &problem.path));
    covered || (problem.code.starts_with("missing-") && incomplete.contains(&problem.path))
}
