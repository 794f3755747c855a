//! Definitions that are not workflows. They are read here and checked by the cluster. All mistakes
//! are shown at their places in the text.

use std::collections::HashSet;

use prost::{Message, Name};
use quorus_language::{
    Diagnostic, Problem,
    applying::{Definition, Kind},
    place, read_resource, read_resources, render_all,
};
use quorus_sdk::{Client, Error, exit_code, v1};
use serde_json::{Value, json};

use super::{
    definition,
    source::{self, Source},
};
use crate::{
    base::{
        Failure, Globals, client,
        namespaces::{Listed, Scope},
    },
    output::term,
};

/// A definition, with the text that it was read from.
pub(crate) struct Defined<M> {
    pub(crate) message: M,
    source: Source,
}

/// Reads all definitions of one kind, and shows all mistakes.
pub(crate) fn read_all<M: Message + Name + Default>(paths: &[String]) -> Result<Vec<Defined<M>>, Failure> {
    let mut read = Vec::new();
    let mut broken = false;
    let sources = source::read_all(paths)?;
    for source in sources.iter().flat_map(source::documents).filter(has_definition) {
        refuse_other_kind(&source, M::NAME)?;
        match read_resource::<M>(&source.text, &source.name, M::NAME) {
            Ok(message) => read.push(Defined { message, source }),
            Err(found) => {
                broken = true;
                show(&found, &source);
            }
        }
    }
    if broken { Err(Failure::silent(exit_code::ERROR)) } else { Ok(read) }
}

/// Fails in one line for a definition of another kind, of which every field would be a mistake.
fn refuse_other_kind(document: &Source, wanted: &str) -> Result<(), Failure> {
    let is_other = |read: &quorus_language::ReadResource| read.kind != wanted && Kind::named(&read.kind).is_some();
    let Some(other) = read_resources(&document.text, &document.name).into_iter().find(is_other) else { return Ok(()) };
    let message = format!("{}: `{}` is a {}, expected a {wanted}", document.name, other.name, other.kind);
    Err(Failure::error(message).hint("`quorus apply` takes definitions of all kinds"))
}

/// False for an empty document, such as the one after a last `---`.
fn has_definition(document: &Source) -> bool {
    !read_resources(&document.text, &document.name).is_empty()
}

/// Reads the only definition of a file.
pub(crate) fn read_one<M: Message + Name + Default>(path: &str) -> Result<Defined<M>, Failure> {
    let mut all = read_all::<M>(&[path.to_owned()])?;
    match (all.pop(), all.is_empty()) {
        (Some(defined), true) => Ok(defined),
        _ => Err(Failure::usage(format!("`{path}` has several definitions, expected one"))),
    }
}

/// Applies all definitions of one kind, and says for each what happened. Nothing is sent if one of them can't be read.
pub(crate) async fn apply_all<M: Message + Name + Default>(globals: &Globals, paths: &[String]) -> Result<(), Failure> {
    let defined = read_all::<M>(paths)?;
    let mut names = HashSet::new();
    if let Some(twice) = defined.iter().map(|one| Definition::of(&one.message)).find(|one| !names.insert(one.metadata.name.clone())) {
        return Err(
            Failure::error(format!("{} `{}` is defined twice", twice.kind, twice.metadata.name)).hint("remove or rename one of them")
        );
    }
    let (client, mut answers) = (client::connect(globals)?, Vec::new());
    for one in defined {
        let definition = Definition::of(&one.message);
        let applied = definition::apply(&client, &definition).await.map_err(|error| one.refused(error))?;
        term::remark(globals, &format!("{} {} {}", definition.kind, definition.metadata.name, effect(applied.changed, false)));
        term::warn(globals, &applied.warnings);
        answers.push(applied.value);
    }
    print_answers(globals, answers)
}

/// Reads the definitions of a kind that belongs to namespaces. Fails if one names another namespace than `-n`.
pub(crate) fn read_in_namespace<M: Message + Name + Default>(globals: &Globals, paths: &[String]) -> Result<Vec<Defined<M>>, Failure> {
    let defined = read_all::<M>(paths)?;
    defined.iter().try_for_each(|one| namespace(globals, Some(&Definition::of(&one.message).metadata)))?;
    Ok(defined)
}

