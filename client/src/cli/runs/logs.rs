//! `quorus runs logs`: shows the lines that steps wrote.

use std::{collections::BTreeMap, time::Duration};

use anstyle::AnsiColor;
use quorus_client::{is_final, v1};

use crate::cli::{
    base::{Failure, Format, Globals, client, names},
    output::{escape, render, term},
};

/// Time between two requests for new lines.
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Id of the run
    #[arg(value_name = "RUN")]
    run: String,
    /// Only this step
    #[arg(value_name = "STEP", default_value = "", hide_default_value = true)]
    step: String,
    /// Only this attempt of each step
    #[arg(long, value_name = "NUMBER")]
    attempt: Option<u32>,
    /// Show new lines as they come, until the run ends
    #[arg(long, short)]
    follow: bool,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let mut shown: BTreeMap<(String, u32, u64), u32> = BTreeMap::new();
    let mut is_first_look = true;
    loop {
        let run = client.run_outline(v1::GetRunRequest { run_id: args.run.clone(), ..Default::default() }).await?;
        let request = v1::GetRunLogsRequest {
            run_uid: run.run_uid.clone(),
            step: args.step.clone(),
            namespace: run.namespace.clone(),
            attempt: args.attempt.unwrap_or_default(),
        };
        let mut answer = client.get_run_logs(request).await?;
        if std::mem::take(&mut is_first_look)
            && answer.lines.is_empty()
            && let Some(hint) = misspelt_step_hint(&run, &args.step)
        {
            term::remark(globals, &hint);
        }
        // Nodes of older versions send the lines of all attempts.
        answer.lines.retain(|line| args.attempt.is_none_or(|attempt| attempt == line.attempt));
        // The lines of an attempt on one node only get longer. So the position of the last shown
        // line tells which ones are new.
        let attempt = |line: &v1::StepLogLine| (line.step.clone(), line.attempt, line.node);
        answer.lines.retain(|line| line.position >= shown.get(&attempt(line)).copied().unwrap_or(0));
        for line in &answer.lines {
            let next = shown.entry(attempt(line)).or_default();
            *next = (*next).max(line.position + 1);
        }
        if !args.follow && globals.output != Format::Table {
            return term::print_as(globals, || render::value(&answer), String::new);
        }
        let shown_now: String = match globals.output {
            Format::Table => table(&mut answer.lines, &args, &run),
            // Print one JSON document in each line, so that programs can follow the log, too.
            Format::Json | Format::Yaml => answer.lines.iter().map(|line| format!("{}\n", render::value(line))).collect(),
        };
        term::print(&shown_now)?;
        let ended = is_final(run.status());
        if !args.follow || ended {
            if !answer.missing_nodes.is_empty() {
                term::remark(globals, &format!("lines of nodes {:?} are missing: they did not answer", answer.missing_nodes));
            }
            if answer.truncated {
                term::remark(globals, "there are more lines than fit into one answer; name a step, and `--attempt`, to see more");
            }
            if shown.is_empty() && answer.missing_nodes.is_empty() {
                term::remark(globals, "no log lines: none have reached a node, or nodes have deleted them to make room for newer ones");
            }
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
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
    lines.iter().map(|line| text(line, args.step.is_empty(), has_several(&line.step))).collect()
}

fn text(line: &v1::StepLogLine, with_step: bool, with_attempt: bool) -> String {
    let style = match line.stream.as_str() {
        "stderr" => AnsiColor::Yellow.on_default(),
        "gap" => anstyle::Style::new().bold(),
        _ => anstyle::Style::new(),
    };
    let step = if with_step { quorus_spec::text::named(&line.step, &line.item_name) } else { String::new() };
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

    fn shown(step: &str, attempt: Option<u32>, lines: &[(&str, u32, &str)]) -> String {
        let line = |(step, attempt, text): &(&str, u32, &str)| v1::StepLogLine {
            step: (*step).to_owned(),
            attempt: *attempt,
            text: (*text).to_owned(),
            ..Default::default()
        };
        let mut lines: Vec<_> = lines.iter().map(line).collect();
        let args = Args { run: "r".to_owned(), step: step.to_owned(), attempt, follow: false };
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
