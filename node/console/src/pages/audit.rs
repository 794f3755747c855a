//! The page of the audit log: who did what, newest first.
//!
//! The API returns the oldest entries first, and the page shows the newest. So the page reads a short span of time
//! before its end, and then longer ones, until it has enough entries. Each read is an entry of the audit log itself,
//! so the page is not updated automatically.
//!
//! A search that takes long stops. The parameters `from`, `until` and `page` say where it continues.

use std::time::{Duration, Instant};

use axum::response::Response;
use maud::{Markup, html};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1::{self, AuditEntry};
use quorus_spec::{
    report::{millis, timestamp},
    text,
};
use tonic::{Code, Status};

use crate::{
    answer::{Page, Refusal},
    params::Params,
    parts::{Tone, badge, heading, plain, table, when},
    visitor::Visitor,
};

/// The number of audit log entries on a page.
const ENTRIES: usize = 100;
/// The number of audit log entries in a read, and the largest number of reads for one span of time.
const READ: usize = 1000;
const READS: usize = 10;
/// The lengths of the spans of time that are read one after the other, in milliseconds.
const SPANS_MS: [i64; 4] = [10_000, 180_000, 3_600_000, 86_400_000];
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
    /// Where the next page ends, in milliseconds since 1970. `None` if it would be empty.
    older_ms: Option<i64>,
    /// The span of time that has too many audit log entries to read all of them: its begin and end, in milliseconds
    /// since 1970.
    unread_ms: Option<(i64, i64)>,
    /// What is read next, if the search has stopped because of its time.
    rest: Option<Span>,
    missing_nodes: Vec<u64>,
}

/// A span of time in milliseconds since 1970. No entry matches in its part before the page token.
#[derive(Debug, PartialEq, Eq)]
struct Span {
    from: i64,
    until: i64,
    token: String,
}

/// Shows the newest audit log entries that match the parameters `who`, `object`, `verdict` and `changes`, from the time
/// `since` on.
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
    let since = quorus_spec::parse_duration(since).map_err(|error| Status::invalid_argument(format!("{error}; {}", error.hint)))?;
    let begin = now.saturating_sub(since.seconds.saturating_mul(1000));
    let given = |name| params.number(name).and_then(|ms| i64::try_from(ms).ok());
    // Includes audit log entries of nodes whose clock is slightly ahead.
    let end = given("until").unwrap_or(now.saturating_add(SPANS_MS[0]));
    // A search that continues goes on with longer spans. On the first page, the shortest span would be in the future.
    let too_short =
        given("from").map_or(if given("until").is_some() { 0 } else { SPANS_MS[0] }, |from| end.saturating_sub(from).saturating_mul(2));
    let spans = SPANS_MS.into_iter().filter(|span| *span > too_short).map(|span| end.saturating_sub(span));
    let (mut found, mut until, mut token) = (Found::default(), end, params.get("page").to_owned());
    'spans: for from in given("from").into_iter().chain(spans).chain([begin]).map(|from| from.max(begin)) {
        if from >= until {
            continue;
        }
        let mut entries = Vec::new();
        for call in 0..READS {
            // The newest matches of a span come last, so a span that has one must be read to its end.
            if (until < end || call > 0) && entries.is_empty() && Instant::now() >= deadline {
                found.rest = Some(Span { from, until, token });
                break 'spans;
            }
            let answer = list(request(params, Span { from, until, token })).await?;
            entries.extend(answer.entries);
            entries.drain(..entries.len().saturating_sub(READ));
            found.missing_nodes.extend(answer.missing_nodes);
            token = answer.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        found.entries.extend(entries.into_iter().rev());
        found.unread_ms = (!token.is_empty()).then_some((from, until.min(now)));
        until = from;
        if found.entries.len() > ENTRIES || found.unread_ms.is_some() {
            break;
        }
    }
    found.cut((until > begin).then_some(until));
    Ok(found)
}

