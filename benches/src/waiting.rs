//! `waiting`: measures the cost of runs that only wait. The chain load is measured without them,
//! then with them.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use quorus_bench_options::{Configuration, Waiting, WaitsFor};
use quorus_proto::v1::{CountRunsRequest, GetRunRequest, ListApprovalsRequest, ListRunsRequest, TerminateRunRequest};
use quorus_sdk::is_final;
use serde::Serialize;
use tokio::time::sleep;

use crate::{
    nodes::{self, Node},
    pace::{self, Pace},
    phase::{self, Measured, Phase, Ready},
    target::Target,
    workload::Workload,
};

/// How many of the waiting runs are checked at the end.
const SAMPLES: usize = 100;
/// The reason that is given when the waiting runs are terminated.
const REASON: &str = "the load tool has measured with it";

/// Pause between two looks whether the nodes are idle.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// A node is idle if it uses less than this part of a core.
const IDLE: f64 = 0.1;
/// The longest wait until the nodes are idle, for each run that was started.
const IDLE_WITHIN: Duration = Duration::from_micros(500);
/// How often each list is read.
const READS: usize = 5;

/// The runs that wait during the measurement.
#[derive(Debug)]
pub(crate) struct Parking {
    ready: Ready,
    waiting: Waiting,
}

/// The figures of starting the waiting runs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Parked {
    pub(crate) runs: usize,
    pub(crate) waits_for: WaitsFor,
    pub(crate) starts_per_second: f64,
    /// How long the nodes still worked after the last start, for example to merge files. 0 for nodes that this tool did
    /// not start.
    pub(crate) idle_after_seconds: f64,
    /// The figures of the nodes when all runs wait, before the second measurement.
    pub(crate) nodes: Vec<Node>,
}

/// How long calls that read lists take while the runs wait, in milliseconds. Each figure is the median of some calls.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Lists {
    /// The first page of all runs.
    pub(crate) runs: f64,
    /// The first page of runs that have not ended.
    pub(crate) open: f64,
    /// The number of runs that have not ended, up to a million.
    pub(crate) count: f64,
    /// The first page of steps that wait for an approval.
    pub(crate) approvals: f64,
    /// A search for the oldest run by the beginning of its id, through all pages.
    pub(crate) by_id: f64,
    /// The same by a word, which reads the whole list.
    pub(crate) by_word: f64,
}

/// The load with waiting runs, compared with the same load without them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Compared {
    /// Steps a second with waiting runs, divided by those without.
    pub(crate) step_rate: f64,
    /// The median step latency with waiting runs, divided by that without.
    pub(crate) step_latency_p50: Option<f64>,
    /// The memory that the waiting runs added to each node, in bytes.
    pub(crate) rss_bytes_more: Vec<Option<i64>>,
}

impl Parking {
    /// Applies the workflow of the waiting runs, but starts none yet.
    pub(crate) async fn prepare(configuration: &Configuration, target: &Target, waiting: Waiting) -> anyhow::Result<Self> {
        let workload = Workload::waiting(waiting.waits_for);
        let ready = Ready::prepare(configuration, target, workload, 0, waiting.parking).await?;
        Ok(Self { ready, waiting })
    }

    /// Starts the waiting runs.
    pub(crate) async fn park(&mut self, configuration: &Configuration, target: &Target) -> anyhow::Result<Parked> {
        let Waiting { parked: runs, waits_for, parking, .. } = self.waiting;
        let bar = phase::progress(configuration, "parking", runs);
        let began = Instant::now();
        let outcome = self.ready.drive(Pace::Closed(parking), 0..runs, &bar).await.context("starting the runs that wait")?;
        anyhow::ensure!(outcome.refused.is_empty(), "the cluster did not accept all runs that are to wait: {:?}", outcome.refusals());
        let seconds = began.elapsed().as_secs_f64();
        bar.finish_and_clear();
        let idle_after_seconds = until_idle(target, runs).await?;
        let nodes = nodes::look(&target.sources()).await?;
        Ok(Parked { runs, waits_for, starts_per_second: runs as f64 / seconds, idle_after_seconds, nodes })
    }

    /// Measures the calls that read lists.
    pub(crate) async fn lists(&self) -> anyhow::Result<Lists> {
        let client = self.ready.load.clients.of(0);
        let filter = || "status=open".to_owned();
        let open = || ListRunsRequest { filter: filter(), ..Default::default() };
        let count = || CountRunsRequest { filter: filter(), max: u64::MAX, ..Default::default() };
        let oldest = self.ready.load.run_id(0);
        let search = |filter: String| async move {
            let mut request = ListRunsRequest { filter, ..Default::default() };
            loop {
                request.page_token = client.list_runs(request.clone()).await?.next_page_token;
                if request.page_token.is_empty() {
                    return Ok(());
                }
            }
        };
        Ok(Lists {
            by_id: median_ms(|| search(format!("id={oldest}*"))).await?,
            by_word: median_ms(|| search(oldest.clone())).await?,
            runs: median_ms(|| async { client.list_runs(ListRunsRequest::default()).await.map(drop) }).await?,
            open: median_ms(|| async { client.list_runs(open()).await.map(drop) }).await?,
            count: median_ms(|| async { client.count_runs(count()).await.map(drop) }).await?,
            approvals: median_ms(|| async { client.list_approvals(ListApprovalsRequest::default()).await.map(drop) }).await?,
        })
    }

