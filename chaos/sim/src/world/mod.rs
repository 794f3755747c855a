//! The simulated world: hosts with nodes, workers and clients, and the operations on them that
//! faults need.
//!
//! `net`, `links`, `node` and `chance` give the hosts a network, disks, clocks and random numbers. `nemesis` injects the planned
//! faults. `traffic` counts the messages between nodes. `ends` records why nodes and their tasks end.
//!
//! Invariant: a node that has ended loses everything that it had in memory at the next simulation
//! step, like a real process.

pub(crate) mod chance;
pub(crate) mod ends;
pub(crate) mod hooks;
pub(crate) mod links;
pub(crate) mod nemesis;
pub(crate) mod net;
pub(crate) mod node;
pub(crate) mod removals;
pub(crate) mod service;
pub(crate) mod traffic;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use anyhow::anyhow;
use quorus_check::record::ends::End;
use quorus_node_state::{
    store::ShardStore,
    system::{ClusterInfo, stored_cluster},
};
use quorus_raft::{NodeId, Options, disk::MemoryDisk};
use quorus_tasks::Tasks;

use self::{
    links::Links,
    node::{Machine, Stops},
};
use super::{
    activities::{self, Activities},
    features::{
        Feature, addresses, admin, backup,
        operator::{self, Orders},
        restarts, restore, secure,
    },
    harvest,
    load::{
        crowd::{self, Crowd},
        probes,
        random::{self, Random},
        reader, work,
    },
    scene::{self, Scene},
    story::Story,
};

/// How long after its end a node that ended by itself is started again, as a supervisor would do.
const RESTARTS_AFTER: Duration = Duration::from_secs(1);
/// More unsynced batches than a disk ever has, so that a crash loses none that is in the write-ahead log.
pub(super) const KEEPS_ALL: usize = usize::MAX;
/// In every second seed, leaders wake only this many runs at a time. So timers and leases wait for their turns during the faults.
const FEW_WOKEN: u32 = 6;
/// What a node says when it refuses an old copy of its disk.
const IS_OLD: &str = "is not the latest one of this node";
/// What a node says when it refuses its disk because it has left the cluster.
const HAS_LEFT: &str = "the cluster has removed node";
/// How often the operator looks for nodes that can't learn of their removal.
const LOOKS_EVERY: Duration = Duration::from_secs(10);
/// How often the clients learn what the cluster has recorded.
const SHOWS_EVERY: Duration = Duration::from_millis(500);

/// The simulated hosts and their links.
pub(super) struct World {
    /// The configuration of the run.
    pub(super) scene: Arc<Scene>,
    /// The machines of all nodes, also of those that have not joined yet or have left for good.
    pub(super) machines: BTreeMap<u64, Machine>,
    /// The record of the run.
    pub(super) story: Story,
    /// The links between hosts.
    pub(super) links: Links,
    /// Requests bursts of clients, for faults of overload.
    pub(super) crowd: Crowd,
    /// The loads of the features.
    pub(super) activities: Activities,
    /// The machine that stays dead or cut off when the faults are healed.
    pub(super) broken: Option<u64>,
    /// The host of each node that the cluster has ever had.
    pub(super) hosts_of_nodes: BTreeMap<NodeId, String>,
    /// Requests changes of nodes through the API.
    pub(super) orders: Orders,
    simulation: turmoil::Sim<'static>,
    stops: Stops,
    /// Hosts that are down, each with the time at which it starts again. None while a fault keeps
    /// it down.
    down: BTreeMap<String, Option<Duration>>,
    /// Machines without a node: it has not joined yet, or has left for good.
    vacant: BTreeSet<u64>,
    /// True if the broken machine is dead.
    is_broken_down: bool,
    /// The hosts whose disk has failed since their start.
    failed_disks: BTreeSet<String>,
    /// The ends of nodes.
    ends: Vec<End>,
}

