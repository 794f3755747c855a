//! The page of failures: the steps that made the most runs fail, among the runs that a filter finds.

use std::collections::BTreeMap;

use axum::response::Response;
use maud::{Html, html};
use quorus_engine::{FailureKey, failed_step};
use quorus_proto::v1;
use quorus_text as text;
use tonic::Status;

use super::runs::{
    choices::{Options, choices, quoted, wanted},
    is_about_filter,
};
use crate::{
    answer::{Page, Refusal},
    params::Params,
    parts::{Tone, heading, result, table, when},
    visitor::Visitor,
};

/// The number of failed runs in an API call, and the largest number of calls.
const RUNS: u32 = 1000;
const READS: usize = 10;
/// The largest number of groups that are shown.
const GROUPS: usize = 100;
/// Longest message of a failure, in characters.
const MESSAGE_MAX: usize = 200;
/// Longest id of a run, in characters.
const ID_MAX: usize = 28;

/// The filter for the runs whose failure a repair has cleared.
const REPAIRED: &str = "repaired=true error=\"\"";

/// The group that a failed run belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    namespace: String,
    workflow: String,
    /// The step's id in the definition, without the positions of loop items. Empty if no step made the run fail.
    step: String,
    /// The type of the runs' failure.
    kind: String,
}

/// Failed runs, grouped by workflow, step and type of failure.
#[derive(Default)]
struct Groups {
    /// The number of runs in each group, and its newest run.
    groups: BTreeMap<Key, (usize, v1::Run)>,
    runs: usize,
    /// True if there are older failed runs that were not counted.
    more: bool,
    /// The count of repaired runs. A repair clears the failure of a run, so they are in no group.
    repaired: v1::CountRunsResponse,
}

impl Groups {
    /// Adds a run, unless it is a dry run. Runs must be added from the newest to the oldest.
    fn add(&mut self, run: v1::Run) {
        let Some(failure) = run.failure.as_ref().filter(|_| !run.dry_run) else { return };
        let FailureKey { step, kind } = FailureKey::new(&failure.r#type, &failure.message);
        let key = Key { namespace: run.namespace.clone(), workflow: run.workflow.clone(), step, kind };
        self.runs += 1;
        self.groups.entry(key).or_insert((0, run)).0 += 1;
    }

    /// The groups of similar failures, the largest first.
    fn sorted(&self) -> Vec<(&Key, usize, &v1::Run)> {
        let mut sorted: Vec<_> = self.groups.iter().map(|(key, (count, newest))| (key, *count, newest)).collect();
        sorted.sort_by_key(|(_, count, _)| std::cmp::Reverse(*count));
        sorted
    }
}

/// Shows the steps that made runs fail, the most frequent first.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let (found, options) = tokio::join!(read(&visitor, &params), Options::read(&visitor, &params));
    let found = match found {
        Err(status) if !is_about_filter(&params, &status) => return Err(status.into()),
        found => found,
    };
    Ok(visitor.show(&params, Page::new("Failures", body(&params, &options, &found)).under("Runs")))
}

async fn read(visitor: &Visitor, params: &Params) -> Result<Groups, Status> {
    let mut request = v1::ListRunsRequest {
        namespace: params.namespace().to_owned(),
        filter: format!("{} error!=\"\"", wanted(params)),
        page_size: RUNS,
        ..v1::ListRunsRequest::default()
    };
    let (namespace, filter) = (request.namespace.clone(), format!("{} {REPAIRED}", wanted(params)));
    let repaired = visitor.api.index().count_runs(v1::CountRunsRequest { namespace, filter, ..Default::default() }).await?.into_inner();
    let mut groups = Groups { repaired, ..Groups::default() };
    for _ in 0..READS {
        let answer = visitor.api.runs().list_runs(request.clone()).await?.into_inner();
        answer.runs.into_iter().for_each(|run| groups.add(run));
        groups.more = !answer.next_page_token.is_empty();
        if !groups.more {
            break;
        }
        request.page_token = answer.next_page_token;
    }
    Ok(groups)
}

fn body(params: &Params, options: &Options, found: &Result<Groups, Status>) -> Html {
    html! {
        (heading("Which steps failed", &html! { a class="button" href=(params.link("runs")) { "Show the runs" } }))
        (choices(params, "failures", options))
        @match found {
            Ok(groups) => { (list(params, groups)) }
            Err(status) => { p class="mistake bad" role="alert" { (status.message()) } }
        }
    }
}

/// The failed step, or words for the run itself.
fn name(key: &Key) -> &str {
    if key.step.is_empty() { "the run as a whole" } else { &key.step }
}

