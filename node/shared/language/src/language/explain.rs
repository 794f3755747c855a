//! [`explain`]: describes a part of a definition, for `quorus explain step.retry`.

use prost_reflect::{EnumDescriptor, EnumValueDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use crate::language::{comments, schema};

const COMMAND: &str = "exec";

/// The description of a part of a definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The path that was explained.
    pub path: String,
    /// Which values are allowed, in words such as "a duration such as 30s".
    pub takes: String,
    /// The documentation of the part. Paragraphs are separated by an empty line.
    pub text: String,
    /// For a field of a step, the kinds of steps that allow it. Empty if all do, or for any other
    /// part.
    pub kinds: Vec<&'static str>,
    /// The fields of the part, or the allowed values of an enum.
    pub members: Vec<Member>,
}

/// A field, or a value of an enum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Name of the field or value.
    pub name: String,
    /// Which values the field allows. Empty for a value.
    pub takes: String,
    /// The documentation of the field or value.
    pub text: String,
}

/// The error for a path to a part that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{within}` has no `{name}`")]
pub struct ExplainError {
    /// The last part of the path that exists.
    pub within: String,
    /// The name that does not exist in that part.
    pub name: String,
    /// The name that was probably meant.
    pub suggestion: Option<String>,
    /// All names that exist in that part.
    pub names: Vec<String>,
}

/// Explains a part of a definition, such as `step`, `step.retry.max_attempts`, `spec.concurrency`
/// or `limit.spec.rate`.
///
/// A path starts with a kind of resource in lower case, or with `spec`, `metadata` or `step` of a
/// workflow. `step.` and `spec.` may be left out. Lists and maps are skipped: `spec.steps.retry` is the same as `step.retry`.
/// `exec` is the `with` of a command.
///
/// # Errors
/// Fails if there is no such part.
pub fn explain(path: &str) -> Result<Explanation, ExplainError> {
    let mut names = path.split('.').filter(|name| !name.is_empty()).map(|name| name.split('[').next().unwrap_or(name));
    let first = names.next().unwrap_or("workflow");
    let roots = roots();
    let Some((_, root)) = roots.iter().find(|(name, _)| name == first) else {
        let around =
            roots.iter().rev().find(|(name, root)| matches!(name.as_str(), "step" | "spec") && written_field(root, first).is_some());
        if let Some((around, _)) = around {
            return explain(&format!("{around}.{path}"));
        }
        let names = roots.into_iter().map(|(name, _)| name).chain([COMMAND.to_owned()]);
        return of_command(path).ok_or_else(|| unknown("definition", first, names.collect()));
    };
    let mut at = first.to_owned();
    let mut message = Some(root.clone());
    let mut field: Option<FieldDescriptor> = None;
    for name in names {
        let Some(next) = message.as_ref().and_then(|message| written_field(message, name)) else {
            return Err(unknown(&at, name, message.as_ref().map(schema::field_names).unwrap_or_default()));
        };
        at = format!("{at}.{name}");
        message = value_kind(&next).as_message().filter(|message| !is_leaf(message)).cloned();
        field = Some(next);
    }
    Ok(match field {
        Some(field) => of_field(at, &field),
        None => Explanation {
            path: at,
            takes: "a mapping".to_owned(),
            text: comments::of_message(root).to_owned(),
            kinds: Vec::new(),
            members: fields(root),
        },
    })
}

/// Explains the `with` of a command, or one of its members.
fn of_command(path: &str) -> Option<Explanation> {
    let member = |(name, takes, text): (&str, &str, &str)| Member { name: name.to_owned(), takes: takes.to_owned(), text: text.to_owned() };
    let mut members = quorus_engine::COMMAND_MEMBERS.into_iter().map(member);
    if path == COMMAND {
        let text = "The `with` of a step that has `task: {type: exec}`. Its output has `exit_code`, `stdout` and `stderr`, and `json` if stdout is JSON.";
        let (path, takes, text) = (path.to_owned(), "a mapping".to_owned(), text.to_owned());
        return Some(Explanation { path, takes, text, kinds: Vec::new(), members: members.collect() });
    }
    let Member { name, takes, text } = members.find(|member| member.name == path.strip_prefix("exec.").unwrap_or(path))?;
    Some(Explanation { path: format!("{COMMAND}.{name}"), takes, text, kinds: Vec::new(), members: Vec::new() })
}

