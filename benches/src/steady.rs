//! `steady`: holds one load until the cluster removes as many runs as it starts, and measures it period by period.
//!
//! Lone runs come first, and runs at a third of the steady rate last. Their latencies show what the work in the background
//! costs a run.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use indicatif::ProgressBar;
use parking_lot::Mutex;
use quorus_bench_options::{Configuration, Steady};
use quorus_proto::v1::CountRunsRequest;
use serde::Serialize;
use tokio::{task::JoinSet, time::Instant};

use crate::{
    growth::Spread,
    latency::{Latencies, Summary},
    load::Load,
    nodes,
    pace::{Pace, Refused, Turn},
    phase::Ready,
    plot::{Line, Panel, Plot},
    report::{self, MEBIBYTE, Machine, Table, row},
    target::{ClusterFacts, Target},
    workload::Workload,
};

/// The number of lone runs that are measured. As many come before them, to warm up.
const LONE_RUNS: usize = 30;
/// How often memory and disk are read in a period. Both rise and fall with the merges of the database.
const READINGS: u32 = 12;
/// The stored runs have stopped growing if a period adds less than this part of the runs that it has started.
const GROWTH_MAX: f64 = 0.2;
/// If the number of stored runs still grows, the load lasts up to this multiple of `--periods`.
const EXTENSION_MAX: usize = 3;

/// The result of `steady`.
#[derive(Debug, Serialize)]
pub(crate) struct Held<'a> {
    configuration: &'a Configuration,
    machine: Machine,
    cluster: ClusterFacts,
    /// False if the stored runs were still growing at the end.
    is_steady: bool,
    /// Over the second half of the periods.
    steps_per_second: f64,
    /// That rate, divided by the rate of the first period.
    against_first_period: f64,
    lone_run_latency_ms: Option<Summary>,
    /// In an open loop with a third of the steady rate.
    run_latency_at_a_third_ms: Option<Summary>,
    /// How many starts the cluster did not accept, by reason.
    refused: BTreeMap<String, u64>,
    periods: Vec<Period>,
}

/// The figures of one period.
#[derive(Debug, Serialize)]
struct Period {
    /// From the beginning of the load to the end of the period.
    seconds: usize,
    runs: u64,
    steps_per_second: f64,
    run_latency_ms: Option<Summary>,
    /// The runs of the load that the cluster has at the end of the period.
    stored_runs: u64,
    /// Of the node with the most.
    rss_bytes: Option<Spread>,
    /// Of the node with the most. Only known of nodes that this tool started.
    disk_bytes: Option<Spread>,
}

/// What the clients of the load share.
struct Clients {
    load: Arc<Load>,
    next: AtomicUsize,
    must_stop: AtomicBool,
    /// Of the runs that have ended in this period.
    latencies: Mutex<Latencies>,
    refused: Mutex<BTreeMap<String, u64>>,
}

impl Clients {
    async fn start_runs(self: Arc<Self>, client: usize) -> anyhow::Result<()> {
        while !self.must_stop.load(Ordering::Relaxed) {
            let began = Instant::now();
            match self.load.run(Turn { client, number: self.next.fetch_add(1, Ordering::Relaxed) }).await {
                Ok(()) => self.latencies.lock().record(began.elapsed()),
                Err(error) => {
                    let Some(Refused(reason)) = error.downcast_ref() else { return Err(error) };
                    *self.refused.lock().entry(reason.clone()).or_default() += 1;
                }
            }
        }
        Ok(())
    }
}

