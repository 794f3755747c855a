//! `quorus runs journal`: the calls that a durable function has recorded, and the values that it has published.

use quorus_sdk::{
    Client,
    v1::{self, HistoryEvent, Run},
};
use serde_json::json;

use crate::{
    base::{Failure, Format, Globals, client},
    output::{
        escape, render, table, term,
        text::{self, between, failure, payload, span, time},
    },
};

/// Size of a page. Nodes return no larger ones.
const PAGE: usize = 1000;
/// `runs describe` shows this many entries of this many functions.
const DESCRIBED: (usize, usize) = (20, 10);
/// Longest value that is shown, in characters.
const VALUE_MAX: usize = 80;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Id of the run
    #[arg(value_name = "RUN")]
    run: String,
    /// The step of the function [default: the only one that has a journal]
    #[arg(value_name = "STEP")]
    step: Option<String>,
    /// Print only the newest value that was published under this name
    #[arg(long, value_name = "NAME", conflicts_with = "limit")]
    published: Option<String>,
    /// Only this many of the newest entries [default: all]
    #[arg(long, value_name = "NUMBER")]
    limit: Option<usize>,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    if let Some(published) = args.published {
        let request =
            v1::GetRunHistoryRequest { run_id: args.run, journal_of: args.step.unwrap_or_default(), published, ..Default::default() };
        let event = client.run_history(request.clone()).await?.events.into_iter().find(|event| event.journal.is_some());
        let missing = || Failure::usage(format!("run {} has published no value {:?}", request.run_id, request.published));
        let value = render::value(&event.ok_or_else(missing)?)["payload"].take();
        return term::print_as(globals, || value.clone(), || format!("{}\n", escape::first_line(&value.to_string())));
    }
    let run = client.get_run(v1::GetRunRequest { run_id: args.run, ..Default::default() }).await?;
    let step = match (args.step, &functions(&run).map(|(step, _)| step).collect::<Vec<_>>()[..]) {
        (Some(step), _) => step,
        (None, [only]) => (*only).to_owned(),
        (None, []) => return Err(Failure::usage("the run lists no step with a journal; for one in an item, name the step")),
        (None, several) => return Err(Failure::usage(format!("name one of the steps that have a journal: {}", several.join(", ")))),
    };
    let events = newest(&client, &run, &step, args.limit.unwrap_or(usize::MAX)).await?;
    term::remark_if_empty(globals, &events, &format!("step {step} has recorded nothing"));
    let mut whole = json!({"events": events.iter().map(render::value).collect::<Vec<_>>()});
    if globals.output != Format::Table && args.limit.is_none() {
        add_for_replay(&client, &run, &step, &mut whole).await?;
    }
    term::print_as(globals, || whole.clone(), || rows(&events))
}

