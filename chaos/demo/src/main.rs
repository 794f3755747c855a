//! `make demo`: three nodes, two workers, one `kill -9`, a fourth node that replaces the killed one,
//! and the proof that nothing was lost, orphaned or executed twice.
//!
//! The last line of the output is the verdict, and the exit code is 0 only if the verdict is clean.
//! With `--open`, a clean verdict is followed by the [`showcase`].
//! The demo stops its processes and deletes its folder, also after Ctrl-C.
//!
//! It is a program and no script, because its verdict must need nothing but the Rust toolchain.

mod replacement;
mod show;
mod showcase;
mod story;

use std::{fs, path::Path, pin::pin, process::ExitCode, time::Duration};

use anyhow::Context as _;
use clap::Parser;
use quorus_chaos_base::{audit::Audit, cluster::Cluster, probe::Report, workers::Workers};
use tokio::signal::unix::{SignalKind, signal};

/// Time limit of the demo up to its verdict, which takes about thirty seconds.
const PATIENCE: Duration = Duration::from_secs(110);
/// How many lines of each log are shown after an error.
const LOG_TAIL_LINES: usize = 25;
/// The exit code that a shell reports for an interrupted program.
const INTERRUPTED: u8 = 130;

/// The command line of the demo.
#[derive(Clone, Debug, Parser)]
#[command(name = "quorus-demo", about = "Kills the leader of a running workflow's shard and proves that nothing happened to the work")]
struct Options {
    /// Number of small runs besides the big one.
    #[arg(long, default_value_t = 20)]
    small_runs: u32,
    /// After the proof, fills the cluster with runs to look at, and keeps it open until Ctrl-C.
    #[arg(long)]
    open: bool,
    /// Keeps the folder with data, logs and ledgers.
    #[arg(long)]
    keep: bool,
    /// Flags for each node, as `quorusd serve` takes them.
    #[arg(last = true)]
    flags: Vec<String>,
}

/// The processes that must be stopped at the end.
#[derive(Debug, Default)]
struct Stage {
    cluster: Option<Cluster>,
    workers: Option<Workers>,
}

/// The measurements of a completed demo.
#[derive(Debug)]
struct Outcome {
    audit: Audit,
    probe: Report,
}

/// How the demo has ended.
#[derive(Debug)]
enum Ending {
    /// It has a verdict, which is still to be printed.
    Measured(Box<Outcome>),
    /// It was stopped before its verdict.
    Interrupted,
    /// It was stopped after a clean verdict, while its cluster was open.
    Closed,
    Failed(anyhow::Error),
}

/// Runs the demo and returns its exit code.
fn main() -> ExitCode {
    let options = &Options::parse();
    // A single thread, since child processes are killed when the thread that started them ends. The
    // main thread lives as long as the process.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.context("starting the runtime").and_then(|runtime| runtime.block_on(tell(options))) {
        Ok(code) => code,
        Err(error) => {
            show::problem(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn tell(options: &Options) -> anyhow::Result<ExitCode> {
    let mut stop = pin!(stop_signal()?);
    let folder = tempfile::Builder::new().prefix("quorus-demo-").tempdir().context("making a folder")?;
    let mut stage = Stage::default();
    let mut ending = tokio::select! {
        result = tokio::time::timeout(PATIENCE, story::tell(&mut stage, folder.path(), options)) => match result {
            Ok(Ok(outcome)) => Ending::Measured(Box::new(outcome)),
            Ok(Err(error)) => Ending::Failed(error),
            Err(_) => Ending::Failed(anyhow::anyhow!("not at its end after {} s", PATIENCE.as_secs())),
        },
        () = &mut stop => Ending::Interrupted,
    };
    if options.open
        && let Ending::Measured(outcome) = &ending
        && outcome.audit.is_clean()
    {
        show::verdict(outcome);
        ending = tokio::select! {
            result = showcase::keep_open(&mut stage, folder.path()) => result.map_or_else(Ending::Failed, |never| match never {}),
            () = &mut stop => {
                show::note("stopping the nodes and workers");
                Ending::Closed
            }
        };
    }
    if let Ending::Failed(_) = &ending {
        // The logs are shown now, because the messages of the shutdown would hide the cause.
        show_logs(folder.path());
    }
    stage.clear().await;
    let code = match ending {
        Ending::Interrupted => {
            show::problem("interrupted");
            ExitCode::from(INTERRUPTED)
        }
        Ending::Measured(outcome) => {
            if !options.open {
                show::note("to keep the cluster open, with runs to look at in a browser: make demo OPEN=1");
            }
            if show::verdict(&outcome) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Ending::Closed => ExitCode::SUCCESS,
        Ending::Failed(error) => {
            show::problem(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    };
    if options.keep {
        show::note(&format!("kept {}", folder.keep().display()));
    }
    Ok(code)
}

/// Completes at Ctrl-C, at SIGTERM, and when the terminal is closed.
fn stop_signal() -> anyhow::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

impl Stage {
    async fn clear(&mut self) {
        if let Some(mut workers) = self.workers.take() {
            workers.stop().await;
        }
        if let Some(mut cluster) = self.cluster.take() {
            cluster.stop().await;
        }
    }
}

/// Shows the last lines of all logs, since the folder will be deleted.
fn show_logs(folder: &Path) {
    let Ok(files) = fs::read_dir(folder) else { return };
    let mut logs: Vec<_> =
        files.flatten().map(|file| file.path()).filter(|path| path.extension().is_some_and(|end| end == "log")).collect();
    logs.sort();
    for log in logs {
        let text = fs::read_to_string(&log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(LOG_TAIL_LINES)..).unwrap_or_default();
        show::log(&log, tail);
    }
}
