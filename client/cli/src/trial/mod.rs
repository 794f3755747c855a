//! `quorus try`: executes a workflow on this machine, with a node and workers that exist only for this run.
//!
//! - `setup.rs` decides what is applied and started, and which workers that needs.
//! - `local.rs` starts and stops the node and the workers.
//! - `follow.rs` collects the events and log lines of the run and its children.
//! - `answers.rs` answers steps that wait for an approval or a signal.
//!
//! `quorus drill` uses these, too.

pub(crate) mod answers;
pub(crate) mod follow;
pub(crate) mod local;
pub(crate) mod setup;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use quorus_language::Severity;
use quorus_sdk::{Client, exit_code, v1};
use tokio::signal::unix::{SignalKind, signal};

use self::{
    answers::Answers,
    follow::{Follower, Seen},
    local::{Local, LocalArgs},
    setup::Setup,
};
use super::{
    base::{
        Failure, Globals,
        args::{key_value, labels},
        client,
        failure::INTERRUPTED,
        input::{self, InputArgs},
        names,
    },
    definitions::{apply, source},
    output::{
        term,
        text::{plural, span},
    },
    runs::{
        dry_run::{self, Report},
        files::of_run,
        watch::{self, Show},
    },
};
use crate::worker::containers;

/// Pause between two looks at the run.
const LOOK_EVERY: Duration = Duration::from_millis(100);

const EXAMPLES: &str = "\
Without --dry-run, the commands of the workflow are really executed, in the current folder. Your clusters and contexts are not used.
Ctrl-C cancels the run, which undoes its steps; a second Ctrl-C stops at once.

Examples:
  quorus try hello.yaml --input name=Ada
  QUORUS_SECRET_TOKEN=... quorus try release.yaml deploy.yaml --approve";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// Files or folders with the workflow and those that it starts, or - for stdin
    #[arg(required_unless_present = "file", value_name = "PATH")]
    paths: Vec<String>,
    /// The same as PATH, in the form of the other commands
    #[arg(long, short, hide = true, value_name = "PATH")]
    file: Vec<String>,
    /// The workflow to start [default: the one that no other one starts]
    #[arg(long, short, value_name = "NAME")]
    workflow: Option<String>,
    #[command(flatten)]
    input: InputArgs,
    /// Label of the run, as key=value; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    /// Execute only the steps that change nothing, and show what the others would do
    #[arg(long, conflicts_with_all = ["approve", "signal"])]
    dry_run: bool,
    /// Give every approval that the run asks for
    #[arg(long)]
    approve: bool,
    /// Send this signal when a step waits for it; may be repeated
    #[arg(long, value_name = "NAME[=JSON]")]
    signal: Vec<String>,
    /// Keep the files that the steps of the run have stored, each as DIR/STEP/NAME; the folder must be new or empty
    #[arg(long, value_name = "DIR")]
    files_to: Option<PathBuf>,
    #[command(flatten)]
    local: LocalArgs,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let paths = [args.paths.as_slice(), &args.file].concat();
    if args.input.reads_stdin() && paths.iter().any(|path| path == "-") {
        return Err(Failure::usage("the workflow and --input can't both be stdin"));
    }
    // After the run it would be too late: its files end with the node.
    if let Some(folder) = &args.files_to {
        let entries = std::fs::create_dir_all(folder).and_then(|()| std::fs::read_dir(folder));
        if entries.map_err(|error| Failure::usage(format!("--files-to {}: {error}", folder.display())))?.next().is_some() {
            return Err(Failure::usage(format!("--files-to {}: the folder is not empty", folder.display())));
        }
    }
    let input = args.input.read()?;
    let mut answers = Answers::new(args.approve, &args.signal)?;
    let checked = source::check(&source::read_all(&paths)?, Severity::Error, globals);
    checked.report()?;
    let setup = Setup::new(
        apply::in_order(checked.resources, globals)?,
        args.workflow.as_deref(),
        (args.dry_run, containers::engine(args.local.engine.clone()).is_ok()),
        globals,
    )?;
    for remark in setup.remarks.iter().chain(&setup.unserved) {
        term::remark(globals, remark);
    }
    let request = v1::StartRunRequest {
        workflow: setup.workflow.name.clone(),
        run_id: "try".to_owned(),
        input: input::payload(input.json(setup.definition())?),
        labels: labels(args.label.clone()),
        ..Default::default()
    };
    let mut local = Local::start(&args.local, &setup).await?;
    let globals = &Globals {
        endpoints: vec![local.endpoint.clone()],
        namespace: Some(setup.workflow.namespace.clone()),
        region: None,
        ..globals.clone()
    };
    term::remark(
        globals,
        &format!("trying {} on a temporary node at {}; in a browser: {}", request.workflow, local.endpoint, local.console),
    );
    let tried = async {
        let run = execute(&setup, request, args.dry_run, &mut answers, globals).await?;
        let report = if run.dry_run { Some(Report::read(&client::connect_to_wait(globals, None)?, &run).await?) } else { None };
        keep_files(&run, args.files_to.as_deref(), globals).await?;
        Ok::<_, Failure>((run, report))
    };
    let client = client::connect_to_wait(globals, None)?;
    let ended = tokio::select! {
        ended = tried => ended,
        failure = local.supervise(&args.local, &setup, &client) => Err(failure),
    };
    local.stop().await;
    for name in answers.unsent() {
        term::remark(globals, &format!("warning: the signal `{name}` was not sent, because no step waited for it"));
    }
    let concluded = match ended? {
        (run, Some(report)) => dry_run::conclude(globals, &run, &report, Show::Nothing),
        (run, None) => watch::conclude(globals, &run, Show::Nothing),
    };
    // The usual hint names a command for the cluster, which is gone.
    concluded.map_err(|failure| failure.hint(""))
}

