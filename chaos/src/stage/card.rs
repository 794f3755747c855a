//! `stage.json`, the file that tells other tools the addresses, processes and files of a stage.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

/// Name of the file in the stage's folder.
pub const STAGE_CARD: &str = "stage.json";
/// Name of the control socket in the stage's folder.
pub const SOCKET: &str = "control.sock";
/// Name of the file with the record of faults in the stage's folder.
pub const NEMESIS: &str = "nemesis.jsonl";
/// Name of the file in the stage's folder that records the processes which ended by themselves.
pub const ENDS: &str = "ends.jsonl";

/// The content of `stage.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Card {
    /// Id of the process that owns the stage.
    pub pid: u32,
    /// Path of the control socket, to which faults are requested.
    pub socket: PathBuf,
    /// Path of the record of faults.
    pub nemesis: PathBuf,
    /// The region in which clients and workers stand; empty without regions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// Endpoints for clients, each through a proxy of its own. Those of the clients' region are first.
    pub endpoints: Vec<String>,
    /// The nodes, in the order of their ids.
    pub nodes: Vec<NodeCard>,
    /// The workers, in the order of their numbers.
    pub workers: Vec<WorkerCard>,
    /// The links, each with its proxy.
    pub links: Vec<LinkCard>,
}

/// A node of a stage.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeCard {
    /// Id of the node.
    pub id: u64,
    /// The node's region; empty without regions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// Process id; None while the node is not running.
    pub pid: Option<u32>,
    /// The node's own address for gRPC, without a proxy, as `host:port`.
    pub grpc: String,
    /// The node's address for HTTP, as `host:port`.
    pub http: String,
    /// Path of the data folder.
    pub data: PathBuf,
    /// Path of the log.
    pub log: PathBuf,
    /// The program with which the node starts. Empty for a cluster of `quorusd dev`, which does not
    /// say it.
    #[serde(default)]
    pub program: PathBuf,
}

/// A worker of a stage.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerCard {
    /// Number of the worker.
    pub number: u64,
    /// Process id; None while the worker is not running.
    pub pid: Option<u32>,
    /// Path of the ledger.
    pub ledger: PathBuf,
    /// Path of the log.
    pub log: PathBuf,
}

/// A link with its proxy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LinkCard {
    /// Name of the link: `link-1-3`, `link-client-3`, `link-worker-2-3`.
    pub name: String,
    /// Port on which the proxy listens.
    pub port: u16,
}

impl Card {
    /// Reads `stage.json` from a stage's folder.
    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(STAGE_CARD);
        if !path.exists() {
            bail!(
                "{} is no stage: it has no {STAGE_CARD}; make one with: quorus-chaos cluster up --dir {}",
                folder.display(),
                folder.display()
            );
        }
        let text = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("reading {}", path.display()))
    }

    /// Writes `stage.json` atomically, so that readers never see a part of it.
    pub fn write(&self, folder: &Path) -> anyhow::Result<()> {
        let path = folder.join(STAGE_CARD);
        let text = serde_json::to_vec_pretty(self)?;
        quorus_secrets::replace_file(&path, &text, 0o666).with_context(|| format!("writing {}", path.display()))
    }
}
