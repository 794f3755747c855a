//! One execution of the tool, from its configuration to the result.
//!
//! Invariant: however the execution ends, the tool stops the nodes that it started, and terminates
//! the waiting runs that it started on another cluster. A second Ctrl-C shortens this: the nodes
//! are killed, and an error message names the runs that may still wait.

use crate::steady;
use std::{
    io::{self, Write as _},
    path::Path,
};

use anyhow::{Context as _, bail};
use quorus_bench_options::{Configuration, Waiting, Work};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    clients::Clients,
    failover, growth,
    pace::Pace,
    phase::Phase,
    report::{self, Machine, Report, Waited},
    shapes,
    target::Target,
    waiting::{self, Parking},
    wake,
    worker::Working,
    workload::Workload,
};

/// The number of concurrent clients, if the options have none.
pub(crate) const CLIENTS: usize = 64;

/// The error after Ctrl-C or SIGTERM.
#[derive(Debug)]
pub(crate) struct Interrupted;

impl std::fmt::Display for Interrupted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("interrupted; there is no result")
    }
}

impl std::error::Error for Interrupted {}

/// The error for options that the tool can't carry out.
#[derive(Debug)]
pub(crate) struct Misuse(String);

impl std::fmt::Display for Misuse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Misuse {}

/// Executes the configured load, and prints the result.
pub(crate) async fn run(configuration: Configuration) -> anyhow::Result<()> {
    let configuration = repeated(configuration)?;
    if let Work::Failover(failover) = &configuration.options.work {
        failover::check(&configuration, failover).map_err(Misuse)?;
    }
    if let Work::Growth(growth) = &configuration.options.work {
        return tokio::select! {
            grown = growth::run(&configuration, growth) => report::print(&configuration, &grown?),
            // On Ctrl-C the nodes of the current cluster end when the other branch is dropped.
            () = ended() => Err(Interrupted.into()),
        };
    }
    if configuration.options.observed && configuration.options.cluster.is_none() {
        return Err(Misuse("--observed needs nodes that this tool starts: add --cluster 3".to_owned()).into());
    }
    if matches!(configuration.options.work, Work::Wake(_) | Work::Shapes(_)) && configuration.options.cluster.is_none() {
        return Err(Misuse("this load needs nodes that this tool starts: add --cluster 3".to_owned()).into());
    }
    if let Work::Shapes(chain) = configuration.options.work {
        return tokio::select! {
            compared = shapes::run(&configuration, chain) => report::print(&configuration, &compared?),
            () = ended() => Err(Interrupted.into()),
        };
    }
    let machine = Machine::this();
    let mut target = tokio::select! {
        target = Target::of(&configuration) => target?,
        () = ended() => return Err(Interrupted.into()),
    };
    if matches!(configuration.options.work, Work::Worker) {
        let served = serve(&configuration, &target).await;
        target.stop().await;
        return served;
    }
    if let Work::Steady(options) = &configuration.options.work {
        let held = tokio::select! {
            held = steady::run(&configuration, options, machine, &mut target) => held,
            () = ended() => Err(Interrupted.into()),
        };
        target.stop().await;
        return report::print(&configuration, &held?);
    }
    if let Work::Wake(options) = configuration.options.work {
        let woken = tokio::select! {
            woken = wake::run(&configuration, options, machine, &mut target) => woken,
            () = ended() => Err(Interrupted.into()),
        };
        target.stop().await;
        return report::print(&configuration, &woken?);
    }
    let mut parking = None;
    let result = tokio::select! {
        result = work(&configuration, machine, &mut target, &mut parking) => result,
        () = ended() => Err(Interrupted.into()),
    };
    let tidy = async {
        match parking.filter(|_| !target.is_own()) {
            Some(parking) => parking.terminate(&configuration).await.context("removing the runs that wait"),
            None => Ok(()),
        }
    };
    let tidied = tokio::select! {
        tidied = tidy => tidied,
        () = ended() => Err(anyhow::Error::new(Interrupted).context("runs of the workflow bench-waiting-* may still wait")),
    };
    tokio::select! {
        () = target.stop() => {}
        // On a second Ctrl-C the nodes are killed when `target` is dropped.
        () = ended() => {}
    }
    // If the cleanup failed, that error is reported in place of the result.
    let report = result?;
    tidied?;
    report::print(&configuration, &report)
}

