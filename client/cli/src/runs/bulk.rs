//! Commands that act on many runs: either on runs that are named, or on all that match a filter.
//!
//! The runs are found first, and the action comes afterwards. So it affects exactly the runs that
//! the person has confirmed. Several runs are handled at the same time. An interrupted command can
//! be repeated: the filter then finds only the remaining runs.

use std::{
    collections::BTreeMap,
    future::Future,
    io::{self, BufRead, IsTerminal},
    sync::Arc,
};

use indicatif::{ProgressBar, ProgressStyle};
use quorus_sdk::{Client, Error, exit_code, v1};
use quorus_views::states::run_status;
use serde_json::json;
use tokio::task::JoinSet;

use super::{
    list, parent,
    select::{Pages, Select},
};
use crate::{
    base::{Failure, Globals, client, failure::INTERRUPTED},
    output::{escape, render, term, text::plural},
};

/// Maximum number of runs that one command acts on. For more runs, the filter must be narrower, or the command
/// is repeated.
const RUNS_MAX: usize = 100_000;
/// Number of failures that are printed with their runs.
const FAILURES_SHOWN: usize = 20;

/// Which runs to act on.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Targets {
    #[arg(help = "Ids of the runs, or @latest[:WORKFLOW]")]
    #[arg(value_name = "RUN")]
    pub(crate) ids: Vec<String>,
    #[command(flatten)]
    pub(crate) select: Select,
    /// Only show the runs that would be affected
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) pace: Pace,
}

/// How to act on many runs.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Pace {
    /// Don't ask before acting on the runs that a filter found
    #[arg(long, short)]
    yes: bool,
    /// How many runs to act on at a time
    #[arg(long, default_value_t = 16, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
}

/// An action on runs, with the words for its messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verb {
    /// The action as a verb, for example "cancel".
    pub(crate) name: &'static str,
    /// The action as a participle, for example "cancelled".
    pub(crate) done: &'static str,
    /// A condition that is added to the filter, so that it finds only runs that allow the action.
    /// An example is "status=open".
    pub(crate) only: &'static str,
    /// The object of the action, for example "run".
    pub(crate) noun: &'static str,
    /// True if the action lets a run go forward again. The parent of such a run may need a repair, too.
    pub(crate) repairs: bool,
    /// True if the request names the uid of the run. Otherwise it acts on the newest run with the id.
    pub(crate) names_uid: bool,
}

impl Verb {
    /// An action whose object is a run.
    pub(crate) fn of_runs(name: &'static str, done: &'static str, only: &'static str) -> Self {
        Self { name, done, only, noun: "run", repairs: false, names_uid: false }
    }
}

/// The results of an action on many runs.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) done: usize,
    pub(crate) skipped: usize,
    pub(crate) failed: BTreeMap<String, String>,
    pub(crate) left: usize,
}

/// Does an action on each run. `act` gets a client, and a run that has at least its id.
pub(crate) async fn each<F, Fut>(globals: &Globals, targets: Targets, verb: Verb, act: F) -> Result<(), Failure>
where
    F: Fn(Client, v1::Run) -> Fut,
    Fut: Future<Output = Result<Option<v1::Run>, Error>> + Send + 'static,
{
    let client = client::connect(globals)?;
    if !targets.select.is_empty() && !targets.ids.is_empty() {
        return Err(Failure::usage("name runs, or say which with flags, but not both"));
    }
    if targets.select.is_empty() {
        return named(globals, &client, &targets, verb, act).await;
    }
    let runs = found(&client, &targets, verb).await?;
    if runs.is_empty() {
        term::remark(globals, &format!("no runs to {} in namespace {}", verb.name, client.options().namespace));
    }
    if targets.dry_run {
        term::remark(globals, &format!("would {} {}", verb.name, plural(runs.len(), "run")));
        return term::print_as(globals, || json!({"runs": runs.iter().map(render::value).collect::<Vec<_>>()}), || list::rows(&runs));
    }
    if let Some(text) = parent::of_many(&runs).filter(|_| verb.repairs) {
        term::remark(globals, &text);
    }
    let runs = runs.into_iter().map(|run| (run.run_id.clone(), run)).collect();
    let act_on_same = |client: Client, run: v1::Run| {
        let (run_id, uid, acting) = (run.run_id.clone(), run.run_uid.clone(), act(client.clone(), run));
        async move {
            if !verb.names_uid {
                must_be_same(&client, run_id, &uid).await?;
            }
            acting.await
        }
    };
    all(globals, &client, &targets, verb, runs, act_on_same).await
}

