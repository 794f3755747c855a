//! The table of runs, which says where each run failed or waits.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, stream};
use maud::{Html, html};
use quorus_engine::{KindName, failed_step};
use quorus_proto::v1::{self, CompensationState, RunStatus, StepStatus};
use quorus_text as text;

use super::{search::Search, state::State, tree::Row};
use crate::{
    calls::Calls,
    pages::bulk::picked,
    params::Params,
    parts::{Tone, badge, duration, icon, when},
};

/// Longest text about a run, in characters.
const TEXT_MAX: usize = 300;
/// The largest number of events that the explained runs of a page have together. An explanation reads a whole run.
const EXPLAINED_EVENTS_MAX: u64 = 20_000;
/// The page does not wait longer for explanations. Only the leader of a run's shard gives one.
const EXPLAIN_WITHIN: Duration = Duration::from_millis(400);
/// The number of runs that are explained at the same time.
const AT_ONCE: usize = 8;
/// The API stops counting the failed items of a run at this number.
const FAILED_ITEMS_MAX: u32 = 100;
/// The deepest row that is indented further than its parent.
const DEPTH_MAX: usize = 4;

/// What is known about open runs, besides their entries in the list.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    pub(crate) approvals: v1::ListApprovalsResponse,
    /// By the uid of the run.
    explained: BTreeMap<String, v1::ExplainRunResponse>,
    /// True if some open runs were not explained: they are too large, or their answer was late.
    pub(crate) is_incomplete: bool,
}

impl Waits {
    /// Asks what the open ones of these runs wait for. A run without an answer shows how many of its steps have ended.
    pub(crate) async fn read(api: &Calls, runs: &[&v1::Run], approvals: v1::ListApprovalsResponse) -> Self {
        let is_unknown = |run: &&v1::Run| run.ended_at.is_none() && run.failure.is_none() && State::of(run, &approvals) != State::Approval;
        let mut open: Vec<_> = runs.iter().copied().filter(is_unknown).collect();
        open.sort_by_key(|run| run.sequence);
        let (mut calls, mut events, wanted) = (Vec::new(), 0, open.len());
        for run in open {
            events += run.sequence;
            if events > EXPLAINED_EVENTS_MAX {
                break;
            }
            let (namespace, run_id, mut lifecycle) = (run.namespace.clone(), run.run_id.clone(), api.lifecycle());
            let request = v1::ExplainRunRequest { namespace, run_id, without_data: true, ..Default::default() };
            calls.push(async move { lifecycle.explain_run(request).await });
        }
        let answers: Vec<_> = stream::iter(calls).buffer_unordered(AT_ONCE).take_until(tokio::time::sleep(EXPLAIN_WITHIN)).collect().await;
        let by_uid = |answer: v1::ExplainRunResponse| Some((answer.run.as_ref()?.run_uid.clone(), answer));
        let explained: BTreeMap<_, _> = answers.into_iter().flatten().filter_map(|answer| by_uid(answer.into_inner())).collect();
        Self { approvals, is_incomplete: explained.len() < wanted, explained }
    }

    /// The runs that have a step which no worker can take, each with the first such step.
    pub(crate) fn without_worker(&self) -> impl Iterator<Item = (&v1::Run, &v1::WaitingReason)> {
        self.explained.values().filter_map(|answer| Some((answer.run.as_ref()?, answer.waiting.iter().find(|step| step.no_worker)?)))
    }
}

/// A table of runs without their parents.
pub(crate) fn run_table(params: &Params, runs: &[v1::Run]) -> Html {
    table(&params.elsewhere(), &runs.iter().map(|run| Row::Run(0, run)).collect::<Vec<_>>(), &Waits::default())
}

