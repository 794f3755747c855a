//! Checks values against the JSON Schemas of a definition: inputs of runs and payloads of signals.

use std::{panic, thread};

use jsonschema::{PatternOptions, ValidationError, Validator, error::ValidationErrorKind};
use quorus_engine::stop_point;
use serde_json::{Value, json};

use super::{
    schema_cost::{ROUNDS_MAX, can_decide, can_list},
    schema_graph::{Graph, PATH_PARTS_MAX},
    schema_keywords::CHECK_FORMATS,
};
use crate::{
    scale::{self, OR_RAISE},
    workflow::size::Age,
};

/// Maximum number of violations that are reported for a value.
const VIOLATIONS_MAX: usize = 20;
/// Maximum size of a compiled regular expression.
const PATTERN_BYTES_MAX: usize = 10 * 1024 * 1024;
/// Maximum size of all regular expressions of a new schema.
const PATTERNS_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The compiler follows references by recursion. A schema with more parts than this gets a stack of its own.
const FEW_PARTS: usize = 100;
/// Enough for the deepest schema in a build that is not optimised. Only the pages that are used take memory.
const STACK_BYTES: usize = PATH_PARTS_MAX * 64 * 1024;

/// A compiled JSON Schema (draft 2020-12 by default). References may only lead to other parts of
/// the same schema.
#[derive(Debug)]
pub struct Schema {
    validator: Validator,
    graph: Graph,
}

/// A part of a value that violates the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Path of the part in the form of expressions, such as `.regions[0]`. Empty for the whole
    /// value.
    pub path: String,
    /// What is wrong. Does not contain the value.
    pub message: String,
}

impl Schema {
    /// Compiles a schema.
    ///
    /// # Errors
    /// Returns why it is not a valid schema.
    pub fn compile(schema: &Value) -> Result<Self, String> {
        Self::compile_within(schema, Age::Stored, 1)
    }

    /// Like [`Self::compile`], with limits for a new schema. It is one of `sharing` that stay in memory together.
    pub(crate) fn compile_within(schema: &Value, age: Age, sharing: usize) -> Result<Self, String> {
        if !schema.is_object() && !schema.is_boolean() {
            return Err("a schema is a mapping".to_owned());
        }
        stop_point();
        let graph = Graph::of(schema);
        let extended = if age == Age::New { graph.extended(schema) } else { None };
        let measured = extended.as_ref().unwrap_or(&graph);
        let work = || validator_of(schema, measured, age, scale::limit(PATTERNS_BYTES_MAX) / sharing.max(1));
        let validator = if measured.parts.len() <= FEW_PARTS {
            work()
        } else {
            thread::scope(|scope| match thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work) {
                Ok(compiler) => compiler.join().unwrap_or_else(|cause| panic::resume_unwind(cause)),
                Err(error) => Err(format!("no thread could be started to compile it: {error}")),
            })
        };
        Ok(Self { validator: validator?, graph })
    }

    /// Returns the parts of `value` that violate the schema, up to a maximum number. A last entry then says that there are more.
    pub fn violations(&self, value: &Value) -> Vec<Violation> {
        self.violations_within(value, scale::limit).unwrap_or_else(|| {
            let max = scale::limit(ROUNDS_MAX);
            let message = format!("is nested too deep, or takes more than {max} rounds to check; simplify it or its schema, {OR_RAISE}");
            vec![Violation { path: String::new(), message }]
        })
    }

    /// The violations that a plan may depend on: the same with each `limits.scale`. A value that costs too much is left to the run.
    pub(crate) fn violations_for_plan(&self, value: &Value) -> Vec<Violation> {
        self.violations_within(value, std::convert::identity).unwrap_or_default()
    }

    /// `None` if the check costs too much.
    pub(super) fn violations_within(&self, value: &Value, scale: fn(usize) -> usize) -> Option<Vec<Violation>> {
        stop_point();
        can_decide(&self.graph, value, scale).then(|| self.list(value))
    }

    fn list(&self, value: &Value) -> Vec<Violation> {
        let of_whole = |message: String| Violation { path: String::new(), message };
        if self.validator.is_valid(value) {
            return Vec::new();
        }
        let violation = |error: ValidationError<'_>| Violation {
            path: dotted(error.instance_path().as_str()),
            message: error.masked_with("it").to_string(),
        };
        if !can_list(&self.graph, value) {
            let first = if self.graph.has_branches { None } else { self.validator.validate(value).err().map(violation) };
            return first
                .into_iter()
                .chain([of_whole("does not fit its schema, and is too large to list all mistakes".to_owned())])
                .collect();
        }
        let mut found = self.validator.iter_errors(value).map(violation);
        let mut violations: Vec<_> = found.by_ref().take(VIOLATIONS_MAX).collect();
        if violations.len() == VIOLATIONS_MAX && found.next().is_some() {
            violations.push(Violation { path: String::new(), message: format!("has more mistakes than these {VIOLATIONS_MAX}") });
        }
        violations
    }
}

