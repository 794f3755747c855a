//! Changes all runs or failed items that a filter finds.
//!
//! The first page shows how many there are, and asks for a confirmation. Its form contains the filter with fixed
//! times, so runs that start later are not changed. Each request stops after some seconds. If something is left, the
//! response has a form that continues from there. So the node stores nothing between two requests.

pub(crate) mod picked;

use std::time::Duration;

use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect, Response},
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use maud::{Html, html};
use quorus_engine::Timestamp;
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_node_request::wire::{errors, room::is_item};
use quorus_node_state::{
    query,
    query::{Comparison, Condition},
};
use quorus_proto::v1;
use quorus_text as text;
use tokio::time::Instant;
use tonic::Status;

use super::{
    change::{Change, Values, still_newest, unknown},
    deadletters::{Settle, letters},
    runs::run_table,
};
use crate::{
    answer::{Page, Refusal},
    calls::Calls,
    offer,
    offer::{Look, Offer, Offers, Question, capital, in_namespace, sentence},
    params::Params,
    parts::{Tone, heading, plain, result, table},
    visitor::{Form, Visitor},
};

/// The number of changes that are made at the same time.
const AT_ONCE: usize = 16;
/// The number of runs or items that one API call returns.
const FOUND: u32 = 100;
/// A request reads no further runs or items after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// The largest numbers of runs and of items that are counted for the first page.
const RUNS_COUNTED: u64 = 1_000_000;
const ITEMS_COUNTED: u64 = 10_000;
/// The largest number of API calls that look for the runs to list. Each reads a part of the list, which may have no match.
const READS: usize = 20;
/// The largest number of runs or items that are listed before the change, and of failures that are listed after it.
const SHOWN: usize = 20;

/// The change that is made to each run or item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    /// Changes runs, for example by pausing them.
    Runs(Change),
    /// Redrives or discards items that failed for good.
    Items(Settle),
}

/// A change that begins when it is polled. Returns the name of the run or item, and the result.
type Pending = BoxFuture<'static, (String, Result<(), Status>)>;

impl Verb {
    /// Reads the parameter `change`.
    fn of(params: &Params) -> Result<Self, Refusal> {
        let name = params.get("change");
        let of_items = || Settle::named(name).map(Self::Items);
        Change::named(name).map(Self::Runs).or_else(of_items).ok_or_else(unknown)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Runs(change) => change.name(),
            Self::Items(settle) => settle.name(),
        }
    }

    fn about(self) -> &'static str {
        match self {
            Self::Runs(change) => change.about(),
            Self::Items(settle) => settle.about(),
        }
    }

    /// The title of the pages for this change.
    fn title(self) -> String {
        match self {
            Self::Runs(Change::Skip) => "Skip a step of runs".to_owned(),
            _ => format!("{} {}s", capital(self.name()), self.noun()),
        }
    }

    /// The participle for messages, such as `cancelled`.
    fn done(self) -> &'static str {
        match self {
            Self::Runs(change) => change.done(),
            Self::Items(Settle::Redrive) => "redriven",
            Self::Items(Settle::Discard) => "discarded",
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Runs(_) => "run",
            Self::Items(_) => "item",
        }
    }

    /// A filter condition that excludes runs and items for which the change is impossible. An item can only be
    /// redriven when its run has ended.
    fn only(self) -> &'static str {
        match self {
            Self::Runs(change) => change.only(),
            Self::Items(_) => "status=ended",
        }
    }

    /// The method of the API whose permission the change needs.
    fn method(self) -> &'static str {
        match self {
            Self::Runs(change) => change.method(),
            Self::Items(_) => "RedriveDeadLetter",
        }
    }

    fn page(self, body: &Html) -> Page {
        let menu = if matches!(self, Self::Runs(_)) { "Runs" } else { "Dead letters" };
        Page::new(self.title(), html! { (heading(&self.title(), &Html::default())) (body) }).under(menu)
    }

    /// The offer of the change for all that the parameter `filter` finds. No command discards several items, so for that
    /// it has the command for one.
    fn offer(self, params: &Params) -> Offer {
        // Commands refuse an empty filter.
        let filter = [params.get("filter"), self.only(), "status=open,ended"].into_iter().find(|filter| !filter.trim().is_empty());
        let rest = format!("--filter {} --yes{}", text::shell_word(filter.unwrap_or_default()), in_namespace(params));
        let change = match self {
            Self::Runs(change) => change,
            Self::Items(Settle::Redrive) => {
                return Offer::new(self.name(), self.about(), format!("quorus deadletters redrive --items {rest}"));
            }
            Self::Items(Settle::Discard) => {
                let command = format!("quorus deadletters discard RUN --item ITEM{}", in_namespace(params));
                return Offer { needs_reason: true, ..Offer::new(self.name(), self.about(), command).danger() };
            }
        };
        let many = if matches!(change, Change::Skip | Change::Signal | Change::Annotate) { "-many" } else { "" };
        let mut offer = change.offer(format!("quorus runs {}{many} {rest}", change.name()));
        let own = match change {
            Change::Restart => Some(Question::text("step", "From the step", "--from").required()),
            Change::Skip => Some(Question::text("step", "Step", "").required()),
            Change::Signal => Some(Question::text("name", "Signal", "").required()),
            Change::Resume | Change::Retry => Some(Question::text("raise_budget", "Raise each budget by", "--raise-budget")),
            _ => None,
        };
        let journal =
            (change == Change::Retry).then(|| Question::check("keep_journal", "Functions go on from their journals", "--keep-journal"));
        offer.questions.splice(..0, journal.into_iter().chain(own));
        offer
    }
}

