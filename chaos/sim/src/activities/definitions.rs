//! Short ways to write the definitions of a load, and their shapes.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail};
use quorus_check::record::{Prediction, Shape, StepShape};
use quorus_sdk::v1::{self, any_definition::Definition};

/// A document of any kind. `name` may be `NAMESPACE/NAME`, and `spec` has the fields in flow style, without braces.
pub(crate) fn document(kind: &str, name: &str, spec: &str) -> String {
    let name = name.split_once('/').map_or_else(|| name.to_owned(), |(namespace, name)| format!("{name}, namespace: {namespace}"));
    format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

/// The document of a workflow, such as `workflow("one", "steps: [{id: a, set: 1}]")`.
pub(crate) fn workflow(name: &str, spec: &str) -> String {
    document("Workflow", name, spec)
}

/// Reads a document of any kind.
pub(crate) fn definition(text: &str) -> anyhow::Result<v1::AnyDefinition> {
    let read = quorus_language::read_resources(text, "definition").pop().context("the definition is empty")?;
    let decoded = match read.kind.as_str() {
        // Only the cluster knows the templates that a workflow uses.
        "Workflow" if !text.contains("use:") => quorus_language::load(text, &read.name).map(|loaded| Definition::Workflow(loaded.workflow)),
        "Workflow" => read.decode().map(Definition::Workflow),
        "Schedule" => read.decode().map(Definition::Schedule),
        "Trigger" => read.decode().map(Definition::Trigger),
        "Slo" => read.decode().map(Definition::Slo),
        "Maintenance" => read.decode().map(Definition::Maintenance),
        "Limit" => read.decode().map(Definition::Limit),
        "Secret" => read.decode().map(Definition::Secret),
        "Access" => read.decode().map(Definition::Access),
        "Notifier" => read.decode().map(Definition::Notifier),
        "Calendar" => read.decode().map(Definition::Calendar),
        "Policy" => read.decode().map(Definition::Policy),
        "Template" => read.decode().map(Definition::Template),
        _ => bail!("this is no definition: {text}"),
    };
    let decoded = decoded.map_err(|found| {
        let found: Vec<&str> = found.iter().map(|diagnostic| diagnostic.message.as_str()).collect();
        anyhow!("{} {} is invalid: {}", read.kind, read.name, found.join("; "))
    })?;
    Ok(v1::AnyDefinition { definition: Some(decoded) })
}

/// The shape of a step. A `task` has the default `retry`.
pub(crate) fn step(path: &str, kind: &str, needs: &[&str]) -> StepShape {
    StepShape {
        step: path.to_owned(),
        kind: kind.to_owned(),
        needs: needs.iter().map(|need| (*need).to_owned()).collect(),
        attempts_max: if kind == "task" { 3 } else { 0 },
        retry_after_ms: if kind == "task" { 1000 } else { 0 },
        ..StepShape::default()
    }
}

/// The shape of a workflow whose runs end with a status such as `RUN_STATUS_SUCCEEDED`. An empty one predicts nothing.
pub(crate) fn shape(workflow: &str, steps: Vec<StepShape>, status: &str) -> Shape {
    let predictions = BTreeMap::from([(String::new(), Prediction { status: status.to_owned(), ..Prediction::default() })]);
    Shape { workflow: workflow.to_owned(), steps, predictions, ..Shape::default() }
}
