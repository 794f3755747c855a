//! Merges the layers, parses the texts, and checks settings that depend on each other.

use std::{collections::BTreeMap, fmt::Display, path::PathBuf, time::Duration};

use super::{
    Config, ConsoleMode, HttpApiMode, Invalid, Limits, Log, LogFormat, Node, Origin, Otlp, Problem, Raft, Restore, inherited,
    layers::Layer,
    problem::did_you_mean,
    setting::{Kind, SETTINGS, Setting},
    value,
};
use crate::trust::Files;

/// A valid configuration, with the origin of each value.
#[derive(Debug)]
pub struct Resolved {
    /// The valid configuration.
    pub config: Config,
    /// All settings in the order of the table: key, value as text, origin.
    pub values: Vec<(&'static str, String, Origin)>,
}

/// Merges layers into a valid configuration; later layers win. If there are mistakes, returns all
/// of them.
///
/// `problems` are the mistakes that were found when the layers were read.
pub fn resolve(layers: impl IntoIterator<Item = Layer>, problems: Vec<Problem>) -> Result<Resolved, Invalid> {
    let mut given = Layer::new();
    given.extend(layers.into_iter().flatten());
    let mut reader = Reader { given, problems, values: BTreeMap::new() };
    let config = reader.config();
    if !reader.problems.is_empty() {
        // Sort the problems by line, because people go through a file from its top.
        reader.problems.sort_by_key(|problem| match problem.origin {
            Origin::File(_, line) => (0, line),
            Origin::Env(_) => (1, 0),
            Origin::Flag(_) => (2, 0),
            Origin::Default(_) => (3, 0),
        });
        return Err(Invalid(reader.problems));
    }
    let mut values = reader.values;
    let values =
        SETTINGS.iter().filter_map(|setting| values.remove(setting.key).map(|(text, origin)| (setting.key, text, origin))).collect();
    Ok(Resolved { config, values })
}

struct Reader {
    given: Layer,
    problems: Vec<Problem>,
    values: BTreeMap<&'static str, (String, Origin)>,
}

impl Reader {
    /// Reads all settings. A setting with a mistake gets a default, so that the others can be
    /// checked, too.
    fn config(&mut self) -> Config {
        let peers_given = self.optional("peers", value::peers);
        let join = self.value("join", value::host_ports);
        let joins = !join.is_empty();
        let init = self.value("init", value::switch);
        self.check_beginning(joins, init, peers_given.is_some());
        let alone = peers_given.is_none();
        let id = match self.optional("node.id", |text| integer("node.id", text)) {
            Some(_) if joins => 0,
            None if joins => 0,
            Some(id) => id,
            None if alone => self.derived("node.id", 1, "no peers"),
            None => {
                let origin = self.origin("peers");
                self.problem(origin, "node.id is needed when peers are given: which of them is this node?");
                1
            }
        };
        let data_dir = PathBuf::from(self.value("node.data_dir", text_of_path));
        let listen = self.value("listen", value::socket);
        let entry = peers_given.as_ref().and_then(|peers| peers.get(&id).cloned());
        let advertise = match self.optional("advertise", value::host_port) {
            Some(advertise) => advertise,
            None => match entry.clone() {
                Some(entry) => self.derived("advertise", entry, "this node's entry in peers"),
                None => self.derived("advertise", listen.to_string(), "listen"),
            },
        };
        if joins && init {
            self.check_founders(&join, &advertise);
        }
        let peers = match peers_given {
            Some(peers) => {
                if entry.is_none() && self.values.contains_key("node.id") {
                    let origin = self.origin("peers");
                    self.problem(origin, &format!("this node ({id}) is not among the peers; name all nodes, this one included"));
                }
                peers
            }
            None => {
                if listen.ip().is_unspecified() && !self.given.contains_key("advertise") {
                    let origin = self.origin("listen");
                    self.problem(origin, &format!("others can't reach {listen}; set advertise to a host and port that they can reach"));
                }
                let peers = if joins { BTreeMap::new() } else { BTreeMap::from([(id, advertise.clone())]) };
                if !joins {
                    self.note("peers", value::format_peers(&peers), Origin::Default(Some("this node alone".to_owned())));
                }
                peers
            }
        };
        let http_listen = self.value("http_listen", value::socket);
        if http_listen == listen {
            let origin = self.origin("http_listen");
            self.problem(origin, &format!("{http_listen} is taken by listen; gRPC and HTTP need a port each"));
        }
        let bootstrap_expect = match self.optional("bootstrap_expect", |text| integer("bootstrap_expect", text)) {
            Some(_) if joins => 0,
            None if joins => 0,
            Some(expect) => expect as usize,
            None if alone => self.derived("bootstrap_expect", 1, "no peers"),
            None => self.derived("bootstrap_expect", 0, "peers are given; a new cluster must be asked for"),
        };
        if bootstrap_expect > peers.len() {
            let origin = self.origin("bootstrap_expect");
            self.problem(origin, &format!("{bootstrap_expect} nodes can't meet: peers names {}", peers.len()));
        } else if bootstrap_expect > 0 && bootstrap_expect <= peers.len() / 2 {
            let origin = self.origin("bootstrap_expect");
            self.problem(origin, &format!("a new cluster is made by all of its nodes, and peers names {}", peers.len()));
        }
        let nodes = match self.optional("nodes", |text| integer("nodes", text)) {
            Some(nodes) => nodes as usize,
            None if joins && init => self.derived("nodes", join.len(), "all in join"),
            None if joins => 0,
            None => self.derived("nodes", peers.len(), if alone { "this node alone" } else { "all peers" }),
        };
        let replication_factor = match self.optional("replication_factor", |text| integer("replication_factor", text)) {
            Some(factor) => factor as usize,
            None => self.derived("replication_factor", if joins && !init { 3 } else { nodes.clamp(1, 3) }, "3, or all nodes if fewer"),
        };
        if !alone && self.given.contains_key("replication_factor") && replication_factor > peers.len() {
            let origin = self.origin("replication_factor");
            self.problem(origin, &format!("{replication_factor} replicas need as many nodes; peers names {}", peers.len()));
        }
        let raft = self.raft();
        let credentials_dir = self.credentials_dir();
        Config {
            node: Node { id, id_from_folder: alone && !joins && !self.given.contains_key("node.id"), data_dir },
            listen,
            advertise,
            http_listen,
            metrics_without_key: self.value("metrics_without_key", value::switch),
            console: self.console(http_listen.ip().is_loopback()),
            console_url: self.value("console_url", value::url),
            http_api: self.http_api(http_listen.ip().is_loopback()),
            peers,
            labels: self.value("labels", value::labels),
            start_needs_other_region: self.value("start_needs_other_region", value::switch),
            join,
            token_file: self.token_file(joins),
            secure: self.secure(joins, init, credentials_dir.is_some()),
            credentials_dir,
            insecure: self.value("insecure", value::switch),
            tls: self.tls(),
            tls_names: self.tls_names(),
            bootstrap_expect,
            asks_for_cluster: init || (!alone && bootstrap_expect > 0),
            nodes,
            restore: self.restore(init),
            allow_unverified_approvals: self.value("unverified_approvals", |text| choice("unverified_approvals", text)) == "allow",
            shards: self.integer("shards") as u32,
            groups: self.integer("groups") as u32,
            shards_are_given: self.given.contains_key("shards"),
            replication_factor,
            lease: self.value("lease", |text| duration("lease", text)),
            cancel_grace: self.value("cancel_grace", |text| duration("cancel_grace", text)),
            retention: self.value("retention", |text| duration("retention", text)),
            audit_retention: self.value("audit_retention", |text| duration("audit_retention", text)),
            audit_uncompressed_mib: self.integer("audit_uncompressed_mib"),
            finalize_after: self.value("finalize_after", |text| duration("finalize_after", text)),
            repair_after: self.value("repair_after", |text| duration("repair_after", text)),
            scrub_every: self.value("scrub_every", |text| duration("scrub_every", text)),
            export_dir: self.folder("export_dir"),
            files: self.value("files", value::storages),
            attention_url: self.value("attention_url", value::url),
            otlp: self.otlp(),
            builtin_concurrency: self.integer("builtin_concurrency") as u32,
            http_allow_private: self.value("http_allow_private", value::cidrs),
            drill: None,
            secrets_dir: self.folder("secrets_dir"),
            trigger_secrets_dir: self.folder("trigger_secrets_dir"),
            raft,
            limits: Limits {
                changes: self.integer("limits.changes") as usize,
                reads: self.integer("limits.reads") as usize,
                watches: self.integer("limits.watches") as usize,
                workers: self.integer("limits.workers") as usize,
                starts: self.integer("limits.starts") as u32,
                open_runs: self.integer("limits.open_runs"),
                stored_mib: self.integer("limits.stored_mib"),
                definitions: self.integer("limits.definitions"),
                run_mib: self.integer("limits.run_mib"),
                scale: self.integer("limits.scale") as u32,
                wait: self.wait(raft.election_min),
            },
            log: self.log(),
        }
    }

