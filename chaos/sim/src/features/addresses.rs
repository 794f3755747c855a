//! Changes the addresses at which nodes reach each other, and judges whether the cluster has recorded them in
//! the end.
//!
//! In a seed with this feature, a node advertises `address-N`, and a table says which machine has that address.
//! The endpoints of clients and workers remain the names of the machines. A node whose address has changed
//! is started with the addresses of all machines as `--join`.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_node_base::config::Config;
use quorus_node_state::system::ClusterInfo;

use super::{Feature, settled};
use crate::{
    plan::{self, FaultKind, Planned, Target},
    scene::Scene,
    world::{
        KEEPS_ALL, World,
        nemesis::{Begun, lose},
        net,
    },
};

/// Kind of [`AddressChange::StaleNames`].
pub(crate) const STALE_NAMES: &str = "stale-names";
/// The host of an address is this text and a number.
const PREFIX: &str = "address-";
/// Addresses that no machine had at first have numbers above this one.
const FIRST_MAX: u64 = 100;
/// How long nodes are down before they start with stale names.
const DOWN_FOR: Duration = Duration::from_millis(500);

/// The table is global, since a process has only one simulated world.
static TABLE: Mutex<Table> = Mutex::new(Table::new());

/// Which machine has which address. At first, each has the address with its own number.
struct Table {
    /// The address of each machine whose address has changed.
    changed: BTreeMap<u64, u64>,
    /// The highest number of an address so far.
    last: u64,
    /// While names are stale: the machine that answers in place of another one.
    stale: BTreeMap<u64, u64>,
}

impl Table {
    const fn new() -> Self {
        Self { changed: BTreeMap::new(), last: FIRST_MAX, stale: BTreeMap::new() }
    }

    fn address_of(&self, machine: u64) -> u64 {
        self.changed.get(&machine).copied().unwrap_or(machine)
    }

    /// The machine that answers at an address; None if none does.
    fn machine_at(&self, address: u64) -> Option<u64> {
        let machine = self.changed.keys().copied().chain([address]).find(|machine| self.address_of(*machine) == address)?;
        (machine <= FIRST_MAX).then(|| self.stale.get(&machine).copied().unwrap_or(machine))
    }

    /// Gives each machine an address that none has had.
    fn renew(&mut self, machines: &[u64]) {
        for machine in machines {
            self.last += 1;
            self.changed.insert(*machine, self.last);
        }
    }

    /// Gives each machine the address of the next one.
    fn exchange(&mut self, machines: &[u64]) {
        let taken: Vec<(u64, u64)> = with_next(machines).map(|(machine, next)| (machine, self.address_of(next))).collect();
        self.changed.extend(taken);
    }
}

/// Each machine with the next one, and the last with the first.
fn with_next(machines: &[u64]) -> impl Iterator<Item = (u64, u64)> {
    machines.iter().copied().zip(machines.iter().copied().cycle().skip(1))
}

/// The simulated host that a name leads to; None if it is an address that no machine has.
pub(crate) fn resolve(name: &str) -> Option<String> {
    match name.strip_prefix(PREFIX).and_then(|number| number.parse().ok()) {
        Some(address) => TABLE.lock().machine_at(address).map(net::host),
        None => Some(name.to_owned()),
    }
}

/// The address with this number, with its port.
fn text(address: u64) -> String {
    format!("{PREFIX}{address}:{}", net::PORT)
}

/// Puts the addresses of this moment into the configuration of the node on a machine. A first node that has
/// not moved keeps the list of peers with which it made the cluster.
pub(crate) fn configure(scene: &Scene, machine: u64, mut config: Config) -> Config {
    if !scene.features.has(Feature::Addresses) {
        return config;
    }
    let table = TABLE.lock();
    config.advertise = text(table.address_of(machine));
    if config.join.is_empty() && !table.changed.contains_key(&machine) {
        config.peers = config.peers.keys().map(|node| (*node, text(*node))).collect();
    } else {
        (config.node.id, config.bootstrap_expect) = (0, 0);
        config.peers.clear();
        config.join = scene.machines().map(|machine| text(table.address_of(machine))).collect();
    }
    config
}

/// A change of addresses. The nodes that it hits die first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressChange {
    /// The node comes back with a new address.
    One(Target),
    /// All nodes come back with new addresses.
    All,
    /// Each node comes back with the address of another one.
    Exchange,
    /// All nodes come back with the addresses that they had. But until the fault is over, new connections to
    /// these reach other nodes, as with outdated records in the DNS.
    StaleNames,
}

