//! Converts JSON to a message.

use std::collections::{BTreeSet, HashMap};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value as Wire};
use quorus_proto::v1::{Payload, Template};
use quorus_rules::cut;
use serde::de::DeserializeOwned;

use super::{RAW, STEP_TEMPLATE, TIMESTAMP, WORKFLOW, is_payload, text};
use crate::{
    language::schema::{DURATION, TEMPLATE, suggestion},
    parse_duration, render,
};

/// The most fields and items of a request. A payload or a workflow counts as one. Each takes far more memory than its text.
const FIELDS_MAX: usize = 100_000;
/// How much of a wrong name or value a mistake shows.
const SHOWN_CHARS: usize = 60;

/// What is wrong with a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {description}")]
pub struct Mistake {
    /// The path of the field, such as `statuses[1]`. `request` stands for the whole.
    pub field: String,
    /// What is wrong with the field.
    pub description: String,
}

/// Converts JSON to a message of the API. `null` leaves a field unset, unless it is a payload or a template.
///
/// # Errors
/// Returns the first mistake. Unknown and repeated fields are mistakes.
pub fn read(descriptor: &MessageDescriptor, json: &str) -> Result<DynamicMessage, Mistake> {
    text::check(json).map_err(|error| mistake("", format!("is not JSON: {error}")))?;
    Reader { field_count: 0 }.message(descriptor, json.trim(), "")
}

/// The recursion ends soon: only workflows and templates have messages that contain themselves, and their reader limits the depth.
struct Reader {
    field_count: usize,
}

impl Reader {
    fn message(&mut self, descriptor: &MessageDescriptor, json: &str, path: &str) -> Result<DynamicMessage, Mistake> {
        match descriptor.full_name() {
            WORKFLOW | STEP_TEMPLATE => definition(descriptor, json, path),
            TEMPLATE => dynamic(descriptor, &Template { json: text::compact(json) }, path),
            TIMESTAMP => {
                let time = serde_json::from_str::<String>(json).ok().and_then(|time| time.parse::<prost_types::Timestamp>().ok());
                dynamic(descriptor, &time.ok_or_else(|| wrong(path, "a time such as \"2026-03-01T08:00:00Z\"", json))?, path)
            }
            DURATION => {
                let duration: String = parsed(json, path, "a duration such as \"1m30s\"")?;
                let duration = parse_duration(&duration).map_err(|error| mistake(path, format!("{}; {}", error.reason, error.hint)))?;
                dynamic(descriptor, &duration, path)
            }
            _ => self.fields(descriptor, json, path),
        }
    }

    fn fields(&mut self, descriptor: &MessageDescriptor, json: &str, path: &str) -> Result<DynamicMessage, Mistake> {
        let mut message = DynamicMessage::new(descriptor.clone());
        for (name, json) in self.members(json, path)? {
            let path = below(path, &name);
            let raw = name.strip_suffix(RAW).and_then(|name| descriptor.get_field_by_name(name)).filter(is_payload);
            let field = raw.clone().or_else(|| descriptor.get_field_by_name(&name)).ok_or_else(|| unknown(descriptor, &name, &path))?;
            let wire = match field.kind() {
                Kind::Message(of) if raw.is_none() && is_payload(&field) => {
                    let payload = Payload { data: Bytes::copy_from_slice(json.as_bytes()), encoding: String::new() };
                    Wire::Message(dynamic(&of, &payload, &path)?)
                }
                kind if json == "null" && kind.as_message().is_none_or(|of| of.full_name() != TEMPLATE) => continue,
                _ => self.field(&field, json, &path)?,
            };
            let rivals: Vec<_> = field.containing_oneof().map_or_else(|| vec![field.clone()], |oneof| oneof.fields().collect());
            if let Some(rival) = rivals.iter().find(|rival| message.has_field(rival)) {
                let other = if rival.name() == name { format!("{name}{RAW}") } else { rival.name().to_owned() };
                return Err(mistake(&path, format!("can't be given together with `{other}`")));
            }
            message.try_set_field(&field, wire).map_err(|error| mistake(&path, error.to_string()))?;
        }
        Ok(message)
    }