/// The runs or items that a change would affect.
struct Preview {
    count: u64,
    /// True if the filter finds more runs or items than were counted.
    more: bool,
    /// A list of the first runs or items.
    first: Html,
}

impl Preview {
    /// Reads what a change would affect now. Returns its filter with fixed times, too.
    async fn read(visitor: &Visitor, params: &Params, verb: Verb) -> Result<(Self, String), Refusal> {
        let fixed = fixed(params.namespace(), &format!("{} {}", params.get("filter"), verb.only()), SystemClock.now())?;
        let preview = match verb {
            Verb::Runs(_) => runs(visitor, params, &fixed).await?,
            Verb::Items(_) => items(visitor, params, &fixed).await?,
        };
        Ok((preview, fixed))
    }

    /// The number with its noun, such as `more than 10000 items`.
    fn words(&self, verb: Verb) -> String {
        format!(
            "{}{}",
            if self.more { "more than " } else { "" },
            text::plural(usize::try_from(self.count).unwrap_or(usize::MAX), verb.noun())
        )
    }
}

/// Shows how many runs or items the parameter `filter` finds, and asks whether to change them.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let mut selected = picked::by_namespace(&params);
    if selected.is_empty() && !params.get(picked::FORM).is_empty() {
        return Ok(visitor.show(&params, Page::new("Change runs", picked::none(&params)).under("Runs")));
    }
    let verb = Verb::of(&params)?;
    // Proxies refuse a redirect to an address that is as long as that of a selection.
    let params = if selected.len() == 1 { selected.remove(0) } else { params };
    if !selected.is_empty() || params.is_all_namespaces() {
        return Box::pin(choose_namespace(&visitor, &params, verb, selected)).await;
    }
    let (preview, fixed) = Preview::read(&visitor, &params, verb).await?;
    let why_not = offer::why_not(&visitor, &params, verb.method()).await;
    let request = format!("console-{:032x}", SystemClock.unique());
    let body = question(&params, verb, &preview, vec![("found", fixed), ("request", request)], why_not.as_deref());
    Ok(visitor.show(&params, verb.page(&body)))
}

/// Asks in which namespace the change is made, unless only one has something to change.
async fn choose_namespace(visitor: &Visitor, params: &Params, verb: Verb, mut choices: Vec<Params>) -> Result<Response, Refusal> {
    if choices.is_empty() {
        choices = visitor.namespaces(params).await?.iter().map(|namespace| params.in_namespace(namespace)).collect();
    }
    let mut found = Vec::new();
    for choice in &choices {
        let (preview, _) = Preview::read(visitor, choice, verb).await?;
        if preview.count > 0 {
            found.push((choice.clone(), preview.words(verb)));
        }
    }
    let body = match found.as_slice() {
        [(only, _)] if picked::uids(only).is_empty() => return Ok(Redirect::to(&only.link("bulk")).into_response()),
        [] => result(Tone::Quiet, &format!("No {} can be {}", verb.noun(), verb.done()), &[]),
        _ => picked::namespaces(&found),
    };
    Ok(visitor.show(params, verb.page(&body)))
}

