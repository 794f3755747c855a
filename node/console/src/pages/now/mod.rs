//! The first page: everything that needs a person's attention. `overview.rs` adds what the cluster does.

mod overview;

use axum::response::Response;
use maud::{Markup, html};
use quorus_proto::v1::{self, BreakerState, FiringStatus, RunStatus};
use quorus_spec::text;
use tonic::{Code, Status};

use super::{
    approvals, cluster, objectives,
    runs::{
        counts::{self, Axis, Counts},
        run_table,
        table::Waits,
    },
};
use crate::{
    answer::{Page, Refusal},
    offer::{self, Permitted},
    params::Params,
    parts::{Tone, block, heading, icon, missing, plain, table, verdict, when},
    visitor::Visitor,
};

/// The largest number of rows in a list. Their own pages list all of them.
const LISTED: usize = 5;
/// The number of the latest runs that are shown.
const LATEST: u32 = 8;
/// The time of the chart, as a value of the parameter `since`.
const SINCE: &str = "1d";

/// The API's response for each subject. A visitor may have the permission for some subjects only.
struct Answers {
    attention: Result<v1::ListRunsResponse, Status>,
    approvals: Result<v1::ListApprovalsResponse, Status>,
    open: Result<v1::CountRunsResponse, Status>,
    queues: Result<v1::ListQueuesResponse, Status>,
    cluster: Result<v1::GetClusterStatusResponse, Status>,
    limits: Result<v1::ListLimitsResponse, Status>,
    schedules: Result<v1::ListSchedulesResponse, Status>,
    objectives: Result<v1::ListSlosResponse, Status>,
    /// The runs that started since [`SINCE`].
    day: Result<Counts, Status>,
    latest: Result<v1::ListRunsResponse, Status>,
    waits: Waits,
    permitted: Permitted,
}

/// Shows all problems of the cluster and the namespace.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let namespace = || params.namespace().to_owned();
    let attention = v1::ListRunsRequest {
        namespace: namespace(),
        statuses: vec![RunStatus::NeedsAttention.into()],
        page_size: LISTED as u32,
        ..v1::ListRunsRequest::default()
    };
    let open = v1::CountRunsRequest { namespace: namespace(), filter: "status=open".to_owned(), ..v1::CountRunsRequest::default() };
    let schedules = v1::ListSchedulesRequest { namespace: namespace(), page_size: 1000, page_token: String::new() };
    let api = &visitor.api;
    let (mut runs, mut index, mut queues) = (api.runs(), api.index(), api.queues());
    let (mut cluster, mut limits, mut firing, mut slos) = (api.cluster(), api.limits(), api.schedules(), api.slos());
    // The page asks first, because each refused call of each update would be an entry of the audit log.
    let denial = offer::denial(&visitor, &params, "GetClusterStatus").await.unwrap_or_default();
    let may_see_cluster = || denial.as_ref().map_or(Ok(()), |denial| Err(Status::permission_denied(denial)));
    let (attention, approvals, open, queues, cluster, limits, schedules, objectives) = tokio::join!(
        runs.list_runs(attention),
        approvals::all(&visitor, &params),
        index.count_runs(open),
        async {
            may_see_cluster()?;
            queues.list_queues(v1::ListQueuesRequest::default()).await
        },
        async {
            may_see_cluster()?;
            cluster.get_cluster_status(v1::GetClusterStatusRequest {}).await
        },
        async {
            may_see_cluster()?;
            limits.list_limits(v1::ListLimitsRequest::default()).await
        },
        firing.list_schedules(schedules),
        slos.list_slos(v1::ListSlosRequest { namespace: namespace(), name: String::new() }),
    );
    let latest = v1::ListRunsRequest { namespace: namespace(), filter: "parent=\"\"".to_owned(), page_size: LATEST, ..Default::default() };
    let latest = runs.list_runs(latest).await.map(tonic::Response::into_inner);
    let shown: Vec<_> = latest.iter().flat_map(|latest| &latest.runs).collect();
    let waits = Waits::read(api, &shown, approvals.clone().unwrap_or_default()).await;
    let answers = Answers {
        day: counts::read(api, (params.namespace(), &format!("started>{SINCE}")), &waits.approvals, Axis::OfRuns).await,
        latest,
        waits,
        permitted: Permitted::read(&visitor, &params).await,
        attention: attention.map(tonic::Response::into_inner),
        approvals,
        open: open.map(tonic::Response::into_inner),
        queues: queues.map(tonic::Response::into_inner),
        cluster: cluster.map(tonic::Response::into_inner),
        limits: limits.map(tonic::Response::into_inner),
        schedules: schedules.map(tonic::Response::into_inner),
        objectives: objectives.map(tonic::Response::into_inner),
    };
    Ok(visitor.show(&params, Page::new("Now", body(&params, &answers))))
}

