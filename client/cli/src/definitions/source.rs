//! Reads definitions from files, folders and stdin, and checks them.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
};

use quorus_language::{Diagnostic, Library, Loaded, Severity, TEMPLATE_KIND, render_all};
use quorus_sdk::{exit_code, v1};
use serde_json::Value;

use super::definition::{Name, Resource};
use super::templates;
use crate::{
    base::{Failure, Globals, read},
    output::term,
};

/// A text with definitions.
#[derive(Debug)]
pub(crate) struct Source {
    /// The name of the file in messages.
    pub(crate) name: String,
    pub(crate) text: String,
}

/// Reads a file, all `.yaml`, `.yml` and `.json` files in a folder, or stdin for `-`.
pub(crate) fn read(argument: &str) -> Result<Vec<Source>, Failure> {
    if argument == "-" {
        return Ok(vec![Source { name: "stdin".to_owned(), text: read::stdin()? }]);
    }
    let path = Path::new(argument);
    let mut files = Vec::new();
    if path.is_dir() {
        collect(path, &mut files).map_err(|error| Failure::error(format!("can't read `{argument}`: {error}")))?;
        files.sort();
        if files.is_empty() {
            return Err(Failure::error(format!("`{argument}` has no .yaml, .yml or .json file")));
        }
    } else {
        files.push(path.to_owned());
    }
    files.iter().map(|path| Ok(Source { name: path.display().to_string(), text: read::file(path)? })).collect()
}

/// Reads an argument that must have definitions. It is an error if it has none: otherwise `apply
/// --prune` would delete everything.
fn read_definitions(argument: &str) -> Result<Vec<Source>, Failure> {
    let sources = read(argument)?;
    if sources.iter().all(|source| quorus_language::read_resources(&source.text, &source.name).is_empty()) {
        let name = if argument == "-" { "stdin".to_owned() } else { format!("`{argument}`") };
        return Err(Failure::error(format!("{name} has no definition")));
    }
    Ok(sources)
}

/// Reads an argument that must be a single file, or stdin.
pub(crate) fn read_one(argument: &str) -> Result<Source, Failure> {
    let mut sources = read(argument)?;
    match (sources.pop(), sources.is_empty()) {
        (Some(source), true) => Ok(source),
        _ => Err(Failure::usage(format!("`{argument}` has several files, expected one"))),
    }
}

/// Reads the definitions of several arguments.
pub(crate) fn read_all(arguments: &[String]) -> Result<Vec<Source>, Failure> {
    let sources: Result<Vec<_>, _> = arguments.iter().map(|argument| read_definitions(argument)).collect();
    Ok(sources?.into_iter().flatten().collect())
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let hidden = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
        let known = matches!(extension(&path).as_str(), "yaml" | "yml" | "json");
        if path.is_dir() && !hidden {
            collect(&path, files)?;
        } else if known && !hidden && !is_companion(&path) {
            files.push(path);
        }
    }
    Ok(())
}

/// The extension in lower case, because some systems write `.YAML`.
fn extension(path: &Path) -> String {
    path.extension().map(|extension| extension.to_string_lossy().to_lowercase()).unwrap_or_default()
}

/// True for files that belong to definitions but have none: tests (`x.test.yaml`), drills (`x.drill.yaml`), stubs
/// (`stub.yaml`, `x.stub.yaml`), inputs (`input.json`, `x.input.json`), dashboards
/// (`x.dashboard.json`) and schemas (`x.schema.json`).
fn is_companion(path: &Path) -> bool {
    let stem = path.file_stem().map(|stem| stem.to_string_lossy().to_lowercase()).unwrap_or_default();
    let json = extension(path) == "json";
    let last = stem.rsplit('.').next().unwrap_or_default();
    let is_schema = json && stem.ends_with(".schema");
    is_schema || (matches!(last, "test" | "drill") && stem != last) || last == "stub" || (matches!(last, "input" | "dashboard") && json)
}

/// The mistake of a JSON file that has none of the fields of a definition. It is probably the input of a run.
fn no_definition(source: &Source) -> Option<Diagnostic> {
    fn is_data(value: &Value) -> bool {
        match value {
            Value::Array(elements) => elements.iter().all(is_data),
            _ => ["api_version", "kind", "spec"].iter().all(|field| value.get(field).is_none()),
        }
    }
    if extension(Path::new(&source.name)) != "json" {
        return None;
    }
    serde_json::from_str::<Value>(&source.text).ok().filter(|value| !value.is_null() && is_data(value))?;
    let problem = v1::Problem {
        code: "missing-field".to_owned(),
        message: "this file is no definition: it has no `api_version`, `kind` or `spec`".to_owned(),
        hint: "if it is the input of a run, name it `input.json` or `NAME.input.json`: in a folder, such files are skipped".to_owned(),
        ..v1::Problem::default()
    };
    Some(Diagnostic::from_problem(&problem, &source.text, &source.name))
}

/// The YAML documents of a text, with the line numbers of the whole text.
pub(crate) fn documents(source: &Source) -> Vec<Source> {
    quorus_language::applying::documents(&source.text).into_iter().map(|text| Source { name: source.name.clone(), text }).collect()
}