    /// Slow networks and disks need long times for elections, and they also let decisions wait longer.
    fn wait(&mut self, election_min: Duration) -> Duration {
        self.optional("limits.wait", |text| duration("limits.wait", text)).unwrap_or_else(|| {
            self.note("limits.wait", value::format_duration(election_min), Origin::Default(Some("raft.election_min".to_owned())));
            election_min
        })
    }

    /// Checks that the settings for getting into a cluster fit together.
    fn check_beginning(&mut self, joins: bool, init: bool, has_peers: bool) {
        if joins {
            let clashes = [
                ("node.id", "the cluster gives this node its number: leave node.id out"),
                ("peers", "a node that joins learns the other nodes from the cluster: give either join or peers"),
                ("bootstrap_expect", "a node that joins makes no cluster: leave bootstrap_expect out"),
                ("nodes", "nodes is about a new cluster, and this node joins one: leave it out"),
            ];
            for (key, message) in clashes.into_iter().filter(|(key, _)| !init || *key != "nodes") {
                if let Some(origin) = self.given.get(key).map(|given| given.origin.clone()) {
                    self.problem(origin, message);
                }
            }
        } else if init && has_peers {
            let origin = self.origin("init");
            self.problem(origin, "init makes a cluster that other nodes join: give either init or peers");
        }
    }

