//! [`load`]: converts a text to a plan, or returns everything that is wrong with it.

use std::sync::Arc;

use quorus_engine::Definition;
use quorus_proto::v1::Workflow;

use crate::{
    Library, Problem, Related,
    diagnostics::{diagnostic::Diagnostic, finding::Source},
    document::parse::parse,
    reader::read::{PLACED_MAX, Read, read, read_all},
    templates::origins::{Traced, Within},
    workflow::{check::check_traced, engine::Plan, size::Age},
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
pub fn diagnose(read: Read) -> Result<Loaded, Vec<Diagnostic>> {
    diagnose_with(read, &Library::default())
}

/// Like [`diagnose`], with the templates of a library.
pub(crate) fn diagnose_with(mut read: Read, library: &Library) -> Result<Loaded, Vec<Diagnostic>> {
    let Some(mut workflow) = read.workflow.clone() else { return Err(read.into_diagnostics()) };
    library.complete(&mut workflow);
    let (plan, mut problems, origins, definition) = check_traced(&workflow, Age::New, library.is_partial);
    problems.extend(origins.overruled(&read.source_map).into_iter().map(|problem| Traced {
        problem,
        within: None,
        unknown: None,
        is_misspelt: false,
    }));
    for traced in &mut problems {
        let Some(name) = &traced.unknown else { continue };
        let (meant, may_be_elsewhere) = (library.meant(&workflow, name), traced.may_be_elsewhere());
        let (problem, is_misspelt) = (&mut traced.problem, traced.is_misspelt || meant.is_some());
        let remedy = library.remedy.filter(|_| !is_misspelt).map(Into::into);
        problem.hint = meant.map(|name| format!("did you mean `{name}`?").into()).or(remedy).or(problem.hint.take());
        problem.warning &= may_be_elsewhere && !is_misspelt;
        if problem.warning {
            problem.message = format!("{} here, so its use is not checked", problem.message);
            problem.hint = Some("the cluster may have it, and checks the use when the workflow is applied".into());
        }
    }
    if plan.is_none() || !read.is_ok() {
        // This often follows from an error, such as a misspelt `with`.
        problems.retain(|traced| !["missing-command", "missing-image"].contains(&traced.problem.code));
    }
    if library.warns_of_repeats && plan.is_some() && read.is_ok() {
        problems.extend(super::repeats::warnings(&workflow));
        problems.extend(super::order::warnings(&workflow));
        problems.extend(plan.iter().flat_map(super::unapproved::warnings));
    }
    let mut places = problems.iter().take(PLACED_MAX).map(|traced| in_template(&read, (&workflow, library), traced));
    let placed: Vec<_> = problems.iter().map(|traced| (&traced.problem, places.next().flatten())).collect();
    read.add_placed(placed);
    match plan {
        Some(plan) if read.is_ok() => Ok(Loaded { workflow, definition, plan: Arc::new(plan), warnings: read.diagnostics }),
        _ => Err(read.into_diagnostics()),
    }
}

/// Shows a problem of a template at its use, with its line in the template. `None` for other problems.
fn in_template(read: &Read, (workflow, library): (&Workflow, &Library), Traced { problem, within, .. }: &Traced) -> Option<Diagnostic> {
    let Within { template, step: (path, _) } = within.as_ref()?;
    let written = format!("spec.templates.{template}");
    let found = if read.source_map.key(&written).is_some() {
        Some((read.locate(problem), None))
    } else {
        let copy = workflow.spec.as_ref()?.templates.get(template);
        let of_template = copy.and_then(|copy| library.entry(&copy.copied_from)?.read.as_ref());
        let path = problem.path.replacen(&written, "spec", 1);
        of_template.map(|other| (other.locate(&Problem { path, ..problem.clone() }), Some(other.text())))
    };
    let at_use = read.locate(&Problem { path: format!("{path}.use"), offset: None, ..problem.clone() });
    let Some((inside, text)) = found else {
        return Some(Diagnostic { message: format!("{} (in template `{template}`, at `{}`)", problem.message, problem.path), ..at_use });
    };
    let message = format!("{} (in template `{template}`, {}:{}:{})", problem.message, inside.source, inside.line, inside.column);
    let label = if inside.label.is_empty() { "in the template".to_owned() } else { inside.label };
    let elsewhere = text.map(|text| (inside.source, text.into()));
    let related = Some(Related { message: label, line: inside.line, column: inside.column, span: inside.span, elsewhere });
    Some(Diagnostic { message, label: "used here".to_owned(), related, ..at_use })
}