/// Replaces relative times in a filter by absolute ones, and excludes runs that start after `now`.
fn fixed(namespace: &str, filter: &str, now: Timestamp) -> Result<String, Refusal> {
    let filter = query::parse(namespace, filter, now).map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, format!("filter: {error}")))?;
    Ok(filter.and(Condition::Started(Comparison::LessOrEqual, now)).to_text())
}

async fn runs(visitor: &Visitor, params: &Params, filter: &str) -> Result<Preview, Status> {
    let (namespace, filter) = (params.namespace().to_owned(), filter.to_owned());
    let count = v1::CountRunsRequest { namespace: namespace.clone(), filter: filter.clone(), max: RUNS_COUNTED, ..Default::default() };
    let is_selection = !picked::uids(params).is_empty();
    let wanted = if is_selection { FOUND } else { SHOWN as u32 };
    let mut list = v1::ListRunsRequest { namespace, filter, page_size: wanted, with_failed_items: true, ..Default::default() };
    let mut first = Vec::new();
    for _ in 0..READS {
        let mut answer = visitor.api.runs().list_runs(list.clone()).await?.into_inner();
        picked::retain(params, &mut answer.runs);
        first.extend(answer.runs);
        list.page_token = answer.next_page_token;
        if list.page_token.is_empty() || (first.len() >= SHOWN && !is_selection) {
            break;
        }
    }
    let (count, more) = if is_selection {
        (first.len() as u64, !list.page_token.is_empty())
    } else {
        let counted = visitor.api.index().count_runs(count).await?.into_inner();
        (counted.count, counted.more)
    };
    first.truncate(SHOWN);
    Ok(Preview { count, more, first: run_table(params, &first) })
}

async fn items(visitor: &Visitor, params: &Params, filter: &str) -> Result<Preview, Status> {
    let (mut first, mut count, mut token) = (Vec::new(), 0, String::new());
    loop {
        let (found, next) = found_items(&visitor.api, params.namespace(), filter, &token, 1000).await?;
        count += found.len() as u64;
        first.extend(found.into_iter().take(SHOWN - first.len()));
        if next.is_empty() || count >= ITEMS_COUNTED {
            return Ok(Preview { count, more: !next.is_empty(), first: letters(&params.with("change", ""), &first) });
        }
        token = next;
    }
}

/// Returns a page of items that failed for good, and where the next page begins.
async fn found_items(
    api: &Calls,
    namespace: &str,
    filter: &str,
    token: &str,
    page_size: u32,
) -> Result<(Vec<v1::DeadLetter>, String), Status> {
    let (namespace, filter, page_token) = (namespace.to_owned(), filter.to_owned(), token.to_owned());
    let request = v1::ListDeadLettersRequest { namespace, filter, page_size, page_token };
    let mut answer = api.index().list_dead_letters(request).await?.into_inner();
    answer.dead_letters.retain(is_item);
    Ok((answer.dead_letters, answer.next_page_token))
}

