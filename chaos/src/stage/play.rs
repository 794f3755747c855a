//! A stage: real nodes and workers, with a proxy for each direction of each link.

use std::{
    collections::BTreeMap,
    fmt, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use quorus_chaos_base::{
    cluster::{Cluster, Home},
    view::View,
    workers::Workers,
};

use super::{
    DiskKind, Plan,
    advertised::Advertised,
    card::{Card, LinkCard, NEMESIS, NodeCard, SOCKET, WorkerCard},
    clocks::Clocks,
    disks::Disks,
    network::{Cables, Network},
    regions::{LABELS, Places},
    versions::Versions,
};
use crate::fault::proxy::Link;

/// The side of a link that opens connections to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkSource {
    /// Another node, by its id.
    Node(u64),
    /// Any client.
    Client,
    /// A worker, by its number.
    Worker(u64),
}

/// One direction of a link: requests from one side to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkName {
    /// The side that opens connections.
    pub from: LinkSource,
    /// Id of the node that accepts them.
    pub to: u64,
}

impl LinkName {
    /// The same link after node `new` has taken the place of node `old`.
    #[must_use]
    pub fn with_successor(self, old: u64, new: u64) -> Self {
        let successor = |node: u64| if node == old { new } else { node };
        let from = match self.from {
            LinkSource::Node(node) => LinkSource::Node(successor(node)),
            other => other,
        };
        Self { from, to: successor(self.to) }
    }

    /// True if the link begins or ends at a node.
    pub fn touches(&self, node: u64) -> bool {
        self.to == node || self.from == LinkSource::Node(node)
    }
}

impl fmt::Display for LinkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.from {
            LinkSource::Node(from) => write!(f, "link-{from}-{}", self.to),
            LinkSource::Client => write!(f, "link-client-{}", self.to),
            LinkSource::Worker(worker) => write!(f, "link-worker-{worker}-{}", self.to),
        }
    }
}

/// A cluster with its workers, and everything that connects them.
#[derive(Debug)]
pub struct Stage {
    pub(super) folder: PathBuf,
    /// Seed of the proxies' random choices.
    pub(super) seed: u64,
    /// The addresses that the cluster records for the nodes.
    pub(super) advertised: Advertised,
    /// Where nodes, clients and workers stand.
    pub places: Places,
    /// The nodes.
    pub cluster: Cluster,
    /// The workers.
    pub workers: Workers,
    /// The proxies, by the link that each one serves.
    pub links: BTreeMap<LinkName, Link>,
    /// The programs between which the nodes can change.
    pub versions: Versions,
    /// The nodes' clocks.
    pub clocks: Clocks,
    /// The virtual cables; None unless the nodes run in network namespaces.
    pub cables: Option<Cables>,
    /// The simulated disks; None if the nodes use the machine's disk. This is the last field, so
    /// that the nodes are dropped before their disks.
    pub disks: Option<Disks>,
}

impl Stage {
    /// Opens the links, starts the nodes, waits until they are ready, and starts the workers.
    pub async fn up(plan: &Plan, patience: Duration) -> anyhow::Result<Self> {
        fs::create_dir_all(&plan.folder).with_context(|| format!("creating {}", plan.folder.display()))?;
        let folder = plan.folder.canonicalize().with_context(|| format!("finding {}", plan.folder.display()))?;
        let programs = plan.borrow_programs()?;
        // Declared before the cluster. If a later step fails, the nodes are dropped before their
        // disks.
        let disks = match plan.disks {
            DiskKind::Plain => None,
            DiskKind::Lossy => Some(Disks::mount(&folder, plan.nodes).await?),
        };
        let mut cluster = Cluster::plan(&programs.quorusd, &folder, plan.nodes, &plan.all_flags())?;
        for (node, program) in &plan.first_programs {
            cluster.equip(*node, program);
        }
        let cables = match plan.network {
            Network::Loopback => None,
            Network::Namespaces => Some(Cables::lay(&cluster.ids(), &folder.join("network.log")).context("laying cables")?),
        };
        if let Some(cables) = &cables {
            for node in cluster.ids() {
                cluster.settle(node, cables.home(node)?);
            }
        }
        let clocks = Clocks::wind(&folder, &mut cluster)?;
        let mut advertised = Advertised::new(cluster.latest_pids());
        let mut links = BTreeMap::new();
        let places = plan.places.clone();
        let workers: Vec<u64> = (1..=plan.workers).collect();
        for node in cluster.ids() {
            let port = advertised.open(node, cluster.home(node).others)?;
            cluster.advertise(node, port);
            label(&mut cluster, node, &places);
            connect(&mut links, &mut cluster, node, &workers, &places, plan.seed)?;
        }
        advertised.connect(&links);
        cluster.start_all()?;
        cluster.wait_ready(patience).await.context("starting the nodes")?;
        let mut versions = Versions { newer: programs.quorusd.clone(), older: plan.first_programs.clone(), first_format: 0 };
        if !versions.older.is_empty() {
            let nodes: Vec<_> = cluster.ids().into_iter().map(|id| (id, cluster.address_of(id).to_string())).collect();
            versions.first_format = View::take(nodes).await.format().context("no node says which format of stored data is active")?;
        }
        let endpoints = workers.into_iter().map(|number| (number, endpoints(&links, &places, LinkSource::Worker(number)))).collect();
        let workers = Workers::start_each(plan.worker_program(&programs.quorus)?, &folder, endpoints)?;
        Ok(Self { folder, seed: plan.seed, advertised, places, cluster, workers, links, versions, clocks, cables, disks })
    }