    fn field(&mut self, field: &FieldDescriptor, json: &str, path: &str) -> Result<Wire, Mistake> {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let (kind, mut entries) = (entry.map_entry_value_field().kind(), HashMap::new());
                for (key, json) in self.members(json, path)? {
                    let wire = self.single(&kind, json, &below(path, &key))?;
                    entries.insert(MapKey::String(key), wire);
                }
                Ok(Wire::Map(entries))
            }
            kind if field.is_list() => {
                let mut items = Vec::new();
                for json in text::items(json).ok_or_else(|| wrong(path, "a list", json))? {
                    self.count(path)?;
                    items.push(self.single(&kind, json, &format!("{path}[{}]", items.len()))?);
                }
                Ok(Wire::List(items))
            }
            kind => self.single(&kind, json, path),
        }
    }

    fn single(&mut self, kind: &Kind, json: &str, path: &str) -> Result<Wire, Mistake> {
        // JavaScript can't write large integers as numbers.
        let digits = json.trim_matches('"');
        let integer = |least: i128, most: i128| wrong(path, &format!("a whole number from {least} to {most}"), json);
        Ok(match kind {
            Kind::Message(of) => Wire::Message(self.message(of, json, path)?),
            Kind::Enum(of) => Wire::EnumNumber(choice(of, json, path)?),
            Kind::Bool => Wire::Bool(parsed(json, path, "true or false")?),
            Kind::String => Wire::String(parsed(json, path, "a text")?),
            Kind::Bytes => {
                let letters: String = parsed::<String>(json, path, "a text in base64")?.split_ascii_whitespace().collect();
                Wire::Bytes(STANDARD.decode(letters).map_err(|_| wrong(path, "a text in base64", json))?.into())
            }
            Kind::Double => Wire::F64(parsed(json, path, "a number")?),
            Kind::Float => Wire::F32(parsed(json, path, "a number")?),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Wire::I32(json.parse().map_err(|_| integer(i32::MIN.into(), i32::MAX.into()))?),
            Kind::Uint32 | Kind::Fixed32 => Wire::U32(json.parse().map_err(|_| integer(0, u32::MAX.into()))?),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                Wire::I64(digits.parse().map_err(|_| integer(i64::MIN.into(), i64::MAX.into()))?)
            }
            Kind::Uint64 | Kind::Fixed64 => Wire::U64(digits.parse().map_err(|_| integer(0, u64::MAX.into()))?),
        })
    }

    fn members<'j>(&mut self, json: &'j str, path: &str) -> Result<Vec<(String, &'j str)>, Mistake> {
        let (mut members, mut keys) = (Vec::new(), BTreeSet::new());
        for (key, value) in text::members(json).ok_or_else(|| wrong(path, "an object", json))? {
            self.count(path)?;
            let key: String = parsed(key, path, "an object whose keys are Unicode")?;
            if !keys.insert(key.clone()) {
                return Err(mistake(&below(path, &key), "is given twice"));
            }
            members.push((key, value));
        }
        Ok(members)
    }

    fn count(&mut self, path: &str) -> Result<(), Mistake> {
        self.field_count += 1;
        if self.field_count > FIELDS_MAX {
            return Err(mistake(path, format!("makes the request too long: at most {FIELDS_MAX} fields and items are allowed")));
        }
        Ok(())
    }
}

/// Reads a workflow in the form that it has in a file.
fn definition(descriptor: &MessageDescriptor, json: &str, path: &str) -> Result<DynamicMessage, Mistake> {
    if !json.starts_with('{') {
        return Err(wrong(path, "a definition as an object (the text of a file goes into `source`)", json));
    }
    let (message, diagnostics) = if descriptor.full_name() == WORKFLOW {
        let read = crate::read(json, path);
        (Some(dynamic(descriptor, &read.workflow.unwrap_or_default(), path)?), read.diagnostics)
    } else {
        crate::read_resources(json, path).pop().map(|read| (read.message, read.diagnostics)).unwrap_or_default()
    };
    if let Some(found) = diagnostics.iter().find(|found| found.is_error()) {
        let parts: Vec<&str> =
            [&found.message, &found.label, &found.hint].map(String::as_str).into_iter().filter(|part| !part.is_empty()).collect();
        return Err(mistake(format!("{path}.{}", found.path).trim_end_matches('.'), parts.join("; ")));
    }
    message.filter(|message| message.descriptor() == *descriptor).ok_or_else(|| mistake(path, "is a definition of another kind"))
}

fn choice(of: &EnumDescriptor, json: &str, path: &str) -> Result<i32, Mistake> {
    let given: String = serde_json::from_str(json).unwrap_or_default();
    let found = of.values().find(|value| render::enum_name(of, value.number()).as_str() == Some(given.as_str()) || value.name() == given);
    found.map(|value| value.number()).ok_or_else(|| {
        let names = of.values().filter(|value| !value.name().ends_with("UNSPECIFIED"));
        let names: Vec<_> = names.map(|value| render::enum_name(of, value.number()).to_string()).collect();
        wrong(path, &format!("one of {}", names.join(", ")), json)
    })
}

fn parsed<T: DeserializeOwned>(json: &str, path: &str, expected: &str) -> Result<T, Mistake> {
    serde_json::from_str(json).map_err(|_| wrong(path, expected, json))
}

fn dynamic(descriptor: &MessageDescriptor, message: &impl Message, path: &str) -> Result<DynamicMessage, Mistake> {
    let mut dynamic = DynamicMessage::new(descriptor.clone());
    dynamic.transcode_from(message).map_err(|error| mistake(path, error.to_string()))?;
    Ok(dynamic)
}

fn below(path: &str, name: &str) -> String {
    let name = cut(name, SHOWN_CHARS);
    if path.is_empty() { name } else { format!("{path}.{name}") }
}

fn unknown(descriptor: &MessageDescriptor, name: &str, path: &str) -> Mistake {
    let fields: Vec<_> = descriptor.fields().collect();
    let names: Vec<_> = fields.iter().map(FieldDescriptor::name).collect();
    let hint = match suggestion(&cut(name, SHOWN_CHARS), names.iter().copied()) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None if names.is_empty() => "it has none".to_owned(),
        None => format!("it has {}", names.join(", ")),
    };
    mistake(path, format!("is no field of {}; {hint}", descriptor.name()))
}

fn wrong(path: &str, expected: &str, json: &str) -> Mistake {
    mistake(path, format!("must be {expected}, not {}", cut(&text::compact(json), SHOWN_CHARS)))
}

fn mistake(path: &str, description: impl Into<String>) -> Mistake {
    Mistake { field: if path.is_empty() { "request" } else { path }.to_owned(), description: description.into() }
}
