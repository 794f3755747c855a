//! The common parts of definitions, such as schedules and triggers: a header, a canonical form, and the format of
//! mistakes.

use bytes::Bytes;
use data_encoding::HEXLOWER;
use prost::Message;
use quorus_engine::FormulaTemplate;
use quorus_language::{Problem, scale};
use quorus_node_base::aside;
use quorus_proto::v1::{self, Metadata, Template};
use sha2::{Digest, Sha256};

/// The prefix of labels that are reserved for Quorus.
pub(crate) const RESERVED_LABEL: &str = "quorus.";
/// Longest name, in characters. Names become parts of run ids.
const NAME_CHARS_MAX: usize = 63;
const LABELS_MAX: usize = 60;
/// Maximum size of all `${...}` of a new schedule or trigger. The longest text of a definition has this size.
const EXPRESSION_BYTES_MAX: usize = 1024 * 1024;
/// A stored definition up to this size is compiled on the thread that needs it.
pub const INLINE_BYTES_MAX: usize = 4 * 1024;

/// Checks the header of a definition.
pub(crate) fn check_header(api_version: &str, kind: &str, expected_kind: &str, metadata: Option<&Metadata>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (path, value, expected) in [("api_version", api_version, quorus_language::API_VERSION), ("kind", kind, expected_kind)] {
        if value.is_empty() {
            problems.push(missing(path, format!("add `{path}: {expected}`")));
        } else if value != expected {
            let message = format!("`{path}` is `{value}`, expected `{expected}`");
            problems.push(Problem::error(path, "wrong-value", message).with_hint(format!("write `{path}: {expected}`")));
        }
    }
    match metadata {
        None => problems.push(missing("metadata", "add `metadata: {name: ...}`")),
        Some(metadata) if metadata.name.is_empty() => {
            problems.push(missing("metadata.name", "give it one, in lower-case letters, digits and dashes"));
        }
        Some(metadata) if !is_resource_name(&metadata.name) => {
            let message = format!("`{}` is no name", metadata.name);
            problems.push(Problem::error("metadata.name", "bad-name", message).with_hint(
                "a name has lower-case letters, digits and dashes, begins with a letter, ends without a dash, and has at most 63 characters",
            ));
        }
        Some(_) => {}
    }
    problems
}

/// Checks labels that are passed on to runs.
pub(crate) fn check_labels<'a>(path: &str, keys: impl ExactSizeIterator<Item = &'a String>) -> Vec<Problem> {
    let mut problems = Vec::new();
    if keys.len() > LABELS_MAX {
        problems.push(Problem::error(path, "too-many", format!("more than {LABELS_MAX} labels")));
    }
    for key in keys.filter(|key| key.starts_with(RESERVED_LABEL)) {
        problems.push(Problem::error(
            format!("{path}.{key}"),
            "reserved-label",
            format!("labels that start with `{RESERVED_LABEL}` are reserved"),
        ));
    }
    problems
}

/// Builds the problem for a missing field.
pub(crate) fn missing(path: &str, hint: impl Into<String>) -> Problem {
    Problem::error(path, "missing-field", format!("`{path}` is missing")).with_hint(hint)
}

/// Converts a problem of an expression to one of the field that contains the expression.
pub(crate) fn at(field: &str, problem: Problem) -> Problem {
    Problem { path: format!("{field}{}", problem.path), ..problem }
}

/// Parses the JSON of a template.
pub(crate) fn template_value(path: &str, template: &Template) -> Result<serde_json::Value, Problem> {
    serde_json::from_str(&template.json).map_err(|error| Problem::error(path, "bad-json", format!("`{path}` is not JSON: {error}")))
}

/// Adds the size of a template's expressions to `sum`, which is that of a new definition.
pub(crate) fn count_expressions(path: &str, template: &serde_json::Value, sum: &mut usize) -> Result<(), Vec<Problem>> {
    *sum += FormulaTemplate::expression_bytes(template);
    let max = scale::limit(EXPRESSION_BYTES_MAX);
    if *sum <= max {
        return Ok(());
    }
    let message = format!("the definition has more than {max} bytes of expressions");
    Err(vec![Problem::error(path, "too-large", message).with_hint(format!("compute the values in the workflow, {}", scale::OR_RAISE))])
}

/// Compiles a stored definition of this size without holding up other tasks.
pub(crate) fn compile_stored<T>(bytes: usize, compile: impl FnOnce() -> Result<T, Vec<Problem>>) -> Result<T, String> {
    let compiled = if bytes <= INLINE_BYTES_MAX { compile() } else { aside::blocking(compile) };
    compiled.map_err(|problems| problems.into_iter().map(|problem| problem.message).collect::<Vec<_>>().join("; "))
}

/// Sorts the keys of a template, so that templates with the same meaning have the same text.
pub(crate) fn sort_template(template: &mut Template) {
    sort_json(&mut template.json);
}

/// Writes JSON with sorted keys and without white space.
pub(crate) fn sort_json(json: &mut String) {
    if let Ok(mut value) = serde_json::from_str::<serde_json::Value>(json) {
        value.sort_all_objects();
        *json = value.to_string();
    }
}

/// Encodes a definition. Returns the bytes and their SHA-256.
pub(crate) fn encode(definition: &impl Message) -> (Bytes, Bytes) {
    let bytes = Bytes::from(definition.encode_to_vec());
    let digest = Bytes::copy_from_slice(&Sha256::digest(&bytes));
    (bytes, digest)
}

/// A short name that depends only on the texts. Its 20 characters are enough for the events of many
/// years to have different names.
pub fn short_hash(texts: &[&str]) -> String {
    let mut hash = Sha256::new();
    for text in texts {
        hash.update((text.len() as u64).to_be_bytes());
        hash.update(text);
    }
    HEXLOWER.encode(&hash.finalize()[..10])
}

/// Converts a duration to milliseconds; `None` if it is negative or longer than 10 years.
pub(crate) fn millis(duration: &prost_types::Duration) -> Option<i64> {
    let in_range = (0..=315_360_000).contains(&duration.seconds) && (0..1_000_000_000).contains(&duration.nanos);
    in_range.then(|| duration.seconds * 1000 + i64::from(duration.nanos) / 1_000_000)
}

/// Converts a problem to the message for clients.
pub fn wire(problem: Problem) -> v1::Problem {
    v1::Problem {
        path: problem.path,
        code: problem.code.to_owned(),
        message: problem.message,
        hint: problem.hint.unwrap_or_default().text,
        warning: problem.warning,
        ..v1::Problem::default()
    }
}

fn is_resource_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    name.len() <= NAME_CHARS_MAX && name.chars().all(allowed) && name.starts_with(|c: char| c.is_ascii_lowercase()) && !name.ends_with('-')
}