/// Lists all definitions of a kind in the namespace. `page` returns those after a token, and the next token. If there are none,
/// the help of `command` is recommended.
pub(crate) async fn list_all<M: Name, S>(
    globals: &Globals,
    scope: Scope,
    command: &str,
    page: impl AsyncFn(&Client, String, String) -> Result<(Vec<S>, String), Error>,
) -> Result<Listed<S>, Failure> {
    let (client, kind) = (client::connect(globals)?, Kind::of::<M>());
    let listed = scope.list(&client, usize::MAX, async |namespace, token, _| page(&client, namespace, token).await).await?;
    term::remark_if_empty(globals, &listed.entries, &format!("no {kind}s {}; see `quorus {kind}s {command} --help`", scope.place(&client)));
    Ok(listed)
}

/// Prints the warnings of a stored definition.
pub(crate) fn warn_of<M: Name>(globals: &Globals, name: &str, warnings: &[v1::Problem]) {
    for warning in warnings {
        term::remark(globals, &format!("warning: {} {name}: {}; {}", Kind::of::<M>(), warning.message, warning.hint));
    }
}

/// Deletes definitions of one kind. `effect` follows the name of each one.
pub(crate) async fn delete_all<M: Name>(globals: &Globals, names: Vec<String>, effect: &str) -> Result<(), Failure> {
    let (client, kind) = (client::connect(globals)?, Kind::of::<M>());

    for name in names {
        let warnings = definition::Name { kind, namespace: String::new(), name: name.clone() }.delete(&client).await?;
        term::remark(globals, &format!("{kind} {name} {effect}"));
        term::warn(globals, &warnings);
    }
    Ok(())
}

impl<M: Message + Name + Default> Defined<M> {
    /// Converts an error of the cluster. If the error names wrong fields, they are shown at their
    /// places in the text.
    pub(crate) fn refused(&self, error: Error) -> Failure {
        let Some(api) = error.api().filter(|api| api.reason == "INVALID_ARGUMENT" && !api.violations.is_empty()) else {
            return error.into();
        };
        let problems = api.violations.iter().map(|violation| Problem::error(&violation.field, "invalid", &violation.description));
        self.show_mistakes(&problems.collect::<Vec<_>>());
        Failure::silent(exit_code::ERROR)
    }

    /// Shows mistakes at their places in the text.
    pub(crate) fn show_mistakes(&self, problems: &[Problem]) {
        show(&place(&self.source.text, &self.source.name, M::NAME, problems), &self.source);
    }

    /// Shows warnings at their places in the text.
    pub(crate) fn warn(&self, globals: &Globals, warnings: &[v1::Problem]) {
        if globals.quiet || warnings.is_empty() {
            return;
        }
        let problem = |problem: &v1::Problem| Problem { warning: true, ..Problem::error(&problem.path, "warning", &problem.message) };
        let problems: Vec<_> = warnings.iter().map(problem).collect();
        show(&place(&self.source.text, &self.source.name, M::NAME, &problems), &self.source);
    }
}

/// Returns an error if the definition names another namespace than `-n`.
pub(crate) fn namespace(globals: &Globals, metadata: Option<&v1::Metadata>) -> Result<(), Failure> {
    match (&globals.namespace, metadata) {
        (Some(asked), Some(metadata)) if !metadata.namespace.is_empty() && metadata.namespace != *asked => {
            Err(Failure::usage(format!("`{}` is for namespace `{}`, but -n says `{asked}`", metadata.name, metadata.namespace)))
        }
        _ => Ok(()),
    }
}

/// What applying a definition did, or would do.
pub(crate) fn effect(changed: bool, dry_run: bool) -> &'static str {
    match (changed, dry_run) {
        (true, false) => "applied",
        (true, true) => "would be applied",
        (false, _) => "unchanged",
    }
}

/// Prints what the cluster answered for each definition, unless the output is for people.
pub(crate) fn print_answers(globals: &Globals, mut answers: Vec<Value>) -> Result<(), Failure> {
    let all = if answers.len() == 1 { answers.pop().unwrap_or(Value::Null) } else { json!({"applied": answers}) };
    term::print_as(globals, || all, String::new)
}

fn show(found: &[Diagnostic], source: &Source) {
    // The text always has colours here. `term` removes them if the output does not support them.
    term::note(&format!("{}\n", render_all(found, &source.text, true)));
}
