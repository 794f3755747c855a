//! The page of the audit log: who did what, newest first.
//!
//! Each read is an entry of the audit log itself, so the page is not updated automatically. A search that takes long stops.
//! The parameter `page` says where it continues.

use std::time::{Duration, Instant};

use axum::response::Response;
use maud::{Html, html};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::{
    time::timestamp,
    v1::{self, AuditEntry},
};
use tonic::{Code, Status};

use crate::{
    answer::{Page, Refusal},
    params::Params,
    parts::{Tone, badge, heading, moment, plain, table},
    visitor::Visitor,
};

/// The number of audit log entries on a page.
const ENTRIES: usize = 100;
/// After this time, a search stops at the next place from which it can continue.
const SEARCH_TIME: Duration = Duration::from_millis(120);
/// The default of the parameter `since`: how far back the page searches.
const SINCE: &str = "1d";
/// Values of the parameter `verdict`. An empty value selects all entries.
const VERDICTS: [&str; 5] = ["", "ok", "denied", "failed", "unknown"];

/// The entries of the audit log that a page shows.
#[derive(Debug, Default)]
struct Found {
    /// The audit log entries, the newest first.
    entries: Vec<AuditEntry>,
    /// The token of the next page. Empty if there is none.
    next: String,
    missing_nodes: Vec<u64>,
}

/// Shows the newest audit log entries that match the parameters `who`, `object`, `verdict` and `changes`, from the time
/// `since` on. Reads that were not refused are shown only with the parameter `reads`.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let list = |request: v1::ListAuditEntriesRequest| {
        let mut audit = visitor.api.audit();
        async move { Ok(audit.list_audit_entries(request).await?.into_inner()) }
    };
    let found = match read(list, &params, SystemClock.now().0, Instant::now() + SEARCH_TIME).await {
        Err(status) if status.code() != Code::InvalidArgument => return Err(status.into()),
        // A mistake in a field is shown beside the form.
        found => found,
    };
    Ok(visitor.show(&params, Page::new("Audit", body(&params, &found))))
}

/// Makes at least one call of `list`, also after the deadline.
async fn read<F>(list: impl Fn(v1::ListAuditEntriesRequest) -> F, params: &Params, now: i64, deadline: Instant) -> Result<Found, Status>
where
    F: Future<Output = Result<v1::ListAuditEntriesResponse, Status>>,
{
    let since = Some(params.get("since")).filter(|since| !since.is_empty()).unwrap_or(SINCE);
    let since = quorus_language::parse_duration(since).map_err(|error| Status::invalid_argument(format!("{error}; {}", error.hint)))?;
    let until = params.number("until").and_then(|ms| i64::try_from(ms).ok());
    let request = v1::ListAuditEntriesRequest {
        since: Some(timestamp(now.saturating_sub(since.seconds.saturating_mul(1000)))),
        until: until.map(timestamp),
        who: params.get("who").to_owned(),
        object: params.get("object").to_owned(),
        verdict: params.get("verdict").to_owned(),
        changes: !params.get("changes").is_empty(),
        without_reads: params.get("reads").is_empty(),
        newest_first: true,
        ..v1::ListAuditEntriesRequest::default()
    };
    let mut found = Found { next: params.get("page").to_owned(), ..Found::default() };
    loop {
        let page_size = (ENTRIES - found.entries.len()) as u32;
        let answer = list(v1::ListAuditEntriesRequest { page_size, page_token: found.next, ..request.clone() }).await?;
        found.entries.extend(answer.entries);
        found.missing_nodes.extend(answer.missing_nodes);
        found.next = answer.next_page_token;
        if found.next.is_empty() || found.entries.len() >= ENTRIES || Instant::now() >= deadline {
            break;
        }
    }
    found.missing_nodes.sort_unstable();
    found.missing_nodes.dedup();
    Ok(found)
}

fn body(params: &Params, found: &Result<Found, Status>) -> Html {
    html! {
        (heading("Who did what", &Html::default()))
        (form(params))
        @match found {
            Ok(found) => { (list(params, found)) }
            Err(status) => { p class="mistake bad" role="alert" { (status.message()) } }
        }
    }
}

fn form(params: &Params) -> Html {
    let since = Some(params.get("since")).filter(|since| !since.is_empty()).unwrap_or(SINCE);
    html! {
        form class="choose audit-filter" action="audit" {
            @for (name, value) in params.except(&["who", "object", "verdict", "since", "until", "page", "changes", "reads"]) {
                input type="hidden" name=(name) value=(value);
            }
            label for="filter" { "Who" }
            input id="filter" type="search" name="who" value=(params.get("who")) autocomplete="off" spellcheck="false" placeholder="anybody";
            label for="object" { "Object" }
            input id="object" type="search" name="object" value=(params.get("object")) autocomplete="off" spellcheck="false" placeholder="run, workflow, key";
            label for="verdict" { "Result" }
            select id="verdict" name="verdict" {
                @for verdict in VERDICTS {
                    option value=(verdict) selected[params.get("verdict") == verdict] { @if verdict.is_empty() { "any" } @else { (verdict) } }
                }
            }
            label for="since" { "Within the last" }
            input id="since" name="since" value=(since) size="5" autocomplete="off";
            label { input type="checkbox" name="reads" value="1" checked[!params.get("reads").is_empty()]; " with reads" }
            label { input type="checkbox" name="changes" value="1" checked[!params.get("changes").is_empty()]; " only definitions, access and the cluster" }
            button { "Find" }
        }
    }
}

