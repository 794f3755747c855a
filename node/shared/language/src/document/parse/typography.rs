//! Finds typographic spaces and quotes, which come from web pages and word processors. YAML reads
//! them as letters.

use crate::{
    diagnostics::{finding::Finding, span::Span},
    document::{
        node::{Scalar, Value},
        parse::Document,
    },
};

/// Characters that look like a space: no-break, figure, narrow no-break and ideographic space.
const SPACES: [char; 4] = ['\u{a0}', '\u{2007}', '\u{202f}', '\u{3000}'];
const OPENING: [char; 6] = ['“', '”', '„', '‘', '‚', '’'];
const CLOSING: [char; 4] = ['”', '“', '’', '‘'];

/// Reports an unusual space if the text at this byte starts with one.
pub(super) fn odd_space(rest: &str, at: usize) -> Option<Finding> {
    let space = rest.chars().next().filter(|c| SPACES.contains(c))?;
    let message = format!("this is no plain space, but U+{:04X}, which YAML takes for a letter", u32::from(space));
    let span = Span::new(at, at + space.len_utf8());
    Some(Finding::error("odd-space", "", span, message).hint("write a space, there and wherever else it stands"))
}

/// Reports the first unusual space in the layout, if a document can't be read or consists of a
/// single text. Such spaces turn a mapping into one text.
pub(super) fn explain_spaces(text: &str, documents: &mut [Document]) {
    let is_odd = |document: &&mut Document| {
        matches!(document.root.value, Value::Scalar(_)) || document.findings.iter().any(|finding| finding.code == "syntax")
    };
    let Some(document) = documents.iter_mut().find(is_odd) else { return };
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let indent = line.len() - line.trim_start_matches([' ', '-']).len();
        let after_key = line.find(':').map(|colon| colon + 1);
        if let Some(finding) = [Some(indent), after_key].into_iter().flatten().find_map(|at| odd_space(&line[at..], start + at)) {
            document.findings.push(finding);
            return;
        }
        start += line.len();
    }
}

/// Warns about a text in typographic quotes. YAML makes them part of the text.
pub(super) fn odd_quotes(scalar: &Scalar, span: Span) -> Option<Finding> {
    let text = scalar.text.as_str();
    let is_quoted = text.chars().count() > 1 && text.starts_with(OPENING) && text.ends_with(CLOSING);
    is_quoted.then(|| {
        let message = "these quotes belong to the text, since YAML knows only `\"` and `'`";
        Finding::error("odd-quotes", "", span, message).hint("write `\"` before and after it").warning()
    })
}