fn roots() -> Vec<(String, MessageDescriptor)> {
    let mut roots: Vec<_> =
        schema::resources().into_iter().map(|message| (schema::kind_name(message.name()).to_lowercase(), message)).collect();
    let parts = [("spec", "WorkflowSpec"), ("metadata", "Metadata"), ("step", "Step")];
    roots.extend(parts.into_iter().filter_map(|(name, message)| Some((name.to_owned(), schema::message(message)?))));
    roots
}

fn unknown(within: &str, name: &str, names: Vec<String>) -> ExplainError {
    let suggestion = schema::suggestion(name, names.iter().map(String::as_str)).map(str::to_owned);
    ExplainError { within: within.to_owned(), name: name.to_owned(), suggestion, names }
}

fn of_field(path: String, field: &FieldDescriptor) -> Explanation {
    let kind = value_kind(field);
    let mut text = comments::of_field(field).to_owned();
    let mut members = Vec::new();
    if let Some(message) = kind.as_message().filter(|message| !is_leaf(message)) {
        let more = comments::of_message(message);
        text = [text.as_str(), more].iter().filter(|part| !part.is_empty()).copied().collect::<Vec<_>>().join("\n\n");
        members = fields(message);
    } else if let Some(choice) = kind.as_enum() {
        members = values(choice);
    }
    Explanation { path, takes: takes(field), text, kinds: known_by(field), members }
}

/// The kinds of steps that allow a field of a step.
fn known_by(field: &FieldDescriptor) -> Vec<&'static str> {
    if field.parent_message().full_name() != "quorus.v1.Step" {
        return Vec::new();
    }
    quorus_engine::FIELDS.iter().find(|(name, _)| *name == field.name()).map(|(_, kinds)| kinds.to_vec()).unwrap_or_default()
}

fn fields(message: &MessageDescriptor) -> Vec<Member> {
    let names = schema::field_names(message);
    names
        .into_iter()
        .filter_map(|name| {
            let field = message.get_field_by_name(&name)?;
            Some(Member { takes: takes(&field), text: with_values(&field), name })
        })
        .collect()
}

fn values(choice: &EnumDescriptor) -> Vec<Member> {
    let member = |value: EnumValueDescriptor| {
        let name = schema::short_name(choice, value.name())?;
        Some(Member { name, takes: String::new(), text: comments::of_value(&value).to_owned() })
    };
    choice.values().filter_map(member).collect()
}

/// The documentation of a field, with that of its enum values.
fn with_values(field: &FieldDescriptor) -> String {
    let mut text = comments::of_field(field).to_owned();
    if let Some(choice) = value_kind(field).as_enum() {
        for Member { name, text: means, .. } in values(choice) {
            text.push_str(&format!(" `{name}`: {means}"));
        }
    }
    text
}

/// The names of all messages that definitions consist of: the resources first, then the messages
/// that their fields refer to.
pub fn messages() -> Vec<String> {
    let mut found: Vec<MessageDescriptor> = Vec::new();
    let mut waiting: std::collections::VecDeque<MessageDescriptor> = schema::resources().into();
    while let Some(message) = waiting.pop_front() {
        if is_leaf(&message) || found.contains(&message) {
            continue;
        }
        let mut fields: Vec<FieldDescriptor> = message.fields().collect();
        fields.sort_by_key(FieldDescriptor::number);
        waiting.extend(fields.iter().filter_map(|field| value_kind(field).as_message().cloned()));
        found.push(message);
    }
    found.iter().map(|message| message.name().to_owned()).collect()
}

/// The documentation of one of [`messages`]. `None` if there is no such message.
pub fn about(message: &str) -> Option<&'static str> {
    schema::message(message).map(|message| comments::of_message(&message))
}

/// The fields of one of [`messages`]. `None` if there is no such message.
pub fn members(message: &str) -> Option<Vec<Member>> {
    schema::message(message).map(|message| fields(&message))
}

