//! Runs a real node on a simulated host, with a simulated disk, clock and network.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use parking_lot::Mutex;
use quorus_engine::Timestamp;
use quorus_node::{node, platform::Platform};
use quorus_node_base::{
    causes::with_causes, clock::Clock, config::Config, disk_space::DiskSpace, folder::identity::Identity, observe::Readiness,
};
use quorus_node_request::audit::AuditLog;
use quorus_node_workers::gateway::StepLogs;
use quorus_raft::{NodeId, Options, disk::MemoryDisk};
use tokio_util::sync::CancellationToken;

use super::{
    chance,
    net::{SimulatedPeers, SimulatedPort},
};
use crate::{
    features::{secure, storage},
    story::{self, Story},
};

/// A node's clock: simulated time plus an offset that faults change.
#[derive(Clone, Default)]
pub(crate) struct OffClock {
    offset_ms: Arc<AtomicI64>,
}

impl OffClock {
    /// Sets the offset in milliseconds.
    pub(crate) fn set(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::Relaxed);
    }
}

impl Clock for OffClock {
    fn now(&self) -> Timestamp {
        let elapsed = i64::try_from(story::now().as_millis()).unwrap_or(i64::MAX);
        let wall = chance::WALL_AT_ZERO_S.cast_signed() * 1000 + elapsed;
        Timestamp(wall + self.offset_ms.load(Ordering::Relaxed))
    }

    fn unique(&self) -> u128 {
        chance::unique()
    }
}

/// The parts of a node that outlive its process. All clones are the same machine.
#[derive(Clone)]
pub(crate) struct Machine {
    /// The number of the machine, which is part of its host name.
    pub(crate) number: u64,
    /// The simulated clock of the node.
    pub(crate) clock: OffClock,
    /// The room on its disk.
    pub(crate) space: DiskSpace,
    /// How many runs its leaders wake at a time.
    pub(crate) woken_max: u32,
    new_disk: fn() -> MemoryDisk,
    disks: Arc<Mutex<Disks>>,
}

struct Disks {
    /// The disk that the node starts with.
    current: Arc<MemoryDisk>,
    /// The latest disk, while the node has an old copy of it.
    latest: Option<Arc<MemoryDisk>>,
    /// True if the node began with an empty disk, and joins the cluster.
    joins: bool,
}

impl Machine {
    /// A machine with an empty disk.
    pub(crate) fn new(number: u64, new_disk: fn() -> MemoryDisk) -> Self {
        let disks = Disks { current: Arc::new(new_disk()), latest: None, joins: false };
        let (clock, woken_max) = (OffClock::default(), quorus_node::platform::WOKEN_MAX);
        Self { number, clock, space: DiskSpace::simulated(number), woken_max, new_disk, disks: Arc::new(Mutex::new(disks)) }
    }

    /// The disk that the node has now.
    pub(crate) fn disk(&self) -> Arc<MemoryDisk> {
        self.disks.lock().current.clone()
    }

    /// The number that the cluster has given to the node; None if it has none yet.
    pub(crate) fn node(&self) -> Option<NodeId> {
        node_of(&self.disk())
    }

    /// True if the node has to join the cluster, because it was not there when the cluster was made.
    pub(crate) fn joins(&self) -> bool {
        self.disks.lock().joins
    }

    /// True if the node has an old copy of its disk.
    pub(crate) fn has_old_copy(&self) -> bool {
        self.disks.lock().latest.is_some()
    }

    /// Replaces the disk by an empty one. From now on the node joins the cluster. Only for nodes that
    /// are down, like the following functions.
    pub(crate) fn empty(&self) {
        secure::wipe(self.number);
        *self.disks.lock() = Disks { current: Arc::new((self.new_disk)()), latest: None, joins: true };
    }

    /// Replaces the disk by an old copy of it.
    pub(crate) fn go_back_to(&self, copy: MemoryDisk) {
        let mut disks = self.disks.lock();
        let latest = std::mem::replace(&mut disks.current, Arc::new(copy));
        disks.latest.get_or_insert(latest);
    }

    /// Gives the latest disk back to the node. Returns false if the node has it already.
    pub(crate) fn take_latest(&self) -> bool {
        let mut disks = self.disks.lock();
        let latest = disks.latest.take();
        let was_old = latest.is_some();
        if let Some(latest) = latest {
            disks.current = latest;
        }
        was_old
    }
}

/// The number of the node that a disk belongs to; None if it is new.
pub(crate) fn node_of(disk: &MemoryDisk) -> Option<NodeId> {
    Identity::stored(disk).ok().flatten().map(|identity| identity.node_id)
}

/// The token that stops the running node of each machine.
pub(crate) type Stops = Arc<Mutex<BTreeMap<u64, CancellationToken>>>;

/// The reason of an end without an error.
pub(crate) const IN_ORDER: &str = "stopped in order";

/// Runs a node until it ends, and records the reason.
pub(crate) async fn run(machine: Machine, config: Config, replication: Options, stops: Stops, story: Story) -> turmoil::Result {
    let stop = CancellationToken::new();
    stops.lock().insert(machine.number, stop.clone());
    story.note(format_args!("node-{} starts", machine.number));
    let (config, trust) = secure::open(&secure::data_folder(machine.number), config)?;
    let platform = Platform {
        outside: Some(Arc::new(super::service::Service::new(&machine, &story))),
        disk: Arc::new(super::removals::WatchedDisk { disk: machine.disk(), story: story.clone() }),
        clock: Arc::new(machine.clock),
        net: Arc::new(SimulatedPeers::new(config.peers.clone(), trust.clone())),
        listener: Arc::new(SimulatedPort::bind(trust.clone()).await?),
        trust,
        logs: StepLogs::none(),
        audit: AuditLog::none(),
        space: machine.space,
        storages: storage::of_nodes(),
        replication,
        woken_max: machine.woken_max,
    };
    let ended = node::run_on(platform, config, Readiness::default(), super::hooks::open(), stop).await;
    story.node_ended(machine.number, ended.map_or_else(|error| with_causes(&error), |()| IN_ORDER.to_owned()));
    Ok(())
}