fn request(params: &Params, span: Span) -> v1::ListAuditEntriesRequest {
    v1::ListAuditEntriesRequest {
        since: Some(timestamp(span.from)),
        until: Some(timestamp(span.until)),
        who: params.get("who").to_owned(),
        object: params.get("object").to_owned(),
        verdict: params.get("verdict").to_owned(),
        changes: !params.get("changes").is_empty(),
        page_size: READ as u32,
        page_token: span.token,
        ..v1::ListAuditEntriesRequest::default()
    }
}

fn ms(entry: &AuditEntry) -> i64 {
    entry.time.map_or(0, millis)
}

impl Found {
    /// Cuts the audit log entries to the length of a page. `unread` is the end of the span of time that was not read.
    fn cut(&mut self, unread: Option<i64>) {
        self.missing_nodes.sort_unstable();
        self.missing_nodes.dedup();
        self.older_ms = unread;
        let Some(last) = self.entries.get(ENTRIES - 1).map(ms) else { return };
        // The next page ends before this millisecond, so all of its entries must be on this page.
        let kept = self.entries.partition_point(|entry| ms(entry) >= last);
        if kept < self.entries.len() {
            self.entries.truncate(kept);
            (self.older_ms, self.rest) = (Some(last), None);
        }
    }
}

fn body(params: &Params, found: &Result<Found, Status>) -> Markup {
    html! {
        (heading("Who did what", &Markup::default()))
        (form(params))
        @match found {
            Ok(found) => { (list(params, found)) }
            Err(status) => { p class="mistake bad" role="alert" { (status.message()) } }
        }
    }
}

fn form(params: &Params) -> Markup {
    let since = Some(params.get("since")).filter(|since| !since.is_empty()).unwrap_or(SINCE);
    html! {
        form class="choose audit-filter" action="audit" {
            @for (name, value) in params.except(&["who", "object", "verdict", "since", "from", "until", "page", "changes"]) {
                input type="hidden" name=(name) value=(value);
            }
            label for="filter" { "Who" }
            input id="filter" type="search" name="who" value=(params.get("who")) autocomplete="off" spellcheck="false" placeholder="anybody";
            label for="object" { "Object" }
            input id="object" type="search" name="object" value=(params.get("object")) autocomplete="off" spellcheck="false" placeholder="any run, workflow or key";
            label for="verdict" { "Result" }
            select id="verdict" name="verdict" {
                @for verdict in VERDICTS {
                    option value=(verdict) selected[params.get("verdict") == verdict] { @if verdict.is_empty() { "any" } @else { (verdict) } }
                }
            }
            label for="since" { "Within the last" }
            input id="since" name="since" value=(since) size="5" autocomplete="off";
            label { input type="checkbox" name="changes" value="1" checked[!params.get("changes").is_empty()]; " only definitions, access and the cluster" }
            button { "Find" }
        }
    }
}

fn list(params: &Params, found: &Found) -> Markup {
    let params = &params.with("from", "").with("page", "");
    let rows: Vec<_> = found.entries.iter().map(|entry| row(params, entry)).collect();
    html! {
        @for node in &found.missing_nodes { p class="unsure" { "Node " (node) " does not answer: its entries are missing." } }
        @if let Some((from, until)) = found.unread_ms {
            p class="unsure" {
                "There are too many entries between " (when(Some(&timestamp(from)))) " and " (when(Some(&timestamp(until))))
                ", so the newest of them are not shown. Narrow the search, or use " code { "quorus audit list" } "."
            }
        }
        @if let Some(rest) = &found.rest {
            p class="unsure" {
                "The search has stopped, because it takes long. It has read all entries back to " (text::time(Some(&timestamp(rest.until))))
                @if !rest.token.is_empty() { ", and a part of those since " (text::time(Some(&timestamp(rest.from)))) } "."
            }
        }
        @if rows.is_empty() {
            p class="empty" { (if found.rest.is_some() { "No entry matches so far." } else { "There are no such entries in this time." }) }
        } @else {
            div class="audit-list" { (table("Entries, newest first", &["Time", "Who", "What", "About", "Result", "Reason", "Node"], &rows)) }
        }
        div class="pages" {
            @if !params.get("until").is_empty() { a class="button" href=(params.with("until", "").link("audit")) { "Newest" } }
            @if let Some(Span { from, until, token }) = &found.rest {
                @let rest = params.with("from", &from.to_string()).with("until", &until.to_string()).with("page", token);
                a class="button" href=(rest.link("audit")) rel="next" { "Continue the search" }
            } @else if let Some(older) = found.older_ms {
                a class="button" href=(params.with("until", &older.to_string()).link("audit")) rel="next" { "Older" }
            }
        }
    }
}