    /// Fails if one of a sample of the runs has ended, because the figures would be those of a
    /// cluster without waiting runs.
    pub(crate) async fn must_wait(&self) -> anyhow::Result<()> {
        let runs = self.waiting.parked;
        for number in (0..runs).step_by(runs.div_ceil(SAMPLES)).chain([runs - 1]) {
            let run_id = self.ready.load.run_id(number);
            let request = GetRunRequest { run_id: run_id.clone(), ..Default::default() };
            let run = self.ready.load.clients.of(number).get_run(request).await.with_context(|| format!("looking at run {run_id}"))?;
            if is_final(run.status()) {
                bail!("run {run_id} was to wait, but ended as {}", run.status().as_str_name());
            }
        }
        Ok(())
    }

    /// Terminates the waiting runs. Needed on a cluster that keeps running.
    pub(crate) async fn terminate(&self, configuration: &Configuration) -> anyhow::Result<()> {
        let bar = phase::progress(configuration, "ending", self.waiting.parked);
        let load = self.ready.load.clone();
        let end = move |turn: pace::Turn| {
            let load = load.clone();
            async move {
                let request = TerminateRunRequest { run_id: load.run_id(turn.number), reason: REASON.to_owned(), ..Default::default() };
                match load.clients.of(turn.client).terminate_run(request).await {
                    // The run was never started, or something else has ended it.
                    Err(error) if matches!(error.reason(), "RUN_NOT_FOUND" | "RUN_ENDED") => Ok(()),
                    answer => answer.map(drop).context("terminating a run that waits"),
                }
            }
        };
        pace::drive(Pace::Closed(self.waiting.parking), 0..self.waiting.parked, &bar, end).await?;
        bar.finish_and_clear();
        Ok(())
    }
}

/// Waits until the nodes have done the work that the starts have left, so that the next measurement does not include
/// it. Returns how many seconds that took.
async fn until_idle(target: &Target, started: usize) -> anyhow::Result<f64> {
    if !target.is_own() {
        return Ok(0.0);
    }
    let (began, patience) = (Instant::now(), IDLE_WITHIN.mul_f64(started as f64));
    let mut before = nodes::look(&target.sources()).await?;
    while began.elapsed() + LOOK_AGAIN < patience {
        sleep(LOOK_AGAIN).await;
        let now = nodes::look(&target.sources()).await?;
        let used = |(now, before): (&Node, &Node)| Some(now.cpu_seconds? - before.cpu_seconds?);
        let is_busy = |used: f64| used > IDLE * LOOK_AGAIN.as_secs_f64();
        if !now.iter().zip(&before).filter_map(used).any(is_busy) {
            break;
        }
        before = now;
    }
    Ok(began.elapsed().as_secs_f64())
}

/// Makes some calls one after another, and returns the median of their times in milliseconds.
async fn median_ms<F>(call: impl Fn() -> F) -> anyhow::Result<f64>
where
    F: Future<Output = Result<(), quorus_sdk::Error>>,
{
    let mut times = [0.0; READS];
    for time in &mut times {
        let began = Instant::now();
        call().await.context("reading a list")?;
        *time = began.elapsed().as_secs_f64() * 1e3;
    }
    times.sort_by(f64::total_cmp);
    Ok(times[READS / 2])
}

/// The chain load that `waiting` measures twice.
pub(crate) fn chain(name: &'static str, waiting: Waiting, queue: &str) -> Phase {
    let chain = waiting.chain;
    Phase { name, workload: Workload::chain(chain.steps, queue), pace: Pace::of(chain.pace, super::session::CLIENTS), runs: chain.runs }
}

/// Compares the load with waiting runs with the load without them.
pub(crate) fn compare(empty: &Measured, parked: &Parked, on_top: &Measured) -> Compared {
    let more = |(then, now): (&Node, &Node)| Some(i64::try_from(now.rss_bytes?).ok()? - i64::try_from(then.rss_bytes?).ok()?);
    let latencies = on_top.step_latency_ms.zip(empty.step_latency_ms);
    Compared {
        step_rate: on_top.steps_per_second / empty.steps_per_second,
        step_latency_p50: latencies.map(|(with, without)| with.p50 / without.p50),
        rss_bytes_more: empty.nodes.iter().zip(&parked.nodes).map(more).collect(),
    }
}