/// The result of checking some texts: the valid definitions, and the mistakes and warnings of all.
#[derive(Debug, Default)]
pub(crate) struct Checked {
    pub(crate) resources: Vec<Resource>,
    pub(crate) diagnostics: Vec<Diagnostic>,
    /// The diagnostics as text, with marks below the wrong places.
    rendered: String,
}

impl Checked {
    pub(crate) fn errors(&self) -> usize {
        self.diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count()
    }

    /// Prints the diagnostics. Returns an error if there is a mistake among them.
    pub(crate) fn report(&self) -> Result<(), Failure> {
        term::note(&self.rendered);
        // The message is empty, because the number of mistakes was already printed.
        if self.errors() == 0 { Ok(()) } else { Err(Failure::silent(exit_code::ERROR)) }
    }

    fn add(&mut self, source: &Source, found: Vec<Diagnostic>) {
        if !found.is_empty() {
            // The text always has colours here. `term` removes them if the output does not support
            // them.
            self.rendered.push_str(&render_all(&found, &source.text, true));
            self.rendered.push('\n');
        }
        self.diagnostics.extend(found);
    }
}

/// Checks all definitions of all texts. Each name may occur only once in a file. `across_files` is
/// the severity if two files define the same name. Such files can't be applied together, but may be
/// meant for two clusters.
pub(crate) fn check(sources: &[Source], across_files: Severity, globals: &Globals) -> Checked {
    check_with(sources, &templates::of_files(sources, globals), across_files, globals)
}

/// Like [`check`], with the templates of a library.
pub(crate) fn check_with(sources: &[Source], library: &Library, across_files: Severity, globals: &Globals) -> Checked {
    let documents: Vec<Source> = sources.iter().flat_map(documents).collect();
    let mut checked = Checked::default();
    let mut first: HashMap<Name, &Source> = HashMap::new();
    for document in &documents {
        if let Some(mistake) = no_definition(document) {
            checked.add(document, vec![mistake]);
            continue;
        }
        let mut found = Vec::new();
        for result in Resource::load(document, library) {
            match result {
                Ok((resource, warnings)) => {
                    found.extend(warnings);
                    let name = resource.name().in_namespace(globals);
                    match first.get(&name) {
                        Some(first) => {
                            let (first, second) =
                                ((first.text.as_str(), first.name.as_str()), (document.text.as_str(), document.name.as_str()));
                            let severity = if first.1 == second.1 { Severity::Error } else { across_files };
                            let twice = quorus_language::defined_twice(name.kind.name, &name.name, first, second);
                            found.extend(twice.into_iter().map(|diagnostic| Diagnostic { severity, ..diagnostic }));
                        }
                        None => {
                            first.insert(name, document);
                        }
                    }
                    checked.resources.push(resource);
                }
                Err(diagnostics) => found.extend(diagnostics),
            }
        }
        checked.add(document, found);
    }
    checked
}

/// Reads and checks a file that must have exactly one workflow, and may have templates. With `asks_cluster`, other templates come
/// from there.
pub(crate) async fn load_one(argument: &str, asks_cluster: bool, globals: &Globals) -> Result<Loaded, Failure> {
    only_workflow(argument, &read_definitions(argument)?, asks_cluster, globals).await
}

/// Like [`load_one`], for an argument that was read.
pub(crate) async fn only_workflow(argument: &str, sources: &[Source], asks_cluster: bool, globals: &Globals) -> Result<Loaded, Failure> {
    let library = if asks_cluster { templates::with_cluster(sources, globals).await? } else { templates::of_files(sources, globals) };
    let mut checked = check_with(sources, &library, Severity::Error, globals);
    checked.report()?;
    checked.resources.retain(|resource| resource.name().kind.name != TEMPLATE_KIND);
    let count = checked.resources.len();
    match checked.resources.into_iter().next() {
        Some(Resource::Workflow { loaded, .. }) if count == 1 => Ok(*loaded),
        _ => Err(Failure::usage(format!("`{argument}` has {count} definitions, expected one workflow"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_keep_their_line_numbers() {
        let text = "a: 1\n--- # two\nb: |\n  ---\n---\nc: 3\n";
        let found: Vec<_> = documents(&Source { name: "x".to_owned(), text: text.to_owned() }).into_iter().map(|one| one.text).collect();
        assert_eq!(found, ["a: 1\n", "\n--- # two\nb: |\n  ---\n", "\n\n\n\n---\nc: 3\n"]);
    }

    #[test]
    fn companions_are_no_definitions() {
        for name in [
            "a.test.yaml",
            "stub.yaml",
            "a.stub.yml",
            "input.json",
            "bad.input.json",
            "on-call.dashboard.json",
            "A.TEST.YAML",
            "Input.JSON",
        ] {
            assert!(is_companion(Path::new(name)), "{name}");
        }
        for name in ["a.yaml", "test.yaml", "input.yaml", "a.json"] {
            assert!(!is_companion(Path::new(name)), "{name}");
        }
    }
}
