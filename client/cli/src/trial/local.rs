//! The node and the workers of `quorus try` and `quorus drill`, as child processes.
//!
//! Invariant: each child reads a pipe from this process, and cleans up and ends when that pipe closes. So nothing stays
//! behind, however this process ends. The children are in process groups of their own, so Ctrl-C does not reach them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use quorus_sdk::{Client, v1};
use quorus_secrets::is_secret_variable;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
};

use super::{LOOK_EVERY, setup::Setup};
use crate::{
    base::{Failure, programs},
    runs::files,
};

const NODE: &str = "quorusd";
/// After this time, the node counts as frozen, and is killed.
const NODE_ENDS_WITHIN: Duration = Duration::from_secs(20);
/// How many of the children's last log lines an error shows.
const LOG_LINES_SHOWN: usize = 20;

#[derive(Debug, clap::Args)]
pub(crate) struct LocalArgs {
    /// How many commands a worker executes at a time; raised to the largest `slots` of a task
    #[arg(long, short, default_value_t = 8, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    concurrency: u16,
    /// Folder with a file for each secret; `QUORUS_SECRET_<NAME>` in the environment comes first
    #[arg(long, env = "QUORUS_SECRETS_DIR", value_name = "DIR", hide_env_values = true)]
    pub(crate) secrets_dir: Option<PathBuf>,
    /// For steps in containers: podman, docker, or the path of one of them [default: podman if it is installed, else docker]
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) engine: Option<PathBuf>,
    /// Folder with the profiles that steps in containers name
    #[arg(long, value_name = "DIR")]
    pub(crate) profiles: Option<PathBuf>,
    /// Port of the node's API [default: a free one]
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "PORT")]
    port: u16,
    /// Port of the web console [default: a free one]
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "PORT")]
    http_port: u16,
    /// Flags for the node, as for `quorusd serve`
    #[arg(last = true, value_name = "SERVE FLAGS")]
    pub(crate) node_flags: Vec<String>,
}

pub(crate) struct Local {
    /// The address of the node's API.
    pub(crate) endpoint: String,
    /// The address of its web console.
    pub(crate) console: String,
    /// The node, and then the workers.
    children: Vec<Child>,
    /// The queues of the workers, by their kind and labels.
    served: BTreeMap<(&'static str, BTreeMap<String, String>), BTreeSet<String>>,
    /// The folder with the files of the steps.
    storage: PathBuf,
    /// What the children write. The file has no name, so it is gone when they are.
    log: File,
}

impl Local {
    /// Starts the node, waits until it is ready, and starts the workers.
    pub(crate) async fn start(args: &LocalArgs, setup: &Setup) -> Result<Self, Failure> {
        let log = tempfile::tempfile().map_err(|error| Failure::error(format!("can't make a temporary file: {error}")))?;
        let mut local = Self {
            endpoint: String::new(),
            console: String::new(),
            children: Vec::new(),
            served: BTreeMap::new(),
            storage: PathBuf::new(),
            log,
        };
        let mut node = local.command(&programs::beside(NODE), args)?;
        node.args(["dev", "--attached", "--port", &args.port.to_string(), "--http-port", &args.http_port.to_string()]);
        node.args(["--", "--shards", "1", "--log-level", "warn"]);
        // With these variables, the node would send traces to the user's collector.
        node.env_remove("OTEL_EXPORTER_OTLP_ENDPOINT").env_remove("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT");
        let mut node = node.args(&args.node_flags).stdout(Stdio::piped()).spawn().map_err(|error| not_started(&error))?;
        let mut card = String::new();
        if let Some(stdout) = node.stdout.take() {
            BufReader::new(stdout).read_line(&mut card).await?;
        }
        local.children.push(node);
        let card: Value = serde_json::from_str(&card).unwrap_or_default();
        let (Some(grpc), Some(http)) = (card["nodes"][0]["grpc"].as_str(), card["nodes"][0]["http"].as_str()) else {
            local.stop().await;
            return Err(local.failure("the node did not start"));
        };
        (local.endpoint, local.console) = (format!("http://{grpc}"), format!("http://{http}/"));
        let data = card["nodes"][0]["data"].as_str().ok_or_else(|| Failure::error("the node does not name its folder"))?;
        // The node removes its temporary folder, and with it the files of the steps.
        local.storage = Path::new(data).with_file_name("files");
        let storage = &local.storage;
        std::fs::create_dir(storage).map_err(|error| Failure::error(format!("can't make {}: {error}", storage.display())))?;
        for (kind, workers) in [("exec", &setup.workers), ("container", &setup.container_workers)] {
            for (labels, queues) in workers {
                local.start_worker(args, setup, kind, labels, queues)?;
            }
        }
        Ok(local)
    }

