//! The page of runs that match a filter, newest first.
//!
//! The parameter `since` adds a condition about the start time, so that links such as "last hour" work with any
//! filter.

use axum::response::Response;
use maud::{Markup, html};
use quorus_proto::v1;
use quorus_spec::text;
use tonic::{Code, Status};

use super::change::Change;
use crate::{
    answer::{Page, Refusal},
    offer::for_all,
    params::Params,
    parts::{Tone, badge, duration, plain, run_badge, run_words, search, table, updated_block, when},
    visitor::Visitor,
};

/// The number of runs on a page.
const RUNS: u32 = 50;
/// The largest number of API calls for one page. Each call reads a part of the list, which may have no matching run.
const READS: usize = 20;
/// Longest text for labels or a failure, in characters.
const TEXT_MAX: usize = 80;
/// The choices for the start time: values of the parameter `since`, and titles.
const TIMES: &[(&str, &str)] =
    &[("1h", "last hour"), ("12h", "last 12 hours"), ("1d", "last day"), ("7d", "last week"), ("", "at any time")];

/// Shows the runs that match the parameter `filter`.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let (namespace, filter) = (params.namespace().to_owned(), wanted(&params));
    let list = v1::ListRunsRequest {
        namespace: namespace.clone(),
        filter: filter.clone(),
        page_size: RUNS,
        page_token: params.get("page").to_owned(),
        ..v1::ListRunsRequest::default()
    };
    let count = v1::CountRunsRequest { namespace, filter, ..v1::CountRunsRequest::default() };
    let (api, mut index) = (&visitor.api, visitor.api.index());
    let read = |request: v1::ListRunsRequest| async move { api.runs().list_runs(request).await.map(tonic::Response::into_inner) };
    let (runs, counts) = tokio::join!(first_found(read, list), index.count_runs(count));
    let found = match (runs, counts) {
        (Ok((runs, is_cheap)), Ok(counts)) => Ok((runs, counts.into_inner(), is_cheap)),
        // A mistake in the filter is shown beside it.
        (Err(status), _) | (_, Err(status)) if status.code() == Code::InvalidArgument => Err(status),
        (Err(status), _) | (_, Err(status)) => return Err(status.into()),
    };
    Ok(visitor.show(&params, Page::new("Runs", body(&params, &found))))
}

/// Reads the list until there is a matching run. Otherwise a filter that matches only an old run would seem to find
/// nothing. `read` calls the API. Also returns whether one call was enough. If not, the page costs too much to be
/// requested again every two seconds.
async fn first_found<F>(
    read: impl Fn(v1::ListRunsRequest) -> F,
    mut request: v1::ListRunsRequest,
) -> Result<(v1::ListRunsResponse, bool), Status>
where
    F: Future<Output = Result<v1::ListRunsResponse, Status>>,
{
    let mut answer = v1::ListRunsResponse::default();
    for number in 0..READS {
        answer = read(request.clone()).await?;
        if !answer.runs.is_empty() || answer.next_page_token.is_empty() {
            return Ok((answer, number == 0));
        }
        request.page_token.clone_from(&answer.next_page_token);
    }
    Ok((answer, false))
}

fn body(params: &Params, found: &Result<(v1::ListRunsResponse, v1::CountRunsResponse, bool), Status>) -> Markup {
    html! {
        h1 { "Runs" }
        p { a href=(params.elsewhere().link("workflows")) { "Start a run" } }
        (filter(params, "runs"))
        (times(params, "runs"))
        @match found {
            Ok((runs, counts, is_cheap)) => {
                @let how_many = html! { (count_list(params, counts)) @if counts.count > 0 { (all(params)) } };
                (updated_block(*is_cheap, "counts", "How many", &how_many))
                @if !is_cheap { p class="quiet" { "This search reads many runs, so the page is not updated automatically." } }
                (updated_block(*is_cheap, "runs", "Newest first", &run_list(params, runs)))
            }
            Err(status) => { p class="bad" role="alert" { (status.message()) } }
        }
    }
}

