//! A simulated cluster without planned faults, for tests that count what work costs, or that kill nodes themselves.
//!
//! Nodes, clients and workers are the real ones, on one thread and in simulated time. So the same
//! load produces the same records, messages and allocations each time, on every machine and under
//! any other load.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::Arc,
    time::Duration,
};

use anyhow::anyhow;
use parking_lot::Mutex;
use quorus_node_base::config::Config;
use quorus_raft::{NodeId, Options, WriterMode, disk::MemoryDisk};
use quorus_sdk::Connect;

use super::{
    features::regions::LABEL,
    story::Story,
    world::{
        KEEPS_ALL, chance,
        net::{self, SimulatedNet},
        node::{self, Machine, Stops},
    },
};

/// The address of a service for `http` steps. It accepts every request to the path `/plain/`.
pub const SERVICE: &str = super::world::service::URL;

/// Number of nodes: the smallest cluster that survives the loss of one.
const NODES: usize = 3;
/// See [`Cluster::tick`].
const TICK: Duration = Duration::from_millis(1);
/// Limit of the simulated time; no load comes near it.
const ENDS_AFTER: Duration = Duration::from_secs(3600);

/// How clients and workers reach the cluster.
#[derive(Clone, Debug)]
pub struct Site {
    /// The nodes' addresses.
    pub endpoints: Vec<String>,
    /// Opens connections over the simulated network.
    pub connector: Arc<dyn Connect>,
}

/// Starts three nodes with default settings, runs the load, and ends when the load has ended. The
/// load has a host of its own; workers that it starts run there, too.
///
/// Run only one simulation per process: counters of the process would carry over to the next one.
///
/// # Errors
///
/// If the load fails, or a node ends.
pub fn run<L, F>(seed: u64, load: L) -> anyhow::Result<()>
where
    L: FnOnce(Site) -> F + Send + 'static,
    F: Future<Output = anyhow::Result<()>> + 'static,
{
    run_with(seed, Cluster { regions: vec![None; NODES], tick: TICK, down: Arc::default() }, load)
}

/// The nodes of a simulation.
pub(crate) struct Cluster {
    /// The region of each node.
    pub(crate) regions: Vec<Option<String>>,
    /// Simulated time of one simulation step, and the latency of every message.
    pub(crate) tick: Duration,
    /// A node is killed when the load adds it here, and starts again when the load removes it.
    pub(crate) down: Arc<Mutex<BTreeSet<NodeId>>>,
}

/// Like [`run`], with other nodes.
pub(crate) fn run_with<L, F>(seed: u64, cluster: Cluster, load: L) -> anyhow::Result<()>
where
    L: FnOnce(Site) -> F + Send + 'static,
    F: Future<Output = anyhow::Result<()>> + 'static,
{
    let thread = std::thread::Builder::new().name("simulation".to_owned()).stack_size(16 << 20);
    let simulate = move || {
        chance::own_thread(seed);
        quorus_raft::seed_thread(Some(seed));
        simulate(seed, &cluster, load)
    };
    thread.spawn(simulate)?.join().map_err(|_| anyhow!("the simulation panicked"))?
}

fn simulate<L, F>(seed: u64, cluster: &Cluster, load: L) -> anyhow::Result<()>
where
    L: FnOnce(Site) -> F,
    F: Future<Output = anyhow::Result<()>> + 'static,
{
    let mut simulation = turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(std::time::UNIX_EPOCH + Duration::from_secs(chance::WALL_AT_ZERO_S))
        .tick_duration(cluster.tick)
        .min_message_latency(cluster.tick)
        .max_message_latency(cluster.tick)
        .simulation_duration(ENDS_AFTER)
        .tcp_capacity(1 << 16)
        .build();
    let (stops, story) = (Stops::default(), Story::default());
    let (nodes, mut machines) = (cluster.regions.len() as u64, BTreeMap::new());
    for (node, region) in (1..).zip(&cluster.regions) {
        let machine = Machine::new(node, MemoryDisk::new);
        machines.insert(node, machine.clone());
        let config = config(node, nodes, region.clone());
        let (stops, story) = (stops.clone(), story.clone());
        let replication = Options { writer: WriterMode::Task { sync_max: Duration::ZERO }, ..Options::default() };
        simulation.host(net::host(node), move || {
            node::run(
                machine.clone(),
                config.clone(),
                Options { tasks: quorus_tasks::Tasks::for_simulation(), ..replication.clone() },
                stops.clone(),
                story.clone(),
            )
        });
    }
    let site = Site { endpoints: (1..=nodes).map(net::address).collect(), connector: Arc::new(SimulatedNet) };
    let load = load(site);
    simulation.client("load", async move { load.await.map_err(Into::into) });
    let mut down = BTreeSet::new();
    loop {
        chance::set_elapsed(simulation.elapsed());
        let wanted = cluster.down.lock().clone();
        for node in wanted.difference(&down) {
            simulation.crash(net::host(*node));
            machines[node].disk().crash_keeping(KEEPS_ALL);
        }
        down.difference(&wanted).for_each(|node| simulation.bounce(net::host(*node)));
        down = wanted;
        let done = simulation.step().map_err(|error| anyhow!("at {:?}: {error}", simulation.elapsed()))?;
        if let Some((node, why)) = story.take_ended().pop_first() {
            anyhow::bail!("node {node} ended: {why}");
        }
        if done {
            return Ok(());
        }
    }
}

fn config(node: NodeId, nodes: u64, region: Option<String>) -> Config {
    Config {
        labels: region.map(|region| (LABEL.to_owned(), region)).into_iter().collect(),
        advertise: net::address(node),
        peers: (1..=nodes).map(|node| (node, net::address(node))).collect(),
        bootstrap_expect: nodes as usize,
        replication_factor: 3,
        // A simulated node stores nothing in files.
        ..Config::alone(node, "")
    }
}
