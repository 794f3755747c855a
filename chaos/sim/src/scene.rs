//! The configuration of a simulated run, drawn from its seed: size and settings of the cluster, and
//! the planned faults.
//!
//! This is swarm testing: each seed draws a mix of its own. A seed with one kind of fault finds
//! bugs that a mix of all kinds would hide.
//!
//! Invariant: everything is drawn before the run begins. So a run with some faults left out is
//! identical up to the first missing fault.

use std::{collections::BTreeMap, ops::RangeInclusive, path::PathBuf, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_node_base::config::{Config, Raft};
use quorus_raft::{Options, WriterMode};

use super::{
    activities,
    features::{
        Feature, Features, admin, backup, formats,
        members::Members,
        regions::{self, Regions},
    },
    layout,
    load::crowd,
    plan::{self, Planned},
    world::net,
};

/// The configuration of a simulated run.
#[derive(Clone, Debug)]
pub(super) struct Scene {
    /// The seed of the simulation, from which all random choices follow.
    pub(super) seed: u64,
    /// How long faults and load last.
    pub(super) turmoil: Duration,
    /// The optional features of the run.
    pub(super) features: Features,
    /// Number of nodes that make the cluster; their ids begin with 1.
    pub(super) nodes: u64,
    /// How the members of the cluster can change. None if they don't.
    pub(super) members: Option<Members>,
    /// The regions of the hosts. None if there are no regions.
    pub(super) regions: Option<Regions>,
    /// Number of workers; they are numbered from 1.
    pub(super) workers: u64,
    /// Number of permanent clients; they are numbered from 1.
    pub(super) clients: u64,
    /// Number of shards, without group 0.
    pub(super) shards: u32,
    /// Number of Raft groups that have the shards at first.
    pub(super) groups: u32,
    /// Duration of a lease.
    pub(super) lease: Duration,
    /// Heartbeat and election timeouts of Raft.
    pub(super) raft: Raft,
    /// Log entries between two snapshots.
    pub(super) snapshot_every: u64,
    /// Log entries that are kept after a snapshot.
    pub(super) keep_logs: u64,
    /// The longest time that a disk takes to sync. Zero if disks take no time.
    pub(super) sync_max: Duration,
    /// Simulated time of one simulation step.
    pub(super) tick: Duration,
    /// The longest latency of a message without a fault.
    pub(super) latency_max: Duration,
    /// Offset of each node's clock from simulated time, in milliseconds.
    pub(super) offsets: BTreeMap<u64, i64>,
    /// True if the ordinary faults are short, and hit only nodes. The faults of features come on top of that.
    pub(super) gentle: bool,
    /// The planned faults.
    pub(super) faults: Vec<Planned>,
    /// How long after the first faults the nodes hide which formats of stored data they read. None
    /// if they never do.
    pub(super) formats_hidden_for: Option<Duration>,
}

/// More log entries than any run produces, so that no entry is ever removed.
const KEEPS_ALL_LOGS: u64 = 20_000;

/// The largest offset of a clock from simulated time, in milliseconds. Two such clocks differ by
/// less than [`CLOCK_BOUND_MS`].
pub(super) const OFFSET_MAX_MS: i64 = 240;
/// The clock bound that the nodes are configured with, in milliseconds.
pub(super) const CLOCK_BOUND_MS: u64 = 500;

impl Scene {
    /// Draws the configuration of a seed, with the features that the seed chooses.
    #[cfg(test)]
    pub(super) fn draw(seed: u64, turmoil: Duration) -> Self {
        Self::with(seed, turmoil, Features::of_seed(seed))
    }

    /// Draws the configuration of a seed with these features.
    pub(super) fn with(seed: u64, turmoil: Duration, features: Features) -> Self {
        let mut dice = Rng::for_purpose(seed, "scene");
        let gentle = dice.percent(40);
        let nodes = if dice.percent(75) { 3 } else { 5 };
        let heartbeat = Duration::from_millis(*dice.one_of(&[200, 250, 400]));
        let election_min = heartbeat * 4;
        let often = dice.percent(40);
        let snapshot_every = if often { dice.between(10, 120) } else { 20_000 };
        let mut scene = Self {
            seed,
            turmoil,
            members: Members::draw(seed, &features),
            features,
            nodes,
            regions: None,
            workers: dice.between(2, 3),
            clients: dice.between(1, 3),
            shards: u32::try_from(dice.between(1, 3)).unwrap_or(1),
            groups: 0,
            lease: Duration::from_secs(if gentle { 30 } else { *dice.one_of(&[10, 15, 30]) }),
            raft: Raft { heartbeat, election_min, election_max: election_min + Duration::from_millis(dice.between(300, 1500)) },
            snapshot_every,
            keep_logs: if often { dice.between(1, 10) } else { KEEPS_ALL_LOGS },
            sync_max: sync_max(seed),
            tick: Duration::from_millis(10),
            latency_max: Duration::from_millis(dice.between(5, 60)),
            offsets: BTreeMap::new(),
            gentle,
            faults: Vec::new(),
            formats_hidden_for: None,
        };
        scene.offsets = (1..=nodes).map(|node| (node, dice.between(0, 2 * OFFSET_MAX_MS as u64) as i64 - OFFSET_MAX_MS)).collect();
        if scene.features.has(Feature::Splits) && dice.percent(70) {
            // A replica misses a split only if the log is purged while it is away.
            (scene.snapshot_every, scene.keep_logs) = (dice.between(3, 12), dice.between(1, 2));
        }
        if scene.features.has(Feature::Backup) {
            scene.keep_logs = scene.keep_logs.max(backup::KEEP_LOGS_MIN);
        }
        // A task of three leases must fit into a short seed.
        scene.lease = scene.lease.min(Duration::from_secs((turmoil.as_secs() / 6).max(10)));
        scene.formats_hidden_for = formats::hidden_for(&scene);
        (scene.shards, scene.groups) = layout::draw(&scene);
        scene.regions = Regions::draw(&scene);
        scene.faults = plan::draw(&scene, |_| Vec::new());
        scene
    }

    /// True if the log is never truncated, so that no replica needs a snapshot.
    pub(super) fn has_whole_logs(&self) -> bool {
        self.keep_logs >= KEEPS_ALL_LOGS && !self.features.has(Feature::EarlyPurges)
    }

    /// True if the plan has an overload.
    pub(super) fn is_crowded(&self) -> bool {
        self.faults.iter().any(|fault| fault.what.kind() == plan::OVERLOAD)
    }

    /// How many changes the cluster can process at once in a seed with overloads: the capacity of a
    /// node times the number of nodes that can lead a shard.
    pub(super) fn room(&self) -> usize {
        let groups = if self.features.has(Feature::Splits) { self.shards } else { self.groups };
        crowd::ROOM * self.machines().count().min(groups as usize)
    }

    /// How many changes of the clients one node processes at once in a seed with overloads. In a secure cluster they share one
    /// identity, which gets half of the capacity.
    pub(super) fn room_of_node(&self) -> usize {
        if self.features.has(Feature::Secure) { crowd::ROOM.div_ceil(2) } else { crowd::ROOM }
    }

    /// The numbers of group 0 and of the groups that the cluster begins with.
    pub(super) fn first_groups(&self) -> impl Iterator<Item = u32> {
        std::iter::once(0).chain((0..self.groups).map(|before| 1 + before * self.shards / self.groups))
    }

    /// The numbers of all machines that can have a node.
    pub(super) fn machines(&self) -> RangeInclusive<u64> {
        1..=self.nodes + self.members.as_ref().map_or(0, |members| members.spares)
    }

    /// True if replicas can move to other nodes.
    pub(super) fn moves_replicas(&self) -> bool {
        self.members.is_some() || self.regions.is_some()
    }

    /// The region of a host; None if it has none.
    pub(super) fn region_of(&self, host: &str) -> Option<String> {
        self.regions.as_ref()?.of(host).map(str::to_owned)
    }

    /// The configuration of a node that makes the cluster together with others.
    pub(super) fn config(&self, node: u64) -> Config {
        let Config { mut limits, mut finalize_after, mut repair_after, builtin_concurrency, cancel_grace, .. } =
            Config::alone(node, PathBuf::new());
        let mut dice = Rng::for_purpose(self.seed, "settings");
        if let Some(members) = &self.members {
            repair_after = members.repair_after;
        }
        if self.is_crowded() {
            limits.changes = crowd::ROOM;
        }
        if self.formats_hidden_for.is_some() {
            finalize_after = Duration::ZERO;
        }
        Config {
            limits,
            finalize_after,
            repair_after,
            scrub_every: Duration::ZERO,
            builtin_concurrency: *dice.one_of(&[4, builtin_concurrency]),
            cancel_grace: *dice.one_of(&[Duration::from_secs(3), cancel_grace]),
            advertise: net::address(node),
            peers: (1..=self.nodes).map(|node| (node, net::address(node))).collect(),
            labels: self.region_of(&net::host(node)).map(|region| (regions::LABEL.to_owned(), region)).into_iter().collect(),
            bootstrap_expect: self.nodes as usize,
            shards: self.shards,
            shards_are_given: true,
            groups: self.groups,
            replication_factor: layout::REPLICATION as usize,
            lease: self.lease,
            raft: self.raft,
            // The simulation has no logins, and approvals name their subjects themselves.
            allow_unverified_approvals: true,
            // A simulated node stores nothing in files.
            ..Config::alone(node, PathBuf::new())
        }
    }

    /// The settings of replication. Each size is often so small that the load reaches it.
    pub(super) fn replication(&self) -> Options {
        let (mut dice, usual) = (Rng::for_purpose(self.seed, "sizes"), Options::default());
        let may_purge = self.keep_logs < KEEPS_ALL_LOGS && !self.features.has(Feature::Backup);
        Options {
            snapshot_every: self.snapshot_every,
            keep_logs: self.keep_logs,
            early_purge_bytes_min: 1,
            writer: WriterMode::Task { sync_max: self.sync_max },
            log_bytes_max: if dice.percent(50) && may_purge { 32 << 10 } else { usual.log_bytes_max },
            append_entries_max: *dice.one_of(&[16, usual.append_entries_max]),
            append_bytes_max: *dice.one_of(&[16 << 10, usual.append_bytes_max]),
            log_cache_bytes: *dice.one_of(&[1 << 10, 16 << 10, usual.log_cache_bytes]),
            snapshots_at_once: *dice.one_of(&[1, usual.snapshots_at_once]),
            ..usual
        }
    }

    /// The configuration of a node that joins the cluster from this machine.
    pub(super) fn joining(&self, machine: u64) -> Config {
        let mut config = self.config(machine);
        config.node.id = 0;
        config.peers.clear();
        config.bootstrap_expect = 0;
        // All of the first machines may have empty disks at once.
        config.join = self.machines().map(net::address).collect();
        config
    }

    /// The addresses of the first nodes. The list begins with another node for each `first`, to spread
    /// the connections.
    pub(super) fn endpoints(&self, first: u64) -> Vec<String> {
        (0..self.nodes).map(|place| net::url(1 + (first + place) % self.nodes)).collect()
    }

    /// The names of all hosts: nodes, workers, clients, and the hosts with a special task.
    pub(super) fn hosts(&self) -> Vec<String> {
        let workers = (1..=self.workers).map(worker);
        let clients = (1..=self.clients).map(client);
        let backup = self.features.has(Feature::Backup).then_some(backup::HOST);
        let admin = self.features.has(Feature::Secure).then_some(admin::HOST);
        let others = [activities::HOST].into_iter().chain(backup).chain(admin).map(str::to_owned);
        self.machines().map(net::host).chain(workers).chain(clients).chain(others).collect()
    }

    /// If nothing happens for this long after healing, the runs that are still open are stuck:
    /// every lease, retry, timer and election is over by then.
    pub(super) fn stands_still_after(&self) -> Duration {
        self.lease * 3 + Duration::from_secs(60)
    }
}

/// Draws how long disks take to sync. Half of the seeds have disks that take time; there, power can
/// fail while state is applied and its log entries are not synced yet. The draw has a stream of
/// random numbers of its own.
fn sync_max(seed: u64) -> Duration {
    let mut dice = Rng::for_purpose(seed, "disks");
    if dice.percent(50) { Duration::from_millis(dice.between(5, 60)) } else { Duration::ZERO }
}

/// The host name of a worker.
pub(super) fn worker(number: u64) -> String {
    format!("worker-{number}")
}

/// The host name of a permanent client.
pub(super) fn client(number: u64) -> String {
    format!("client-{number}")
}
