//! Compiles the schema of the values that an approval asks for.

use std::sync::Arc;

use quorus_engine::{AskedValues, ParameterCheck, Problem};
use quorus_proto::v1::JsonValue;
use serde_json::{Value, json};

use super::Compiler;
use crate::{
    Schema, has_write_only,
    values::{
        schema_defaults::{remove_unfit, with_defaults},
        schema_keywords,
    },
};

/// With one of these keywords, a schema itself says which other members it allows.
const OPEN_BY: [&str; 7] = ["additionalProperties", "unevaluatedProperties", "patternProperties", "allOf", "anyOf", "oneOf", "$ref"];
/// Maximum size of the schema. Lists of approvals have it.
const SCHEMA_BYTES_MAX: usize = 16 * 1024;
/// Each approval keeps its compiled schema. This many share the memory that one schema may take for regular expressions.
const SHARING: usize = 16;

impl Compiler {
    pub(super) fn asked_values(&mut self, path: &str, written: Option<&JsonValue>) -> Option<Arc<AskedValues>> {
        let mut schema = self.json(path, written)?;
        let validator = match closed(&mut schema).and_then(|()| compiled(&schema, self.size.age)) {
            Ok(validator) => validator,
            Err((message, hint)) => {
                self.problems.push(Problem::error(path, "invalid-schema", message).with_hint(hint));
                return None;
            }
        };
        self.problems.extend(schema_keywords::check(path, &schema, true));
        remove_unfit(path, &mut schema, &mut self.problems);
        for (name, _) in schema["properties"].as_object().into_iter().flatten().filter(|(_, one)| one["default"].to_string().contains("${"))
        {
            let problem =
                Problem::error(format!("{path}.properties.{name}.default"), "expression-not-allowed", "a default is a fixed value");
            self.problems.push(problem.with_hint("leave it out, and read the value as `steps.<id>.output.values.?name.orValue(...)`"));
        }
        let members = json!({"approved_by": {"type": "array"}, "values": schema});
        let output_schema = json!({"type": "object", "properties": members, "additionalProperties": false});
        let with_these = schema.clone();
        let check = move |given: Value| {
            let given = with_defaults(&with_these, &given).unwrap_or(given);
            let wrong: Vec<_> =
                validator.violations(&given).iter().map(|found| format!("values{}: {}", found.path, found.message)).collect();
            if wrong.is_empty() { Ok(given) } else { Err(wrong.join("; ")) }
        };
        Some(Arc::new(AskedValues { schema, output_schema, check: ParameterCheck(Arc::new(check)) }))
    }
}

/// A message and its hint.
type Mistake = (String, &'static str);
const EXAMPLE: &str = "for example `{required: [ticket], properties: {ticket: {type: string}}}`";

/// Makes the schema refuse other members. Otherwise a misspelt name would leave the default in force.
fn closed(schema: &mut Value) -> Result<(), Mistake> {
    let is_object = schema.get("type").is_none_or(|name| name == "object");
    if !is_object || schema["properties"].as_object().is_none_or(serde_json::Map::is_empty) {
        return Err(("the schema of an approval needs `properties`, one for each value".to_owned(), EXAMPLE));
    }
    if has_write_only(schema) {
        return Err(("the values of an approval are shown, so none can be `writeOnly`".to_owned(), "use a secret"));
    }
    if schema.to_string().len() > SCHEMA_BYTES_MAX {
        return Err((format!("the schema has more than {} KiB", SCHEMA_BYTES_MAX >> 10), "ask for fewer values"));
    }
    schema["type"] = "object".into();
    if OPEN_BY.iter().all(|keyword| schema.get(keyword).is_none()) {
        schema["additionalProperties"] = false.into();
    }
    Ok(())
}

fn compiled(schema: &Value, age: crate::workflow::size::Age) -> Result<Schema, Mistake> {
    Schema::compile_within(schema, age, SHARING).map_err(|why| (format!("`input_schema` is no JSON Schema: {why}"), EXAMPLE))
}
