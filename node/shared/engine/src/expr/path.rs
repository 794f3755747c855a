//! Paths into documents. They are fixed when the expression is compiled.

use std::fmt::{self, Write};

use serde_json::Value;

use super::encrypted::{holds_encrypted, is_encrypted};

/// The document in which a path starts. Steps are given by their index in the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Root {
    /// The input of the run.
    Input,
    /// The parameters of the template that the group with this index uses. Its steps read them as `input`.
    Parameters(usize),
    /// The value that the `repeat` with this index has carried into the current iteration.
    Carried(usize),
    /// The value that the `repeat` with this index carries out of the current iteration, which has ended.
    CarriedOut(usize),
    /// A constant of the workflow. The expression has its value, so no scope is asked for it.
    Constant,
    /// The output of a step. Null unless the step succeeded.
    Output(usize),
    /// The status of a step, as a text.
    Status(usize),
    /// The failure of a step as `{type, message}`. Null unless the step failed.
    Error(usize),
    /// The same with `details`. Only a path that names them reads it, so a failure that is passed on as a whole has none.
    DetailedError(usize),
    /// The unchanging data of the run, such as its id and labels.
    Run,
    /// The status with which the run is about to end, as a text. Only in `finally` and
    /// `on_attention`.
    RunStatus,
    /// The failure of the run as `{type, message}`, or null. Only in `finally` and `on_attention`.
    RunError,
    /// The time of the decision.
    Now,
    /// The current item of the `for_each` with this index in the plan.
    Item(usize),
    /// The number of the current item or iteration, from 0, of the container with this index in the
    /// plan.
    Index(usize),
    /// The signal that is being matched: `{id, name, payload}`. Only in `match`.
    Signal,
    /// `self`. In a compensation this is the step that is undone: `{with, output, checkpoint,
    /// state, item}`, where `state` is the step's status as a text. In the `output` of a `workflow`
    /// step it is `{output}` of the child run.
    This,
    /// A document that the caller provides, see [`super::Formula`].
    Named(usize),
}

/// One part of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Segment {
    /// The key of an object's member.
    Key(String),
    /// The index of an array's element.
    Index(usize),
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) if is_identifier(key) => write!(f, ".{key}"),
            Self::Key(key) => write!(f, "[{key:?}]"),
            Self::Index(index) => write!(f, "[{index}]"),
        }
    }
}

/// A path, with the text that stands for its root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    /// The document in which the path starts.
    pub(crate) root: Root,
    /// The keys and indices from there.
    pub(crate) segments: Vec<Segment>,
    /// The text that stands for the root, such as `input` or `steps.a.output`.
    pub(crate) root_text: String,
}

impl Path {
    /// The value at the end of the path, if it exists.
    pub(crate) fn find<'v>(&self, document: &'v Value) -> Option<&'v Value> {
        self.segments.iter().try_fold(document, |value, segment| member(value, segment))
    }

    /// True if an expression would look into an encrypted value. `presence` says that it only checks
    /// whether the path exists.
    pub(crate) fn meets_encrypted(&self, document: &Value, presence: bool) -> bool {
        let mut value = document;
        for segment in &self.segments {
            match member(value, segment) {
                Some(next) => value = next,
                None => return is_encrypted(value),
            }
        }
        !presence && holds_encrypted(value)
    }

    /// Explains why [`Path::find`] found nothing: names the last part of the path that exists.
    pub(crate) fn explain(&self, document: &Value) -> String {
        let mut text = self.root_text.clone();
        let mut value = document;
        for segment in &self.segments {
            let Some(next) = member(value, segment) else {
                let is = match value {
                    _ if is_encrypted(value) => "is encrypted, and can only be passed on as a whole",
                    Value::Null => "is null",
                    Value::Object(members)
                        if matches!(segment, Segment::Key(key) if key == "items")
                            && ["total", "succeeded", "failed"].iter().all(|count| members.contains_key(*count)) =>
                    {
                        "has `items` only if the loop has `collect`, and all results fit into 2 MiB. \
                         Collect less of each item; `quorus runs items` shows the results"
                    }
                    Value::Object(_) => "has no such member",
                    Value::Array(_) => "has no such element",
                    Value::Bool(_) | Value::Number(_) | Value::String(_) => "is not an object",
                };
                return format!("`{self}` does not exist: `{text}` {is}");
            };
            let _ = write!(text, "{segment}");
            value = next;
        }
        format!("`{self}` does not exist")
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.root_text)?;
        self.segments.iter().try_for_each(|segment| segment.fmt(f))
    }
}

fn member<'v>(value: &'v Value, segment: &Segment) -> Option<&'v Value> {
    match (value, segment) {
        (Value::Object(members), Segment::Key(key)) => members.get(key),
        (Value::Array(elements), Segment::Index(index)) => elements.get(*index),
        _ => None,
    }
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && !text.starts_with(|c: char| c.is_ascii_digit()) && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}
