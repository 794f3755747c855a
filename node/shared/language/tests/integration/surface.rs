//! Tests that definitions of the last release can still be read: the language may only grow.

use quorus_surface::Surface;
use serde_json::Value;

/// The forms that a schema accepts, each as one text.
fn accepts(schema: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let each = |name: &str| schema[name].as_array().into_iter().flatten();
    let inner = |name: &str, what: &str| -> Vec<String> {
        let inner = schema.get(name).filter(|inner| inner.is_object()).map(accepts).unwrap_or_default();
        inner.iter().map(|form| format!("{what} of {form}")).collect()
    };
    if let Some(reference) = schema["$ref"].as_str() {
        return vec![reference.rsplit('/').next().unwrap_or_default().to_owned()];
    }
    let mut forms: Vec<String> = each("enum").map(|word| format!("={}", text(word))).collect();
    forms.extend(each("anyOf").flat_map(accepts));
    forms.extend(inner("items", "list"));
    forms.extend(inner("additionalProperties", "mapping"));
    if forms.is_empty() || (schema.get("anyOf").is_some() && schema.get("type").is_some()) {
        match &schema["type"] {
            Value::Null => forms.push("anything".to_owned()),
            Value::Array(types) => forms.extend(types.iter().map(text)),
            one => forms.push(text(one)),
        }
    }
    forms
}

#[test]
fn fields_and_kinds_are_only_added() {
    let schema = quorus_language::json_schema();
    let mut surface = Surface::default();
    surface.add("kind", accepts(&schema["properties"]["kind"]));
    for (message, definition) in schema["$defs"].as_object().into_iter().flatten() {
        for (field, schema) in definition["properties"].as_object().into_iter().flatten() {
            surface.add(format!("{message}.{field}"), accepts(schema));
        }
    }
    surface.keeps("language", "Definitions that people wrote");
}
