//! Child processes that are killed when this process ends, and that can be killed, paused and
//! stopped.

use std::{
    fs::OpenOptions,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_node_base::child_process::die_with_parent;
use rustix::process::{self, Pid};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

/// What to do if a program is missing.
const REMEDY: &str = "install the package or the archive `quorus` in the version of `quorus-tools`; in a checkout, run: make build";

/// Paths of the programs under test.
#[derive(Clone, Debug)]
pub struct Programs {
    /// The node, `quorusd`.
    pub quorusd: PathBuf,
    /// The client and worker, `quorus`.
    pub quorus: PathBuf,
}

impl Programs {
    /// Links or copies the [installed] programs into `folder`, so that a new build can't change them during a test.
    pub fn borrow_into(folder: &Path) -> anyhow::Result<Self> {
        Self::borrow(installed, folder)
    }

    /// Links or copies the programs from the folder `built` into `folder`.
    pub fn borrow_from(built: &Path, folder: &Path) -> anyhow::Result<Self> {
        Self::borrow(|name| find(name, [built.to_owned()]).with_context(|| format!("{} has no {name}; {REMEDY}", built.display())), folder)
    }

    fn borrow(find: impl Fn(&str) -> anyhow::Result<PathBuf>, folder: &Path) -> anyhow::Result<Self> {
        let borrow = |name: &str| {
            // A hard link to a relative symbolic link would lead nowhere.
            let (from, to) = (find(name)?.canonicalize().with_context(|| format!("finding {name}"))?, folder.join(name));
            // An earlier test in the same folder may have left an older program.
            if to.exists() {
                std::fs::remove_file(&to).with_context(|| format!("replacing {}", to.display()))?;
            }
            // A hard link needs no space, but works only within one file system.
            if std::fs::hard_link(&from, &to).is_err() {
                std::fs::copy(&from, &to).with_context(|| format!("copying {}", from.display()))?;
            }
            anyhow::Ok(to)
        };
        Ok(Self { quorusd: borrow("quorusd")?, quorus: borrow("quorus")? })
    }
}

/// The path of `quorusd` or `quorus`: beside this program, else in `PATH`.
pub fn installed(name: &str) -> anyhow::Result<PathBuf> {
    let this = std::env::current_exe().context("finding this program")?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = this.parent().map(Path::to_owned).into_iter().chain(std::env::split_paths(&path));
    find(name, folders).with_context(|| format!("{name} is neither beside {} nor in PATH; {REMEDY}", this.display()))
}

fn find(name: &str, folders: impl IntoIterator<Item = PathBuf>) -> Option<PathBuf> {
    folders.into_iter().map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// A running child process.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    pid: u32,
}

impl Process {
    /// Starts a command, and appends its output to a log file.
    pub fn start(name: &str, mut command: Command, log: &Path) -> anyhow::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(log).with_context(|| format!("opening {}", log.display()))?;
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        // The child gets a process group of its own, so that Ctrl-C at the terminal only reaches
        // this process.
        command.process_group(0).kill_on_drop(true);
        die_with_parent(&mut command);
        let child = command.spawn().with_context(|| format!("starting {name}"))?;
        let pid = child.id().with_context(|| format!("{name} ended at once"))?;
        Ok(Self { name: name.to_owned(), child, pid })
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Fails if the process has ended.
    pub fn must_live(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("{} ended by itself: {status}", self.name),
        }
    }

    /// The exit status, if the process has ended.
    pub fn status(&mut self) -> std::io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// The exit status as a text, if the process has ended.
    pub fn ended(&mut self) -> Option<String> {
        match self.child.try_wait() {
            Ok(None) => None,
            Ok(Some(status)) => Some(status.to_string()),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        send(self.child.id().with_context(|| format!("{} has ended", self.name))?, signal)
            .with_context(|| format!("signalling {}", self.name))
    }

    /// Kills the process with SIGKILL: no signal handler runs, and no buffer is flushed.
    pub async fn kill(mut self) -> anyhow::Result<()> {
        self.child.kill().await.with_context(|| format!("killing {}", self.name))
    }

    /// Kills the process and all that it has started in its process group, with SIGKILL.
    pub fn kill_group(&self) {
        if let Some(group) = pid_of(self.pid) {
            let _has_ended = process::kill_process_group(group, process::Signal::KILL);
        }
    }

    /// Asks the process to stop, and kills it after `patience`. True if it stopped in order.
    pub async fn stop(mut self, patience: Duration) -> anyhow::Result<bool> {
        // A paused process only handles the request to stop when it continues.
        for signal in [Signal::Stop, Signal::Continue] {
            // Sending fails if the process has ended already, which is fine.
            let _ = self.signal(signal);
        }
        match timeout(patience, self.child.wait()).await {
            Ok(status) => Ok(status?.success()),
            Err(_) => {
                self.child.kill().await?;
                Ok(false)
            }
        }
    }
}

/// The signals that tests send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGKILL: ends the process at once.
    Kill,
    /// SIGTERM: asks the process to stop in order.
    Stop,
    /// SIGSTOP: pauses the process.
    Pause,
    /// SIGCONT: continues a paused process.
    Continue,
}

/// Sends a signal to any process, also to one that is not a child of this process.
pub fn send(pid: u32, signal: Signal) -> std::io::Result<()> {
    let number = match signal {
        Signal::Kill => process::Signal::KILL,
        Signal::Stop => process::Signal::TERM,
        Signal::Pause => process::Signal::STOP,
        Signal::Continue => process::Signal::CONT,
    };
    let pid = pid_of(pid).ok_or(std::io::ErrorKind::InvalidInput)?;
    Ok(process::kill_process(pid, number)?)
}

/// `None` for numbers that `kill` would take for a process group.
pub fn pid_of(id: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(id).ok()?)
}
