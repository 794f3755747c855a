//! `growth`: measures the same load while one quantity grows, and draws the results as curves.
//!
//! The load always consists of sequential tasks, about the same number for each point, so that only
//! the growing quantity differs. Each point has a new cluster, so that earlier points don't affect
//! its figures. Waiting runs are an exception: each point adds runs to those that wait already.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
};

use anyhow::Context as _;
use quorus_bench_options::{Chain, Configuration, Curve, Growth, Waiting, WaitsFor};
use serde::Serialize;

use crate::{
    pace::Pace,
    phase::{Measured, Phase},
    plot::{Line, Panel, Plot},
    report::{self, MEBIBYTE, Machine, Table},
    target::Target,
    waiting::Parking,
    workload::Workload,
};

/// Steps of a run, on curves that don't change the length of runs.
const STEPS: usize = 10;
/// Before a measurement, a new cluster executes the tasks of the measurement divided by this number,
/// to warm up.
const WARM_UP_PART: usize = 10;
/// How many waiting runs are started at a time.
const PARKING: usize = 256;
const NODES: u64 = 3;

/// The result of `growth`.
#[derive(Debug, Serialize)]
pub(crate) struct Grown<'a> {
    pub(crate) configuration: &'a Configuration,
    machine: Machine,
    pub(crate) curves: Vec<Grows>,
}

/// One curve: the points for one growing quantity.
#[derive(Debug, Serialize)]
pub(crate) struct Grows {
    pub(crate) curve: Curve,
    pub(crate) points: Vec<Point>,
}

/// The figures of the load at one size of the growing quantity.
#[derive(Debug, Serialize)]
pub(crate) struct Point {
    /// The size of the growing quantity, such as the number of parked runs.
    pub(crate) at: usize,
    pub(crate) steps_per_second: Spread,
    pub(crate) step_latency_p50_ms: Option<Spread>,
    pub(crate) step_latency_p99_ms: Option<Spread>,
    /// The resident memory of the node with the most, at the end of each round, in bytes.
    pub(crate) rss_bytes: Option<Spread>,
    /// The CPU time of all nodes together for each step, in microseconds.
    pub(crate) cpu_us_a_step: Option<Spread>,
    rounds: Vec<Measured>,
}

/// The median and the range of a figure over all rounds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl Spread {
    /// None if the figure is absent in a round.
    pub(crate) fn of(figures: impl Iterator<Item = Option<f64>>) -> Option<Self> {
        let mut figures = figures.collect::<Option<Vec<_>>>()?;
        figures.sort_by(f64::total_cmp);
        Some(Self { median: *figures.get(figures.len() / 2)?, least: *figures.first()?, most: *figures.last()? })
    }

    /// Divides all three values by `unit`.
    pub(crate) fn over(self, unit: f64) -> Self {
        Self { median: self.median / unit, least: self.least / unit, most: self.most / unit }
    }
}

impl Point {
    fn of(at: usize, rounds: Vec<Measured>) -> Option<Self> {
        let spread = |figure: fn(&Measured) -> Option<f64>| Spread::of(rounds.iter().map(figure));
        let all_cpu = |round: &Measured| round.nodes.iter().map(|node| node.cpu_seconds).sum::<Option<f64>>();
        Some(Self {
            at,
            steps_per_second: spread(|round| Some(round.steps_per_second))?,
            step_latency_p50_ms: spread(|round| round.step_latency_ms.map(|latency| latency.p50)),
            step_latency_p99_ms: spread(|round| round.step_latency_ms.map(|latency| latency.p99)),
            rss_bytes: spread(|round| round.nodes.iter().map(|node| node.rss_bytes).max().flatten().map(|bytes| bytes as f64)),
            cpu_us_a_step: Spread::of(rounds.iter().map(|round| Some(all_cpu(round)? * 1e6 / round.steps as f64))),
            rounds,
        })
    }
}