fn list(params: &Params, found: &Found) -> Html {
    let (is_first, has_stopped) =
        (params.get("page").is_empty() && params.get("until").is_empty(), !found.next.is_empty() && found.entries.len() < ENTRIES);
    let params = &params.with("page", "");
    let rows: Vec<_> = found.entries.iter().map(|entry| row(params, entry)).collect();
    html! {
        @for node in &found.missing_nodes { p class="unsure" { "Node " (node) " does not answer: its entries are missing." } }
        @if has_stopped { p class="unsure" { "The search has stopped, because it takes long. Older entries may match, too." } }
        @if params.get("reads").is_empty() && params.get("changes").is_empty() {
            p class="quiet" { "These are actions and refused calls. Reads are left out." }
        }
        @if rows.is_empty() {
            p class="empty" { (if has_stopped { "No entry matches so far." } else { "There are no such entries in this time." }) }
        } @else {
            div class="audit-list" { (table("Entries, newest first", &["Time", "Who", "What", "About", "Result", "Reason", "Node"], &rows)) }
        }
        div class="pages" {
            @if !is_first { a class="button" href=(params.with("until", "").link("audit")) { "Newest" } }
            @if !found.next.is_empty() {
                a class="button" href=(params.with("page", &found.next).link("audit")) rel="next" { (if has_stopped { "Continue the search" } else { "Older" }) }
            }
        }
    }
}

fn row(params: &Params, entry: &AuditEntry) -> Vec<Html> {
    let tone = match entry.verdict.as_str() {
        "ok" => Tone::Good,
        "denied" => Tone::Bad,
        "failed" => Tone::Unsure,
        _ => Tone::Quiet,
    };
    let part = |name: &str| entry.object.get(name).map(String::as_str).unwrap_or_default();
    let of_run = Params::default().with("namespace", part("namespace")).with("id", part("run_id")).with("uid", part("run_uid"));
    let is_implied = |name: &str| match name {
        "run_id" | "run_uid" => !part("run_id").is_empty(),
        "namespace" => part(name) == quorus_language::DEFAULT_NAMESPACE,
        _ => false,
    };
    let method = entry.method.rsplit('/').next().unwrap_or_default();
    vec![
        moment(entry.time.as_ref()),
        html! {
            @if entry.subject.is_empty() {
                span class="quiet" { "not named" }
            } @else {
                a href=(params.with("who", &entry.subject).with("until", "").link("audit")) { bdi { (entry.subject) } }
                @if entry.claimed { span class="quiet" { " (claimed)" } }
            }
        },
        html! { span title=(entry.method) { (method) } },
        html! {
            @if !part("run_id").is_empty() { a href=(of_run.link("run")) title=(part("run_uid")) { (part("run_id")) } " " }
            @for (name, value) in entry.object.iter().filter(|(name, _)| !is_implied(name)) {
                span class="pair" { span class="quiet" { (name) "=" } bdi { (value) } } " "
            }
        },
        html! { (badge(tone, &entry.verdict)) @if !entry.error.is_empty() { " " code { (entry.error) } } },
        plain(&entry.reason),
        html! { @if entry.node_id > 0 { (entry.node_id) } },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(ms: i64, subject: &str) -> AuditEntry {
        let object = [("namespace", "shop"), ("run_id", "release-7")].map(|(name, text)| (name.to_owned(), text.to_owned())).into();
        let (subject, verdict, method) = (subject.to_owned(), "denied".to_owned(), "RunService/CancelRun".to_owned());
        AuditEntry { time: Some(timestamp(ms)), subject, verdict, method, object, claimed: true, ..AuditEntry::default() }
    }

    #[test]
    fn a_search_without_time_makes_one_call_for_a_page_and_its_links_lead_to_all_entries() {
        // Like a node with a long log, it reads only ten lines in a call.
        let list = |request: v1::ListAuditEntriesRequest| {
            assert!(request.newest_first);
            let end: i64 = request.page_token.parse().unwrap_or(30);
            let entries = [25, 3].into_iter().filter(|ms| (end - 10..end).contains(ms)).map(|ms| entry(ms, "ada")).collect();
            let next_page_token = if end > 10 { (end - 10).to_string() } else { String::new() };
            std::future::ready(Ok(v1::ListAuditEntriesResponse { entries, next_page_token, ..Default::default() }))
        };
        let found = |params: &Params, deadline| futures::FutureExt::now_or_never(read(list, params, 30, deadline)).unwrap().unwrap();
        let (mut query, mut pages) = (Some("who=ada".to_owned()), Vec::new());
        while let Some(params) = query.as_deref().map(Params::parse).filter(|_| pages.len() < 10) {
            let found = found(&params, Instant::now());
            pages.push(found.entries.len());
            let text = body(&params, &Ok(found)).into_string();
            query = text.split_once(r#"" rel="next""#).and_then(|(before, _)| Some(before.rsplit_once('?')?.1.replace("&amp;", "&")));
            assert_eq!(text.contains("The search has stopped"), query.is_some(), "{text}");
        }
        assert_eq!(pages, [1, 0, 1]);
        assert_eq!(found(&Params::default(), Instant::now() + Duration::from_secs(3600)).entries.len(), 2);
    }

    #[test]
    fn an_entry_names_the_caller_and_links_to_the_run() {
        let found = Found { entries: vec![entry(5, "<ada>")], next: "5-1-7".to_owned(), ..Found::default() };
        let text = body(&Params::parse("who=ada&verdict=denied"), &Ok(found)).into_string();
        for part in [
            "&lt;ada&gt;",
            "(claimed)",
            "run?id=release-7&amp;namespace=shop",
            r#"value="denied" selected>"#,
            "page=5-1-7&amp;verdict=denied&amp;who=ada",
            "<bdi>shop</bdi>",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
