//! Provides names and types of fields from the protobuf descriptors, which are read at run time.
//!
//! So a new field or message needs no code here. Only types that people write in a shorter form
//! than in proto JSON are named below.

use std::sync::LazyLock;

use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use crate::render::POOL;

const PACKAGE: &str = "quorus.v1";
/// Full names of the types that are written in a special form.
pub(crate) const DURATION: &str = "google.protobuf.Duration";
pub(crate) const TEMPLATE: &str = "quorus.v1.Template";
pub(crate) const JSON_VALUE: &str = "quorus.v1.JsonValue";
pub(crate) const ERROR_MATCH: &str = "quorus.v1.ErrorMatch";

/// Messages that can be written as a single text, and the field that gets this text.
const SHORTHANDS: [(&str, &str); 2] = [("quorus.v1.Need", "step"), ("quorus.v1.UseStep", "name")];
/// Text fields that often contain numbers, which then need no quotes.
const NUMERIC_TEXTS: [&str; 2] = ["quorus.v1.HttpStep.expect", "quorus.v1.WorkflowStep.version"];
/// Suffix of integer fields that can be written as sizes.
const SIZE_SUFFIX: &str = "_bytes";
/// Suffix of text fields that belong to a duration. With a field `x_expression` beside it, the
/// duration `x` can be written as `${...}`.
const EXPRESSION_SUFFIX: &str = "_expression";
/// The full name of a step.
pub(crate) const STEP: &str = "quorus.v1.Step";
/// The field of a step that names the parameters of fields which take no text.
pub(crate) const FROM_PARAMETERS: &str = "from_parameters";

static WORKFLOW: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    #[expect(clippy::expect_used, reason = "the descriptors are compiled in, and every test of this crate reads them")]
    POOL.get_message_by_name("quorus.v1.Workflow").expect("quorus-proto has a workflow")
});

/// The descriptor of `quorus.v1.Workflow`.
pub(crate) fn workflow() -> MessageDescriptor {
    WORKFLOW.clone()
}

/// Finds a message by its full name.
pub(crate) fn by_full_name(name: &str) -> Option<MessageDescriptor> {
    POOL.get_message_by_name(name)
}

/// The field that gets the text if the message is written as a single text. `None` if it can't be.
pub(crate) fn shorthand(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let (_, field) = SHORTHANDS.iter().find(|(name, _)| *name == message.full_name())?;
    message.get_field_by_name(field)
}

/// True for a text field whose value can be written as a number.
pub(crate) fn is_numeric_text(field: &FieldDescriptor) -> bool {
    NUMERIC_TEXTS.contains(&field.full_name())
}

/// True for the fields whose JSON values are not schemas.
pub(crate) fn has_constants(field: &FieldDescriptor) -> bool {
    matches!(field.full_name(), "quorus.v1.WorkflowSpec.constants" | "quorus.v1.Poll.input" | "quorus.v1.Poll.first_cursor")
}

/// True for an integer field that can be written as a size, such as `1MiB`.
pub(crate) fn is_size(field: &FieldDescriptor) -> bool {
    field.name().ends_with(SIZE_SUFFIX) && matches!(field.kind(), Kind::Uint64 | Kind::Uint32 | Kind::Int64)
}

/// The `.proto` files that define what people write.
pub(crate) fn files() -> Vec<FileDescriptor> {
    POOL.files().filter(|file| file.package_name() == PACKAGE).collect()
}

/// The messages that can be documents: those with a version, a kind, metadata and a spec. The
/// workflow comes first.
pub(crate) fn resources() -> Vec<MessageDescriptor> {
    let is_resource = |message: &MessageDescriptor| {
        ["api_version", "kind", "metadata", "spec"].iter().all(|field| message.get_field_by_name(field).is_some())
    };
    let mut resources: Vec<MessageDescriptor> =
        files().iter().flat_map(|file| file.messages().collect::<Vec<_>>()).filter(is_resource).collect();
    resources.sort_by_key(|message| (message.name() != "Workflow", kind_name(message.name()).to_owned()));
    resources
}

/// The `kind` that people write for a message. It is the name of the message, unless a value type has taken that name.
pub fn kind_name(message: &str) -> &str {
    if message == "StepTemplate" { crate::TEMPLATE_KIND } else { message }
}

/// The message of a `kind`.
pub(crate) fn of_kind(kind: &str) -> Option<MessageDescriptor> {
    resources().into_iter().find(|resource| kind_name(resource.name()) == kind)
}

/// Finds a message by its name in the package of definitions.
pub(crate) fn message(name: &str) -> Option<MessageDescriptor> {
    POOL.get_message_by_name(&format!("{PACKAGE}.{name}"))
}

/// True for a field that may stand without a value. It only informs people, so a forgotten value changes no run.
pub(crate) fn may_be_empty(field: &FieldDescriptor) -> bool {
    field.name() == "description"
}

/// The field that gets the expression if the duration `field` is written as `${...}`.
pub(crate) fn expression_twin(field: &FieldDescriptor) -> Option<FieldDescriptor> {
    let kind = field.kind();
    (kind.as_message()?.full_name() == DURATION).then_some(())?;
    field.parent_message().get_field_by_name(&format!("{}{EXPRESSION_SUFFIX}", field.name()))
}

