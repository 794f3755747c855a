//! Fills the `default` values of a JSON Schema into the input of a run.
//!
//! A default stands for a missing member of an object that exists. It is found through `properties`,
//! `additionalProperties`, `items`, `prefixItems`, `allOf` and `$ref`. Branches that depend on the value, such as those of
//! `oneOf`, are not followed. On the same way, `12.0` becomes `12` where an `integer` is expected.
//!
//! Invariant: defaults never make a start fail that would be accepted without them, unless the input gets too large.

use std::{collections::BTreeSet, ptr};

use quorus_engine::{Payload, Problem};
use serde_json::{Map, Value};

use super::{schema_cost::can_decide, schema_graph::Graph, schema_keywords::CHECK_FORMATS, validate::Schema};
use crate::scale;

/// Maximum number of defaults that are filled into each other.
const NESTING_MAX: usize = 16;
/// Maximum number of defaults that are checked when a workflow is planned. Each check compiles a schema.
const CHECKED_MAX: usize = 500;
/// A double has each integer up to this one.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// Returns the input with the defaults of its schema. Null stands for no input. `None` if the input stays as it is.
///
/// ```
/// use serde_json::json;
/// let schema = json!({"properties": {"base": {"default": "main"}, "depth": {"default": 1}}});
/// assert_eq!(quorus_language::with_defaults(&schema, &json!({"depth": 5})), Some(json!({"depth": 5, "base": "main"})));
/// ```
pub fn with_defaults(schema: &Value, input: &Value) -> Option<Value> {
    // The check of the input refuses it.
    if !can_decide(&Graph::of(schema), input, scale::limit) {
        return None;
    }
    let mut filler = Filler::new(schema);
    let schemas = filler.applying(vec![schema]);
    let whole = default_of(&schemas).filter(|_| input.is_null());
    let mut filled = if input.is_null() { whole.cloned().unwrap_or_else(|| Map::new().into()) } else { input.clone() };
    filler.fill(&schemas, &mut filled);
    if whole.is_none() && filler.added == 0 {
        return None;
    }
    // Defaults can break a rule about several members, such as "either `tag` or `branch`".
    let is_spoilt = |schema: Schema| {
        schema.violations_within(&filled, scale::limit).is_some_and(|found| !found.is_empty()) && schema.violations(input).is_empty()
    };
    if Schema::compile(schema).is_ok_and(is_spoilt) { None } else { Some(filled) }
}

/// Returns a value that fits its schema with `12` for `12.0` where an `integer` is expected. `None` if it stays as it is.
pub fn with_integers(schema: &Value, value: &Value) -> Option<Value> {
    let mut filler = Filler { adds_defaults: false, ..Filler::new(schema) };
    let (schemas, mut changed) = (filler.applying(vec![schema]), value.clone());
    filler.fill(&schemas, &mut changed);
    (filler.added > 0).then_some(changed)
}

struct Filler<'s> {
    root: &'s Value,
    adds_defaults: bool,
    /// The defaults that the current value is in. A schema that refers to itself would otherwise be filled in for ever.
    within: Vec<&'s Value>,
    /// Size of what was added, in bytes. Filling stops once the result is larger than an input may be.
    added: usize,
}

impl<'s> Filler<'s> {
    fn new(root: &'s Value) -> Self {
        Self { root, adds_defaults: true, within: Vec::new(), added: 0 }
    }

