//! Texts that compare a run with earlier runs of its workflow, for `runs why`.

use quorus_sdk::v1::{Baseline, ExplainRunResponse, Precedents, Remedy, Run, UsualDuration};
use quorus_views::precedents::{before_step, has_comparable_duration, helped, other_runs, range, repair, took, usual};

use crate::output::{
    escape,
    text::{age, between, time},
};

/// What earlier runs tell about the run, as a paragraph. Empty if they tell nothing.
pub(crate) fn comparison(run: &Run, answer: &ExplainRunResponse) -> String {
    let mut lines = Vec::new();
    if let Some(baseline) = answer.baseline.as_ref().filter(|_| has_comparable_duration(run)) {
        lines.extend(durations(run, baseline));
    }
    if let Some(found) = &answer.precedents {
        lines.extend(precedents(found));
    }
    if !answer.not_compared.is_empty() {
        lines.push(format!("not compared with earlier runs: {}", answer.not_compared));
    }
    if lines.is_empty() {
        return String::new();
    }
    let lines: Vec<String> = lines.iter().map(|line| escape::first_line(line)).collect();
    format!("\n{}\n", lines.join("\n"))
}

fn durations(run: &Run, baseline: &Baseline) -> Vec<String> {
    let of_run = compared(baseline.elapsed, run.ended_at.is_some(), baseline.usual, baseline.unusually_long);
    let mut lines = vec![format!("the run {of_run}")];
    for step in baseline.steps.iter().filter(|step| step.unusually_long || (step.elapsed.is_some() && !step.ended)) {
        lines.push(format!("step {} {}", step.step, compared(step.elapsed, step.ended, step.usual, step.unusually_long)));
    }
    if let Some(end) = &baseline.expected_end {
        let ends = range(time(Some(end)), time(baseline.expected_end_p95.as_ref()));
        let is_too_late = between(run.expected_by.as_ref(), Some(end)).is_some();
        lines.push(format!("expected end: {ends}{}", if is_too_late { ", later than `expect` allows" } else { "" }));
    } else if !baseline.end_unknown.is_empty() {
        lines.push(format!("expected end: not known, because {}", baseline.end_unknown));
    }
    lines
}

/// For example `has taken 9m00s; usually 40.0s to 55.0s (50 runs): unusually long`.
fn compared(elapsed: Option<prost_types::Duration>, has_ended: bool, earlier: Option<UsualDuration>, is_unusual: bool) -> String {
    let runs = earlier.unwrap_or_default().runs;
    let verdict = if is_unusual { ": unusually long" } else { "" };
    format!("{}; usually {} ({runs} runs){verdict}", took(elapsed, has_ended), usual(earlier))
}

fn precedents(found: &Precedents) -> Vec<String> {
    let mut lines = Vec::new();
    if found.other_runs > 0 {
        let runs = other_runs(found);
        let (recent, newest) = (found.started_in_last_hour, &found.newest_run_id);
        lines.push(format!("{runs} failed like this; {recent} started in the last hour, and the newest is {newest}"));
    }
    for remedy in &found.remedies {
        lines.push(self::remedy(remedy));
        if !remedy.command.is_empty() {
            lines.push(format!("  {}", remedy.command));
        }
    }
    lines
}

fn remedy(remedy: &Remedy) -> String {
    let step = before_step(remedy).map(|word| format!(" {word} {}", remedy.step)).unwrap_or_default();
    let last = remedy.last.clone().unwrap_or_default();
    let by = if last.by.is_empty() { String::new() } else { format!(" by {}", last.by) };
    let reason = if last.reason.is_empty() { String::new() } else { format!(": {:?}", last.reason) };
    let when = format!("{} ago in {}{by}{reason}", age(last.time.as_ref()), remedy.last_run_id);
    format!("{}{step} helped {}; last {when}", repair(remedy), helped(remedy))
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use quorus_sdk::v1::{RunRepair, StepBaseline};

    use super::*;

    fn seconds(seconds: i64) -> Option<prost_types::Duration> {
        Some(prost_types::Duration { seconds, nanos: 0 })
    }

    fn at(seconds: i64) -> Option<Timestamp> {
        Some(Timestamp { seconds, nanos: 0 })
    }

    #[test]
    fn durations_are_shown_for_the_run_and_for_steps_that_are_active_or_unusual() {
        let usual = Some(UsualDuration { median: seconds(40), p95: seconds(55), runs: 50 });
        let step = |step: &str, elapsed, unusually_long, ended| StepBaseline { step: step.into(), usual, elapsed, unusually_long, ended };
        let steps = vec![
            step("extract", seconds(41), false, true),
            step("load", seconds(540), true, true),
            step("index", seconds(5), false, false),
            step("publish", None, false, false),
        ];
        let (expected_end, expected_end_p95) = (at(660), at(690));
        let baseline = Baseline { usual, elapsed: seconds(586), steps, expected_end, expected_end_p95, ..Baseline::default() };
        let answer = ExplainRunResponse { baseline: Some(baseline), ..ExplainRunResponse::default() };
        let expected = "
the run has taken 9m46s; usually 40.0s to 55.0s (50 runs)
step load took 9m00s; usually 40.0s to 55.0s (50 runs): unusually long
step index has taken 5.0s; usually 40.0s to 55.0s (50 runs)
expected end: 1970-01-01 00:11:00Z to 1970-01-01 00:11:30Z, later than `expect` allows
";
        assert_eq!(comparison(&Run { expected_by: at(600), ..Run::default() }, &answer), expected);
        assert!(!comparison(&Run { expected_by: at(670), ..Run::default() }, &answer).contains("later than"));
    }

    #[test]
    fn the_texts_of_an_earlier_repair_can_not_forge_a_command() {
        let last = RunRepair { by: "ada".into(), reason: "back\n  quorus runs purge r".into(), ..RunRepair::default() };
        let command = "quorus runs retry r".to_owned();
        let remedy = Remedy { repair: "retry".into(), tried: 6, helped: 5, last: Some(last), command, ..Remedy::default() };
        let precedents = Some(Precedents { remedies: vec![remedy], ..Precedents::default() });
        let text = comparison(&Run::default(), &ExplainRunResponse { precedents, ..ExplainRunResponse::default() });
        let lines: Vec<_> = text.trim().lines().collect();
        assert!(lines[0].starts_with("retry helped 5 of 6 times; last ") && lines[0].contains("by ada: \"back\\n"), "{text}");
        assert_eq!(lines[1..], ["  quorus runs retry r"]);

        let nothing = ExplainRunResponse { precedents: Some(Precedents::default()), ..ExplainRunResponse::default() };
        assert_eq!(comparison(&Run::default(), &nothing), "");
    }
}