fn question(params: &Params, verb: Verb, preview: &Preview, fields: Vec<(&'static str, String)>, why_not: Option<&str>) -> Html {
    let (count, several) = (preview.count, preview.words(verb));
    let label = if verb == Verb::Runs(Change::Skip) { "skip it in" } else { verb.name() };
    let change = verb.offer(params).labelled(format!("{label} {several}"));
    let tone = match change.look {
        _ if count == 0 => Tone::Quiet,
        Look::Danger => Tone::Unsure,
        Look::Plain | Look::Primary => Tone::Waiting,
    };
    let given = params.get("filter");
    let filter = if given.split_whitespace().any(|condition| condition == verb.only()) {
        given.to_owned()
    } else {
        format!("{given} {}", verb.only())
    };
    let selected = picked::uids(params).len();
    let found_by = html! {
        @if selected > 0 {
            "You have selected " (text::plural(selected, "run")) " in the namespace " (params.namespace()) "."
            @if count < selected as u64 && !verb.only().is_empty() { " Only those with " code { (verb.only()) } " can be changed." }
        } @else {
            @if filter.trim().is_empty() { "All runs" } @else { "Found by " code { (filter.trim()) } }
            " in the namespace " (params.namespace()) ". Runs that start later are not changed."
        }
    };
    let offers = Offers { address: params.link("bulk"), fields, offers: vec![change], ..Offers::default() };
    let words =
        if count == 0 { format!("No {} can be {}", verb.noun(), verb.done()) } else { format!("{several} would be {}", verb.done()) };
    html! {
        (result(tone, &capital(&words), &[plain(&sentence(verb.about())), found_by]))
        @if count > 0 {
            (offers.in_page(why_not))
            h2 { @if count > SHOWN as u64 { "The first " (SHOWN) } @else { "All of them" } }
            (preview.first)
        }
    }
}

/// The results of the changes so far.
#[derive(Default)]
struct Summary {
    done: usize,
    /// How many runs or items needed no change, because they had already ended or were already settled.
    skipped: usize,
    /// The runs or items that could not be changed, each with the reason.
    failed: Vec<(String, String)>,
    /// Why the remaining runs or items could not be read.
    fault: Option<String>,
    /// The page token of the remaining runs or items. Empty if none are left.
    next: String,
}

impl Summary {
    fn add(&mut self, (what, changed): (String, Result<(), Status>)) {
        match changed {
            Ok(()) => self.done += 1,
            Err(status) => match errors::reason_of(&status).as_deref() {
                Some("RUN_ENDED" | "RUN_NOT_FOUND" | "NO_DEAD_LETTER") => self.skipped += 1,
                _ => self.failed.push((what, status.message().to_owned())),
            },
        }
    }
}

/// Changes the runs or items of a confirmed form, and shows the results.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let verb = Verb::of(&params)?;
    let (visitor, fields) = (form.visitor, form.fields);
    let values = Values::read(&fields).map_err(|status| offer::refused(&status, &params.link("bulk"), &fields))?;
    let until = Instant::now() + ANSWER_WITHIN;
    let mut summary = Summary { next: fields.get("page").to_owned(), ..Summary::default() };
    loop {
        let (changes, next) = match find(&visitor.api, verb, &params, (&fields, &values), &summary.next).await {
            Ok(found) => found,
            Err(status) => {
                summary.fault = Some(status.message().to_owned());
                break;
            }
        };
        let changed: Vec<_> = stream::iter(changes).buffer_unordered(AT_ONCE).collect().await;
        changed.into_iter().for_each(|changed| summary.add(changed));
        summary.next = next;
        if summary.next.is_empty() || Instant::now() >= until {
            break;
        }
    }
    Ok(visitor.show(&params, verb.page(&outcome(&params, verb, &fields, &summary))))
}

/// Reads the next runs or items. Returns the changes to make, and the token of the following page.
async fn find(
    api: &Calls,
    verb: Verb,
    params: &Params,
    (fields, values): (&Params, &Values),
    token: &str,
) -> Result<(Vec<Pending>, String), Status> {
    let (namespace, filter, reason) = (params.namespace(), fields.get("found"), values.reason.as_str());
    match verb {
        Verb::Runs(change) => {
            let request = v1::ListRunsRequest {
                namespace: namespace.to_owned(),
                filter: filter.to_owned(),
                page_size: FOUND,
                page_token: token.to_owned(),
                ..v1::ListRunsRequest::default()
            };
            let mut answer = api.runs().list_runs(request).await?.into_inner();
            picked::retain(params, &mut answer.runs);
            let pending = |run: v1::Run| {
                let (api, namespace, values) = (api.clone(), namespace.to_owned(), values.clone());
                // If the form is sent again, the request ids are the same, so nothing is changed twice.
                let request_id = format!("{}-{}", fields.get("request"), run.run_uid);
                let name = run.run_id.clone();
                let changed = async move {
                    // Only a run that has ended can have a newer one with its id.
                    if run.ended_at.is_some() {
                        still_newest(&api, &namespace, &run.run_id, &run.run_uid).await?;
                    }
                    change.carry_out(api, namespace, run.run_id, values, request_id).await
                };
                changed.map(|changed| (name, changed)).boxed()
            };
            Ok((answer.runs.into_iter().map(pending).collect(), answer.next_page_token))
        }
        Verb::Items(settle) => {
            let (found, next) = found_items(api, namespace, filter, token, FOUND).await?;
            let pending = |letter: v1::DeadLetter| {
                let (api, reason) = (api.clone(), reason.to_owned());
                async move {
                    (
                        format!("{} {}", letter.run_id, quorus_text::named(&letter.step, &letter.item_name)),
                        settle.carry_out(api, letter, reason).await.map(drop),
                    )
                }
                .boxed()
            };
            Ok((found.into_iter().map(pending).collect(), next))
        }
    }
}

