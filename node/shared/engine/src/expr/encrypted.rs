//! Encrypted values. The cluster has no keys for them: clients and workers encrypt and decrypt.
//!
//! An encrypted value is a text that begins with [`ENCRYPTED_MARKER`]. Expressions can pass it on
//! as `${input.card}`. Every other use is an error. Otherwise, a comparison with such a text would
//! silently be false.

use serde_json::Value;

pub use quorus_rules::ENCRYPTED_MARKER;

/// True if the value itself is encrypted.
pub(super) fn is_encrypted(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.starts_with(ENCRYPTED_MARKER))
}

/// True if the value or a part of it is encrypted.
pub(super) fn holds_encrypted(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
        Value::String(_) => is_encrypted(value),
        Value::Array(elements) => elements.iter().any(holds_encrypted),
        Value::Object(members) => members.values().any(holds_encrypted),
    }
}

/// True if a text or a key anywhere in the value contains the marker.
pub(super) fn mentions(value: &Value, marker: &str) -> bool {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
        Value::String(text) => text.contains(marker),
        Value::Array(elements) => elements.iter().any(|element| mentions(element, marker)),
        Value::Object(members) => members.iter().any(|(key, member)| key.contains(marker) || mentions(member, marker)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::{Formula, FormulaTemplate};

    fn document() -> Arc<Value> {
        let encrypted = format!("{ENCRYPTED_MARKER}k1:AAAA}}}}");
        Arc::new(json!({"id": 7, "card": encrypted, "items": [{"id": 1, "card": encrypted}]}))
    }

    #[test]
    fn an_encrypted_value_is_passed_on() {
        let template = json!({"card": "${doc.card}", "text": "card ${doc.card}", "items": "${doc.items}"});
        let document = document();
        let rendered = FormulaTemplate::compile(&template, &["doc"]).unwrap().render(std::slice::from_ref(&document)).unwrap();
        assert_eq!((&rendered["card"], &rendered["items"]), (&document["card"], &document["items"]));
        assert_eq!(rendered["text"], format!("card {}", document["card"].as_str().unwrap()));
    }

    #[test]
    fn reading_an_encrypted_value_is_an_error() {
        let evaluate = |source: &str| Formula::compile(source, &["doc"]).unwrap().evaluate(&[document()]);
        for source in ["doc.card == 'x'", "doc.card.number", "has(doc.card.number)", "doc.items.exists(x, x.card == 'x')", "size(doc) > 1"]
        {
            let error = evaluate(source).unwrap_err().to_string();
            assert!(error.contains("encrypted") && !error.contains("AAAA"), "{source}: {error}");
        }
        for source in ["has(doc.card)", "doc.id == 7", "doc.items[0].id == 1"] {
            assert_eq!(evaluate(source).unwrap(), json!(true), "{source}");
        }
    }
}
