//! Follows a path through a JSON Schema, as far as the schema describes the values.

use serde_json::Value;

use super::path::Segment;

/// Maximum number of references that are followed, because a schema may refer to itself.
const REFERENCES_MAX: usize = 16;

/// What a schema says about a path.
#[derive(Debug, PartialEq)]
pub(super) enum Followed<'s> {
    /// The value at the path is described by this schema.
    Schema(&'s Value),
    /// The schema does not say whether the path exists.
    Unknown,
    /// The schema excludes the path, or lists other members but not this one.
    Missing {
        /// Number of leading segments that exist.
        known: usize,
        /// True if the schema excludes the path, false if it just does not mention it.
        closed: bool,
    },
}

/// Follows `segments` from the document that `schema` describes.
pub(super) fn follow<'s>(schema: &'s Value, segments: &[Segment]) -> Followed<'s> {
    let mut current = schema;
    for (known, segment) in segments.iter().enumerate() {
        let Some(resolved) = resolve(schema, current) else { return Followed::Unknown };
        let next = match segment {
            Segment::Key(key) => member(resolved, key),
            Segment::Index(index) => element(resolved, *index),
        };
        current = match next {
            Next::Schema(next) => next,
            Next::Unknown => return Followed::Unknown,
            Next::Missing { closed } => return Followed::Missing { known, closed },
        };
    }
    resolve(schema, current).map_or(Followed::Unknown, Followed::Schema)
}

/// True if the schema allows only integers.
pub(super) fn is_integer(schema: &Value) -> bool {
    schema.get("type").is_some_and(|kind| kind == "integer")
}

enum Next<'s> {
    Schema(&'s Value),
    Unknown,
    Missing { closed: bool },
}

fn member<'s>(schema: &'s Value, key: &str) -> Next<'s> {
    if !may_be(schema, "object") {
        return Next::Missing { closed: true };
    }
    let properties = schema.get("properties").and_then(Value::as_object);
    if let Some(property) = properties.and_then(|properties| properties.get(key)) {
        return Next::Schema(property);
    }
    // These keywords can add members that `properties` does not list.
    let others = ["allOf", "anyOf", "oneOf", "if", "not", "patternProperties", "dependentSchemas", "unevaluatedProperties"];
    if others.iter().any(|name| schema.get(name).is_some()) {
        return Next::Unknown;
    }
    match schema.get("additionalProperties") {
        Some(Value::Bool(false)) => Next::Missing { closed: true },
        Some(additional @ Value::Object(_)) => Next::Schema(additional),
        _ if properties.is_some() => Next::Missing { closed: false },
        _ => Next::Unknown,
    }
}

fn element(schema: &Value, index: usize) -> Next<'_> {
    if !may_be(schema, "array") {
        return Next::Missing { closed: true };
    }
    if let Some(prefix) = schema.get("prefixItems").and_then(|items| items.get(index)) {
        return Next::Schema(prefix);
    }
    match schema.get("items") {
        Some(Value::Bool(false)) => Next::Missing { closed: true },
        Some(items @ Value::Object(_)) => Next::Schema(items),
        _ => Next::Unknown,
    }
}

/// False only if `type` excludes this type.
fn may_be(schema: &Value, kind: &str) -> bool {
    match schema.get("type") {
        Some(Value::String(only)) => only == kind,
        Some(Value::Array(kinds)) => kinds.iter().any(|known| known == kind),
        _ => true,
    }
}

/// Follows local references to a schema. `None` if a reference leads elsewhere, or if the schema is
/// `true` and says nothing.
fn resolve<'s>(root: &'s Value, schema: &'s Value) -> Option<&'s Value> {
    let mut current = schema;
    for _ in 0..REFERENCES_MAX {
        let members = current.as_object()?;
        match members.get("$ref").and_then(Value::as_str) {
            None if members.contains_key("$dynamicRef") => return None,
            None => return Some(current),
            Some(reference) => current = root.pointer(reference.strip_prefix('#')?)?,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn keys(path: &str) -> Vec<Segment> {
        path.split('.').map(|key| key.parse().map_or_else(|_| Segment::Key(key.to_owned()), Segment::Index)).collect()
    }

    #[test]
    fn a_schema_says_what_can_be_there() {
        let schema = json!({
            "type": "object",
            "properties": {
                "name": {"type": "string"},
                "closed": {"type": "object", "properties": {"a": {"type": "integer"}}, "additionalProperties": false},
                "list": {"type": "array", "items": {"$ref": "#/$defs/item"}},
                "either": {"anyOf": [{"properties": {"x": {}}}]},
                "map": {"additionalProperties": {"type": "integer"}},
                "any": true,
                "loop": {"$ref": "#/properties/loop"},
            },
            "$defs": {"item": {"properties": {"id": {"type": "integer"}}}},
        });
        let found = |path: &str| follow(&schema, &keys(path));
        assert!(matches!(found("closed.a"), Followed::Schema(schema) if is_integer(schema)));
        assert!(matches!(found("list.0.id"), Followed::Schema(schema) if is_integer(schema)));
        assert!(matches!(found("map.whatever"), Followed::Schema(schema) if is_integer(schema)));
        assert_eq!(found("closed.b"), Followed::Missing { known: 1, closed: true });
        assert_eq!(found("name.first"), Followed::Missing { known: 1, closed: true });
        assert_eq!(found("name.0"), Followed::Missing { known: 1, closed: true });
        assert_eq!(found("nmae"), Followed::Missing { known: 0, closed: false });
        assert_eq!(found("list.0.name"), Followed::Missing { known: 2, closed: false });
        for unknown in ["either.x", "any", "any.x", "loop.x"] {
            assert_eq!(found(unknown), Followed::Unknown, "{unknown}");
        }
    }
}
