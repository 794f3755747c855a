//! The configuration of a node. Flags win over the environment, and the environment wins over the
//! file. Each value has its origin.
//!
//! One table ([`setting::SETTINGS`]) has all settings. Flags, environment variables, defaults,
//! `config print` and the reference in `docs/operate/configuration.md` follow from it. A layer ([`mod@file`],
//! [`layers`]) only collects texts with their origins. [`mod@resolve`] merges the layers, parses
//! the texts, and checks settings that depend on each other. All mistakes are reported at once,
//! each with its origin.
//!
//! Invariant: a [`Config`] that exists is valid, so no other code has to check it.

pub mod file;
mod inherited;
pub mod layers;
pub mod print;
pub mod problem;
mod resolve;
pub mod setting;
pub mod value;

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use quorus_engine::Timestamp;
use reqwest::Url;

pub use self::{
    problem::{Invalid, Origin, Problem},
    resolve::{Resolved, resolve},
};
use crate::{net::addresses::IpNet, trust::Files};

/// The complete configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The id and the data folder of the node.
    pub node: Node,
    /// The address where the node listens for gRPC, from clients, workers and other nodes.
    pub listen: SocketAddr,
    /// `host:port` where others reach the gRPC port of the node.
    pub advertise: String,
    /// The address where the node listens for HTTP: probes, metrics, version.
    pub http_listen: SocketAddr,
    /// True if this node shows its metrics without a credential, even in a secure cluster.
    pub metrics_without_key: bool,
    /// Whether the HTTP port has the web console, and whether the console can change anything.
    pub console: ConsoleMode,
    /// Where people open the console, if not at `http_listen`. See [`Config::console_address`].
    pub console_url: Option<Url>,
    /// Whether the HTTP port has the API.
    pub http_api: HttpApiMode,
    /// All nodes of the cluster by id, this one included, as `host:port`.
    pub peers: BTreeMap<u64, String>,
    /// Where this node is: its region, zone and host, and other labels.
    pub labels: BTreeMap<String, String>,
    /// True if one of two regions does not start by itself, even if it has most of the nodes.
    pub start_needs_other_region: bool,
    /// Addresses of nodes whose cluster this node joins. Empty if it does not. Otherwise `node.id` is 0,
    /// and `peers` is empty, until the cluster has answered.
    pub join: Vec<String>,
    /// The file with the token that lets this node into a cluster with certificates.
    pub token_file: Option<PathBuf>,
    /// The folder with the credentials that were made before the cluster.
    pub credentials_dir: Option<PathBuf>,
    /// True if a new cluster accepts only encrypted connections.
    pub secure: bool,
    /// True if the node does not warn that others can reach it without encryption.
    pub insecure: bool,
    /// Certificates that the operator provides. Without them, the cluster makes its own.
    pub tls: Option<Files>,
    /// Further host names and addresses for the certificate that this node makes.
    pub tls_names: Vec<String>,
    /// How many nodes make a new cluster: all peers, or 0 to never make one.
    pub bootstrap_expect: usize,
    /// True if a setting asks for a new cluster. A node without `join` and `peers` makes one on a new data folder in any case.
    /// With `join`, which then lists this node, too, the first of the list makes one if all are empty.
    pub asks_for_cluster: bool,
    /// How many nodes a new cluster must have before runs can begin.
    pub nodes: usize,
    /// The backup from which a new cluster is made; `None` if it begins empty.
    pub restore: Option<Restore>,
    /// True if approvals are accepted from people whose identity is not verified. Only used when the cluster
    /// is made.
    pub allow_unverified_approvals: bool,
    /// Number of shards beside group 0. Fixed when the cluster is made.
    pub shards: u32,
    /// True if a setting gives `shards`. Otherwise it is the default, which an existing cluster need not have.
    pub shards_are_given: bool,
    /// A new cluster begins with at least this many Raft groups for its shards.
    pub groups: u32,
    /// Replicas per shard. If the cluster begins with fewer than 3 nodes, and each of them has a replica of every
    /// shard, shards get 3 replicas as soon as there are 3 nodes.
    pub replication_factor: usize,
    /// How long a worker keeps a task after its last acknowledged heartbeat.
    pub lease: Duration,
    /// How long a cancelled attempt may take to stop.
    pub cancel_grace: Duration,
    /// How long ended runs are kept if their workflow does not say it.
    pub retention: Duration,
    /// How long the files of the audit log are kept.
    pub audit_retention: Duration,
    /// How many MiB of the newest files of the audit log are not compressed.
    pub audit_uncompressed_mib: u64,
    /// How long every node must have been able to read a new format of stored data before the
    /// format is activated automatically.
    pub finalize_after: Duration,
    /// After how long the replicas of a node that does not answer are copied to other nodes.
    pub repair_after: Duration,
    /// How often the node reads all of its data to find damage. Zero: never.
    pub scrub_every: Duration,
    /// The folder for the histories of runs that are about to be removed. Without it, they are not
    /// written.
    pub export_dir: Option<PathBuf>,
    /// The URLs of the storages from which the node may read the files of steps.
    pub files: Vec<String>,
    /// The URL that gets a notification for each run that needs attention.
    pub attention_url: Option<Url>,
    /// Where traces of runs are sent. `None` if the node creates no traces.
    pub otlp: Option<Otlp>,
    /// Maximum number of attempts of `http`, `gate` and `emit` steps that this node executes at a
    /// time.
    pub builtin_concurrency: u32,
    /// Private address ranges that `http`, `gate` and `emit` steps may call. Public addresses are
    /// always allowed.
    pub http_allow_private: Vec<IpNet>,
    /// Set if `quorus drill` has started the node. This is no setting.
    pub drill: Option<Drill>,
    /// The folder with a file for each secret.
    pub secrets_dir: Option<PathBuf>,
    /// The folder that must contain the files with secrets of triggers. Without it, they can be
    /// anywhere.
    pub trigger_secrets_dir: Option<PathBuf>,
    /// Times for heartbeats and elections of Raft.
    pub raft: Raft,
    /// Maximum number of requests of each kind at a time. Further ones are refused.
    pub limits: Limits,
    /// The format and the level of the log.
    pub log: Log,
}