/// Adds what a replay needs besides the entries: the round, its input, and the wait that has no entry yet.
async fn add_for_replay(client: &Client, run: &Run, step: &str, whole: &mut serde_json::Value) -> Result<(), Failure> {
    let (run_id, run_uid) = (run.run_id.clone(), run.run_uid.clone());
    let mut request = v1::GetRunHistoryRequest { run_id, run_uid, page_size: PAGE as u32, ..Default::default() };
    let round = functions(run).find(|(id, _)| *id == step).map_or(0, |(_, journal)| journal.round);
    let (mut first_input, mut last_input, mut waiting) = (None, None, None);
    loop {
        let page = client.run_history(request.clone()).await?;
        for event in page.events.into_iter().filter(|event| event.step == step) {
            match (event.r#type(), event.outcome.as_str()) {
                (v1::EventType::StepQueued | v1::EventType::StepLeased, _) if event.payload.is_some() => first_input = Some(event),
                (v1::EventType::AttemptEnded, "continued") => (last_input, waiting) = (Some(event), None),
                (v1::EventType::AttemptEnded, "suspended") => waiting = Some(event),
                (v1::EventType::StepJournaled | v1::EventType::StepEnded, _) => waiting = None,
                _ => {}
            }
        }
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    let input = if round == 0 { first_input } else { last_input };
    whole["input"] = input.map(|event| render::value(&event)["payload"].take()).unwrap_or_default();
    whole["round"] = round.into();
    if let Some(event) = waiting {
        whole["waiting"] = render::value(&event);
    }
    Ok(())
}

/// The newest entries of the journals of a run, for `runs describe`.
pub(super) async fn described(globals: &Globals, run: &Run) -> Result<String, Failure> {
    let (entries_max, functions_max) = DESCRIBED;
    let mut described = String::new();
    for (step, journal) in functions(run).filter(|(_, journal)| journal.length > 0).take(functions_max) {
        let events = newest(&client::connect(globals)?, run, step, entries_max).await?;
        let command = format!("quorus runs journal {} {}", text::shell_word(&run.run_id), text::shell_word(step));
        let cut = format!(" (the last {} of {}; `{command}` has all)", events.len(), journal.length);
        described += &format!("\nJournal of {step}{}:\n{}", if journal.length as usize > events.len() { &cut } else { "" }, rows(&events));
    }
    if functions(run).nth(functions_max).is_some() {
        described += "\nmore steps have a journal; see `quorus runs journal`\n";
    }
    Ok(described)
}

/// Says what a plain retry of these runs repeats. The retry itself reports a run that can't be read.
pub(super) async fn warn_of_repetition(globals: &Globals, client: &Client, ids: &[String]) {
    for id in ids {
        let Ok(run) = client.get_run(v1::GetRunRequest { run_id: id.clone(), ..Default::default() }).await else { continue };
        let has_stopped = |step: &&v1::StepState| {
            matches!(step.status(), v1::StepStatus::Failed | v1::StepStatus::Cancelled) && !step.step.ends_with(":compensate")
        };
        let entries: u32 = run.steps.iter().filter(has_stopped).filter_map(|step| Some(step.journal.as_ref()?.length)).sum();
        if entries > 0 && run.compensation() != v1::CompensationState::Running {
            term::remark(
                globals,
                &format!("run {id} repeats all recorded calls, with new idempotency keys; entries in its journal: {entries}"),
            );
        }
    }
}

fn functions(run: &Run) -> impl Iterator<Item = (&str, &v1::JournalState)> {
    run.steps.iter().filter_map(|step| Some((step.step.as_str(), step.journal.as_deref()?)))
}

/// At most `limit` of the newest entries of a journal, oldest first.
async fn newest(client: &Client, run: &Run, step: &str, limit: usize) -> Result<Vec<HistoryEvent>, Failure> {
    let (run_id, run_uid) = (run.run_id.clone(), run.run_uid.clone());
    let mut request = v1::GetRunHistoryRequest { run_id, run_uid, journal_of: step.to_owned(), ..Default::default() };
    let mut events = Vec::new();
    while events.len() < limit {
        request.page_size = (limit - events.len()).min(PAGE) as u32;
        let page = client.run_history(request.clone()).await?;
        // Nodes without journals return the whole history.
        events.extend(page.events.into_iter().filter(|event| event.r#type() == v1::EventType::StepJournaled));
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    events.reverse();
    Ok(events)
}

fn rows(events: &[HistoryEvent]) -> String {
    let row = |event: &HistoryEvent| {
        let entry = event.journal.as_deref()?;
        let duration = between(entry.started_at.as_ref(), entry.ended_at.as_ref()).map(span).unwrap_or_default();
        let result = event.payload.as_ref().map_or_else(|| failure(event.failure.as_ref()), |value| payload(value, VALUE_MAX));
        Some([entry.name.clone(), quorus_text::call(entry), time(entry.started_at.as_ref()), duration, result])
    };
    table::table(["NAME", "KIND", "STARTED", "DURATION", "RESULT"], events.iter().filter_map(row))
}
