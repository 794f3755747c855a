//! `quorus-chaos workload`: drives a running cluster, and writes the evidence of clients and
//! workers to a results folder.

use std::{
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Evidence, MISBEHAVING_PREFIX, evidence::Setup, folder::Folder};
use quorus_sdk::{Ledger, LedgerEntry};
use quorus_workload::{
    driver::{self, DriverSettings, Progress},
    imported,
    misbehaving::{Misbehaving, Violation},
    mix::Mix,
    plan::Catalogue,
    recorder::Recorder,
    runs::{self, Load},
    site::{Clock, RealSite, Site},
    steady::Steady,
    tasks::{self, LedgerWriter},
    verify,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// Drives a running cluster with random workflows, and records the outcomes
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Nodes, separated by commas
    #[arg(long, value_delimiter = ',', required = true, value_name = "ADDRESS")]
    pub endpoints: Vec<String>,
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of runs
    #[arg(long, default_value_t = 200)]
    pub runs: u64,
    /// Started runs per second, independent of the cluster; without it, each of the `--clients`
    /// waits until its run has ended
    #[arg(long, value_name = "PER_SECOND")]
    pub rate: Option<f64>,
    /// Number of clients that each have one run at a time
    #[arg(long, default_value_t = 16, conflicts_with = "rate")]
    pub clients: u32,
    /// Mix of workflows
    #[arg(long, default_value = "default", value_parser = ["small", "default", "heavy"])]
    pub mix: String,
    /// Number of workers in this process; 0 if `quorus-chaos worker` provides them
    #[arg(long, default_value_t = 2)]
    pub workers: u32,
    /// Number of tasks that a worker executes concurrently
    #[arg(long, default_value_t = super::worker::SLOTS)]
    pub concurrency: usize,
    /// Number of workers that break the protocol on purpose
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    pub misbehaving: u32,
    /// Also keeps at least this many tasks running until standard input ends. If the starts take two leases, as many
    /// tasks last three leases
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=1_000))]
    pub steady: Option<u64>,
    /// Queue of the tasks
    #[arg(long, default_value = tasks::QUEUE)]
    pub queue: String,
    /// Folder with recorded scientific workflows (WfFormat) that are replayed, too
    #[arg(long, value_name = "DIR")]
    pub wfformat: Option<PathBuf>,
    /// Factor for the recorded durations of these workflows
    #[arg(long, default_value_t = 0.01, value_name = "FACTOR")]
    pub time_scale: f64,
    /// Leaves out steps that wait for approvals, for clusters that refuse unverified approvals
    #[arg(long)]
    pub no_approvals: bool,
    /// Time limit of a run, including the time under faults, in seconds
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    pub patience: u64,
    /// Folder for the results
    #[arg(long, value_name = "DIR")]
    pub results: PathBuf,
}

impl Args {
    fn mix(&self) -> anyhow::Result<Mix> {
        let mut mix = Mix::named(&self.mix).context("no such mix")?;
        if self.no_approvals {
            mix.weights.approval = 0;
        }
        Ok(mix)
    }

    fn load(&self) -> Load {
        self.rate.map_or(Load::Closed { clients: self.clients }, Load::at_rate)
    }
}

/// Runs the command. The exit code is 0 if every outcome was the predicted one, 1 if one was not,
/// and 2 if the workload itself had an error.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let folder = Folder::create(&args.results)?;
    let clock = Clock::of_machine();
    let setup = Setup {
        title: format!("workload {} of {} runs", args.mix, args.runs),
        seed: args.seed,
        lease_ms: 30_000,
        clock_bound_ms: 500,
        wall_at_zero_ms: i64::try_from(clock.wall_ms().saturating_sub(clock.now_us() / 1_000)).unwrap_or(i64::MAX),
        ..Setup::default()
    };
    let mix = args.mix()?;
    let mut catalogue = Catalogue::draw(&mix, args.seed, &args.queue)?;
    if let Some(folder) = &args.wfformat {
        imported::add(&mut catalogue, imported::read(folder, &args.queue)?);
    }
    let mut runs = runs::draw(&catalogue, &mix, args.seed, args.runs, args.load());
    if let Some(rate) = args.rate {
        runs::keep_rate(&mut runs, rate);
    }
    let add = |tasks| Steady::add(&mut catalogue, &mut runs, args.seed, &args.queue, tasks, setup.lease_ms, end_of_input());
    let steady = args.steady.map(add).transpose()?;
    let site: Arc<dyn Site> = Arc::new(RealSite::new(&args.endpoints)?);
    let recorder = Recorder::new(clock.clone());
    let ledger_path = folder.file("ledger.jsonl");
    let ledger = Ledger::open(&ledger_path)?;
    let stop = CancellationToken::new();
    let mut workers = JoinSet::new();
    start_workers(&args, &site, &recorder, &ledger, &clock, &stop, &mut workers)?;
    let progress = Arc::new(Progress::default());
    let bar = show(&progress, args.runs);
    let settings =
        DriverSettings { load: args.load(), run_patience: Duration::from_secs(args.patience), steady, ..DriverSettings::default() };
    let catalogue = Arc::new(catalogue);
    let drive = driver::drive(site, recorder.clone(), catalogue.clone(), runs.clone(), args.seed, settings, progress);
    let mut probes = Vec::new();
    let driven = tokio::select! {
        failed = super::availability::measure(&args.endpoints, setup.lease_ms, &mut probes) => failed.map(|()| None),
        driven = drive => driven.map(Some),
        told = told_to_end() => told.map(|()| None),
    };
    if matches!(driven, Ok(None)) {
        recorder.harness_error("the workload was told to end before it had".to_owned());
    }
    bar.abort();
    stop.cancel();
    while let Some(ended) = workers.join_next().await {
        if let Err(error) = ended.map_err(anyhow::Error::from).and_then(|done| done) {
            recorder.harness_error(format!("a worker broke down: {error:#}"));
        }
    }
    let ledger = read_ledger(&ledger_path)?;
    let evidence = Evidence {
        setup,
        shapes: catalogue.shapes(),
        operations: recorder.operations(),
        ledger,
        probes,
        harness_errors: recorder.harness_errors(),
        ..Evidence::default()
    };
    folder.write(&evidence)?;
    // After an interruption the evidence is complete enough to be judged, but the outcomes can't be
    // compared with the predictions.
    let compared = driven?.map(|driven| verify::against_predictions(&catalogue, &runs, &driven)).unwrap_or_default();
    report(&args, &evidence, &compared)
}