fn row(params: &Params, entry: &AuditEntry) -> Vec<Markup> {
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
        "namespace" => part(name) == quorus_spec::DEFAULT_NAMESPACE,
        _ => false,
    };
    let method = entry.method.rsplit('/').next().unwrap_or_default();
    vec![
        plain(&text::time(entry.time.as_ref())),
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
    fn pages_neither_repeat_nor_leave_out_entries() {
        // Entries 100 and 101 have the same time, so the page must have both.
        let times = (0..150).map(|number| 1_000 - number).map(|ms| if ms == 900 { 901 } else { ms });
        let mut found = Found { entries: times.map(|ms| entry(ms, "ada")).collect(), ..Found::default() };
        found.cut(None);
        assert_eq!((found.entries.len(), found.older_ms), (101, Some(901)));
        let mut few = Found { entries: vec![entry(5, "ada")], missing_nodes: vec![3, 2, 3], ..Found::default() };
        few.cut(Some(1));
        assert_eq!((few.entries.len(), few.older_ms, few.missing_nodes), (1, Some(1), vec![2, 3]));
    }

    #[test]
    fn a_search_without_time_makes_one_call_for_a_page_and_its_links_lead_to_all_entries() {
        const NOW: i64 = 100_000_000;
        let (matches, calls) = ([NOW - 40_000_000, NOW - 1_000], std::cell::Cell::new(0));
        // Like a node with a long log, it reads only five hours in a call.
        let list = |request: v1::ListAuditEntriesRequest| {
            calls.set(calls.get() + 1);
            let [since, until] = [request.since, request.until].map(|time| ms(&AuditEntry { time, ..AuditEntry::default() }));
            let from = request.page_token.parse().unwrap_or(since);
            let end = until.min(from + 18_000_000);
            let entries = matches.iter().filter(|ms| (from..end).contains(ms)).map(|ms| entry(*ms, "ada")).collect();
            let next_page_token = if end < until { end.to_string() } else { String::new() };
            std::future::ready(Ok(v1::ListAuditEntriesResponse { entries, next_page_token, ..Default::default() }))
        };
        let (mut query, mut pages) = (Some("who=ada".to_owned()), Vec::new());
        while let Some(params) = query.as_deref().map(Params::parse).filter(|_| pages.len() < 10) {
            let found = futures::FutureExt::now_or_never(read(list, &params, NOW, Instant::now())).unwrap().unwrap();
            pages.push((calls.take(), found.entries.iter().map(ms).collect::<Vec<_>>()));
            let text = body(&params, &Ok(found)).into_string();
            query = text.split_once(r#"" rel="next""#).and_then(|(before, _)| Some(before.rsplit_once('?')?.1.replace("&amp;", "&")));
            assert_eq!(text.contains("has read all entries back to"), query.is_some(), "{text}");
        }
        // A span with a match is read to its end, because its newest entries come first.
        assert_eq!(pages, [(1, vec![matches[1]]), (1, vec![]), (1, vec![]), (1, vec![]), (3, vec![matches[0]])]);
    }

    #[test]
    fn an_entry_names_the_caller_and_links_to_the_run() {
        let found = Found { entries: vec![entry(5, "<ada>")], older_ms: Some(5), ..Found::default() };
        let text = body(&Params::parse("who=ada&verdict=denied"), &Ok(found)).into_string();
        for part in [
            "&lt;ada&gt;",
            "(claimed)",
            "run?id=release-7&amp;namespace=shop",
            r#"value="denied" selected>"#,
            "until=5&amp;verdict=denied&amp;who=ada",
            "<bdi>shop</bdi>",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
