//! Computes the state of every simulated link from all faults that are in force.
//!
//! Faults overlap, and when one ends, the others must stay in force. So a fault never changes a
//! link directly: each link is computed from all faults.

use std::{collections::BTreeMap, time::Duration};

/// What a fault does to the messages from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    /// Messages take this much longer than others, because the hosts are in different regions.
    Far(Duration),
    /// Messages take this long.
    Slow(Duration),
    /// Messages are delivered when the fault is over.
    Hold,
    /// Messages are lost.
    Cut,
}

/// The number under which effects are set that last for the whole run. No fault has it.
pub(crate) const PERMANENT: u64 = 0;

/// One direction of a link: from host, to host.
pub(crate) type Direction = (String, String);

/// The effects of all faults, and the state that the simulation's links have now.
#[derive(Default)]
pub(crate) struct Links {
    effects: BTreeMap<u64, Vec<(Direction, Effect)>>,
    in_force: BTreeMap<Direction, [Option<Effect>; 2]>,
}

impl Links {
    /// Sets the effects of a fault.
    pub(crate) fn set(&mut self, fault: u64, effects: Vec<(Direction, Effect)>) {
        self.effects.insert(fault, effects);
    }

    /// Removes the effects of a fault.
    pub(crate) fn clear(&mut self, fault: u64) {
        self.effects.remove(&fault);
    }

    /// Brings the links of the simulation to the state that the faults demand. If several faults
    /// affect a direction, the worst effect counts.
    pub(crate) fn apply(&mut self, simulation: &turmoil::Sim<'_>, latency_max: Duration) {
        let mut wanted: BTreeMap<Direction, [Option<Effect>; 2]> = self.in_force.keys().map(|pair| (pair.clone(), [None, None])).collect();
        for ((from, to), effect) in self.effects.values().flatten() {
            let (pair, way) = if from < to { ((from.clone(), to.clone()), 0) } else { ((to.clone(), from.clone()), 1) };
            let worst = &mut wanted.entry(pair).or_default()[way];
            *worst = (*worst).max(Some(*effect));
        }
        for (pair, wanted) in &mut wanted {
            // The simulation can only hold messages in both directions at once.
            if wanted.contains(&Some(Effect::Hold)) && !wanted.contains(&Some(Effect::Cut)) {
                *wanted = [Some(Effect::Hold); 2];
            }
            let was = self.in_force.get(pair).copied().unwrap_or_default();
            if was != *wanted {
                change(simulation, pair, was, *wanted, latency_max);
            }
        }
        wanted.retain(|_, wanted| *wanted != [None, None]);
        self.in_force = wanted;
    }
}

fn change(simulation: &turmoil::Sim<'_>, pair: &Direction, was: [Option<Effect>; 2], wanted: [Option<Effect>; 2], latency_max: Duration) {
    let (a, b) = (pair.0.as_str(), pair.1.as_str());
    if was.contains(&Some(Effect::Hold)) {
        simulation.release(a, b);
    }
    simulation.repair(a, b);
    // The shortest and the longest latency, if they are not the usual ones.
    let latency = |effects: [Option<Effect>; 2]| {
        effects.into_iter().flatten().find_map(|effect| match effect {
            Effect::Far(by) => Some((by, by + latency_max)),
            Effect::Slow(by) => Some((by, by)),
            Effect::Hold | Effect::Cut => None,
        })
    };
    if let Some((least, most)) = latency(wanted).or(latency(was).map(|_| (Duration::from_millis(1), latency_max))) {
        simulation.set_link_latency(a, b, least);
        simulation.set_link_max_message_latency(a, b, most);
    }
    if wanted == [Some(Effect::Hold); 2] {
        simulation.hold(a, b);
    }
    match wanted.map(|effect| effect == Some(Effect::Cut)) {
        [true, true] => simulation.partition(a, b),
        [true, false] => simulation.partition_oneway(a, b),
        [false, true] => simulation.partition_oneway(b, a),
        [false, false] => {}
    }
}
