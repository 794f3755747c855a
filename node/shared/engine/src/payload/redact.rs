//! Hides the parts of a value that its schema marks as `writeOnly`. A run accepts them, but the API
//! never shows them.

use std::{collections::BTreeSet, ptr};

use serde_json::Value;

/// Text that replaces a hidden value.
pub const REDACTED: &str = "[redacted]";

/// True if a schema marks anything as `writeOnly`. Otherwise its values don't need to be searched.
pub fn has_write_only(schema: &Value) -> bool {
    match schema {
        Value::Object(members) => members.iter().any(|(key, member)| (key == "writeOnly" && *member == true) || has_write_only(member)),
        Value::Array(elements) => elements.iter().any(has_write_only),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Replaces every part of `value` that `schema` marks as `writeOnly`.
pub fn redact(schema: &Value, value: &mut Value) {
    visit(schema, vec![schema], value, false);
}

/// Like [`redact`], for a value that programs read: it leaves out such members, so that nothing takes the replacement for data.
/// In lists, they become null.
pub fn without_write_only(schema: &Value, value: &mut Value) {
    visit(schema, vec![schema], value, true);
}

/// Hides a value if one of its schemas says so, and returns true then. Else looks at its parts, each once.
fn visit<'s>(root: &'s Value, schemas: Vec<&'s Value>, value: &mut Value, removes: bool) -> bool {
    let schemas = with_included(root, schemas);
    if schemas.iter().any(|schema| schema["writeOnly"] == true) {
        *value = if removes { Value::Null } else { REDACTED.into() };
        return true;
    }
    match value {
        _ if schemas.is_empty() => {}
        Value::Object(fields) => fields.retain(|key, field| {
            let of_field = |schema: &'s Value| schema["properties"].get(key).or(schema.get("additionalProperties"));
            !(visit(root, schemas.iter().copied().filter_map(of_field).collect(), field, removes) && removes)
        }),
        Value::Array(elements) => {
            for (index, element) in elements.iter_mut().enumerate() {
                let of_element = |schema: &'s Value| schema["prefixItems"].get(index).or(schema.get("items"));
                visit(root, schemas.iter().copied().filter_map(of_element).collect(), element, removes);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
    false
}

/// These schemas, with all their references and branches. Each occurs once, because a schema may refer to itself.
fn with_included<'s>(root: &'s Value, mut waiting: Vec<&'s Value>) -> Vec<&'s Value> {
    let (mut schemas, mut seen) = (Vec::new(), BTreeSet::new());
    while let Some(schema) = waiting.pop() {
        if seen.insert(ptr::from_ref(schema)) {
            waiting.extend(schema["$ref"].as_str().and_then(|reference| root.pointer(reference.strip_prefix('#')?)));
            waiting.extend(["allOf", "anyOf", "oneOf"].into_iter().filter_map(|name| schema[name].as_array()).flatten());
            waiting.extend(["if", "then", "else"].into_iter().filter_map(|name| schema.get(name)));
            schemas.push(schema);
        }
    }
    schemas
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_only_written_is_not_read() {
        let schema = json!({
            "properties": {
                "user": {"type": "string"},
                "password": {"type": "string", "writeOnly": true},
                "keys": {"type": "array", "items": {"$ref": "#/$defs/key"}},
                "either": {"anyOf": [{"properties": {"pin": {"writeOnly": true}}}, {"properties": {"other": {}}}]},
                "again": {"$ref": "#"},
            },
            "$defs": {"key": {"properties": {"private": {"writeOnly": true}}}},
        });
        let mut value = json!({
            "user": "ann", "password": "x", "keys": [{"id": 1, "private": {"n": 2}}], "either": {"pin": 7, "other": 8},
            "again": {"password": "y"},
        });
        redact(&schema, &mut value);
        let hidden = "[redacted]";
        let expected = json!({
            "user": "ann", "password": hidden, "keys": [{"id": 1, "private": hidden}], "either": {"pin": hidden, "other": 8},
            "again": {"password": hidden},
        });
        assert_eq!(value, expected);
        assert!(has_write_only(&schema) && !has_write_only(&json!({"properties": {"writeOnly": {"type": "string"}}})));
    }

    #[test]
    fn a_schema_that_refers_to_itself_hides_at_any_depth_and_ends() {
        let nested = |pin: &str| (0..100).fold(json!({"pin": pin}), |inner, _| json!({"next": inner}));
        let mut schema = json!({"properties": {"pin": {"writeOnly": true}, "next": {"$ref": "#"}}});
        for branches in [json!([]), json!([{"$ref": "#"}, {"$ref": "#"}, {"$ref": "#"}])] {
            schema["anyOf"] = branches;
            let mut value = nested("1234");
            redact(&schema, &mut value);
            assert_eq!(value, nested(REDACTED));
        }
    }
}