/// Executes the whole measurement, and draws it if the options name a file.
pub(crate) async fn run<'a>(
    configuration: &'a Configuration,
    options: &Steady,
    machine: Machine,
    target: &mut Target,
) -> anyhow::Result<Held<'a>> {
    if let Some(path) = &options.plot {
        // If the file can't be written, this fails now and not after the measurement.
        let is_new = fs::symlink_metadata(path).is_err();
        fs::File::options().append(true).create(true).open(path).with_context(|| format!("writing {}", path.display()))?;
        if is_new {
            fs::remove_file(path).with_context(|| format!("removing {}", path.display()))?;
        }
    }
    let workload = Workload::relay(options.steps, (options.shape, options.payload), &configuration.options.queue);
    let mut ready = Ready::prepare(configuration, target, workload.kept_for(options.retention), 0, options.concurrency).await?;
    let (cluster, no_bar) = (target.about(ready.load.clients.of(0)).await?, ProgressBar::hidden());
    ready.drive(Pace::Closed(1), 0..LONE_RUNS, &no_bar).await.context("warming up")?;
    let lone = ready.drive(Pace::Closed(1), LONE_RUNS..2 * LONE_RUNS, &no_bar).await.context("the lone runs")?;

    let (load, next, latencies) = (ready.load.clone(), AtomicUsize::new(2 * LONE_RUNS), Mutex::new(Latencies::new()?));
    let clients = Arc::new(Clients { load, next, must_stop: AtomicBool::new(false), latencies, refused: Mutex::default() });
    let periods = tokio::select! {
        periods = hold(configuration, options, target, &clients) => periods,
        error = ready.worker_failed() => Err(error),
    };
    // If a node has died, that is a better error than the failed run.
    target.must_live()?;
    let periods = periods?;

    let later = &periods[periods.len() / 2..];
    let steps_per_second = later.iter().map(|period| period.steps_per_second).sum::<f64>() / later.len() as f64;
    let mut refused = std::mem::take(&mut *clients.refused.lock());
    anyhow::ensure!(steps_per_second > 0.0, "no run ended in the second half of the load; refused starts: {refused:?}");
    let (rate, first) = (steps_per_second / options.steps as f64 / 3.0, clients.next.load(Ordering::Relaxed));
    let numbers = first..first + (rate * options.period as f64).ceil() as usize;
    let third = ready.drive(Pace::Open(rate), numbers, &no_bar).await.context("the runs at a third of the rate")?;
    third.refusals().into_iter().for_each(|(reason, count)| *refused.entry(reason).or_default() += count);
    ready.stop().await?;

    if let Some(path) = &options.plot {
        fs::write(path, plot(options, &periods).svg()).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(Held {
        configuration,
        machine,
        cluster,
        is_steady: is_steady(&periods),
        steps_per_second,
        against_first_period: steps_per_second / periods[0].steps_per_second,
        lone_run_latency_ms: lone.latencies.summary(),
        run_latency_at_a_third_ms: third.latencies.summary(),
        refused,
        periods,
    })
}

/// Executes the load, and waits for the end of its last runs.
async fn hold(configuration: &Configuration, options: &Steady, target: &Target, clients: &Arc<Clients>) -> anyhow::Result<Vec<Period>> {
    let mut loops: JoinSet<_> = (0..options.concurrency).map(|client| clients.clone().start_runs(client)).collect();
    let all_ended = async {
        while let Some(ended) = loops.join_next().await {
            ended.context("a client panicked")??;
        }
        Ok(())
    };
    let periods = async {
        let (mut periods, mut began) = (Vec::new(), Instant::now());
        while periods.len() < options.periods || (periods.len() < EXTENSION_MAX * options.periods && !is_steady(&periods)) {
            let period = measure(options, target, clients, &mut began, periods.len() + 1).await?;
            if !configuration.quiet {
                let Period { seconds, steps_per_second, stored_runs, .. } = period;
                writeln!(io::stderr(), "{seconds} s: {steps_per_second:.0} steps/s, {stored_runs} stored runs")
                    .context("showing progress")?;
            }
            periods.push(period);
        }
        clients.must_stop.store(true, Ordering::Relaxed);
        anyhow::Ok(periods)
    };
    tokio::try_join!(periods, all_ended).map(|(periods, ())| periods)
}

/// Measures the period with this number, from 1. `began` becomes the beginning of the next one.
async fn measure(options: &Steady, target: &Target, clients: &Clients, began: &mut Instant, number: usize) -> anyhow::Result<Period> {
    let (mut memory, mut disk) = (Vec::new(), Vec::new());
    for reading in 1..=READINGS {
        tokio::time::sleep_until(*began + Duration::from_secs(options.period as u64) * reading / READINGS).await;
        memory.push(nodes::look(&target.sources()).await?.iter().map(|node| node.rss_bytes).max().flatten());
        disk.push(target.folders().iter().map(|folder| bytes_in(folder)).max());
    }
    let run_latency_ms = std::mem::replace(&mut *clients.latencies.lock(), Latencies::new()?).summary();
    let seconds = std::mem::replace(began, Instant::now()).elapsed().as_secs_f64();
    let runs = run_latency_ms.map_or(0, |latencies| latencies.count);
    let workflow = clients.load.workflows.first().context("there is no workflow")?;
    let request = CountRunsRequest { filter: format!("workflow={}", workflow.name), max: u64::MAX, ..Default::default() };
    let spread = |readings: Vec<Option<u64>>| Spread::of(readings.into_iter().map(|bytes| Some(bytes? as f64)));
    Ok(Period {
        seconds: number * options.period,
        runs,
        steps_per_second: runs as f64 * options.steps as f64 / seconds,
        run_latency_ms,
        stored_runs: clients.load.clients.of(0).count_runs(request).await.context("counting the stored runs")?.count,
        rss_bytes: spread(memory),
        disk_bytes: spread(disk),
    })
}

