//! What earlier runs tell about a run: how long it usually takes, and what helped after the same failure.
//!
//! The comparison can take seconds. So the page of a run has only a link to it, which the script replaces.

use axum::response::Response;
use maud::{Html, html};
use quorus_proto::v1::{self, Baseline, ExplainRunResponse, Precedents, Remedy};
use quorus_text as text;
use quorus_views::precedents::{before_step, has_comparable_duration, helped, other_runs, repair, took, usual};

use super::of_run;
use crate::{
    answer::{Page, Refusal},
    offer::capital,
    params::Params,
    parts::when,
    visitor::Visitor,
};

/// The largest number of unusually long steps, and of repairs, that are named.
const NAMED: usize = 2;

/// The link to the comparison. It changes with the progress of the run, so that the script requests it again.
pub(super) fn link(params: &Params, run: &v1::Run) -> Html {
    let address = params.to_run(&run.run_id, &run.run_uid).with("part", "comparison").link("run");
    html! { a id="compare" href=(address) data-progress={ (run.status) "." (run.steps_ended) } { "Compare with earlier runs" } }
}

/// A page that has only the comparison.
pub(super) async fn page(visitor: &Visitor, params: &Params) -> Result<Response, Refusal> {
    let (namespace, run_id) = (params.namespace().to_owned(), params.get("id").to_owned());
    let request = v1::ExplainRunRequest { namespace, run_id: run_id.clone(), compare: true, without_data: true, ..Default::default() };
    let explained = visitor.api.lifecycle().explain_run(request).await?.into_inner();
    let lines = lines(params, &explained);
    let body = html! {
        h1 { a href=(of_run(params).link("run")) { (run_id) } " and earlier runs" }
        ul id="compared" class="notes" { @for line in &lines { li { (line) } } }
        @if lines.is_empty() { p { "The usual duration is known after ten successful runs." } }
    };
    Ok(visitor.show(params, Page::new(run_id, body)))
}

fn lines(params: &Params, explained: &ExplainRunResponse) -> Vec<Html> {
    let run = explained.run.clone().unwrap_or_default();
    let mut lines = Vec::new();
    lines.extend(explained.baseline.as_ref().map(|baseline| durations(&run, baseline)));
    lines.extend(explained.precedents.iter().flat_map(|found| precedents(params, found)));
    if !explained.not_compared.is_empty() {
        lines.push(html! { "Not compared with earlier runs: " (explained.not_compared) "." });
    }
    lines
}

fn durations(run: &v1::Run, baseline: &Baseline) -> Html {
    let is_unusual = baseline.unusually_long && has_comparable_duration(run);
    html! {
        "Usually takes " strong title={ "median to p95 of " (baseline.usual.unwrap_or_default().runs) " runs" } { (usual(baseline.usual)) }
        @if is_unusual { "; " span class="unsure" { "this run is unusually long" } }
        @if baseline.expected_end.is_some() { "; expected end " (when(baseline.expected_end.as_ref())) }
        "."
        @for step in baseline.steps.iter().filter(|step| step.unusually_long).take(NAMED) {
            " " code { (step.step) } " " (took(step.elapsed, step.ended)) ", usually " (usual(step.usual)) "."
        }
    }
}

fn precedents(params: &Params, found: &Precedents) -> Vec<Html> {
    let others = html! {
        @if found.other_runs > 0 {
            a href=(params.to_run(&found.newest_run_id, "").link("run")) title="open the newest one" {
                (capital(&other_runs(found)))
            }
            " failed like this" @if found.started_in_last_hour > 0 { ", " (found.started_in_last_hour) " in the last hour" } "."
        } @else if found.more { "No recent run failed like this." } @else { "No other run failed like this." }
    };
    std::iter::once(others).chain(found.remedies.iter().take(NAMED).map(|found| remedy(params, found))).collect()
}

fn remedy(params: &Params, remedy: &Remedy) -> Html {
    let last = remedy.last.clone().unwrap_or_default();
    html! {
        strong { (capital(&repair(remedy))) }
        @if let Some(word) = before_step(remedy) { " " (word) " " code { (remedy.step) } }
        " helped " a href=(params.to_run(&remedy.last_run_id, "").link("run")) title="open the run of the last repair" {
            (helped(remedy))
        }
        @if !last.reason.is_empty() { ": " q title={ "by " (last.by) } { bdi { (text::brief(&last.reason, 80)) } } } @else { "." }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::testing::words, *};

    #[test]
    fn the_usual_duration_and_what_helped_are_told_without_commands() {
        let seconds = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
        let usual = Some(v1::UsualDuration { median: seconds(40), p95: seconds(55), runs: 50 });
        let load = v1::StepBaseline { step: "load".into(), usual, elapsed: seconds(540), unusually_long: true, ended: true };
        let last = Some(v1::RunRepair { reason: "disk <freed>".into(), ..Default::default() });
        let retry =
            Remedy { repair: "retry".into(), tried: 6, helped: 5, last, command: "quorus runs retry r".into(), ..Remedy::default() };
        let explained = ExplainRunResponse {
            baseline: Some(Baseline { usual, steps: vec![load], ..Baseline::default() }),
            precedents: Some(Precedents { other_runs: 7, remedies: vec![retry], ..Precedents::default() }),
            ..ExplainRunResponse::default()
        };
        let expected = [
            "Usually takes 40.0s to 55.0s. load took 9m00s, usually 40.0s to 55.0s.",
            "7 other runs failed like this.",
            "Retry helped 5 of 6 times: disk &lt;freed&gt;",
        ];
        assert_eq!(lines(&Params::default(), &explained).iter().map(words).collect::<Vec<_>>(), expected);
    }
}
