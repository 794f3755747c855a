//! Checks the fields that every definition starts with: `api_version`, `kind` and the name.

use quorus_proto::v1::Workflow;

use crate::workflow::engine::Problem;

/// The only supported value of `api_version`.
pub const API_VERSION: &str = "quorus/v1";
/// The `kind` of a workflow.
pub const KIND: &str = "Workflow";

pub(crate) fn check(workflow: &Workflow) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (path, value, expected) in [("api_version", &workflow.api_version, API_VERSION), ("kind", &workflow.kind, KIND)] {
        if value.is_empty() {
            problems.push(missing(path, &format!("add `{path}: {expected}`")));
        } else if value != expected {
            let message = format!("`{path}` is `{value}`, which this version of Quorus does not know");
            problems.push(Problem::error(path, "wrong-value", message).with_hint(format!("write `{path}: {expected}`")));
        }
    }
    match &workflow.metadata {
        None => problems.push(missing("metadata", "add `metadata: {name: ...}`")),
        Some(metadata) if metadata.name.is_empty() => {
            problems.push(missing("metadata.name", "give it one, in lower-case letters, digits and dashes"));
        }
        // The planner checks whether the name is valid.
        Some(_) => {}
    }
    if workflow.spec.is_none() {
        problems.push(missing("spec", "add `spec: {steps: [...]}`"));
    }
    problems
}

fn missing(path: &str, hint: &str) -> Problem {
    Problem::error(path, "missing-field", format!("`{path}` is missing")).with_hint(hint)
}
