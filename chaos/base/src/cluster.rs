//! A cluster of real `quorusd` processes on loopback or in network namespaces, each with its own
//! data folder.
//!
//! Nodes reach each other directly, or through a proxy port for each direction: see
//! [`Cluster::route`].
//!
//! The first nodes make the cluster together. Others join it later, and get the next number: the
//! cluster gives each number once, in ascending order.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use tokio::{
    process::Command,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tonic::transport::Endpoint;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::{
    process::{Process, Signal},
    serve::{Entrance, serve},
};

/// How often a node is asked whether it is ready.
const READY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to shut down in order.
const STOP_PATIENCE: Duration = Duration::from_secs(20);
/// Timeout for asking a node whether it is ready.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Range of the nodes' ports. It lies below the ports that systems assign to outgoing connections
/// (from 32768 on Linux), so that no other program takes the port of a stopped node.
const FIRST_PORT: u16 = 20_000;
const LAST_PORT: u16 = 32_000;

/// The network addresses of a node, and how to start its process there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    /// The address on which the node listens.
    pub address: IpAddr,
    /// The address at which the node reaches the other nodes.
    pub others: IpAddr,
    /// Command that starts a process in the node's network namespace; empty for this process's own
    /// network.
    pub enter: Vec<String>,
}

impl Home {
    /// The loopback interface of this machine.
    pub const HERE: &'static Self =
        &Self { address: IpAddr::V4(Ipv4Addr::LOCALHOST), others: IpAddr::V4(Ipv4Addr::LOCALHOST), enter: Vec::new() };
}

/// The process id with which each node was started last, by node id.
pub type Pids = Arc<Mutex<BTreeMap<u64, u32>>>;

/// Nodes as child processes, with their ports, folders and settings.
#[derive(Debug)]
pub struct Cluster {
    program: PathBuf,
    /// Programs of single nodes by node id. Nodes without an entry run `program`.
    programs: BTreeMap<u64, PathBuf>,
    folder: PathBuf,
    flags: Vec<String>,
    /// Environment variables by node id.
    variables: BTreeMap<u64, Vec<(String, String)>>,
    /// Ports for gRPC and HTTP by node id.
    ports: BTreeMap<u64, (u16, u16)>,
    /// Ports for gRPC of the nodes that made the cluster, also of those that have left.
    first: BTreeMap<u64, u16>,
    /// If node 1 makes the cluster alone, the number of nodes for which it waits.
    expected: Option<usize>,
    /// The highest number that a node had.
    last: u64,
    /// Ports that the cluster records for nodes. Nodes without an entry report their own port.
    advertised: BTreeMap<u64, u16>,
    /// Network addresses by node id. Nodes without an entry run on loopback.
    homes: BTreeMap<u64, Home>,
    /// Proxy ports by (from, to) node. Pairs without an entry connect directly.
    routes: BTreeMap<(u64, u64), u16>,
    alive: BTreeMap<u64, Process>,
    pids: Pids,
    /// Nodes that were asked to stop. Each task returns whether its node shut down in order.
    leaving: BTreeMap<u64, JoinHandle<bool>>,
}

impl Cluster {
    /// Starts `count` nodes with the given flags. Their data folders are in `folder`.
    pub fn start(program: &Path, folder: &Path, count: u64, flags: &[String]) -> anyhow::Result<Self> {
        let mut cluster = Self::plan(program, folder, count, flags)?;
        cluster.start_all()?;
        Ok(cluster)
    }

    /// Chooses ports for a cluster of `count` nodes, without starting any.
    pub fn plan(program: &Path, folder: &Path, count: u64, flags: &[String]) -> anyhow::Result<Self> {
        let ports = free_ports(usize::try_from(count)? * 2)?;
        let ports: BTreeMap<u64, (u16, u16)> = (1..).zip(ports.as_chunks().0.iter().map(|&[first, second]| (first, second))).collect();
        Ok(Self {
            program: program.to_owned(),
            programs: BTreeMap::new(),
            folder: folder.to_owned(),
            flags: flags.to_vec(),
            variables: BTreeMap::new(),
            first: ports.iter().map(|(id, (grpc, _))| (*id, *grpc)).collect(),
            last: count,
            expected: None,
            advertised: BTreeMap::new(),
            ports,
            homes: BTreeMap::new(),
            routes: BTreeMap::new(),
            alive: BTreeMap::new(),
            pids: Pids::default(),
            leaving: BTreeMap::new(),
        })
    }

