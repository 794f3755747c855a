//! Checks the names and the values of constants.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Problem;

/// Texts with these parts were meant as templates. Any other `${` may belong to a shell or another program.
const EXPRESSIONS: [&str; 5] = ["${constants.", "${input.", "${run.", "${secrets.", "${steps."];

pub(super) fn check(constants: &BTreeMap<String, Value>, problems: &mut Vec<Problem>) {
    for (name, value) in constants {
        let path = format!("spec.constants.{name}");
        if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            let message = format!("`{}` can't be the name of a constant", name.escape_debug());
            problems.push(Problem::error(&path, "invalid-name", message).with_hint("letters, digits and `_`, beginning with a letter"));
        }
        let text = value.to_string();
        if EXPRESSIONS.iter().any(|begin| text.contains(begin)) {
            let problem = Problem::error(path, "expression-not-allowed", "a constant is fixed: expressions are not evaluated here");
            problems.push(problem.with_hint("compute the value in a `set` step, or write the expression where the constant is used"));
        }
    }
}