/// The duration that belongs to the expression field `field`.
pub(crate) fn duration_twin(field: &FieldDescriptor) -> Option<FieldDescriptor> {
    let duration = field.parent_message().get_field_by_name(field.name().strip_suffix(EXPRESSION_SUFFIX)?)?;
    expression_twin(&duration).is_some().then_some(duration)
}

/// The descriptor of a step.
pub(crate) fn step() -> MessageDescriptor {
    prost_reflect::ReflectMessage::descriptor(&crate::render::dynamic(&quorus_proto::v1::Step::default()))
}

/// True for a field that takes no text, and in a template also takes `${input.NAME}`.
pub(crate) fn takes_parameter(field: &FieldDescriptor) -> bool {
    match field.kind() {
        Kind::String | Kind::Bytes => false,
        Kind::Message(message) => matches!(message.full_name(), DURATION | ERROR_MATCH) && expression_twin(field).is_none(),
        _ => true,
    }
}

/// The fields on a path in a step, such as `retry.max_attempts`. `None` unless the last one [takes a parameter](takes_parameter).
pub(crate) fn fields_to_parameter(path: &str) -> Option<Vec<FieldDescriptor>> {
    let mut fields: Vec<FieldDescriptor> = Vec::new();
    for name in path.split('.') {
        let parent = match fields.last() {
            Some(outer) if outer.is_list() || outer.is_map() || takes_parameter(outer) => return None,
            Some(outer) => outer.kind().as_message()?.clone(),
            None => step(),
        };
        fields.push(parent.get_field_by_name(name)?);
    }
    takes_parameter(fields.last()?).then_some(fields)
}

/// The names of all fields that people write, in the order of the `.proto` file.
pub(crate) fn field_names(message: &MessageDescriptor) -> Vec<String> {
    let mut fields: Vec<FieldDescriptor> =
        message.fields().filter(|field| duration_twin(field).is_none() && field.name() != FROM_PARAMETERS).collect();
    fields.sort_by_key(FieldDescriptor::number);
    fields.iter().map(|field| field.name().to_owned()).collect()
}

/// The short name of an enum value: `JITTER_FULL` of `Jitter` is `full`. `None` for the value that
/// means "not set".
pub(crate) fn short_name(of: &EnumDescriptor, name: &str) -> Option<String> {
    let mut prefix = String::new();
    for c in of.name().chars() {
        if c.is_uppercase() && !prefix.is_empty() {
            prefix.push('_');
        }
        prefix.extend(c.to_uppercase());
    }
    let short = name.strip_prefix(&format!("{prefix}_")).unwrap_or(name);
    (short != "UNSPECIFIED").then(|| short.to_lowercase())
}

/// The candidate that was probably meant, if one is similar enough.
pub(crate) fn suggestion<'a>(given: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    closest(&snake_case(given), candidates)
}

/// Like [`suggestion`], for names that keep their spelling.
pub(crate) fn closest<'a>(given: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = (given.rsplit('/').next().unwrap_or(given).chars().count() / 3).max(1);
    candidates
        .into_iter()
        .filter(|candidate| given.len().max(candidate.len()) <= quorus_engine::COMPARED_BYTES_MAX)
        .map(|candidate| (strsim::osa_distance(given, candidate), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// Converts a name to snake case: `maxAttempts`, `max-attempts`, `Max_Attempts` and `MAX_ATTEMPTS`
/// all become `max_attempts`.
pub fn snake_case(text: &str) -> String {
    let mut snake = String::new();
    let mut after_lower = false;
    for c in text.chars() {
        match c {
            '-' | ' ' => snake.push('_'),
            c if c.is_uppercase() => {
                if after_lower {
                    snake.push('_');
                }
                snake.extend(c.to_lowercase());
            }
            c => snake.push(c),
        }
        after_lower = c.is_lowercase() || c.is_ascii_digit();
    }
    snake
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_probably_meant_is_found() {
        let names = ["max_attempts", "max_interval", "needs", "id", "if"];
        assert_eq!(suggestion("maxAttempts", names), Some("max_attempts"));
        assert_eq!(suggestion("max-interval", names), Some("max_interval"));
        assert_eq!(suggestion("need", names), Some("needs"));
        assert_eq!(suggestion("MAX_ATTEMPTS", names), Some("max_attempts"));
        assert_eq!(suggestion("ID", names), Some("id"));
        assert_eq!(suggestion("colour", names), None);
    }

    #[test]
    fn field_names_are_what_people_write() {
        let step = POOL.get_message_by_name("quorus.v1.Step").unwrap();
        let names = field_names(&step);
        assert_eq!(names[..3], ["id", "needs", "if"]);
        assert!(names.contains(&"set".to_owned()));
        let wait = POOL.get_message_by_name("quorus.v1.WaitStep").unwrap();
        assert_eq!(field_names(&wait), ["for", "until"]);
    }

    #[test]
    fn enum_values_have_short_names() {
        let jitter = POOL.get_enum_by_name("quorus.v1.Jitter").unwrap();
        assert_eq!(short_name(&jitter, "JITTER_NONE").as_deref(), Some("none"));
        assert_eq!(short_name(&jitter, "JITTER_UNSPECIFIED"), None);
    }
}
