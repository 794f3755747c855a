//! Finds the format of stored data that a workflow needs.
//!
//! An older program would drop a field that it does not know, and execute another workflow than the one that was applied.
//! It could not plan a workflow that calls a function which it does not know.

use prost_reflect::{DynamicMessage, Value as Wire};
use quorus_proto::v1::Workflow;

use crate::{
    language::{comments, schema},
    workflow::check::check,
};

/// The format that a workflow needs, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededFormat {
    /// The number of the format.
    pub format: u32,
    /// What came with this format, such as "the field `constants`".
    pub feature: String,
}

impl NeededFormat {
    /// The format that a definition needs if it calls this extension of CEL.
    pub fn of_extension(function: &str) -> Self {
        Self { format: 4, feature: format!("the function `{function}`") }
    }
}

/// The newest format that brought something which the workflow uses. `None` if the first format has everything.
pub fn needed_format(workflow: &Workflow) -> Option<NeededFormat> {
    let mut message = DynamicMessage::new(schema::workflow());
    message.transcode_from(workflow).ok()?;
    let plan = check(workflow).0;
    let extension = plan.as_ref().and_then(|plan| plan.extension).map(NeededFormat::of_extension);
    let in_expression = plan.and_then(|plan| plan.since_format_4.clone()).map(|feature| NeededFormat { format: 4, feature });
    in_message(&message).max(extension).max(in_expression)
}

fn in_message(message: &DynamicMessage) -> Option<NeededFormat> {
    let needs = message.fields().flat_map(|(field, value)| {
        let since = comments::of_field(&field).rsplit_once("Since format ").and_then(|(_, rest)| rest.strip_suffix('.')?.parse().ok());
        [since.map(|format| NeededFormat { format, feature: format!("the field `{}`", field.name()) }), in_value(value)]
    });
    needs.flatten().max()
}

fn in_value(value: &Wire) -> Option<NeededFormat> {
    if let Some(values) = value.as_list() {
        return values.iter().filter_map(in_value).max();
    }
    if let Some(entries) = value.as_map() {
        return entries.values().filter_map(in_value).max();
    }
    value.as_message().and_then(in_message)
}
