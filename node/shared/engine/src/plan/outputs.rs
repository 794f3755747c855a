//! Built-in JSON Schemas for the outputs of some kinds, so that misspelt paths are found.

use std::sync::LazyLock;

use serde_json::{Value, json};

use super::task::{COMMAND_TASK, CONTAINER_TASK};
use crate::{INCOMPLETE_MEMBER, Kind, StepDefinition};

static HTTP: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "type": "object",
        "properties": {
            "status": {"type": "integer"},
            "headers": {"type": "object", "additionalProperties": {"type": "string"}},
            "body": true,
            "body_encoding": {"type": "string"},
            "hidden_headers": {"type": "array"},
        },
        "additionalProperties": false,
    })
});
static GATE: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "type": "object",
        "properties": {"values": {"type": "object", "additionalProperties": {"type": "number"}}, "warnings": {"type": "array"}},
        "additionalProperties": false,
    })
});
static FOR_EACH: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "type": "object",
        "properties": {"total": {"type": "integer"}, "succeeded": {"type": "integer"}, "failed": {"type": "integer"}, "items": {"type": "array"}},
        "additionalProperties": false,
    })
});
/// It has no types and allows other members, so it causes only warnings. Stored definitions must still plan, and a program
/// may serve the type `exec` with a function of its own.
static COMMAND: LazyLock<Value> = LazyLock::new(|| {
    let of_streams = ["", "_truncated", "_bytes", "_not_utf8"].into_iter().flat_map(|end| [format!("stdout{end}"), format!("stderr{end}")]);
    let members = ["exit_code", "signal", "json", "duration_ms", "files", "results", "log", INCOMPLETE_MEMBER]
        .map(str::to_owned)
        .into_iter()
        .chain(of_streams);
    json!({"properties": members.map(|name| (name, true)).collect::<Value>()})
});

/// JSON Schema of the output of this kind, if it is known.
pub(super) fn schema(kind: &Kind) -> Option<&'static Value> {
    match kind {
        Kind::Http(_) => Some(&HTTP),
        Kind::Gate(_) => Some(&GATE),
        Kind::ForEach(_) => Some(&FOR_EACH),
        Kind::Task(task) if task.task_type == COMMAND_TASK || task.task_type == CONTAINER_TASK => Some(&COMMAND),
        Kind::Task(_)
        | Kind::Wait(_)
        | Kind::Set(_)
        | Kind::Signal(_)
        | Kind::Approval(_)
        | Kind::Group(_)
        | Kind::Repeat(_)
        | Kind::Workflow(_)
        | Kind::Emit(_)
        | Kind::Fail(_) => None,
    }
}

/// JSON Schema of an output whose members follow from what the step says. It causes only warnings, for the reasons of [`COMMAND`].
pub(super) fn written(step: &StepDefinition) -> Option<Value> {
    let named = |names: &[&str]| json!({"properties": names.iter().map(|name| (*name, true)).collect::<Value>()});
    match step.kind.as_ref()? {
        Kind::Approval(_) => Some(named(&["approved_by", "values"])),
        Kind::Wait(_) => Some(named(&[])),
        Kind::Set(value) => Some(shape(value)),
        Kind::Group(group) => {
            Some(group.output.as_ref().map_or_else(|| named(if group.race { &["winner", "output"] } else { &[] }), shape))
        }
        Kind::Repeat(repeat) => Some(repeat.output.as_ref().map_or_else(|| named(&["iterations", "carried"]), shape)),
        Kind::Workflow(child) => child.output.as_ref().map(shape),
        Kind::Task(task) if task.task_type == COMMAND_TASK || task.task_type == CONTAINER_TASK => {
            let (with, mut schema) = (step.with.as_ref().filter(|with| with.is_object())?, COMMAND.clone());
            let results = match &with["results"] {
                Value::Object(results) => Some(results.keys().map(String::as_str).collect()),
                other => other.is_null().then(Vec::new),
            };
            let files = match &with["files"]["out"] {
                Value::Array(names) => {
                    names.iter().map(|name| name.as_str().filter(|name| !name.contains("${") && !name.contains(['*', '?']))).collect()
                }
                other => (other.is_null() && !with["files"].is_string()).then(Vec::new),
            };
            for (member, names) in [("results", results), ("files", files)] {
                schema["properties"][member] = names.map_or(Value::Bool(true), |names| named(&names));
            }
            Some(schema)
        }
        _ => None,
    }
}

/// The schema of what a template renders, as far as its mappings are written out.
fn shape(template: &Value) -> Value {
    let Value::Object(members) = template else { return Value::Bool(true) };
    json!({"properties": members.iter().map(|(name, member)| (name.as_str(), shape(member))).collect::<Value>()})
}