    /// The number that the next node gets.
    pub fn next_number(&self) -> u64 {
        self.last + 1
    }

    /// Adds a node that joins the cluster when it is started. Returns its number.
    pub fn add(&mut self) -> anyhow::Result<u64> {
        let mut free = free_ports(2)?.into_iter();
        let ports = free.next().zip(free.next()).context("finding two free ports")?;
        self.last += 1;
        self.ports.insert(self.last, ports);
        Ok(self.last)
    }

    /// Lets node 1 make a new cluster, which waits until it has this number of nodes. With `None`, it joins like the others.
    pub fn expect(&mut self, nodes: Option<usize>) {
        self.expected = nodes;
    }

    /// Gives a node a new port for gRPC, from its next start on. It then looks for the others like a node that joins.
    pub fn relocate(&mut self, id: u64) -> anyhow::Result<()> {
        let (grpc, _) = self.ports.get_mut(&id).with_context(|| format!("there is no node {id}"))?;
        *grpc = free_ports(1)?.pop().context("finding a free port")?;
        self.first.remove(&id);
        Ok(())
    }

    /// Adds a node with the addresses of one that is lost, in its place. Returns its number.
    pub fn succeed(&mut self, lost: u64) -> anyhow::Result<u64> {
        if self.alive.contains_key(&lost) {
            bail!("node {lost} is alive, and needs its addresses");
        }
        let ports = *self.ports.get(&lost).with_context(|| format!("there is no node {lost}"))?;
        let (home, advertised) = (self.homes.get(&lost).cloned(), self.advertised.get(&lost).copied());
        self.forget(lost);
        self.last += 1;
        self.ports.insert(self.last, ports);
        self.homes.extend(home.map(|home| (self.last, home)));
        self.advertised.extend(advertised.map(|port| (self.last, port)));
        Ok(self.last)
    }

    /// Forgets a node that has left the cluster, or is lost. Its folder and its log stay.
    pub fn forget(&mut self, id: u64) {
        self.ports.remove(&id);
        self.homes.remove(&id);
        self.advertised.remove(&id);
        self.programs.remove(&id);
        self.variables.remove(&id);
        self.pids.lock().remove(&id);
    }

    /// The latest process of each node, as a shared list.
    pub fn latest_pids(&self) -> Pids {
        self.pids.clone()
    }

    /// Sets where a node runs, from its next start on. [`Cluster::route`] says how other nodes
    /// reach it.
    pub fn settle(&mut self, id: u64, home: Home) {
        self.homes.insert(id, home);
    }

    /// Sets the program of a node, from its next start on.
    pub fn equip(&mut self, id: u64, program: &Path) {
        self.programs.insert(id, program.to_owned());
    }

    /// The program with which a node starts.
    pub fn program_of(&self, id: u64) -> &Path {
        self.programs.get(&id).unwrap_or(&self.program)
    }

    /// Makes node `from` connect to node `to` through the given port, from its next start on.
    pub fn route(&mut self, from: u64, to: u64, port: u16) {
        self.routes.insert((from, to), port);
    }

    /// Sets the port that the cluster records for a node, from its next start on. It must lead to
    /// the node.
    pub fn advertise(&mut self, id: u64, port: u16) {
        self.advertised.insert(id, port);
    }

    /// Starts every node.
    pub fn start_all(&mut self) -> anyhow::Result<()> {
        self.ids().into_iter().try_for_each(|id| self.start_node(id).map(|_| ()))
    }

    /// Starts a node, for the first time or again; returns its process id.
    pub fn start_node(&mut self, id: u64) -> anyhow::Result<u32> {
        let process = self.start_with(id, self.program_of(id))?;
        let pid = process.pid();
        self.alive.insert(id, process);
        Ok(pid)
    }

    /// Starts a node that is down with any program. The process belongs to the caller, and the node
    /// does not count as alive.
    pub fn start_with(&self, id: u64, program: &Path) -> anyhow::Result<Process> {
        if self.alive.contains_key(&id) {
            bail!("node {id} is running already");
        }
        let process = Process::start(&format!("node {id}"), self.command(id, program)?, &self.log_of(id))?;
        self.pids.lock().insert(id, process.pid());
        Ok(process)
    }

