//! What importers need to read the YAML of other tools, with the limits and the diagnostics of definitions.

use serde_json::Value;

use super::walk::Walk;
pub use super::walk::join;
use crate::{Diagnostic, SourceMap, Span, document::parse};
pub use crate::{
    diagnostics::finding::{Finding, Source},
    language::schema::snake_case,
    templates::fixed::map_texts,
};

/// The size of the largest text. One text may have all definitions of a team.
pub const EXPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One document of a text.
pub struct Parsed {
    pub value: Value,
    pub map: SourceMap,
    /// The first error, if it is no valid YAML.
    pub mistake: Option<Diagnostic>,
}

/// Reads the documents of a text.
pub fn documents(source: &Source) -> impl Iterator<Item = Parsed> {
    let too_large = (source.text.len() > EXPORT_BYTES_MAX).then(|| {
        let message = format!("the text has {} bytes; an import reads at most {EXPORT_BYTES_MAX} from one file", source.text.len());
        let mistake = Finding::error("too-large", "", Span::default(), message).hint("split it into several files, and name them all");
        Parsed { value: Value::Null, map: SourceMap::default(), mistake: Some(mistake.place(source)) }
    });
    let parsed = if too_large.is_some() { Vec::new() } else { parse::parse_any_size(&source.text) };
    too_large.into_iter().chain(parsed.into_iter().map(|parsed| {
        let mut walk = Walk { findings: parsed.findings, ..Walk::default() };
        walk.map.insert("", None, &parsed.root);
        let value = walk.json(&parsed.root, "").unwrap_or_default();
        let mistake = walk.findings.into_iter().map(|finding| finding.place(source)).find(Diagnostic::is_error);
        Parsed { value, map: walk.map, mistake }
    }))
}

/// The comments of a text, in their order.
pub fn comments(source: &Source) -> Vec<Span> {
    let may_have_some = source.text.len() <= EXPORT_BYTES_MAX && source.text.contains('#');
    if may_have_some { parse::comments(&source.text) } else { Vec::new() }
}
