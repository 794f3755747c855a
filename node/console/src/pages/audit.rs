//! The page of the audit log: who did what, newest first.
//!
//! The API returns the oldest entries first, and the page shows the newest. So the page reads a short span of time
//! before its end, and then longer ones, until it has enough entries. Each read is an entry of the audit log itself,
//! so the page is not updated automatically.

use axum::response::Response;
use maud::{Markup, html};
use prost_types::Timestamp;
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_node_request::wire::to_proto;
use quorus_proto::v1::{self, AuditEntry};
use quorus_spec::text;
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
const READS: usize = 20;
/// The lengths of the spans of time that are read one after the other, in milliseconds.
const SPANS_MS: [i64; 4] = [10_000, 180_000, 3_600_000, 86_400_000];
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
    missing_nodes: Vec<u64>,
}

/// Shows the newest audit log entries that match the parameters `who`, `object`, `verdict` and `changes`, from the time
/// `since` on.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let found = match read(&visitor, &params).await {
        Err(status) if status.code() != Code::InvalidArgument => return Err(status.into()),
        // A mistake in a field is shown beside the form.
        found => found,
    };
    Ok(visitor.show(&params, Page::new("Audit", body(&params, &found))))
}

async fn read(visitor: &Visitor, params: &Params) -> Result<Found, Status> {
    let since = Some(params.get("since")).filter(|since| !since.is_empty()).unwrap_or(SINCE);
    let since = quorus_spec::parse_duration(since).map_err(|error| Status::invalid_argument(format!("{error}; {}", error.hint)))?;
    let now = SystemClock.now().0;
    let begin = now.saturating_sub(since.seconds.saturating_mul(1000));
    // Includes audit log entries of nodes whose clock is slightly ahead.
    let end = params.number("until").and_then(|until| i64::try_from(until).ok()).unwrap_or(now.saturating_add(10_000));
    let mut found = Found::default();
    let mut until = end;
    for from in SPANS_MS.map(|span| end.saturating_sub(span)).into_iter().chain([begin]) {
        let from = from.max(begin);
        if from >= until {
            break;
        }
        if !read_span(visitor, params, (from, until), &mut found).await? {
            found.unread_ms = Some((from, until));
        }
        until = from;
        if found.entries.len() > ENTRIES || found.unread_ms.is_some() {
            break;
        }
    }
    found.cut((until > begin).then_some(until));
    Ok(found)
}

/// Adds the newest audit log entries of a span of time. Returns false if it has too many entries to read all of them.
async fn read_span(visitor: &Visitor, params: &Params, (from, until): (i64, i64), found: &mut Found) -> Result<bool, Status> {
    let mut request = v1::ListAuditEntriesRequest {
        since: Some(time(from)),
        until: Some(time(until)),
        who: params.get("who").to_owned(),
        object: params.get("object").to_owned(),
        verdict: params.get("verdict").to_owned(),
        changes: !params.get("changes").is_empty(),
        page_size: READ as u32,
        ..v1::ListAuditEntriesRequest::default()
    };
    let mut entries = Vec::new();
    let mut is_whole = false;
    for _ in 0..READS {
        let answer = visitor.api.audit().list_audit_entries(request.clone()).await?.into_inner();
        entries.extend(answer.entries);
        entries.drain(..entries.len().saturating_sub(READ));
        found.missing_nodes.extend(answer.missing_nodes);
        is_whole = answer.next_page_token.is_empty();
        if is_whole {
            break;
        }
        request.page_token = answer.next_page_token;
    }
    found.entries.extend(entries.into_iter().rev());
    Ok(is_whole)
}

fn time(ms: i64) -> Timestamp {
    to_proto::time(quorus_engine::Timestamp(ms))
}

fn ms(entry: &AuditEntry) -> i64 {
    entry.time.map_or(0, |time| time.seconds * 1000 + i64::from(time.nanos) / 1_000_000)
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
            self.older_ms = Some(last);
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
            @for (name, value) in params.except(&["who", "object", "verdict", "since", "until", "changes"]) {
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
    let rows: Vec<_> = found.entries.iter().map(|entry| row(params, entry)).collect();
    html! {
        @for node in &found.missing_nodes { p class="unsure" { "Node " (node) " does not answer: its entries are missing." } }
        @if let Some((from, until)) = found.unread_ms {
            p class="unsure" {
                "There are too many entries between " (when(Some(&time(from)))) " and " (when(Some(&time(until))))
                ". Narrow the search, or use " code { "quorus audit list" } "."
            }
        }
        @if rows.is_empty() {
            p class="empty" { "There are no such entries in this time." }
        } @else {
            div class="audit-list" { (table("Entries, newest first", &["Time", "Who", "What", "About", "Result", "Reason", "Node"], &rows)) }
        }
        div class="pages" {
            @if !params.get("until").is_empty() { a class="button" href=(params.with("until", "").link("audit")) { "Newest" } }
            @if let Some(older) = found.older_ms { a class="button" href=(params.with("until", &older.to_string()).link("audit")) rel="next" { "Older" } }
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
        AuditEntry { time: Some(time(ms)), subject, verdict, method, object, claimed: true, ..AuditEntry::default() }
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