    /// Checks the list of nodes of which the first may make the cluster.
    fn check_founders(&mut self, join: &[String], advertise: &str) {
        let origin = self.origin("join");
        if !join.iter().any(|address| address == advertise) {
            let message = format!("with init, join lists all nodes, this one included: add {advertise}, or correct advertise");
            self.problem(origin.clone(), &message);
        }
        if let Some(twice) = join.iter().find(|address| join.iter().filter(|other| other == address).count() > 1) {
            self.problem(origin, &format!("join lists {twice} twice"));
        }
    }

    /// Chooses the mode of the console. By default, there is one only on a loopback address, so that nobody exposes
    /// all runs to the network by accident.
    fn console(&mut self, is_loopback: bool) -> ConsoleMode {
        let word = match self.optional("console", |text| choice("console", text)) {
            Some(word) => word,
            None if is_loopback => self.derived("console", "read", "http_listen is a loopback address").to_owned(),
            None => self.derived("console", "off", "others can reach http_listen").to_owned(),
        };
        match word.as_str() {
            "read" => ConsoleMode::Read,
            "write" => ConsoleMode::Write,
            _ => ConsoleMode::Off,
        }
    }

    /// Operators open the HTTP port for monitoring. By default, that must not let everybody change an open cluster.
    fn http_api(&mut self, is_loopback: bool) -> HttpApiMode {
        let word = match self.optional("http_api", |text| choice("http_api", text)) {
            Some(word) => word,
            None if is_loopback => self.derived("http_api", "on", "http_listen is a loopback address").to_owned(),
            None => self.derived("http_api", "secure", "others can reach http_listen").to_owned(),
        };
        match word.as_str() {
            "on" => HttpApiMode::On,
            "secure" => HttpApiMode::Secure,
            _ => HttpApiMode::Off,
        }
    }

    fn token_file(&mut self, joins: bool) -> Option<PathBuf> {
        let file = self.folder("token_file");
        if file.is_some() && !joins {
            let origin = self.origin("token_file");
            self.problem(origin, "a token lets a node into a cluster: give join, too");
        }
        file
    }

    fn credentials_dir(&mut self) -> Option<PathBuf> {
        let folder = self.folder("credentials_dir")?;
        let clashes = [
            ("peers", "nodes with credentials_dir make their cluster with init and join: leave peers out"),
            ("token_file", "credentials_dir has the secret for joining: leave token_file out"),
            ("tls.cert", "with credentials_dir, the cluster makes its certificates: give either it or tls.cert"),
        ];
        for (key, message) in clashes {
            if let Some(origin) = self.given.get(key).filter(|given| !given.text.is_empty()).map(|given| given.origin.clone()) {
                self.problem(origin, message);
            }
        }
        Some(folder)
    }

