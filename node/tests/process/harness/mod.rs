//! A real cluster for tests: `quorusd` processes on loopback, each with its own data folder. Tests
//! can kill and restart each node.

use std::{
    net::SocketAddr,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

pub use quorus_chaos_base::process::Signal;
use quorus_chaos_base::{
    cluster::free_ports,
    process::send,
    serve::{Entrance, serve},
};
use quorus_client::Client;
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

pub struct Cluster {
    nodes: Vec<Node>,
    settings: Vec<(String, String)>,
    /// Proves to a secure cluster that its clients may do everything but execute tasks.
    pub key: Option<String>,
    _dir: tempfile::TempDir,
}

struct Node {
    id: u64,
    grpc: u16,
    http: u16,
    data: PathBuf,
    child: Option<Child>,
    begins: Begins,
}

/// How a node gets into its cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Begins {
    /// With all first nodes in `peers`.
    WithPeers,
    /// It makes a cluster that waits for so many nodes.
    Init(usize),
    /// It joins the other nodes.
    Joins,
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
        let node = |index: usize| Node {
            id: index as u64 + 1,
            grpc: reserved_port(),
            http: reserved_port(),
            data: dir.path().join(format!("node-{}", index + 1)),
            child: None,
            begins: Begins::WithPeers,
        };
        let nodes = (0..count).map(node).collect();
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let mut cluster = Self { nodes, settings, key: None, _dir: dir };
        for id in 1..=count as u64 {
            cluster.restart(id);
        }
        cluster.ready().await;
        cluster
    }

    /// Starts a cluster of nodes that join the first one, and waits until every node is ready.
    pub async fn start_joining(count: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Self { nodes: Vec::new(), settings: Vec::new(), key: None, _dir: dir };
        cluster.add(1, Begins::Init(count));
        for id in 2..=count as u64 {
            // The number that a node gets depends on the order in which the nodes ask.
            let first = cluster.client_of(1);
            cluster.add(id, Begins::Joins);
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
        self.add(id, Begins::Joins);
    }

    /// Restores a backup into a cluster of one node, and waits until it is ready. `at` is the restored time, and
    /// `settings` are for this node alone.
    pub async fn start_restored(url: &str, at: &str, settings: &[(&str, &str)]) -> Self {
        let settings = [("QUORUS_RESTORE", url), ("QUORUS_RESTORE_AT", at)].into_iter().chain(settings.iter().copied());
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut cluster = Self { nodes: Vec::new(), settings, key: None, _dir: tempfile::tempdir().unwrap() };
        cluster.add(1, Begins::Init(1));
        cluster.ready().await;
        // Nodes that join must not have these settings.
        cluster.settings.clear();
        cluster
    }

    /// Starts a new node that joins the cluster, and waits until it is ready. `id` is the number that
    /// it will get: the next one that was never used.
    pub async fn join(&mut self, id: u64) {
        self.add(id, Begins::Joins);
        self.ready().await;
    }

    fn add(&mut self, id: u64, begins: Begins) {
        let data = self._dir.path().join(format!("node-{id}"));
        self.nodes.push(Node { id, grpc: reserved_port(), http: reserved_port(), data, child: None, begins });
        self.restart(id);
    }

    /// Lets a node that is down, and whose data folder was deleted, join as a new one at its old
    /// address. `id` is its new number.
    pub async fn rejoin(&mut self, old: u64, id: u64) {
        let node = self.node(old);
        (node.id, node.begins) = (id, Begins::Joins);
        self.restart(id);
        self.ready().await;
    }

    /// Forgets a node that has left the cluster.
    pub fn forget(&mut self, id: u64) {
        self.nodes.retain(|node| node.id != id);
    }

    /// Changes a setting of every node. It takes effect at the next start of a node.
    pub fn set(&mut self, name: &str, value: &str) {
        self.settings.retain(|(other, _)| other != name);
        self.settings.push((name.to_owned(), value.to_owned()));
    }

    /// Starts a node that is down.
    pub fn restart(&mut self, id: u64) {
        let node = self.nodes.iter().find(|node| node.id == id).unwrap();
        assert!(node.child.is_none(), "node {id} is up");
        let child = self.program(node, &node.data).spawn().unwrap();
        self.node(id).child = Some(child);
    }

    /// Starts a second process of a node that is up, with other ports and another data folder.
    /// Waits until that process ends, and returns its log.
    pub async fn start_twice(&self, id: u64, data: &Path) -> String {
        let node = self.nodes.iter().find(|node| node.id == id).unwrap();
        let mut program = self.program(node, data);
        let mut child = program.env("QUORUS_LISTEN", "127.0.0.1:0").env("QUORUS_HTTP_LISTEN", "127.0.0.2:0").spawn().unwrap();
        let log = || std::fs::read_to_string(data.join("log")).unwrap();
        if !ends(&mut child).await {
            child.kill().unwrap();
            panic!("the second process goes on: {}", log());
        }
        log()
    }

    fn program(&self, node: &Node, data: &Path) -> Command {
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let entrance = match node.begins {
            Begins::WithPeers => {
                let founders = self.nodes.iter().filter(|node| node.begins == Begins::WithPeers);
                Entrance::First { id: node.id, peers: founders.map(|node| (node.id, address(node.grpc))).collect() }
            }
            Begins::Init(nodes) => Entrance::Init(nodes),
            Begins::Joins => Entrance::Join(self.nodes.iter().filter(|other| other.id != node.id).map(|node| address(node.grpc)).collect()),
        };
        std::fs::create_dir_all(data).unwrap();
        let log = std::fs::File::options().create(true).append(true).open(data.join("log")).unwrap();
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorusd"));
        serve(&mut program, &entrance, address(node.grpc), address(node.http), data);
        program.env("QUORUS_SHARDS", SHARDS.to_string()).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let id = node.id.to_string();
        program.envs(self.settings.iter().map(|(name, value)| (name, value.replace("{id}", &id))));
        program
    }

    /// Waits until every node that is up is ready.
    pub async fn ready(&self) {
        for node in self.nodes.iter().filter(|node| node.child.is_some()) {
            eventually(&format!("node {} is ready", node.id), || async { http_ok(node.http, "/readyz").await.then_some(()) }).await;
        }
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, id: u64) {
        self.signal(id, Signal::Kill);
        if let Some(mut child) = self.node(id).child.take() {
            child.wait().unwrap();
        }
    }

    /// Waits until a node ends by itself, and returns its log.
    pub async fn gave_up(&mut self, id: u64) -> String {
        let mut child = self.node(id).child.take().unwrap();
        if !ends(&mut child).await {
            self.node(id).child = Some(child);
            panic!("node {id} goes on");
        }
        self.log(id)
    }

    /// Waits until a node has crashed, and returns its id.
    pub async fn crashed(&mut self) -> u64 {
        let crashed = async {
            loop {
                for node in &mut self.nodes {
                    let ended = node.child.as_mut().and_then(|child| child.try_wait().unwrap());
                    if ended.is_some_and(|status| status.signal().is_some()) {
                        node.child = None;
                        return node.id;
                    }
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(LONG, crashed).await.expect("a node crashes")
    }

    /// Stops a node with SIGTERM, and waits for its end. Returns whether its exit code was 0.
    pub fn stop(&mut self, id: u64) -> bool {
        self.signal(id, Signal::Stop);
        self.node(id).child.take().unwrap().wait().unwrap().success()
    }

    /// Waits for the end of a node that stops by itself or after a signal. Returns its exit code.
    pub fn ended(&mut self, id: u64) -> Option<i32> {
        self.node(id).child.take().unwrap().wait().unwrap().code()
    }

    /// Sends a signal to the process of a node. After SIGSTOP, waits until all of its threads have stopped.
    pub fn signal(&mut self, id: u64, signal: Signal) {
        let pid = self.pid(id);
        send(pid, signal).unwrap();
        if signal == Signal::Pause {
            let mut info = std::mem::MaybeUninit::uninit();
            // SAFETY: `info` has room for what `waitid` writes. With WNOWAIT, `Child` can still wait for the process.
            #[expect(unsafe_code, reason = "there is no safe way to wait for a stop")]
            let result = unsafe { libc::waitid(libc::P_PID, pid, info.as_mut_ptr(), libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT) };
            assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
        }
    }

    /// The process id of a node that is up.
    pub fn pid(&self, id: u64) -> u32 {
        self.nodes.iter().find(|node| node.id == id).and_then(|node| node.child.as_ref()).unwrap().id()
    }

    /// The log of a node.
    pub fn log(&self, id: u64) -> String {
        let node = self.nodes.iter().find(|node| node.id == id).unwrap();
        std::fs::read_to_string(node.data.join("log")).unwrap_or_default()
    }

    /// The text of a node's `/metrics`.
    pub async fn metrics(&self, id: u64) -> String {
        let port = self.nodes.iter().find(|node| node.id == id).unwrap().http;
        http_get(port, "/metrics").await.unwrap()
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| endpoint(node.grpc)).collect()
    }

    /// The HTTP address of a node.
    pub fn http_address(&self, id: u64) -> String {
        let node = self.nodes.iter().find(|node| node.id == id).unwrap();
        format!("127.0.0.1:{}", node.http)
    }

    /// The gRPC address of a node.
    pub fn endpoint_of(&self, id: u64) -> String {
        endpoint(self.nodes.iter().find(|node| node.id == id).unwrap().grpc)
    }

    /// A client of all nodes.
    pub fn client(&self) -> Client {
        Client::with_endpoints(self.endpoints()).unwrap()
    }

    /// A client of one node.
    pub fn client_of(&self, id: u64) -> Client {
        let node = self.nodes.iter().find(|node| node.id == id).unwrap();
        Client::with_endpoints([endpoint(node.grpc)]).unwrap()
    }

    /// The health of a node, from its gRPC health service. `None` if it does not answer.
    pub async fn health_of(&self, id: u64) -> Option<ServingStatus> {
        let node = self.nodes.iter().find(|node| node.id == id).unwrap();
        let channel = tonic::transport::Endpoint::from_shared(endpoint(node.grpc)).unwrap().connect().await.ok()?;
        let answer = HealthClient::new(channel).check(HealthCheckRequest::default()).await.ok()?;
        Some(answer.into_inner().status())
    }

    /// Waits until a shard has a leader, and returns its node.
    pub async fn leader_of(&self, shard: u32) -> u64 {
        let client = self.client();
        eventually(&format!("shard {shard} has a leader"), || async {
            let status = client.cluster_status().await.ok()?;
            let leader = status.shards.iter().find(|status| status.shard == shard)?.leader_node;
            self.nodes.iter().any(|node| node.id == leader && node.child.is_some()).then_some(leader)
        })
        .await
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut child) = node.child.take() {
                child.kill().ok();
                child.wait().ok();
            }
        }
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = std::fs::read_to_string(node.data.join("log")).unwrap_or_default();
                let tail: Vec<_> = log.lines().rev().take(30).collect();
                eprintln!("--- log of node {}", node.id);
                for line in tail.into_iter().rev() {
                    eprintln!("{line}");
                }
            }
        }
    }
}

/// Waits until a process has ended. Returns false if it is still running after a while.
async fn ends(child: &mut Child) -> bool {
    let ended = async {
        while child.try_wait().unwrap().is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG, ended).await.is_ok()
}

/// The `quorus` program of this workspace, set up for a cluster.
pub fn quorus(cluster: &Cluster) -> Command {
    let program = Path::new(env!("CARGO_BIN_EXE_quorusd")).with_file_name("quorus");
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

fn endpoint(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

async fn http_ok(port: u16, path: &str) -> bool {
    http_get(port, path).await.is_some_and(|answer| answer.starts_with("HTTP/1.1 200"))
}