/// The form for a filter of runs. Other pages use it, too.
pub(crate) fn filter(params: &Params, page: &str) -> Markup {
    let help = html! {
        "Conditions, all of which must hold: "
        code { "id" } ", " code { "workflow" } ", " code { "version" } ", " code { "status" } ", " code { "label.NAME" } ", "
        code { "started" } ", " code { "ended" } ", " code { "late" } ", " code { "parent" } ", " code { "error" }
        ". A star at the end of a value matches any text. A duration such as 2h means the time 2 hours ago."
    };
    search(params, page, "filter", ("Filter", "workflow=release status=failed label.team=payments started>2h"), &help)
}

/// The filter of the page, with the condition of the parameter `since` added.
pub(crate) fn wanted(params: &Params) -> String {
    match (params.get("filter"), params.get("since")) {
        (filter, "") => filter.to_owned(),
        ("", since) => format!("started>{since}"),
        (filter, since) => format!("{filter} started>{since}"),
    }
}

/// Links that set the parameter `since`. Other pages use them, too.
pub(crate) fn times(params: &Params, page: &str) -> Markup {
    let link = |since: &str| params.with("since", since).with("page", "").link(page);
    html! {
        p {
            "Started: "
            @for (since, words) in TIMES { a href=(link(since)) aria-current=[(params.get("since") == *since).then_some("true")] { (words) } " " }
        }
    }
}

/// Links to the failures of all runs that match, and to changes of all of them.
fn all(params: &Params) -> Markup {
    let failures = params.elsewhere().with("filter", params.get("filter")).with("since", params.get("since")).link("failures");
    let changes = for_all(params, &wanted(params), Change::ALL.map(|change| (change.name(), change.about())));
    html! {
        p { a href=(failures) { "Which steps failed" } ". Change all these runs: " (changes) }
    }
}

/// The number of runs for each status, with a link to these runs.
fn count_list(params: &Params, counts: &v1::CountRunsResponse) -> Markup {
    let narrower = |status: v1::RunStatus| {
        let filter = format!("{} status={}", params.get("filter"), text::run_status(status));
        params.with("filter", filter.trim()).with("page", "").link("runs")
    };
    html! {
        ul class="facts" {
            li { b { @if counts.more { "≥ " } (counts.count) } "in all" }
            @for part in &counts.by_status {
                li { a href=(narrower(part.status())) { b { (part.count) } (run_words(part.status())) } }
            }
        }
    }
}

fn run_list(params: &Params, answer: &v1::ListRunsResponse) -> Markup {
    let next = answer.next_page_token.as_str();
    html! {
        @if answer.runs.is_empty() && next.is_empty() {
            p { "There are no such runs in the namespace " (params.namespace()) "." }
        } @else if answer.runs.is_empty() {
            p class="unsure" { "No match yet. The link below searches older runs." }
        } @else {
            (run_table(params, &answer.runs))
        }
        p class="pages" {
            @if !params.get("page").is_empty() { a href=(params.with("page", "").link("runs")) { "Newest" } " " }
            @if !next.is_empty() { a href=(params.with("page", next).link("runs")) rel="next" { "Older" } }
        }
    }
}

