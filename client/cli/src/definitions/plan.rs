//! `quorus plan`: shows what a run of a workflow would do. It executes nothing, and needs a cluster
//! only with `--server`.

use std::{collections::BTreeMap, fmt::Write};

use quorus_engine::RoleName;
use quorus_language::{Diagnostic, Loaded, format_duration, render_all};
use quorus_sdk::v1::{self, PlanWorkflowResponse, PlannedStep, plan_workflow_request::Definition};

use super::{
    graph::{self, Graph},
    source,
};
use crate::{
    base::{
        Failure, Format, Globals, client,
        input::{self, InputArgs},
    },
    output::{
        render, table, term,
        text::{cut, plural},
    },
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File with one workflow, or - for stdin
    #[arg(long, short, value_name = "FILE")]
    file: String,
    /// Let the cluster plan it: as its version does, and with its limits
    #[arg(long)]
    server: bool,
    /// Draw it: mermaid, dot (for Graphviz) or ascii
    #[arg(long, value_enum, value_name = "FORMAT", hide_possible_values = true)]
    graph: Option<Graph>,
    #[command(flatten)]
    input: InputArgs,
}

pub(crate) async fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    let (name, plan) = if args.server {
        of_server(args, globals).await?
    } else {
        let loaded = source::load_one(&args.file, false, globals).await?;
        check_input(args, &loaded)?;
        of_this_program(&loaded)
    };
    if let Some(graph) = args.graph {
        return term::print(&graph::draw(graph, &name, &plan));
    }
    term::print_as(
        globals,
        || render::value(&plan),
        || {
            let flat = plan.steps.iter().all(|step| step.parent.is_empty() && (step.role.is_empty() || step.role == RoleName::Body));
            let shape = if flat { levels(&name, &plan) } else { graph::draw(Graph::Ascii, &format!("workflow {name}"), &plan) };
            format!("{shape}\n{}", policies(&plan)).trim_end().to_owned() + "\n"
        },
    )
}

/// Checks the input against the workflow's schema, and reports all mistakes.
fn check_input(args: &Args, loaded: &Loaded) -> Result<(), Failure> {
    let Some(text) = args.input.read()?.json(Some(&loaded.workflow))? else { return Ok(()) };
    let value = serde_json::from_str(&text).map_err(|error| Failure::usage(error.to_string()))?;
    let Some(schema) = &loaded.plan.input_schema else { return Ok(()) };
    let value = quorus_language::with_defaults(schema, &value).unwrap_or(value);
    let schema = quorus_language::Schema::compile(schema).map_err(Failure::error)?;
    let violations = schema.violations(&value);
    if violations.is_empty() {
        return Ok(());
    }
    let lines = violations.iter().map(|violation| format!("\n  input{}: {}", violation.path, violation.message));
    Err(Failure::error(format!("the input does not fit the workflow's `input_schema`{}", lines.collect::<String>())))
}

/// Gets the plan from the cluster. It is an error if the cluster finds mistakes.
async fn of_server(args: &Args, globals: &Globals) -> Result<(String, PlanWorkflowResponse), Failure> {
    let source = source::read_one(&args.file)?;
    // The cluster takes a text with one definition, and looks for templates in the namespace that this text names.
    let uses_templates = quorus_language::read_all(&source.text, "")
        .into_iter()
        .filter_map(|read| read.workflow)
        .any(|mut workflow| !quorus_language::Library::default().complete(&mut workflow).is_empty());
    let (definition, in_namespace) = if uses_templates {
        let workflow = source::only_workflow(&args.file, std::slice::from_ref(&source), true, globals).await?.workflow;
        (Some(Definition::Workflow(workflow.clone())), Some(workflow))
    } else {
        let workflow = quorus_language::load(&source.text, &source.name).ok().map(|loaded| loaded.workflow);
        (Some(Definition::Source(v1::Source { text: source.text.clone(), name: source.name.clone() })), workflow)
    };
    let input = input::payload(args.input.read()?.json(in_namespace.as_ref())?);
    let client = client::connect(globals)?;
    let mut plan = client.plan_workflow(v1::PlanWorkflowRequest { definition, input, ..Default::default() }).await?;
    if globals.output == Format::Table || plan.steps.is_empty() {
        let found: Vec<_> = plan.problems.iter().map(|problem| Diagnostic::from_problem(problem, &source.text, &source.name)).collect();
        term::note(&render_all(&found, &source.text, true));
    }
    if plan.problems.iter().any(|problem| !problem.warning) {
        return Err(Failure::silent(quorus_sdk::exit_code::ERROR));
    }
    // The `match` of a limit can read the namespace. The text had to be sent, too, because only its problems have lines.
    if let Some(workflow) = in_namespace.and_then(|workflow| in_other_namespace(workflow, globals)) {
        let request = v1::PlanWorkflowRequest { definition: Some(Definition::Workflow(workflow)), ..Default::default() };
        let there = client.plan_workflow(request).await?;
        for (step, there) in plan.steps.iter_mut().zip(there.steps) {
            step.limits = there.limits;
        }
    }
    Ok((source.name, plan))
}

