//! `quorus deadletters`: lists failures that need a decision by a person, and settles them.

use clap::Subcommand;
use quorus_engine::DeadLetterCause;
use quorus_sdk::{Client, v1};
use serde_json::json;

use super::{
    bulk::{self, Targets, Verb},
    select::{Select, word},
};
use crate::{
    base::{Failure, Format, Globals, client, namespaces::Scope},
    output::{
        render, table, term,
        text::{age, cut, failure, named, plural},
    },
};

/// Longest failure in the table, in characters.
const FAILURE_WIDTH: usize = 60;
/// Maximum number of items that one command redrives. For more items, the filter must be narrower, or the
/// command is repeated.
const ITEMS_MAX: usize = 100_000;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List runs that need attention, and items that failed for good
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        select: Select,
        /// At most this many
        #[arg(long, default_value_t = 100, value_name = "NUMBER")]
        limit: usize,
    },
    /// Continue runs that need attention from their failed steps, or repeat items that have failed
    Redrive {
        #[command(flatten)]
        settle: Settle,
        /// An item of the one named run, for example `regions[3]`, which has ended; may be repeated. Each is done by a run of its own
        #[arg(long, value_name = "ITEM")]
        item: Vec<String>,
        /// All failed items of the runs, instead of runs that need attention
        #[arg(long, conflicts_with = "item")]
        items: bool,
    },
    /// Settle dead letters without redriving them: terminate runs that need attention, or discard an item
    Discard {
        #[command(flatten)]
        settle: Settle,
        /// The item of the one named run that is discarded, for example `regions[3]`; the run stays as it is
        #[arg(long, value_name = "ITEM")]
        item: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Settle {
    #[command(flatten)]
    targets: Targets,
    /// Recorded in the history
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    reason: String,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List { scope, select, limit } => list(globals, scope, &select, limit).await,
        Command::Redrive { settle, item, items: false } if !item.is_empty() => redrive_named(globals, settle, item).await,
        Command::Redrive { settle, items: true, .. } => redrive_all(globals, settle).await,
        Command::Redrive { settle: Settle { targets, reason }, .. } => {
            let (verb, ids) = (Verb::of_runs("redrive", "redriven", "status=needs_attention"), targets.ids.clone());
            let redriven = bulk::each(globals, targets, verb, |client, run| {
                let request = v1::RetryRunRequest { run_id: run.run_id, reason: reason.clone(), ..Default::default() };
                async move { client.retry_run(request).await.map(Some) }
            });
            let Err(failure) = redriven.await else { return Ok(()) };
            Err(pointing_to_items(globals, &ids, failure).await)
        }
        Command::Discard { settle, item: Some(item) } => discard_item(globals, settle, item).await,
        Command::Discard { settle: Settle { targets, reason }, item: None } => {
            let verb = Verb::of_runs("discard", "discarded", "status=needs_attention");
            bulk::each(globals, targets, verb, |client, run| {
                let request = v1::TerminateRunRequest { run_id: run.run_id, reason: reason.clone(), ..Default::default() };
                async move { client.terminate_run(request).await.map(Some) }
            })
            .await
        }
    }
}

/// A run that has succeeded can't be continued. If one of these has failed items, the hint says how to redrive them.
async fn pointing_to_items(globals: &Globals, ids: &[String], failure: Failure) -> Failure {
    let Some(client) = client::connect(globals).ok().filter(|_| !ids.is_empty() && failure.code() != quorus_sdk::exit_code::UNAVAILABLE)
    else {
        return failure;
    };
    let filter = format!("id={} status=succeeded", ids.iter().map(|id| word(id)).collect::<Vec<_>>().join(","));
    let Some(letter) = pages(&client, Scope::default(), filter, 1).await.ok().and_then(|(mut letters, _)| letters.pop()) else {
        return failure;
    };
    let (run, place) = (quorus_text::shell_word(&letter.run_id), quorus_text::namespace_option(&letter.namespace));
    let item = named(&letter.step, &letter.item_name);
    failure.hint(format!(
        "the workflow tolerates failed items, such as {item}; `quorus deadletters redrive {run} --items{place}` executes them again"
    ))
}

/// Redrives the items that were named, and prints the result of each. Stops at the first failure.
async fn redrive_named(globals: &Globals, settle: Settle, items: Vec<String>) -> Result<(), Failure> {
    let [run_id] = settle.targets.ids.as_slice() else {
        return Err(Failure::usage("--item is about one run: name it"));
    };
    let client = client::connect(globals)?;
    for step in items {
        if settle.targets.dry_run {
            term::print_as(globals, || json!({"run_id": run_id, "step": step}), || format!("would redrive {step} of run {run_id}\n"))?;
            continue;
        }
        let run = client.redrive_dead_letter(request(run_id, &step, &settle.reason)).await?;
        let line =
            || if globals.quiet { format!("{}\n", run.run_id) } else { format!("{step} of run {run_id} is done by run {}\n", run.run_id) };
        term::print_as(globals, || render::value(&run), line)?;
    }
    Ok(())
}

