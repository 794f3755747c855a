//! The table of all settings.
//!
//! The name of a setting determines its place in the file, its flag and its environment variable,
//! so that people have to remember only one name: `raft.heartbeat` in the file, `--raft-heartbeat`,
//! `QUORUS_RAFT_HEARTBEAT`. Two flags are shorter (`data-dir` and `node-id` have the name of their
//! table only in the file). The log level can also be set with the usual environment variables.

/// Maximum number of shards.
pub const SHARDS_MAX: u64 = 512;

/// The type of a setting, which determines what its text must look like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A whole number between two bounds, both included.
    Integer(u64, u64),
    /// A duration between two bounds in milliseconds, both included.
    Duration(u64, u64),
    /// An IP address and a port.
    Socket,
    /// A host name or IP address and a port.
    HostPort,
    /// A list of host names or IP addresses with a port, separated by commas.
    HostPorts,
    /// A list of host names or IP addresses, separated by commas.
    Hosts,
    /// True or false. The flag alone means true.
    Switch,
    /// Labels: names with values.
    Labels,
    /// The path of a file.
    File,
    /// The path of a folder.
    Folder,
    /// An http or https URL, or an empty text.
    Url,
    /// The URL of an archive of backups, or an empty text.
    Archive,
    /// Folders and URLs of storages, separated by commas.
    Storages,
    /// A time, or the word `latest`.
    Time,
    /// A word from this list.
    Choice(&'static [&'static str]),
    /// A log level, or directives for the log filter.
    LogFilter,
    /// Node ids with their addresses.
    Peers,
    /// Ranges of addresses, separated by commas.
    Cidrs,
    /// A number from 0 to 1.
    Ratio,
}

/// A setting of the node.
#[derive(Debug)]
pub struct Setting {
    /// The setting's place in the file, for example `raft.heartbeat`.
    pub key: &'static str,
    /// The setting's flag, without the dashes.
    pub flag: &'static str,
    /// Environment variables that are read if the setting's own variable is not set.
    pub env_fallback: &'static [&'static str],
    /// The type of the setting.
    pub kind: Kind,
    /// The default as text; `None` if it depends on other settings, as `about` says.
    pub default: Option<&'static str>,
    /// The help text of the setting, one sentence.
    pub about: &'static str,
}

impl Setting {
    /// The setting's environment variable.
    pub fn env(&self) -> String {
        format!("QUORUS_{}", self.flag.replace('-', "_").to_ascii_uppercase())
    }

    /// The placeholder for the value in the help text.
    pub fn placeholder(&self) -> &'static str {
        match self.kind {
            Kind::Integer(..) => "N",
            Kind::Duration(..) => "DURATION",
            Kind::Socket => "IP:PORT",
            Kind::HostPort => "HOST:PORT",
            Kind::HostPorts => "HOST:PORT,...",
            Kind::Hosts => "HOST,...",
            Kind::Switch => "true|false",
            Kind::Labels => "NAME=VALUE,...",
            Kind::File => "FILE",
            Kind::Folder => "DIR",
            Kind::Url | Kind::Archive => "URL",
            Kind::Storages => "PLACE,...",
            Kind::Time => "TIME",
            Kind::Choice(_) => "WORD",
            Kind::LogFilter => "LEVEL",
            Kind::Peers => "ID=HOST:PORT,...",
            Kind::Cidrs => "RANGE,...",
            Kind::Ratio => "0..1",
        }
    }

    /// Finds a setting by its place in the file.
    pub fn by_key(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }
}

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const PERMITS_MAX: u64 = 1_000_000;
const OPEN_RUNS_MAX: u64 = 1_000_000_000;

const fn setting(key: &'static str, flag: &'static str, kind: Kind, default: Option<&'static str>, about: &'static str) -> Setting {
    Setting { key, flag, env_fallback: &[], kind, default, about }
}

