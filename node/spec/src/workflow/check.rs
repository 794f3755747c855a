//! Finds all mistakes in a message, whether a person or a program wrote it.

use quorus_engine::{Definition, Kind, StepDefinition};
use quorus_proto::v1::Workflow;
use serde_json::Value;

use crate::templates::{
    expand::UNKNOWN_TEMPLATE,
    origins::{Origins, Traced},
};
use crate::{
    values::{schema_defaults, validate::Schema},
    workflow::{
        compile,
        engine::{self, Plan, Problem},
        header,
    },
};

/// Checks a message and plans it. There is a plan exactly if no problem is an error. The problems
/// may include warnings.
pub fn check(workflow: &Workflow) -> (Option<Plan>, Vec<Problem>) {
    let (plan, problems, ..) = check_traced(workflow, false);
    (plan, problems.into_iter().map(Traced::told).collect())
}

/// Like [`check`]. Also returns where the problems and the parts of steps come from, and the definition. With `is_partial`, a missing
/// template is only a warning.
pub(crate) fn check_traced(workflow: &Workflow, is_partial: bool) -> (Option<Plan>, Vec<Traced>, Origins, Definition) {
    let mut problems = header::check(workflow);
    let (mut definition, mut found, origins) = compile::lenient(workflow);
    found.iter_mut().filter(|problem| problem.code == UNKNOWN_TEMPLATE).for_each(|problem| problem.warning = is_partial);
    problems.append(&mut found);
    let written_schema = definition.input_schema.clone();
    schemas(&definition, &mut problems);
    if let Some(schema) = &mut definition.input_schema {
        schema_defaults::remove_unfit("spec.input_schema", schema, &mut problems);
    }
    let (plan, found) = engine::plan(&definition);
    // Skip what the planner reports about a part that is already known to be wrong.
    let new: Vec<Problem> =
        found.into_iter().filter(|new| !problems.iter().any(|known| !known.warning && covers(&known.path, &new.path))).collect();
    problems.extend(new);
    let broken = problems.iter().any(|problem| !problem.warning);
    (plan.filter(|_| !broken), origins.trace(problems), origins, Definition { input_schema: written_schema, ..definition })
}

/// True if the path `inner` is `outer` or a part of it.
pub(crate) fn covers(outer: &str, inner: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Checks that all schemas in the definition are valid JSON Schemas.
fn schemas(definition: &Definition, problems: &mut Vec<Problem>) {
    if let Some(schema) = &definition.input_schema {
        is_schema("spec.input_schema", schema, problems);
    }
    for (name, schema) in &definition.signals {
        let path = format!("spec.signals.{name}");
        is_schema(&path, schema, problems);
        schema_defaults::warn_of_unused(&path, schema, problems);
    }
    for (field, steps) in [("steps", &definition.steps), ("finally", &definition.finally), ("on_attention", &definition.on_attention)] {
        output_schemas(&format!("spec.{field}"), steps, problems);
    }
}

fn output_schemas(path: &str, steps: &[StepDefinition], problems: &mut Vec<Problem>) {
    for (index, step) in steps.iter().enumerate() {
        let path = format!("{path}[{index}]");
        if let Some(schema) = &step.output_schema {
            let path = format!("{path}.output_schema");
            is_schema(&path, schema, problems);
            schema_defaults::warn_of_unused(&path, schema, problems);
        }
        match &step.kind {
            Some(Kind::Group(group)) => output_schemas(&format!("{path}.group.steps"), &group.steps, problems),
            Some(Kind::ForEach(each)) => output_schemas(&format!("{path}.for_each.steps"), &each.steps, problems),
            Some(Kind::Repeat(repeat)) => output_schemas(&format!("{path}.repeat.steps"), &repeat.steps, problems),
            _ => {}
        }
    }
}

fn is_schema(path: &str, schema: &Value, problems: &mut Vec<Problem>) {
    if let Err(why) = Schema::compile(schema) {
        problems.push(Problem::error(path, "invalid-schema", format!("`{path}` is no JSON Schema: {why}")));
    }
}