/// Measures every requested curve, and draws it if the options name a folder for plots.
pub(crate) async fn run<'a>(configuration: &'a Configuration, growth: &Growth) -> anyhow::Result<Grown<'a>> {
    let machine = Machine::this();
    if let Some(folder) = &growth.plots {
        // If the folder can't be created, this fails now and not after an hour of measuring.
        fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
    }
    let mut curves = Vec::new();
    for curve in growth.wanted() {
        let grows = Grows { curve: *curve, points: points(configuration, growth, *curve).await? };
        if let Some(folder) = &growth.plots {
            draw(&grows, growth, folder)?;
        }
        curves.push(grows);
    }
    Ok(Grown { configuration, machine, curves })
}

async fn points(configuration: &Configuration, growth: &Growth, curve: Curve) -> anyhow::Result<Vec<Point>> {
    let queue = configuration.options.queue.as_str();
    let mut points = Vec::new();
    if curve == Curve::Parked {
        let (own, mut target) = cluster(configuration, growth, curve, 0).await?;
        let mut parked = 0;
        for at in &growth.parked {
            let more = at.saturating_sub(parked);
            if more > 0 {
                let chain = Chain { runs: 0, steps: STEPS, pace: quorus_bench_options::Pace::default() };
                let waiting = Waiting { parked: more, waits_for: WaitsFor::Signal, parking: PARKING, chain };
                let mut parking = Parking::prepare(&own, &target, waiting).await?;
                parking.park(&own, &target).await?;
                parking.must_wait().await?;
                parked += more;
            }
            points.extend(measure(&own, growth, &mut target, parked, &Workload::chain(STEPS, queue)).await?);
        }
        target.stop().await;
        return Ok(points);
    }
    let sizes = match curve {
        Curve::Parked => &growth.parked,
        Curve::History => &growth.history,
        Curve::Steps => &growth.steps,
        Curve::Shards => &growth.shards,
        Curve::Payload => &growth.payload,
    };
    for at in sizes {
        let workload = match curve {
            Curve::History => Workload::repeat(*at, queue),
            Curve::Steps => Workload::chain(*at, queue),
            Curve::Payload => Workload::relay(STEPS, (growth.shape, *at), queue),
            Curve::Parked | Curve::Shards => Workload::chain(STEPS, queue),
        };
        let (own, mut target) = cluster(configuration, growth, curve, *at).await?;
        points.extend(measure(&own, growth, &mut target, *at, &workload).await?);
        target.stop().await;
    }
    Ok(points)
}

/// Starts a new cluster and executes a warm-up, because a cluster is slower right after its start.
async fn cluster(configuration: &Configuration, growth: &Growth, curve: Curve, at: usize) -> anyhow::Result<(Configuration, Target)> {
    let mut own = configuration.clone();
    own.options.cluster.get_or_insert(NODES);
    own.options.data = own.options.data.map(|folder| folder.join(format!("{}-{at}", name(curve))));
    if curve == Curve::Shards {
        own.options.node_flags.push(format!("--shards={at}"));
    }
    own.options.warm_up = Some(0);
    let mut target = Target::of(&own).await?;
    let workload = Workload::chain(STEPS, &own.options.queue);
    let warm_up = Phase {
        name: "warm-up",
        workload,
        pace: Pace::Closed(super::session::CLIENTS),
        runs: (growth.tasks / STEPS / WARM_UP_PART).max(1),
    };
    warm_up.measure(&own, &mut target).await.context("warming up")?;
    Ok((own, target))
}

async fn measure(
    configuration: &Configuration,
    growth: &Growth,
    target: &mut Target,
    at: usize,
    workload: &Workload,
) -> anyhow::Result<Option<Point>> {
    let steps = workload.tasks_of(0);
    let runs = growth.concurrency.max(growth.tasks / steps);
    let mut configuration = configuration.clone();
    // A run of 10,000 steps may take longer than the configured patience. A tenth of a second for
    // each step is more than enough.
    configuration.options.patience = configuration.options.patience.max(steps as u64 / 10);
    let mut rounds = Vec::new();
    for _ in 0..growth.rounds {
        let phase = Phase { name: "growth", workload: workload.clone(), pace: Pace::Closed(growth.concurrency), runs };
        let round = phase.measure(&configuration, target).await.with_context(|| format!("the load at {at}"))?;
        // The points of a curve can be compared only if they have the same load.
        anyhow::ensure!(round.refused.is_empty(), "the cluster did not accept all of the load at {at}: {:?}", round.refused);
        rounds.push(round);
    }
    Ok(Point::of(at, rounds))
}

