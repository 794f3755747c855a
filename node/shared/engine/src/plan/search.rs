//! Compiles the values that runs are found by.

use std::collections::BTreeSet;

use super::expressions::{Compiler, ExpressionPosition};
use super::reads::Reader;
use crate::expr::{Reading, Template};

/// The head of a run has its values, and is written with each decision. So they must be few.
const VALUES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 63;

/// A value of `spec.search`.
#[derive(Debug)]
pub(crate) struct SearchValue {
    pub(crate) name: String,
    pub(crate) template: Template,
    /// Indices of the steps that it reads. All are steps of the run itself.
    pub(crate) steps: BTreeSet<usize>,
}

impl Compiler<'_> {
    pub(super) fn search_values(&mut self) -> Vec<SearchValue> {
        let written = &self.definition.search;
        if written.len() > VALUES_MAX {
            let message = format!("a workflow has at most {VALUES_MAX} search values, and this one has {}", written.len());
            self.error("spec.search".to_owned(), "search-values", message, "");
        }
        let mut values = Vec::new();
        for (name, text) in written {
            let at = ExpressionPosition { path: format!("spec.search.{name}"), reader: Reader::End, reading: Reading::RUN };
            if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'))
            {
                let hint = format!("use at most {NAME_BYTES_MAX} letters, digits, `_` and `-`");
                self.error(at.path.clone(), "search-values", format!("`{name}` can't be the name of a search value"), &hint);
            }
            let before = self.reads.len();
            let template = self.text(&at, "", text);
            let steps = self.reads[before..].iter().map(|read| read.what.index).collect();
            values.push(SearchValue { name: name.clone(), template, steps });
        }
        values
    }
}
