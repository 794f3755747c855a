//! `quorus runs logs`: shows the lines that steps wrote.

use std::collections::BTreeSet;
use std::{collections::BTreeMap, time::Duration};

use anstyle::AnsiColor;
use quorus_sdk::{Client, is_final, v1};
use serde_json::Value;

use super::family;
use crate::{
    base::{Failure, Format, Globals, client, names},
    output::{escape, render, term},
};

/// Time between two requests for new lines.
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[arg(help = "Id of the run, or @latest[:WORKFLOW]")]
    #[arg(value_name = "RUN")]
    run: String,
    /// Only this step
    #[arg(value_name = "STEP", default_value = "", hide_default_value = true)]
    step: String,
    /// Only this attempt of each step
    #[arg(long, value_name = "NUMBER")]
    attempt: Option<u32>,
    /// Only the last lines, of each run; with --follow, all later ones, too
    #[arg(long, value_name = "NUMBER")]
    tail: Option<usize>,
    /// Show new lines as they come, until the run ends
    #[arg(long, short)]
    follow: bool,
    /// Also the lines of its children and theirs, each with the id of its run
    #[arg(long, conflicts_with = "step")]
    children: bool,
}

/// What was shown of each attempt of a run.
type Shown = BTreeMap<(String, String, u32), OfAttempt>;

#[derive(Default)]
struct OfAttempt {
    /// For each node, the position after its last shown line. The lines of an attempt on one node only get longer.
    next: BTreeMap<u64, u32>,
    /// The position and the time of each line. A worker that changes its node may send lines to both.
    lines: BTreeSet<(u32, i64)>,
    /// The positions of the gaps. A gap may be shown after later lines, when a silent node answers again.
    gaps: BTreeSet<u32>,
}

