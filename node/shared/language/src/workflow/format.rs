//! Finds the format of stored data that a workflow needs.
//!
//! An older program would drop a field that it does not know, and execute another workflow than the one that was applied.
//! It could not plan a workflow that calls a function which it does not know.

use prost_reflect::{DynamicMessage, FieldDescriptor, ReflectMessage as _, Value as Wire};
use quorus_proto::v1::Workflow;

use crate::{language::schema, values::schema_keywords::CHECK_FORMATS, workflow::check::check};

/// The fields that the first format does not have, each with the format that brought it.
const SINCE: &[(&str, u32)] = &[
    ("quorus.v1.WorkflowSpec.constants", 4),
    ("quorus.v1.WorkflowSpec.defaults", 4),
    ("quorus.v1.Expect.times_usual", 4),
    ("quorus.v1.Step.read_only", 4),
    ("quorus.v1.TaskStep.slots", 4),
    ("quorus.v1.HttpStep.query", 4),
    ("quorus.v1.HttpStep.form", 4),
    ("quorus.v1.HttpStep.answer_encoding", 4),
    ("quorus.v1.HttpStep.keep_credentials", 4),
    ("quorus.v1.ForEachStep.item_name", 4),
    ("quorus.v1.WorkflowStep.max_depth", 4),
    ("quorus.v1.WorkflowSpec.templates", 5),
    ("quorus.v1.WorkflowSpec.on_step_failure", 5),
    ("quorus.v1.WorkflowSpec.search", 5),
    ("quorus.v1.Step.use", 5),
    ("quorus.v1.Step.from_parameters", 5),
    ("quorus.v1.TaskStep.children", 5),
    ("quorus.v1.Step.timeout_expression", 5),
    ("quorus.v1.HttpStep.auth", 5),
    ("quorus.v1.GroupStep.race", 5),
    ("quorus.v1.RepeatStep.initial", 5),
    ("quorus.v1.RepeatStep.next", 5),
    ("quorus.v1.Step.attempt_timeout_times_usual", 6),
    ("quorus.v1.AwsAuth.assume_role", 6),
    ("quorus.v1.ClientCredentials.private_key", 6),
    ("quorus.v1.ClientCredentials.certificate", 6),
    ("quorus.v1.ClientCredentials.key_id", 6),
    ("quorus.v1.ClientCredentials.assertion_audience", 6),
    ("quorus.v1.TaskStep.on_crash", 6),
    ("quorus.v1.TaskStep.cancel_grace", 6),
    ("quorus.v1.StepDefaults.on_crash", 6),
    ("quorus.v1.HttpStep.selectors", 6),
    ("quorus.v1.GateStep.selectors", 6),
    ("quorus.v1.EmitStep.selectors", 6),
    ("quorus.v1.WorkflowSpec.sequential", 6),
    ("quorus.v1.TemplateSpec.sequential", 6),
    ("quorus.v1.GroupStep.sequential", 6),
    ("quorus.v1.Step.errors", 6),
    ("quorus.v1.StepDefaults.errors", 6),
    ("quorus.v1.StepDefaults.container", 6),
    ("quorus.v1.Compensation.errors", 6),
    ("quorus.v1.Compensation.use", 6),
    ("quorus.v1.Compensation.group", 6),
    ("quorus.v1.ApprovalStep.input_schema", 6),
];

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
        Self { format: quorus_engine::format_of_extension(function), feature: format!("the function `{function}`") }
    }
}

/// The newest format that brought something which the workflow uses. `None` if the first format has everything.
pub fn needed_format(workflow: &Workflow) -> Option<NeededFormat> {
    let mut message = DynamicMessage::new(schema::workflow());
    message.transcode_from(workflow).ok()?;
    let plan = check(workflow).0;
    let extension = plan.as_ref().and_then(|plan| plan.extension).map(NeededFormat::of_extension);
    let since = |format, feature: Option<String>| feature.map(|feature| NeededFormat { format, feature });
    let in_expression = plan.and_then(|plan| {
        let is_routed = plan.steps.iter().filter_map(|step| step.kind.task()).any(|task| task.is_routed());
        let route = is_routed.then(|| "an expression in a queue or a selector".to_owned());
        let has_interpreter = plan.steps.iter().filter_map(|step| step.kind.task()).any(|task| task.has_interpreter());
        let route = route.or(has_interpreter.then(|| "the `interpreter` of a command".to_owned()));
        since(6, route.or(plan.since_format_6)).or(since(5, plan.since_format_5)).or(since(4, plan.since_format_4))
    });
    in_message(&message).max(extension).max(in_expression)
}

fn in_message(message: &DynamicMessage) -> Option<NeededFormat> {
    if message.descriptor().full_name() == schema::JSON_VALUE {
        let json = message.get_field_by_name("json")?;
        let value: serde_json::Value = serde_json::from_str(json.as_str().filter(|json| json.contains(CHECK_FORMATS))?).ok()?;
        return (value[CHECK_FORMATS] == true).then(|| NeededFormat { format: 6, feature: format!("the keyword `{CHECK_FORMATS}`") });
    }
    let needs = message.fields().flat_map(|(field, value)| {
        let of_field = since(&field).map(|format| NeededFormat { format, feature: format!("the field `{}`", field.name()) });
        let reads_json = field.full_name() == "quorus.v1.HttpStep.answer_encoding" && value.as_str() == Some("json");
        [of_field, reads_json.then(|| NeededFormat { format: 6, feature: "`answer_encoding: json`".to_owned() }), in_value(value)]
    });
    needs.flatten().max()
}

fn since(field: &FieldDescriptor) -> Option<u32> {
    SINCE.iter().find(|(name, _)| *name == field.full_name()).map(|(_, format)| *format)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_comments_of_fields_name_the_same_formats() {
        let fields: Vec<_> = schema::workflow().parent_file().messages().flat_map(|message| message.fields().collect::<Vec<_>>()).collect();
        for field in &fields {
            let said = crate::language::comments::of_field(field).rsplit_once("Since format ").map(|(_, rest)| rest.to_owned());
            assert_eq!(said, since(field).map(|format| format!("{format}.")), "{}", field.full_name());
        }
        assert_eq!(fields.iter().filter_map(since).count(), SINCE.len());
    }
}