fn list(params: &Params, groups: &Groups) -> Html {
    let sorted = groups.sorted();
    let to_repaired = params.with("filter", format!("{} {REPAIRED}", params.get("filter")).trim()).link("runs");
    let count = format!("{}{}", if groups.repaired.more { "≥ " } else { "" }, text::plural(groups.repaired.count as usize, "repaired run"));
    let link = html! { "Not counted: " a class="in-text" href=(to_repaired) { (count) } "." };
    let repaired = Vec::from_iter((groups.repaired.count > 0).then_some(link));
    let Some((worst, count, _)) = sorted.first() else {
        let unfinished =
            || result(Tone::Unsure, "None of the newest runs failed", &[html! { "Choose a shorter time to search all of it." }]);
        let words = if repaired.is_empty() { "No run failed" } else { "All runs that failed were repaired" };
        return if groups.more { unfinished() } else { result(Tone::Good, words, &repaired) };
    };
    let most = *count;
    let row = |(key, count, newest): &(&Key, usize, &v1::Run)| {
        let filter = format!("{} workflow={} error={}", params.get("filter"), quoted(&key.workflow), quoted(&key.kind));
        let failure = newest.failure.clone().unwrap_or_default();
        let message = failed_step(&failure.message).map_or(failure.message.as_str(), |(_, message)| message);
        let is_of_all = params.is_all_namespaces();
        let params = if is_of_all { params.in_namespace(&key.namespace) } else { params.clone() };
        let of_run = params.to_run(&newest.run_id, &newest.run_uid);
        vec![
            html! { a href=(of_run.link("run")) { (name(key)) } div class="quiet" { @if is_of_all { (key.namespace) " / " } (key.workflow) } },
            html! {
                a class="share-bar bad" href=(params.with("filter", filter.trim()).link("runs"))
                    title="The runs of the workflow with this type of failure" {
                    b { (count) }
                    svg aria-hidden="true" { rect width={ ((count * 100 / most).max(2)) "%" } height="100%" rx="2" {} }
                }
            },
            html! { code { (key.kind) } div class="quiet" { (text::brief(message, MESSAGE_MAX)) } },
            html! {
                a href=(of_run.link("run")) title=(newest.run_id) { (text::cut(&newest.run_id, ID_MAX)) }
                div class="quiet" { (when(newest.started_at.as_ref())) }
            },
        ]
    };
    let rows: Vec<_> = sorted.iter().take(GROUPS).map(row).collect();
    let runs = text::plural(groups.runs, "failed run");
    let words = match sorted.iter().filter(|(_, other, _)| other == count).count() {
        1 => format!("{} of {} failed most: {count} of {runs}", name(worst), worst.workflow),
        equal => format!("{equal} steps failed equally often: each in {count} of {runs}"),
    };
    html! {
        (result(Tone::Bad, &words, &repaired))
        @if groups.more { p class="unsure" { "Only the newest " (groups.runs) " failed runs were counted. Choose a shorter time to count all." } }
        div class="failure-list" { (table("Failures by step", &["Step", "Runs", "Failure", "Newest run"], &rows)) }
        @if sorted.len() > GROUPS { p class="quiet" { (quorus_text::plural(sorted.len() - GROUPS, "more step")) "." } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(id: &str, kind: &str, message: &str) -> v1::Run {
        let failure = Some(v1::Failure { r#type: kind.into(), message: message.into(), ..v1::Failure::default() });
        v1::Run { run_id: id.into(), workflow: "release".into(), failure, ..v1::Run::default() }
    }

    #[test]
    fn failures_are_grouped_by_step_without_its_item() {
        let mut groups = Groups::default();
        groups.add(v1::Run { dry_run: true, ..failed("dry-run-5", "ExitCode", "step deploy failed: exit code 1") });
        groups.add(failed("r-4", "QuorusRunTimeout", "it took longer than 1h"));
        groups.add(failed("r-3", "ExitCode", "step hosts failed: step hosts[7] failed: step hosts[7].deploy failed: exit code <1>"));
        groups.add(failed("r-2", "ExitCode", "step hosts failed: step hosts[2] failed: step hosts[2].deploy failed: exit code 2"));
        let text = body(&Params::parse("since=12h"), &Options::default(), &Ok(groups)).into_string();
        for part in [
            "deploy of release failed most: 2 of 3 failed runs",
            "runs?filter=workflow%3D%22release%22+error%3D%22ExitCode%22&amp;since=12h",
            "exit code &lt;1&gt;",
            "the run as a whole",
            r#"aria-current="true">12h<"#,
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let mut equal = Groups::default();
        equal.add(failed("r-2", "ExitCode", "step build failed: exit code 1"));
        equal.add(failed("r-1", "ExitCode", "step test failed: exit code 1"));
        assert!(list(&Params::default(), &equal).into_string().contains("2 steps failed equally often: each in 1 of 2 failed runs"));
        assert!(text.contains("r-3") && !text.contains("r-2"), "the newest run is the example: {text}");
    }

    #[test]
    fn no_failure_is_a_good_result_and_a_mistake_is_shown() {
        assert!(body(&Params::default(), &Options::default(), &Ok(Groups::default())).into_string().contains("No run failed"));
        let repaired = v1::CountRunsResponse { count: 31, more: true, ..Default::default() };
        let text = list(&Params::default(), &Groups { repaired, ..Groups::default() }).into_string();
        assert!(text.contains("≥ 31 repaired runs") && !text.contains("No run failed"), "{text}");
        let mistake = Err(Status::invalid_argument("filter: column 1: <it>"));
        assert!(body(&Params::default(), &Options::default(), &mistake).into_string().contains("column 1: &lt;it&gt;"));
    }
}
