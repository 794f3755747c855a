//! The first page: everything that needs a person, in all namespaces that the visitor may read.
//!
//! `needs.rs` reads that for a namespace, and `subjects.rs` lists it. `overview.rs` adds what the chosen namespace does.
//!
//! Invariant: the page is green only if all subjects were read, except for those that the visitor may not see.

mod needs;
mod overview;
mod subjects;

use std::time::Duration;

use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Html, html};
use quorus_proto::v1::{self, ShardState};
use quorus_text::{WorkStop, results::WITHOUT_POLLS, work_stop};
use tokio::time::Instant;
use tonic::{Code, Status};

use self::{
    needs::{Needs, answer, until},
    subjects::Subject,
};
use super::{
    across, cluster,
    runs::{
        counts::{self, Axis, Counts},
        run_table,
        table::Waits,
    },
};
use crate::{
    answer::{Page, Refusal},
    offer::{self, Permitted},
    params::{ALL_NAMESPACES, Params},
    parts::{Tone, block, heading, icon, missing, table, verdict},
    visitor::Visitor,
};

/// The largest number of rows in a list. Their own pages list all of them.
const LISTED: usize = 5;
/// The number of the latest runs that are shown.
const LATEST: u32 = 8;
/// The time of the chart, as a value of the parameter `since`.
const SINCE: &str = "1d";
/// The largest number of runs from which the success rate is computed.
const RATED: u32 = 1000;
/// For a visitor who may not see the queues, so many of the newest running runs are asked whether they have a worker.
const ASKED: u32 = 50;
/// How long the page waits for its answers, and how long while a shard has no leader.
const READ_WITHIN: Duration = Duration::from_secs(10);
const READ_STOPPED_WITHIN: Duration = Duration::from_millis(700);
/// With more workflows, schedules and namespaces than this, the page is updated only every [`MANY_EVERY_SECONDS`].
const MANY: usize = 100;
const MANY_EVERY_SECONDS: u32 = 15;

/// The API's response for each subject. A visitor may have the permission for some subjects only.
struct Answers {
    /// Of all namespaces.
    attention: Result<v1::ListRunsResponse, Status>,
    held: Result<v1::CountRunsResponse, Status>,
    over_budget: Result<v1::ListRunsResponse, Status>,
    blocked: Result<v1::ListRunsResponse, Status>,
    /// The steps that block the first of these runs, in the same order.
    blocking: Vec<Option<v1::StepState>>,
    needs: Result<Vec<Needs>, Status>,
    /// What running runs wait for. Empty if the visitor may see the queues.
    running: Waits,
    /// True if more runs are running than were asked.
    has_unasked: bool,
    /// Of the cluster.
    queues: Result<v1::ListQueuesResponse, Status>,
    cluster: Result<v1::GetClusterStatusResponse, Status>,
    limits: Result<v1::ListLimitsResponse, Status>,
    /// Of the chosen namespace.
    open: Result<v1::CountRunsResponse, Status>,
    /// The runs that started since [`SINCE`]: their numbers, and the newest of them.
    day: Result<Counts, Status>,
    /// The redrives and dry runs among them, which count for no figure.
    partial: Result<v1::CountRunsResponse, Status>,
    rated: Result<v1::ListRunsResponse, Status>,
    latest: Result<v1::ListRunsResponse, Status>,
    waits: Waits,
    permitted: Permitted,
}

impl Answers {
    fn needs(&self) -> &[Needs] {
        self.needs.as_deref().unwrap_or_default()
    }
}

