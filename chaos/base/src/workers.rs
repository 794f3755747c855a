//! Workers as real processes, each with a ledger.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_sdk::LedgerEntry;
use tokio::process::Command;

use crate::process::{Process, Signal};

/// How long a worker may take to stop.
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// A worker program with its arguments. The program must read the nodes' addresses from
/// `QUORUS_ENDPOINTS` and its name from `QUORUS_WORKER_NAME`, and accept `--ledger FILE`.
#[derive(Clone, Debug)]
pub struct WorkerProgram {
    /// Path of the program.
    pub program: PathBuf,
    /// Its arguments, without `--ledger`.
    pub arguments: Vec<String>,
    /// Environment variables on top of these.
    pub variables: Vec<(String, String)>,
}

/// Worker processes that run the same program.
#[derive(Debug)]
pub struct Workers {
    folder: PathBuf,
    program: WorkerProgram,
    /// The addresses of the nodes for each worker; each may use proxies of its own.
    endpoints: BTreeMap<u64, Vec<String>>,
    alive: BTreeMap<u64, Process>,
}

impl WorkerProgram {
    /// The worker of the program `quorus`, which executes commands, `concurrency` at a time.
    pub fn exec(program: &Path, concurrency: usize) -> Self {
        let arguments = ["worker", "exec", "--queue", "default", "--concurrency", &concurrency.to_string()].map(str::to_owned).to_vec();
        Self { program: program.to_owned(), arguments, variables: Vec::new() }
    }
}

impl Workers {
    /// Starts `count` workers that execute commands, each `concurrency` at a time.
    pub fn start(program: &Path, folder: &Path, endpoints: &[String], count: usize, concurrency: usize) -> anyhow::Result<Self> {
        let endpoints = (1..=count as u64).map(|number| (number, endpoints.to_vec())).collect();
        Self::start_each(WorkerProgram::exec(program, concurrency), folder, endpoints)
    }

    /// Starts one worker for each list of endpoints, keyed by worker number.
    pub fn start_each(program: WorkerProgram, folder: &Path, endpoints: BTreeMap<u64, Vec<String>>) -> anyhow::Result<Self> {
        let mut workers = Self { folder: folder.to_owned(), program, endpoints, alive: BTreeMap::new() };
        workers.numbers().into_iter().try_for_each(|number| workers.start_worker(number).map(|_| ()))?;
        Ok(workers)
    }

    /// Starts a worker, for the first time or again; returns its process id. It appends to its
    /// existing ledger.
    pub fn start_worker(&mut self, number: u64) -> anyhow::Result<u32> {
        let endpoints = self.endpoints.get(&number).with_context(|| format!("there is no worker {number}"))?;
        if self.alive.contains_key(&number) {
            bail!("worker {number} is running already");
        }
        let mut command = Command::new(&self.program.program);
        command.envs(self.program.variables.iter().map(|(name, value)| (name, value)));
        command.env("QUORUS_WORKER_NAME", format!("worker-{number}"));
        command.env("QUORUS_ENDPOINTS", endpoints.join(",")).args(&self.program.arguments).arg("--ledger").arg(self.ledger_of(number));
        // Faults name workers as their histories do. `quorus worker exec` does not read the variable.
        if self.program.arguments.get(1).is_some_and(|verb| verb == "exec") && !self.program.arguments.iter().any(|flag| flag == "--name") {
            command.args(["--name", &format!("worker-{number}")]);
        }
        let process = Process::start(&format!("worker {number}"), command, &self.log_of(number))?;
        let pid = process.pid();
        self.alive.insert(number, process);
        Ok(pid)
    }

    /// Sets the addresses of the nodes for a worker, from its next start on.
    pub fn set_endpoints(&mut self, number: u64, endpoints: Vec<String>) {
        self.endpoints.insert(number, endpoints);
    }

    /// Kills a worker with SIGKILL.
    pub async fn kill(&mut self, number: u64) -> anyhow::Result<()> {
        self.alive.remove(&number).with_context(|| format!("worker {number} is not alive"))?.kill().await
    }

    /// Sends a signal to a worker.
    pub fn signal(&self, number: u64, signal: Signal) -> anyhow::Result<()> {
        self.alive.get(&number).with_context(|| format!("worker {number} is not alive"))?.signal(signal)
    }

    /// The numbers of all workers, running or not.
    pub fn numbers(&self) -> Vec<u64> {
        self.endpoints.keys().copied().collect()
    }

    /// Process ids of the running workers.
    pub fn pids(&self) -> Vec<u32> {
        self.alive.values().map(Process::pid).collect()
    }

    /// The process id of a worker; None if it is not running.
    pub fn pid_of(&self, number: u64) -> Option<u32> {
        self.alive.get(&number).map(Process::pid)
    }

    /// The path of a worker's ledger.
    pub fn ledger_of(&self, number: u64) -> PathBuf {
        self.folder.join(format!("ledger-{number}.jsonl"))
    }

    /// The path of a worker's log.
    pub fn log_of(&self, number: u64) -> PathBuf {
        self.folder.join(format!("worker-{number}.log"))
    }

    /// Fails if a worker has ended by itself.
    pub fn must_live(&mut self) -> anyhow::Result<()> {
        self.alive.values_mut().try_for_each(Process::must_live)
    }

    /// Forgets workers whose processes ended by themselves; returns their exit statuses by worker
    /// number.
    pub fn bury(&mut self) -> BTreeMap<u64, String> {
        let dead: BTreeMap<u64, String> = self.alive.iter_mut().filter_map(|(number, process)| Some((*number, process.ended()?))).collect();
        self.alive.retain(|number, _| !dead.contains_key(number));
        dead
    }

    /// All ledger lines of all workers.
    pub fn entries(&self) -> anyhow::Result<Vec<LedgerEntry>> {
        let mut entries = Vec::new();
        for ledger in self.numbers().into_iter().map(|number| self.ledger_of(number)) {
            let text = fs::read_to_string(&ledger).with_context(|| format!("reading {}", ledger.display()))?;
            for line in text.lines() {
                entries.push(serde_json::from_str(line).with_context(|| format!("{}: {line}", ledger.display()))?);
            }
        }
        Ok(entries)
    }

    /// Stops all workers.
    pub async fn stop(&mut self) {
        let stops = std::mem::take(&mut self.alive).into_values().map(|process| tokio::spawn(process.stop(STOP_PATIENCE)));
        for stop in stops.collect::<Vec<_>>() {
            // A worker that does not stop in time is killed. Its ledger is complete all the same.
            let _ = stop.await;
        }
    }
}