fn outcome(params: &Params, verb: Verb, fields: &Params, summary: &Summary) -> Html {
    let Summary { done, skipped, failed, fault, next } = summary;
    let has_rest = fault.is_some() || !next.is_empty();
    let tone = if !failed.is_empty() || fault.is_some() {
        Tone::Bad
    } else if has_rest {
        Tone::Unsure
    } else {
        Tone::Good
    };
    let mut reasons = Vec::new();
    if *skipped > 0 {
        reasons.push(html! { (skipped) " needed no change" });
    }
    if !failed.is_empty() {
        reasons.push(html! { (failed.len()) " could not be changed" });
    }
    if let Some(fault) = fault {
        reasons.push(html! { "The rest could not be found: " (fault) });
    }
    let asked = verb.offer(params);
    let names = ["found", "request", "reason"].into_iter().chain(asked.questions.iter().map(Question::name));
    let offer = Offer { look: asked.look, ..Offer::new(verb.name(), verb.about(), String::new()) };
    let rest = Offers {
        address: params.link("bulk"),
        fields: names.map(|field| (field, fields.get(field).to_owned())).chain([("page", next.clone())]).collect(),
        offers: vec![offer.labelled("Continue with the rest").without_reason()],
        ..Offers::default()
    };
    let rows: Vec<_> = failed.iter().take(SHOWN).map(|(what, why)| vec![plain(what), plain(why)]).collect();
    html! {
        (result(tone, &format!("{} {}", text::plural(*done, verb.noun()), verb.done()), &reasons))
        @if has_rest { p { "There may be more." } (rest.in_page(None)) }
        @if *done == 0 && !failed.is_empty() && !has_rest { (offer::form_again("all changes were refused", &rest.address, fields)) }
        @if !rows.is_empty() {
            h2 { @if failed.len() > rows.len() { "The first " (SHOWN) " that were not changed" } @else { "Not changed" } }
            (table("What could not be changed", &["What", "Why"], &rows))
        }
        p { a class="button" href=(params.elsewhere().with("filter", params.get("filter")).link("runs")) { "Show the runs" } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_finds_only_runs_that_had_started() {
        let now = Timestamp(1_764_014_401_250);
        let text = fixed("default", "workflow=release started>1h status=open", now).unwrap();
        assert!(text.starts_with("workflow=release started>@1764010801250 status="), "{text}");
        assert!(text.ends_with(" started<=@1764014401250"), "{text}");
        assert!(fixed("default", "colour=red", now).is_err());
    }

    #[test]
    fn the_number_of_changes_is_shown_before() {
        let params = Params::parse("change=cancel&filter=workflow%3Drelease");
        let verb = Verb::of(&params).unwrap();
        let preview = |count, more| Preview { count, more, first: Html::default() };
        let ask = |preview: &Preview, why_not| {
            question(&params, verb, preview, vec![("found", "workflow=release".into())], why_not).into_string()
        };
        let text = ask(&preview(4213, false), None);
        assert!(text.contains("4213 runs would be cancelled") && text.contains(">Cancel 4213 runs</button>"), "{text}");
        assert!(ask(&preview(1_000_000, true), None).contains("Cancel more than 1000000 runs"));
        assert!(!ask(&preview(0, false), None).contains("<form"));
        let text = ask(&preview(2, false), Some("no role"));
        assert!(text.contains("quorus runs cancel --filter 'workflow=release' --yes"), "{text}");
        assert!(Verb::of(&Params::parse("change=guess")).is_err());
    }

    #[test]
    fn the_remaining_runs_can_be_changed_by_the_next_request() {
        let (params, fields) = (Params::parse("change=retry"), Params::parse("found=status%3Dfailed&request=r&reason=fixed"));
        let mut summary = Summary { next: "7.a".into(), ..Summary::default() };
        let ended = errors::status(tonic::Code::FailedPrecondition, "RUN_ENDED", "it has ended".to_owned());
        for changed in [Ok(()), Err(ended), Err(Status::unavailable("no <leader>"))] {
            summary.add(("r-1".to_owned(), changed));
        }
        let text = outcome(&params, Verb::Runs(Change::Retry), &fields, &summary).into_string();
        for part in [
            "1 run retried",
            "1 needed no change",
            "no &lt;leader&gt;",
            r#"name="page" value="7.a""#,
            r#"name="found" value="status=failed""#,
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let text = outcome(&params, Verb::Runs(Change::Retry), &fields, &Summary { done: 3, ..Summary::default() }).into_string();
        assert!(text.contains("3 runs retried") && !text.contains("<form"), "{text}");
    }
}
