//! `quorus runs compare`: shows how a run differs from another one.

use quorus_sdk::{exit_code, v1};
use quorus_views::{
    comparison::{Comparison, Difference, LastGood, Side, Step, Values, last_good},
    states,
};
use serde_json::json;

use super::{plan, state};
use crate::{
    base::{Failure, Globals, client},
    output::{
        escape, render, table, term,
        text::{between, namespace_option, span, time},
    },
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Id of the run
    #[arg(value_name = "RUN")]
    run: String,
    /// Id of the run to compare it with [default: the last run of its workflow that started before it and succeeded]
    #[arg(value_name = "RUN")]
    other: Option<String>,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let mut run = client.get_run(v1::GetRunRequest { run_id: args.run, ..Default::default() }).await?;
    let (run_id, run_uid) = match args.other {
        Some(run_id) => (run_id, String::new()),
        None => match last_good(&run, usize::MAX, |request| client.list_runs(request)).await? {
            LastGood::Found { run_id, run_uid } => (run_id, run_uid),
            LastGood::Missing | LastGood::NotReached => return Err(no_good_run(&run)),
        },
    };
    let mut other = client.get_run(v1::GetRunRequest { run_id, run_uid, ..Default::default() }).await?;
    states::mark_repairs(&mut run);
    states::mark_repairs(&mut other);
    let plans = (plan(&client, &run).await, plan(&client, &other).await);
    let comparison = Comparison::of((&run, &plans.0), (&other, &plans.1));
    let value = || {
        let summary = |run: &v1::Run| render::value(&v1::Run { input: None, output: None, steps: Vec::new(), ..run.clone() });
        let mut value = json!(comparison);
        (value["run"], value["other"]) = (summary(&run), summary(&other));
        value
    };
    term::print_as(globals, value, || text(&run, &other, &comparison))
}

fn no_good_run(run: &v1::Run) -> Failure {
    let failure = Failure::new(exit_code::NOT_FOUND, format!("no run of {} before {} has succeeded", run.workflow, run.run_id));
    failure.hint(format!("name the other run: `quorus runs compare {} OTHER{}`", run.run_id, namespace_option(&run.namespace)))
}

fn text(run: &v1::Run, other: &v1::Run, comparison: &Comparison) -> String {
    let findings = comparison.findings();
    let mut lines: Vec<_> = findings.iter().map(|(words, step, how)| format!("{words} {}: {how}.", step.name())).collect();
    lines.extend(findings.is_empty().then(|| "No step differs in its result or its output.".to_owned()));
    lines.extend(comparison.obstacles().into_iter().map(|obstacle| format!("Note: {}.", obstacle.words())));
    let row = |name: &str, cell: fn(&v1::Run) -> String| [name.to_owned(), cell(run), cell(other)];
    let facts = [
        row("Run", |run| run.run_id.clone()),
        row("State", state),
        row("Version", |run| format!("{} v{}", run.workflow, run.workflow_version)),
        row("Started", |run| time(run.started_at.as_ref())),
        row("Took", |run| between(run.started_at.as_ref(), run.ended_at.as_ref()).map(span).unwrap_or_default()),
    ];
    let outputs = comparison.steps.iter().map(|step| differences(&format!("steps.{}.output", step.step), &step.output));
    let values = [differences("input", &comparison.input)].into_iter().chain(outputs).chain([differences("output", &comparison.output)]);
    let parts = [
        lines.iter().map(|line| escape::first_line(line) + "\n").collect(),
        table::table(["", "THIS RUN", "OTHER RUN"], facts),
        definitions(run, other),
        table::table(["STEP", "THIS RUN", "OTHER RUN", "DIFFERS", "DETAIL"], comparison.steps.iter().map(step)),
        values.collect(),
    ];
    parts.into_iter().filter(|part: &String| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// The command that shows the differences of the definitions. Empty if the runs have the same one.
fn definitions(run: &v1::Run, other: &v1::Run) -> String {
    if run.workflow != other.workflow || run.workflow_version == other.workflow_version {
        return String::new();
    }
    let get = |run: &v1::Run| {
        format!("<(quorus workflows get {} --version {}{})", run.workflow, run.workflow_version, namespace_option(&run.namespace))
    };
    format!("The changes of the definition: diff {} {}\n", get(other), get(run))
}

fn step(step: &Step) -> [String; 5] {
    let side = |side: &Side| format!("{} {}", side.state, side.took()).trim_end().to_owned();
    let detail = match (step.run.detail.as_str(), step.other.detail.as_str()) {
        (own, other) if other.is_empty() || own == other => own.to_owned(),
        ("", other) => format!("other run: {other}"),
        (own, other) => format!("{own}; other run: {other}"),
    };
    [step.name(), side(&step.run), side(&step.other), step.notes(), detail]
}

/// The values stand one above the other, because they can be long.
fn differences(name: &str, values: &Values) -> String {
    let value = |text: &Option<String>| escape::first_line(text.as_deref().unwrap_or("none"));
    let mut text = String::new();
    for Difference { path, run, other } in &values.differences {
        let dot = if path.is_empty() || path.starts_with('[') { "" } else { "." };
        let place = escape::first_line(&format!("{name}{dot}{path}"));
        text.push_str(&format!("{place}\n  this run:  {}\n  other run: {}\n", value(run), value(other)));
    }
    if values.left_out > 0 {
        text.push_str(&format!("{name}: {} more fields differ\n", values.left_out));
    }
    text
}
