//! [`load`]: converts a text to a plan, or returns everything that is wrong with it.

use std::sync::Arc;

use quorus_engine::Definition;
use quorus_proto::v1::Workflow;

use crate::{
    diagnostics::{diagnostic::Diagnostic, finding::Source},
    document::parse::parse,
    reader::read::{Read, read, read_all},
    workflow::{check::check_with_origins, compile::compile, engine::Plan},
};

/// A definition without errors, in all its forms.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The definition as it was written.
    pub workflow: Workflow,
    /// The definition in the engine's form.
    pub definition: Definition,
    /// The plan that runs execute.
    pub plan: Arc<Plan>,
    /// Warnings about the definition.
    pub warnings: Vec<Diagnostic>,
}

/// Reads, converts and plans a text with one definition. `name` is the name of the text in
/// messages, such as that of the file.
///
/// # Errors
/// Returns all errors and warnings in the order of the text.
pub fn load(text: &str, name: &str) -> Result<Loaded, Vec<Diagnostic>> {
    diagnose(read(text, name))
}

/// Loads each definition of a text in which `---` separates several.
pub fn load_all(text: &str, name: &str) -> Vec<Result<Loaded, Vec<Diagnostic>>> {
    read_all(text, name).into_iter().map(diagnose).collect()
}

/// Everything that is wrong with a text as YAML or JSON, whatever it is meant to define.
pub fn syntax(text: &str, name: &str) -> Vec<Diagnostic> {
    let source = Source::new(text, name);
    let found = parse(text).into_iter().flat_map(|document| document.findings);
    found.map(|finding| finding.place(&source)).filter(Diagnostic::is_error).collect()
}

/// Adds the problems that the converter and the planner find to those of the reader, each with its
/// position in the text.
///
/// # Errors
/// Returns all errors and warnings in the order of the text.
pub fn diagnose(mut read: Read) -> Result<Loaded, Vec<Diagnostic>> {
    let Some(workflow) = read.workflow.clone() else { return Err(read.into_diagnostics()) };
    let (plan, mut problems, inherited) = check_with_origins(&workflow);
    problems.extend(inherited.overruled(&read.source_map));
    if plan.is_none() || !read.is_ok() {
        // This often follows from an error, such as a misspelt `with`.
        problems.retain(|problem| !["missing-command", "missing-image"].contains(&problem.code));
    }
    read.add(&problems);
    match (plan, compile(&workflow)) {
        (Some(plan), Ok(definition)) if read.is_ok() => {
            Ok(Loaded { workflow, definition, plan: Arc::new(plan), warnings: read.diagnostics })
        }
        _ => Err(read.into_diagnostics()),
    }
}
