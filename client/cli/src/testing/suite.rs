//! Runs one test file: reads it, loads its workflow, and runs its tests.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use quorus_engine::{Plan, Policies, Timestamp};
use quorus_executors::yaml::with_standard_tags;
use quorus_language::{Diagnostic, Loaded, render_all};
use quorus_sdk::v1::Problem;
use serde_json::Value;
use serde_saphyr::{Location, Spanned};

use super::{
    super::policies::files::Mistakes,
    check::{self, Mismatch},
    file::{Case, TestFile},
    policies::{self, TestPolicies},
    trace::since,
    world::World,
};
use crate::base::{Failure, read};
use crate::definitions::source;

/// Maximum number of lines of a run's history that a report shows.
const LINES_MAX: usize = 60;

/// A test file with its results.
#[derive(Debug)]
pub(crate) struct Suite {
    /// Path of the file, as it was given.
    pub(crate) name: String,
    pub(crate) results: Vec<TestResult>,
    /// Why the file can't be used, as text with marks. Empty if it can.
    pub(crate) broken: String,
}

/// The result of a test.
#[derive(Debug)]
pub(crate) struct TestResult {
    pub(crate) name: String,
    /// One sentence for each expectation that was not met.
    pub(crate) messages: Vec<String>,
    /// The same expectations as text, with marks below their places in the file.
    pub(crate) rendered: String,
    /// The history of the run.
    pub(crate) trace: String,
    /// Virtual time from the start to the end of the run.
    pub(crate) virtual_time: String,
    pub(crate) took: Duration,
}

impl TestResult {
    pub(crate) fn passed(&self) -> bool {
        self.messages.is_empty()
    }
}

/// The text of a file, and its name in messages.
struct Text<'a> {
    name: &'a str,
    text: &'a str,
}

impl Text<'_> {
    fn diagnostic(&self, code: &str, at: Option<Location>, message: impl Into<String>, label: &str) -> Diagnostic {
        let number = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
        let (line, column) = at.map_or((0, 0), |at| (number(at.line()), number(at.column())));
        let length = at.map_or(1, |at| number(at.span().len()).max(1));
        let problem = Problem { code: code.to_owned(), message: message.into(), line, column, length, ..Problem::default() };
        Diagnostic { label: label.to_owned(), ..Diagnostic::from_problem(&problem, self.text, self.name) }
    }

    fn render(&self, diagnostics: &[Diagnostic]) -> String {
        // The text always has colours here. `term` removes them if the output does not support
        // them.
        diagnostics.iter().map(|diagnostic| diagnostic.render(self.text, true) + "\n").collect()
    }
}

/// Finds all test files in some folders, sorted. A path to a file is used whatever its name is.
pub(super) fn find(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            collect(path, &mut files).map_err(|error| Failure::error(format!("can't read `{}`: {error}", path.display())))?;
        } else if path.exists() {
            files.push(path.clone());
        } else {
            return Err(Failure::error(format!("there is no `{}`", path.display())));
        }
    }
    files.sort();
    files.dedup();
    Ok(files)
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if name.starts_with('.') {
            continue;
        }
        if path.is_dir() {
            collect(&path, files)?;
        } else if [".test.yaml", ".test.yml"].iter().any(|ending| name.to_lowercase().ends_with(ending)) {
            files.push(path);
        }
    }
    Ok(())
}

impl Suite {
    /// Runs the tests of a file whose names contain the filter.
    pub(super) fn play(path: &Path, filter: Option<&str>) -> Self {
        let name = path.display().to_string();
        match Self::try_play(path, &name, filter) {
            Ok(results) => Self { name, results, broken: String::new() },
            Err(broken) => Self { name, results: Vec::new(), broken },
        }
    }

