//! A cluster on this machine that `quorusd dev` started, as its file `dev.json` describes it.
//! Faults can only act on its processes.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::process::{Signal, send};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::card::NodeCard;

/// Name of the file that `quorusd dev` writes.
const DEV_CARD: &str = "dev.json";
/// How long a node may take to run again after it ended. `quorusd dev --restart` needs two seconds.
const BACK_WITHIN: Duration = Duration::from_secs(10);
/// The line that a fault adds to the log of a node before it ends that node.
pub const END_IS_PLANNED: &str = "quorus-chaos: a fault ends the node";
/// Why the workload and the probes can't work with a secure cluster.
pub const IS_SECURE: &str = "this cluster accepts only encrypted connections, which faults and the workload don't make; start `quorusd dev` without \
    --secure, judge your own runs with `run --target https://HOST:PORT`, or simulate a secure cluster: quorus-chaos sim --features secure";
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// A cluster of `quorusd dev`, named by its folder.
#[derive(Clone, Debug)]
pub struct Dev {
    folder: PathBuf,
}

/// The content of `dev.json`.
#[derive(Clone, Debug, Deserialize)]
pub struct DevCard {
    /// Id of the process that owns the nodes.
    pub pid: u32,
    /// True if a node that ends is started again automatically.
    pub restart: bool,
    /// True if the nodes accept only encrypted connections.
    #[serde(default)]
    pub secure: bool,
    /// The nodes of the cluster.
    pub nodes: Vec<NodeCard>,
}

impl Dev {
    /// Opens the cluster in a folder. Fails if `dev.json` can't be read.
    pub fn open(folder: &Path) -> anyhow::Result<Self> {
        let folder = folder.canonicalize().with_context(|| format!("finding {}", folder.display()))?;
        let dev = Self { folder };
        dev.card()?;
        Ok(dev)
    }

    /// The folder of the cluster.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Reads the present content of `dev.json`.
    pub fn card(&self) -> anyhow::Result<DevCard> {
        let path = self.folder.join(DEV_CARD);
        let text = fs::read(&path).with_context(|| {
            format!(
                "{} has no {DEV_CARD}: is `quorusd dev` running with this folder? It says where its data and logs are",
                self.folder.display()
            )
        })?;
        serde_json::from_slice(&text).with_context(|| format!("reading {}", path.display()))
    }

    /// Sends a signal to a node.
    pub fn signal(&self, id: u64, signal: Signal) -> anyhow::Result<()> {
        let pid = self.pid_of(id)?.with_context(|| format!("node {id} is not alive"))?;
        send(pid, signal).with_context(|| format!("signalling node {id}"))
    }

    /// Ends a node with a signal, and notes in its log that this is planned.
    pub fn end(&self, id: u64, signal: Signal) -> anyhow::Result<()> {
        self.must_restart()?;
        if let Some(node) = self.card()?.nodes.iter().find(|node| node.id == id && node.pid.is_some()) {
            let log = fs::File::options().append(true).open(&node.log);
            log.and_then(|mut log| std::io::Write::write_all(&mut log, format!("{END_IS_PLANNED}\n").as_bytes()))
                .with_context(|| format!("writing {}", node.log.display()))?;
        }
        self.signal(id, signal)
    }

    /// The process id of a node; None if it is not running.
    pub fn pid_of(&self, id: u64) -> anyhow::Result<Option<u32>> {
        let node = self.card()?.nodes.into_iter().find(|node| node.id == id).with_context(|| format!("there is no node {id}"))?;
        Ok(node.pid)
    }

    /// Waits until a node that ended runs again. Only then is the fault healed.
    pub async fn must_come_back(&self, id: u64) -> anyhow::Result<String> {
        let deadline = Instant::now() + BACK_WITHIN;
        while self.pid_of(id)?.is_none() {
            if Instant::now() > deadline {
                bail!("node {id} has not come back after {} s", BACK_WITHIN.as_secs());
            }
            sleep(LOOK_AGAIN).await;
        }
        Ok(String::new())
    }

    /// Fails unless nodes that end are started again.
    pub fn must_restart(&self) -> anyhow::Result<()> {
        if !self.card()?.restart {
            bail!("this cluster does not start a node again that has ended; start it with: quorusd dev --restart");
        }
        Ok(())
    }
}