    /// The command that starts a node.
    pub fn command(&self, id: u64, program: &Path) -> anyhow::Result<Command> {
        let (_, http) = *self.ports.get(&id).with_context(|| format!("there is no node {id}"))?;
        let home = self.home(id);
        let mut words = home.enter.iter().map(AsRef::as_ref).chain([program.as_os_str()]);
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words);
        let http = SocketAddr::from((home.address, http));
        serve(command.as_std_mut(), &self.entrance(id), self.address_of(id), http, &self.data_of(id));
        if !self.first.contains_key(&id) && self.advertised.contains_key(&id) {
            command.args(["--advertise", &self.recorded(id).to_string()]);
        }
        command.args(&self.flags).envs(self.variables.get(&id).into_iter().flatten().map(|(name, value)| (name, value)));
        Ok(command)
    }

    fn entrance(&self, id: u64) -> Entrance {
        if let Some(nodes) = self.expected.filter(|_| id == 1) {
            return Entrance::Init(nodes);
        }
        if !self.first.contains_key(&id) {
            return Entrance::Join(self.ports.keys().filter(|other| **other != id).map(|other| self.recorded(*other)).collect());
        }
        let others = self.home(id).others;
        let peer = |(to, port): (&u64, &u16)| {
            let route = self.routes.get(&(id, *to)).unwrap_or(port);
            (*to, if *to == id { self.recorded(id) } else { SocketAddr::from((others, *route)) })
        };
        Entrance::First { id, peers: self.first.iter().map(peer).collect() }
    }

    /// Sets an environment variable of a node, from its next start on.
    pub fn set_variable(&mut self, id: u64, name: &str, value: &str) {
        self.variables.entry(id).or_default().push((name.to_owned(), value.to_owned()));
    }

    /// Removes the environment variables of a node, from its next start on.
    pub fn clear_variables(&mut self, id: u64) {
        self.variables.remove(&id);
    }

    /// Gives the process of a node to the caller. From then on the node does not count as alive.
    pub fn take(&mut self, id: u64) -> Option<Process> {
        self.alive.remove(&id)
    }

    /// True if the node's process is running.
    pub fn is_alive(&mut self, id: u64) -> bool {
        self.alive.get_mut(&id).is_some_and(|process| process.must_live().is_ok())
    }

    /// Kills a node with SIGKILL.
    pub async fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        self.alive.remove(&id).with_context(|| format!("node {id} is not alive"))?.kill().await
    }

    /// Asks a node to shut down, and returns at once. From then on the node does not count as
    /// alive; [`Cluster::left`] waits for its end.
    pub fn ask_to_stop(&mut self, id: u64) -> anyhow::Result<()> {
        let process = self.alive.remove(&id).with_context(|| format!("node {id} is not alive"))?;
        let stop = tokio::spawn(async move { process.stop(STOP_PATIENCE).await.unwrap_or(false) });
        self.leaving.insert(id, stop);
        Ok(())
    }

    /// Waits until a node that was asked to stop has ended. True if it shut down in order; None if
    /// it was not asked to stop.
    pub async fn left(&mut self, id: u64) -> Option<bool> {
        let stop = self.leaving.remove(&id)?;
        Some(stop.await.unwrap_or(false))
    }

    /// True if a node was asked to stop and is still running.
    pub fn is_leaving(&self, id: u64) -> bool {
        self.leaving.get(&id).is_some_and(|stop| !stop.is_finished())
    }

    /// Sends a signal to a node.
    pub fn signal(&self, id: u64, signal: Signal) -> anyhow::Result<()> {
        self.alive.get(&id).with_context(|| format!("node {id} is not alive"))?.signal(signal)
    }

    /// Forgets nodes whose processes ended by themselves; returns their exit statuses by node id.
    pub fn bury(&mut self) -> BTreeMap<u64, String> {
        let dead: BTreeMap<u64, String> = self.alive.iter_mut().filter_map(|(id, process)| Some((*id, process.ended()?))).collect();
        self.alive.retain(|id, _| !dead.contains_key(id));
        dead
    }

    /// Waits until every running node reports that it is ready.
    pub async fn wait_ready(&mut self, patience: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + patience;
        for id in self.alive.keys().copied().collect::<Vec<_>>() {
            while !self.serves(id).await {
                if let Some(process) = self.alive.get_mut(&id) {
                    process.must_live()?;
                }
                if Instant::now() > deadline {
                    bail!("node {id} is not ready after {} s", patience.as_secs());
                }
                sleep(READY_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Fails if a node has ended by itself.
    pub fn must_live(&mut self) -> anyhow::Result<()> {
        self.alive.values_mut().try_for_each(Process::must_live)
    }

    /// The ids of all nodes, running or not.
    pub fn ids(&self) -> Vec<u64> {
        self.ports.keys().copied().collect()
    }

    /// A node's data folder.
    pub fn data_of(&self, id: u64) -> PathBuf {
        self.folder.join(format!("node-{id}"))
    }

    /// The gRPC endpoints of all nodes, running or not.
    pub fn endpoints(&self) -> Vec<String> {
        self.ports.keys().map(|id| self.endpoint(*id)).collect()
    }

    /// The HTTP addresses of all nodes in the order of their ids, running or not.
    pub fn http_addresses(&self) -> Vec<String> {
        self.ports.iter().map(|(id, (_, http))| SocketAddr::from((self.home(*id).address, *http)).to_string()).collect()
    }

    /// Process ids of the running nodes, by node id.
    pub fn pids(&self) -> BTreeMap<u64, u32> {
        self.alive.iter().map(|(id, process)| (*id, process.pid())).collect()
    }

    /// The log file of a node.
    pub fn log_of(&self, id: u64) -> PathBuf {
        self.folder.join(format!("node-{id}.log"))
    }

    /// Shuts down all nodes.
    pub async fn stop(&mut self) {
        let stops = std::mem::take(&mut self.alive).into_values().map(|process| tokio::spawn(process.stop(STOP_PATIENCE)));
        for stop in stops.collect::<Vec<_>>() {
            // A node that does not shut down in time is killed. Either way it is gone, so the
            // result does not matter.
            let _ = stop.await;
        }
        for stop in std::mem::take(&mut self.leaving).into_values() {
            let _ = stop.await;
        }
    }

    /// The address on which a node listens for gRPC, without any proxy.
    pub fn address_of(&self, id: u64) -> SocketAddr {
        SocketAddr::from((self.home(id).address, self.ports.get(&id).map_or(0, |(grpc, _)| *grpc)))
    }

    /// The address of a node that the cluster records for it.
    fn recorded(&self, id: u64) -> SocketAddr {
        let port = self.advertised.get(&id);
        port.map_or_else(|| self.address_of(id), |port| SocketAddr::from((self.home(id).others, *port)))
    }

    /// The network addresses of a node.
    pub fn home(&self, id: u64) -> &Home {
        self.homes.get(&id).unwrap_or(Home::HERE)
    }

    /// The gRPC endpoint of a node.
    pub fn endpoint(&self, id: u64) -> String {
        format!("http://{}", self.address_of(id))
    }

    async fn serves(&self, id: u64) -> bool {
        serves(&self.endpoint(id)).await
    }
}

/// True if the node reports that it is ready.
pub async fn serves(endpoint: &str) -> bool {
    let ask = async {
        let channel = Endpoint::from_shared(endpoint.to_owned())?.timeout(SILENCE_MAX).connect_timeout(SILENCE_MAX).connect().await?;
        let answer = HealthClient::new(channel).check(HealthCheckRequest::default()).await?;
        anyhow::Ok(answer.into_inner().status() == ServingStatus::Serving)
    };
    // A paused node accepts a connection and never answers, so the whole request has a timeout.
    timeout(SILENCE_MAX * 2, ask).await.is_ok_and(|answer| answer.unwrap_or(false))
}

/// Finds free ports below those that the system assigns to outgoing connections. A node that is
/// stopped for a while must get its own port again.
///
/// No other call returns these ports until this process ends, also not in another process. For that,
/// this process keeps the UDP ports with the same numbers.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    // Clusters that start at the same time begin to search at different ports.
    let first = FIRST_PORT + u16::try_from(std::process::id() % 500).unwrap_or(0) * 20;
    let mut held = Vec::new();
    for port in (first..LAST_PORT).chain(FIRST_PORT..first) {
        if held.len() == count {
            break;
        }
        // With the standard library's options, a port also counts as taken while old connections on
        // it time out. Such a port would delay the start of a node.
        if let Ok(claim) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))
            && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            std::mem::forget(claim);
            held.push(port);
        }
    }
    if held.len() < count {
        bail!("{count} free ports between {FIRST_PORT} and {LAST_PORT} are needed, {} were found", held.len());
    }
    Ok(held)
}
