//! `quorus runs`: lists, shows, watches and controls runs.

pub(crate) mod approvals;
pub(crate) mod bulk;
pub(crate) mod comparison_view;
pub(crate) mod deadletters;
pub(crate) mod describe;
pub(crate) mod dry_run;
pub(crate) mod export;
mod family;
pub(crate) mod files;
pub(crate) mod items;
mod journal;
pub(crate) mod lifecycle;
pub(crate) mod lifecycle_view;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod many;
pub(crate) mod migrate;
pub(crate) mod parent;
pub(crate) mod post_mortem;
pub(crate) mod progress;
pub(crate) mod select;
pub(crate) mod start;
pub(crate) mod view;
pub(crate) mod watch;

use clap::Subcommand;
use quorus_sdk::{exit_code, is_final, v1};
use quorus_views::states::run_status;
use serde_json::{Value, json};

use self::{
    bulk::{Targets, Verb},
    watch::Show,
};
use super::{
    base::{Failure, Format, Globals, args::Staleness, client, console, names},
    output::{
        render, term,
        text::{self, namespace_option},
    },
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List or search runs, newest first, or count them
    #[command(visible_alias = "ls", visible_alias = "search")]
    List(list::Args),
    /// Show a run on one line, or whole with -o json
    Get {
        #[command(flatten)]
        run: RunArg,
        #[command(flatten)]
        staleness: Staleness,
    },
    /// Show a run with its steps, for people
    Describe {
        #[command(flatten)]
        run: RunArg,
        /// Also list its children and theirs, and add up what all have used
        #[arg(long)]
        children: bool,
    },
    /// Show how a run differs from another one, by default from the last good one
    Compare(describe::compare::Args),
    /// Show what happens in a run until its end; exit code 3 unless it succeeds
    Watch {
        #[command(flatten)]
        run: RunArg,
        /// First event to show
        #[arg(long, default_value_t = 1, value_name = "SEQUENCE")]
        from: u64,
    },
    /// Wait for the end of a run; exit code 3 unless it succeeds
    Wait(RunArg),
    /// List the events of a run
    History {
        #[command(flatten)]
        run: RunArg,
        /// At most this many [default: all]
        #[arg(long, value_name = "NUMBER")]
        limit: Option<usize>,
    },
    /// Show the log lines of steps: stdout, stderr and messages of workers
    Logs(logs::Args),
    /// Print what a run, or one of its steps, returned
    Output {
        #[command(flatten)]
        run: RunArg,
        /// Id of a step
        #[arg(long, value_name = "STEP")]
        step: Option<String>,
    },
    /// List the files that the steps of a run have stored, or fetch them
    #[command(after_help = files::of_run::EXAMPLES)]
    Files(files::of_run::Args),
    /// List the items of a `for_each`, or the iterations of a `repeat`, with what was collected of each
    Items(items::Args),
    /// List the steps and waits that a durable function has recorded, or print a value that it has published
    Journal(journal::Args),
    /// Write the draft of a post-mortem, in Markdown
    #[command(after_help = post_mortem::EXAMPLE)]
    Report(post_mortem::Args),
    /// Stop runs in order, and undo what they did
    Cancel {
        #[command(flatten)]
        stop: Stop,
        /// Undo nothing
        #[arg(long)]
        no_compensate: bool,
    },
    /// Stop runs at once
    Terminate(Stop),
    /// Remove ended runs with their histories, now instead of after their retention
    #[command(visible_alias = "delete")]
    Purge(Stop),
    /// Write the histories of runs as JSON lines
    Export(export::Args),
    #[command(flatten)]
    Lifecycle(lifecycle::Command),
}

#[derive(Debug, clap::Args)]
pub(crate) struct RunArg {
    #[arg(help = "Id of the run, or @latest[:WORKFLOW]")]
    #[arg(value_name = "RUN")]
    id: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Stop {
    #[command(flatten)]
    targets: Targets,
    /// Recorded in the history
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    reason: String,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List(args) => list::run(args, globals).await,
        Command::Get { run, staleness } => {
            let request = v1::GetRunRequest { run_id: run.id, max_staleness: staleness.wire(), ..Default::default() };
            let run = get(request, globals).await?;
            term::print_as(globals, || render::value(&run), || list::rows(std::slice::from_ref(&run)) + &out_of_budget(&run))
        }
        Command::Describe { run: target, children } => {
            let run = get(v1::GetRunRequest { run_id: target.id, with_commands: true, ..Default::default() }, globals).await?;
            let mut text = describe::read(&client::connect(globals)?, &run, !children && globals.output == Format::Table).await
                + &journal::described(globals, &run).await?;
            if run.dry_run {
                text += &format!("\n{}", dry_run::Report::read(&client::connect(globals)?, &run).await?.text());
            }
            let mut value = render::value(&run);
            if children {
                let descendants = family::descendants(&client::connect(globals)?, &run).await?;
                text += &format!("\n{}", family::text(&run, &descendants));
                family::add_to(&mut value, &run, &descendants);
            }
            term::print_as(globals, || value, || text)?;
            console::tell(&client::connect(globals)?, globals, &run).await;
            Ok(())
        }
        Command::Compare(args) => describe::compare::run(args, globals).await,
        Command::Watch { run, from } => wait(globals, &run, from, Show::Events).await,
        Command::Wait(target) => wait(globals, &target, 1, Show::Nothing).await,
        Command::History { run, limit } => history(globals, run, limit).await,
        Command::Logs(args) => logs::run(args, globals).await,
        Command::Output { run, step } => output(globals, &run, step.as_deref()).await,
        Command::Files(args) => files::of_run::run(args, globals).await,
        Command::Journal(args) => journal::run(args, globals).await,
        Command::Items(args) => items::run(args, globals).await,
        Command::Report(args) => post_mortem::run(args, globals).await,
        Command::Cancel { stop, no_compensate } => cancel(globals, stop, no_compensate).await,
        Command::Terminate(stop) => terminate(globals, stop).await,
        Command::Purge(stop) => purge(globals, stop).await,
        Command::Export(args) => export::run(args, globals).await,
        Command::Lifecycle(command) => lifecycle::run(command, globals).await,
    }
}

