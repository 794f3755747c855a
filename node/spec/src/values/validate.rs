//! Checks values against the JSON Schemas of a definition: inputs of runs and payloads of signals.

use jsonschema::{PatternOptions, Validator};
use serde_json::Value;

/// Maximum number of violations that are reported for a value.
const VIOLATIONS_MAX: usize = 20;

/// A compiled JSON Schema (draft 2020-12 by default). References may only lead to other parts of
/// the same schema.
#[derive(Debug)]
pub struct Schema(Validator);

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
        if !schema.is_object() && !schema.is_boolean() {
            return Err("a schema is a mapping".to_owned());
        }
        // Use a regex engine that needs only linear time.
        let options = jsonschema::options().with_pattern_options(PatternOptions::regex());
        options.build(schema).map(Self).map_err(|error| format!("{}{}", at(error.instance_path().as_str()), error.masked_with("it")))
    }

    /// Returns the parts of `value` that violate the schema, up to a maximum number. A last entry then says that there are more.
    pub fn violations(&self, value: &Value) -> Vec<Violation> {
        let mut found = self
            .0
            .iter_errors(value)
            .map(|error| Violation { path: dotted(error.instance_path().as_str()), message: error.masked_with("it").to_string() });
        let mut violations: Vec<_> = found.by_ref().take(VIOLATIONS_MAX).collect();
        if violations.len() == VIOLATIONS_MAX && found.next().is_some() {
            violations.push(Violation { path: String::new(), message: format!("has more mistakes than these {VIOLATIONS_MAX}") });
        }
        violations
    }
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
    fn what_is_no_schema_is_refused() {
        assert!(Schema::compile(&json!({"type": "strnig"})).is_err());
        assert!(Schema::compile(&json!([1])).is_err());
        assert!(Schema::compile(&json!({"$ref": "https://example.org/schema"})).is_err());
        assert!(Schema::compile(&json!(true)).is_ok());
    }
}