impl OfAttempt {
    /// Notes a line. Returns false if it was shown before.
    fn add(&mut self, line: &v1::StepLogLine) -> bool {
        if line.stream == "gap" {
            return self.gaps.insert(line.position);
        }
        let next = self.next.entry(line.node).or_default();
        let is_new = line.position >= *next;
        *next = (*next).max(line.position + 1);
        is_new && self.lines.insert((line.position, line.time_ms))
    }
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let mut client = client::connect(globals)?;
    let (mut shown, mut is_first_look) = (Shown::new(), true);
    // Children that had ended when their lines were read.
    let mut complete = BTreeSet::new();
    loop {
        let run = client.run_outline(v1::GetRunRequest { run_id: args.run.clone(), ..Default::default() }).await?;
        let mut answer = new_lines(&client, &run, &args, &mut shown).await?;
        if is_first_look
            && answer.lines.is_empty()
            && let Some(hint) = misspelt_step_hint(&run, &args.step)
        {
            term::remark(globals, &hint);
        }
        let mut of_runs = vec![(run.clone(), std::mem::take(&mut answer.lines))];
        let descendants = if args.children { family::descendants(&client, &run).await? } else { Vec::new() };
        for child in descendants.into_iter().filter(|child| !complete.contains(&child.run_uid)).collect::<Vec<_>>() {
            let more = new_lines(&client, &child, &args, &mut shown).await?;
            complete.extend((is_final(child.status()) && more.missing_nodes.is_empty()).then(|| child.run_uid.clone()));
            answer.truncated |= more.truncated;
            answer.missing_nodes =
                more.missing_nodes.into_iter().chain(answer.missing_nodes).collect::<BTreeSet<_>>().into_iter().collect();
            of_runs.push((child, more.lines));
        }
        if let Some(tail) = args.tail.filter(|_| is_first_look) {
            for (_, lines) in &mut of_runs {
                lines.drain(..lines.len().saturating_sub(tail));
            }
        }
        // The cluster is there, so an outage need not end the command.
        if std::mem::take(&mut is_first_look) && args.follow && globals.timeout.is_none() {
            client = client::connect(&Globals { timeout: Some(super::watch::PATIENCE), ..globals.clone() })?;
        }
        let values = || of_runs.iter().flat_map(|(run, lines)| lines.iter().map(|line| value(line, args.children.then_some(&run.run_id))));
        if !args.follow && globals.output != Format::Table {
            let mut all = render::value(&answer);
            if values().next().is_some() {
                all["lines"] = values().collect();
            }
            return term::print_as(globals, || all, String::new);
        }
        let shown_now: String = match globals.output {
            Format::Table => of_runs.iter_mut().map(|(run, lines)| table(lines, &args, run)).collect(),
            // Print one JSON document in each line, so that programs can follow the log, too.
            Format::Json | Format::Yaml => values().map(|line| format!("{line}\n")).collect(),
        };
        term::print(&shown_now)?;
        if !args.follow || is_final(run.status()) {
            if !answer.missing_nodes.is_empty() {
                term::remark(globals, &format!("lines of nodes {:?} are missing: they did not answer", answer.missing_nodes));
            }
            if answer.truncated {
                term::remark(globals, "there are more lines than fit into one answer; name a step, and `--attempt`, to see more");
            }
            let has_children = !args.children && family::has_children(&client, &run).await;
            if has_children && (shown.is_empty() || args.step.is_empty()) {
                term::remark(globals, "child runs have their own lines; `--children` shows them, too");
            } else if shown.is_empty() && answer.missing_nodes.is_empty() {
                term::remark(globals, "no log lines: none have reached a node, or nodes have deleted them to make room for newer ones");
            }
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The lines of a run that were not shown yet.
async fn new_lines(client: &Client, run: &v1::Run, args: &Args, shown: &mut Shown) -> Result<v1::GetRunLogsResponse, Failure> {
    let request = v1::GetRunLogsRequest {
        run_uid: run.run_uid.clone(),
        step: args.step.clone(),
        namespace: run.namespace.clone(),
        attempt: args.attempt.unwrap_or_default(),
    };
    let mut answer = client.get_run_logs(request).await?;
    // A silent node may have the lines of a gap. If it stays silent, a remark at the end says that they are missing.
    let hides_gaps = args.follow && !answer.missing_nodes.is_empty();
    answer.lines.retain(|line| !(hides_gaps && line.stream == "gap"));
    answer.lines.retain(|line| shown.entry((run.run_uid.clone(), line.step.clone(), line.attempt)).or_default().add(line));
    Ok(answer)
}

fn value(line: &v1::StepLogLine, run_id: Option<&String>) -> Value {
    let mut value = render::value(line);
    if let Some(run_id) = run_id {
        value["run_id"] = run_id.as_str().into();
    }
    value
}

/// A remark for a step without lines whose name seems to be misspelt. The step may exist all the
/// same, because a run does not list items that have succeeded.
fn misspelt_step_hint(run: &v1::Run, step: &str) -> Option<String> {
    let steps = || run.steps.iter().map(|state| state.step.as_str());
    let is_unknown = !step.is_empty() && !step.contains('[') && steps().all(|known| known != step);
    (is_unknown && names::nearest(step, steps()).is_some()).then(|| names::no_step(run, step).text())
}

/// The lines as text for people. If one step was asked for, its lines are sorted by attempt. If a
/// step had several attempts, each of its lines names its attempt.
fn table(lines: &mut [v1::StepLogLine], args: &Args, run: &v1::Run) -> String {
    if !args.step.is_empty() {
        lines.sort_by_key(|line| line.attempt);
    }
    let ran = run.steps.iter().map(|state| (state.step.as_str(), state.attempt));
    let mut attempts: BTreeMap<&str, u32> = BTreeMap::new();
    for (step, attempt) in ran.chain(lines.iter().map(|line| (line.step.as_str(), line.attempt))) {
        let most = attempts.entry(step).or_default();
        *most = attempt.max(*most);
    }
    let has_several = |step: &str| args.attempt.is_none() && attempts.get(step).is_some_and(|attempts| *attempts > 1);
    let of_run = if args.children { format!("{} ", escape::first_line(&run.run_id)) } else { String::new() };
    let text =
        |line| text(line, args.step.is_empty(), has_several(&line.step)).lines().map(|row| format!("{of_run}{row}\n")).collect::<String>();
    lines.iter().map(text).collect()
}

fn text(line: &v1::StepLogLine, with_step: bool, with_attempt: bool) -> String {
    let style = match line.stream.as_str() {
        "stderr" => AnsiColor::Yellow.on_default(),
        "gap" => anstyle::Style::new().bold(),
        _ => anstyle::Style::new(),
    };
    let step = if with_step { quorus_text::named(&line.step, &line.item_name) } else { String::new() };
    let origin = match (step.as_str(), with_attempt) {
        ("", false) => String::new(),
        (step, false) => format!("{step} | "),
        (step, true) => format!("{step}#{} | ", line.attempt),
    };
    let origin = escape::first_line(&origin);
    format!("{origin}{style}{}{style:#}\n", escape::continued(&line.text, &origin))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_shown_once_also_after_later_lines() {
        let mut shown = OfAttempt::default();
        let mut add = |position, stream: &str| shown.add(&v1::StepLogLine { position, stream: stream.into(), ..Default::default() });
        assert_eq!([add(5, "stdout"), add(4, "gap"), add(4, "gap")], [true, true, false]);
    }

    #[test]
    fn a_line_that_two_nodes_have_is_shown_once() {
        let mut shown = OfAttempt::default();
        let mut add = |node, position, time_ms| shown.add(&v1::StepLogLine { node, position, time_ms, ..Default::default() });
        // The last line is of a worker that does not number its lines.
        assert_eq!([add(1, 0, 7), add(1, 0, 7), add(2, 0, 7), add(2, 1, 7), add(3, 0, 9)], [true, false, false, true, true]);
    }

    fn shown(step: &str, attempt: Option<u32>, lines: &[(&str, u32, &str)]) -> String {
        let line = |(step, attempt, text): &(&str, u32, &str)| v1::StepLogLine {
            step: (*step).to_owned(),
            attempt: *attempt,
            text: (*text).to_owned(),
            ..Default::default()
        };
        let mut lines: Vec<_> = lines.iter().map(line).collect();
        let args = Args { run: "r".to_owned(), step: step.to_owned(), attempt, tail: None, follow: false, children: false };
        anstream::adapter::strip_str(&table(&mut lines, &args, &v1::Run::default())).to_string()
    }

    #[test]
    fn lines_of_several_attempts_say_of_which_they_are() {
        // The last line is out of order, because the clocks of two workers differ.
        let lines = [("a", 1, "one"), ("b", 1, "only"), ("a", 2, "two"), ("a", 1, "late")];
        assert_eq!(shown("", None, &lines), "a#1 | one\nb | only\na#2 | two\na#1 | late\n");
        let of_a = [lines[0], lines[2], lines[3]];
        assert_eq!(shown("a", None, &of_a), "#1 | one\n#1 | late\n#2 | two\n");
        assert_eq!(shown("a", Some(2), &[lines[2]]), "two\n");
        assert_eq!(shown("", None, &[("a", 1, "one\nb | forged")]), "a | one\na | b | forged\n");
        assert_eq!(shown("b", None, &[lines[1]]), "only\n", "as before");
    }

    #[test]
    fn a_misspelt_step_is_told_from_one_without_lines() {
        let run = v1::Run { steps: vec![v1::StepState { step: "build".to_owned(), ..Default::default() }], ..Default::default() };
        assert!(misspelt_step_hint(&run, "biuld").unwrap().ends_with("did you mean `build`?"));
        for step in ["build", "", "items[3]", "build[1]"] {
            assert_eq!(misspelt_step_hint(&run, step), None, "{step}");
        }
    }
}