/// The name of a curve on the command line and in file names.
fn name(curve: Curve) -> &'static str {
    match curve {
        Curve::Parked => "parked",
        Curve::History => "history",
        Curve::Steps => "steps",
        Curve::Shards => "shards",
        Curve::Payload => "payload",
    }
}

/// The title of a curve's plot.
fn title(curve: Curve) -> &'static str {
    match curve {
        Curve::Parked => "What a step costs while other runs wait",
        Curve::History => "What a step costs in a run with a long history",
        Curve::Steps => "What a step costs in a large plan",
        Curve::Shards => "What a step costs on more shards",
        Curve::Payload => "What a step costs with larger payloads",
    }
}

/// The quantity that grows along a curve, as text for people.
pub(crate) fn axis(curve: Curve) -> &'static str {
    match curve {
        Curve::Parked => "runs that wait",
        Curve::History => "tasks in the history of a run",
        Curve::Steps => "steps of the plan",
        Curve::Shards => "shards",
        Curve::Payload => "bytes from step to step",
    }
}

fn draw(grows: &Grows, growth: &Growth, folder: &Path) -> anyhow::Result<()> {
    let line = |name, figure: &dyn Fn(&Point) -> Option<Spread>| Line { name, points: grows.points.iter().map(figure).collect() };
    let panels = vec![
        Panel { title: "steps a second", lines: vec![line("", &|point| Some(point.steps_per_second))] },
        Panel {
            title: "latency of a step, ms",
            lines: vec![line("p50", &|point| point.step_latency_p50_ms), line("p99", &|point| point.step_latency_p99_ms)],
        },
        Panel { title: "CPU time of all nodes for a step, us", lines: vec![line("", &|point| point.cpu_us_a_step)] },
        Panel {
            title: "resident memory of a node, MiB",
            lines: vec![line("", &|point| point.rss_bytes.map(|bytes| bytes.over(MEBIBYTE)))],
        },
    ];
    let rounds = grows.points.first().map_or(0, |point| point.rounds.len());
    let note = match rounds {
        1 => format!("{} clients, one round for each point", growth.concurrency),
        rounds => format!("{} clients; the median of {rounds} rounds, and the least and the most", growth.concurrency),
    };
    let title = title(grows.curve);
    let plot = Plot { title, note, axis: axis(grows.curve), places: grows.points.iter().map(|point| point.at).collect(), panels };
    let path = folder.join(format!("growth-{}.svg", name(grows.curve)));
    fs::write(&path, plot.svg()).with_context(|| format!("writing {}", path.display()))
}

impl Table for Grown<'_> {
    fn table(&self, out: &mut Vec<u8>) -> io::Result<()> {
        report::remark(&self.machine, out)?;
        let cell = |spread: Option<Spread>, digits: usize| spread.map_or("-".to_owned(), |spread| format!("{:.digits$}", spread.median));
        for (index, Grows { curve, points }) in self.curves.iter().enumerate() {
            let gap = if index > 0 { "\n" } else { "" };
            writeln!(
                out,
                "{gap}{:<30} {:>9} {:>9} {:>9} {:>12} {:>10}",
                axis(*curve),
                "steps/s",
                "p50 ms",
                "p99 ms",
                "CPU us/step",
                "MiB/node"
            )?;
            for point in points {
                let rate = cell(Some(point.steps_per_second), 0);
                let (p50, p99) = (cell(point.step_latency_p50_ms, 2), cell(point.step_latency_p99_ms, 2));
                let (cpu, rss) = (cell(point.cpu_us_a_step, 0), cell(point.rss_bytes.map(|bytes| bytes.over(MEBIBYTE)), 0));
                writeln!(out, "{:<30} {rate:>9} {p50:>9} {p99:>9} {cpu:>12} {rss:>10}", point.at)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_has_the_median_and_the_ends_or_is_absent() {
        let spread = Spread::of([3.0, 1.0, 2.0].map(Some).into_iter());
        assert_eq!(spread, Some(Spread { median: 2.0, least: 1.0, most: 3.0 }));
        assert_eq!(Spread::of([Some(1.0), None].into_iter()), None);
        assert_eq!(Spread::of(std::iter::empty()), None);
    }
}
