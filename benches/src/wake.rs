//! `wake`: lets many runs continue at the same time, and measures what that costs and what others notice.

use std::{
    io,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, ensure};
use quorus_bench_options::{Configuration, Wake, WokenBy};
use quorus_proto::v1::StartRunRequest;
use serde::Serialize;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    clients::Clients,
    latency::{Latencies, Summary},
    nodes,
    pace::Pace,
    phase::{self, Ready},
    report::{self, MEBIBYTE, Machine, Table, row},
    target::{ClusterFacts, Target},
    worker::Working,
    workload::{Applied, Workload},
};

/// How many runs are started at a time.
const STARTED_AT_ONCE: usize = 256;
/// By default, the runs are due after this many seconds, and one more for each [`STARTS_PER_SECOND`] runs.
const DUE_AFTER_MIN: u64 = 5;
const STARTS_PER_SECOND: u64 = 2_500;
/// For how long a probe of the other namespace waits.
const PROBE_WAITS: Duration = Duration::from_secs(1);
/// Pause between two probes.
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// Pause between two readings of the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The result of `wake`. The help of the command explains the figures.
#[derive(Debug, Serialize)]
pub(crate) struct Woken<'a> {
    configuration: &'a Configuration,
    machine: Machine,
    cluster: ClusterFacts,
    runs: usize,
    /// For how long the runs were started.
    starts_seconds: f64,
    #[serde(flatten)]
    cost: Cost,
    start_ms: Option<Summary>,
    timer_late_ms: Option<Summary>,
}

/// The figures from the moment when the runs wake until all have ended.
#[derive(Debug, Serialize)]
struct Cost {
    seconds: f64,
    cpu_ms_per_run: Option<f64>,
    peak_rss_bytes: Option<u64>,
}

/// Starts the runs, wakes them, and waits until all have succeeded.
pub(crate) async fn run<'a>(
    configuration: &'a Configuration,
    wake: Wake,
    machine: Machine,
    target: &mut Target,
) -> anyhow::Result<Woken<'a>> {
    let (Wake { runs, by, due_after }, options) = (wake, &configuration.options);
    let starts = Probe::new(target, &configuration.namespace, Duration::ZERO).await?;
    let timers = Probe::new(target, &format!("{}-other", configuration.namespace), PROBE_WAITS).await?;
    let cluster = target.about(starts.clients.of(0)).await?;

    let due_after = due_after.map_or(DUE_AFTER_MIN + runs as u64 / STARTS_PER_SECOND, u64::from);
    let (began, due) = (Instant::now(), SystemTime::now() + Duration::from_secs(due_after));
    let workload = if by == WokenBy::Timer { Workload::due_at(due) } else { Workload::backlog(&options.queue) };
    let mut ready = Ready::prepare(configuration, target, workload, 0, STARTED_AT_ONCE).await?;
    let bar = phase::progress(configuration, "starting", runs);
    let outcome = ready.drive(Pace::Closed(STARTED_AT_ONCE), 0..runs, &bar).await.context("starting the runs")?;
    bar.finish_and_clear();
    ensure!(outcome.refused.is_empty(), "the cluster did not accept all runs: {:?}", outcome.refusals());
    let starts_seconds = began.elapsed().as_secs_f64();
    if by == WokenBy::Timer {
        let left = due.duration_since(SystemTime::now() + PROBE_WAITS);
        sleep(left.ok().with_context(|| format!("the starts took {starts_seconds:.0} s, too long for their due time: raise --due-after"))?)
            .await;
    }

    let ended = CancellationToken::new();
    let woken = async {
        // The first timer of the other namespace is due just after those of the runs.
        sleep(PROBE_WAITS).await;
        let working = match by {
            WokenBy::Worker if !options.no_worker => {
                Some(Working::start(target.endpoints(), &options.queue, options.capacity, None).await?)
            }
            _ => None,
        };
        let cost = until_succeeded(configuration, target, runs).await?;
        ended.cancel();
        if let Some(working) = working {
            working.stop().await?;
        }
        Ok(cost)
    };
    let measured = tokio::try_join!(woken, starts.until(&ended), timers.until(&ended));
    // If a node has died, that is a better error than a failed call.
    target.must_live()?;
    let (cost, start_ms, timer_late_ms) = measured?;
    Ok(Woken { configuration, machine, cluster, runs, starts_seconds, cost, start_ms, timer_late_ms })
}

