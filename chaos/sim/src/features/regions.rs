//! Puts the hosts of a seed into three regions, loses regions, cuts them off and drains them, and judges where replicas,
//! votes and leaders are in the end.
//!
//! Nodes, workers and permanent clients have a region, and know it. The other hosts are near to all nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_chaos_base::random::Rng;
use quorus_node_state::system::ClusterInfo;
use quorus_raft::NodeId;
use quorus_sdk::{Client, v1::SetLeaderRegionsRequest};

use super::{Feature, members::Change};
use crate::{
    plan::{self, FaultKind, Planned},
    scene::{self, Scene},
    story::Story,
    world::{
        KEEPS_ALL, World,
        links::{Direction, Effect},
        nemesis::{Begun, lose},
        net,
    },
};

/// The label of a node that names its region.
pub(crate) const LABEL: &str = "region";
/// The names of the regions.
const NAMES: [&str; 3] = ["eu", "us", "ap"];
/// The regions of three first nodes, and of the machines that may join them.
const OF_THREE: [&str; 5] = ["eu", "us", "ap", "eu", "us"];
/// The same for five first nodes. The cluster places its shards before it knows the labels, so replicas
/// have to move.
const OF_FIVE: [&str; 7] = ["eu", "eu", "us", "us", "ap", "ap", "eu"];
/// Five first nodes, of which most are in one region.
const UNEVEN: [&str; 7] = ["eu", "eu", "eu", "us", "ap", "us", "ap"];
/// Pause before the operator names the regions of the leaders again.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The regions of a seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Regions {
    /// The region of each host that has one.
    of_hosts: BTreeMap<String, &'static str>,
    /// A message from one region to another takes the sum of their times longer.
    delays: BTreeMap<&'static str, Duration>,
    /// The regions in which the leaders should be, the best first.
    leaders: [&'static str; 3],
}

/// A fault of a whole region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// Its nodes and workers die.
    Lost(&'static str),
    /// Its hosts go on, but all messages to and from other regions are lost.
    Cut(&'static str),
}

impl Regions {
    /// Draws the regions of a seed. None if it does not have the feature.
    pub(crate) fn draw(scene: &Scene) -> Option<Self> {
        if !scene.features.has(Feature::Regions) {
            return None;
        }
        let mut dice = Rng::for_purpose(scene.seed, "regions");
        let of_five = if Rng::for_purpose(scene.seed, "layout").percent(50) { &UNEVEN } else { &OF_FIVE };
        let layout: &[&'static str] = if scene.nodes == 3 { &OF_THREE } else { of_five };
        let mut of_hosts: BTreeMap<String, &'static str> = scene.machines().map(net::host).zip(layout.iter().copied()).collect();
        of_hosts.extend((1..=scene.workers).map(scene::worker).zip(NAMES));
        of_hosts.extend((1..=scene.clients).map(scene::client).map(|client| (client, *dice.one_of(&NAMES))));
        let delays = NAMES.into_iter().map(|region| (region, Duration::from_millis(dice.between(2, 30)))).collect();
        let mut leaders = NAMES;
        leaders.rotate_left(dice.between(0, 2) as usize);
        Some(Self { of_hosts, delays, leaders })
    }

    /// The region of a host; None if it has none.
    pub(crate) fn of(&self, host: &str) -> Option<&'static str> {
        self.of_hosts.get(host).copied()
    }

    /// The latency of the links between regions.
    pub(crate) fn distances(&self) -> Vec<(Direction, Effect)> {
        self.links().map(|(link, [from, to])| (link, Effect::Far(self.delays[from] + self.delays[to]))).collect()
    }

    /// Both directions of all links between two regions, each with these regions.
    fn links(&self) -> impl Iterator<Item = (Direction, [&'static str; 2])> {
        self.of_hosts.iter().flat_map(move |(from, here)| {
            let far = self.of_hosts.iter().filter(move |(_, there)| *there != here);
            far.map(move |(to, there)| ((from.clone(), to.clone()), [*here, *there]))
        })
    }

    /// Tells the cluster where its leaders should be, as an operator does, until it has accepted that.
    pub(crate) async fn place_leaders(self, client: Client, story: Story) {
        let request = SetLeaderRegionsRequest { regions: self.leaders.map(str::to_owned).into() };
        while client.set_leader_regions(request.clone()).await.is_err() {
            tokio::time::sleep(ASK_AGAIN).await;
        }
        story.note(format_args!("leaders are to be in {}", self.leaders.join(", else ")));
    }
}

impl Outage {
    /// The name of the fault.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::Lost(_) => "region-lost",
            Self::Cut(_) => "region-cut",
        }
    }

    /// Injects the fault with this number. In a gentle run, it hits only nodes.
    pub(crate) fn begin(self, world: &mut World, fault: u64) -> Begun {
        let scene = world.scene.clone();
        let Some(regions) = &scene.regions else { return Begun::Not("there are no regions".to_owned()) };
        let (Self::Lost(region) | Self::Cut(region)) = self;
        let is_there = |host: &String| regions.of(host) == Some(region);
        let machines: Vec<u64> = scene.machines().filter(|machine| is_there(&net::host(*machine))).collect();
        let workers = (1..=scene.workers).map(scene::worker).filter(|_| !scene.gentle);
        if let Self::Cut(_) = self {
            let nodes: Vec<String> = scene.machines().map(net::host).collect();
            let is_hit = |(from, to): &Direction| !scene.gentle || (nodes.contains(from) && nodes.contains(to));
            let cut = regions.links().filter(|(link, ends)| ends.contains(&region) && is_hit(link));
            world.links.set(fault, cut.map(|(link, _)| (link, Effect::Cut)).collect());
            world.apply_links();
            // The workers of other regions lose nodes, too.
            return Begun::Lasting(machines.into_iter().map(net::host).chain(workers).collect(), Vec::new());
        }
        let mut down = match lose(world, &machines, KEEPS_ALL) {
            Begun::Lasting(_, down) => down,
            not => return not,
        };
        for worker in workers.filter(is_there) {
            if world.is_up(&worker) {
                world.take_down(&worker, None);
                down.push(worker);
            }
        }
        Begun::Lasting(down.clone(), down)
    }
}

