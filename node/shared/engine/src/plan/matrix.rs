//! Which kinds of steps allow which fields. The reference documentation prints this table.

use crate::Kind;

/// The names of all kinds of steps in definitions.
pub const KINDS: [&str; 14] =
    ["task", "http", "wait", "signal", "approval", "gate", "group", "for_each", "repeat", "workflow", "set", "emit", "fail", "use"];

pub(super) const EXECUTED: &[&str] = &["task", "http", "gate", "emit"];
const RETRIED: &[&str] = &["task", "http", "gate", "emit", "group", "for_each", "repeat", "workflow", "use"];
const UNDONE: &[&str] = &["task", "http", "emit", "group", "for_each", "repeat", "workflow", "use"];
const TIMED: &[&str] = &["task", "http", "wait", "signal", "approval", "gate", "group", "for_each", "repeat", "workflow", "emit", "use"];

/// The fields that only some kinds allow, each with these kinds. All kinds allow the other fields:
/// `id`, `needs`, `if`, `run_on`, `continue_on_error`, `description` and `labels`.
pub const FIELDS: [(&str, &[&str]); 13] = [
    ("with", &["task", "workflow", "use"]),
    ("retry", RETRIED),
    ("errors", &["task", "http", "emit"]),
    ("timeout", TIMED),
    ("attempt_timeout", EXECUTED),
    ("attempt_timeout_times_usual", &["task", "http", "emit"]),
    ("schedule_timeout", EXECUTED),
    ("heartbeat_timeout", &["task"]),
    ("compensate", UNDONE),
    ("point_of_no_return", &["task", "http", "emit"]),
    ("read_only", &["task", "http"]),
    ("limits", EXECUTED),
    ("output_schema", &["task", "http", "signal", "workflow"]),
];

/// The name of a kind in definitions.
pub(super) fn kind_name(kind: &Kind) -> &'static str {
    match kind {
        Kind::Task(_) => "task",
        Kind::Wait(_) => "wait",
        Kind::Set(_) => "set",
        Kind::Http(_) => "http",
        Kind::Signal(_) => "signal",
        Kind::Approval(_) => "approval",
        Kind::Gate(_) => "gate",
        Kind::Group(group) if group.used.is_some() => "use",
        Kind::Group(_) => "group",
        Kind::ForEach(_) => "for_each",
        Kind::Repeat(_) => "repeat",
        Kind::Workflow(_) => "workflow",
        Kind::Emit(_) => "emit",
        Kind::Fail(_) => "fail",
    }
}