/// `params` are those of the list of runs to which a label leads.
pub(crate) fn table(params: &Params, rows: &[Row<'_>], waits: &Waits) -> Html {
    searched_table(params, rows, waits, &Search::default(), false)
}

/// Like [`table`]. It shows why a search has found each run, and may have checkboxes.
pub(super) fn searched_table(params: &Params, rows: &[Row<'_>], waits: &Waits, search: &Search, has_checkboxes: bool) -> Html {
    let of_parent = |parent: &v1::RunParent| within(params, &parent.namespace);
    let to_children = |parent: &v1::RunParent| {
        of_parent(parent).with("page", "").with("filter", format!("{} parent={}", params.get("filter"), parent.run_id).trim()).link("runs")
    };
    html! {
        div class="scroll" {
            table class={ "run-list" @if has_checkboxes { " picking" } } {
                caption { "Runs" }
                thead {
                    tr {
                        th scope="col" { @if has_checkboxes { input id="pick-all" type="checkbox" aria-label="Select all listed runs" hidden; } "Run" }
                        @for header in ["State", "Workflow", "Details", "Started", "Took"] { th scope="col" { (header) } }
                    }
                }
                tbody {
                    @for row in rows {
                        @match row {
                            Row::Run(depth, run) => (run_row(params, (*depth, run), waits, search, has_checkboxes)),
                            Row::Parent(parent) => tr class="note" {
                                td colspan="6" {
                                    "Child runs of "
                                    a href=(of_parent(parent).to_run(&parent.run_id, &parent.run_uid).link("run")) { (parent.run_id) }
                                }
                            },
                            Row::More(depth, parent) => tr class="note" data-depth=(depth.min(&DEPTH_MAX)) {
                                td colspan="6" {
                                    a href=(to_children(parent)) {
                                        "More child runs of " (parent.run_id) (icon("right"))
                                    }
                                }
                            },
                        }
                    }
                }
            }
        }
    }
}

fn within(params: &Params, namespace: &str) -> Params {
    if namespace.is_empty() { params.clone() } else { params.in_namespace(namespace) }
}

fn run_row(params: &Params, (depth, run): (usize, &v1::Run), waits: &Waits, search: &Search, has_checkbox: bool) -> Html {
    let own = within(params, &run.namespace);
    let state = State::of(run, &waits.approvals);
    // Quorus names a child by its uid. Under its parent, the step that started it says more.
    let step = run.parent.as_ref().filter(|_| depth > 0 && run.run_id.ends_with(&run.run_uid)).map(|parent| parent.step.as_str());
    let name = match step {
        Some(step) if run.run_id.starts_with("redrive-") => format!("redrive of {step}"),
        // All children of a function that was started alone have this step.
        Some("main") => run.workflow.clone(),
        step => step.unwrap_or(&run.run_id).to_owned(),
    };
    let labels: Vec<_> = run.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let Progress { step: at, words, marks } = progress(run, waits);
    let reasons = search.reasons(run);
    html! {
        tr data-depth=[(depth > 0).then_some(depth.min(DEPTH_MAX))] {
            td {
                @if has_checkbox { (picked::checkbox(run)) }
                @if own.namespace() != params.namespace() { span class="namespace" { (run.namespace) " / " } }
                a href=(own.to_run(&run.run_id, &run.run_uid).link("run")) title=(run.run_id) { (search.marked(&name)) }
            }
            td { (badge(state.tone(), &state.words())) }
            td { a href=(own.elsewhere().with("name", &run.workflow).link("workflow")) title=(run.workflow) { (search.marked(&run.workflow)) } }
            // The labels take the room that the words leave. The title has all of both.
            td title=(format!("{at} {words}\n{}", labels.join("\n")).trim()) {
                div class="details" {
                    span {
                        @for (tone, mark) in marks { span class={ "mark " (tone.class()) } { (mark) } " " }
                        @if !at.is_empty() { code { (at) } " " }
                        (words)
                    }
                    @for label in &labels {
                        a href=(params.with("page", "").with("label", label).link("runs")) tabindex="-1" { (label) }
                    }
                }
                @for reason in reasons { div class="reason" { (reason) } }
            }
            td { (when(run.started_at.as_ref())) }
            td { (duration(run.started_at.as_ref(), run.ended_at.as_ref())) }
        }
    }
}

/// How far a run has come.
#[derive(Debug, PartialEq)]
struct Progress {
    /// The step at which it failed or waits. Empty if there is none.
    step: String,
    words: String,
    marks: Vec<(Tone, String)>,
}

fn progress(run: &v1::Run, waits: &Waits) -> Progress {
    let failed_items = match run.failed_items {
        count @ FAILED_ITEMS_MAX.. => format!("≥ {count} failed items"),
        count => text::plural(count as usize, "failed item"),
    };
    let marks = [
        (run.failed_items > 0, Tone::Bad, failed_items.as_str()),
        (run.dry_run, Tone::Quiet, "dry run"),
        (run.paused, Tone::Paused, "paused"),
        (run.blocked, Tone::Bad, "blocked"),
        (run.late_since.is_some(), Tone::Unsure, "late"),
        (run.ended_at.is_none() && run.budget.as_ref().is_some_and(|budget| budget.exceeded), Tone::Unsure, "over budget"),
        (run.repaired, Tone::Quiet, "repaired"),
        (run.compensation() == CompensationState::Completed, Tone::Undone, "rolled back"),
    ];
    let marks = marks.into_iter().filter(|(is_set, ..)| *is_set).map(|(_, tone, mark)| (tone, mark.to_owned())).collect();
    let (step, words) =
        stop(run).or_else(|| approval(run, waits)).or_else(|| wait(waits.explained.get(&run.run_uid)?)).unwrap_or_else(|| {
            let steps = text::plural(run.steps_total as usize, "step");
            (String::new(), if run.status() == RunStatus::Succeeded { steps } else { format!("{} of {steps} ended", run.steps_ended) })
        });
    Progress { step, words: text::brief(&words, TEXT_MAX), marks }
}

/// The step at which a run failed and its message, or who stopped the run.
fn stop(run: &v1::Run) -> Option<(String, String)> {
    if let Some(decision) = run.stopped_by.as_ref().filter(|_| run.status() != RunStatus::Failed) {
        let by = decision.principal.as_ref().map(|by| by.subject.as_str()).unwrap_or_default();
        let parts = [if by.is_empty() { String::new() } else { format!("by {by}") }, decision.reason.clone()];
        return Some((String::new(), parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")));
    }
    let failure = run.failure.as_ref()?;
    let (step, message) =
        failed_step(&failure.message).map_or((String::new(), failure.message.as_str()), |(step, message)| (step.to_string(), message));
    Some((step, if message.is_empty() { failure.r#type.clone() } else { message.to_owned() }))
}

fn approval(run: &v1::Run, waits: &Waits) -> Option<(String, String)> {
    let step = waits.approvals.approvals.iter().find(|pending| pending.run_uid == run.run_uid)?.step.as_ref()?;
    Some((step.step.clone(), format!("waits for {}", step.approval.as_ref()?.approvers.join(" or "))))
}

/// The step at which an open run is, and what it waits for.
fn wait(explained: &v1::ExplainRunResponse) -> Option<(String, String)> {
    // Groups and loops only wait for the steps in them.
    let is_own = |reason: &&v1::WaitingReason| match reason.status() {
        StepStatus::Running => reason.kind == KindName::Workflow,
        status => status != StepStatus::Pending,
    };
    let mut own = explained.waiting.iter().filter(is_own);
    let Some(first) = own.next() else { return Some((String::new(), explained.run_reasons.last()?.clone())) };
    let words = match first.status() {
        StepStatus::Leased => format!("is at {}", first.reason),
        StepStatus::Running => "waits for its child run".to_owned(),
        _ => format!("waits for {}", first.reason),
    };
    let others = own.count() + explained.waiting_left_out as usize;
    Some((if others == 0 { first.step.clone() } else { format!("{} +{others}", first.step) }, words))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(status: RunStatus) -> v1::Run {
        v1::Run { run_id: "r&1".into(), run_uid: "a1".into(), status: status.into(), steps_total: 7, steps_ended: 2, ..Default::default() }
    }

    fn said(run: &v1::Run, waits: &Waits) -> String {
        let Progress { step, words, marks } = progress(run, waits);
        format!("{}|{step}|{words}", marks.iter().map(|(_, mark)| mark.as_str()).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn a_failed_run_names_its_innermost_step_and_its_rollback() {
        let message = "step hosts failed: step hosts[7].scan failed: exit code <1>".to_owned();
        let failure = Some(v1::Failure { r#type: "ExitCode".into(), message, ..Default::default() });
        let run = v1::Run { failure, compensation: CompensationState::Completed.into(), ..run(RunStatus::Failed) };
        assert_eq!(said(&run, &Waits::default()), "rolled back|hosts[7].scan|exit code <1>");
        let text = run_table(&Params::parse("namespace=shop&change=retry"), &[run]).into_string();
        assert!(text.contains("run?id=r%261&amp;namespace=shop&amp;uid=a1") && !text.contains("<1>"), "{text}");
    }

    #[test]
    fn an_open_run_says_where_it_waits() {
        let reason = |step: &str, status: StepStatus, reason: &str| v1::WaitingReason {
            step: step.into(),
            status: status.into(),
            reason: reason.into(),
            ..Default::default()
        };
        let waiting = vec![
            reason("hosts", StepStatus::Running, "the end of 2 items"),
            reason("hosts[0].scan", StepStatus::Queued, "a free worker"),
            reason("hosts[1].scan", StepStatus::Queued, "a free worker"),
            reason("report", StepStatus::Pending, "the end of hosts"),
        ];
        let explained = [("a1".to_owned(), v1::ExplainRunResponse { waiting, ..Default::default() })].into();
        assert_eq!(said(&run(RunStatus::Running), &Waits { explained, ..Waits::default() }), "|hosts[0].scan +1|waits for a free worker");
        assert_eq!(said(&run(RunStatus::Running), &Waits::default()), "||2 of 7 steps ended");
        assert_eq!(said(&run(RunStatus::Succeeded), &Waits::default()), "||7 steps");
        assert_eq!(said(&v1::Run { failed_items: 3, ..run(RunStatus::Succeeded) }, &Waits::default()), "3 failed items||7 steps");
    }
}
