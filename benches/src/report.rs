//! The result of a load: a table for people, JSON or YAML for programs.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use quorus_bench_options::{Configuration, Format};
use serde::Serialize;

use crate::{
    failover::Event,
    latency::Summary,
    nodes::Node,
    phase::Measured,
    session::{Interrupted, Misuse},
    target::ClusterFacts,
    waiting::{Compared, Lists, Parked},
};

/// The exit code after Ctrl-C, as shells report a process that a signal ended.
const INTERRUPTED: u8 = 130;
/// The exit code for a wrong command line.
const USAGE: u8 = 2;
pub(crate) const MEBIBYTE: f64 = 1_048_576.0;

/// The result of a load. The help of the command explains each figure.
#[derive(Debug, Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) configuration: &'a Configuration,
    pub(crate) machine: Machine,
    pub(crate) cluster: ClusterFacts,
    #[serde(flatten)]
    pub(crate) measured: Measured,
    /// The distribution of the gaps over clients and events. Only for `failover`.
    pub(crate) gap_ms: Option<Summary>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) events: Vec<Event>,
    #[serde(flatten)]
    pub(crate) waited: Option<Waited>,
}

/// The additional result of `waiting`. Its main figures are those of the load with waiting runs.
#[derive(Debug, Serialize)]
pub(crate) struct Waited {
    /// The same load without waiting runs.
    pub(crate) empty: Measured,
    pub(crate) parked: Parked,
    pub(crate) compared: Compared,
    pub(crate) lists_ms: Lists,
    /// From the start of all nodes, on the data with the waiting runs, until all of them are ready. `None` for nodes that
    /// this tool did not start.
    pub(crate) restart_seconds: Option<f64>,
}

/// The machine that the tool ran on.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Machine {
    pub(crate) cpus: Option<usize>,
    pub(crate) system: &'static str,
    pub(crate) architecture: &'static str,
    /// The load average of the last minute before the tool began. It shows how busy other programs
    /// kept the machine.
    pub(crate) load_average_before: Option<f64>,
    /// True if the tool was built without optimisation.
    pub(crate) debug_build: bool,
}

impl Machine {
    /// Describes this machine at this moment.
    pub(crate) fn this() -> Self {
        let load = std::fs::read_to_string("/proc/loadavg").ok();
        Self {
            cpus: std::thread::available_parallelism().ok().map(usize::from),
            system: std::env::consts::OS,
            architecture: std::env::consts::ARCH,
            load_average_before: load.and_then(|text| text.split_whitespace().next()?.parse().ok()),
            debug_build: cfg!(debug_assertions),
        }
    }
}

/// A result that can be printed as a table, too.
pub(crate) trait Table: Serialize {
    /// Writes the table.
    fn table(&self, out: &mut Vec<u8>) -> io::Result<()>;
}

/// Prints a result to standard output, in the configured format.
pub(crate) fn print(configuration: &Configuration, result: &impl Table) -> anyhow::Result<()> {
    let mut text = Vec::new();
    match configuration.output {
        Format::Json => {
            serde_json::to_writer_pretty(&mut text, result)?;
            writeln!(text)?;
        }
        Format::Yaml => {
            let yaml = serde_saphyr::to_string(&serde_json::to_value(result)?)?;
            writeln!(text, "{}", yaml.trim_end())?;
        }
        Format::Table => result.table(&mut text)?,
    }
    let mut out = io::stdout().lock();
    match out.write_all(&text).and_then(|()| out.flush()) {
        // The reader has closed the pipe, because it needs no more output.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => Ok(result?),
    }
}

impl Table for Report<'_> {
    fn table(&self, out: &mut Vec<u8>) -> io::Result<()> {
        remark(&self.machine, out)?;
        if let Some(Waited { empty, parked, compared, lists_ms, restart_seconds }) = &self.waited {
            writeln!(out, "without waiting runs")?;
            measured(empty, out)?;
            writeln!(out, "\nwith {} waiting runs", parked.runs)?;
            let Parked { starts_per_second, idle_after_seconds, .. } = parked;
            row(out, "started", format_args!("{starts_per_second:.0} a second; the nodes were idle {idle_after_seconds:.0} s later"))?;
            for (node, more) in parked.nodes.iter().zip(&compared.rss_bytes_more) {
                let Some(more) = more else { continue };
                let each = *more as f64 / parked.runs as f64 / 1024.0;
                row(out, format_args!("node {}", node.address), format_args!("{:+.1} MiB, {each:.2} KiB a run", *more as f64 / MEBIBYTE))?;
            }
            measured(&self.measured, out)?;
            let Lists { runs, open, count, approvals, by_id, by_word } = lists_ms;
            row(
                out,
                "lists",
                format_args!(
                    "runs {runs:.1} ms, open runs {open:.1} ms, their count {count:.1} ms, approvals {approvals:.1} ms, \
                     a search by id {by_id:.1} ms, by a word {by_word:.1} ms"
                ),
            )?;
            if let Some(seconds) = restart_seconds {
                row(out, "restart", format_args!("{seconds:.2} s until all nodes were ready"))?;
            }
            writeln!(out, "\nwith to without")?;
            row(out, "steps/s", format_args!("{:.3}", compared.step_rate))?;
            if let Some(ratio) = compared.step_latency_p50 {
                row(out, "step latency p50", format_args!("{ratio:.3}"))?;
            }
            return Ok(());
        }
        measured(&self.measured, out)?;
        if let Some(gaps) = self.gap_ms {
            row(out, "gap per client", summary(gaps))?;
        }
        for event in &self.events {
            let Event { node, shards_led, gap_before_ms, done, unanswered, failed, .. } = event;
            let how = match event.stopped_in_order {
                None => "killed",
                Some(true) => "stopped in order",
                Some(false) => "did NOT stop in order",
            };
            let longest = event.gap_ms.iter().copied().fold(0.0, f64::max);
            let text = format!(
                "longest gap {longest:.0} ms (before {gap_before_ms:.0}), {done} runs done, {unanswered} due without answer, {failed} failed"
            );
            row(out, format_args!("node {node}"), format_args!("{how}, led {shards_led} shards: {text}"))?;
            if *unanswered > event.gap_ms.len() {
                row(out, "remark", "the clients could not keep up: a lower --rate, or a longer --after, measures the failover")?;
            }
            if let Some(failure) = &event.failure {
                row(out, "", failure)?;
            }
        }
        Ok(())
    }
}