/// A subject of the page: its title, and a row for each thing that needs a person.
struct Subject {
    id: &'static str,
    title: &'static str,
    tone: Tone,
    /// The page that lists all such things.
    page: &'static str,
    headers: &'static [&'static str],
    rows: Vec<Vec<Markup>>,
}

fn body(params: &Params, answers: &Answers) -> Markup {
    let subjects = [
        answers.approvals.as_ref().map(|answer| pending_approvals(params, answer)),
        answers.queues.as_ref().map(|answer| unserved_queues(params, answer)),
        answers.cluster.as_ref().map(ill_cluster),
        answers.limits.as_ref().map(open_breakers),
        answers.schedules.as_ref().map(|answer| failed_firings(params, answer)),
        answers.objectives.as_ref().map(|answer| spent_budgets(params, answer)),
    ];
    let held = answers.attention.as_ref().map(|answer| answer.runs.as_slice()).unwrap_or_default();
    let needing = overview::open(answers, RunStatus::NeedsAttention).max(held.len() as u64) as usize;
    let open = needing + subjects.iter().flatten().map(|subject| subject.rows.len()).sum::<usize>();
    // A pending approval needs a person, but nothing is wrong.
    let pending = subjects[0].as_ref().map_or(0, |subject| subject.rows.len());
    let tone = if open > pending { Tone::Unsure } else { Tone::Approval };
    let tone = if open > pending + needing { Tone::Bad } else { tone };
    let mut refused: Vec<&Status> =
        [answers.attention.as_ref().err(), answers.open.as_ref().err(), answers.day.as_ref().err(), answers.latest.as_ref().err()]
            .into_iter()
            .chain(subjects.iter().map(|subject| subject.as_ref().err().copied()))
            .flatten()
            .collect();
    // A missing permission does not make the result uncertain: a visitor without it is not responsible for the
    // subject.
    let cut = cut(answers);
    let unknown = !cut.is_empty() || refused.iter().any(|status| status.code() != Code::PermissionDenied);
    refused.sort_by_key(|status| status.message());
    refused.dedup_by_key(|status| status.message());
    let (tone, words) = match (open, unknown) {
        (0, false) => (Tone::Good, "Nothing needs your attention".to_owned()),
        (0, true) => (Tone::Unsure, "Not everything can be seen".to_owned()),
        (1, _) => (tone, "One thing needs your attention".to_owned()),
        (open, _) => (tone, format!("{open} things need your attention")),
    };
    let start = html! {
        @if answers.permitted.start { a class="button primary" href=(params.elsewhere().link("workflows")) { (icon("play")) "Start a run" } }
    };
    let attention = params.elsewhere().with("state", "needs_attention").link("runs");
    html! {
        (heading("Now", &start))
        (verdict(tone, &words, &[]))
        div class="now" {
            (overview::figures(params, answers))
            div id="problems" class="now-problems" data-live {
                @if !held.is_empty() {
                    section id="attention" {
                        (title(Tone::Unsure, "Runs that need attention", needing, &attention))
                        (run_table(params, held))
                    }
                }
                @for subject in subjects.iter().flatten().filter(|subject| !subject.rows.is_empty()) {
                    section id=(subject.id) class=[(subject.id == "approvals").then_some("approval-list")] {
                        (title(subject.tone, subject.title, subject.rows.len(), &params.elsewhere().link(subject.page)))
                        (table(subject.title, subject.headers, &subject.rows[..subject.rows.len().min(LISTED)]))
                    }
                }
            }
            (overview::activity(params, answers))
        }
        @if !refused.is_empty() || !cut.is_empty() {
            (block("refused", "What can't be seen", &html! {
                @for status in &refused { (missing(status)) }
                @if !cut.is_empty() { p class="unsure" { "Only some of these could be checked: " (cut.join(", ")) ". Their pages say more." } }
            }))
        }
    }
}

/// The subjects of which the API has returned only a part.
fn cut(answers: &Answers) -> Vec<&'static str> {
    let subjects = [
        ("approvals", answers.approvals.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty())),
        ("queues", answers.queues.as_ref().is_ok_and(|answer| answer.left_out > 0 || !answer.missing_nodes.is_empty())),
        ("limits", answers.limits.as_ref().is_ok_and(|answer| answer.left_out > 0)),
        ("schedules", answers.schedules.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty())),
        ("objectives", answers.objectives.as_ref().is_ok_and(|answer| answer.left_out > 0)),
    ];
    subjects.into_iter().filter_map(|(subject, is_cut)| is_cut.then_some(subject)).collect()
}