/// Draws the faults of regions: losses and cuts in turn, which don't overlap each other, and one drain.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    let Some(regions) = &scene.regions else { return Vec::new() };
    let mut dice = Rng::for_purpose(scene.seed, "faults of regions");
    let (mut faults, mut at) = (Vec::new(), Duration::from_millis(dice.between(3_000, 15_000)));
    let mut is_cut = dice.percent(50);
    for id in first.. {
        let lasts = Duration::from_millis(dice.between(2_000, if scene.gentle { plan::GENTLE_MS } else { 25_000 }));
        let Some(lasts) = plan::fit(scene, at, lasts) else { break };
        let region = if dice.percent(50) { regions.leaders[0] } else { *dice.one_of(&NAMES) };
        faults.push(Planned { id, at, lasts, what: FaultKind::Region(if is_cut { Outage::Cut(region) } else { Outage::Lost(region) }) });
        at += lasts + Duration::from_millis(dice.between(15_000, 40_000));
        is_cut = !is_cut;
    }
    let (at, lasts) = (Duration::from_millis(dice.between(20_000, 45_000)), Duration::from_millis(dice.between(2_000, 8_000)));
    let region = if dice.percent(50) { regions.leaders[0] } else { *dice.one_of(&NAMES) };
    let what = FaultKind::Members(Change::DrainRegion(region));
    faults.extend(plan::fit(scene, at, lasts).map(|lasts| Planned { id: first + faults.len() as u64, at, lasts, what }));
    faults
}

/// What keeps the cluster from surviving the loss of any region. `voters` are the nodes that vote in group 0.
pub(crate) fn not_spread(world: &World, cluster: &ClusterInfo, voters: &BTreeSet<NodeId>) -> Vec<String> {
    let Some(regions) = &world.scene.regions else { return Vec::new() };
    // The label in the record could be wrong, so the machine counts.
    let region_of = |node: NodeId| regions.of(&net::host(world.machine_of(node)?));
    let mut missing = Vec::new();
    for (node, info) in &cluster.nodes {
        let (recorded, region) = (info.labels.get(LABEL).map(String::as_str), region_of(*node));
        if recorded != region {
            missing.push(format!("node {node} is in region {region:?}, and is recorded in {recorded:?}"));
        }
    }
    for (shard, placement) in cluster.groups() {
        let used: BTreeSet<&str> = placement.staying().filter_map(|(_, node)| region_of(node)).collect();
        if used.len() < NAMES.len() {
            missing.push(format!("shard {shard} has replicas only in {used:?}"));
        }
    }
    for region in NAMES {
        if 2 * voters.iter().filter(|node| region_of(**node) == Some(region)).count() >= voters.len() {
            missing.push(format!("group 0 has no majority without {region}: {voters:?} vote"));
        }
    }
    missing
}

/// The shards whose leader is not in the best region.
pub(crate) fn led_elsewhere(world: &World) -> Vec<String> {
    let Some(regions) = &world.scene.regions else { return Vec::new() };
    let (best, leaders) = (regions.leaders[0], world.leaders());
    let led_in = (1..=world.scene.shards).map(|shard| (shard, leaders.get(&shard).and_then(|machine| regions.of(&net::host(*machine)))));
    let elsewhere = led_in.filter(|(_, region)| *region != Some(best));
    elsewhere.map(|(shard, region)| format!("shard {shard} is led in region {region:?}, and should be led in {best}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scene(seed: u64, features: &str) -> Scene {
        Scene::with(seed, Duration::from_secs(120), features.parse().unwrap())
    }

    #[test]
    fn the_first_nodes_are_in_all_regions_and_only_links_between_regions_are_longer() {
        for seed in 1..=40 {
            let scene = scene(seed, "regions");
            let regions = scene.regions.as_ref().unwrap();
            let of_nodes: Vec<&str> = scene.machines().map(|machine| regions.of(&net::host(machine)).unwrap()).collect();
            assert!(NAMES.iter().all(|region| of_nodes[..scene.nodes as usize].contains(region)), "{of_nodes:?}");
            assert_eq!(scene.config(3).labels[LABEL], of_nodes[2]);
            let far: BTreeMap<Direction, Effect> = regions.distances().into_iter().collect();
            assert_eq!(far.contains_key(&(net::host(1), net::host(2))), of_nodes[0] != of_nodes[1]);
            assert!(far.iter().all(|((from, to), effect)| far[&(to.clone(), from.clone())] == *effect));
        }
    }

    #[test]
    fn regions_add_their_faults_to_the_plan_and_leave_the_rest_as_it_is() {
        for seed in 1..=40 {
            let (plain, with) = (scene(seed, "").faults, scene(seed, "regions").faults);
            let added: BTreeSet<&str> = with.strip_prefix(&plain[..]).unwrap().iter().map(|fault| fault.what.kind()).collect();
            assert_eq!(added, ["drain-region", "region-cut", "region-lost"].into(), "seed {seed}");
        }
    }
}