/// What `quorus drill` tells its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drill {
    /// Where the drill listens.
    pub socket: PathBuf,
    /// The only hosts that steps may call.
    pub hosts: Vec<String>,
}

/// The backup from which a new cluster is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The URL of the archive.
    pub url: String,
    /// The time whose state is restored; `None` for the latest one.
    pub at: Option<Timestamp>,
    /// True if the old cluster continues, because the new one is only a test.
    pub rehearsal: bool,
    /// The file with the key of the old cluster's root. Without it, the new cluster gets a new root.
    pub root_key: Option<PathBuf>,
}

/// The id and the data folder of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The id of the node. It is unique in the cluster, and never used with another data folder.
    pub id: u64,
    /// True if no setting gives the id. Then a data folder in use decides it, and `id` is that of a new folder.
    pub id_from_folder: bool,
    /// The folder with all data that must survive a restart.
    pub data_dir: PathBuf,
}

/// Times for heartbeats and elections of Raft. Invariant: `2 * heartbeat <= election_min <
/// election_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raft {
    /// How often a leader sends heartbeats to its followers.
    pub heartbeat: Duration,
    /// The shortest time without a heartbeat after which a follower starts an election.
    pub election_min: Duration,
    /// The longest time without a heartbeat after which a follower starts an election.
    pub election_max: Duration,
}

/// Maximum number of requests of each kind at a time. Each kind has its own permits, so that none
/// can starve another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of starts, cancellations, terminations and changes of definitions at a time.
    pub changes: usize,
    /// Maximum number of reads at a time.
    pub reads: usize,
    /// Maximum number of watch streams at a time.
    pub watches: usize,
    /// Maximum number of streams of workers at a time.
    pub workers: usize,
    /// Maximum number of runs that each namespace starts in a second, in a secure cluster. 0 for any number.
    pub starts: u32,
    /// Maximum number of open runs of each namespace in a secure cluster. 0 for any number.
    pub open_runs: u64,
    /// How many MiB the runs of each namespace may store in a secure cluster. 0 for any number.
    pub stored_mib: u64,
    /// Maximum number of definitions of each namespace in a secure cluster. 0 for any number.
    pub definitions: u64,
    /// How many MiB the inputs, outputs and signals of one run may have together. 0 for any number.
    pub run_mib: u64,
    /// Factor for the limits of definitions, schemas and events of triggers. 0 lifts them.
    pub scale: u32,
    /// Starts are refused while the decisions of many runs wait longer than this. 0 for any time.
    pub wait: Duration,
}

impl Limits {
    /// How many bytes the values of one run may have together.
    pub fn run_bytes(&self) -> usize {
        usize::try_from(self.run_mib << 20).ok().filter(|bytes| *bytes > 0).unwrap_or(usize::MAX)
    }
}

/// Whether there is a web console, and whether it can change anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConsoleMode {
    /// The node has no console.
    #[default]
    Off,
    /// The console only shows the state of the cluster.
    Read,
    /// The console also has buttons for changes. Access rules still apply.
    Write,
}

