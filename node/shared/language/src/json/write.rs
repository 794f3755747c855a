//! Converts a message to JSON.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, ReflectMessage as _, Value as Wire};
use quorus_proto::{REFERENCE_ENCODING, v1::Payload};
use serde_json::{Value, json};

use super::{RAW, STEP_TEMPLATE, TIMESTAMP, WORKFLOW, is_payload, text};
use crate::{
    language::schema::{DURATION, TEMPLATE},
    render,
};

/// Converts a message to one line of JSON. Fields that have their default value are left out.
pub fn write(message: &DynamicMessage) -> String {
    if matches!(message.descriptor().full_name(), WORKFLOW | TEMPLATE | TIMESTAMP | DURATION) {
        return render::object(message).to_string();
    }
    if message.descriptor().full_name() == STEP_TEMPLATE {
        return crate::to_json_value(&message.transcode_to::<quorus_proto::v1::StepTemplate>().unwrap_or_default()).to_string();
    }
    let members: Vec<_> = message.fields().map(|(field, wire)| member(&field, wire)).collect();
    format!("{{{}}}", members.join(","))
}

fn member(field: &FieldDescriptor, wire: &Wire) -> String {
    let name = field.name();
    let Some(payload) = wire.as_message().filter(|_| is_payload(field)) else {
        return format!("\"{name}\":{}", value(&field.kind(), wire));
    };
    let Payload { data, encoding } = payload.transcode_to().unwrap_or_default();
    let json = std::str::from_utf8(&data).ok().filter(|json| matches!(encoding.as_str(), "" | "json") && text::check(json).is_ok());
    let raw = match json {
        Some(json) => return format!("\"{name}\":{}", text::compact(json)),
        None if encoding == REFERENCE_ENCODING => json!({"encoding": encoding, "reference": String::from_utf8_lossy(&data)}),
        None => json!({"encoding": encoding, "data": STANDARD.encode(&data)}),
    };
    format!("\"{name}{RAW}\":{raw}")
}

fn value(kind: &Kind, wire: &Wire) -> String {
    match wire {
        Wire::Message(message) => write(message),
        Wire::Bytes(bytes) => format!("\"{}\"", STANDARD.encode(bytes)),
        Wire::List(items) => format!("[{}]", items.iter().map(|item| value(kind, item)).collect::<Vec<_>>().join(",")),
        Wire::Map(entries) => {
            let kind = kind.as_message().map_or(Kind::String, |entry| entry.map_entry_value_field().kind());
            let mut entries: Vec<_> = entries.iter().map(|(key, wire)| (render::key_text(key), wire)).collect();
            entries.sort_by(|one, other| one.0.cmp(&other.0));
            let members: Vec<_> = entries.into_iter().map(|(key, wire)| format!("{}:{}", Value::from(key), value(&kind, wire))).collect();
            format!("{{{}}}", members.join(","))
        }
        scalar => render::scalar(kind, scalar).to_string(),
    }
}
