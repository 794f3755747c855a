//! Checks the `with` of a use against the `input_schema` of its template.

use std::{collections::BTreeSet, sync::Arc};

use quorus_engine::{ParameterCheck, Problem, UsedTemplate};
use quorus_proto::v1::{Template, TemplateSpec};
use quorus_rules::cut;
use serde_json::{Map, Value};

use super::{
    expand::HINTED_MAX,
    fixed::{self, Known},
};
use crate::{
    Schema,
    language::schema::closest,
    values::schema_defaults::{remove_unfit, with_defaults},
    values::schema_keywords,
    workflow::size::Age,
};

/// How much of the name of a template the message about each parameter repeats.
const NAME_CHARS_SHOWN: usize = 400;

/// The schema of a template, which all its uses share.
#[derive(Default)]
pub(super) struct Compiled {
    pub(super) used: UsedTemplate,
    validator: Option<Arc<Schema>>,
}

/// Compiles the schema of a template, for the parameters that a run computes.
pub(super) fn compile(name: &str, template: &TemplateSpec, (age, sharing): (Age, usize), problems: &mut Vec<Problem>) -> Compiled {
    let Some(written) = &template.input_schema else { return Compiled::default() };
    let path = format!("spec.templates.{name}.input_schema");
    let parsed = serde_json::from_str::<Value>(&written.json).map_err(|error| error.to_string());
    let (validator, mut schema) = match parsed.and_then(|schema| Ok((Arc::new(Schema::compile_within(&schema, age, sharing)?), schema))) {
        Ok(compiled) => compiled,
        Err(why) => {
            let schema = serde_json::from_str(&written.json).unwrap_or_default();
            problems.extend(schema_keywords::errors(&path, &schema, format!("`input_schema` is no JSON Schema: {why}")));
            return Compiled::default();
        }
    };
    problems.extend(schema_keywords::check(&path, &schema, true));
    remove_unfit(&path, &mut schema, problems);
    let (input_schema, shared) = (Some(schema.clone()), Some(Arc::clone(&validator)));
    let check = move |given: Value| {
        let given = with_defaults(&schema, &given).unwrap_or(given);
        let violations: Vec<_> =
            validator.violations(&given).iter().map(|found| format!("with{}: {}", found.path, found.message)).collect();
        if violations.is_empty() { Ok(given) } else { Err(violations.join("; ")) }
    };
    Compiled { used: UsedTemplate { name: String::new(), input_schema, check: Some(ParameterCheck(Arc::new(check))) }, validator: shared }
}

/// Checks what can be known of `with` before a run, and returns the parameters that are known. Fills in defaults, and takes out the
/// references to secrets. `path` is the path of the step. Also returns the new `with`.
pub(super) fn check(
    (path, template): (&str, &str),
    with: &mut Option<Template>,
    compiled: &Compiled,
    problems: &mut Vec<Problem>,
) -> (Known, Value) {
    let mut given = match with.as_ref().map_or(Ok(Value::Object(Map::new())), |with| serde_json::from_str(&with.json)) {
        Ok(Value::Object(given)) => given,
        // The run checks a value that is computed as a whole. The converter reports a text that is no JSON.
        Ok(Value::String(text)) if fixed::has_expression(&text) => return (Known::new(), text.into()),
        Err(_) => return (Known::new(), Value::Null),
        Ok(other) => {
            let problem = Problem::error(format!("{path}.with"), "wrong-type", "the parameters of a template are a mapping");
            problems.push(problem.with_hint("write `with: {name: value}`"));
            return (Known::new(), other);
        }
    };
    if let (Some(schema), Some(validator)) = (&compiled.used.input_schema, &compiled.validator) {
        check_names((path, &cut(template, NAME_CHARS_SHOWN)), &given, schema, problems);
        check_values(path, &given, validator, problems);
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            if let Some(default) = property.get("default").filter(|_| !given.contains_key(name) && is_plain(schema)) {
                given.insert(name.clone(), fixed::map_texts(default, &|text| text.replace("${", "$${")));
            }
        }
    }
    let known = fixed::known(&format!("{path}.with"), &mut given, problems);
    let given = Value::Object(given);
    *with = Some(Template { json: given.to_string() });
    (known, given)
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
    let taken: BTreeSet<&str> = names().collect();
    for name in given.keys().filter(|name| !taken.contains(name.as_str())) {
        let hint = || match closest(name, names()) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("it takes: {}", names().collect::<Vec<_>>().join(", ")),
        };
        let message = format!("the template `{template}` has no parameter `{name}`");
        problems.push(Problem {
            warning: !is_closed,
            hint: (problems.len() < HINTED_MAX).then(|| hint().into()),
            ..Problem::error(format!("{path}.with.{name}"), "unknown-parameter", message)
        });
    }
}

/// Checks the values that have no expressions.
fn check_values(path: &str, given: &Map<String, Value>, schema: &Schema, problems: &mut Vec<Problem>) {
    let literals = given.iter().filter(|(_, value)| fixed::is_literal(value));
    let literals = literals.map(|(name, value)| (name.clone(), fixed::map_texts(value, &|text| text.replace("$${", "${"))));
    let violations = schema.violations_for_plan(&Value::Object(literals.collect()));
    for found in violations.into_iter().filter(|found| !found.path.is_empty()) {
        let message = format!("`with{}` does not fit the template's `input_schema`: {}", found.path, found.message);
        problems.push(Problem::error(format!("{path}.with{}", found.path), "invalid-parameter", message));
    }
}
