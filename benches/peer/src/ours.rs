//! The cluster, the worker and the clients of Quorus. One process of the load tool starts three
//! nodes and executes the tasks; another one has the clients.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, bail};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    time::{Duration, timeout},
};

use crate::{
    load::Load,
    process::{Process, children, rss_bytes, until},
    report::Sample,
    steady::Steady,
};

const PATIENCE: Duration = Duration::from_secs(90);
/// The prefix of the output line with the addresses of the nodes.
const ENDPOINTS: &str = "endpoints: ";

/// A running cluster of Quorus with its worker.
#[derive(Debug)]
pub(crate) struct Ours {
    worker: Process,
    endpoints: String,
    /// The data folder of each node.
    pub(crate) folders: Vec<PathBuf>,
    /// True if Quorus was built without optimisation. Known after the first load.
    pub(crate) debug_build: bool,
}

impl Ours {
    /// Starts a process of the load tool that starts the nodes, with their default settings, and executes the tasks.
    pub(crate) async fn start(tool: &Path, folder: &Path) -> anyhow::Result<Self> {
        let mut command = Command::new(tool);
        command.args(["worker", "--cluster", "3", "--data"]);
        command.arg(folder.join("quorus")).stdout(Stdio::piped());
        let mut worker = Process::start("quorus-bench worker", &mut command, &folder.join("quorus.log"))?;
        let stdout = worker.child().stdout.take().context("its output")?;
        let mut lines = BufReader::new(stdout).lines();
        let line = timeout(PATIENCE, lines.next_line()).await.context("our nodes took too long to start")??;
        let endpoints = line.as_deref().and_then(|line| line.strip_prefix(ENDPOINTS)).map(ToOwned::to_owned);
        let endpoints = endpoints.with_context(|| format!("our nodes did not start: see {}", folder.join("quorus.log").display()))?;
        let folders = (1..=3).map(|id| folder.join(format!("quorus/node-{id}"))).collect();
        Ok(Self { worker, endpoints, folders, debug_build: false })
    }

    /// Executes a load with clients in a process of their own, and returns the figures.
    pub(crate) async fn drive(&mut self, tool: &Path, load: Load) -> anyhow::Result<Sample> {
        let options = [("--runs", load.runs), ("--warm-up", load.warm_up)];
        let result = self.clients(Command::new(tool).args(["chain", "--quiet"]), load, &options).await?;
        let figure = |value: &Value| value.as_f64().context("a figure is absent from our result");
        let latency = &result["run_latency_ms"];
        Ok(Sample::new(load, figure(&result["seconds"])?, figure(&latency["p50"])?, figure(&latency["p99"])?))
    }

    /// Holds the long load in the same way, and returns the result of the load tool.
    pub(crate) async fn hold(&mut self, tool: &Path, load: Load, options: Steady) -> anyhow::Result<Value> {
        let Steady { periods, period, retention, payload, .. } = options;
        let options = [("--periods", periods), ("--period", period), ("--retention", retention), ("--payload", payload)];
        let options = options.map(|(option, value)| (option, value as usize));
        self.clients(Command::new(tool).args(["steady", "--shape", "text"]), load, &options).await
    }

    /// The tool writes its progress and its errors to the standard error of this process.
    async fn clients(&mut self, command: &mut Command, load: Load, options: &[(&str, usize)]) -> anyhow::Result<Value> {
        command.args(["--no-worker", "-o", "json", "--endpoints", &self.endpoints]);
        for (option, value) in options.iter().chain(&[("--steps", load.steps), ("--concurrency", load.concurrency)]) {
            command.args([option, value.to_string().as_str()]);
        }
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().context("starting our load")?;
        let output = child.wait_with_output().await.context("waiting for our load")?;
        if !output.status.success() {
            bail!("our load ended with {}; its error is above", output.status);
        }
        self.worker.must_live()?;
        let result: Value = serde_json::from_slice(&output.stdout).context("reading our result")?;
        self.debug_build = result["machine"]["debug_build"].as_bool().unwrap_or(false);
        Ok(result)
    }

    /// The process ids of the nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.worker.pid().map(children).unwrap_or_default()
    }

    /// The resident memory of each node. None where the system does not tell it.
    pub(crate) fn rss_bytes(&self) -> Vec<Option<u64>> {
        self.pids().into_iter().map(rss_bytes).collect()
    }

    /// Kills the process with the worker. The nodes end with it; this waits until they have.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        let pids = self.pids();
        self.worker.kill().await?;
        until("the end of our nodes", || async { pids.iter().all(|pid| rss_bytes(*pid).is_none()) }).await
    }
}