/// The title of a list of problems, with their number and a link to all of them.
fn title(tone: Tone, words: &str, count: usize, address: &str) -> Markup {
    let name = html! { span class=(tone.class()) { (tone.icon()) } (words) span class="quiet" { (count) } };
    overview::title(&name, address, &if count > LISTED { format!("Show all {count}") } else { "Show".to_owned() })
}

fn pending_approvals(params: &Params, answer: &v1::ListApprovalsResponse) -> Subject {
    let row = |pending: &v1::PendingApproval| {
        let step = pending.step.clone().unwrap_or_default();
        let approvers = step.approval.map(|approval| approval.approvers.join(", ")).unwrap_or_default();
        vec![
            approvals::link(params, pending),
            plain(&approvers),
            when(step.ready_at.as_ref()),
            when(step.due_at.as_ref()),
            approvals::review(params, pending),
        ]
    };
    let mut pending: Vec<_> = answer.approvals.iter().collect();
    pending.sort_by_key(|pending| approvals::since(pending));
    Subject {
        id: "approvals",
        tone: Tone::Approval,
        page: "approvals",
        title: "Approvals",
        headers: &["Approval", "Who may approve", "Since", "Until", "Decision"],
        rows: pending.into_iter().map(row).collect(),
    }
}

/// Queues in which tasks wait and that no worker serves, or that are paused.
fn unserved_queues(params: &Params, answer: &v1::ListQueuesResponse) -> Subject {
    let is_stuck = |queue: &&v1::QueueStatus| queue.waiting > 0 && (queue.workers == 0 || queue.paused.is_some());
    let row = |queue: &v1::QueueStatus| {
        let why = match &queue.paused {
            Some(paused) => {
                html! { "paused since " (text::time(paused.since.as_ref())) @if !paused.reason.is_empty() { ": " (paused.reason) } }
            }
            None => plain("no worker serves it"),
        };
        let link = params.elsewhere().with("queue", &queue.queue).link("queues");
        vec![html! { a href=(link) { (queue.queue) } }, html! { (queue.waiting) }, when(queue.oldest_since.as_ref()), why]
    };
    Subject {
        id: "queues",
        tone: Tone::Bad,
        page: "queues",
        title: "Queues that are paused or have no workers",
        headers: &["Queue", "Waiting tasks", "Oldest", "Why"],
        rows: answer.queues.iter().filter(is_stuck).map(row).collect(),
    }
}

fn ill_cluster(answer: &v1::GetClusterStatusResponse) -> Subject {
    let rows = cluster::problems(answer).into_iter().map(|problem| vec![problem]).collect();
    Subject { id: "cluster", tone: Tone::Bad, page: "cluster", title: "Nodes and shards", headers: &["What is wrong"], rows }
}

fn open_breakers(answer: &v1::ListLimitsResponse) -> Subject {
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
        page: "queues",
        title: "Open breakers",
        headers: &["Limit", "Key", "Failed attempts", "Waiting tasks", "Next try"],
        rows,
    }
}

/// Schedules whose last firing started no run because that was refused.
fn failed_firings(params: &Params, answer: &v1::ListSchedulesResponse) -> Subject {
    let row = |state: &v1::ScheduleState| {
        let firing = state.recent.first().filter(|firing| firing.status() == FiringStatus::Failed)?;
        let name = state.schedule.as_ref().and_then(|schedule| schedule.metadata.as_ref()).map(|metadata| metadata.name.as_str());
        let name = name.unwrap_or_default();
        let link = params.elsewhere().with("schedule", name).link("schedules");
        Some(vec![html! { a href=(link) { (name) } }, when(firing.scheduled_at.as_ref()), plain(&firing.reason), plain(&firing.message)])
    };
    Subject {
        id: "firings",
        tone: Tone::Bad,
        page: "schedules",
        title: "Schedules that could not start their run",
        headers: &["Schedule", "Due", "Reason", "Message"],
        rows: answer.schedules.iter().filter_map(row).collect(),
    }
}

