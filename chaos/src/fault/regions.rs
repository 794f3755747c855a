//! Faults that hit a whole region of a stage: its nodes, and the workers that stand there.
//!
//! Clients are never killed, since they are witnesses. If they stand in a region that is cut off, they
//! are cut off, too.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, bail};
use quorus_chaos_base::process::Signal;

use super::{
    catalogue::{Bounds, DELAY, JITTER, Kind, NODE, Parameter, Scope},
    controller::{ResolvedFault, State, Undo},
    name::FaultName,
    proxy::{Flow, Rules},
    select::{Known, REGION_OF_LEADERS, Selector},
};
use crate::stage::card::NodeCard;

/// The feature of a cluster that these faults need.
pub(super) const REGIONS: &[&str] = &["regions"];

const REGION: Kind = Kind { scope: Scope::Regions, target: REGION_OF_LEADERS, for_ms: 20_000, needs: REGIONS, ..NODE };

/// The loss of a region.
pub(super) const LOST: Kind = Kind {
    name: FaultName::RegionLost,
    about: "A region is lost: its nodes and workers are killed, or it is cut off from all others",
    undone: "its processes start again, or its links carry again",
    parameters: &[Parameter {
        name: "how",
        about: "killed: all its processes get signal 9; cut: they go on, and no link to another region carries anything",
        default: "killed",
        bounds: Bounds::Word(&["killed", "cut"]),
    }],
    ..REGION
};

/// Slow and lossy links of a region.
pub(super) const SLOW: Kind = Kind {
    name: FaultName::RegionSlow,
    about: "Links between a region and all others are slower, and lose packets",
    destructive: false,
    undone: "they are as before",
    parameters: &[
        DELAY,
        JITTER,
        Parameter {
            name: "lost-percent",
            about: "How many of 100 packets are lost; they are sent again after 200 ms, and all behind them wait",
            default: "2",
            bounds: Bounds::Number(0, 50),
        },
    ],
    ..REGION
};

impl Known {
    /// The selector of a region, which can be named by its name alone.
    pub(super) fn region(&self, text: &str) -> anyhow::Result<Selector> {
        if self.regions.contains_key(text) {
            return Ok(Selector::Region(text.to_owned()));
        }
        match text.parse::<Selector>() {
            Ok(selector @ (Selector::Region(_) | Selector::RegionOfLeaders)) => Ok(selector),
            _ => {
                let names: Vec<&str> = self.regions.keys().map(String::as_str).collect();
                bail!("there is no region `{text}`; there are {}, and {REGION_OF_LEADERS}", names.join(", "))
            }
        }
    }
}

/// The nodes of each region.
pub(super) fn by_region(nodes: &[NodeCard]) -> BTreeMap<String, Vec<u64>> {
    let mut regions: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| !node.region.is_empty()) {
        regions.entry(node.region.clone()).or_default().push(node.id);
    }
    regions
}

impl ResolvedFault {
    /// The kind of fault that does the same to nodes. It tells other faults which nodes are down.
    pub(super) fn effect(&self) -> FaultName {
        match (self.kind.name, self.settled.text("how")) {
            (FaultName::RegionLost, "cut") => FaultName::Partition,
            (FaultName::RegionLost, _) => FaultName::Kill,
            (name, _) => name,
        }
    }
}

impl State {
    /// The running workers that stand in the same region as these nodes.
    pub(super) fn workers_beside(&mut self, nodes: &[u64]) -> anyhow::Result<Vec<u64>> {
        let stage = self.cluster.stage()?;
        let region = nodes.first().and_then(|node| stage.places.of_node(*node));
        if region.is_none() || region != stage.places.of_workload() {
            return Ok(Vec::new());
        }
        Ok(stage.workers.numbers().into_iter().filter(|worker| stage.workers.pid_of(*worker).is_some()).collect())
    }

    /// Injects a fault of a region. Returns how it is healed.
    pub(super) async fn hit_region(&mut self, resolved: &ResolvedFault) -> anyhow::Result<Undo> {
        let rules = match resolved.effect() {
            FaultName::Kill => return self.kill_region(resolved).await,
            FaultName::Partition => Rules::cut(),
            _ => {
                let ms = |name| Duration::from_millis(resolved.settled.number(name));
                let lost_percent = resolved.settled.number("lost-percent");
                Rules::both(Flow { delay: ms("delay-ms"), jitter: ms("jitter-ms"), lost_percent, ..Flow::default() })
            }
        };
        let stage = self.cluster.stage()?;
        let node = *resolved.chosen.first().context("the region has no nodes")?;
        let region = stage.places.of_node(node).with_context(|| format!("node {node} is in no region"))?;
        for (name, link) in &mut stage.links {
            if stage.places.crosses(*name, region) {
                link.impose(resolved.fault, rules);
            }
        }
        Ok(Undo::Lift)
    }

    async fn kill_region(&mut self, resolved: &ResolvedFault) -> anyhow::Result<Undo> {
        let (nodes, workers) = (resolved.chosen.clone(), resolved.workers.clone());
        self.must_live(&nodes)?;
        // All nodes get the signal before the end of the first is awaited. Otherwise the others would go on
        // meanwhile.
        nodes.iter().try_for_each(|node| self.cluster.signal(*node, Signal::Kill))?;
        for node in &nodes {
            self.cluster.kill(*node).await?;
        }
        for worker in &workers {
            self.cluster.stage()?.workers.kill(*worker).await?;
        }
        Ok(Undo::StartRegion { nodes, workers })
    }

    /// Starts all processes of a region. Tries each of them, and returns observations as text and the
    /// first error.
    pub(super) async fn start_region(&mut self, nodes: Vec<u64>, workers: Vec<u64>) -> (Vec<String>, Option<anyhow::Error>) {
        let (mut seen, mut failed) = (Vec::new(), None);
        for node in nodes {
            match self.cluster.start(node).await {
                Ok(what) => seen.push(what),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        for worker in workers {
            if let Err(error) = self.cluster.stage().and_then(|stage| stage.workers.start_worker(worker)) {
                failed = failed.or(Some(error));
            }
        }
        (seen, failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_is_named_by_its_name_and_nothing_else_is_one() {
        let known = Known { regions: BTreeMap::from([("eu".to_owned(), vec![1, 2])]), ..Known::default() };
        for text in ["eu", "region:eu"] {
            assert_eq!(known.region(text).unwrap(), Selector::Region("eu".to_owned()));
        }
        assert_eq!(known.region("region-of-leaders").unwrap(), Selector::RegionOfLeaders);
        for text in ["us", "1", "leader", ""] {
            assert!(known.region(text).unwrap_err().to_string().contains("there are eu"), "{text}");
        }
    }

    #[test]
    fn a_region_that_is_cut_off_is_not_down() {
        let effect = |how: &str| {
            let settled = LOST.settle(&BTreeMap::from([("how".to_owned(), how.to_owned())])).unwrap();
            ResolvedFault { fault: 1, kind: &LOST, settled, chosen: vec![1], link: None, from: Vec::new(), workers: Vec::new(), seed: 0 }
                .effect()
        };
        assert_eq!((effect("killed"), effect("cut")), (FaultName::Kill, FaultName::Partition));
    }
}