    fn try_play(path: &Path, name: &str, filter: Option<&str>) -> Result<Vec<TestResult>, String> {
        // The places of values refer to the text with standard tags, so messages show that text.
        let text = with_standard_tags(&read::yaml_file(path).map_err(|failure| failure.text() + "\n")?);
        let text = Text { name, text: &text };
        let file = parse(&text)?;
        let folder = path.parent().unwrap_or(Path::new(""));
        let wanted = |case: &&Case| filter.is_none_or(|filter| format!("{name}: {}", case.name.value).contains(filter));
        let cases: Vec<_> = file.tests.iter().filter(wanted).collect();
        if cases.is_empty() {
            return Ok(Vec::new());
        }
        let policies = load_policies(&text, &file, folder)?;
        let mut workflows = BTreeMap::new();
        let mut results = Vec::new();
        for case in cases {
            let named = case.workflow.as_ref().or(file.workflow.as_ref());
            let workflow = match workflows.entry(named.map(|named| named.value.as_str())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(load_workflow(&text, named, &file.templates, path)?),
            };
            results.push(play(&text, case, workflow, policies.of(case), folder)?);
        }
        Ok(results)
    }
}

fn parse(text: &Text<'_>) -> Result<TestFile, String> {
    if text.text.trim().is_empty() {
        return Err(text.render(&[text.diagnostic("bad-test", None, "the file is empty", "")]));
    }
    let file: TestFile = read::yaml(text.text).map_err(|error| {
        let syntax = quorus_language::syntax(text.text, text.name);
        if !syntax.is_empty() {
            return text.render(&syntax);
        }
        let what = crate::base::read::yaml_mistake(error.without_snippet());
        // Leave out the place, because a mark shows it.
        let what = what.split(" at line ").next().unwrap_or(&what).to_owned();
        text.render(&[text.diagnostic("bad-test", error.location(), what, "")])
    })?;
    let mut wrong = Vec::new();
    for (found, expected) in [(&file.api_version, quorus_language::API_VERSION), (&file.kind, "WorkflowTest")] {
        if found.value != expected {
            wrong.push(text.diagnostic("wrong-value", Some(found.referenced), format!("expected `{expected}`"), ""));
        }
    }
    for (index, case) in file.tests.iter().enumerate() {
        if file.tests[..index].iter().any(|other| other.name.value == case.name.value) {
            wrong.push(text.diagnostic("duplicate-name", Some(case.name.referenced), "two tests have this name", ""));
        }
    }
    if wrong.is_empty() { Ok(file) } else { Err(text.render(&wrong)) }
}

fn load_policies(text: &Text<'_>, file: &TestFile, folder: &Path) -> Result<TestPolicies, String> {
    let Some(named) = &file.policies else { return Ok(TestPolicies::default()) };
    TestPolicies::read(&folder.join(&named.value)).map_err(|mistakes| match mistakes {
        Mistakes::Path(message) => text.render(&[text.diagnostic("no-policies", Some(named.referenced), message, "")]),
        Mistakes::Rendered(rendered) => rendered,
    })
}

/// Loads the workflow that the test or its file names. Otherwise loads `x.yaml` for a test file
/// `x.test.yaml`, or else `workflow.yaml`.
fn load_workflow(text: &Text<'_>, named: Option<&Spanned<String>>, templates: &[Spanned<String>], path: &Path) -> Result<Loaded, String> {
    let folder = path.parent().unwrap_or(Path::new(""));
    let stem = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let namesake = stem.split(".test.").next().map(|stem| folder.join(format!("{stem}.yaml")));
    let workflow = match named {
        Some(named) => folder.join(&named.value),
        None => namesake.filter(|path| path.exists()).unwrap_or_else(|| folder.join("workflow.yaml")),
    };
    let shown = workflow.display().to_string();
    let definition = read::file(&workflow).map_err(|failure| {
        let at = named.map(|named| named.referenced);
        text.render(&[text.diagnostic("no-workflow", at, failure.text(), "")])
    })?;
    let mut library = quorus_language::Library::default().with_remedy("name its file or folder in the test file: `templates: [PATH]`");
    library.add_text(&definition, &shown);
    for place in templates {
        let sources = source::read(&folder.join(&place.value).to_string_lossy());
        let sources =
            sources.map_err(|failure| text.render(&[text.diagnostic("no-templates", Some(place.referenced), failure.text(), "")]))?;
        sources.iter().for_each(|source| library.add_text(&source.text, &source.name));
    }
    // Beside its workflow, a file may have templates, triggers and other definitions.
    let documents = quorus_language::applying::documents(&definition);
    let is_kind = |document: &&String, kind: &str| quorus_language::read_resources(document, "").iter().any(|read| read.kind == kind);
    let workflows: Vec<_> = documents.iter().filter(|document| is_kind(document, quorus_language::KIND)).collect();
    let only = if let [only] = workflows.as_slice() { only } else { &definition };
    library.load(only, &shown).map_err(|diagnostics| render_all(&diagnostics, &definition, true) + "\n")
}

