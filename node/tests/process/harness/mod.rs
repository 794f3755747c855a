//! A real cluster for tests: `quorusd` processes on loopback, each with its own data folder. Tests
//! can kill and restart each node.

use std::{
    path::Path,
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};

pub use quorus_chaos_base::process::Signal;
use quorus_chaos_base::{cluster::free_ports, process::Process};
use quorus_sdk::Client;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

pub mod runs;

mod addresses;
mod calls;
mod disks;

mod secure;
mod worker;

pub use self::{calls::*, worker::*};

/// The number of shards, unless a test sets another. With up to three nodes they are in one group, so one node leads them all.
pub const SHARDS: u32 = 4;
/// The setting with which each of three nodes leads a group.
pub const THREE_GROUPS: (&str, &str) = ("QUORUS_GROUPS", "3");

const QUORUSD: &str = env!("CARGO_BIN_EXE_quorusd");
const POLL: Duration = Duration::from_millis(5);

/// The launcher of game days, with methods that wait for conditions and panic at errors.
pub struct Cluster {
    nodes: quorus_chaos_base::cluster::Cluster,
    settings: Vec<(String, String)>,
    /// Proves to a secure cluster that its clients may do everything but execute tasks.
    pub key: Option<String>,
    dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts a cluster and waits until every node is ready.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Starts three nodes of which each leads a group, for tests in which leaders must work together.
    pub async fn start_three_leaders() -> Self {
        Self::start_with(3, &[THREE_GROUPS]).await
    }

