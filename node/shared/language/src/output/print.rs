//! Converts a message back to the form that people write.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, ReflectMessage as _, Value as Wire};
use quorus_proto::v1::Workflow;
use serde_json::{Map, Value};

use super::render::{key_text, scalar};
use crate::{
    language::schema,
    values::{duration::format_duration, expression},
};

mod yaml;

/// Converts a definition to JSON in the form that people write: durations as `1m30s`, dependencies
/// as names, templates as values. Fields that are not set are left out.
///
/// A template that is not JSON becomes a text. Only a program can create such a template.
pub fn to_json_value<M: prost::Message + prost::Name>(definition: &M) -> Value {
    Value::Object(fields(&crate::render::dynamic(definition)))
}

/// Converts a definition to YAML, which reads back as the same message.
///
/// ```
/// let text = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: x}\nspec: {steps: [{id: a, wait: {for: 90s}}]}\n";
/// let workflow = quorus_language::read(text, "x").workflow.unwrap();
/// let printed = quorus_language::to_yaml(&workflow);
/// assert!(printed.contains("for: 1m30s"));
/// assert_eq!(quorus_language::read(&printed, "x").workflow.unwrap(), workflow);
/// ```
pub fn to_yaml(workflow: &Workflow) -> String {
    yaml::print(&to_json_value(workflow))
}

/// Converts any value to YAML. All characters except ASCII, letters and digits are written as escapes.
pub fn value_to_yaml(value: &Value) -> String {
    yaml::print(value)
}

fn fields(message: &DynamicMessage) -> Map<String, Value> {
    let mut set: Vec<(FieldDescriptor, &Wire)> = message.fields().collect();
    set.sort_by_key(|(field, _)| rank(field));
    let mut map = Map::new();
    for (field, value) in set {
        let short = expression_as_duration(&field, value).filter(|(duration, _)| !message.has_field_by_name(duration));
        let (name, value) = short.unwrap_or_else(|| (field.name().to_owned(), print(&field.kind(), value)));
        map.insert(name, value);
    }
    with_parameters_in_place(&map).unwrap_or(map)
}

/// Prints the `from_parameters` of a step as `${input.NAME}` in their fields, unless that would not read back as the same step.
fn with_parameters_in_place(step: &Map<String, Value>) -> Option<Map<String, Value>> {
    let parameters = step.get(schema::FROM_PARAMETERS)?.as_object()?;
    let mut printed = step.clone();
    printed.retain(|name, _| name != schema::FROM_PARAMETERS);
    for (path, name) in parameters {
        let fields = schema::fields_to_parameter(path)?;
        let (last, outer) = fields.split_last()?;
        let mut parent = &mut printed;
        for field in outer {
            let inner = parent.get_mut(field.name())?;
            if !inner.is_object() {
                *inner = serde_json::json!({schema::shorthand(field.kind().as_message()?)?.name(): inner.take()});
            }
            parent = inner.as_object_mut()?;
        }
        parent.insert(last.name().to_owned(), format!("${{input.{}}}", name.as_str()?).into()).is_none().then_some(())?;
    }
    Some(printed)
}

/// Sort key for the order in which people write fields: identity and dependencies, then the kind,
/// then all others by number.
fn rank(field: &FieldDescriptor) -> (u32, u32) {
    let group = match field.name() {
        "id" | "name" | "description" | "needs" | "if" => 0,
        _ if field.containing_oneof().is_some() => 1,
        _ => 2,
    };
    let number = field.number();
    // The fields of metadata and of the document itself are already in a good order.
    if field.parent_message().oneofs().len() == 0 { (0, number) } else { (group, number) }
}

/// Prints `for_expression` as `for: "${...}"`, unless that would not read back as the same
/// expression.
fn expression_as_duration(field: &FieldDescriptor, value: &Wire) -> Option<(String, Value)> {
    let duration = schema::duration_twin(field)?;
    let source = value.as_str()?;
    let text = format!("${{{source}}}");
    (expression::whole(&text) == Some(source)).then(|| (duration.name().to_owned(), text.into()))
}

fn print(kind: &Kind, value: &Wire) -> Value {
    match value {
        Wire::Bool(_) | Wire::I32(_) | Wire::I64(_) | Wire::U32(_) | Wire::U64(_) | Wire::F32(_) | Wire::F64(_) => scalar(kind, value),
        Wire::String(value) => value.clone().into(),
        Wire::Bytes(value) => value.to_vec().into(),
        Wire::EnumNumber(number) => enum_name(kind, *number),
        Wire::Message(message) => print_message(message),
        Wire::List(values) => values.iter().map(|value| print(kind, value)).collect(),
        Wire::Map(entries) => {
            let value_kind = kind.as_message().map(|entry| entry.map_entry_value_field().kind());
            let mut entries: Vec<(String, &Wire)> = entries.iter().map(|(key, value)| (key_text(key), value)).collect();
            entries.sort_by(|(a, _), (b, _)| a.cmp(b));
            entries.into_iter().map(|(key, value)| (key, print(value_kind.as_ref().unwrap_or(kind), value))).collect()
        }
    }
}

fn print_message(message: &DynamicMessage) -> Value {
    let descriptor = message.descriptor();
    match descriptor.full_name() {
        schema::DURATION => {
            if let Ok(duration) = message.transcode_to::<prost_types::Duration>() {
                return format_duration(&duration).into();
            }
        }
        schema::ERROR_MATCH => {
            let any = message.get_field_by_name("any").and_then(|any| any.as_bool()).unwrap_or_default();
            let types = message.get_field_by_name("types").and_then(|types| types.as_list().map(<[Wire]>::to_vec)).unwrap_or_default();
            match (any, types.is_empty()) {
                // An empty list reads back as an empty message.
                (false, _) => return types.iter().map(|name| print(&Kind::String, name)).collect(),
                (true, true) => return true.into(),
                (true, false) => {}
            }
        }
        schema::TEMPLATE | schema::JSON_VALUE => {
            let json = message.get_field_by_name("json");
            let text = json.as_ref().and_then(|json| json.as_str()).unwrap_or_default();
            return serde_json::from_str(text).unwrap_or_else(|_| text.into());
        }
        _ => {}
    }
    let fields = fields(message);
    match schema::shorthand(&descriptor) {
        Some(short) if fields.len() == 1 && fields.contains_key(short.name()) => fields[short.name()].clone(),
        _ => Value::Object(fields),
    }
}

fn enum_name(kind: &Kind, number: i32) -> Value {
    let of = kind.as_enum();
    let value = of.and_then(|of| of.get_value(number));
    let short = of.zip(value).and_then(|(of, value)| schema::short_name(of, value.name()));
    short.map_or_else(|| number.into(), Into::into)
}