/// Finds a field by the name that people write.
fn written_field(message: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    message.get_field_by_name(name).filter(|field| schema::duration_twin(field).is_none())
}

/// The type of a field's value. For a list this is the type of its items, for a map that of its
/// values.
fn value_kind(field: &FieldDescriptor) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
        kind => kind,
    }
}

/// True for a message that is not written as a mapping of its fields.
pub(crate) fn is_leaf(message: &MessageDescriptor) -> bool {
    matches!(message.full_name(), schema::DURATION | schema::TEMPLATE | schema::JSON_VALUE | schema::ERROR_MATCH)
        || message.full_name().starts_with("google.protobuf.")
}

/// Describes in words which values a field allows.
pub(crate) fn takes(field: &FieldDescriptor) -> String {
    let is_several = field.is_map() || field.is_list();
    let values = if schema::has_constants(field) { "any values".to_owned() } else { allowed(field, is_several) };
    if field.is_map() {
        return format!("a mapping from names to {values}");
    }
    if field.is_list() { format!("a list of {values}") } else { values }
}

fn allowed(field: &FieldDescriptor, is_several: bool) -> String {
    let either = |one: &str, several: &str| if is_several { several } else { one }.to_owned();
    if schema::is_size(field) {
        return "a size such as 1MiB".to_owned();
    }
    if schema::expression_twin(field).is_some() {
        return "a duration such as 30s, or an expression `${...}`".to_owned();
    }
    let kind = value_kind(field);
    match &kind {
        Kind::Message(message) => match message.full_name() {
            schema::DURATION => "a duration such as 30s".to_owned(),
            schema::TEMPLATE => "any value, with `${...}` in its texts".to_owned(),
            schema::JSON_VALUE => either("a JSON Schema", "JSON Schemas"),
            schema::ERROR_MATCH => "true, or a list of error types".to_owned(),
            _ if schema::shorthand(message).is_some() => format!("a name, or a mapping ({})", message.name()),
            _ => format!("{} ({})", either("a mapping", "mappings"), message.name()),
        },
        Kind::Enum(choice) => {
            let names: Vec<String> = choice.values().filter_map(|value| schema::short_name(choice, value.name())).collect();
            format!("one of {}", names.join(", "))
        }
        Kind::Bool => "true or false".to_owned(),
        Kind::String if schema::is_numeric_text(field) => either("a text or a number", "texts or numbers"),
        Kind::String => either("a text", "texts"),
        Kind::Double | Kind::Float => "a number".to_owned(),
        _ => either("a whole number", "whole numbers"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_says_what_it_takes_and_who_knows_it() {
        let retry = explain("step.retry").unwrap();
        assert_eq!(retry.takes, "a mapping (RetryPolicy)");
        assert!(retry.kinds.contains(&"group") && !retry.kinds.contains(&"wait"));
        assert!(retry.members.iter().any(|member| member.name == "max_attempts" && member.text.contains("Default: 3")));
        assert_eq!(explain("spec.steps[0].retry").unwrap().members, retry.members);
        assert_eq!(explain("step.retry.jitter").unwrap().members.len(), 2);
        assert_eq!(explain("step.wait.for").unwrap().takes, "a duration such as 30s, or an expression `${...}`");
        assert!(explain("limit.spec.breaker").unwrap().text.contains("too many"));
        assert_eq!(explain("step.group.steps.group.guard.gate").unwrap().path, "step.group.steps.group.guard.gate");
    }

    #[test]
    fn what_is_not_there_is_answered_with_what_is() {
        let error = explain("step.retyr").unwrap_err();
        assert_eq!((error.to_string().as_str(), error.suggestion.as_deref()), ("`step` has no `retyr`", Some("retry")));
        assert!(explain("step.timeout.seconds").unwrap_err().names.is_empty());
        assert!(explain("stpe").unwrap_err().names.contains(&"step".to_owned()));
    }

    #[test]
    fn a_field_is_found_without_what_it_stands_in() {
        let paths = ["approval", "retry.jitter", "finally", "interpreter", "exec"].map(|path| explain(path).unwrap().path);
        assert_eq!(paths, ["step.approval", "step.retry.jitter", "spec.finally", "exec.interpreter", "exec"]);
    }
}