    /// Like [`Self::start`], with settings (`QUORUS_*`) for every node. `{id}` in a value stands
    /// for the node's id.
    pub async fn start_with(count: usize, settings: &[(&str, &str)]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), count, settings).await
    }

    /// Like [`Self::start_with`], but with existing data if `dir` has any: that of node 1 is in the
    /// folder `node-1`.
    pub async fn start_in(dir: tempfile::TempDir, count: usize, settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::plan(dir, count, settings);
        for id in 1..=count as u64 {
            cluster.restart(id);
        }
        cluster.ready().await;
        cluster
    }

    /// Like [`Self::start_in`], but starts no node.
    pub fn plan(dir: tempfile::TempDir, count: usize, settings: &[(&str, &str)]) -> Self {
        let nodes = quorus_chaos_base::cluster::Cluster::plan(Path::new(QUORUSD), dir.path(), count as u64, &[]).unwrap();
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Self { nodes, settings, key: None, dir }
    }

    /// Starts the first node of a cluster that waits for `count` nodes.
    fn init(count: usize, settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::plan(tempfile::tempdir().unwrap(), 0, settings);
        cluster.nodes.expect(Some(count));
        cluster.begin_to_join(1);
        cluster
    }

    /// Starts a cluster of nodes that join the first one, and waits until every node is ready.
    pub async fn start_joining(count: usize) -> Self {
        Self::start_joining_with(count, &[]).await
    }

    /// Like [`Self::start_joining`], with settings for every node.
    pub async fn start_joining_with(count: usize, settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::init(count, settings);
        for id in 2..=count as u64 {
            // The number that a node gets depends on the order in which the nodes ask.
            let first = cluster.client_of(1);
            cluster.begin_to_join(id);
            eventually("the node has joined", || async {
                let status = first.cluster_status().await.ok()?;
                status.nodes.iter().any(|node| node.node_id == id).then_some(())
            })
            .await;
        }
        cluster.ready().await;
        cluster
    }

    /// Starts a new node that joins the cluster, and does not wait for it.
    pub fn begin_to_join(&mut self, id: u64) {
        // A restored cluster skips the numbers of the nodes of its backup.
        while self.nodes.next_number() < id {
            let skipped = self.nodes.add().unwrap();
            self.nodes.forget(skipped);
        }
        assert_eq!(self.nodes.add().unwrap(), id);
        self.restart(id);
    }

    /// Restores a backup into a cluster of one node, and waits until it is ready. `at` is the restored time, and
    /// `settings` are for this node alone.
    pub async fn start_restored(url: &str, at: &str, settings: &[(&str, &str)]) -> Self {
        let mut cluster = Self::init(1, &[&[("QUORUS_RESTORE", url), ("QUORUS_RESTORE_AT", at)], settings].concat());
        cluster.ready().await;
        // Nodes that join must not have these settings.
        cluster.settings.clear();
        cluster
    }

    /// Starts a new node that joins the cluster, and waits until it is ready. `id` is the number that
    /// it will get: the next one that was never used.
    pub async fn join(&mut self, id: u64) {
        self.begin_to_join(id);
        self.ready().await;
    }

    /// Lets a node that is down, and whose data folder was deleted, join as a new one at its old
    /// address. `id` is its new number.
    pub async fn rejoin(&mut self, old: u64, id: u64) {
        assert_eq!(self.nodes.succeed(old).unwrap(), id);
        self.restart(id);
        self.ready().await;
    }

    /// Forgets a node that has left the cluster.
    pub fn forget(&mut self, id: u64) {
        self.nodes.forget(id);
    }

    /// Changes a setting of every node. It takes effect at the next start of a node.
    pub fn set(&mut self, name: &str, value: &str) {
        self.settings.retain(|(other, _)| other != name);
        self.settings.push((name.to_owned(), value.to_owned()));
    }

    /// Starts a cluster with one node in each of these regions. The nodes keep their regions when they restart.
    pub async fn start_in_regions(regions: &[&str], settings: &[(&str, &str)]) -> Self {
        let labels: Vec<_> = (1..).zip(regions).map(|(id, region)| (format!("QUORUS_LABELS@{id}"), format!("region={region}"))).collect();
        let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Self::start_with(regions.len(), &labels.chain(settings.iter().copied()).collect::<Vec<_>>()).await
    }

    /// Starts a node that is down. A setting whose name ends with `@ID` is only for that node.
    pub fn restart(&mut self, id: u64) {
        self.nodes.clear_variables(id);
        self.nodes.set_variable(id, "QUORUS_SHARDS", &SHARDS.to_string());
        for (name, value) in &self.settings {
            let name = name.trim_end_matches(&format!("@{id}"));
            if !name.contains('@') {
                self.nodes.set_variable(id, name, &value.replace("{id}", &id.to_string()));
            }
        }
        self.nodes.start_node(id).unwrap();
    }

    /// Starts a second process of a node that is up, with other ports and another data folder.
    /// Waits until that process ends, and returns its log.
    pub async fn start_twice(&self, id: u64, data: &Path) -> String {
        let mut command = self.nodes.command(id, Path::new(QUORUSD)).unwrap();
        command.env("QUORUS_DATA_DIR", data).env("QUORUS_LISTEN", "127.0.0.1:0").env("QUORUS_HTTP_LISTEN", "127.0.0.2:0");
        let log = tempfile::NamedTempFile::new().unwrap();
        let has_ended = ends(Process::start("the second process", command, log.path()).unwrap()).await;
        let log = std::fs::read_to_string(log).unwrap();
        assert!(has_ended, "the second process goes on: {log}");
        log
    }

    /// Waits until every node that is up is ready.
    pub async fn ready(&self) {
        for id in self.nodes.pids().into_keys() {
            eventually(&format!("node {id} is ready"), || async { http_ok(self.http_port(id), "/readyz").await.then_some(()) }).await;
        }
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, id: u64) {
        self.signal(id, Signal::Kill);
        self.ended(id);
    }

    /// Waits until a node ends by itself, and returns its log.
    pub async fn gave_up(&mut self, id: u64) -> String {
        assert!(ends(self.nodes.take(id).unwrap()).await, "node {id} goes on");
        self.log(id)
    }

    /// Waits until a node has crashed, and returns its id.
    pub async fn crashed(&mut self) -> u64 {
        let crashed = async {
            loop {
                if let Some(id) = self.nodes.pids().into_keys().find(|id| !self.nodes.is_alive(*id)) {
                    assert_eq!(self.ended(id), None, "node {id} has not ended by a signal");
                    return id;
                }
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::time::timeout(LONG, crashed).await.expect("a node crashes")
    }

    /// Stops a node with SIGTERM, and waits for its end. Returns whether its exit code was 0.
    pub fn stop(&mut self, id: u64) -> bool {
        self.signal(id, Signal::Stop);
        self.ended(id) == Some(0)
    }

    /// Waits for the end of a node that stops by itself or after a signal. Returns its exit code.
    pub fn ended(&mut self, id: u64) -> Option<i32> {
        wait(self.nodes.take(id).unwrap()).code()
    }

    /// Sends a signal to the process of a node. After SIGSTOP, waits until all of its threads have stopped.
    pub fn signal(&mut self, id: u64, signal: Signal) {
        let pid = self.pid(id);
        self.nodes.signal(id, signal).unwrap();
        if signal == Signal::Pause {
            // With NOWAIT, `Child` can still wait for the process.
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(Pid::from_raw(pid.cast_signed()).unwrap()), options).unwrap();
        }
    }

    /// The process id of a node that is up.
    pub fn pid(&self, id: u64) -> u32 {
        self.nodes.pids()[&id]
    }

    /// The log of a node.
    pub fn log(&self, id: u64) -> String {
        std::fs::read_to_string(self.nodes.log_of(id)).unwrap_or_default()
    }

    /// The text of a node's `/metrics`.
    pub async fn metrics(&self, id: u64) -> String {
        http_get(self.http_port(id), "/metrics").await.unwrap()
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.endpoints()
    }

    /// The HTTP address of a node.
    pub fn http_address(&self, id: u64) -> String {
        self.nodes.ids().into_iter().zip(self.nodes.http_addresses()).find(|(node, _)| *node == id).unwrap().1
    }

    /// The gRPC address of a node.
    pub fn endpoint_of(&self, id: u64) -> String {
        self.nodes.endpoint(id)
    }

    /// A client of all nodes.
    pub fn client(&self) -> Client {
        Client::with_endpoints(self.endpoints()).unwrap()
    }

    /// A client of one node.
    pub fn client_of(&self, id: u64) -> Client {
        Client::with_endpoints([self.endpoint_of(id)]).unwrap()
    }

    /// The health of a node, from its gRPC health service. `None` if it does not answer.
    pub async fn health_of(&self, id: u64) -> Option<ServingStatus> {
        let channel = tonic::transport::Endpoint::from_shared(self.endpoint_of(id)).unwrap().connect().await.ok()?;
        let answer = HealthClient::new(channel).check(HealthCheckRequest::default()).await.ok()?;
        Some(answer.into_inner().status())
    }

    /// Waits until a shard has a leader, and returns its node.
    pub async fn leader_of(&self, shard: u32) -> u64 {
        let client = self.client();
        eventually(&format!("shard {shard} has a leader"), || async {
            let status = client.cluster_status().await.ok()?;
            let leader = status.shards.iter().find(|status| status.shard == shard)?.leader_node;
            self.nodes.pids().contains_key(&leader).then_some(leader)
        })
        .await
    }

    pub fn http_port(&self, id: u64) -> u16 {
        self.http_address(id).parse::<std::net::SocketAddr>().unwrap().port()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in self.nodes.ids() {
            if let Some(process) = self.nodes.take(id) {
                process.signal(Signal::Kill).ok();
                wait(process);
            }
            if std::thread::panicking() {
                let log = self.log(id);
                let lines: Vec<_> = log.lines().collect();
                eprintln!("--- log of node {id}\n{}", lines[lines.len().saturating_sub(30)..].join("\n"));
            }
        }
    }
}