/// Fetches the files of the run before the node removes them, or says how to.
async fn keep_files(run: &v1::Run, folder: Option<&Path>, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect_to_wait(globals, None)?;
    let files = of_run::list(&client, run).await?;
    match folder {
        Some(folder) => return of_run::fetch(&client, run, &files, None, folder, globals).await,
        None if files.is_empty() => {}
        None => term::remark(globals, &format!("the run has stored {}; `--files-to DIR` keeps files", plural(files.len(), "file"))),
    }
    Ok(())
}

/// Applies the definitions, starts the run, and shows it until it ends or the person gives up.
async fn execute(
    setup: &Setup,
    request: v1::StartRunRequest,
    is_dry_run: bool,
    answers: &mut Answers,
    globals: &Globals,
) -> Result<v1::Run, Failure> {
    let client = client::connect_to_wait(globals, None)?;
    for resource in &setup.resources {
        resource.apply(&client).await.map_err(|failure| failure.within(resource.source()))?;
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    let input = request.input.clone();
    let run = dry_run::start(&client, request, is_dry_run).await?.run.unwrap_or_default();
    names::check_input(&client, globals, &run, input.as_ref()).await;
    let timeout = globals.timeout.unwrap_or(Duration::MAX);
    let shown = async {
        let ended = tokio::time::timeout(timeout, show(&client, &run, answers, globals)).await;
        ended.unwrap_or_else(|_| {
            Err(Failure::new(
                exit_code::TIMED_OUT,
                format!("the run has not ended after {}; it was stopped, and steps may not have been undone", span(timeout)),
            ))
        })
    };
    tokio::pin!(shown);
    tokio::select! {
        ended = &mut shown => return ended,
        _ = interrupt.recv() => {}
    }
    term::remark(globals, "\ncancelling the run; another Ctrl-C stops at once");
    let cancelled = async {
        let request = v1::CancelRunRequest { run_id: run.run_id.clone(), reason: "Ctrl-C".to_owned(), ..Default::default() };
        match client.cancel_run(request).await {
            Err(error) if error.reason() != "RUN_ENDED" => Err(error.into()),
            _ => shown.await,
        }
    };
    tokio::select! {
        ended = cancelled => ended.and(Err(Failure::silent(INTERRUPTED))),
        _ = interrupt.recv() => Err(Failure::new(INTERRUPTED, "stopped before the run has ended; steps may not have been undone")),
    }
}

async fn show(client: &Client, run: &v1::Run, answers: &mut Answers, globals: &Globals) -> Result<v1::Run, Failure> {
    let mut follower = Follower::new(run);
    loop {
        for seen in follower.look(client).await? {
            match seen {
                Seen::Line(line) => term::remark(globals, &line),
                Seen::Waits { run_id, step } => answers.answer(client, globals, &run_id, &step).await?,
                Seen::NeedsAttention { run_id } => answers::explain(client, globals, &run_id).await?,
            }
        }
        if follower.has_ended() {
            return Ok(client.get_run(v1::GetRunRequest { run_id: run.run_id.clone(), ..Default::default() }).await?);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