/// Gets a run. For a table, values that are too large for one message are not fetched, because a
/// table only shows the beginning of a value.
async fn get(request: v1::GetRunRequest, globals: &Globals) -> Result<v1::Run, Failure> {
    let client = client::connect(globals)?;
    Ok(if globals.output == Format::Table { client.run_outline(request).await? } else { client.get_run(request).await? })
}

/// A hint for a run that has used up its budget. Otherwise empty.
fn out_of_budget(run: &v1::Run) -> String {
    let Some(budget) = run.budget.as_ref().filter(|budget| budget.exceeded) else { return String::new() };
    let (used, place) = (text::budget(budget), namespace_option(&run.namespace));
    format!("\nout of budget: {used} used; continue with `quorus runs resume {}{place} --raise-budget AMOUNT`\n", run.run_id)
}

async fn wait(globals: &Globals, target: &RunArg, from: u64, show: Show) -> Result<(), Failure> {
    let client = client::connect_to_wait(globals, None)?;
    let run = watch::follow(&client, globals, "", &target.id, from, show).await?;
    watch::conclude(globals, &run, show)
}

async fn history(globals: &Globals, target: RunArg, limit: Option<usize>) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let limit = limit.unwrap_or(usize::MAX);
    let mut request = v1::GetRunHistoryRequest { run_id: target.id, ..Default::default() };
    let mut events = Vec::new();
    loop {
        request.page_size = u32::try_from(limit - events.len()).unwrap_or(u32::MAX).min(1000);
        let page = client.run_history(request.clone()).await?;
        events.extend(page.events);
        events.truncate(limit);
        if page.next_page_token.is_empty() || events.len() >= limit {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let value = || json!({"events": events.iter().map(render::value).collect::<Vec<_>>()});
    term::print_as(globals, value, || events.iter().map(|event| format!("{:>6}  {}\n", event.sequence, view::line(event))).collect())
}

async fn output(globals: &Globals, target: &RunArg, step: Option<&str>) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let run = client.run_outline(v1::GetRunRequest { run_id: target.id.clone(), ..Default::default() }).await?;
    let (payload, what) = match step {
        Some(id) => {
            let state = run.steps.iter().find(|state| state.step == id).ok_or_else(|| names::no_step(&run, id))?;
            (state.output.clone(), format!("step `{id}` of run {}", run.run_id))
        }
        None => (run.output.clone(), format!("run {}", run.run_id)),
    };
    let Some(payload) = payload else {
        let failure = Failure::new(exit_code::NOT_FOUND, format!("{what} has no output"));
        let (status, place) = (run_status(run.status()), namespace_option(&run.namespace));
        return Err(if is_final(run.status()) {
            failure.hint(format!("the run {status}; see `quorus runs describe {}{place}`", run.run_id))
        } else {
            failure.hint(format!("the run is {status}; see `quorus runs wait {}{place}`", run.run_id))
        });
    };
    let payload = client.payload(payload).await?;
    match serde_json::from_slice::<Value>(&payload.data) {
        Ok(value) if globals.output == Format::Yaml => term::print(&quorus_language::value_to_yaml(&value)),
        Ok(value) => term::print(&term::json(&value)),
        Err(_) => term::print_bytes(&payload.data),
    }
}

async fn cancel(globals: &Globals, stop: Stop, no_compensate: bool) -> Result<(), Failure> {
    let verb = Verb::of_runs("cancel", "cancelled", "status=open");
    let Stop { targets, reason } = stop;
    bulk::each(globals, targets, verb, |client, run| {
        let request = v1::CancelRunRequest { run_id: run.run_id, reason: reason.clone(), no_compensate, ..Default::default() };
        async move { client.cancel_run(request).await.map(Some) }
    })
    .await
}

async fn terminate(globals: &Globals, stop: Stop) -> Result<(), Failure> {
    let verb = Verb::of_runs("terminate", "terminated", "status=open");
    let Stop { targets, reason } = stop;
    bulk::each(globals, targets, verb, |client, run| {
        let request = v1::TerminateRunRequest { run_id: run.run_id, reason: reason.clone(), ..Default::default() };
        async move { client.terminate_run(request).await.map(Some) }
    })
    .await
}

async fn purge(globals: &Globals, stop: Stop) -> Result<(), Failure> {
    let verb = Verb { names_uid: true, ..Verb::of_runs("purge", "purged", "status=ended") };
    let Stop { targets, reason } = stop;
    bulk::each(globals, targets, verb, |client, run| {
        let v1::Run { run_id, run_uid, .. } = run;
        let request = v1::PurgeRunRequest { run_id, run_uid, reason: reason.clone(), ..Default::default() };
        async move { client.purge_run(request).await.map(|_| None) }
    })
    .await
}