/// The size of all files below a folder. The node deletes files meanwhile; these count for nothing.
fn bytes_in(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.metadata().ok().map(|file| if file.is_dir() { bytes_in(&entry.path()) } else { file.len() })).sum()
}

fn is_steady(periods: &[Period]) -> bool {
    let [.., before, last] = periods else { return false };
    (last.stored_runs.saturating_sub(before.stored_runs) as f64) < GROWTH_MAX * last.runs as f64
}

fn plot(options: &Steady, periods: &[Period]) -> Plot {
    let line = |name, figure: &dyn Fn(&Period) -> Option<Spread>| Line { name, points: periods.iter().map(figure).collect() };
    let single = |name, figure: &dyn Fn(&Period) -> Option<f64>| line(name, &|period| Spread::of([figure(period)].into_iter()));
    let latencies =
        vec![single("p50", &|period| Some(period.run_latency_ms?.p50)), single("p99", &|period| Some(period.run_latency_ms?.p99))];
    let mut panels = vec![
        Panel { title: "steps a second", lines: vec![single("", &|period| Some(period.steps_per_second))] },
        Panel { title: "latency of a run, ms", lines: latencies },
        Panel { title: "resident memory of a node, MiB", lines: vec![line("", &|period| Some(period.rss_bytes?.over(MEBIBYTE)))] },
        Panel { title: "disk of a node, MiB", lines: vec![line("", &|period| Some(period.disk_bytes?.over(MEBIBYTE)))] },
        Panel { title: "stored runs", lines: vec![single("", &|period| Some(period.stored_runs as f64))] },
    ];
    // Memory and disk are unknown for nodes that this tool did not start.
    panels.retain(|panel| panel.lines.iter().flat_map(|line| &line.points).any(Option::is_some));
    let Steady { concurrency, steps, payload, retention, .. } = options;
    Plot {
        title: "A steady load",
        note: format!("clients: {concurrency}, steps of a run: {steps}, bytes of a step: {payload}, retention: {retention} s"),
        axis: "seconds",
        places: periods.iter().map(|period| period.seconds).collect(),
        panels,
    }
}

impl Table for Held<'_> {
    fn table(&self, out: &mut Vec<u8>) -> io::Result<()> {
        report::remark(&self.machine, out)?;
        let cell = |figure: Option<f64>| figure.map_or("-".to_owned(), |figure| format!("{figure:.0}"));
        let mebibytes = |bytes: Option<Spread>| cell(bytes.map(|bytes| bytes.median / MEBIBYTE));
        let mut line = |cells: [String; 7]| writeln!(out, "{}", cells.map(|cell| format!("{cell:>12}")).concat());
        line(["seconds", "steps/s", "p50 ms", "p99 ms", "stored runs", "memory MiB", "disk MiB"].map(str::to_owned))?;
        for Period { seconds, steps_per_second, run_latency_ms: latency, stored_runs, rss_bytes, disk_bytes, .. } in &self.periods {
            let (rate, p50, p99) = (cell(Some(*steps_per_second)), cell(latency.map(|ms| ms.p50)), cell(latency.map(|ms| ms.p99)));
            line([seconds.to_string(), rate, p50, p99, stored_runs.to_string(), mebibytes(*rss_bytes), mebibytes(*disk_bytes)])?;
        }
        writeln!(out)?;
        row(out, "steady steps/s", format_args!("{:.0}, {:.2} of the first period", self.steps_per_second, self.against_first_period))?;
        for (name, latency) in [("a lone run", self.lone_run_latency_ms), ("a run at a third", self.run_latency_at_a_third_ms)] {
            let Some(Summary { p50, p99, max, .. }) = latency else { continue };
            row(out, name, format_args!("p50 {p50:.1} ms, p99 {p99:.1} ms, max {max:.1} ms"))?;
        }
        for (reason, count) in &self.refused {
            row(out, "refused", format_args!("{count} starts: {reason}"))?;
        }
        if !self.is_steady {
            row(out, "remark", "the stored runs were still growing: choose more --periods, or a shorter --retention")?;
        }
        Ok(())
    }
}