/// Warns if the tool was built without optimisation, because its figures mean little then.
pub(crate) fn remark(machine: &Machine, out: &mut impl Write) -> io::Result<()> {
    if machine.debug_build {
        row(out, "remark", "a build without optimisation: its figures say nothing about a release")?;
    }
    Ok(())
}

fn measured(measured: &Measured, out: &mut impl Write) -> io::Result<()> {
    let Measured { runs, steps, seconds, .. } = *measured;
    row(out, "executed", format_args!("{runs} runs, {steps} steps in {seconds:.2} s"))?;
    row(out, "runs/s", format_args!("{:.0}", measured.runs_per_second))?;
    if steps > 0 {
        row(out, "steps/s", format_args!("{:.0}", measured.steps_per_second))?;
    }
    for (name, latencies) in [("run latency", measured.run_latency_ms), ("step latency", measured.step_latency_ms)] {
        if let Some(latencies) = latencies {
            row(out, name, summary(latencies))?;
        }
    }
    for (reason, count) in &measured.refused {
        row(out, "refused starts", format_args!("{count} because of {reason}"))?;
    }
    for (reason, count) in &measured.retries {
        row(out, "repeated calls", format_args!("{count} because of {reason}"))?;
    }
    if let Some(seconds) = measured.client_cpu_seconds {
        row(out, "clients and worker", format_args!("{seconds:.2} s CPU"))?;
    }
    for node in &measured.nodes {
        row(out, format_args!("node {}", node.address), figures(node, runs, steps))?;
    }
    // If the counters of one node are absent, there is no sum, because it would be too small.
    let counts = measured.nodes.iter().map(|node| node.counts).reduce(|sum, counts| Some(sum?.and(counts?)));
    if let Some(counts) = counts.flatten() {
        let (count, unit) = if steps > 0 { (steps, "step") } else { (runs, "run") };
        row(out, format_args!("all nodes, a {unit}"), counts.each(count))?;
    }
    Ok(())
}

/// The cost of a node: in total, and for each step, or for each run if there are no steps.
fn figures(node: &Node, runs: usize, steps: usize) -> String {
    let (count, unit) = if steps > 0 { (steps, "step") } else { (runs, "run") };
    let cpu = node.cpu_seconds.map(|seconds| format!("{seconds:.2} s CPU ({:.0} us a {unit})", seconds * 1e6 / count as f64));
    let rss = node.rss_bytes.map(|bytes| format!("{:.0} MiB resident", bytes as f64 / MEBIBYTE));
    let written = node
        .bytes_written
        .map(|bytes| format!("{:.1} MiB written ({:.0} B a {unit})", bytes as f64 / MEBIBYTE, bytes as f64 / count as f64));
    let parts: Vec<String> = [cpu, rss, written, node.absent.clone()].into_iter().flatten().collect();
    parts.join(", ")
}

pub(crate) fn summary(Summary { p50, p90, p99, p999, max, .. }: Summary) -> String {
    format!("p50 {p50:.2} ms, p90 {p90:.2}, p99 {p99:.2}, p99.9 {p999:.2}, max {max:.2}")
}

pub(crate) fn row(out: &mut impl Write, name: impl std::fmt::Display, text: impl std::fmt::Display) -> io::Result<()> {
    writeln!(out, "{:<22} {text}", name.to_string())
}

/// Prints an error, and returns the exit code for it.
pub(crate) fn failure(error: &anyhow::Error) -> ExitCode {
    // If standard error is closed, the message is lost.
    let _ = writeln!(io::stderr(), "error: {error:#}");
    if error.is::<Interrupted>() {
        ExitCode::from(INTERRUPTED)
    } else if error.is::<Misuse>() {
        ExitCode::from(USAGE)
    } else {
        ExitCode::FAILURE
    }
}