/// Shows all problems of the cluster and its namespaces.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    // The page asks first, because each refused call of each update would be an entry of the audit log.
    let denial = offer::denial(&visitor, &params, "GetClusterStatus").await.unwrap_or_default();
    let cluster = match denial {
        Some(denial) => Err(Status::permission_denied(denial)),
        None => visitor.api.cluster().get_cluster_status(v1::GetClusterStatusRequest {}).await.map(tonic::Response::into_inner),
    };
    let shown = |body| Ok(visitor.show(&params, Page::new("Now", body)));
    // Without a majority of group 0, other calls wait and fail, or return an old state.
    if let Ok(status) = &cluster
        && (status.nodes_awaited > 0 || status.shards.first().is_some_and(|shard| shard.state() == ShardState::NoMajority))
        && let Some(stop) = work_stop(status)
    {
        return shown(stopped(&stop, Some(subjects::ill_cluster(&params, status))));
    }
    let is_leaderless = cluster.as_ref().is_ok_and(|status| status.shards.iter().any(|shard| shard.leader_node == 0));
    let deadline = Instant::now() + if is_leaderless { READ_STOPPED_WITHIN } else { READ_WITHIN };
    let all = params.in_namespace(ALL_NAMESPACES);
    let namespaces = until(deadline, visitor.namespaces(&all)).await;
    if let (Err(_), Err(status)) = (&cluster, &namespaces)
        && is_silence(status)
    {
        return shown(stopped(&no_answer(status), None));
    }
    if params.get("namespace").is_empty()
        && let Ok(names @ [first, ..]) = namespaces.as_deref()
        && offer::denial(&visitor, &params, "ListRuns").await.is_ok_and(|denial| denial.is_some())
    {
        // The members of a team may not read the default namespace.
        let own = if names.len() == 1 { params.in_namespace(first) } else { all };
        return Ok(Redirect::to(&own.link("")).into_response());
    }
    let answers = Box::pin(read(&visitor, &params, cluster, namespaces, deadline)).await;
    shown(body(&params, &answers))
}

async fn read(
    visitor: &Visitor,
    params: &Params,
    cluster: Result<v1::GetClusterStatusResponse, Status>,
    namespaces: Result<Vec<String>, Status>,
    deadline: Instant,
) -> Answers {
    let (api, namespace, of_day) = (&visitor.api, params.namespace(), format!("started>{SINCE} {WITHOUT_POLLS}"));
    let list = |namespace: &str, filter: &str, page_size: u32, with_failed_items: bool| {
        let (namespace, filter, mut runs) = (namespace.to_owned(), filter.to_owned(), api.runs());
        let request = v1::ListRunsRequest { namespace, filter, page_size, with_failed_items, ..Default::default() };
        async move { answer(deadline, runs.list_runs(request)).await }
    };
    let count = |namespace: &str, filter: &str| {
        let request = v1::CountRunsRequest { namespace: namespace.to_owned(), filter: filter.to_owned(), ..Default::default() };
        let mut index = api.index();
        async move { answer(deadline, index.count_runs(request)).await }
    };
    let denied = cluster.as_ref().err().filter(|status| status.code() == Code::PermissionDenied);
    let may_see_cluster = || denied.cloned().map_or(Ok(()), Err);
    let (mut queues, mut limits) = (api.queues(), api.limits());
    let (attention, held, over_budget, blocked, needs, queues, limits, open, rated, latest) = tokio::join!(
        list(ALL_NAMESPACES, "status=needs_attention", LISTED as u32, false),
        count(ALL_NAMESPACES, "status=needs_attention"),
        list(ALL_NAMESPACES, subjects::OVER_BUDGET, ASKED, false),
        list(ALL_NAMESPACES, subjects::BLOCKED, ASKED, false),
        async {
            let reads: Vec<_> = namespaces?.into_iter().map(|name| Box::pin(Needs::read(visitor, name, deadline))).collect();
            Ok::<_, Status>(across::all(reads).await)
        },
        async {
            may_see_cluster()?;
            answer(deadline, queues.list_queues(v1::ListQueuesRequest::default())).await
        },
        async {
            may_see_cluster()?;
            answer(deadline, limits.list_limits(v1::ListLimitsRequest::default())).await
        },
        count(namespace, "status=open"),
        list(namespace, &of_day, RATED, false),
        list(namespace, &format!("parent=\"\" {WITHOUT_POLLS}"), LATEST, true),
    );
    let blocking = blocked.iter().flat_map(|answer| &answer.runs).take(LISTED).map(|run| needs::blocking_step(api, run, deadline));
    let blocking = across::all(blocking.collect()).await;
    let mut approvals = v1::ListApprovalsResponse::default();
    for needs in overview::chosen(params, needs.as_deref().unwrap_or_default()) {
        approvals.approvals.extend(needs.approvals.iter().flat_map(|answer| answer.approvals.clone()));
    }
    let partial = count(namespace, &format!("{of_day} id=redrive-*,{}*", quorus_engine::DRY_RUN_PREFIX)).await;
    let asked = if denied.is_some() { list(ALL_NAMESPACES, "status=running", ASKED, false).await } else { Ok(Default::default()) };
    let has_unasked = asked.as_ref().map_or_else(|status| status.code() != Code::PermissionDenied, |page| !page.next_page_token.is_empty());
    let running = Waits::read(api, &Vec::from_iter(asked.iter().flat_map(|page| &page.runs)), v1::ListApprovalsResponse::default()).await;
    let shown: Vec<_> = latest.iter().flat_map(|latest| &latest.runs).collect();
    let waits = Waits::read(api, &shown, approvals).await;
    let day = until(deadline, counts::read(api, (namespace, &of_day), &waits.approvals, Axis::OfRuns)).await;
    let permitted = Permitted::read(visitor, params).await;
    Answers {
        attention,
        held,
        over_budget,
        blocked,
        blocking,
        needs,
        running,
        has_unasked,
        queues,
        cluster,
        limits,
        open,
        day,
        partial,
        rated,
        latest,
        waits,
        permitted,
    }
}

