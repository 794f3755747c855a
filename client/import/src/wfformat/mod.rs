//! Imports scientific workflows that were recorded in WfFormat 1.5 (wfcommons.org), so that they
//! can be replayed.
//!
//! Each task becomes a step of type `replay`. `quorus worker replay` executes it by waiting for the
//! recorded run time. The graph stays exactly the same. `with` contains the program, the run time
//! and the file sizes, and the labels contain the original names.
//!
//! Invariant: an import has all tasks and edges of the file and passes [`fn@quorus_language::check`].
//! Otherwise it fails with all contradictions in the file.

use std::collections::{BTreeMap, BTreeSet};

use quorus_language::{API_VERSION, KIND, Problem};
use quorus_proto::v1::{Metadata, Need, Step, TaskStep, Template, Workflow, WorkflowSpec, step};
use serde_json::json;

mod file;
mod names;

/// The only supported version of the format.
const SCHEMA_VERSION: &str = "1.5";
/// Task type and queue of every imported step.
const REPLAY: &str = "replay";
/// Run time in seconds from which a step gets its own `attempt_timeout`. This is half of the
/// default timeout, which is one hour.
const LONG_SECONDS: f64 = 1800.0;
/// Maximum run time in seconds: a century. Anything longer is certainly a mistake.
const RUNTIME_SECONDS_MAX: f64 = 3.2e9;

/// The result of an import.
#[derive(Clone, Debug, PartialEq)]
pub struct Imported {
    /// The imported workflow. It passes [`fn@quorus_language::check`].
    pub workflow: Workflow,
    /// Number of steps.
    pub tasks: usize,
    /// Number of dependencies of all steps together.
    pub edges: usize,
    /// Sum of all recorded run times in seconds.
    pub runtime_seconds: f64,
}

/// Why a file can't be imported.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is not JSON, or does not have the structure of the format.
    #[error("this is not a WfFormat file")]
    Json(#[from] serde_json::Error),
    /// The file has an unsupported version of the format.
    #[error("WfFormat {found} is not supported, only {SCHEMA_VERSION}")]
    Version {
        /// The value of `schemaVersion`.
        found: String,
    },
    /// The file contains contradictions.
    #[error("the file contradicts itself:{}", list(.0))]
    Contradictions(Vec<Contradiction>),
    /// The imported workflow would be invalid.
    #[error("what the file describes is not a valid workflow:{}", list(.0))]
    Invalid(Vec<Problem>),
}

/// A contradiction in a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Contradiction {
    /// Two tasks have the same id.
    #[error("the task id `{0}` is used twice")]
    DuplicateTask(String),
    /// A task was executed, but is missing in the specification.
    #[error("task `{0}` was executed, but is not in the specification")]
    UnknownExecution(String),
    /// A task has no recorded run time.
    #[error("task `{0}` has no recorded run time")]
    NoRuntime(String),
    /// The run time of a task is negative or impossibly long.
    #[error("task `{0}` has an impossible run time")]
    BadRuntime(String),
    /// A task refers to a parent or child that is missing in the file.
    #[error("task `{task}` has the {relation} `{other}`, which is not in the file")]
    UnknownRelative {
        /// The task that refers to the missing one.
        task: String,
        /// Relation to the missing task: `parent` or `child`.
        relation: &'static str,
        /// The task that is missing.
        other: String,
    },
    /// An edge is listed at only one of its two tasks.
    #[error("task `{child}` is a child of `{parent}` according to the {witness} only")]
    OneSided {
        /// The task at the start of the edge.
        parent: String,
        /// The task at the end of the edge.
        child: String,
        /// The task that lists the edge: `parent` or `child`.
        witness: &'static str,
    },
    /// A task uses a file that is not described.
    #[error("task `{task}` uses the file `{file}`, whose size is not in the file")]
    UnknownFile {
        /// The task that uses the file.
        task: String,
        /// The file that is not described.
        file: String,
    },
}