    /// The folder of the stage.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Endpoints for clients, each through a proxy. Those of the clients' region are first.
    pub fn endpoints(&self) -> Vec<String> {
        endpoints(&self.links, &self.places, LinkSource::Client)
    }

    /// Endpoints for clients that know no node of a region.
    pub fn endpoints_outside(&self, region: &str) -> Vec<String> {
        addresses(&self.links, &self.places, |name| name.from == LinkSource::Client && self.places.of_node(name.to) != Some(region))
    }

    /// The present content of `stage.json`.
    pub fn card(&self) -> Card {
        let pids = self.cluster.pids();
        let http = self.cluster.http_addresses();
        let node = |(id, http): (u64, String)| NodeCard {
            id,
            region: self.places.of_node(id).unwrap_or_default().to_owned(),
            pid: pids.get(&id).copied(),
            grpc: self.cluster.address_of(id).to_string(),
            http,
            data: self.cluster.data_of(id),
            log: self.cluster.log_of(id),
            program: self.cluster.program_of(id).to_owned(),
        };
        let worker = |number| WorkerCard {
            number,
            pid: self.workers.pid_of(number),
            ledger: self.workers.ledger_of(number),
            log: self.workers.log_of(number),
        };
        Card {
            pid: std::process::id(),
            socket: self.folder.join(SOCKET),
            nemesis: self.folder.join(NEMESIS),
            region: self.places.of_workload().unwrap_or_default().to_owned(),
            endpoints: self.endpoints(),
            nodes: self.cluster.ids().into_iter().zip(http).map(node).collect(),
            workers: self.workers.numbers().into_iter().map(worker).collect(),
            links: self.links.iter().map(|(name, link)| LinkCard { name: name.to_string(), port: link.port() }).collect(),
        }
    }

    /// Stops all workers, nodes and disks, in this order.
    pub async fn down(&mut self) {
        self.workers.stop().await;
        self.cluster.stop().await;
        if let Some(disks) = &mut self.disks {
            disks.quit().await;
        }
    }
}

/// Gives a node the label of its region, from its next start on.
pub(super) fn label(cluster: &mut Cluster, node: u64, places: &Places) {
    if let Some(region) = places.of_node(node) {
        cluster.set_variable(node, LABELS, &format!("region={region}"));
    }
}

/// Opens the links between a node and all clients, workers and other nodes, unless they are open.
pub(super) fn connect(
    links: &mut BTreeMap<LinkName, Link>,
    cluster: &mut Cluster,
    node: u64,
    workers: &[u64],
    places: &Places,
    seed: u64,
) -> anyhow::Result<()> {
    let others: Vec<u64> = cluster.ids().into_iter().filter(|other| *other != node).collect();
    let nodes = others.iter().copied().map(LinkSource::Node);
    let sources = nodes.chain([LinkSource::Client]).chain(workers.iter().copied().map(LinkSource::Worker));
    let inward = sources.map(|from| LinkName { from, to: node });
    let outward = others.iter().map(|to| LinkName { from: LinkSource::Node(node), to: *to });
    for name in inward.chain(outward) {
        if links.contains_key(&name) {
            continue;
        }
        let (number, near) = match name.from {
            LinkSource::Node(from) => (from, cluster.home(from).others),
            LinkSource::Client => (1 << 10, Home::HERE.address),
            LinkSource::Worker(worker) => ((1 << 10) + worker, Home::HERE.address),
        };
        let seed = seed.wrapping_add(number << 32).wrapping_add(name.to << 48);
        let mut link = Link::open((near, 0).into(), cluster.address_of(name.to), seed)?;
        link.set_delay(places.one_way(name));
        if let LinkSource::Node(from) = name.from {
            cluster.route(from, name.to, link.port());
        }
        links.insert(name, link);
    }
    Ok(())
}

/// The addresses at which one side reaches the nodes, the nearest ones first.
pub(super) fn endpoints(links: &BTreeMap<LinkName, Link>, places: &Places, from: LinkSource) -> Vec<String> {
    addresses(links, places, |name| name.from == from)
}

/// The addresses of some links, the shortest ones first.
fn addresses(links: &BTreeMap<LinkName, Link>, places: &Places, is_wanted: impl Fn(&LinkName) -> bool) -> Vec<String> {
    let mut wanted: Vec<(LinkName, u16)> =
        links.iter().filter(|(name, _)| is_wanted(name)).map(|(name, link)| (*name, link.port())).collect();
    wanted.sort_by_key(|(name, _)| places.one_way(*name));
    wanted.into_iter().map(|(_, port)| format!("http://127.0.0.1:{port}")).collect()
}