/// `budget` is the size that all regular expressions of a new schema may have.
fn validator_of(schema: &Value, graph: &Graph, age: Age, budget: usize) -> Result<Validator, String> {
    let placed = |(index, why): (usize, String)| format!("{}{why}", at(&graph.pointer(schema, index)));
    let mut share = PATTERN_BYTES_MAX;
    if age == Age::New {
        graph.check_size().map_err(placed)?;
        share = share.min(budget / graph.patterns.len().max(1));
    }
    // If each regular expression fits into an equal share, none has to be measured.
    let mut built = build(schema, share);
    if share < PATTERN_BYTES_MAX && built.as_ref().is_err_and(|error| matches!(error.kind(), ValidationErrorKind::Format { .. })) {
        check_patterns(graph, budget).map_err(placed)?;
        built = build(schema, PATTERN_BYTES_MAX);
    }
    built.map_err(|error| format!("{}{}", at(error.instance_path().as_str()), error.masked_with("it")))
}

fn build(schema: &Value, pattern_bytes: usize) -> Result<Validator, Box<ValidationError<'static>>> {
    stop_point();
    let options = jsonschema::options();
    let options = if schema[CHECK_FORMATS] == true { options.should_validate_formats(true) } else { options };
    // Use a regex engine that needs only linear time.
    options.with_pattern_options(PatternOptions::regex().size_limit(pattern_bytes)).build(schema).map_err(Box::new)
}

/// The engine does not tell the size of a regular expression. So its limit is doubled until it fits.
fn check_patterns(graph: &Graph, budget: usize) -> Result<(), (usize, String)> {
    const REMEDY: &str = "write `maxLength` in place of a large count";
    let (mut total, mut largest) = (0_usize, (0_usize, 0_usize));
    for (pattern, index) in &graph.patterns {
        let alone = json!({"pattern": pattern});
        let mut limits = (0..=10_u32).rev().map(|halvings| PATTERN_BYTES_MAX >> halvings);
        let Some(bytes) = limits.find(|bytes| build(&alone, *bytes).is_ok()) else {
            return Err((
                *index,
                format!("the pattern is not valid, or needs more than {PATTERN_BYTES_MAX} bytes; in that case, {REMEDY}"),
            ));
        };
        total += bytes;
        largest = largest.max((bytes, *index));
        if total > budget {
            return Err((largest.1, format!("this pattern and the others need more than {budget} bytes together; {REMEDY}, {OR_RAISE}")));
        }
    }
    Ok(())
}

fn at(pointer: &str) -> String {
    if pointer.is_empty() { String::new() } else { format!("at `{}`: ", dotted(pointer).trim_start_matches('.')) }
}

/// Converts a JSON pointer such as `/regions/0/name` to `.regions[0].name`.
fn dotted(pointer: &str) -> String {
    let mut path = String::new();
    for part in pointer.split('/').skip(1) {
        let part = part.replace("~1", "/").replace("~0", "~");
        match part.parse::<usize>() {
            Ok(index) => path.push_str(&format!("[{index}]")),
            Err(_) => path.push_str(&format!(".{part}")),
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn violations_that_are_not_listed_are_announced() {
        let schema = Schema::compile(&json!({"items": {"type": "string"}})).unwrap();
        let last = |count| schema.violations(&json!(vec![1; count])).pop().unwrap();
        assert_eq!(last(20).path, "[19]");
        assert_eq!(last(21).message, "has more mistakes than these 20");
    }

    #[test]
    fn every_violation_has_its_path_and_no_value() {
        let schema = Schema::compile(&json!({
            "type": "object",
            "required": ["version"],
            "properties": {"regions": {"type": "array", "items": {"type": "string"}}, "n": {"minimum": 3}},
            "additionalProperties": false,
        }));
        let found = schema.unwrap().violations(&json!({"regions": ["a", 77], "n": 1, "vresion": "geheim"}));
        let paths: Vec<&str> = found.iter().map(|violation| violation.path.as_str()).collect();
        assert_eq!(found.len(), 4, "{found:?}");
        assert!(paths.contains(&".regions[1]") && paths.contains(&".n") && paths.contains(&""), "{found:?}");
        assert!(found.iter().all(|violation| !violation.message.contains("geheim") && !violation.message.contains("77")), "{found:?}");
    }

    #[test]
    fn patterns_of_different_sizes_count_together() {
        let with = |large: usize| {
            let pattern = |at: usize| if at < large { format!("^a.{{1,{}}}z$", 100 + at) } else { format!("^[a-z]+{at}$") };
            let all: Vec<_> = (0..40).map(|at| json!({"pattern": pattern(at)})).collect();
            Schema::compile_within(&json!({"allOf": all}), Age::New, 128).map(drop)
        };
        assert_eq!(with(1), Ok(()));
        let why = with(40).unwrap_err();
        assert!(why.starts_with("at `allOf[") && why.contains("together"), "{why}");
    }

    #[test]
    fn what_is_no_schema_is_refused() {
        assert!(Schema::compile(&json!({"type": "strnig"})).is_err());
        assert!(Schema::compile(&json!([1])).is_err());
        assert!(Schema::compile(&json!({"$ref": "https://example.org/schema"})).is_err());
        assert!(Schema::compile(&json!(true)).is_ok());
    }

    #[test]
    fn a_large_value_may_take_more_rounds() {
        let names: Vec<_> = (0..4_000).map(|number| format!("n{number}")).collect();
        let schema = Schema::compile(&json!({"items": {"enum": names}})).unwrap();
        assert_eq!(schema.violations(&json!(vec!["n0"; 100_000])), []);
    }
}
