//! The worker of `quorusd dev --worker`: the program `quorus`, as a child process.

use std::{
    fs::OpenOptions,
    io,
    path::PathBuf,
    process::{ExitStatus, Stdio},
};

use anyhow::{Context as _, bail};
use tokio::process::{Child, ChildStdin, Command};

use super::{Options, child, layout::Layout};

const PROGRAM: &str = "quorus";
/// The variable that names the storage for the files of steps, for workers and for nodes.
pub(super) const FILES: &str = "QUORUS_FILES";
/// How many commands the worker executes at a time.
const CONCURRENCY: &str = "8";
/// How long commands may continue when the cluster is stopped.
const SHUTDOWN_GRACE: &str = "2s";

/// The folder for the worker's files. `None` if there is no worker, or if the environment names a storage.
pub(super) fn own_storage(layout: &Layout, options: &Options) -> Option<PathBuf> {
    let is_named = std::env::var_os(FILES).is_some_and(|place| !place.is_empty());
    (!is_named && !options.worker_queues.is_empty()).then(|| layout.root.join("files"))
}

pub(super) struct Worker {
    child: Child,
    /// When this pipe closes, the worker kills its commands and ends. It closes however this process ends.
    _attached: Option<ChildStdin>,
}

impl Worker {
    /// Starts the program in the folder of this one, or else the one in PATH.
    pub(super) fn start(layout: &Layout, options: &Options) -> anyhow::Result<Self> {
        let beside = std::env::current_exe().ok().map(|this| this.with_file_name(PROGRAM));
        let mut command = Command::new(beside.filter(|path| path.is_file()).unwrap_or_else(|| PROGRAM.into()));
        command
            .args(["worker", "exec", "--attached", "--name", "dev", "--concurrency", CONCURRENCY, "--shutdown-grace", SHUTDOWN_GRACE])
            .args(options.worker_queues.iter().map(|queue| format!("--queue={queue}")))
            .env("QUORUS_ENDPOINTS", layout.endpoints())
            .stdin(Stdio::piped())
            // Ctrl-C must reach only this process, which stops the worker before the nodes.
            .process_group(0);
        if let Some(files) = own_storage(layout, options) {
            std::fs::create_dir_all(&files).with_context(|| format!("making {}", files.display()))?;
            command.env(FILES, files);
        }
        if options.quiet {
            let log = layout.root.join("worker.log");
            command.stderr(OpenOptions::new().create(true).append(true).open(&log).with_context(|| format!("opening {}", log.display()))?);
        }
        match command.spawn() {
            Ok(mut child) => Ok(Self { _attached: child.stdin.take(), child }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                bail!("--worker needs the program `{PROGRAM}`, which is neither beside this one nor in PATH")
            }
            Err(error) => Err(error).context("starting the worker"),
        }
    }

    /// Asks the worker to stop in order.
    pub(super) fn terminate(&self) {
        child::terminate(&self.child);
    }

    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }
}