    fn secure(&mut self, joins: bool, init: bool, has_credentials: bool) -> bool {
        let may_found = init || !joins;
        if may_found && has_credentials && !self.given.contains_key("secure") {
            return self.derived("secure", true, "credentials_dir is given");
        }
        let secure = self.value("secure", value::switch);
        let origin = self.origin("secure");
        if secure && !may_found {
            self.problem(origin, "secure is about a new cluster, and this node joins one: leave it out");
        } else if secure && joins && !has_credentials {
            self.problem(origin, "with init and join, a secure cluster needs credentials_dir: `quorusd trust new` makes that folder");
        } else if !secure && may_found && has_credentials {
            self.problem(origin, "credentials_dir makes a new cluster secure: leave one of the two out");
        }
        secure && may_found
    }

    fn tls_names(&mut self) -> Vec<String> {
        let names = self.value("tls.names", value::hosts);
        if !names.is_empty() && self.given.get("tls.cert").is_some_and(|cert| !cert.text.is_empty()) {
            let origin = self.origin("tls.names");
            self.problem(origin, "the node can't add names to tls.cert: have them put into that certificate, and leave tls.names out");
        }
        names
    }

    fn tls(&mut self) -> Option<Files> {
        match ["tls.cert", "tls.key", "tls.ca"].map(|key| self.folder(key)) {
            [Some(cert), Some(key), Some(ca)] => Some(Files { cert, key, ca }),
            [None, None, None] => None,
            _ => {
                let given = ["tls.cert", "tls.key", "tls.ca"].into_iter().find(|key| self.given.contains_key(key));
                let origin = given.map_or(Origin::Default(None), |key| self.origin(key));
                self.problem(origin, "tls.cert, tls.key and tls.ca belong together: give all three");
                None
            }
        }
    }

    fn restore(&mut self, init: bool) -> Option<Restore> {
        let (url, at) = (self.value("restore", value::archive), self.value("restore_at", value::time));
        let rehearsal = self.value("restore_rehearsal", value::switch);
        if url.is_some() && !init {
            let origin = self.origin("restore");
            self.problem(origin, "a backup is restored into a new cluster, which other nodes join afterwards: give init, too");
        }
        if url.is_none() && at.is_some() {
            let origin = self.origin("restore_at");
            self.problem(origin, "restore_at needs restore: where is the backup?");
        }
        let root_key = self.folder("restore_root_key");
        if root_key.is_some() {
            let origin = self.origin("restore_root_key");
            if url.is_none() {
                self.problem(origin, "restore_root_key needs restore: where is the backup?");
            } else if self.given.get("tls.cert").is_some_and(|cert| !cert.text.is_empty()) {
                self.problem(origin, "with tls.cert, the cluster has no root of its own: leave restore_root_key out");
            }
        }
        url.map(|url| Restore { url, at, rehearsal, root_key })
    }

    fn otlp(&mut self) -> Option<Otlp> {
        let endpoint = self.value("otlp_endpoint", value::url);
        let (headers_file, sampling) = (self.folder("otlp_headers_file"), self.value("otlp_sampling", value::ratio));
        let is_whole = matches!(self.origin("otlp_endpoint"), Origin::Env(name) if name == inherited::TRACES_ENDPOINT);
        endpoint.map(|url| Otlp { url: if is_whole { url } else { value::url_of_traces(url) }, headers_file, sampling })
    }

    fn raft(&mut self) -> Raft {
        let profile = self.value("raft.profile", |text| choice("raft.profile", text));
        let (heartbeat, election_min, election_max) = match profile.as_str() {
            "wan" => (500, 2_000, 3_000),
            "region" => (200, 700, 950),
            _ => (100, 300, 450),
        };
        let note = format!("profile {profile}");
        let mut time = |key: &'static str, default_ms: u64| match self.optional(key, |text| duration(key, text)) {
            Some(time) => time,
            None => {
                let time = Duration::from_millis(default_ms);
                self.note(key, value::format_duration(time), Origin::Default(Some(note.clone())));
                time
            }
        };
        let raft = Raft {
            heartbeat: time("raft.heartbeat", heartbeat),
            election_min: time("raft.election_min", election_min),
            election_max: time("raft.election_max", election_max),
        };
        if raft.election_min < raft.heartbeat * 2 {
            let origin = self.origin("raft.election_min");
            let least = value::format_duration(raft.heartbeat * 2);
            self.problem(
                origin,
                &format!("raft.election_min must be at least two heartbeats ({least}), else one lost message is an election"),
            );
        }
        if raft.election_max <= raft.election_min {
            let origin = self.origin("raft.election_max");
            let least = value::format_duration(raft.election_min);
            self.problem(origin, &format!("raft.election_max must be longer than raft.election_min ({least}), so that candidates differ"));
        }
        raft
    }

