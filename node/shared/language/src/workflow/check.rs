//! Finds all mistakes in a message, whether a person or a program wrote it.

use std::collections::BTreeSet;

use quorus_engine::{Definition, Kind, StepDefinition};
use quorus_proto::v1::Workflow;
use serde_json::Value;

use crate::templates::{
    expand::UNKNOWN_TEMPLATE,
    origins::{Origins, Traced, prefixes},
};
use crate::{
    values::{schema_defaults, schema_keywords, validate::Schema},
    workflow::{
        compile,
        engine::{self, Plan, Problem},
        header,
        size::Age,
    },
};

/// Checks a message and plans it. There is a plan exactly if no problem is an error. The problems
/// may include warnings. Use [`check_new`] for a workflow that no cluster has accepted yet.
pub fn check(workflow: &Workflow) -> (Option<Plan>, Vec<Problem>) {
    let (plan, problems, ..) = check_traced(workflow, Age::Stored, false);
    (plan, problems.into_iter().map(Traced::told).collect())
}

/// Like [`check`], with the limits of size that stored workflows need not meet.
pub fn check_new(workflow: &Workflow) -> (Option<Plan>, Vec<Problem>) {
    let (plan, problems, ..) = check_traced(workflow, Age::New, false);
    (plan, problems.into_iter().map(Traced::told).collect())
}

/// Like [`check`]. Also returns where the problems and the parts of steps come from, and the definition. With `is_partial`, a missing
/// template is only a warning.
pub(crate) fn check_traced(workflow: &Workflow, age: Age, is_partial: bool) -> (Option<Plan>, Vec<Traced>, Origins, Definition) {
    let mut problems = header::check(workflow);
    let (mut definition, mut found, origins) = match compile::lenient(workflow, age) {
        Ok(converted) => converted,
        Err(excess) => return (None, vec![*excess], Origins::default(), Definition::default()),
    };
    found.iter_mut().filter(|problem| problem.code == UNKNOWN_TEMPLATE).for_each(|problem| problem.warning = is_partial);
    problems.append(&mut found);
    let written_schema = definition.input_schema.clone();
    let is_usable = written_schema.as_ref().is_some_and(|schema| is_schema("spec.input_schema", schema, age, &mut problems));
    schemas(&definition, age, &mut problems);
    if let Some(schema) = definition.input_schema.as_mut().filter(|_| is_usable) {
        schema_defaults::remove_unfit("spec.input_schema", schema, &mut problems);
    }
    let (plan, found) = engine::plan(&definition, age);
    // Skip what the planner reports about a part that is already known to be wrong.
    let wrong: BTreeSet<&str> = problems.iter().filter(|known| !known.warning).map(|known| known.path.as_str()).collect();
    let new: Vec<Problem> = found.into_iter().filter(|new| !prefixes(&new.path).any(|outer| wrong.contains(outer))).collect();
    problems.extend(new);
    let broken = problems.iter().any(|problem| !problem.warning);
    (plan.filter(|_| !broken), origins.trace(problems), origins, Definition { input_schema: written_schema, ..definition })
}

/// True if the path `inner` is `outer` or a part of it.
pub(crate) fn covers(outer: &str, inner: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Checks that the schemas of signals and outputs are valid JSON Schemas.
fn schemas(definition: &Definition, age: Age, problems: &mut Vec<Problem>) {
    let mut valid = BTreeSet::new();
    for (name, schema) in &definition.signals {
        let path = format!("spec.signals.{name}");
        is_schema(&path, schema, age, problems);
        schema_defaults::warn_of_unused(&path, schema, problems);
    }
    for (field, steps) in [("steps", &definition.steps), ("finally", &definition.finally), ("on_attention", &definition.on_attention)] {
        output_schemas(&format!("spec.{field}"), steps, age, &mut valid, problems);
    }
}

/// `valid` has the schemas that were compiled before. Each use of a template repeats them.
fn output_schemas(path: &str, steps: &[StepDefinition], age: Age, valid: &mut BTreeSet<String>, problems: &mut Vec<Problem>) {
    for (index, step) in steps.iter().enumerate() {
        let path = format!("{path}[{index}]");
        if let Some(schema) = &step.output_schema {
            let path = format!("{path}.output_schema");
            let text = schema.to_string();
            if !valid.contains(&text) && is_schema(&path, schema, age, problems) {
                valid.insert(text);
            }
            schema_defaults::warn_of_unused(&path, schema, problems);
        }
        if let Some(Kind::Group(group)) = step.compensate.as_ref().and_then(|undo| undo.kind.as_ref()) {
            output_schemas(&format!("{path}.compensate.group.steps"), &group.steps, age, valid, problems);
        }
        match &step.kind {
            Some(Kind::Group(group)) => output_schemas(&format!("{path}.group.steps"), &group.steps, age, valid, problems),
            Some(Kind::ForEach(each)) => output_schemas(&format!("{path}.for_each.steps"), &each.steps, age, valid, problems),
            Some(Kind::Repeat(repeat)) => output_schemas(&format!("{path}.repeat.steps"), &repeat.steps, age, valid, problems),
            _ => {}
        }
    }
}

fn is_schema(path: &str, schema: &Value, age: Age, problems: &mut Vec<Problem>) -> bool {
    let Err(why) = Schema::compile_within(schema, age, 1) else {
        problems.extend(schema_keywords::check(path, schema, !path.ends_with(".output_schema")));
        return true;
    };
    problems.extend(schema_keywords::errors(path, schema, format!("`{path}` is no JSON Schema: {why}")));
    false
}