/// A table of runs. Other pages use it, too.
pub(crate) fn run_table(params: &Params, runs: &[v1::Run]) -> Markup {
    let row = |run: &v1::Run| {
        let labels: Vec<_> = run.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let detail = if run.failure.is_some() { text::failure(run.failure.as_ref()) } else { labels.join(", ") };
        vec![
            html! { a href=(params.to_run(&run.run_id, &run.run_uid).link("run")) { (run.run_id) } },
            plain(&run.workflow),
            html! { (run_badge(run.status())) @if run.late_since.is_some() { " " (badge(Tone::Unsure, "late")) } @if run.dry_run { " " (badge(Tone::Unsure, "dry run")) } },
            html! { (run.steps_ended) "/" (run.steps_total) },
            when(run.started_at.as_ref()),
            if run.ended_at.is_some() { duration(run.started_at.as_ref(), run.ended_at.as_ref()) } else { Markup::default() },
            plain(&text::cut(&detail, TEXT_MAX)),
        ]
    };
    let rows: Vec<_> = runs.iter().map(row).collect();
    table("Runs", &["Run", "Workflow", "Status", "Steps", "Started", "Took", "Failure or labels"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(id: &str, status: v1::RunStatus) -> v1::Run {
        let (run_id, run_uid, workflow) = (id.to_owned(), "a1".to_owned(), "release".to_owned());
        v1::Run { run_id, run_uid, workflow, status: status.into(), ..v1::Run::default() }
    }

    #[test]
    fn the_filter_goes_along_with_every_link() {
        let params = Params::parse("filter=workflow%3Drelease&namespace=shop");
        let runs = v1::ListRunsResponse {
            runs: vec![run("r&1", v1::RunStatus::Failed)],
            next_page_token: "7.a".to_owned(),
            ..v1::ListRunsResponse::default()
        };
        let part = v1::RunStatusCount { status: v1::RunStatus::Failed.into(), count: 3 };
        let counts = v1::CountRunsResponse { count: 10_000, more: true, by_status: vec![part], ..v1::CountRunsResponse::default() };
        let shown = |is_cheap| body(&params, &Ok((runs.clone(), counts.clone(), is_cheap))).into_string();
        let text = shown(true);
        for link in [
            "runs?filter=workflow%3Drelease+status%3Dfailed&amp;namespace=shop",
            "runs?filter=workflow%3Drelease&amp;namespace=shop&amp;page=7.a",
            "run?id=r%261&amp;namespace=shop&amp;uid=a1",
        ] {
            assert!(text.contains(&format!("href=\"{link}\"")), "{link} is not in {text}");
        }
        assert!(text.contains("<b>≥ 10000</b>in all"), "{text}");
        assert!(text.contains("data-live") && !shown(false).contains("data-live"), "{text}");
    }

    #[tokio::test]
    async fn a_search_reads_on_until_it_finds_a_run_or_takes_too_long() {
        // The page tokens are the numbers of the parts. Only one part has a run that matches.
        let search = async |matching: usize| {
            let read = |request: v1::ListRunsRequest| async move {
                let part = request.page_token.parse().unwrap_or(0_usize);
                let runs = if part == matching { vec![run("oldest", v1::RunStatus::Failed)] } else { Vec::new() };
                Ok(v1::ListRunsResponse { runs, next_page_token: (part + 1).to_string(), ..v1::ListRunsResponse::default() })
            };
            let (found, is_cheap) = first_found(read, v1::ListRunsRequest::default()).await.unwrap();
            (found.runs.len(), found.next_page_token, is_cheap)
        };
        assert_eq!(search(0).await, (1, "1".to_owned(), true));
        assert_eq!(search(9).await, (1, "10".to_owned(), false));
        assert_eq!(search(READS).await, (0, READS.to_string(), false), "the link to older runs continues the search");
    }

    #[test]
    fn a_search_that_has_not_read_all_runs_can_go_on() {
        let runs = v1::ListRunsResponse { next_page_token: "7.a".to_owned(), ..v1::ListRunsResponse::default() };
        let text = run_list(&Params::parse("filter=label.team%3Dweb"), &runs).into_string();
        assert!(text.contains("No match yet") && text.contains("page=7.a") && !text.contains("<table"), "{text}");
    }

    #[test]
    fn a_mistake_in_the_filter_is_shown_beside_it() {
        let mistake = Err(Status::invalid_argument("filter: column 1: <unknown>"));
        let text = body(&Params::parse("filter=%3Cunknown%3E"), &mistake).into_string();
        assert!(text.contains(r#"value="&lt;unknown&gt;""#) && text.contains("column 1: &lt;unknown&gt;"), "{text}");
    }
}