/// Returns an error if a newer run has the id of the run with this uid.
pub(crate) async fn must_be_same(client: &Client, run_id: String, uid: &str) -> Result<(), Error> {
    let run = client.get_run(v1::GetRunRequest { run_id: run_id.clone(), ..Default::default() }).await?;
    if run.run_uid == uid { Ok(()) } else { Err(Error::RunReplaced { run_id }) }
}

/// Asks for a confirmation, and then does an action on everything that was found. Each found object
/// comes with its name for messages.
pub(crate) async fn all<T, F, Fut>(
    globals: &Globals,
    client: &Client,
    targets: &Targets,
    verb: Verb,
    found: Vec<(String, T)>,
    act: F,
) -> Result<(), Failure>
where
    F: Fn(Client, T) -> Fut,
    Fut: Future<Output = Result<Option<v1::Run>, Error>> + Send + 'static,
{
    if !found.is_empty() && !targets.pace.yes {
        confirm(verb, found.len())?;
    }
    let summary = carry_out(globals, client, targets, found, act, drop).await;
    let Summary { done, skipped, failed, left } = &summary;
    let value = || json!({"done": done, "skipped": skipped, "failed": failed, "left": left});
    term::print_as(globals, value, || summary.text(verb, "failed"))?;
    summary.result()
}

/// Does an action on the runs that were named, and prints the result of each. Stops at the first
/// failure.
async fn named<F, Fut>(globals: &Globals, client: &Client, targets: &Targets, verb: Verb, act: F) -> Result<(), Failure>
where
    F: Fn(Client, v1::Run) -> Fut,
    Fut: Future<Output = Result<Option<v1::Run>, Error>> + Send + 'static,
{
    if targets.ids.is_empty() {
        let hint = format!("for example `quorus runs {} --workflow NAME --status open --dry-run`", verb.name);
        return Err(Failure::usage("which runs? Name them, or say which with flags such as --workflow and --status").hint(hint));
    }
    for id in &targets.ids {
        if targets.dry_run {
            let run = client.get_run(v1::GetRunRequest { run_id: id.clone(), ..Default::default() }).await?;
            term::print_as(globals, || render::value(&run), || format!("would {} run {id}\n", verb.name))?;
            continue;
        }
        let after = act(client.clone(), v1::Run { run_id: id.clone(), ..Default::default() }).await?;
        let line = || if globals.quiet { String::new() } else { result_line(id, after.as_ref(), verb) };
        term::print_as(globals, || after.as_ref().map_or_else(|| json!({"run_id": id}), render::value), line)?;
        if let Some(run) = after.as_ref().filter(|_| verb.repairs) {
            parent::tell(client, globals, run).await;
            super::migrate::tell_of_newer_version(client, globals, run).await;
        }
    }
    Ok(())
}

fn result_line(id: &str, after: Option<&v1::Run>, verb: Verb) -> String {
    match after {
        Some(run) => status_line(run),
        None => format!("run {id} is {}\n", verb.done),
    }
}

/// One line with the status of a run.
pub(crate) fn status_line(run: &v1::Run) -> String {
    let paused = match &run.budget {
        _ if run.paused => ", paused",
        Some(budget) if budget.exceeded => ", out of budget",
        _ => "",
    };
    let verb = if run.status() == v1::RunStatus::NeedsAttention { "" } else { "is " };
    format!("run {} {verb}{}{paused}\n", run.run_id, run_status(run.status()))
}

/// Finds the runs that match the filter and allow the action.
pub(crate) async fn found(client: &Client, targets: &Targets, verb: Verb) -> Result<Vec<v1::Run>, Failure> {
    let filter = format!("{} {}", targets.select.text(), verb.only);
    // An older list may miss runs that have just started.
    if let Ok(runs) = list(client, filter.clone(), Some(prost_types::Duration::default())).await {
        return Ok(runs);
    }
    // If a shard has no leader, the runs of the other shards can still be found.
    list(client, filter, None).await
}

async fn list(client: &Client, filter: String, max_staleness: Option<prost_types::Duration>) -> Result<Vec<v1::Run>, Failure> {
    let mut pages = Pages::new(filter, RUNS_MAX).max_staleness(max_staleness);
    let mut runs = Vec::new();
    while let Some(page) = pages.next(client).await? {
        runs.extend(page);
    }
    if pages.more() {
        return Err(Failure::usage(format!("more than {RUNS_MAX} runs are found; narrow the filter, for example with --until")));
    }
    Ok(runs)
}