/// Converts a WfFormat 1.5 file to a workflow.
///
/// # Errors
/// Fails if the text is not such a file, or has contradictions. All contradictions are returned.
pub fn import(json_text: &str) -> Result<Imported, Error> {
    let file: file::File = serde_json::from_str(json_text)?;
    if file.schema_version != SCHEMA_VERSION {
        return Err(Error::Version { found: file.schema_version });
    }
    let contradictions = file::contradictions(&file);
    if !contradictions.is_empty() {
        return Err(Error::Contradictions(contradictions));
    }

    let specification = &file.workflow.specification;
    let ids = names::step_ids(specification.tasks.iter().map(|task| task.id.as_str()));
    let executions: BTreeMap<&str, &file::Execution> = file.executions().map(|execution| (execution.id.as_str(), execution)).collect();
    let sizes: BTreeMap<&str, u64> = specification.files.iter().map(|file| (file.id.as_str(), file.size_in_bytes)).collect();
    let bytes =
        |files: &[String]| files.iter().filter_map(|file| sizes.get(file.as_str())).fold(0u64, |sum, size| sum.saturating_add(*size));

    let mut steps = Vec::with_capacity(specification.tasks.len());
    let mut runtime_seconds = 0.0;
    for (task, id) in specification.tasks.iter().zip(&ids) {
        let parents: BTreeSet<&str> = task.parents.iter().map(String::as_str).collect();
        let needs = specification.tasks.iter().zip(&ids).filter(|(other, _)| parents.contains(other.id.as_str()));
        let runtime = executions.get(task.id.as_str()).and_then(|execution| execution.runtime_in_seconds).unwrap_or_default();
        let program = executions.get(task.id.as_str()).and_then(|execution| execution.command.as_ref()).map(|command| &command.program);
        runtime_seconds += runtime;
        let with = json!({
            // A recorded command contains no expressions, so escape text that looks like one.
            "program": program.unwrap_or(&task.name).replace("${", "$${"),
            "runtime_seconds": runtime,
            "input_bytes": bytes(&task.input_files),
            "output_bytes": bytes(&task.output_files),
        });
        steps.push(Step {
            id: id.clone(),
            needs: needs.map(|(_, id)| Need { step: id.clone(), accept: Vec::new() }).collect(),
            with: Some(Template { json: with.to_string() }),
            attempt_timeout: (runtime >= LONG_SECONDS).then(|| minutes_above(runtime * 2.0)),
            labels: [("wfformat_id".into(), task.id.clone()), ("wfformat_name".into(), task.name.clone())].into(),
            kind: Some(step::Kind::Task(TaskStep { r#type: REPLAY.into(), queue: REPLAY.into(), ..TaskStep::default() })),
            ..Step::default()
        });
    }

    let edges = steps.iter().map(|step| step.needs.len()).sum();
    let tasks = steps.len();
    let workflow = Workflow {
        api_version: API_VERSION.into(),
        kind: KIND.into(),
        metadata: Some(Metadata {
            name: names::workflow_name(&file.name),
            labels: [("wfformat_version".into(), SCHEMA_VERSION.into())].into(),
            description: file.description.trim().to_owned(),
            ..Metadata::default()
        }),
        spec: Some(WorkflowSpec { steps, ..WorkflowSpec::default() }),
    };
    let (plan, problems) = quorus_language::check(&workflow);
    match plan {
        Some(_) => Ok(Imported { workflow, tasks, edges, runtime_seconds }),
        None => Err(Error::Invalid(problems)),
    }
}

fn minutes_above(seconds: f64) -> prost_types::Duration {
    // The conversion is exact, because the run time is at most [`RUNTIME_SECONDS_MAX`].
    prost_types::Duration { seconds: (seconds / 60.0).ceil() as i64 * 60, nanos: 0 }
}

/// Lists the first items, each on its own line, and the number of the others.
fn list<T: std::fmt::Display>(items: &[T]) -> String {
    const SHOWN: usize = 20;
    let mut text: String = items.iter().take(SHOWN).map(|item| format!("\n  {item}")).collect();
    if items.len() > SHOWN {
        text.push_str(&format!("\n  and {} more", items.len() - SHOWN));
    }
    text
}
