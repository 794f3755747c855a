//! Gives parameters to the fields of a template's steps that take no text, such as `retry.max_attempts`.
//!
//! Such a field can't hold `${input.NAME}`, so the reader notes it in the step's `from_parameters`.

use prost::Message as _;
use quorus_engine::Problem;
use quorus_proto::v1::{Step, Template};
use serde_json::{Value, json};

use super::{fixed::Known, inner_steps};
use crate::{language::schema, reader::read::read_part};

/// The parameters of one use.
pub(super) struct Parameters<'p> {
    pub(super) known: &'p Known,
    pub(super) with: Option<&'p Template>,
    pub(super) schema: Option<&'p Value>,
}

impl Parameters<'_> {
    /// Sets the fields that `from_parameters` names, at any depth. `path` is the path of the list.
    pub(super) fn set_fields(&self, path: &str, steps: &mut [Step], problems: &mut Vec<Problem>) {
        for (index, step) in steps.iter_mut().enumerate() {
            for (field, name) in std::mem::take(&mut step.from_parameters) {
                problems.extend(self.set(&format!("{path}[{index}].{field}"), step, &field, &name).err());
            }
            if let Some((kind, inner)) = inner_steps(step) {
                self.set_fields(&format!("{path}[{index}].{kind}.steps"), inner, problems);
            }
        }
    }

    fn set(&self, path: &str, step: &mut Step, field: &str, name: &str) -> Result<(), Problem> {
        if schema::fields_to_parameter(field).is_none() {
            return Err(Problem::error(path, "unknown-field", format!("a step has no field `{field}` that `from_parameters` can set")));
        }
        let Some(value) = self.value(path, name)? else { return Ok(()) };
        let part = field.rsplit('.').fold(value.clone(), |inner, key| json!({key: inner}));
        let misfit = |why: String| Problem::error(path, "invalid-parameter", format!("the parameter `{name}` does not fit: {why}"));
        let part = read_part(&part.to_string(), &schema::step()).map_err(|found| misfit(found.message).with_hint(found.hint))?;
        step.merge(part.encode_to_vec().as_slice()).map_err(|error| misfit(error.to_string()))
    }

    /// `None` for an optional parameter that the use leaves out. The field then keeps its default.
    fn value(&self, path: &str, name: &str) -> Result<Option<&Value>, Problem> {
        if let Some(value) = self.known.get(name) {
            return Ok(Some(value).filter(|value| !value.is_null()));
        }
        let given: Value = self.with.and_then(|with| serde_json::from_str(&with.json).ok()).unwrap_or_default();
        if given.is_string() || given.get(name).is_some() {
            let message = format!("the parameter `{name}` is computed, but this field must be known when the workflow is applied");
            return Err(Problem::error(path, "invalid-parameter", message).with_hint("write its value in `with`, without `${...}`"));
        }
        match self.schema.and_then(|schema| schema["properties"].as_object()) {
            Some(properties) if properties.contains_key(name) => Ok(None),
            Some(properties) => {
                let problem = Problem::error(path, "not-in-schema", format!("the template's `input_schema` has no parameter `{name}`"));
                Err(problem.with_hint(match schema::closest(name, properties.keys().map(String::as_str)) {
                    Some(meant) => format!("did you mean `{meant}`?"),
                    None => "add it to `properties`".to_owned(),
                }))
            }
            None => Err(Problem::error(path, "missing-parameter", format!("the use gives no parameter `{name}`"))
                .with_hint("add it to `with`, or make it optional in the template's `input_schema`")),
        }
    }
}
