//! Gives parameters to the fields of a template's steps that take no text, such as `retry.max_attempts`.
//!
//! Such a field can't hold `${input.NAME}`, so the reader notes it in the step's `from_parameters`. If a use leaves out an optional
//! parameter, the field keeps its default, also in the templates that the parameter is passed on to.

use std::collections::BTreeMap;

use prost::Message as _;
use quorus_engine::Problem;
use quorus_proto::v1::{Compensation, Step, Template, TemplateSpec, UseStep, compensation, step::Kind, wait_step};
use serde_json::{Map, Value, json};

use super::{
    fixed::{Known, parameter},
    inner_steps,
};
use crate::{language::schema, reader::read::read_part, workflow::size::Size};

/// The parameters of one use.
pub(super) struct Parameters<'p> {
    pub(super) known: &'p Known,
    /// The `with` of the use, with defaults. It is a text if it is computed as a whole.
    pub(super) given: Value,
    pub(super) schema: &'p Value,
    pub(super) templates: &'p BTreeMap<String, TemplateSpec>,
    pub(super) size: &'p Size,
}

impl Parameters<'_> {
    /// Sets the fields that `from_parameters` names, at any depth. `path` is the path of the list.
    pub(super) fn set_fields(&self, path: &str, steps: &mut [Step], problems: &mut Vec<Problem>) {
        for (index, step) in steps.iter_mut().enumerate() {
            if self.size.excess().is_some() {
                return;
            }
            let path = format!("{path}[{index}]");
            for (field, name) in std::mem::take(&mut step.from_parameters) {
                problems.extend(self.set(&path, step, &field, &name).err());
            }
            problems.extend(self.check_computed_durations(&path, step).err());
            if let Some(Kind::Use(used)) = &step.kind {
                self.pass_on(&path, used, &mut step.with);
            }
            if let Some(Compensation { kind: Some(compensation::Kind::Use(used)), with, .. }) = &mut step.compensate {
                self.pass_on(&path, used, with);
            }
            if let Some((kind, inner)) = inner_steps(step) {
                self.set_fields(&format!("{path}.{kind}.steps"), inner, problems);
            }
        }
    }

    fn set(&self, path: &str, step: &mut Step, field: &str, name: &str) -> Result<(), Problem> {
        let error = |code, message: String| Problem::error(format!("{path}.{field}"), code, message);
        if schema::fields_to_parameter(field).is_none() {
            return Err(error("unknown-field", format!("a step has no field `{field}` that `from_parameters` can set")));
        }
        match (self.known.get(name), self.schema["properties"].as_object()) {
            (Some(Value::Null), _) => Ok(()),
            (Some(value), _) => {
                let part = read_field(path, field, name, value)?;
                self.size.add_copied(path, part.len());
                step.merge(part.as_slice()).map_err(|why| error("invalid-parameter", why.to_string()))
            }
            _ if self.is_given(name) => {
                let message = format!("the parameter `{name}` is computed, but this field must be known when the workflow is applied");
                Err(error("invalid-parameter", message).with_hint("give it a value without `${...}`, in each use that passes it on"))
            }
            (None, Some(properties)) if properties.contains_key(name) => Ok(()),
            (None, Some(properties)) => {
                let problem = error("not-in-schema", format!("the template's `input_schema` has no parameter `{name}`"));
                Err(problem.with_hint(match schema::closest(name, properties.keys().map(String::as_str)) {
                    Some(meant) => format!("did you mean `{meant}`?"),
                    None => "add it to `properties`".to_owned(),
                }))
            }
            (None, None) => Err(error("missing-parameter", format!("the use gives no parameter `{name}`"))
                .with_hint("add it to `with`, or make it optional in the template's `input_schema`")),
        }
    }

    /// `timeout` and `wait.for` take any expression. If that is only a parameter, its mistakes need not wait for a run.
    fn check_computed_durations(&self, path: &str, step: &mut Step) -> Result<(), Problem> {
        let only_parameter = |source: &str| parameter(&format!("${{{source}}}")).map(str::to_owned);
        let check = |field, name: &str| self.known.get(name).map_or(Ok(()), |value| read_field(path, field, name, value).map(drop));
        if let Some(name) = only_parameter(&step.timeout_expression) {
            check("timeout", &name)?;
            if self.is_left_out(&name) {
                step.timeout_expression.clear();
            }
        }
        if let Some(Kind::Wait(wait)) = &step.kind
            && let Some(wait_step::When::ForExpression(source)) = &wait.when
            && let Some(name) = only_parameter(source)
        {
            check("wait.for", &name)?;
        }
        Ok(())
    }

    /// Lets a use inside of the template see which parameters are known, and which are left out.
    fn pass_on(&self, path: &str, used: &UseStep, with: &mut Option<Template>) {
        let (Some(with), Some(given)) = (with, self.given.as_object()) else { return };
        let inner = self.templates.get(&used.name).and_then(|inner| inner.input_schema.as_ref());
        let schema_bytes = inner.map_or(0, |schema| schema.json.len());
        let inner: Value = inner.and_then(|schema| serde_json::from_str(&schema.json).ok()).unwrap_or_default();
        let mut passed: Map<String, Value> = match serde_json::from_str(&with.json) {
            Ok(Value::Object(passed)) => passed,
            Ok(Value::String(text)) if text.replace(' ', "") == "${input}" => {
                let needed = required(&inner).filter(|name| inner["properties"][name].get("default").is_none());
                let names = given.keys().map(String::as_str).chain(needed);
                names.map(|name| (name.to_owned(), format!("${{input[{name:?}]}}").into())).collect()
            }
            _ => return,
        };
        let is_left_out = |value: &Value| value.as_str().and_then(parameter).is_some_and(|name| self.is_left_out(name));
        passed.retain(|name, value| !is_left_out(value) || required(&inner).any(|required| required == name));
        *with = Template { json: Value::Object(passed).to_string() };
        self.size.add_copied(path, schema_bytes + with.json.len());
    }

    fn is_given(&self, name: &str) -> bool {
        self.given.is_string() || self.given.get(name).is_some()
    }

    /// True for an optional parameter that has no value, and gets none in the run.
    fn is_left_out(&self, name: &str) -> bool {
        let has_no_default = self.schema["properties"].get(name).is_some_and(|property| property.get("default").is_none());
        has_no_default && !self.is_given(name) && required(self.schema).all(|required| required != name)
    }
}

fn required(schema: &Value) -> impl Iterator<Item = &str> {
    schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Reads a value as if it was written in this field of the step at `path`. Returns an encoded step with only that field.
fn read_field(path: &str, field: &str, name: &str, value: &Value) -> Result<Vec<u8>, Problem> {
    let part = field.rsplit('.').fold(value.clone(), |inner, key| json!({key: inner}));
    read_part(&part.to_string(), &schema::step()).map(|part| part.encode_to_vec()).map_err(|found| {
        let message = format!("the parameter `{name}` does not fit: {}", found.message);
        Problem::error(format!("{path}.{field}"), "invalid-parameter", message).with_hint(found.hint)
    })
}