/// A token that is cancelled when standard input ends.
fn end_of_input() -> CancellationToken {
    let ended = CancellationToken::new();
    let guard = ended.clone().drop_guard();
    // A blocking task of tokio would keep the process from ending.
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        drop(guard);
    });
    ended
}

/// Waits for Ctrl-C or SIGTERM.
pub(crate) async fn told_to_end() -> anyhow::Result<()> {
    let mut terminated = signal(SignalKind::terminate()).context("listening for signals")?;
    tokio::select! {
        pressed = tokio::signal::ctrl_c() => pressed.context("listening for signals"),
        _ = terminated.recv() => Ok(()),
    }
}

fn start_workers(
    args: &Args,
    site: &Arc<dyn Site>,
    recorder: &Recorder,
    ledger: &Ledger,
    clock: &Clock,
    stop: &CancellationToken,
    workers: &mut JoinSet<anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let ledger_writer = |name: &str| LedgerWriter { ledger: ledger.clone(), clock: clock.clone(), worker: Arc::from(name) };
    for number in 1..=args.workers {
        let name = format!("worker-{number}");
        let builder = site.worker(&name).queue(&args.queue).concurrency(args.concurrency);
        let worker = super::register(builder, &ledger_writer(&name), args.time_scale).build()?;
        let stop = stop.clone();
        workers.spawn(async move { worker.run(stop.cancelled_owned()).await.map_err(Into::into) });
    }
    let rng = Rng::new(args.seed);
    for number in 0..args.misbehaving {
        let violation = Violation::ALL[usize::try_from(number)? % Violation::ALL.len()];
        let name = format!("{MISBEHAVING_PREFIX}{}-{number}", violation.word());
        let rng = rng.fork("misbehaving", u64::from(number));
        let rest = Duration::from_secs(10);
        let worker = Misbehaving::new(site.clone(), recorder.clone(), ledger_writer(&name), &args.queue, violation, rng, rest);
        let stop = stop.clone();
        workers.spawn(async move {
            worker.run(stop).await;
            Ok(())
        });
    }
    Ok(())
}

/// Shows a progress bar, if the output is a terminal.
fn show(progress: &Arc<Progress>, runs: u64) -> tokio::task::JoinHandle<()> {
    let bar = ProgressBar::new(runs);
    if let Ok(style) = ProgressStyle::with_template("{elapsed_precise} [{bar:40}] {pos}/{len} runs ended{msg}") {
        bar.set_style(style.progress_chars("=> "));
    }
    let progress = progress.clone();
    tokio::spawn(async move {
        loop {
            bar.set_position(progress.ended.load(Ordering::Relaxed));
            let (accepted, refused) = (progress.accepted.load(Ordering::Relaxed), progress.refused.load(Ordering::Relaxed));
            bar.set_message(format!(", {accepted} accepted, {refused} refused or uncertain"));
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    })
}

fn read_ledger(path: &std::path::Path) -> anyhow::Result<Vec<LedgerEntry>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    text.lines().map(|line| serde_json::from_str(line).with_context(|| format!("{}: {line}", path.display()))).collect()
}

fn report(args: &Args, evidence: &Evidence, compared: &verify::Compared) -> anyhow::Result<ExitCode> {
    anstream::println!(
        "{} operations, {} lines of ledger; {} runs compared with the prediction ({} steps), {} set aside, {} not ended",
        evidence.operations.len(),
        evidence.ledger.len(),
        compared.runs,
        compared.steps,
        compared.set_aside,
        compared.unfinished,
    );
    for miss in &compared.misses {
        anstream::println!("not as predicted: {miss}");
    }
    for error in &evidence.harness_errors {
        anstream::println!("the workload's own fault: {error}");
    }
    anstream::println!("results: {}", args.results.display());
    Ok(match (compared.misses.is_empty(), evidence.harness_errors.is_empty() && compared.unfinished == 0 && compared.runs > 0) {
        (false, _) => ExitCode::from(1),
        (true, false) => ExitCode::from(2),
        (true, true) => ExitCode::SUCCESS,
    })
}
