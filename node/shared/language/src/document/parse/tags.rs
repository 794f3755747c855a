//! Handles tags such as `!!str`. Only those of JSON's own types are supported.

use granit_parser::{ScalarStyle, Tag};

use super::Composer;
use crate::{
    diagnostics::{finding::Finding, span::Span},
    document::node::Literal,
};

impl Composer<'_> {
    /// The type and value of a scalar. A tag decides it. Without a tag, only an unquoted scalar can
    /// be something other than text.
    pub(super) fn scalar_kind(&mut self, text: &str, style: ScalarStyle, tag: Option<&Tag>, span: Span) -> Literal {
        let Some(tag) = tag else {
            return if style.is_plain() { crate::document::scalar::resolve(text) } else { Literal::Text };
        };
        let resolved = crate::document::scalar::resolve(text);
        let fits = match tag.core_suffix() {
            Some("str") => return Literal::Text,
            Some("null") => resolved == Literal::Null,
            Some("bool") => matches!(resolved, Literal::Bool(_)),
            Some("int") => matches!(resolved, Literal::Int(_)),
            Some("float") => matches!(resolved, Literal::Int(_) | Literal::Float(_)),
            _ if tag.original() == "!" => return Literal::Text,
            _ => {
                self.unsupported(tag, span);
                return resolved;
            }
        };
        if !fits {
            self.findings.push(Finding::error("wrong-type", "", span, format!("`{text}` is not what its tag `{}` says", tag.original())));
        }
        resolved
    }

    /// Refuses a tag that does not agree with the collection.
    pub(super) fn collection_tag(&mut self, tag: Option<&Tag>, expected: &str, span: Span) {
        if let Some(tag) = tag.filter(|tag| tag.core_suffix() != Some(expected) && tag.original() != "!") {
            self.unsupported(tag, span);
        }
    }

    fn unsupported(&mut self, tag: &Tag, span: Span) {
        self.findings.push(
            Finding::error("unsupported-tag", "", span, format!("the tag `{}` means nothing here", tag.original())).hint("remove the tag"),
        );
    }
}