fn play(text: &Text<'_>, case: &Case, workflow: &Loaded, policies: &Policies, folder: &Path) -> Result<TestResult, String> {
    let began = Instant::now();
    let plan = &workflow.plan;
    let input = input(text, case, folder)?;
    let input = plan.input_schema.as_ref().and_then(|schema| quorus_language::with_defaults(schema, &input)).unwrap_or(input);
    let start = case.start.as_ref().map(|start| parse_start(text, start)).transpose()?;
    let unknown: Vec<_> = case.steps.iter().filter(|(id, _)| !is_step(plan, id)).collect();
    if !unknown.is_empty() {
        let diagnostics = unknown
            .iter()
            .map(|(id, script)| text.diagnostic("unknown-step", Some(script.referenced), format!("the workflow has no step `{id}`"), ""));
        return Err(text.render(&diagnostics.collect::<Vec<_>>()));
    }
    let mut world = World::new(Arc::clone(plan), case, policies, &input, start);
    let mismatches = match world.play(&workflow.workflow) {
        Ok(()) if world.denial.is_some() => policies::check(&world),
        Ok(()) => policies::check(&world).into_iter().chain(check::check(&world)).collect(),
        Err(message) => vec![Mismatch { at: case.name.referenced, message, label: String::new() }],
    };
    let name = case.name.value.clone();
    let diagnostics: Vec<_> = mismatches
        .iter()
        .map(|mismatch| text.diagnostic("not-as-expected", Some(mismatch.at), mismatch.message.as_str(), &mismatch.label))
        .collect();
    let head = world.run.head();
    let mut trace = world.trace.lines(&world.run, LINES_MAX);
    if let Some(denial) = &world.denial {
        trace.extend(denial.violations.iter().map(|violation| format!("  {violation}\n")));
    } else if !head.status.is_final() {
        let waiting: Vec<_> = world.waiting().into_iter().map(|(step, status)| format!("{step} ({})", status.name())).collect();
        trace.push_str(&format!("  and now nothing more happens; the run waits for: {}\n", waiting.join(", ")));
    }
    Ok(TestResult {
        messages: mismatches.into_iter().map(|mismatch| mismatch.message).collect(),
        rendered: text.render(&diagnostics),
        trace,
        virtual_time: since(if world.denial.is_some() { world.now } else { head.started_at }, head.ended_at.unwrap_or(world.now)),
        took: began.elapsed(),
        name,
    })
}

fn is_step(plan: &Plan, id: &str) -> bool {
    plan.planned(&quorus_engine::StepId::from(id)).is_some()
}

fn input(text: &Text<'_>, case: &Case, folder: &Path) -> Result<Value, String> {
    match (&case.input, &case.input_file) {
        (Some(input), None) => Ok(input.clone()),
        (None, None) => Ok(Value::Null),
        (Some(_), Some(file)) => Err(text.render(&[text.diagnostic("two-inputs", Some(file.referenced), "there is `input` already", "")])),
        (None, Some(file)) => {
            let read = read::file(&folder.join(&file.value)).map_err(|failure| failure.text());
            let value = read.and_then(|json| serde_json::from_str(&json).map_err(|error| error.to_string()));
            value.map_err(|error| text.render(&[text.diagnostic("no-input", Some(file.referenced), error, "")]))
        }
    }
}

fn parse_start(text: &Text<'_>, start: &Spanned<String>) -> Result<Timestamp, String> {
    let parsed: Result<prost_types::Timestamp, _> = start.value.parse();
    let parsed = parsed.map_err(|_| {
        text.render(&[text.diagnostic("bad-time", Some(start.referenced), "expected a time such as 2026-01-31T12:00:00Z", "")])
    })?;
    Ok(Timestamp(quorus_proto::time::millis(parsed)))
}
