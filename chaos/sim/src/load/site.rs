//! Connects the random workload ([`quorus_workload::site`]) to a simulated cluster.
//!
//! Time is tokio's on a simulated host. Random numbers come from the workload's own generator. A
//! connection belongs to the host that opens it, so a site must be created on the host that uses
//! it.

use std::sync::Arc;

use quorus_sdk::{Connect as _, Ledger, Worker, WorkerBuilder};
use quorus_workload::{
    site::{self, Clock, Site},
    tasks::LedgerWriter,
};
use tonic::transport::Channel;

use crate::{
    features::secure,
    scene::Scene,
    story::{self, Story},
    world::{
        chance,
        net::{self, SimulatedNet},
    },
};

/// Connections from one host to all nodes.
pub(crate) struct SimulatedSite {
    scene: Arc<Scene>,
    channels: Vec<Channel>,
    key: Option<&'static str>,
}

impl SimulatedSite {
    /// Creates the connections of the host that calls this.
    ///
    /// # Errors
    ///
    /// If an address is invalid.
    pub(crate) fn new(scene: Arc<Scene>) -> anyhow::Result<Self> {
        let machines = 1..=scene.nodes;
        Self::of(scene, machines)
    }

    /// The same for the nodes on these machines.
    pub(crate) fn of(scene: Arc<Scene>, machines: impl IntoIterator<Item = u64>) -> anyhow::Result<Self> {
        let channel = |machine| Ok(SimulatedNet.channel(&site::endpoint(&net::url(machine))?));
        let channels = machines.into_iter().map(channel).collect::<anyhow::Result<_>>()?;
        Ok(Self { scene, channels, key: secure::credentials().map(|credentials| credentials.clients.as_str()) })
    }

    /// The same site with the key of workers.
    pub(crate) fn for_workers(self) -> Self {
        Self { key: secure::credentials().map(|credentials| credentials.workers.as_str()), ..self }
    }
}

impl Site for SimulatedSite {
    fn nodes(&self) -> usize {
        self.channels.len()
    }

    fn channel(&self, node: usize) -> anyhow::Result<Channel> {
        self.channels.get(node).cloned().ok_or_else(|| anyhow::anyhow!("there is no node {node}"))
    }

    fn worker(&self, name: &str) -> WorkerBuilder {
        worker(&self.scene, 0, name)
    }

    fn key(&self) -> Option<&str> {
        self.key
    }
}

/// Builds a worker that knows all nodes. `first` selects the node that it tries first.
pub(crate) fn worker(scene: &Scene, first: u64, name: &str) -> WorkerBuilder {
    // An empty region means none.
    let region = scene.region_of(name).unwrap_or_default();
    let worker = Worker::builder(scene.endpoints(first)).name(name).region(region).connector(Arc::new(SimulatedNet));
    match secure::credentials() {
        Some(credentials) => worker.credential(&credentials.workers),
        None => worker,
    }
}

/// Simulated time, for the time stamps of records.
pub(crate) fn clock() -> Clock {
    let wall_ms = || chance::WALL_AT_ZERO_S * 1000 + story::now_us() / 1000;
    Clock::new(story::now_us, wall_ms)
}

/// Records a worker's ledger in the story.
pub(crate) fn ledger_writer(worker: &str, story: &Story) -> LedgerWriter {
    let story = story.clone();
    LedgerWriter { ledger: Ledger::call(move |entry| story.write_down(entry)), clock: clock(), worker: Arc::from(worker) }
}
