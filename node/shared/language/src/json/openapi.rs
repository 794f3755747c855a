//! Describes the HTTP API in OpenAPI 3.1, from the protobuf descriptors and their comments.

use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value, json};

use super::{PACKAGE, PAYLOAD, RAW, STEP_TEMPLATE, TIMESTAMP, WORKFLOW, http_path, is_payload, methods};
use crate::{
    language::{
        comments,
        schema::{DURATION, TEMPLATE},
    },
    render,
};

const ABOUT: &str = "The API of a Quorus cluster. Every node takes every call at its HTTP port.\n\n\
                     Answers leave out the fields that have their default value: zero, false or empty. Later versions add fields and \
                     values of enums. Integers have up to 64 bits.";

/// The OpenAPI document of all methods that have an HTTP path.
pub fn openapi() -> Value {
    let served: Vec<_> = methods().filter_map(|method| http_path(&method).map(|path| (path, method))).collect();
    let mut schemas = Schemas { by_name: BTreeMap::from([("Error".to_owned(), error())]), is_for_requests: false };
    for (_, method) in &served {
        schemas.message(&method.output());
    }
    schemas.is_for_requests = true;
    let paths: BTreeMap<_, _> = served.iter().map(|(path, method)| (path, json!({"post": operation(method, &mut schemas)}))).collect();
    let services: BTreeMap<_, _> = served
        .iter()
        .map(|(_, method)| (method.parent_service().name().to_owned(), comments::of_service(method.parent_service())))
        .collect();
    let tags: Vec<_> = services.into_iter().map(|(name, about)| json!({"name": name, "description": about})).collect();
    let header = |name: &str, about: &str| json!({"name": name, "in": "header", "description": about, "schema": {"type": "string"}});
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Quorus", "version": "v1", "description": ABOUT, "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"}},
        "servers": [{"url": "http://127.0.0.1:8401"}],
        "security": [{"bearer": []}, {}],
        "tags": tags,
        "paths": paths,
        "components": {
            "securitySchemes": {
                "bearer": {"type": "http", "scheme": "bearer", "description": "A key or a token. An open cluster needs none."},
            },
            "parameters": {
                "reason": header("Quorus-Reason", "Why the call is made, for the audit log."),
                "timeout": header("Quorus-Timeout", "How long the node tries, for example `30s`. Default: 10s. More than 60s count as 60s."),
            },
            "responses": {
                "error": {
                    "description": "The call has failed.",
                    "headers": {"Retry-After": {"description": "Seconds until a repetition may succeed.", "schema": {"type": "integer"}}},
                    "content": {"application/json": {"schema": reference("Error")}},
                },
            },
            "schemas": schemas.by_name,
        },
    })
}

fn operation(method: &MethodDescriptor, schemas: &mut Schemas) -> Value {
    let (request, answer) = (schemas.message(&method.input()), schemas.message(&method.output()));
    let answer = if method.is_server_streaming() {
        let failure = json!({"type": "object", "required": ["error"], "properties": {"error": reference("Error")}});
        json!({
            "description": "A stream of JSON lines; the schema is that of one line. If the stream fails, its last line has `error`.",
            "content": {"application/jsonl": {"schema": {"anyOf": [answer, failure]}}},
        })
    } else {
        json!({"description": "The call has succeeded.", "content": {"application/json": {"schema": answer}}})
    };
    let (service, error) = (method.parent_service().name(), json!({"$ref": "#/components/responses/error"}));
    json!({
        "operationId": format!("{service}_{}", method.name()),
        "tags": [service],
        "summary": method.name(),
        "description": comments::of_method(method),
        "parameters": [{"$ref": "#/components/parameters/reason"}, {"$ref": "#/components/parameters/timeout"}],
        "requestBody": {"content": {"application/json": {"schema": request}}},
        "responses": {"200": answer, "4XX": error, "5XX": error},
    })
}