    /// Starts a worker, unless others of its kind and with its labels serve these queues.
    fn start_worker(
        &mut self,
        args: &LocalArgs,
        setup: &Setup,
        kind: &'static str,
        labels: &BTreeMap<String, String>,
        queues: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let served = self.served.entry((kind, labels.clone())).or_default();
        if served.is_superset(queues) {
            return Ok(());
        }
        served.extend(queues.iter().cloned());
        let number = self.children.len();
        let mut worker = self.command(&std::env::current_exe()?, args)?;
        let concurrency = setup.slots.max(args.concurrency.into());
        worker.args(["worker", kind, "--attached", &format!("--name=local-{number}"), &format!("--concurrency={concurrency}")]);
        if kind == "container" {
            worker.args(["--allow-image=*", "--run-volumes", "--state"]).arg(self.storage.with_file_name(format!("worker-{number}")));
            for (flag, path) in [("--engine", &args.engine), ("--profiles", &args.profiles)] {
                worker.args(path.iter().flat_map(|path| [OsStr::new(flag), path.as_os_str()]));
            }
        }
        worker.args(queues.iter().map(|queue| format!("--queue={queue}")));
        worker.args(labels.iter().map(|(name, value)| format!("--label={name}={value}")));
        worker.envs(self.variables(args, setup));
        self.children.push(worker.spawn().map_err(|error| Failure::error(format!("can't start a worker: {error}")))?);
        Ok(())
    }

    /// The settings of a worker. Its commands inherit them. So one that calls `quorus` reaches this node, and no context is read.
    pub(crate) fn variables(&self, args: &LocalArgs, setup: &Setup) -> Vec<(&'static str, OsString)> {
        let of_node = [
            ("QUORUS_ENDPOINTS", self.endpoint.clone().into()),
            ("QUORUS_NAMESPACE", setup.workflow.namespace.clone().into()),
            (files::VARIABLE, self.storage.clone().into()),
        ];
        of_node.into_iter().chain(args.secrets_dir.iter().map(|folder| ("QUORUS_SECRETS_DIR", folder.into()))).collect()
    }

    /// Starts workers for the tasks with computed queues or selectors that wait for one.
    async fn start_on_demand(&mut self, args: &LocalArgs, setup: &Setup, client: &Client) -> Result<(), Failure> {
        if setup.on_demand.is_empty() {
            return Ok(());
        }
        let queues = client.list_queues(v1::ListQueuesRequest::default()).await?.queues;
        for status in queues.into_iter().filter(|status| status.without_worker > 0 && status.queue != quorus_engine::BUILTIN_QUEUE) {
            let has_plain = status.waiting > status.demands.iter().map(|demand| demand.waiting).sum();
            let queue = BTreeSet::from([status.queue]);
            for mut labels in status.demands.into_iter().map(|demand| demand.selectors).chain(has_plain.then(BTreeMap::new)) {
                labels.retain(|name, _| !name.starts_with("quorus."));
                setup.on_demand.iter().try_for_each(|kind| self.start_worker(args, setup, kind, &labels, &queue))?;
            }
        }
        Ok(())
    }

    fn command(&self, program: &Path, args: &LocalArgs) -> io::Result<Command> {
        let mut command = Command::new(program);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(self.log.try_clone()?).process_group(0);
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
            command.env_remove(name);
        }
        command.envs(args.secrets_dir.iter().map(|folder| ("QUORUS_SECRETS_DIR", folder)));
        Ok(command)
    }

    /// Starts further workers when they are needed, until a child ends by itself.
    pub(crate) async fn supervise(&mut self, args: &LocalArgs, setup: &Setup, client: &Client) -> Failure {
        // `wait` would close the child's pipe.
        loop {
            match self.children.iter_mut().position(|child| !matches!(child.try_wait(), Ok(None))) {
                Some(0) => return self.failure("the node has ended"),
                Some(_) => return self.failure("a worker has ended"),
                None => tokio::time::sleep(LOOK_EVERY).await,
            }
            if let Err(failure) = self.start_on_demand(args, setup, client).await {
                return failure;
            }
        }
    }

    /// Stops the workers with their commands, and then the node.
    pub(crate) async fn stop(&mut self) {
        while let Some(mut child) = self.children.pop() {
            drop(child.stdin.take());
            let patience = if self.children.is_empty() { NODE_ENDS_WITHIN } else { Duration::MAX };
            if tokio::time::timeout(patience, child.wait()).await.is_err() {
                // Killing fails only for a process that is gone.
                let _ = child.kill().await;
            }
        }
    }

    /// A failure with the end of what the children wrote.
    fn failure(&mut self, what: &str) -> Failure {
        Failure::error(with_log(what, &mut self.log))
    }
}

/// A message, followed by the last lines of a log.
pub(crate) fn with_log(what: &str, file: &mut File) -> String {
    let mut log = Vec::new();
    // Without the log, the message is only shorter.
    let _ = file.rewind().and_then(|()| file.read_to_end(&mut log));
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<&str> = log.lines().collect();
    let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
    if last.is_empty() { what.to_owned() } else { format!("{what}; the log ends with:\n{}", last.join("\n")) }
}

/// True for a variable that is meant for the user's own clusters, such as `QUORUS_JOIN`, `QUORUS_CONFIG` or `QUORUS_KEY`.
pub(crate) fn is_setting(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b"QUORUS_") && !is_secret_variable(name) && name != quorus_language::scale::VARIABLE
}

fn not_started(error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::NotFound {
        return programs::missing("the node", NODE);
    }
    Failure::error(format!("can't start `{NODE}`: {error}"))
}