/// True for an error that says that the cluster has not answered.
fn is_silence(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

/// What a visitor who may not see the cluster learns of an outage.
fn no_answer(status: &Status) -> WorkStop {
    let remedy = "Tell the operators of the cluster. For them, `quorus cluster status` names the way to recover".to_owned();
    WorkStop {
        what: "Work may have stopped: the cluster does not answer".to_owned(),
        remedies: vec![remedy, offer::capital(status.message())],
    }
}

fn stop_verdict(stop: &WorkStop) -> Html {
    verdict(Tone::Bad, &stop.what, &cluster::remedies(stop))
}

/// The page while nothing else can be read.
fn stopped(stop: &WorkStop, cluster: Option<Subject>) -> Html {
    html! {
        (heading("Now", &Html::default()))
        (stop_verdict(stop))
        div id="stopped" class="now now-problems" data-live {
            @if let Some(subject) = &cluster { (list_of(subject)) }
            p class="quiet" { "Runs, approvals and schedules are shown again when the cluster has recovered." }
        }
    }
}

fn body(params: &Params, answers: &Answers) -> Html {
    let needs = answers.needs();
    let mut subjects: Vec<Subject> = answers.cluster.iter().map(|answer| subjects::ill_cluster(params, answer)).collect();
    subjects.extend(answers.queues.iter().map(|answer| subjects::unserved_queues(params, answer)));
    subjects.extend(answers.limits.iter().map(|answer| subjects::open_breakers(params, answer)));
    subjects.extend(answers.blocked.iter().map(|answer| subjects::blocked(params, &answer.runs, &answers.blocking)));
    subjects.extend(answers.over_budget.iter().map(|answer| subjects::over_budget(params, &answer.runs)));
    subjects.extend([
        subjects::unserved_runs(params, &answers.running),
        subjects::failed_runs(params, needs),
        subjects::failed_firings(params, needs),
        subjects::failing_triggers(params, needs),
        subjects::spent_budgets(params, needs),
        subjects::failed_items(params, needs),
    ]);
    let pending = subjects::pending_approvals(params, needs);
    let held = answers.attention.as_ref().map(|answer| answer.runs.as_slice()).unwrap_or_default();
    let needing = answers.held.as_ref().map_or(0, |answer| answer.count as usize).max(held.len());
    let wrong: usize = subjects.iter().map(|subject| subject.rows.len()).sum();
    // A pending approval needs a person, but nothing is wrong.
    let tone = if needing > 0 { Tone::Unsure } else { Tone::Approval };
    let tone = if wrong > 0 { Tone::Bad } else { tone };
    let (refused, cut) = (refused(answers), cut(answers));
    // A missing permission does not make the result uncertain: a visitor without it is not responsible for the
    // subject.
    let unknown = !cut.is_empty() || refused.iter().any(|status| status.code() != Code::PermissionDenied);
    let (tone, words) = match (wrong + needing + pending.rows.len(), unknown) {
        (0, false) => (Tone::Good, "Nothing needs your attention".to_owned()),
        (0, true) => (Tone::Unsure, "Not everything can be seen".to_owned()),
        (1, _) => (tone, "One thing needs your attention".to_owned()),
        (open, _) => (tone, format!("{open} things need your attention")),
    };
    let gap: Vec<_> = unknown.then(|| html! { "Some parts " a href="#refused" { "could not be read" } "." }).into_iter().collect();
    let start = html! {
        @if answers.permitted.start { a class="button primary" href=(params.elsewhere().link("workflows")) { (icon("play")) "Start a run" } }
    };
    let of_held = subjects::covering(params, held.iter().map(|run| run.namespace.as_str()));
    // The runs that are not listed may be in other namespaces.
    let of_all_held = if needing > held.len() && needs.len() > 1 { of_held.in_namespace(ALL_NAMESPACES) } else { of_held.clone() };
    let silence = refused.iter().find(|status| is_silence(status));
    let stop = answers.cluster.as_ref().map_or_else(|_| silence.map(|status| no_answer(status)), work_stop);
    let is_many = needs.iter().map(|needs| needs.last.searched + 1).sum::<usize>() > MANY;
    html! {
        (heading("Now", &start))
        @match stop {
            Some(stop) => (stop_verdict(&stop)),
            None => (verdict(tone, &words, &gap)),
        }
        div class="now" {
            (overview::figures(params, answers))
            div id="problems" class="now-problems" data-live data-every=[is_many.then_some(MANY_EVERY_SECONDS)] {
                @for subject in &subjects { (list_of(subject)) }
                @if !held.is_empty() {
                    section id="attention" {
                        (title(Tone::Unsure, "Runs that need attention", needing, &of_all_held.with("state", "needs_attention").link("runs")))
                        (run_table(&of_held, held))
                    }
                }
                (list_of(&pending))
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

fn list_of(subject: &Subject) -> Html {
    html! {
        @if !subject.rows.is_empty() {
            section id=(subject.id) class=[(subject.id == "approvals").then_some("approval-list")] {
                (title(subject.tone, subject.title, subject.rows.len(), &subject.address))
                (table(subject.title, subject.headers, &subject.rows[..subject.rows.len().min(LISTED)]))
            }
        }
    }
}

/// The errors of all reads, each once.
fn refused(answers: &Answers) -> Vec<&Status> {
    let errors = [
        answers.attention.as_ref().err(),
        answers.held.as_ref().err(),
        answers.over_budget.as_ref().err(),
        answers.blocked.as_ref().err(),
        answers.needs.as_ref().err(),
        answers.queues.as_ref().err(),
        answers.cluster.as_ref().err(),
        answers.limits.as_ref().err(),
        answers.open.as_ref().err(),
        answers.day.as_ref().err(),
        answers.rated.as_ref().err(),
        answers.latest.as_ref().err(),
    ];
    let mut refused: Vec<&Status> = errors.into_iter().chain(answers.needs().iter().flat_map(Needs::errors)).flatten().collect();
    refused.sort_by_key(|status| status.message());
    refused.dedup_by_key(|status| status.message());
    refused
}

/// The subjects of which the API has returned only a part.
fn cut(answers: &Answers) -> Vec<&'static str> {
    let any = |is_cut: fn(&Needs) -> bool| answers.needs().iter().any(is_cut);
    let subjects = [
        ("the last runs of workflows", any(|needs| needs.last.is_cut)),
        ("running runs", answers.has_unasked || answers.running.is_incomplete),
        ("blocked functions", answers.blocked.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty())),
        ("budgets of runs", answers.over_budget.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty())),
        ("approvals", any(|needs| needs.approvals.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty()))),
        ("dead letters", any(|needs| needs.letters.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty()))),
        ("queues", answers.queues.as_ref().is_ok_and(|answer| answer.left_out > 0 || !answer.missing_nodes.is_empty())),
        ("limits", answers.limits.as_ref().is_ok_and(|answer| answer.left_out > 0)),
        ("schedules", any(|needs| needs.schedules.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty()))),
        ("triggers", any(|needs| needs.triggers.as_ref().is_ok_and(|answer| !answer.next_page_token.is_empty()))),
        ("objectives", any(|needs| needs.objectives.as_ref().is_ok_and(|answer| answer.left_out > 0))),
    ];
    subjects.into_iter().filter_map(|(subject, is_cut)| is_cut.then_some(subject)).collect()
}

