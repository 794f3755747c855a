//! Refuses zero in fields that have another default.
//!
//! In the message, zero means that such a field is not set. A written zero would silently become
//! the default, which nobody intends.

use prost_reflect::{FieldDescriptor, Value as Wire};

use super::Walk;
use crate::{diagnostics::finding::Finding, document::node::Node, language::comments};

impl Walk {
    /// Reports a zero that would have no effect. It is valid in a field without a default, or with
    /// zero as its default.
    pub(super) fn is_ignored_zero(&mut self, field: &FieldDescriptor, value: &Wire, node: &Node, path: &str) -> bool {
        let is_zero = match value {
            Wire::I32(value) => *value == 0,
            Wire::U32(value) => *value == 0,
            Wire::I64(value) => *value == 0,
            Wire::U64(value) => *value == 0,
            Wire::F64(value) => *value == 0.0,
            _ => false,
        };
        if !is_zero || field.supports_presence() || !has_another_default(field) {
            return false;
        }
        let message = format!("`{}` can't be zero", field.name());
        self.findings.push(Finding::error("zero", path, node.span, message).hint(hint(field)));
        true
    }
}

/// True if the comment of the field names a default other than zero.
fn has_another_default(field: &FieldDescriptor) -> bool {
    let comment = comments::of_field(field);
    comment.contains("Default") && !comment.contains("Default: 0")
}

fn hint(field: &FieldDescriptor) -> String {
    if field.name() == "max_attempts" {
        return "1 (no retry) to 1000; the default is 3".to_owned();
    }
    let default = comments::of_field(field).split_once("Default: ").map(|(_, rest)| rest.split(". ").next().unwrap_or(rest));
    match default {
        Some(default) => format!("at least 1; the default is {}", default.trim_end_matches('.')),
        None => "leave it out for the default".to_owned(),
    }
}