/// All settings, in the order in which people need them.
pub static SETTINGS: &[Setting] = &[
    setting(
        "node.id",
        "node-id",
        Kind::Integer(1, u64::MAX >> 1),
        None,
        "This node's number in peers. Default without peers: that of the data folder, or 1 if the folder is new",
    ),
    setting("node.data_dir", "data-dir", Kind::Folder, Some("quorus-data"), "Folder with all data of the node"),
    setting("listen", "listen", Kind::Socket, Some("127.0.0.1:7401"), "Where to listen for gRPC: clients, workers and peers"),
    setting("advertise", "advertise", Kind::HostPort, None, "Where others reach this node. Default: its entry in peers, else listen"),
    setting("http_listen", "http-listen", Kind::Socket, Some("127.0.0.1:8401"), "Where to listen for HTTP: probes, metrics, version"),
    setting(
        "metrics_without_key",
        "metrics-without-key",
        Kind::Switch,
        Some("false"),
        "Show the metrics without a credential, even in a secure cluster",
    ),
    setting(
        "console",
        "console",
        Kind::Choice(&["off", "read", "write"]),
        None,
        "Whether the HTTP port has the web console, and whether it may change anything. Default: read on a loopback address, else off",
    ),
    setting(
        "console_url",
        "console-url",
        Kind::Url,
        Some(""),
        "Where people open the console, for links of the command line, such as https://example.org/ui/. Default: from http_listen",
    ),
    setting(
        "http_api",
        "http-api",
        Kind::Choice(&["off", "secure", "on"]),
        None,
        "Whether the HTTP port has the API; secure: only in a secure cluster. Default: on for a loopback address, else secure",
    ),
    setting(
        "labels",
        "labels",
        Kind::Labels,
        Some(""),
        "Where this node is: region, zone and host. Replicas of a shard are spread over them",
    ),
    setting(
        "start_needs_other_region",
        "start-needs-other-region",
        Kind::Switch,
        Some("false"),
        "With two regions: if no node of this region runs, start only after one of the other region has answered",
    ),
    setting(
        "join",
        "join",
        Kind::HostPorts,
        Some(""),
        "Take part in the cluster of one of these nodes. With a new data folder, this node gets its number there",
    ),
    setting(
        "init",
        "init",
        Kind::Switch,
        Some("false"),
        "Make a new cluster, unless the data folder is in use. With join: the first of that list makes it, if all of them are empty",
    ),
    setting(
        "token_file",
        "token-file",
        Kind::File,
        Some(""),
        "With join: the file with the token of `quorus nodes token`. Default: QUORUS_JOIN_TOKEN has the token itself",
    ),
    setting(
        "credentials_dir",
        "credentials-dir",
        Kind::Folder,
        Some(""),
        "Folder of `quorusd trust new`, with the root, the secret for joining, and the first keys. Makes a new cluster secure",
    ),
    setting("secure", "secure", Kind::Switch, Some("false"), "With init: the new cluster accepts only encrypted connections"),
    setting("insecure", "insecure", Kind::Switch, Some("false"), "Don't warn that others can reach this node without encryption"),
    setting("tls.cert", "tls-cert", Kind::File, Some(""), "File with this node's certificate. Default: the cluster makes one"),
    setting("tls.key", "tls-key", Kind::File, Some(""), "File with the key of tls.cert"),
    setting("tls.ca", "tls-ca", Kind::File, Some(""), "File with the certificates of the trusted authorities"),
    setting(
        "tls.names",
        "tls-names",
        Kind::Hosts,
        Some(""),
        "Further names and addresses for this node's certificate, such as those of a load balancer",
    ),
    setting(
        "nodes",
        "nodes",
        Kind::Integer(1, 99),
        None,
        "With init: how many nodes must be there before runs can begin. Default: 1, or all in join",
    ),
    setting(
        "restore",
        "restore",
        Kind::Archive,
        Some(""),
        "With init: where the backup is from which the new cluster is made: file:///FOLDER or s3://BUCKET/PREFIX",
    ),
    setting(
        "restore_at",
        "restore-at",
        Kind::Time,
        Some("latest"),
        "With restore: the time whose state is restored, such as 2027-01-31T12:00:00Z",
    ),
    setting(
        "restore_rehearsal",
        "restore-rehearsal",
        Kind::Switch,
        Some("false"),
        "With restore: leave the old cluster running, because the new one is only a test",
    ),
    setting(
        "restore_root_key",
        "restore-root-key",
        Kind::File,
        Some(""),
        "With restore: the file with the key of the old cluster's root, ca.key. Without it, clients need a new ca.pem",
    ),
    setting("peers", "peers", Kind::Peers, None, "All first nodes of a cluster, this one included, as an alternative to init and join"),
    setting(
        "bootstrap_expect",
        "bootstrap-expect",
        Kind::Integer(0, 99),
        None,
        "With peers: how many nodes make a new cluster, all of them, or 0 to never make one. Default: 1 when there are no peers, else 0",
    ),
    setting(
        "unverified_approvals",
        "unverified-approvals",
        Kind::Choice(&["refuse", "allow"]),
        Some("refuse"),
        "Whether approvals count in a new cluster although nobody vouches for the person; later: quorus cluster set",
    ),
    setting("shards", "shards", Kind::Integer(1, SHARDS_MAX), Some("64"), "Number of shards. Fixed when the cluster is made"),
    setting(
        "groups",
        "groups",
        Kind::Integer(1, SHARDS_MAX),
        Some("1"),
        "A new cluster has its shards in at least this many Raft groups. Groups are split when nodes join",
    ),
    setting("replication_factor", "replication-factor", Kind::Integer(1, 9), None, "Replicas per shard. Default: 3, or all nodes if fewer"),
    setting(
        "lease",
        "lease",
        Kind::Duration(SECOND, HOUR),
        Some("30s"),
        "How long a shard may be without a leader until workers lose what they execute; a dead worker loses it after a third more",
    ),
    setting("cancel_grace", "cancel-grace", Kind::Duration(0, HOUR), Some("10s"), "How long a cancelled attempt may take to stop"),
    setting(
        "retention",
        "retention",
        Kind::Duration(SECOND, 100 * 365 * DAY),
        Some("30d"),
        "How long ended runs are kept whose definition does not say it",
    ),
    setting(
        "audit_retention",
        "audit-retention",
        Kind::Duration(DAY, 100 * 365 * DAY),
        Some("90d"),
        "How long this node keeps its audit log: who asked for what",
    ),
    setting(
        "audit_uncompressed_mib",
        "audit-uncompressed-mib",
        Kind::Integer(1, 1 << 30),
        Some("128"),
        "MiB of the newest files of the audit log that stay plain text; older files are compressed with gzip",
    ),
    setting(
        "finalize_after",
        "finalize-after",
        Kind::Duration(0, 100 * 365 * DAY),
        Some("1d"),
        "For how long every node must have read a new format of stored data before it is activated by itself",
    ),
    setting(
        "repair_after",
        "repair-after",
        Kind::Duration(SECOND, 365 * DAY),
        Some("10m"),
        "After how long a node's replicas are copied to other nodes if it does not answer",
    ),
    setting(
        "scrub_every",
        "scrub-every",
        Kind::Duration(0, 365 * DAY),
        Some("7d"),
        "How often the node reads all of its data in the background, to find damage; 0s: never",
    ),
    setting(
        "export_dir",
        "export-dir",
        Kind::Folder,
        Some(""),
        "Folder for the histories of runs that are about to be removed; empty: none are written",
    ),
    setting(
        "files",
        "files",
        Kind::Storages,
        Some(""),
        "Storages of workers from which this node may read the files of steps: folders, or s3://BUCKET/PREFIX. Default: none",
    ),
    setting(
        "attention_url",
        "attention-url",
        Kind::Url,
        Some(""),
        "Where each run that needs attention is told, as a CloudEvent; empty: nowhere",
    ),
    Setting {
        key: "otlp_endpoint",
        flag: "otlp-endpoint",
        env_fallback: &[super::inherited::TRACES_ENDPOINT, super::inherited::ENDPOINT],
        kind: Kind::Url,
        default: Some(""),
        about: "Address to which traces of runs are sent by OTLP over HTTP, such as http://localhost:4318. Empty: no traces",
    },
    setting(
        "otlp_headers_file",
        "otlp-headers-file",
        Kind::File,
        Some(""),
        "File with headers for otlp_endpoint, such as a key. Default: the headers in OTEL_EXPORTER_OTLP_HEADERS",
    ),
    setting(
        "otlp_sampling",
        "otlp-sampling",
        Kind::Ratio,
        Some("1"),
        "Share of the traces that is sent, from 0 to 1. If a caller sends a trace context, its flag decides instead",
    ),
    setting(
        "builtin_concurrency",
        "builtin-concurrency",
        Kind::Integer(1, 100_000),
        Some("1000"),
        "http, gate and emit attempts that this node executes at a time",
    ),
    setting(
        "http_allow_private",
        "http-allow-private",
        Kind::Cidrs,
        Some(""),
        "Private address ranges that http, gate and emit steps may call. Default: none",
    ),
    setting(
        "secrets_dir",
        "secrets-dir",
        Kind::Folder,
        Some(""),
        "Folder with a file per secret. Default: none, only QUORUS_SECRET_* of the environment",
    ),
    setting(
        "trigger_secrets_dir",
        "trigger-secrets-dir",
        Kind::Folder,
        Some(""),
        "Folder in which files with secrets of triggers must lie; empty: anywhere",
    ),
    setting(
        "raft.profile",
        "raft-profile",
        Kind::Choice(&["lan", "region", "wan"]),
        Some("lan"),
        "Sets the defaults of the three times below",
    ),
    setting(
        "raft.heartbeat",
        "raft-heartbeat",
        Kind::Duration(10, 10 * SECOND),
        None,
        "How often a leader tells that it lives. Default: 100ms (lan), 200ms (region), 500ms (wan)",
    ),
    setting(
        "raft.election_min",
        "raft-election-min",
        Kind::Duration(20, MINUTE),
        None,
        "Shortest silence before an election. Default: 300ms (lan), 700ms (region), 2s (wan)",
    ),
    setting(
        "raft.election_max",
        "raft-election-max",
        Kind::Duration(30, MINUTE),
        None,
        "Longest silence before an election. Default: 450ms (lan), 950ms (region), 3s (wan)",
    ),
    setting(
        "limits.changes",
        "limits-changes",
        Kind::Integer(1, PERMITS_MAX),
        Some("1024"),
        "Starts, cancels, terminates and changes of definitions at a time",
    ),
    setting("limits.reads", "limits-reads", Kind::Integer(1, PERMITS_MAX), Some("4096"), "Reads at a time"),
    setting("limits.watches", "limits-watches", Kind::Integer(1, PERMITS_MAX), Some("4096"), "Watch streams at a time"),
    setting("limits.workers", "limits-workers", Kind::Integer(1, PERMITS_MAX), Some("4096"), "Workers' streams at a time"),
    setting(
        "limits.starts",
        "limits-starts",
        Kind::Integer(0, PERMITS_MAX),
        Some("0"),
        "In a secure cluster: runs that each namespace may start in a second on this node; 0: any number",
    ),
    setting(
        "limits.open_runs",
        "limits-open-runs",
        Kind::Integer(0, OPEN_RUNS_MAX),
        Some("0"),
        "In a secure cluster: quota of open runs for each namespace; 0: any number",
    ),
    setting(
        "limits.stored_mib",
        "limits-stored-mib",
        Kind::Integer(0, 1 << 30),
        Some("0"),
        "In a secure cluster: quota of MiB that the runs of each namespace store; 0: any number",
    ),
    setting(
        "limits.definitions",
        "limits-definitions",
        Kind::Integer(0, OPEN_RUNS_MAX),
        Some("0"),
        "In a secure cluster: quota of definitions for each namespace; 0: any number",
    ),
    setting(
        "limits.run_mib",
        "limits-run-mib",
        Kind::Integer(0, 1 << 20),
        Some("256"),
        "MiB of inputs, outputs and signals that one run may hold; 0: any number",
    ),
    setting(
        "limits.scale",
        "limits-scale",
        Kind::Integer(0, 1_000_000),
        Some("1"),
        "Factor for the limits of templates, expressions, schemas and one apply; 0 lifts them",
    ),
    setting(
        "limits.wait",
        "limits-wait",
        Kind::Duration(0, MINUTE),
        None,
        "Starts are refused while the decisions of many runs wait longer than this; 0s: never. Default: raft.election_min",
    ),
    setting(
        "log.format",
        "log-format",
        Kind::Choice(&["auto", "human", "json"]),
        Some("auto"),
        "Shape of a line; auto is human on a terminal",
    ),
    Setting {
        key: "log.level",
        flag: "log-level",
        env_fallback: &["QUORUS_LOG", "RUST_LOG"],
        kind: Kind::LogFilter,
        default: Some("info"),
        about: "A level, or directives such as info,quorus_raft=debug",
    },
    setting("log.steps", "log-steps", Kind::Switch, Some("false"), "Write the log lines of steps to standard error, too, as JSON"),
];