impl World {
    /// Creates all hosts.
    pub(super) fn new(scene: Arc<Scene>, random: Option<Arc<Random>>, activities: Activities, story: Story, lying_disks: bool) -> Self {
        let mut simulation = turmoil::Builder::new()
            .rng_seed(scene.seed)
            .epoch(std::time::UNIX_EPOCH + Duration::from_secs(chance::WALL_AT_ZERO_S))
            .tick_duration(scene.tick)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(scene.latency_max)
            .simulation_duration(Duration::from_secs(24 * 3600))
            .tcp_capacity(1 << 16)
            .build();
        let new_disk = if lying_disks { MemoryDisk::lying } else { MemoryDisk::new };
        let (mut machines, stops) = (BTreeMap::new(), Stops::default());
        for number in scene.machines() {
            let mut machine = Machine::new(number, new_disk);
            if scene.seed % 2 == 1 {
                machine.woken_max = FEW_WOKEN;
            }
            machine.clock.set(scene.offsets.get(&number).copied().unwrap_or_default());
            machines.insert(number, machine.clone());
            let (scene, stops, story, activities) = (scene.clone(), stops.clone(), story.clone(), activities.clone());
            simulation.host(net::host(number), move || {
                if scene.features.has(Feature::EarlyPurges) {
                    machine.disk().report_flushes();
                }
                let tasks = Tasks::for_simulation();
                let ends = scene.features.has(Feature::Restarts).then(|| restarts::run(tasks.clone(), net::host(number), story.clone()));
                let replication = Options { tasks, ..scene.replication() };
                let config = if machine.joins() { scene.joining(number) } else { scene.config(number) };
                let mut config = restore::configure(addresses::configure(&scene, number, config));
                activities.iter().for_each(|activity| activity.configure(&mut config));
                let node = node::run(machine.clone(), config, replication, stops.clone(), story.clone());
                async move {
                    if let Some(ends) = ends {
                        tokio::spawn(ends);
                    }
                    node.await
                }
            });
        }
        for worker in 1..=scene.workers {
            let (scene, story, activities) = (scene.clone(), story.clone(), activities.clone());
            simulation.host(scene::worker(worker), move || work::run_worker(worker, activities.clone(), scene.clone(), story.clone()));
        }
        for client in 1..=scene.clients {
            let (scene, story) = (scene.clone(), story.clone());
            simulation.host(scene::client(client), move || work::run_client(client, scene.clone(), story.clone()));
        }
        let (crowd, orders) = (Crowd::default(), Orders::default());
        let shared = (activities.clone(), random, crowd.clone(), orders.clone(), scene.clone(), story.clone());
        // These share a host, because each host costs time in every step.
        simulation.host(activities::HOST, move || {
            let (activities, random, crowd, orders, scene, story) = shared.clone();
            async move {
                activities.start(&scene, &story)?;
                let mut clients = tokio::task::JoinSet::new();
                if let Some(random) = random {
                    clients.spawn_local(random::run(random, scene.clone(), story.clone()));
                }
                if scene.is_crowded() {
                    clients.spawn_local(crowd::run(crowd, scene.clone(), story.clone()));
                }
                clients.spawn_local(reader::run(scene.clone(), story.clone()));
                clients.spawn_local(probes::run(scene.clone(), story.clone()));
                clients.spawn_local(operator::run(orders, scene, story));
                while let Some(ended) = clients.join_next().await {
                    ended??;
                }
                Ok(())
            }
        });
        if scene.features.has(Feature::Backup) {
            let (asked, told) = (scene.clone(), story.clone());
            simulation.host(backup::HOST, move || backup::run(asked.clone(), told.clone()));
        }
        if let Some(credentials) = secure::credentials() {
            let (asked, told) = (scene.clone(), story.clone());
            simulation.host(admin::HOST, move || admin::run(credentials, asked.clone(), told.clone()));
        }
        let mut world = Self {
            scene,
            machines,
            story,
            crowd,
            activities,
            orders,
            simulation,
            stops,
            links: Links::default(),
            broken: None,
            hosts_of_nodes: BTreeMap::new(),
            down: BTreeMap::new(),
            vacant: BTreeSet::new(),
            is_broken_down: false,
            failed_disks: BTreeSet::new(),
            ends: Vec::new(),
        };
        if let Some(regions) = &world.scene.regions {
            world.links.set(links::PERMANENT, regions.distances());
            world.apply_links();
        }
        let first_nodes = world.scene.nodes;
        for machine in world.scene.machines().filter(|machine| *machine > first_nodes) {
            world.vacate(machine);
        }
        world
    }