/// Waits for Ctrl-C or SIGTERM.
async fn ended() {
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return };
    tokio::select! {
        // An error means that the tool can't handle Ctrl-C. The load ends at once then.
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

/// Replaces the configuration of `repeat` by the one in the named result. Returns any other
/// configuration as it is.
fn repeated(configuration: Configuration) -> anyhow::Result<Configuration> {
    #[derive(serde::Deserialize)]
    struct Result {
        configuration: Configuration,
    }
    let Work::Repeat { result } = &configuration.options.work else { return Ok(configuration) };
    let read = |path: &Path| {
        let text = quorus_secrets::read_text(path)?;
        anyhow::Ok(serde_json::from_str::<Result>(&text)?.configuration)
    };
    let mut earlier =
        read(result).with_context(|| format!("reading the configuration in {}, which is to be a result in JSON", result.display()))?;
    if matches!(earlier.options.work, Work::Repeat { .. }) {
        return Err(Misuse(format!("{} is no result", result.display())).into());
    }
    let existing = match &mut earlier.options.work {
        Work::Steady(steady) => steady.plot.take_if(|path| path.exists()),
        Work::Growth(growth) => growth.plots.take_if(|path| path.exists()),
        _ => None,
    };
    if let Some(path) = existing {
        writeln!(io::stderr(), "{} exists, so nothing is drawn; move it away to get new plots", path.display())
            .context("showing a remark")?;
    }
    Ok(Configuration { output: configuration.output, quiet: configuration.quiet, ..earlier })
}

async fn work<'a>(
    configuration: &'a Configuration,
    machine: Machine,
    target: &mut Target,
    parking: &mut Option<Parking>,
) -> anyhow::Result<Report<'a>> {
    let options = &configuration.options;
    let queue = options.queue.as_str();
    let client = Clients::new(target.endpoints(), &configuration.namespace, 1, None)?;
    let cluster = target.about(client.of(0)).await?;
    let phase = match options.work {
        Work::Chain(chain) => {
            Phase { name: "chain", workload: Workload::chain(chain.steps, queue), pace: Pace::of(chain.pace, CLIENTS), runs: chain.runs }
        }
        Work::Fanout(fanout) => {
            Phase { name: "fanout", workload: Workload::fanout(fanout, queue), pace: Pace::of(fanout.pace, 1), runs: fanout.runs }
        }
        Work::Mixed(mixed) => {
            Phase { name: "mixed", workload: Workload::mixed(mixed, queue), pace: Pace::of(mixed.pace, CLIENTS), runs: mixed.runs }
        }
        Work::Start(start) => Phase { name: "start", workload: Workload::start(), pace: Pace::of(start.pace, CLIENTS), runs: start.runs },
        Work::Waiting(waiting) => {
            let (measured, waited) = wait(configuration, waiting, target, parking).await?;
            let report = Report { configuration, machine, cluster, measured, gap_ms: None, events: Vec::new(), waited: Some(waited) };
            return Ok(report);
        }
        Work::Failover(failover) => {
            let failovers = failover::run(configuration, &failover, target).await?;
            let (measured, gap_ms, events) = (failovers.measured, failovers.gaps, failovers.events);
            return Ok(Report { configuration, machine, cluster, measured, gap_ms, events, waited: None });
        }
        // The caller has handled these subcommands already.
        Work::Growth(_) | Work::Steady(_) | Work::Wake(_) | Work::Shapes(_) | Work::Worker | Work::Repeat { .. } => {
            bail!("this subcommand makes no load")
        }
    };
    let measured = phase.measure(configuration, target).await?;
    Ok(Report { configuration, machine, cluster, measured, gap_ms: None, events: Vec::new(), waited: None })
}

/// Measures the load of `waiting`: first without, then with the waiting runs.
async fn wait(
    configuration: &Configuration,
    waiting: Waiting,
    target: &mut Target,
    parking: &mut Option<Parking>,
) -> anyhow::Result<(crate::phase::Measured, Waited)> {
    let queue = &configuration.options.queue;
    let empty = waiting::chain("empty", waiting, queue).measure(configuration, target).await.context("the load without waiting runs")?;
    // The caller gets `parking` before the first run waits, so that it can terminate the waiting
    // runs however this ends.
    let parking = parking.insert(Parking::prepare(configuration, target, waiting).await?);
    let parked = parking.park(configuration, target).await?;
    let on_top = waiting::chain("on top", waiting, queue).measure(configuration, target).await.context("the load on top")?;
    parking.must_wait().await?;
    let lists_ms = parking.lists().await?;
    let restart_seconds = target.restart().await?;
    let compared = waiting::compare(&empty, &parked, &on_top);
    Ok((on_top, Waited { empty, parked, compared, lists_ms, restart_seconds }))
}

/// Executes tasks for load tools in other processes, until a signal ends this process or the worker
/// fails. If this process started the nodes, it prints their addresses.
async fn serve(configuration: &Configuration, target: &Target) -> anyhow::Result<()> {
    let options = &configuration.options;
    let mut working = tokio::select! {
        working = Working::start(target.endpoints(), &options.queue, options.capacity, None) => working?,
        () = ended() => return Ok(()),
    };
    if target.is_own() {
        let mut out = io::stdout().lock();
        writeln!(out, "endpoints: {}", target.endpoints().join(",")).and_then(|()| out.flush()).context("telling where the nodes are")?;
    }
    tokio::select! {
        error = working.failed() => Err(error),
        () = ended() => working.stop().await,
    }
}
