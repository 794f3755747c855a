//! What importers need to read the YAML of other tools, with the limits and the diagnostics of definitions.

use serde_json::Value;

use super::walk::Walk;
pub use super::walk::join;
use crate::{Diagnostic, SourceMap, document::parse::parse};
pub use crate::{
    diagnostics::finding::{Finding, Source},
    language::schema::snake_case,
    templates::fixed::map_texts,
};

/// One document of a text.
pub struct Parsed {
    pub value: Value,
    pub map: SourceMap,
    /// The first error, if it is no valid YAML.
    pub mistake: Option<Diagnostic>,
}

/// Reads the documents of a text.
pub fn documents(source: &Source) -> impl Iterator<Item = Parsed> {
    parse(&source.text).into_iter().map(|parsed| {
        let mut walk = Walk { findings: parsed.findings, ..Walk::default() };
        walk.map.insert("", None, &parsed.root);
        let value = walk.json(&parsed.root, "").unwrap_or_default();
        let mistake = walk.findings.into_iter().map(|finding| finding.place(source)).find(Diagnostic::is_error);
        Parsed { value, map: walk.map, mistake }
    })
}