/// The workflow in the namespace of `-n`. `None` if its text has the same namespace, or names one itself.
fn in_other_namespace(mut workflow: v1::Workflow, globals: &Globals) -> Option<v1::Workflow> {
    let namespace = globals.namespace.as_ref().filter(|namespace| *namespace != quorus_language::DEFAULT_NAMESPACE)?;

    workflow.metadata.as_mut().filter(|metadata| metadata.namespace.is_empty())?.namespace.clone_from(namespace);
    Some(workflow)
}

fn of_this_program(loaded: &Loaded) -> (String, PlanWorkflowResponse) {
    let plan = &loaded.plan;
    let steps: Vec<_> = plan.steps.iter().map(|step| quorus_language::planned_step(plan, step)).collect();
    let critical_path = critical_path(&steps);
    let problems = loaded.warnings.iter().map(Into::into).collect();
    (plan.name.clone(), PlanWorkflowResponse { steps, problems, critical_path, ..PlanWorkflowResponse::default() })
}

/// The longest chain of dependencies, from first to last. If several are equally long, the first
/// one is returned, so that the result is always the same.
fn critical_path(steps: &[PlannedStep]) -> Vec<String> {
    let by_id: BTreeMap<_, _> = steps.iter().map(|step| (step.step.as_str(), step)).collect();
    let mut path: Vec<_> = steps.iter().rev().max_by_key(|step| step.level).into_iter().collect();
    while let Some(step) = path.last() {
        let needs = step.needs.iter().rev().filter_map(|id| by_id.get(id.as_str()));
        let Some(longest) = needs.max_by_key(|need| need.level) else { break };
        path.push(longest);
    }
    path.iter().rev().map(|step| step.step.clone()).collect()
}

/// The steps grouped by level. Steps of one level can run at the same time.
fn levels(name: &str, plan: &PlanWorkflowResponse) -> String {
    let deepest = plan.steps.iter().map(|step| step.level).max().unwrap_or_default();
    let mut text = format!("workflow {name} · {} · {}\n", plural(plan.steps.len(), "step"), plural(deepest as usize + 1, "level"));
    let width = plan.steps.iter().map(|step| step.step.len()).max().unwrap_or_default();
    for level in 0..=deepest {
        let steps: Vec<_> = plan.steps.iter().filter(|step| step.level == level).collect();
        let _ = writeln!(text, "\n{level:>3} ┐");
        for (position, step) in steps.iter().enumerate() {
            let branch = if position + 1 == steps.len() { "└─" } else { "├─" };
            let line = format!("    {branch} {:width$}  {}{}", step.step, describe_step(step), after(&step.needs));
            let _ = writeln!(text, "{}", line.trim_end());
        }
    }
    let _ = write!(text, "\ncritical path: {} ({})\n", plan.critical_path.join(" → "), plural(plan.critical_path.len(), "step"));
    text
}

/// A table with the retries, timeouts, limits and secrets of the steps, including default values.
fn policies(plan: &PlanWorkflowResponse) -> String {
    let length = |duration: &Option<prost_types::Duration>| duration.as_ref().map_or_else(|| "-".to_owned(), format_duration);
    let row = |step: &PlannedStep| {
        let retry = step.retry.clone().unwrap_or_default();
        let pauses = if retry.max_attempts > 1 {
            format!("{} to {}", length(&retry.initial_interval), length(&retry.max_interval))
        } else {
            "-".to_owned()
        };
        [
            step.step.clone(),
            retry.max_attempts.max(1).to_string(),
            pauses,
            length(&step.attempt_timeout),
            length(&step.timeout),
            step.limits.join(", "),
            step.secrets.join(", "),
        ]
    };
    let bounded = plan.steps.iter().filter(|step| step.retry.is_some() || step.timeout.is_some());
    table::table(["STEP", "TRIES", "PAUSES", "ATTEMPT", "IN ALL", "LIMITS", "SECRETS"], bounded.map(row))
}

fn describe_step(step: &PlannedStep) -> String {
    let kind = if step.task_type.is_empty() { step.kind.clone() } else { format!("task {} on {}", step.task_type, step.queue) };
    if step.condition.is_empty() { kind } else { format!("{kind}, if {}", cut(&step.condition, 60)) }
}

fn after(needs: &[String]) -> String {
    match needs.len() {
        0 => String::new(),
        1..=5 => format!("  ← {}", needs.join(", ")),
        more => format!("  ← {}, … {more} in all", needs[..4].join(", ")),
    }
}
