//! Checks the `with` of a use against the `input_schema` of its template.

use std::sync::Arc;

use quorus_engine::{ParameterCheck, Problem, UsedTemplate};
use quorus_proto::v1::{Template, TemplateSpec};
use serde_json::{Map, Value};

use super::fixed::{self, Known};
use crate::{
    Schema,
    language::schema::closest,
    values::schema_defaults::{remove_unfit, with_defaults},
};

/// Compiles the schema of a template, for the parameters that a run computes.
pub(super) fn compile(name: &str, template: &TemplateSpec, problems: &mut Vec<Problem>) -> UsedTemplate {
    let Some(written) = &template.input_schema else { return UsedTemplate::default() };
    let path = format!("spec.templates.{name}.input_schema");
    let parsed = serde_json::from_str::<Value>(&written.json).map_err(|error| error.to_string());
    let (validator, mut schema) = match parsed.and_then(|schema| Ok((Schema::compile(&schema)?, schema))) {
        Ok(compiled) => compiled,
        Err(why) => {
            problems.push(Problem::error(path, "invalid-schema", format!("`input_schema` is no JSON Schema: {why}")));
            return UsedTemplate::default();
        }
    };
    remove_unfit(&path, &mut schema, problems);
    let input_schema = Some(schema.clone());
    let check = move |given: Value| {
        let given = with_defaults(&schema, &given).unwrap_or(given);
        let violations: Vec<_> =
            validator.violations(&given).iter().map(|found| format!("with{}: {}", found.path, found.message)).collect();
        if violations.is_empty() { Ok(given) } else { Err(violations.join("; ")) }
    };
    UsedTemplate { input_schema, check: Some(ParameterCheck(Arc::new(check))) }
}

/// Checks what can be known of `with` before a run, and returns the parameters that are known. Fills in defaults, and takes out the
/// references to secrets. `path` is the path of the step.
pub(super) fn check(
    (path, template): (&str, &str),
    with: &mut Option<Template>,
    schema: Option<&Value>,
    problems: &mut Vec<Problem>,
) -> Known {
    let mut given = match with.as_ref().map_or(Ok(Value::Object(Map::new())), |with| serde_json::from_str(&with.json)) {
        Ok(Value::Object(given)) => given,
        // The run checks a value that is computed as a whole. The converter reports a text that is no JSON.
        Ok(Value::String(text)) if fixed::has_expression(&text) => return Known::new(),
        Err(_) => return Known::new(),
        Ok(_) => {
            let problem = Problem::error(format!("{path}.with"), "wrong-type", "the parameters of a template are a mapping");
            problems.push(problem.with_hint("write `with: {name: value}`"));
            return Known::new();
        }
    };
    if let Some(schema) = schema {
        check_names((path, template), &given, schema, problems);
        check_values(path, &given, schema, problems);
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            if let Some(default) = property.get("default").filter(|_| !given.contains_key(name) && is_plain(schema)) {
                given.insert(name.clone(), fixed::map_texts(default, &|text| text.replace("${", "$${")));
            }
        }
    }
    let known = fixed::known(&format!("{path}.with"), &mut given, problems);
    *with = Some(Template { json: Value::Object(given).to_string() });
    known
}

/// False if a rule about several members may forbid a default. The run then decides, when it has all values.
fn is_plain(schema: &Value) -> bool {
    ["oneOf", "not", "if", "dependentRequired", "dependentSchemas", "maxProperties"].iter().all(|rule| schema.get(rule).is_none())
}

fn check_names((path, template): (&str, &str), given: &Map<String, Value>, schema: &Value, problems: &mut Vec<Problem>) {
    let required = || schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    for name in required().filter(|name| !given.contains_key(*name) && schema["properties"][name].get("default").is_none()) {
        let about = schema["properties"][name]["description"].as_str().map(|text| format!(": {text}")).unwrap_or_default();
        let problem =
            Problem::error(format!("{path}.use"), "missing-parameter", format!("the template `{template}` needs the parameter `{name}`"));
        problems.push(problem.with_hint(format!("add it to `with`{about}")));
    }
    let is_closed = schema["additionalProperties"] == false;
    let has_others =
        ["additionalProperties", "patternProperties", "allOf", "anyOf", "oneOf", "$ref"].iter().any(|rule| schema.get(rule).is_some());
    let Some(properties) =
        schema["properties"].as_object().filter(|_| (is_closed && schema.get("patternProperties").is_none()) || !has_others)
    else {
        return;
    };
    let names = || properties.keys().map(String::as_str).chain(required().filter(|name| !properties.contains_key(*name)));
    for name in given.keys().filter(|name| names().all(|known| known != *name)) {
        let hint = match closest(name, names()) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("it takes: {}", names().collect::<Vec<_>>().join(", ")),
        };
        let message = format!("the template `{template}` has no parameter `{name}`");
        problems.push(Problem {
            warning: !is_closed,
            ..Problem::error(format!("{path}.with.{name}"), "unknown-parameter", message).with_hint(hint)
        });
    }
}

/// Checks the values that have no expressions.
fn check_values(path: &str, given: &Map<String, Value>, schema: &Value, problems: &mut Vec<Problem>) {
    let literals = given.iter().filter(|(_, value)| fixed::is_literal(value));
    let literals = literals.map(|(name, value)| (name.clone(), fixed::map_texts(value, &|text| text.replace("$${", "${"))));
    let violations = Schema::compile(schema).map(|schema| schema.violations(&Value::Object(literals.collect()))).unwrap_or_default();
    for found in violations.into_iter().filter(|found| !found.path.is_empty()) {
        let message = format!("`with{}` does not fit the template's `input_schema`: {}", found.path, found.message);
        problems.push(Problem::error(format!("{path}.with{}", found.path), "invalid-parameter", message));
    }
}
