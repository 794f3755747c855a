//! Runs the other commands of this program. Only this module knows their command lines.
//!
//! A game day acts on a cluster only through the commands that people and experiments use, each as
//! a separate process. So a command that hangs or crashes can't break the game day.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        game_day::{GameDay, StageSize},
        provider,
    },
    target::addresses,
};
use crate::stage::{
    network::{GATEWAY, Network},
    regions::RoundTrips,
    versions,
};

/// Time limit of the short commands.
const SHORT: Duration = Duration::from_secs(60);
/// Time limit for starting and for stopping a stage.
const STAGE: Duration = Duration::from_secs(120);
/// Time limit for an export and for a judgement.
const LONG: Duration = Duration::from_secs(300);

/// Runs the other commands of this program.
#[derive(Clone, Debug)]
pub struct Tools {
    /// Path of this program.
    pub program: PathBuf,
    /// Additional environment variables of all commands.
    pub environment: Vec<(String, String)>,
}

/// A running cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The cluster as a value of `--target`.
    pub target: String,
    /// Folder of the cluster.
    pub folder: PathBuf,
    /// Endpoints for clients.
    pub endpoints: Vec<String>,
    /// The ledgers of the cluster's own workers.
    pub ledgers: Vec<PathBuf>,
    /// True unless the cluster reports that ended nodes are not restarted.
    pub comes_back: bool,
}

/// The verdict on the evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// No invariant is violated, and enough was tested.
    Valid,
    /// An invariant is violated.
    Violated,
    /// The evidence is not enough to decide.
    Unknown,
}

impl Cluster {
    /// The cluster with its present nodes: some may have joined, and others left. As it was if its file
    /// can't be read.
    #[must_use]
    pub fn with_present_nodes(&self) -> Self {
        let kind = self.target.split_once(':').map_or("stage", |(kind, _)| kind);
        Tools::open(kind, &self.folder).unwrap_or_else(|_| self.clone())
    }
}

impl Tools {
    /// Starts a stage in a folder.
    pub async fn cluster_up(&self, folder: &Path, size: &StageSize) -> anyhow::Result<()> {
        let mut arguments = vec![json!("cluster"), json!("up"), json!("--dir"), json!(folder)];
        arguments.extend([json!("--nodes"), json!(size.nodes), json!("--workers"), json!(size.workers), json!("--detach")]);
        arguments.extend([json!("--disks"), json!(size.disks.word())]);
        // The stage's workers execute the tasks of the workload. Each has a name and a ledger of
        // its own.
        let own = format!("{} worker", self.program.display());
        let worker_command = if size.worker_command.trim().is_empty() { &own } else { &size.worker_command };
        arguments.extend([json!("--worker-command"), json!(worker_command)]);
        if size.network == Network::Namespaces {
            arguments.extend([json!("--network"), json!("namespaces")]);
        }
        if !size.programs.is_empty() {
            arguments.extend([json!("--programs"), json!(versions::flag(&size.programs))]);
        }
        if !size.regions.is_empty() {
            arguments.extend([json!("--regions"), json!(size.regions)]);
        }
        if size.rtt != RoundTrips::default() {
            arguments.extend([json!("--rtt"), json!(size.rtt)]);
        }
        if !size.workload_region.is_empty() {
            arguments.extend([json!("--workload-region"), json!(size.workload_region)]);
        }
        arguments.extend(size.flags.iter().map(|flag| json!(flag)));
        // The check of the services lets nodes call this machine, which a proxy can't reach.
        let mut tools = self.clone();
        tools.environment.push(("NO_PROXY".to_owned(), format!("localhost,127.0.0.1,{GATEWAY}")));
        tools.run(Value::Array(arguments), STAGE).await.context("bringing the stage up")?;
        Ok(())
    }

    /// Stops a stage.
    pub async fn cluster_down(&self, folder: &Path) -> anyhow::Result<()> {
        self.run(json!(["cluster", "down", "--dir", folder]), STAGE).await.context("taking the stage down")?;
        Ok(())
    }

    /// Reads the JSON file in a cluster's folder.
    pub fn open(kind: &str, folder: &Path) -> anyhow::Result<Cluster> {
        let names = [format!("{kind}.json"), "cluster.json".to_owned()];
        let card = names.iter().map(|name| folder.join(name)).find(|path| path.is_file());
        let card = card.with_context(|| format!("{} holds no {}: is the cluster up?", folder.display(), names.join(" and no ")))?;
        let text = std::fs::read(&card).with_context(|| format!("reading {}", card.display()))?;
        let card: Value = serde_json::from_slice(&text).with_context(|| format!("reading {}", card.display()))?;
        anyhow::ensure!(card["secure"] != true, crate::stage::dev::IS_SECURE);
        let comes_back = card["restart"].as_bool().unwrap_or(true);
        let workers = card["workers"].as_array().into_iter().flatten();
        let ledgers = workers.filter_map(|worker| worker["ledger"].as_str()).map(PathBuf::from).collect();
        Ok(Cluster {
            target: format!("{kind}:{}", folder.display()),
            folder: folder.to_owned(),
            endpoints: addresses(&card)?,
            ledgers,
            comes_back,
        })
    }