/// The title of a list of problems, with their number and a link to all of them.
fn title(tone: Tone, words: &str, count: usize, address: &str) -> Html {
    let name = html! { span class=(tone.class()) { (tone.icon()) } (words) span class="quiet" { (count) } };
    overview::title(&name, address, &if count > LISTED { format!("Show all {count}") } else { "Show".to_owned() })
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{BreakerState, FiringStatus, RunStatus};

    use super::{needs::LastRuns, *};

    pub(super) fn no_needs(namespace: &str) -> Needs {
        Needs {
            namespace: namespace.to_owned(),
            approvals: Ok(v1::ListApprovalsResponse::default()),
            letters: Ok(v1::ListDeadLettersResponse::default()),
            schedules: Ok(v1::ListSchedulesResponse::default()),
            triggers: Ok(v1::ListTriggersResponse::default()),
            objectives: Ok(v1::ListSlosResponse::default()),
            last: LastRuns::default(),
        }
    }

    pub(super) fn with(needs: Needs) -> Answers {
        Answers {
            attention: Ok(v1::ListRunsResponse::default()),
            held: Ok(v1::CountRunsResponse::default()),
            over_budget: Ok(v1::ListRunsResponse::default()),
            blocked: Ok(v1::ListRunsResponse::default()),
            blocking: Vec::new(),
            needs: Ok(vec![needs]),
            open: Ok(v1::CountRunsResponse::default()),
            queues: Ok(v1::ListQueuesResponse::default()),
            cluster: Ok(v1::GetClusterStatusResponse::default()),
            limits: Ok(v1::ListLimitsResponse::default()),
            day: Ok(Counts::default()),
            partial: Ok(v1::CountRunsResponse::default()),
            running: Waits::default(),
            has_unasked: false,
            rated: Ok(v1::ListRunsResponse::default()),
            latest: Ok(v1::ListRunsResponse::default()),
            waits: Waits::default(),
            permitted: Permitted::ALL,
        }
    }

    fn quiet() -> Answers {
        with(no_needs("default"))
    }

    fn text(answers: &Answers) -> String {
        body(&Params::default(), answers).into_string()
    }

    #[test]
    fn a_visitor_who_may_not_see_the_cluster_learns_of_an_outage_from_any_read() {
        let denied = || Answers { cluster: Err(Status::permission_denied("no")), ..quiet() };
        assert!(text(&denied()).contains("Nothing needs your attention"));
        assert!(text(&Answers { needs: Err(Status::deadline_exceeded("late")), ..denied() }).contains("Work may have stopped"));
    }

    #[test]
    fn the_page_is_not_green_if_it_has_checked_only_some_runs() {
        let last = LastRuns { is_cut: true, ..LastRuns::default() };
        let cases =
            [(with(Needs { last, ..no_needs("default") }), "the last runs"), (Answers { has_unasked: true, ..quiet() }, "running runs")];
        for (answers, subject) in cases {
            let text = text(&answers);
            assert!(text.contains("Not everything can be seen") && text.contains(&format!("could be checked: {subject}")), "{text}");
        }
    }

    #[test]
    fn each_problem_is_counted_and_shown_also_in_another_namespace() {
        assert!(text(&quiet()).contains("Nothing needs your attention"));
        let queue = |queue: &str, workers| v1::QueueStatus { queue: queue.into(), waiting: 7, workers, ..v1::QueueStatus::default() };
        let run = v1::Run { run_id: "release-7".into(), status: RunStatus::NeedsAttention.into(), ..v1::Run::default() };
        let firing = v1::Firing { status: FiringStatus::Failed.into(), reason: "WORKFLOW_NOT_FOUND".into(), ..v1::Firing::default() };
        let breaker = v1::LimitUse { key: "shop".into(), breaker: BreakerState::Open.into(), ..v1::LimitUse::default() };
        let slos = vec![v1::SloStatus::default(), v1::SloStatus { spent: true, ..Default::default() }];
        let needs = Needs {
            schedules: Ok(v1::ListSchedulesResponse {
                schedules: vec![v1::ScheduleState { recent: vec![firing], ..Default::default() }],
                ..Default::default()
            }),
            objectives: Ok(v1::ListSlosResponse { slos, left_out: 0 }),
            letters: Ok(v1::ListDeadLettersResponse { dead_letters: vec![v1::DeadLetter::default(); 3], ..Default::default() }),
            ..no_needs("sync")
        };
        let answers = Answers {
            attention: Ok(v1::ListRunsResponse { runs: vec![run], ..Default::default() }),
            queues: Ok(v1::ListQueuesResponse { queues: vec![queue("gpu", 0), queue("served", 2)], ..Default::default() }),
            limits: Ok(v1::ListLimitsResponse {
                limits: vec![v1::LimitStatus { uses: vec![breaker], ..Default::default() }],
                ..Default::default()
            }),
            ..with(needs)
        };
        let text = text(&answers);
        assert!(text.contains("6 things need your attention"), "{text}");
        for what in ["release-7", "gpu", "shop", "WORKFLOW_NOT_FOUND", "3 items", "schedules?namespace=sync", "deadletters?namespace=*"] {
            assert!(text.contains(what), "{what} is not in {text}");
        }
        assert!(!text.contains("served"), "{text}");
    }

    #[test]
    fn runs_that_are_not_listed_are_counted() {
        let attention = Ok(v1::ListRunsResponse { runs: vec![v1::Run::default(); LISTED], ..Default::default() });
        let text = text(&Answers { attention, held: Ok(v1::CountRunsResponse { count: 40, ..Default::default() }), ..quiet() });
        assert!(text.contains("40 things need your attention") && text.contains("Show all 40"), "{text}");
    }

    #[test]
    fn a_pending_approval_is_no_problem() {
        let step = Some(v1::StepState { step: "sign_off".into(), ..v1::StepState::default() });
        let pending = v1::PendingApproval { run_id: "release-7".into(), step, ..v1::PendingApproval::default() };
        let approvals = Ok(v1::ListApprovalsResponse { approvals: vec![pending], ..Default::default() });
        let text = text(&with(Needs { approvals, ..no_needs("default") }));
        assert!(text.contains("One thing needs your attention") && text.contains("approval?id=release-7&amp;step=sign_off"), "{text}");
        assert!(text.contains("verdict approval"), "{text}");
    }

    #[test]
    fn a_missing_permission_is_no_problem_but_a_missing_answer_is() {
        let denied = Answers { queues: Err(Status::permission_denied("no role")), ..quiet() };
        assert!(text(&denied).contains("Nothing needs your attention") && text(&denied).contains("no role"));
        let last = LastRuns { gap: Some(Status::unavailable("no leader")), ..LastRuns::default() };
        for silent in [Answers { queues: Err(Status::unavailable("no leader")), ..quiet() }, with(Needs { last, ..no_needs("sync") })] {
            assert!(text(&silent).contains("Not everything can be seen") && text(&silent).contains("no leader"));
        }
    }

    #[test]
    fn a_list_that_was_cut_may_hide_a_problem() {
        let schedules = Ok(v1::ListSchedulesResponse { next_page_token: "z".into(), ..Default::default() });
        let text = text(&with(Needs { schedules, ..no_needs("default") }));
        assert!(text.contains("Not everything can be seen") && text.contains("could be checked: schedules."), "{text}");
    }

    #[test]
    fn a_held_cluster_is_told_first() {
        let cluster = Ok(v1::GetClusterStatusResponse { held: Some(v1::Switched::default()), ..Default::default() });
        let text = text(&Answers { cluster, ..quiet() });
        assert!(
            text.contains("All work has stopped") && text.contains("quorus restore release") && !text.contains("your attention"),
            "{text}"
        );
    }
}