impl AddressChange {
    /// The name of the fault.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::One(_) => "new-address",
            Self::All => "new-addresses",
            Self::Exchange => "exchanged-addresses",
            Self::StaleNames => STALE_NAMES,
        }
    }

    /// Injects the fault. `machine_of` finds the machine of a target.
    pub(crate) fn begin(self, world: &mut World, machine_of: impl Fn(&Target) -> u64) -> Begun {
        // The cluster knows by the address which node a machine with an empty disk has had.
        if world.scene.members.is_some() && !settled::has_its_members(world) {
            return Begun::Not("the members are changing".to_owned());
        }
        let machines: Vec<u64> = match self {
            Self::One(target) => vec![machine_of(&target)],
            _ => world.inhabited().map(|machine| machine.number).collect(),
        };
        let down = match lose(world, &machines, KEEPS_ALL) {
            Begun::Lasting(_, down) => down,
            not => return not,
        };
        let targets = machines.iter().copied().map(net::host).collect();
        let mut table = TABLE.lock();
        match self {
            Self::One(_) | Self::All => table.renew(&machines),
            Self::Exchange => table.exchange(&machines),
            Self::StaleNames => {
                table.stale = with_next(&machines).collect();
                let back = world.elapsed() + DOWN_FOR;
                down.iter().for_each(|host| world.bring_back_at(host, back));
                return Begun::Lasting(targets, Vec::new());
            }
        }
        world.story.note(format_args!("machines have these addresses now: {:?}", table.changed));
        Begun::Lasting(targets, down)
    }
}

/// Lets each address lead to its own machine again. Open connections stay.
pub(crate) fn correct_names() {
    TABLE.lock().stale.clear();
}

/// Draws the changes of addresses: all kinds in turn. They may overlap other faults, but not each other.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    if !scene.features.has(Feature::Addresses) {
        return Vec::new();
    }
    let mut dice = Rng::for_purpose(scene.seed, "addresses");
    let (mut changes, mut at) = (Vec::new(), Duration::from_millis(dice.between(5_000, 15_000)));
    for (id, turn) in (first..).zip(dice.between(0, 3)..) {
        let lasts = Duration::from_millis(dice.between(2_000, plan::GENTLE_MS));
        if at + lasts + plan::QUIET_END > scene.turmoil {
            break;
        }
        let change = match turn % 4 {
            0 => AddressChange::One(plan::node(scene, &mut dice)),
            1 => AddressChange::Exchange,
            2 => AddressChange::StaleNames,
            _ => AddressChange::All,
        };
        changes.push(Planned { id, at, lasts, what: FaultKind::Addresses(change) });
        at += lasts + Duration::from_millis(dice.between(12_000, 25_000));
    }
    changes
}

/// The nodes that are recorded with another address than their machine has.
pub(crate) fn not_recorded(world: &World, cluster: &ClusterInfo) -> Vec<String> {
    if !world.scene.features.has(Feature::Addresses) {
        return Vec::new();
    }
    let table = TABLE.lock();
    let wrong = cluster.nodes.iter().filter_map(|(node, info)| {
        let address = text(table.address_of(world.machine_of(*node)?));
        (info.address != address).then(|| format!("node {node} is at {address}, and is recorded at {}", info.address))
    });
    wrong.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn an_address_leads_to_the_machine_that_has_it_now() {
        let mut table = Table::new();
        let reached = |table: &Table| [1, 2, 3, 101].map(|address| table.machine_at(address));
        assert_eq!(reached(&table), [Some(1), Some(2), Some(3), None]);
        table.renew(&[2]);
        assert_eq!(reached(&table), [Some(1), None, Some(3), Some(2)]);
        table.exchange(&[1, 2, 3]);
        assert_eq!(reached(&table), [Some(3), None, Some(2), Some(1)]);
        table.stale = with_next(&[1, 2, 3]).collect();
        assert_eq!(reached(&table), [Some(1), None, Some(3), Some(2)]);
    }

    #[test]
    fn changes_of_addresses_are_added_to_the_plan_and_leave_the_rest_as_it_is() {
        let faults = |seed: u64, features: &str| Scene::with(seed, Duration::from_secs(120), features.parse().unwrap()).faults;
        for seed in 1..=40 {
            let (plain, with) = (faults(seed, ""), faults(seed, "addresses"));
            let added: BTreeSet<&str> = with.strip_prefix(&plain[..]).unwrap().iter().map(|fault| fault.what.kind()).collect();
            assert!(
                added.len() >= 3 && added.iter().all(|kind| kind.contains("address") || *kind == STALE_NAMES),
                "seed {seed}: {added:?}"
            );
        }
    }
}
