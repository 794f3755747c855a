//! Built-in JSON Schemas for the outputs of some kinds, so that misspelt paths are found.

use std::sync::LazyLock;

use serde_json::{Value, json};

use super::task::{COMMAND_TASK, CONTAINER_TASK};
use crate::{INCOMPLETE_MEMBER, Kind};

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

/// True if it was a mistake to read this member of the output before format 4.
pub(super) fn came_with_format_4(kind: &Kind, member: &str) -> bool {
    matches!((kind, member), (Kind::Http(_), "body_encoding" | "hidden_headers") | (Kind::Gate(_), "warnings"))
}