async fn until_succeeded(configuration: &Configuration, target: &Target, runs: usize) -> anyhow::Result<Cost> {
    let (sources, patience) = (target.sources(), configuration.options.patience);
    let cpu = |nodes: &[nodes::Node]| nodes.iter().map(|node| node.cpu_seconds).sum::<Option<f64>>();
    let (began, cpu_before) = (Instant::now(), cpu(&nodes::look(&sources).await?));
    let (bar, mut peak_rss_bytes, mut last) = (phase::progress(configuration, "waking", runs), None, (0, began));
    loop {
        sleep(LOOK_EVERY).await;
        let (succeeded, nodes) = (nodes::succeeded_runs(&sources).await?, nodes::look(&sources).await?);
        peak_rss_bytes = nodes.iter().map(|node| node.rss_bytes).fold(peak_rss_bytes, Option::max);
        bar.set_position(succeeded);
        if succeeded >= runs as u64 {
            bar.finish_and_clear();
            let cpu_ms_per_run = cpu(&nodes).zip(cpu_before).map(|(now, before)| (now - before) * 1e3 / runs as f64);
            return Ok(Cost { seconds: began.elapsed().as_secs_f64(), cpu_ms_per_run, peak_rss_bytes });
        }
        if succeeded > last.0 {
            last = (succeeded, Instant::now());
        }
        ensure!(last.1.elapsed().as_secs() < patience, "{succeeded} of {runs} runs have succeeded, and none for {patience} s (--patience)");
    }
}

/// Executes runs one after another, and measures how much longer they take than they wait.
struct Probe {
    clients: Clients,
    workflow: Applied,
    waits: Duration,
}

impl Probe {
    async fn new(target: &Target, namespace: &str, waits: Duration) -> anyhow::Result<Self> {
        let clients = Clients::new(target.endpoints(), namespace, 1, None)?;
        let mut applied = Workload::probe(waits.as_secs().cast_signed()).apply(clients.of(0), namespace).await?;
        Ok(Self { clients, workflow: applied.pop().context("there is no workflow")?, waits })
    }

    async fn until(&self, ended: &CancellationToken) -> anyhow::Result<Option<Summary>> {
        let mut latencies = Latencies::new()?;
        while !ended.is_cancelled() {
            let (workflow, min_revision, began) = (self.workflow.name.clone(), self.workflow.revision, Instant::now());
            let request = StartRunRequest { workflow, min_revision, summary_only: true, ..Default::default() };
            self.clients.of(0).start_and_wait(request).await.with_context(|| format!("a run of {}", self.workflow.name))?;
            latencies.record(began.elapsed().saturating_sub(self.waits));
            sleep(PROBE_EVERY).await;
        }
        Ok(latencies.summary())
    }
}

impl Table for Woken<'_> {
    fn table(&self, out: &mut Vec<u8>) -> io::Result<()> {
        report::remark(&self.machine, out)?;
        let (runs, Cost { seconds, cpu_ms_per_run, peak_rss_bytes }) = (self.runs, &self.cost);
        row(out, "started", format_args!("{runs} runs in {:.1} s", self.starts_seconds))?;
        row(out, "woken and ended", format_args!("in {seconds:.1} s, {:.0} a second", runs as f64 / seconds))?;
        let rows = [
            ("CPU of all nodes", cpu_ms_per_run.map(|ms| format!("{ms:.3} ms a run"))),
            ("peak memory of a node", peak_rss_bytes.map(|bytes| format!("{:.0} MiB", bytes as f64 / MEBIBYTE))),
            ("a new start", self.start_ms.map(report::summary)),
            ("another timer is late", self.timer_late_ms.map(report::summary)),
        ];
        rows.into_iter().try_for_each(|(name, text)| text.map_or(Ok(()), |text| row(out, name, text)))
    }
}