fn spent_budgets(params: &Params, answer: &v1::ListSlosResponse) -> Subject {
    let (headers, rows) = objectives::spent(params, answer);
    Subject { id: "objectives", tone: Tone::Bad, page: "objectives", title: "Objectives whose budget is spent", headers, rows }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn quiet() -> Answers {
        Answers {
            attention: Ok(v1::ListRunsResponse::default()),
            approvals: Ok(v1::ListApprovalsResponse::default()),
            open: Ok(v1::CountRunsResponse::default()),
            queues: Ok(v1::ListQueuesResponse::default()),
            cluster: Ok(v1::GetClusterStatusResponse::default()),
            limits: Ok(v1::ListLimitsResponse::default()),
            schedules: Ok(v1::ListSchedulesResponse::default()),
            objectives: Ok(v1::ListSlosResponse::default()),
            day: Ok(Counts::default()),
            latest: Ok(v1::ListRunsResponse::default()),
            waits: Waits::default(),
            permitted: Permitted::ALL,
        }
    }

    fn text(answers: &Answers) -> String {
        body(&Params::default(), answers).into_string()
    }

    #[test]
    fn each_problem_is_counted_and_shown() {
        assert!(text(&quiet()).contains("Nothing needs your attention"));
        let queue = |queue: &str, workers| v1::QueueStatus { queue: queue.into(), waiting: 7, workers, ..v1::QueueStatus::default() };
        let run = v1::Run { run_id: "release-7".into(), status: RunStatus::NeedsAttention.into(), ..v1::Run::default() };
        let firing = v1::Firing { status: FiringStatus::Failed.into(), reason: "WORKFLOW_NOT_FOUND".into(), ..v1::Firing::default() };
        let breaker = v1::LimitUse { key: "shop".into(), breaker: BreakerState::Open.into(), ..v1::LimitUse::default() };
        let answers = Answers {
            attention: Ok(v1::ListRunsResponse { runs: vec![run], ..Default::default() }),
            queues: Ok(v1::ListQueuesResponse { queues: vec![queue("gpu", 0), queue("served", 2)], ..Default::default() }),
            limits: Ok(v1::ListLimitsResponse {
                limits: vec![v1::LimitStatus { uses: vec![breaker], ..Default::default() }],
                ..Default::default()
            }),
            schedules: Ok(v1::ListSchedulesResponse {
                schedules: vec![v1::ScheduleState { recent: vec![firing], ..Default::default() }],
                ..Default::default()
            }),
            objectives: Ok(v1::ListSlosResponse { slos: vec![v1::SloStatus { spent: true, ..Default::default() }], left_out: 0 }),
            ..quiet()
        };
        let text = text(&answers);
        assert!(text.contains("5 things need your attention"), "{text}");
        for what in ["release-7", "gpu", "shop", "WORKFLOW_NOT_FOUND"] {
            assert!(text.contains(what), "{what} is not in {text}");
        }
        assert!(!text.contains("served"), "{text}");
    }

    #[test]
    fn runs_that_are_not_listed_are_counted() {
        let by_status = vec![v1::RunStatusCount { status: RunStatus::NeedsAttention.into(), count: 40 }];
        let attention = Ok(v1::ListRunsResponse { runs: vec![v1::Run::default(); LISTED], ..Default::default() });
        let text = text(&Answers { attention, open: Ok(v1::CountRunsResponse { by_status, ..Default::default() }), ..quiet() });
        assert!(text.contains("40 things need your attention") && text.contains("Show all 40"), "{text}");
    }

    #[test]
    fn a_pending_approval_is_no_problem() {
        let step = Some(v1::StepState { step: "sign_off".into(), ..v1::StepState::default() });
        let pending = v1::PendingApproval { run_id: "release-7".into(), step, ..v1::PendingApproval::default() };
        let approvals = Ok(v1::ListApprovalsResponse { approvals: vec![pending], ..Default::default() });
        let text = text(&Answers { approvals, ..quiet() });
        assert!(text.contains("One thing needs your attention") && text.contains("approval?id=release-7&amp;step=sign_off"), "{text}");
        assert!(text.contains("verdict approval"), "{text}");
    }

    #[test]
    fn a_missing_permission_is_no_problem_but_a_missing_answer_is() {
        let denied = Answers { queues: Err(Status::permission_denied("no role")), ..quiet() };
        assert!(text(&denied).contains("Nothing needs your attention") && text(&denied).contains("no role"));
        let silent = Answers { queues: Err(Status::unavailable("no leader")), ..quiet() };
        assert!(text(&silent).contains("Not everything can be seen") && text(&silent).contains("no leader"));
    }

    #[test]
    fn a_list_that_was_cut_may_hide_a_problem() {
        let text =
            text(&Answers { schedules: Ok(v1::ListSchedulesResponse { next_page_token: "z".into(), ..Default::default() }), ..quiet() });
        assert!(text.contains("Not everything can be seen") && text.contains("could be checked: schedules."), "{text}");
    }
}