    /// These schemas and those that they include, each once.
    fn applying(&self, mut schemas: Vec<&'s Value>) -> Vec<&'s Value> {
        let mut next = 0;
        let mut seen: BTreeSet<_> = schemas.iter().copied().map(ptr::from_ref).collect();
        while let Some(&schema) = schemas.get(next) {
            let target = schema["$ref"].as_str().and_then(|reference| self.root.pointer(reference.strip_prefix('#')?));
            for included in target.into_iter().chain(schema["allOf"].as_array().into_iter().flatten()) {
                if seen.insert(ptr::from_ref(included)) {
                    schemas.push(included);
                }
            }
            next += 1;
        }
        schemas
    }

    fn below(&self, schemas: &[&'s Value], part: impl Fn(&'s Value) -> Option<&'s Value>) -> Vec<&'s Value> {
        self.applying(schemas.iter().copied().filter_map(part).collect())
    }

    fn fill(&mut self, schemas: &[&'s Value], value: &mut Value) {
        match value {
            _ if schemas.is_empty() => {}
            Value::Array(elements) => {
                for (index, element) in elements.iter_mut().enumerate() {
                    let schemas = self.below(schemas, |schema| schema["prefixItems"].get(index).or(schema.get("items")));
                    self.fill(&schemas, element);
                }
            }
            Value::Object(members) => {
                for (key, member) in members.iter_mut() {
                    let schemas = self.below(schemas, |schema| schema["properties"].get(key).or(schema.get("additionalProperties")));
                    self.fill(&schemas, member);
                }
                for key in schemas.iter().filter_map(|schema| schema["properties"].as_object()).flat_map(Map::keys) {
                    if self.adds_defaults
                        && !members.contains_key(key)
                        && let Some(default) = self.member(schemas, key)
                    {
                        members.insert(key.clone(), default);
                    }
                }
            }
            // JSON Schema takes 12.0 for an integer, but the programs that get it don't.
            Value::Number(number) if number.is_f64() && schemas.iter().any(|schema| takes_only_integers(schema)) => {
                if let Some(whole) = number.as_f64().filter(|number| number.fract() == 0.0 && number.abs() <= EXACT_MAX) {
                    *value = (whole as i64).into();
                    self.added += 1;
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    /// The default of a missing member, with the defaults of its own parts.
    fn member(&mut self, of: &[&'s Value], key: &str) -> Option<Value> {
        let schemas = self.below(of, |schema| schema["properties"].get(key));
        let default = default_of(&schemas)?;
        let is_endless = self.within.len() == NESTING_MAX || self.within.iter().any(|outer| ptr::eq(*outer, default));
        if is_endless || self.added > Payload::BYTES_MAX {
            return None;
        }
        self.added += key.len() + default.to_string().len();
        let mut value = default.clone();
        self.within.push(default);
        self.fill(&schemas, &mut value);
        self.within.pop();
        Some(value)
    }
}

fn takes_only_integers(schema: &Value) -> bool {
    let allows = |kind: &str| schema["type"] == kind || schema["type"].as_array().is_some_and(|kinds| kinds.iter().any(|one| one == kind));
    allows("integer") && !allows("number")
}

fn default_of<'s>(schemas: &[&'s Value]) -> Option<&'s Value> {
    schemas.iter().find_map(|schema| schema.get("default"))
}

/// Removes the defaults that their own schema refuses, such as `null` for a text, and warns of each. Also warns of those
/// that are never filled in. `path` is the path of the schema.
pub(crate) fn remove_unfit(path: &str, root: &mut Value, problems: &mut Vec<Problem>) {
    for Found { pointer, path, is_followed } in find(path, root).into_iter().take(CHECKED_MAX) {
        if !is_followed {
            let message = "this default is not filled in, because it stands in a branch that depends on the input";
            problems.push(warning(path, message.to_owned()).with_hint("write it in the `properties` beside the branches"));
        } else if let Some(why) = root.pointer(&pointer).and_then(|schema| unfit(root, schema)) {
            problems.push(warning(path, format!("this default is not filled in, because it does not fit its schema: {why}")));
            if let Some(Value::Object(schema)) = root.pointer_mut(&pointer) {
                schema.shift_remove("default");
            }
        }
    }
}

/// Warns of the first default in a schema that is not the input's.
pub(crate) fn warn_of_unused(path: &str, schema: &Value, problems: &mut Vec<Problem>) {
    if let Some(Found { path, .. }) = find(path, schema).into_iter().next() {
        let problem = warning(path, "only the defaults of `input_schema` are filled in".to_owned());
        problems.push(problem.with_hint("give the value where it is read: `steps.x.output.?name.orValue(...)`"));
    }
}

fn warning(path: String, message: String) -> Problem {
    Problem::error(format!("{path}.default"), "unused-default", message).as_warning()
}

/// Why a schema refuses its own default. `None` if it does not, or if it can't be compiled alone.
fn unfit(root: &Value, schema: &Value) -> Option<String> {
    let mut default = schema.get("default")?.clone();
    let mut filler = Filler::new(root);
    let schemas = filler.applying(vec![schema]);
    filler.fill(&schemas, &mut default);
    let mut alone = schema.as_object()?.clone();
    let shared: &[&str] = if schema.to_string().contains("\"$ref\"") { &["$schema", "$defs", "definitions"] } else { &["$schema"] };
    alone.extend(shared.iter().chain(&[CHECK_FORMATS]).filter_map(|key| Some(((*key).to_owned(), root.get(key)?.clone()))));
    let violation = Schema::compile(&alone.into()).ok()?.violations_for_plan(&default).into_iter().next()?;
    Some(violation.message)
}

/// A part of a schema that has a default.
struct Found {
    /// JSON pointer from the root of the schema.
    pointer: String,
    /// Path in the definition.
    path: String,
    /// False in a branch that depends on the value.
    is_followed: bool,
}

fn find(path: &str, root: &Value) -> Vec<Found> {
    let mut found = Vec::new();
    visit(root, Found { pointer: String::new(), path: path.to_owned(), is_followed: true }, &mut found);
    found
}

fn visit(schema: &Value, here: Found, found: &mut Vec<Found>) {
    for (keyword, part) in schema.as_object().into_iter().flatten() {
        let keyword = keyword.as_str();
        let is_followed = here.is_followed && !matches!(keyword, "anyOf" | "oneOf" | "then" | "else");
        let at = |pointer: &str, path: &str| Found {
            pointer: format!("{}/{keyword}{pointer}", here.pointer),
            path: format!("{}.{keyword}{path}", here.path),
            is_followed,
        };
        match (keyword, part) {
            ("properties" | "$defs" | "definitions", Value::Object(members)) => {
                for (name, member) in members {
                    visit(member, at(&format!("/{}", name.replace('~', "~0").replace('/', "~1")), &format!(".{name}")), found);
                }
            }
            ("allOf" | "anyOf" | "oneOf" | "prefixItems", Value::Array(parts)) => {
                for (index, part) in parts.iter().enumerate() {
                    visit(part, at(&format!("/{index}"), &format!("[{index}]")), found);
                }
            }
            ("items" | "additionalProperties" | "then" | "else", _) => visit(part, at("", ""), found),
            _ => {}
        }
    }
    if schema.get("default").is_some() {
        found.push(here);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_missing_is_filled_in_at_any_depth() {
        let schema = json!({
            "required": ["base"],
            "allOf": [{"properties": {"base": {"default": "main"}}}],
            "properties": {
                "note": {"default": "none"},
                "hosts": {"items": {"$ref": "#/$defs/host"}},
                "options": {"default": {}, "properties": {"depth": {"default": 1}}},
                "proxy": {"properties": {"port": {"default": 3128}}},
            },
            "$defs": {"host": {"properties": {"port": {"default": 22}}}},
        });
        let given = json!({"note": null, "hosts": [{}, {"port": 2}]});
        let filled = json!({"note": null, "hosts": [{"port": 22}, {"port": 2}], "options": {"depth": 1}, "base": "main"});
        assert_eq!(with_defaults(&schema, &given).as_ref(), Some(&filled));
        assert_eq!(with_defaults(&schema, &filled), None);
        assert_eq!(with_defaults(&schema, &Value::Null), Some(json!({"note": "none", "options": {"depth": 1}, "base": "main"})));
    }

    #[test]
    fn no_input_stays_none_without_a_default() {
        assert_eq!(with_defaults(&json!({"properties": {"a": {}}}), &Value::Null), None);
        assert_eq!(with_defaults(&json!(true), &Value::Null), None);
        assert_eq!(with_defaults(&json!({"default": ["eu"]}), &Value::Null), Some(json!(["eu"])));
    }

    #[test]
    fn an_input_that_fits_is_not_spoilt() {
        let schema = json!({"properties": {"branch": {"default": "main"}}, "oneOf": [{"required": ["branch"]}, {"required": ["tag"]}]});
        assert_eq!(with_defaults(&schema, &json!({"tag": "v1"})), None);
        assert_eq!(with_defaults(&schema, &json!({})), Some(json!({"branch": "main"})));
    }

    #[test]
    fn a_schema_that_refers_to_itself_comes_to_an_end() {
        let schema = json!({"allOf": [{"$ref": "#"}], "properties": {"next": {"$ref": "#", "default": {}}}});
        let mut filler = Filler::new(&schema);
        let (schemas, mut value) = (filler.applying(vec![&schema]), json!({}));
        filler.fill(&schemas, &mut value);
        assert_eq!(value, json!({"next": {}}));
    }

    #[test]
    fn a_default_that_does_not_fit_leaves_the_others_alone() {
        let mut schema = json!({
            "properties": {
                "tag": {"type": "string", "default": null},
                "size": {"$ref": "#/$defs/size", "default": 0},
                "options": {"default": {}, "required": ["depth"], "properties": {"depth": {"default": 1}}},
            },
            "anyOf": [{"properties": {"other": {"default": 1}}}],
            "$defs": {"size": {"minimum": 1}},
        });
        let mut problems = Vec::new();
        remove_unfit("s", &mut schema, &mut problems);
        let paths: Vec<_> = problems.iter().map(|problem| problem.path.as_str()).collect();
        assert_eq!(paths, ["s.properties.tag.default", "s.properties.size.default", "s.anyOf[0].properties.other.default"]);
        assert_eq!(with_defaults(&schema, &json!({})), Some(json!({"options": {"depth": 1}})));
    }

    #[test]
    fn a_default_that_costs_too_much_to_check_is_not_dropped() {
        let text = json!({"anyOf": vec![json!({"minLength": 1}); 2_000], "default": "x".repeat(2_000_000)});
        let mut schema = json!({"properties": {"text": text}});
        remove_unfit("s", &mut schema, &mut Vec::new());
        assert!(with_defaults(&schema, &json!({})).is_some_and(|filled| filled["text"].is_string()));
    }
}