fn wait(mut process: Process) -> ExitStatus {
    loop {
        match process.status().unwrap() {
            Some(status) => return status,
            None => std::thread::sleep(POLL),
        }
    }
}

/// Waits until a process has ended. Kills it and returns false if it is still running after a while.
async fn ends(mut process: Process) -> bool {
    let ended = async {
        while process.ended().is_none() {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(LONG, ended).await.is_ok()
}

/// The `quorus` program of this workspace, set up for a cluster.
pub fn quorus(cluster: &Cluster) -> Command {
    let program = Path::new(QUORUSD).with_file_name("quorus");
    assert!(program.is_file(), "{} is missing: build the workspace, or `cargo build -p quorus-client`", program.display());
    let mut command = Command::new(program);
    command.env("QUORUS_ENDPOINTS", cluster.endpoints().join(",")).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if cluster.key.is_some() {
        command.env("QUORUS_ENDPOINTS", cluster.secure_endpoints().join(",")).env("QUORUS_CA_FILE", cluster.tls().ca_file.unwrap());
    }
    command
}

/// A port of loopback that no other test gets while this process lives, also while its server is down.
pub fn reserved_port() -> u16 {
    free_ports(1).unwrap()[0]
}

async fn http_ok(port: u16, path: &str) -> bool {
    http_get(port, path).await.is_some_and(|answer| answer.starts_with("HTTP/1.1 200"))
}