    /// Succeeds if all nodes are ready.
    pub async fn ready(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.run(json!(["probe", "ready", "--target", cluster.target]), SHORT).await.map(drop)
    }

    /// Succeeds if every run has ended or needs attention.
    pub async fn runs_ended(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.run(json!(["probe", "runs-ended", "--target", cluster.target]), SHORT).await.map(drop)
    }

    /// Measures for some seconds how many steps per second the cluster executes.
    pub async fn steps_per_second(&self, cluster: &Cluster) -> anyhow::Result<u64> {
        let arguments = json!(["probe", "capacity", "--target", cluster.target, "--concurrency", "64", "--each", "2s"]);
        let answer = self.run(arguments, SHORT).await?;
        let printed: Value = serde_json::from_str(answer["stdout"].as_str().unwrap_or_default()).context("reading the capacity")?;
        printed["steps_per_second"].as_u64().context("the measurement has no steps_per_second")
    }

    /// Heals all faults.
    pub async fn heal(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.run(json!(["heal", "--target", cluster.target, "--all"]), SHORT).await.context("healing").map(drop)
    }

    /// Starts the workload: clients that record their operations, and `workers` workers. It keeps each worker busy
    /// until its standard input is closed.
    pub fn workload(&self, cluster: &Cluster, day: &GameDay, workers: u64, seed: u64, results: &Path) -> anyhow::Result<Child> {
        let mut command = self.command("workload", results)?;
        let (load, steady) = (&day.workload, workers + cluster.ledgers.len() as u64 + 1);
        command.args(["--workers", &workers.to_string(), "--steady", &steady.to_string()]).stdin(Stdio::piped());
        command.args(["--patience", &day.bound_seconds.to_string()]);
        command.args(["--endpoints", &cluster.endpoints.join(",")]).args(["--seed", &seed.to_string()]);
        command
            .args(["--runs", &load.runs.to_string(), "--rate", &load.rate.to_string(), "--mix", &load.mix])
            .args(["--misbehaving", &load.misbehaving.to_string()])
            .arg("--results")
            .arg(results);
        command.spawn().context("starting the workload")
    }

    /// Exports the state of all replicas into the results folder.
    pub async fn export(&self, cluster: &Cluster, results: &Path) -> anyhow::Result<()> {
        let arguments = json!(["export", results, "--endpoint", cluster.endpoints.join(",")]);
        self.run(arguments, LONG).await.context("exporting the replicas").map(drop)
    }

    /// Tries all services on each node, and writes the results for the judge.
    pub async fn try_services(&self, cluster: &Cluster, results: &Path) -> anyhow::Result<()> {
        let arguments = json!(["services", results, "--endpoints", cluster.endpoints.join(",")]);
        let answer = self.answer(arguments, 3 * LONG).await.context("trying the services")?;
        anyhow::ensure!(answer["status"] == 0 || answer["status"] == 1, "trying the services: {}", trouble(&answer));
        Ok(())
    }

    /// Judges the evidence in the results folder, and writes `results.json` into it.
    pub async fn judge(&self, results: &Path) -> anyhow::Result<Judgement> {
        let answer = self.answer(json!(["recheck", results]), LONG).await.context("checking the evidence")?;
        match answer["status"].as_i64() {
            Some(0) => Ok(Judgement::Valid),
            Some(1) => Ok(Judgement::Violated),
            // The command also exits with 2 if it fails itself, but then it writes no results.
            Some(2) if results.join("results.json").is_file() => Ok(Judgement::Unknown),
            _ => bail!("checking the evidence: {}", trouble(&answer)),
        }
    }

    fn command(&self, verb: &str, results: &Path) -> anyhow::Result<Command> {
        let log = results.join(format!("{verb}.log"));
        let file = std::fs::File::create(&log).with_context(|| format!("creating {}", log.display()))?;
        let mut command = Command::new(&self.program);
        command.arg(verb).envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).process_group(0).kill_on_drop(true);
        Ok(command)
    }

    async fn answer(&self, arguments: Value, bound: Duration) -> anyhow::Result<Value> {
        // The token that stops the method must not stop these commands, since the clean-up needs
        // them.
        let never = CancellationToken::new();
        provider::run(&self.program.display().to_string(), &arguments, &self.environment, bound, &never).await
    }

    async fn run(&self, arguments: Value, bound: Duration) -> anyhow::Result<Value> {
        let answer = self.answer(arguments, bound).await?;
        if answer["status"] != 0 {
            bail!("{}", trouble(&answer));
        }
        Ok(answer)
    }
}

/// The exit code of a failed command, with its error message.
fn trouble(answer: &Value) -> String {
    let said = |name: &str| answer[name].as_str().unwrap_or_default().trim().to_owned();
    let said = [said("stderr"), said("stdout")].into_iter().find(|said| !said.is_empty()).unwrap_or_default();
    format!("exit code {}: {}", answer["status"], said.trim_start_matches("error: "))
}