/// Redrives all failed items of the runs that were named or found.
async fn redrive_all(globals: &Globals, settle: Settle) -> Result<(), Failure> {
    let Settle { targets, reason } = settle;
    let ids = targets.ids.iter().map(|id| word(id)).collect::<Vec<_>>().join(",");
    let filter = match (targets.select.is_empty(), targets.ids.is_empty()) {
        (true, true) => return Err(Failure::usage("of which runs? Name them, or say which with flags such as --workflow")),
        (false, false) => return Err(Failure::usage("name runs, or say which with flags, but not both")),
        (true, false) => format!("id={ids}"),
        (false, true) => targets.select.text(),
    };
    let client = client::connect(globals)?;
    let (letters, more) = pages(&client, Scope::default(), format!("{filter} status=ended"), ITEMS_MAX).await?;
    if more {
        return Err(Failure::usage(format!("more than {ITEMS_MAX} dead letters are found; narrow the filter")));
    }
    let letters: Vec<_> = letters.into_iter().filter(|letter| letter.cause == DeadLetterCause::ItemFailed).collect();
    if letters.is_empty() {
        term::remark(globals, &format!("no items to redrive in namespace {}", client.options().namespace));
    }
    if targets.dry_run {
        term::remark(globals, &format!("would redrive {}", plural(letters.len(), "item")));
        return print(globals, Scope::default(), &letters);
    }
    let verb = Verb { name: "redrive", done: "redriven", only: "", noun: "item", repairs: false, names_uid: false };
    let found =
        letters.into_iter().map(|letter| (format!("{} {}", letter.run_id, named(&letter.step, &letter.item_name)), letter)).collect();
    bulk::all(globals, &client, &targets, verb, found, |client, letter: v1::DeadLetter| {
        let request = v1::RedriveDeadLetterRequest { run_uid: letter.run_uid, ..request(&letter.run_id, &letter.step, &reason) };
        async move { client.redrive_dead_letter(request).await.map(Some) }
    })
    .await
}

fn request(run_id: &str, step: &str, reason: &str) -> v1::RedriveDeadLetterRequest {
    let (run_id, step, reason) = (run_id.to_owned(), step.to_owned(), reason.to_owned());
    v1::RedriveDeadLetterRequest { run_id, step, reason, ..Default::default() }
}

async fn list(globals: &Globals, scope: Scope, select: &Select, limit: usize) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let (letters, more) = pages(&client, scope, select.text(), limit).await?;
    if globals.output == Format::Table {
        if letters.is_empty() {
            term::remark(globals, &format!("no dead letters {}", scope.place(&client)));
        } else if more {
            term::remark(globals, &format!("there are more than {}; see --limit", plural(letters.len(), "dead letter")));
        }
    }
    print(globals, scope, &letters)
}

fn print(globals: &Globals, scope: Scope, letters: &[v1::DeadLetter]) -> Result<(), Failure> {
    let value = || json!({"dead_letters": letters.iter().map(render::value).collect::<Vec<_>>()});
    let rows = || table::table(["RUN", "WORKFLOW", "STEP", "CAUSE", "AGE", "ERROR"], letters.iter().map(row));
    term::print_as(globals, value, || scope.table(rows(), letters.iter().map(|letter| &letter.namespace)))
}

fn row(letter: &v1::DeadLetter) -> [String; 6] {
    [
        letter.run_id.clone(),
        letter.workflow.clone(),
        named(&letter.step, &letter.item_name),
        letter.cause.clone(),
        age(letter.since.as_ref()),
        cut(&failure(letter.failure.as_ref()), FAILURE_WIDTH),
    ]
}

/// Returns at most `limit` dead letters, and whether there are more.
async fn pages(client: &Client, scope: Scope, filter: String, limit: usize) -> Result<(Vec<v1::DeadLetter>, bool), Failure> {
    let page = async |namespace, page_token, page_size| {
        let page =
            client.list_dead_letters(v1::ListDeadLettersRequest { namespace, filter: filter.clone(), page_size, page_token }).await?;
        Ok((page.dead_letters, page.next_page_token))
    };
    let listed = scope.list(client, limit, page).await?;
    Ok((listed.entries, listed.more))
}

async fn discard_item(globals: &Globals, settle: Settle, step: String) -> Result<(), Failure> {
    let [run_id] = settle.targets.ids.as_slice() else {
        return Err(Failure::usage("--item is about one run: name it"));
    };
    if settle.reason.is_empty() {
        return Err(Failure::usage("--reason is missing: nothing else will explain why the item was discarded"));
    }
    let request = v1::DiscardDeadLetterRequest { run_id: run_id.clone(), step: step.clone(), reason: settle.reason, ..Default::default() };
    client::connect(globals)?.discard_dead_letter(request).await?;
    term::remark(globals, &format!("{step} of run {run_id} is discarded"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_colour_code_is_shown_wherever_a_failure_is_cut() {
        for length in 0..FAILURE_WIDTH {
            let message = format!("{}\u{1b}[1;31mno space\u{1b}(B\u{1b}[m left on the device", "x".repeat(length));
            let failure = Some(v1::Failure { r#type: "ExitCode".into(), message, ..Default::default() });
            let text = table::table([""; 6], [row(&v1::DeadLetter { failure, ..Default::default() })]);
            assert!(!text.contains(['\u{1b}', '\\', '[']), "{text}");
        }
    }
}
