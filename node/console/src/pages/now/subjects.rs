//! The lists of things that need a person. A row names its namespace, unless it is that of the page.

use std::cmp::Reverse;

use maud::{Html, html};
use quorus_engine::failed_step;
use quorus_node_request::labels;
use quorus_proto::v1::{self, BreakerState, FiringStatus};
use quorus_text as text;

use super::needs::{Needs, schedule_name};
use crate::{
    pages::{
        across, approvals, cluster, objectives,
        runs::{choices::quoted, table::Waits},
    },
    params::{ALL_NAMESPACES, Params},
    parts::{Tone, moment, plain, when},
};

/// Longest failure in a list, in characters.
const FAILURE_MAX: usize = 200;
/// A link names at most this many failed runs. With more, it leads to all failed runs.
const NAMED_MAX: usize = 100;

/// The filter for the runs that their budget holds. With the status, only open runs are read.
pub(super) const OVER_BUDGET: &str = "status=open over_budget=true";
pub(super) const BLOCKED: &str = "status=open blocked=true";

/// A subject of the page: its title, and a row for each thing that needs a person.
pub(super) struct Subject {
    pub(super) id: &'static str,
    pub(super) title: &'static str,
    pub(super) tone: Tone,
    /// The page that lists all such things.
    pub(super) address: String,
    pub(super) headers: &'static [&'static str],
    pub(super) rows: Vec<Vec<Html>>,
}

/// The parameters of a list that has things of these namespaces.
pub(super) fn covering<'n>(params: &Params, mut namespaces: impl Iterator<Item = &'n str>) -> Params {
    let is_elsewhere = namespaces.any(|namespace| !namespace.is_empty() && namespace != params.namespace());
    if is_elsewhere { params.elsewhere().in_namespace(ALL_NAMESPACES) } else { params.elsewhere() }
}

/// The things that `find` returns for each namespace, each with the parameters for its links.
fn gather<'n, T>(params: &Params, needs: &'n [Needs], find: impl Fn(&'n Needs) -> Vec<T>) -> Vec<(Params, T)> {
    let of_one =
        |needs: &'n Needs| find(needs).into_iter().map(|thing| (across::of_row(params, &needs.namespace), thing)).collect::<Vec<_>>();
    needs.iter().flat_map(of_one).collect()
}

fn to_all<T>(params: &Params, things: &[(Params, T)]) -> Params {
    covering(params, things.iter().map(|(own, _)| own.namespace()))
}