fn confirm(verb: Verb, count: usize) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!("this would {} {}; say --yes, or --dry-run to see which", verb.name, plural(count, verb.noun))));
    }
    term::note(&format!("{} {}? [y/N] ", verb.name, plural(count, verb.noun)));
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") { Ok(()) } else { Err(Failure::error("nothing was done")) }
}

/// Does an action on all found objects, several at the same time, and passes each answer to `take`.
/// After Ctrl-C it starts no further actions, and waits for those that have started.
pub(crate) async fn carry_out<T, R, F, Fut>(
    globals: &Globals,
    client: &Client,
    targets: &Targets,
    found: Vec<(String, T)>,
    act: F,
    mut take: impl FnMut(R),
) -> Summary
where
    F: Fn(Client, T) -> Fut,
    Fut: Future<Output = Result<R, Error>> + Send + 'static,
    R: Send + 'static,
{
    let bar = if globals.quiet { ProgressBar::hidden() } else { ProgressBar::new(found.len() as u64) };
    if let Ok(style) = ProgressStyle::with_template("[{bar:40}] {pos}/{len}, {eta} left {msg}") {
        bar.set_style(style.progress_chars("=> "));
    }
    let interrupted = Arc::new(tokio::sync::Notify::new());
    let listener = tokio::spawn({
        let interrupted = interrupted.clone();
        async move {
            if tokio::signal::ctrl_c().await.is_ok() {
                interrupted.notify_one();
            }
        }
    });
    let mut summary = Summary::default();
    let mut rest = found.into_iter();
    let mut under_way = JoinSet::new();
    let mut stopping = false;
    loop {
        while !stopping && under_way.len() < usize::from(targets.pace.concurrency) {
            let Some((id, one)) = rest.next() else { break };
            let acting = act(client.clone(), one);
            under_way.spawn(async move { (id, acting.await) });
        }
        tokio::select! {
            ended = under_way.join_next() => match ended {
                None => break,
                Some(ended) => {
                    summary.add(ended, &mut take);
                    bar.inc(1);
                    if !summary.failed.is_empty() {
                        bar.set_message(format!("({} failed)", summary.failed.len()));
                    }
                }
            },
            () = interrupted.notified(), if !stopping => stopping = true,
        }
    }
    listener.abort();
    bar.finish_and_clear();
    summary.left = rest.len();
    summary
}

impl Summary {
    fn add<R>(&mut self, ended: Result<(String, Result<R, Error>), tokio::task::JoinError>, take: &mut impl FnMut(R)) {
        match ended {
            Ok((_, Ok(answer))) => {
                self.done += 1;
                take(answer);
            }
            // The run has ended or was deleted since it was found. The action is no longer possible
            // or necessary.
            Ok((_, Err(error))) if matches!(error.reason(), "RUN_ENDED" | "RUN_NOT_FOUND") => self.skipped += 1,
            Ok((_, Err(Error::RunReplaced { .. }))) => self.skipped += 1,
            Ok((id, Err(error))) => drop(self.failed.insert(id, error.to_string())),
            Err(error) => drop(self.failed.insert("?".to_owned(), error.to_string())),
        }
    }

    /// The results as text. `failed` is the word for actions that failed.
    pub(crate) fn text(&self, verb: Verb, failed: &str) -> String {
        let mut text = format!("{} {}", plural(self.done, verb.noun), verb.done);
        for (count, what) in [(self.skipped, "had ended already"), (self.failed.len(), failed), (self.left, "left")] {
            if count > 0 {
                text.push_str(&format!(", {count} {what}"));
            }
        }
        text.push('\n');
        for (id, why) in self.failed.iter().take(FAILURES_SHOWN) {
            text.push_str(&format!("  {id}: {}\n", escape::continued(why, "    | ")));
        }
        if self.failed.len() > FAILURES_SHOWN {
            text.push_str(&format!("  and {} more\n", self.failed.len() - FAILURES_SHOWN));
        }
        text
    }

    /// The result of the command: an error if an action failed or was not started.
    pub(crate) fn result(&self) -> Result<(), Failure> {
        if self.left > 0 {
            return Err(Failure::new(INTERRUPTED, "interrupted; run the same command again to continue"));
        }
        if self.failed.is_empty() { Ok(()) } else { Err(Failure::silent(exit_code::ERROR)) }
    }
}
