//! An extension of the format with the settings of a game day. Other runners ignore it.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::stage::{
    DiskKind,
    network::Network,
    regions::{Places, Regions, RoundTrips},
};

/// Name of the extension under `extensions`.
pub const NAME: &str = "quorus";

/// The settings of a game day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GameDay {
    /// Name of the extension, always `quorus`.
    pub name: String,
    /// Description of what the faults can affect at most.
    pub blast_radius: String,
    /// Descriptions of the situations in which people should stop the game day.
    pub abort_conditions: Vec<String>,
    /// Size and kind of the stage.
    pub stage: StageSize,
    /// The workload during the experiment.
    pub workload: Load,
    /// A filter for the team's own runs, which are then judged instead of a workload. Empty for all runs of the namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runs_of: Option<String>,
    /// The steps of own runs that do no harm if they are executed twice, as `step` or `workflow/step`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub safe_to_repeat: Vec<String>,
    /// Seconds between the start of the workload and the first fault.
    pub settle_seconds: u64,
    /// Seconds after healing in which all runs must have ended.
    pub end_within_seconds: u64,
    /// Time limit of the whole game day in seconds.
    pub bound_seconds: u64,
    /// The least counts of faults and paths, by the names of the coverage. If one is not reached,
    /// the verdict is unknown.
    pub expects: BTreeMap<String, u64>,
}

/// Size and kind of a stage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StageSize {
    /// Number of nodes.
    pub nodes: u64,
    /// Number of workers.
    pub workers: u64,
    /// Program and arguments of the workers, separated by spaces; empty for `quorus-chaos worker`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub worker_command: String,
    /// The network that connects the nodes.
    pub network: Network,
    /// The disks of the nodes: `plain`, or `lossy` for simulated disks with faults.
    pub disks: DiskKind,
    /// Programs with which single nodes begin, by node id. Other nodes begin with the `quorusd`
    /// beside this program.
    pub programs: BTreeMap<u64, PathBuf>,
    /// The regions with their nodes, such as `eu=1,2:us=3,4:ap=5`.
    pub regions: Regions,
    /// The round trips between regions, such as `60ms` or `eu-us=80ms,eu-ap=200ms`.
    pub rtt: RoundTrips,
    /// The region in which clients and workers stand; empty for the first one.
    pub workload_region: String,
    /// Additional flags for `quorus-chaos cluster up`.
    pub flags: Vec<String>,
}

/// The workload during an experiment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Load {
    /// Name of the mix of workflows.
    pub mix: String,
    /// Number of runs.
    pub runs: u64,
    /// Started runs per second. A game day chooses a lower rate if its cluster is too slow for this one.
    pub rate: u64,
    /// Number of additional workers that break the protocol on purpose: their outcomes come twice,
    /// late or never.
    pub misbehaving: u64,
}

impl Default for GameDay {
    fn default() -> Self {
        Self {
            name: NAME.to_owned(),
            blast_radius: String::new(),
            abort_conditions: Vec::new(),
            stage: StageSize::default(),
            workload: Load::default(),
            runs_of: None,
            safe_to_repeat: Vec::new(),
            settle_seconds: 3,
            end_within_seconds: 120,
            bound_seconds: 600,
            expects: BTreeMap::new(),
        }
    }
}

impl Default for StageSize {
    fn default() -> Self {
        Self {
            nodes: 3,
            workers: 2,
            worker_command: String::new(),
            network: Network::Loopback,
            disks: DiskKind::Plain,
            programs: BTreeMap::new(),
            regions: Regions::default(),
            rtt: RoundTrips::default(),
            workload_region: String::new(),
            flags: Vec::new(),
        }
    }
}

impl StageSize {
    /// Where nodes, clients and workers stand. Fails if that does not fit together.
    pub fn places(&self) -> anyhow::Result<Places> {
        Places::new(self.regions.clone(), self.rtt.clone(), &self.workload_region, self.nodes)
    }
}

impl Default for Load {
    fn default() -> Self {
        Self { mix: "default".to_owned(), runs: 200, rate: 10, misbehaving: 0 }
    }
}