/// The step that has failed, and its message.
fn why(failure: Option<&v1::Failure>) -> Html {
    let Some(failure) = failure else { return Html::default() };
    let (step, message) =
        failed_step(&failure.message).map_or((None, failure.message.as_str()), |(step, rest)| (Some(step.to_string()), rest));
    let message = if message.is_empty() { failure.r#type.as_str() } else { message };
    html! { @if let Some(step) = step { code { (step) } " " } bdi { (text::brief(message, FAILURE_MAX)) } }
}

/// Schedules and workflows whose last run has failed.
pub(super) fn failed_runs(params: &Params, needs: &[Needs]) -> Subject {
    let mut failed = gather(params, needs, |needs| needs.last.failed.iter().collect());
    failed.sort_by_key(|(_, run)| Reverse(run.ended_at.map(|time| time.seconds)));
    let row = |(own, run): &(Params, &v1::Run)| {
        let of = match run.labels.get(labels::SCHEDULE) {
            Some(name) => html! { a href=(own.with("schedule", name).link("schedules")) { "schedule " (name) } },
            None => html! { a href=(own.with("name", &run.workflow).link("workflow")) { "workflow " (run.workflow) } },
        };
        let link = html! { (across::tag(params, own)) a href=(own.to_run(&run.run_id, &run.run_uid).link("run")) { (run.run_id) } };
        vec![link, of, why(run.failure.as_ref()), when(run.ended_at.as_ref())]
    };
    let ids: Vec<_> = failed.iter().map(|(_, run)| quoted(&run.run_id)).collect();
    let filter = if ids.len() > NAMED_MAX { "status=failed parent=\"\"".to_owned() } else { format!("status=failed id={}", ids.join(",")) };
    Subject {
        id: "failed",
        tone: Tone::Bad,
        address: to_all(params, &failed).with("filter", &filter).link("runs"),
        title: "Last runs that failed",
        headers: &["Run", "Last run of", "Why", "Failed"],
        rows: failed.iter().map(row).collect(),
    }
}

/// Runs with items that were neither redriven nor discarded. A run that another list has is left out.
pub(super) fn failed_items(params: &Params, needs: &[Needs]) -> Subject {
    let mut runs = gather(params, needs, |needs| {
        let letters = needs.letters.as_ref().map(|answer| answer.dead_letters.as_slice()).unwrap_or_default();
        let is_told = |letter: &v1::DeadLetter| {
            letter.run_status() == v1::RunStatus::NeedsAttention || needs.last.failed.iter().any(|run| run.run_uid == letter.run_uid)
        };
        letters.chunk_by(|one, next| one.run_uid == next.run_uid).filter(|letters| !is_told(&letters[0])).collect()
    });
    runs.sort_by_key(|(_, letters)| Reverse(letters[0].since.map(|time| time.seconds)));
    let row = |(own, letters): &(Params, &[v1::DeadLetter])| {
        let first = &letters[0];
        let message = first.failure.as_ref().map_or("", |failure| &failure.message);
        let message = failed_step(message).map_or(message, |(_, rest)| rest);
        vec![
            html! { (across::tag(params, own)) a href=(own.to_run(&first.run_id, &first.run_uid).link("run")) { (first.run_id) } },
            html! { a href=(own.with("filter", &format!("uid={}", first.run_uid)).link("deadletters")) { (text::plural(letters.len(), "item")) } },
            html! { code { (text::named(&first.step, &first.item_name)) } " " bdi { (text::brief(message, FAILURE_MAX)) } },
            when(first.since.as_ref()),
        ]
    };
    Subject {
        id: "items",
        tone: Tone::Bad,
        address: to_all(params, &runs).link("deadletters"),
        title: "Runs with failed items",
        headers: &["Run", "To redrive or discard", "For example", "Failed"],
        rows: runs.iter().map(row).collect(),
    }
}

pub(super) fn pending_approvals(params: &Params, needs: &[Needs]) -> Subject {
    let row = |(own, pending): &(Params, &v1::PendingApproval)| {
        let step = pending.step.clone().unwrap_or_default();
        let approvers = step.approval.map(|approval| approval.approvers.join(", ")).unwrap_or_default();
        vec![
            html! { (across::tag(params, own)) (approvals::link(own, pending)) },
            plain(&approvers),
            when(step.ready_at.as_ref()),
            when(step.due_at.as_ref()),
            approvals::review(own, pending),
        ]
    };
    let mut pending = gather(params, needs, |needs| needs.approvals.iter().flat_map(|answer| &answer.approvals).collect());
    pending.sort_by_key(|(_, pending)| approvals::since(pending));
    Subject {
        id: "approvals",
        tone: Tone::Approval,
        address: to_all(params, &pending).link("approvals"),
        title: "Approvals",
        headers: &["Approval", "Who may approve", "Since", "Until", "Decision"],
        rows: pending.iter().map(row).collect(),
    }
}

/// Queues in which tasks wait that no worker can take, or that are paused.
pub(super) fn unserved_queues(params: &Params, answer: &v1::ListQueuesResponse) -> Subject {
    let is_stuck =
        |queue: &&v1::QueueStatus| queue.waiting > 0 && (queue.workers == 0 || queue.without_worker > 0 || queue.paused.is_some());
    let row = |queue: &v1::QueueStatus| {
        let why = match &queue.paused {
            Some(paused) => {
                html! { "paused since " (moment(paused.since.as_ref())) @if !paused.reason.is_empty() { ": " (paused.reason) } }
            }
            None if queue.workers == 0 => plain("no worker serves it"),
            None => plain(&format!("no worker can take {} of them", queue.without_worker)),
        };
        let link = params.elsewhere().with("queue", &queue.queue).link("queues");
        vec![html! { a href=(link) { (queue.queue) } }, html! { (queue.waiting) }, when(queue.oldest_since.as_ref()), why]
    };
    Subject {
        id: "queues",
        tone: Tone::Bad,
        address: params.elsewhere().link("queues"),
        title: "Queues that are paused or lack workers",
        headers: &["Queue", "Waiting tasks", "Oldest", "Why"],
        rows: answer.queues.iter().filter(is_stuck).map(row).collect(),
    }
}

/// The same for a visitor who may not see the queues: runs whose step no worker can take.
pub(super) fn unserved_runs(params: &Params, running: &Waits) -> Subject {
    let runs: Vec<_> = running.without_worker().map(|found| (across::of_row(params, &found.0.namespace), found)).collect();
    let row = |(own, (run, step)): &(Params, (&v1::Run, &v1::WaitingReason))| {
        let link = html! { (across::tag(params, own)) a href=(own.to_run(&run.run_id, &run.run_uid).link("run")) { (run.run_id) } };
        vec![link, html! { code { (step.step) } }, plain(&step.reason), when(step.since.as_ref())]
    };
    Subject {
        id: "unserved",
        tone: Tone::Bad,
        address: to_all(params, &runs).with("state", "running").link("runs"),
        title: "Runs without a worker",
        headers: &["Run", "Step", "Waits for", "Since"],
        rows: runs.iter().map(row).collect(),
    }
}

/// Runs that wait until a person raises their budget.
pub(super) fn over_budget(params: &Params, runs: &[v1::Run]) -> Subject {
    let runs: Vec<_> = runs.iter().map(|run| (across::of_row(params, &run.namespace), run)).collect();
    let row = |(own, run): &(Params, &v1::Run)| {
        let link = html! { (across::tag(params, own)) a href=(own.to_run(&run.run_id, &run.run_uid).link("run")) { (run.run_id) } };
        let used = run.budget.as_ref().map(|budget| format!("{} of {} {}", budget.used, budget.limit, budget.unit)).unwrap_or_default();
        vec![link, plain(&run.workflow), plain(&used)]
    };
    Subject {
        id: "over-budget",
        tone: Tone::Unsure,
        address: to_all(params, &runs).with("filter", OVER_BUDGET).link("runs"),
        title: "Runs whose budget is used up",
        headers: &["Run", "Workflow", "Used"],
        rows: runs.iter().map(row).collect(),
    }
}

/// `steps` has the blocked steps of the first runs.
pub(super) fn blocked(params: &Params, runs: &[v1::Run], steps: &[Option<v1::StepState>]) -> Subject {
    let runs: Vec<_> = runs.iter().map(|run| (across::of_row(params, &run.namespace), run)).collect();
    let row = |(position, (own, run)): (usize, &(Params, &v1::Run))| {
        let link = html! { (across::tag(params, own)) a href=(own.to_run(&run.run_id, &run.run_uid).link("run")) { (run.run_id) } };
        let step = steps.get(position).and_then(Option::as_ref);
        let why = html! { @if let Some(step) = step { code { (step.step) } " " bdi { (text::brief(&text::failure(step.failure.as_ref()), FAILURE_MAX)) } } };
        vec![link, plain(&run.workflow), why]
    };
    Subject {
        id: "blocked",
        tone: Tone::Bad,
        address: to_all(params, &runs).with("filter", BLOCKED).link("runs"),
        title: "Functions that wait for other code",
        headers: &["Run", "Workflow", "Blocked by"],
        rows: runs.iter().enumerate().map(row).collect(),
    }
}

pub(super) fn ill_cluster(params: &Params, answer: &v1::GetClusterStatusResponse) -> Subject {
    let (address, rows) =
        (params.elsewhere().link("cluster"), cluster::problems(answer).into_iter().map(|problem| vec![problem]).collect());
    Subject { id: "cluster", tone: Tone::Bad, address, title: "Nodes and shards", headers: &["What is wrong"], rows }
}

pub(super) fn open_breakers(params: &Params, answer: &v1::ListLimitsResponse) -> Subject {
    let mut rows = Vec::new();
    for limit in &answer.limits {
        let name =
            limit.limit.as_ref().and_then(|limit| limit.metadata.as_ref()).map(|metadata| metadata.name.as_str()).unwrap_or_default();
        for part in limit.uses.iter().filter(|part| part.breaker() == BreakerState::Open) {
            let failures = html! { (part.failures) " of " (part.outcomes) };
            rows.push(vec![plain(name), plain(&part.key), failures, html! { (part.waiting) }, when(part.opens_until.as_ref())]);
        }
    }
    Subject {
        id: "breakers",
        tone: Tone::Bad,
        address: params.elsewhere().link("queues"),
        title: "Open breakers",
        headers: &["Limit", "Key", "Failed attempts", "Waiting tasks", "Next try"],
        rows,
    }
}

/// Schedules whose last firing started no run because that was refused.
pub(super) fn failed_firings(params: &Params, needs: &[Needs]) -> Subject {
    fn refused(state: &v1::ScheduleState) -> Option<(&str, &v1::Firing)> {
        Some((schedule_name(state), state.recent.first().filter(|firing| firing.status() == FiringStatus::Failed)?))
    }
    let firings = gather(params, needs, |needs| needs.schedules.iter().flat_map(|answer| &answer.schedules).filter_map(refused).collect());
    let row = |(own, (name, firing)): &(Params, (&str, &v1::Firing))| {
        let link = html! { (across::tag(params, own)) a href=(own.with("schedule", name).link("schedules")) { (name) } };
        vec![link, when(firing.scheduled_at.as_ref()), plain(&firing.reason), plain(&firing.message)]
    };
    Subject {
        id: "firings",
        tone: Tone::Bad,
        address: to_all(params, &firings).link("schedules"),
        title: "Schedules that could not start their run",
        headers: &["Schedule", "Due", "Reason", "Message"],
        rows: firings.iter().map(row).collect(),
    }
}

pub(super) fn failing_triggers(params: &Params, needs: &[Needs]) -> Subject {
    let fails = |state: &&v1::TriggerState| state.failure.is_some() && state.pause.is_none();
    let triggers = gather(params, needs, |needs| needs.triggers.iter().flat_map(|answer| &answer.triggers).filter(fails).collect());
    let row = |(own, state): &(Params, &v1::TriggerState)| {
        let name = state.trigger.as_ref().and_then(|trigger| trigger.metadata.as_ref()).map_or("", |metadata| &metadata.name);
        let failure = state.failure.clone().unwrap_or_default();
        let link = html! { (across::tag(params, own)) a href=(own.with("trigger", name).link("schedules")) { (name) } };
        vec![link, plain(&text::brief(&failure.message, FAILURE_MAX)), when(failure.since.as_ref())]
    };
    Subject {
        id: "triggers",
        tone: Tone::Bad,
        address: to_all(params, &triggers).link("schedules"),
        title: "Triggers that fail",
        headers: &["Trigger", "Why", "Since"],
        rows: triggers.iter().map(row).collect(),
    }
}

pub(super) fn spent_budgets(params: &Params, needs: &[Needs]) -> Subject {
    let spent = gather(params, needs, |needs| needs.objectives.iter().flat_map(|answer| &answer.slos).filter(|slo| slo.spent).collect());
    Subject {
        id: "objectives",
        tone: Tone::Bad,
        address: to_all(params, &spent).link("objectives"),
        title: "Objectives whose budget is spent",
        headers: &objectives::HEADERS,
        rows: spent.iter().map(|(own, status)| objectives::row(params, own, status)).collect(),
    }
}
