//! Counts what a workflow grows to, before the memory for it is taken.
//!
//! Invariant: these limits hold only for new workflows. A stored one keeps its plan, whichever version has accepted it.

use std::cell::{Cell, OnceCell};

use quorus_engine::Problem;
use serde_json::Value;

use crate::{
    document::parse::PATH_BYTES_MAX,
    scale::{self, OR_RAISE},
};

/// Maximum number of values and keys, with templates and defaults.
const VALUES_MAX: usize = 2_000_000;
/// Maximum number of `${...}`, with templates and defaults.
const EXPRESSIONS_MAX: usize = 200_000;
/// Maximum size of all expressions together. The planner counts it.
pub(super) const EXPRESSION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum size of the parameters, ids and defaults that uses copy into their steps.
const COPIED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Whether a cluster has accepted a workflow before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Age {
    New,
    #[default]
    Stored,
}

/// The size so far. Each `add` returns false once any limit is exceeded.
#[derive(Debug, Default)]
pub(crate) struct Size {
    pub(crate) age: Age,
    values: Cell<usize>,
    copied: Cell<usize>,
    paths: Cell<usize>,
    excess: OnceCell<Problem>,
}

impl Size {
    pub(crate) fn new(age: Age) -> Self {
        Self { age, ..Self::default() }
    }

    /// The first limit that was exceeded.
    pub(crate) fn excess(&self) -> Option<&Problem> {
        self.excess.get()
    }

    pub(crate) fn refuse(&self, problem: Problem) {
        self.excess.get_or_init(|| problem);
    }

    pub(crate) fn add_values(&self, path: &str, count: usize) -> bool {
        self.add(path, &self.values, count, VALUES_MAX, "values")
    }

    pub(crate) fn add_copied(&self, path: &str, bytes: usize) -> bool {
        self.add(path, &self.copied, bytes, COPIED_BYTES_MAX, "bytes of copied parameters, ids and defaults")
    }

    /// Each mistake and each expression in a value keeps its path.
    pub(crate) fn add_paths(&self, path: &str, value: &Value) -> bool {
        self.add(path, &self.paths, path_bytes(value, 0), PATH_BYTES_MAX, "bytes of keys, counted for each value below them")
    }

    /// Counts the expressions of a whole encoded workflow.
    pub(crate) fn add_expressions(&self, encoded: &[u8]) -> bool {
        let text = String::from_utf8_lossy(encoded);
        let count = text.match_indices('$').filter(|(at, _)| text[at + 1..].starts_with('{') && !text[..*at].ends_with('$')).count();
        self.add("spec.steps", &Cell::new(0), count, EXPRESSIONS_MAX, "expressions")
    }

    fn add(&self, path: &str, sum: &Cell<usize>, more: usize, max: usize, what: &str) -> bool {
        let max = scale::limit(max);
        sum.set(sum.get().saturating_add(more));
        if sum.get() > max && self.age == Age::New && self.excess().is_none() {
            let message = format!("with its templates and defaults, the workflow has more than {max} {what}");
            self.refuse(
                Problem::error(path, "too-large", message).with_hint(format!("write repeated steps once, in a `for_each`, {OR_RAISE}")),
            );
        }
        self.excess().is_none()
    }
}

/// The number of values and keys in JSON. An empty list or mapping counts twice.
pub(crate) fn values_in(json: &str) -> usize {
    let (mut count, mut is_quoted, mut is_escaped) = (1, false, false);
    for byte in json.as_bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b',' | b':' | b'[' | b'{' if !is_quoted => count += 1,
            _ => {}
        }
    }
    count
}

fn path_bytes(value: &Value, above: usize) -> usize {
    above
        + match value {
            Value::Array(elements) => elements.iter().map(|element| path_bytes(element, above)).sum::<usize>(),
            Value::Object(members) => members.iter().map(|(key, member)| path_bytes(member, above + key.len())).sum(),
            Value::String(text) => above * text.matches("${").count(),
            _ => 0,
        }
}
