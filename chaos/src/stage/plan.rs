//! The settings from which a stage is built.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use quorus_chaos_base::{process::Programs, workers::WorkerProgram};
use serde::{Deserialize, Serialize};

use super::{
    network::{GATEWAY, Network},
    regions::{Places, REGION},
};

/// Default flags of the nodes that differ from a production cluster. Test clients approve steps
/// under names that nobody verifies, and steps call HTTP stubs on this machine.
fn flag_defaults(this_machine: &str) -> [[&str; 2]; 2] {
    [["--unverified-approvals", "allow"], ["--http-allow-private", this_machine]]
}

/// The default timing of nodes that stand in regions.
const REGIONS_PROFILE: [&str; 2] = ["--raft-profile", "region"];

/// The disks on which nodes keep their data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum DiskKind {
    /// The machine's disk
    #[default]
    Plain,
    /// A simulated disk for each node, which can lose power, be full, be slow and fail (FUSE;
    /// Linux, needs root)
    Lossy,
}

impl DiskKind {
    /// The name of the kind on the command line.
    pub fn word(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Lossy => "lossy",
        }
    }
}

/// The settings from which a stage is built.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Folder for data, logs, ledgers and the control socket.
    pub folder: PathBuf,
    /// Number of nodes.
    pub nodes: u64,
    /// Number of workers.
    pub workers: u64,
    /// How many tasks each worker executes concurrently.
    pub concurrency: usize,
    /// Program and arguments of the workers. Empty for `quorus worker exec`.
    pub worker_command: Vec<String>,
    /// Flags for each node, as `quorusd serve` takes them.
    pub flags: Vec<String>,
    /// The disks on which nodes keep their data.
    pub disks: DiskKind,
    /// Folder with `quorusd` and `quorus`. None for the folder of this program.
    pub programs: Option<PathBuf>,
    /// Programs with which single nodes begin, by node id. Others begin with the `quorusd` of
    /// `programs`.
    pub first_programs: BTreeMap<u64, PathBuf>,
    /// The network that connects the nodes.
    pub network: Network,
    /// The regions of nodes, clients and workers, with the delays between them.
    pub places: Places,
    /// Seed for the random choices of the proxies.
    pub seed: u64,
}

impl Plan {
    /// Links or copies the programs into the stage's folder, so that a new build can't change them.
    pub(super) fn borrow_programs(&self) -> anyhow::Result<Programs> {
        match &self.programs {
            Some(built) => Programs::borrow_from(built, &self.folder),
            None => Programs::borrow_into(&self.folder),
        }
    }

    pub(super) fn worker_program(&self, quorus: &Path) -> anyhow::Result<WorkerProgram> {
        let variables = self.places.of_workload().map(|region| (REGION.to_owned(), region.to_owned())).into_iter().collect();
        let Some((program, arguments)) = self.worker_command.split_first() else {
            return Ok(WorkerProgram { variables, ..WorkerProgram::exec(quorus, self.concurrency) });
        };
        // "quorus-chaos" means this program, wherever it is installed.
        let program =
            if program == "quorus-chaos" { std::env::current_exe().context("finding this program")? } else { PathBuf::from(program) };
        Ok(WorkerProgram { program, arguments: arguments.to_vec(), variables })
    }

    /// The flags for each node: the given ones, and defaults for those that are not given.
    pub(super) fn all_flags(&self) -> Vec<String> {
        let is_given =
            |name: &str| self.flags.iter().any(|flag| flag == name || flag.strip_prefix(name).is_some_and(|rest| rest.starts_with('=')));
        let of_regions = (!self.places.is_empty()).then_some(REGIONS_PROFILE);
        let this_machine = match self.network {
            Network::Loopback => "127.0.0.0/8,::1/128".to_owned(),
            Network::Namespaces => format!("{GATEWAY}/32"),
        };
        let defaults =
            flag_defaults(&this_machine).into_iter().chain(of_regions).filter(|[name, _]| !is_given(name)).flatten().map(str::to_owned);
        defaults.chain(self.flags.iter().cloned()).collect()
    }
}