    /// Adds a host.
    pub(super) fn host<F: Future<Output = turmoil::Result> + 'static>(&mut self, name: &str, run: impl Fn() -> F + 'static) {
        self.simulation.host(name, run);
    }

    /// Simulated time since the beginning.
    pub(super) fn elapsed(&self) -> Duration {
        self.simulation.elapsed()
    }

    /// Runs all hosts for one simulation step, and starts or removes hosts as needed.
    pub(super) fn step(&mut self) -> anyhow::Result<()> {
        chance::set_elapsed(self.simulation.elapsed());
        let now = self.elapsed();
        let due: Vec<String> =
            self.down.iter().filter(|(_, back)| back.is_some_and(|back| back <= now)).map(|(host, _)| host.clone()).collect();
        for host in due {
            self.down.remove(&host);
            net::set_refusing(&host, false);
            self.simulation.bounce(host.as_str());
        }
        let stepped = catch_unwind(AssertUnwindSafe(|| self.simulation.step())).map_err(|_| anyhow!("a host panicked at {now:?}"))?;
        stepped.map_err(|error| anyhow!("the simulation failed at {now:?}: {error}"))?;
        for (machine, why) in self.story.take_ended() {
            self.record_end(machine, &why)?;
            // Everything that a node has written to files survives its end. A disk that failed works again.
            net::set_refusing(&net::host(machine), true);
            self.take_down(&net::host(machine), Some(now + RESTARTS_AFTER));
            self.disk(machine).crash_keeping(KEEPS_ALL);
            if self.scene.members.is_some() {
                self.follow_advice(machine, &why);
            }
        }
        let is_time = |every: Duration| now.as_millis().is_multiple_of(every.as_millis());
        if self.scene.members.is_some() && secure::credentials().is_some() && is_time(LOOKS_EVERY) {
            self.stop_untrusted()?;
        }
        if is_time(SHOWS_EVERY) && !restore::has_begun() {
            self.show_record()?;
        }
        if is_time(activities::LOOK_EVERY) && !restore::has_begun() && self.story.look(|told| told.faults_began.is_some()) {
            self.activities.iter().try_for_each(|activity| activity.look(self))?;
        }
        Ok(())
    }

    /// Tells the clients what the cluster has recorded, and notes the hosts of new nodes.
    fn show_record(&mut self) -> anyhow::Result<()> {
        self.hosts_of_nodes.extend(self.machines.values().filter_map(|machine| Some((machine.node()?, net::host(machine.number)))));
        let Some(cluster) = self.record()? else { return Ok(()) };
        self.story.change(|told| {
            told.groups = cluster.groups().map(|(group, _)| cluster.shards_of(group).collect()).collect();
        });
        Ok(())
    }

    /// Stops the removed nodes whose issuer the cluster has dropped. Such a node and the cluster don't trust each other,
    /// so it waits and is never told of its removal. The manual leaves it to the operator.
    fn stop_untrusted(&mut self) -> anyhow::Result<()> {
        // The disks of the other machines still have the record of the cluster before the restore.
        let Some(cluster) = self.record()?.filter(|_| !restore::has_begun()) else { return Ok(()) };
        let is_dropped = |issuer: &[u8]| cluster.trust.issuers.values().all(|known| known[..] != *issuer);
        let untrusted: Vec<u64> = self
            .inhabited()
            .filter(|machine| machine.node().is_some_and(|node| cluster.has_removed(node)))
            .map(|machine| machine.number)
            .filter(|number| {
                !self.down.contains_key(&net::host(*number)) && secure::issuer(*number).is_some_and(|issuer| is_dropped(&issuer))
            })
            .collect();
        for number in untrusted {
            self.story.incident("kill", &net::host(number));
            net::set_refusing(&net::host(number), true);
            self.take_down(&net::host(number), Some(self.elapsed() + RESTARTS_AFTER));
            self.disk(number).crash_keeping(KEEPS_ALL);
            self.follow_advice(number, HAS_LEFT);
        }
        Ok(())
    }

    /// Does what a node asks for when it refuses its disk. A node that has left the cluster and stopped
    /// in order is started again like any other, so it has to refuse its disk then.
    fn follow_advice(&mut self, number: u64, why: &str) {
        let (machine, host) = (&self.machines[&number], net::host(number));
        if why.contains(HAS_LEFT) {
            if number > self.scene.nodes {
                return self.vacate(number);
            }
            // Clients and workers only know the first machines, so these always get a new node.
            self.story.note(format_args!("{host} gets an empty disk"));
            machine.empty();
        } else if why.contains(IS_OLD) {
            if machine.take_latest() {
                return self.story.note(format_args!("{host} gets its latest disk back"));
            }
            self.story.find(format!("members: {host} refuses its latest disk: {why}"));
            self.vacate(number);
        }
    }

    /// Takes a machine down until a node joins from it.
    fn vacate(&mut self, machine: u64) {
        self.vacant.insert(machine);
        self.take_down(&net::host(machine), None);
    }

    /// Lets a new node join from a machine. Returns false if the machine has a node.
    pub(super) fn join(&mut self, machine: u64) -> bool {
        let was_vacant = self.vacant.remove(&machine);
        if was_vacant {
            self.machines[&machine].empty();
            self.bring_back(&net::host(machine));
        }
        was_vacant
    }

    /// The machines that have a node.
    pub(super) fn inhabited(&self) -> impl Iterator<Item = &Machine> {
        self.machines.values().filter(|machine| !self.vacant.contains(&machine.number))
    }

    /// The machines that have a node, without the one that stays broken.
    pub(super) fn living(&self) -> impl Iterator<Item = &Machine> {
        self.inhabited().filter(|machine| Some(machine.number) != self.broken)
    }

    /// Keeps the broken machine, which is down, from starting while it is broken.
    fn keep_broken_down(&mut self) {
        self.is_broken_down = true;
        self.down.extend(self.broken.map(|machine| (net::host(machine), None)));
    }

    /// Lets all writes to a disk fail until its node has ended.
    fn fail_disk(&mut self, machine: u64) {
        self.disk(machine).fail_writes();
        self.failed_disks.insert(net::host(machine));
    }

    /// The machine of a node; None if no machine has it.
    pub(super) fn machine_of(&self, node: NodeId) -> Option<u64> {
        self.inhabited().find(|machine| machine.node() == Some(node)).map(|machine| machine.number)
    }

    /// The nodes and placements that group 0 has recorded, as of the node that has applied most. None
    /// before the cluster is registered.
    pub(super) fn record(&self) -> anyhow::Result<Option<Arc<ClusterInfo>>> {
        let Some(disk) = harvest::furthest(self, 0)? else { return Ok(None) };
        Ok(stored_cluster(&*disk)?.map(Arc::new))
    }

    /// True if the host is running.
    pub(super) fn is_up(&self, host: &str) -> bool {
        !self.down.contains_key(host)
    }

    /// Crashes a host. It starts again at the given time; without a time it stays down until
    /// [`World::bring_back`].
    pub(super) fn take_down(&mut self, host: &str, back: Option<Duration>) {
        self.simulation.crash(host);
        self.failed_disks.remove(host);
        self.down.insert(host.to_owned(), back);
    }

    /// Starts a host at the next simulation step if it is down, unless it is a machine without a node.
    pub(super) fn bring_back(&mut self, host: &str) {
        self.bring_back_at(host, self.elapsed());
    }

    /// Starts a host that is down at the given time, unless it is a machine without a node.
    pub(super) fn bring_back_at(&mut self, host: &str, at: Duration) {
        let stays_down =
            self.vacant.iter().chain(self.broken.iter().filter(|_| self.is_broken_down)).any(|machine| net::host(*machine) == host);
        if let Some(back) = self.down.get_mut(host).filter(|_| !stays_down) {
            *back = Some(at);
        }
    }

    /// Asks the node on a machine to shut down in order.
    pub(super) fn stop_in_order(&self, machine: u64) {
        if let Some(stop) = self.stops.lock().get(&machine) {
            stop.cancel();
        }
    }

    /// The disk of a machine. Panics if there is no such machine.
    pub(super) fn disk(&self, machine: u64) -> Arc<MemoryDisk> {
        self.machines[&machine].disk()
    }

    /// Brings the links to the state that the faults in force demand.
    pub(super) fn apply_links(&mut self) {
        self.links.apply(&self.simulation, self.scene.latency_max);
    }

    /// The machine of each shard's leader, as far as the replicas know. Group 0 is not
    /// included.
    pub(super) fn leaders(&self) -> BTreeMap<u32, u64> {
        let mut leaders: BTreeMap<u32, (u64, NodeId)> = BTreeMap::new();
        for machine in self.inhabited() {
            for shard in 1..=self.scene.shards {
                let store = ShardStore::new(machine.disk(), shard);
                if let Ok(Some(epoch)) = store.epoch() {
                    let best = leaders.entry(shard).or_default();
                    *best = (*best).max((epoch.term, epoch.node));
                }
            }
        }
        leaders.into_iter().filter_map(|(shard, (_, node))| Some((shard, self.machine_of(node)?))).collect()
    }
}