/// Whether the HTTP port has the API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpApiMode {
    /// Only the gRPC port has the API.
    #[default]
    Off,
    /// The HTTP port has the API while the cluster is secure.
    Secure,
    /// The HTTP port has the API, in an open cluster for everybody who reaches it.
    On,
}

/// Where and how traces of runs are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Otlp {
    /// The address to which spans are posted, with its whole path.
    pub url: Url,
    /// The file with headers for the receiver. `None` if they come from the environment.
    pub headers_file: Option<PathBuf>,
    /// How many of a million traces are sent. Callers who send a trace context decide that for their runs themselves.
    pub sampling: u32,
}

/// The format and the level of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The format of the log lines.
    pub format: LogFormat,
    /// A level such as `info`, or directives such as `info,quorus_raft=debug`.
    pub level: String,
    /// True if the log lines of steps are written to standard error, too.
    pub steps: bool,
}

/// The format of the log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people on a terminal, JSON otherwise.
    Auto,
    /// Log lines for people.
    Human,
    /// Log lines as JSON objects.
    Json,
}

impl Config {
    /// The addresses of all nodes, this one included.
    pub fn addresses(&self) -> BTreeMap<u64, String> {
        let mut addresses = self.peers.clone();
        addresses.entry(self.node.id).or_insert_with(|| self.advertise.clone());
        addresses
    }

    /// Where people open the console, with a slash at the end. `None` if the node has none, and no setting names one.
    pub fn console_address(&self, is_secure: bool) -> Option<String> {
        if let Some(url) = &self.console_url {
            return Some(format!("{}{}/", url.origin().ascii_serialization(), url.path().trim_end_matches('/')));
        }
        let address = match self.advertise.rsplit_once(':') {
            Some((host, _)) if self.http_listen.ip().is_unspecified() => {
                format!("{host}:{}", self.http_listen.port())
            }
            _ => self.http_listen.to_string(),
        };
        (self.console != ConsoleMode::Off).then(|| format!("{}://{address}/ui/", if is_secure { "https" } else { "http" }))
    }

    /// The configuration of a node without any settings: a cluster of one node on loopback.
    ///
    /// Tests and simulations start from it and change fields.
    pub fn alone(id: u64, data_dir: impl Into<PathBuf>) -> Self {
        let listen = SocketAddr::from(([127, 0, 0, 1], 7401));
        Self {
            node: Node { id, id_from_folder: true, data_dir: data_dir.into() },
            listen,
            advertise: listen.to_string(),
            http_listen: SocketAddr::from(([127, 0, 0, 1], 8401)),
            metrics_without_key: false,
            console: ConsoleMode::Read,
            console_url: None,
            http_api: HttpApiMode::On,
            peers: BTreeMap::from([(id, listen.to_string())]),
            labels: BTreeMap::new(),
            start_needs_other_region: false,
            join: Vec::new(),
            token_file: None,
            credentials_dir: None,
            secure: false,
            insecure: false,
            tls: None,
            tls_names: Vec::new(),
            bootstrap_expect: 1,
            asks_for_cluster: false,
            nodes: 1,
            restore: None,
            allow_unverified_approvals: false,
            shards: 64,
            shards_are_given: false,
            groups: 1,
            replication_factor: 1,
            lease: Duration::from_secs(30),
            cancel_grace: Duration::from_secs(10),
            retention: Duration::from_secs(30 * 24 * 3600),
            audit_retention: Duration::from_secs(90 * 24 * 3600),
            audit_uncompressed_mib: 128,
            finalize_after: Duration::from_secs(24 * 3600),
            repair_after: Duration::from_secs(600),
            scrub_every: Duration::from_secs(7 * 86_400),
            export_dir: None,
            files: Vec::new(),
            attention_url: None,
            otlp: None,
            builtin_concurrency: 1000,
            http_allow_private: Vec::new(),
            drill: None,
            secrets_dir: None,
            trigger_secrets_dir: None,
            raft: Raft {
                heartbeat: Duration::from_millis(100),
                election_min: Duration::from_millis(300),
                election_max: Duration::from_millis(450),
            },
            limits: Limits {
                changes: 1024,
                reads: 4096,
                watches: 4096,
                workers: 4096,
                starts: 0,
                open_runs: 0,
                stored_mib: 0,
                definitions: 0,
                run_mib: 256,
                scale: 1,
                wait: Duration::from_millis(300),
            },
            log: Log { format: LogFormat::Auto, level: "info".to_owned(), steps: false },
        }
    }
}