    fn log(&mut self) -> Log {
        let format = match self.value("log.format", |text| choice("log.format", text)).as_str() {
            "human" => LogFormat::Human,
            "json" => LogFormat::Json,
            _ => LogFormat::Auto,
        };
        let level = self.value("log.level", value::log_filter);
        Log { format, level, steps: self.value("log.steps", value::switch) }
    }

    /// The path of an optional folder; `None` if it is empty.
    fn folder(&mut self, key: &'static str) -> Option<PathBuf> {
        Some(self.value(key, |text| Ok(PathBuf::from(text)))).filter(|folder| !folder.as_os_str().is_empty())
    }

    fn integer(&mut self, key: &'static str) -> u64 {
        self.value(key, |text| integer(key, text))
    }

    /// The value of a setting, or its default if no layer has it.
    fn value<T>(&mut self, key: &'static str, parse: impl Fn(&str) -> Result<T, String>) -> T {
        if let Some(value) = self.optional(key, &parse) {
            return value;
        }
        let default = Setting::by_key(key).and_then(|setting| setting.default).unwrap_or_default();
        if !self.values.contains_key(key) {
            self.note(key, default.to_owned(), Origin::Default(None));
        }
        #[expect(clippy::unwrap_used, reason = "the defaults are constants, and a test parses all of them")]
        parse(default).ok().unwrap()
    }

    /// The value of a setting; `None` if no layer has it, or if it has a mistake.
    fn optional<T>(&mut self, key: &'static str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let given = self.given.get(key)?.clone();
        let parsed = parse(&given.text);
        self.note(key, given.text, given.origin.clone());
        match parsed {
            Ok(value) => Some(value),
            Err(message) => {
                self.problem(given.origin, &format!("{key}: {message}"));
                None
            }
        }
    }

    fn derived<T: Display>(&mut self, key: &'static str, value: T, note: &str) -> T {
        // If the given text had a mistake, keep its origin.
        if !self.values.contains_key(key) {
            self.note(key, value.to_string(), Origin::Default(Some(note.to_owned())));
        }
        value
    }

    fn note(&mut self, key: &'static str, text: String, origin: Origin) {
        self.values.insert(key, (text, origin));
    }

    fn origin(&self, key: &str) -> Origin {
        self.values.get(key).map_or(Origin::Default(None), |(_, origin)| origin.clone())
    }

    fn problem(&mut self, origin: Origin, message: &str) {
        self.problems.push(Problem::new(origin, message));
    }
}

fn bounds(key: &str) -> Kind {
    Setting::by_key(key).map_or(Kind::Folder, |setting| setting.kind)
}

fn integer(key: &str, text: &str) -> Result<u64, String> {
    let number: u64 = text.trim().parse().map_err(|_| format!("'{text}' is not a whole number"))?;
    match bounds(key) {
        Kind::Integer(min, max) if number < min || number > max => Err(format!("{number} is out of range: {min} to {max}")),
        _ => Ok(number),
    }
}

fn duration(key: &str, text: &str) -> Result<Duration, String> {
    let duration = value::duration(text)?;
    let (min, max) = match bounds(key) {
        Kind::Duration(min, max) => (Duration::from_millis(min), Duration::from_millis(max)),
        _ => (Duration::ZERO, Duration::MAX),
    };
    if duration < min || duration > max {
        return Err(format!("'{text}' is out of range: {} to {}", value::format_duration(min), value::format_duration(max)));
    }
    Ok(duration)
}

fn choice(key: &str, text: &str) -> Result<String, String> {
    let Kind::Choice(words) = bounds(key) else { return Ok(text.to_owned()) };
    if words.contains(&text) {
        return Ok(text.to_owned());
    }
    Err(format!("'{text}' is not one of {}{}", words.join(", "), did_you_mean(text, words.iter().copied())))
}

fn text_of_path(text: &str) -> Result<String, String> {
    if text.trim().is_empty() { Err("the path is empty".to_owned()) } else { Ok(text.to_owned()) }
}