fn error() -> Value {
    let text = |about: &str| json!({"type": "string", "description": about});
    let violation = json!({
        "type": "object",
        "required": ["field", "description"],
        "properties": {"field": text("The path of the field."), "description": text("What is wrong with it.")},
    });
    json!({
        "type": "object",
        "description": "Why a call has failed.",
        "required": ["code", "reason", "message", "violations"],
        "properties": {
            "code": text("The gRPC code, for example NOT_FOUND."),
            "reason": text("The cause, for example RUN_NOT_FOUND. Programs should check this field."),
            "message": text("The cause and the remedy, for people."),
            "violations": {"type": "array", "description": "The mistakes of the request.", "items": violation},
        },
    })
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn described(mut schema: Value, about: &str) -> Value {
    if !about.is_empty() {
        schema["description"] = about.into();
    }
    schema
}

struct Schemas {
    by_name: BTreeMap<String, Value>,
    /// Messages that are only in requests allow no other fields. The others do, because later versions add some.
    is_for_requests: bool,
}

impl Schemas {
    /// Returns the schema of a message, or a reference to it.
    fn message(&mut self, message: &MessageDescriptor) -> Value {
        match message.full_name() {
            TEMPLATE => return json!({}),
            TIMESTAMP => return json!({"type": "string", "format": "date-time"}),
            DURATION => return json!({"type": "string", "pattern": "^-?([0-9]+(\\.[0-9]+)?(d|h|m|s|ms) ?)+$", "examples": ["1m30s"]}),
            _ => {}
        }
        let name = message.full_name().trim_start_matches(PACKAGE).replace('.', "");
        if !self.by_name.contains_key(&name) {
            // The entry comes first, because the fields may refer back to it.
            self.by_name.insert(name.clone(), Value::Null);
            let schema = match message.full_name() {
                WORKFLOW => {
                    let about = "A workflow in the form of a file. `quorus schema` prints its JSON Schema.";
                    json!({"type": "object", "description": about, "additionalProperties": true})
                }
                STEP_TEMPLATE => {
                    json!({"type": "object", "description": "A template in the form of a file.", "additionalProperties": true})
                }
                PAYLOAD => raw_payload(),
                _ => self.object(message),
            };
            self.by_name.insert(name.clone(), schema);
        }
        reference(&name)
    }

    fn object(&mut self, message: &MessageDescriptor) -> Value {
        let mut properties = Map::new();
        for field in message.fields() {
            let (name, about) = (field.name(), comments::of_field(&field));
            let schema = self.field(&field);
            if is_payload(&field) {
                properties.insert(name.to_owned(), described(json!({}), &format!("{about} Any JSON value.")));
                properties.insert(format!("{name}{RAW}"), described(schema, &format!("In place of `{name}`, if that is not JSON.")));
            } else {
                properties.insert(name.to_owned(), described(schema, about));
            }
        }
        let mut about = comments::of_message(message).to_owned();
        for oneof in message.oneofs().filter(|oneof| oneof.fields().len() > 1) {
            let names: Vec<_> = oneof.fields().map(|field| format!("`{}`", field.name())).collect();
            about.push_str(&format!("\n\nIt has at most one of {}.", names.join(", ")));
        }
        let mut schema = json!({"type": "object", "description": about, "properties": properties});
        if self.is_for_requests {
            schema["additionalProperties"] = false.into();
        }
        schema
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                json!({"type": "object", "additionalProperties": self.single(&entry.map_entry_value_field().kind())})
            }
            kind if field.is_list() => json!({"type": "array", "items": self.single(&kind)}),
            kind => self.single(&kind),
        }
    }

    fn single(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Message(message) => self.message(message),
            Kind::Enum(of) => {
                let name = of.full_name().trim_start_matches(PACKAGE).replace('.', "");
                let values: Vec<_> = of.values().map(|value| (render::enum_name(of, value.number()), comments::of_value(&value))).collect();
                let about: Vec<_> =
                    values.iter().map(|(word, about)| format!("- `{}`: {about}", word.as_str().unwrap_or_default())).collect();
                let words: Vec<_> = values.into_iter().map(|(word, _)| word).collect();
                // With `enum`, generated clients would fail on the values of later versions.
                self.by_name.insert(name.clone(), json!({"type": "string", "x-extensible-enum": words, "description": about.join("\n")}));
                reference(&name)
            }
            Kind::Bool => json!({"type": "boolean"}),
            Kind::String => json!({"type": "string"}),
            Kind::Bytes => json!({"type": "string", "format": "byte", "contentEncoding": "base64"}),
            Kind::Double | Kind::Float => json!({"type": "number", "format": "double"}),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({"type": "integer", "format": "int32"}),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => json!({"type": "integer", "format": "int64"}),
            Kind::Uint32 | Kind::Fixed32 => json!({"type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX}),
            // Generators take 32 bits for a format that they don't know, such as `uint64`.
            Kind::Uint64 | Kind::Fixed64 => json!({"type": "integer", "format": "int64", "minimum": 0}),
        }
    }
}

fn raw_payload() -> Value {
    json!({
        "type": "object",
        "description": "A value that is not JSON, for example an encrypted one. Or a reference to a value that did not fit into the answer.",
        "properties": {
            "encoding": {"type": "string", "description": "How to read `data`. A reference has `quorus-reference`."},
            "data": {"type": "string", "format": "byte", "contentEncoding": "base64", "description": "The bytes of the value."},
            "reference": {"type": "string", "readOnly": true, "description": "The text to pass to RunService/GetPayload."},
        },
    })
}
