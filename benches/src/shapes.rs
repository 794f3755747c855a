//! `shapes`: measures what usual kinds of work cost the nodes, compared with plain tasks.

use std::io;

use anyhow::Context as _;
use quorus_bench_options::{Chain, Configuration};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    pace::Pace,
    phase::{Measured, Phase},
    report::{self, Machine, Table, row},
    session::CLIENTS,
    target::Target,
    worker::Working,
    workload::Workload,
};

/// The runs of `one-key` that go on at a time.
const KEY_LIMIT: u32 = 200;
/// The workers of `fleet`, and the slots of each.
const FLEET: usize = 250;
const FLEET_SLOTS: usize = 4;

/// The result of `shapes`. The help of the command explains the figures.
#[derive(Debug, Serialize)]
pub(crate) struct Compared<'a> {
    configuration: &'a Configuration,
    machine: Machine,
    shapes: Vec<ShapeCost>,
}

#[derive(Debug, Serialize)]
struct ShapeCost {
    shape: &'static str,
    cpu_ms_per_run: Option<f64>,
    of_plain: Option<f64>,
    #[serde(flatten)]
    measured: Measured,
}

/// Measures each shape on a cluster of its own.
pub(crate) async fn run(configuration: &Configuration, chain: Chain) -> anyhow::Result<Compared<'_>> {
    let listener = TcpListener::bind("127.0.0.1:0").await.context("listening for the calls of `http`")?;
    let url = format!("http://{}/", listener.local_addr()?);
    let answers = axum::Router::new().fallback(|| async { ([("content-type", "application/json")], "{}") });
    let _server = AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, answers).into_future()));

    let plain = Workload::chain(chain.steps, &configuration.options.queue);
    let all = [
        ("plain", plain.clone(), 0),
        ("http", plain.clone().calling(&url), 0),
        ("one-key", plain.clone().with_one_key(KEY_LIMIT), 0),
        ("fleet", plain, FLEET),
    ];
    let mut shapes: Vec<ShapeCost> = Vec::new();
    for (shape, workload, workers) in all {
        let phase = Phase { name: shape, workload, pace: Pace::of(chain.pace, CLIENTS), runs: chain.runs };
        let measured = measure(configuration, phase, workers).await.with_context(|| format!("measuring `{shape}`"))?;
        let cpu_seconds = measured.nodes.iter().map(|node| node.cpu_seconds).sum::<Option<f64>>();
        let cpu_ms_per_run = cpu_seconds.map(|seconds| seconds * 1e3 / measured.runs as f64);
        let plain = shapes.first().map_or(cpu_ms_per_run, |plain| plain.cpu_ms_per_run).filter(|ms| *ms > 0.0);
        shapes.push(ShapeCost { shape, cpu_ms_per_run, of_plain: cpu_ms_per_run.zip(plain).map(|(own, plain)| own / plain), measured });
    }
    Ok(Compared { configuration, machine: Machine::this(), shapes })
}

/// With `workers`, that many small ones replace the usual worker.
async fn measure(configuration: &Configuration, phase: Phase, workers: usize) -> anyhow::Result<Measured> {
    let mut configuration = configuration.clone();
    configuration.options.no_worker = workers > 0;
    configuration.options.node_flags.push("--http-allow-private=127.0.0.1".to_owned());
    configuration.options.data = configuration.options.data.map(|folder| folder.join(phase.name));
    let mut target = Target::of(&configuration).await?;
    let mut fleet = Vec::new();
    for _ in 0..workers {
        fleet.push(Working::start(target.endpoints(), &configuration.options.queue, FLEET_SLOTS, None).await?);
    }
    let measured = phase.measure(&configuration, &mut target).await;
    drop(fleet);
    target.stop().await;
    measured
}

impl Table for Compared<'_> {
    fn table(&self, out: &mut Vec<u8>) -> io::Result<()> {
        report::remark(&self.machine, out)?;
        self.shapes.iter().try_for_each(|ShapeCost { shape, cpu_ms_per_run, of_plain, measured }| {
            let cpu =
                cpu_ms_per_run.zip(*of_plain).map(|(ms, ratio)| format!(", {ms:.2} ms of CPU for each, {ratio:.2} times that of plain"));
            row(out, shape, format_args!("{:.0} runs a second{}", measured.runs_per_second, cpu.unwrap_or_default()))
        })
    }
}
