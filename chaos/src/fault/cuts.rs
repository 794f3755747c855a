//! Computes the affected links of a network fault, and the rules for each. This module only uses
//! names and opens no connections.

use std::{collections::BTreeMap, time::Duration};

use anyhow::bail;

use super::{
    controller::ResolvedFault,
    name::FaultName,
    proxy::{Flow, Rules},
};
use crate::stage::play::{LinkName, LinkSource};

/// Rules by link.
pub(super) type Cuts = BTreeMap<LinkName, Rules>;

/// The rules of a fault that lasts. `nodes` has the ids of all nodes.
pub(super) fn rules(resolved: &ResolvedFault, nodes: &[u64]) -> anyhow::Result<Cuts> {
    let mut cuts = Cuts::new();
    let how = if resolved.settled.text("how") == "refuse" { Rules { refuse: true, ..Rules::default() } } else { Rules::cut() };
    let (inside, outside): (Vec<u64>, Vec<u64>) = nodes.iter().partition(|node| resolved.chosen.contains(node));
    match resolved.kind.name {
        FaultName::Partition | FaultName::IsolateLeader => {
            if outside.is_empty() {
                bail!("no node is left on the other side");
            }
            both_ways(&mut cuts, &inside, &resolved.link.map_or(outside, |(_, to)| vec![to]), how);
            if resolved.settled.is_yes("clients") {
                cuts.extend(inside.iter().map(|to| (LinkName { from: LinkSource::Client, to: *to }, how)));
            }
        }
        FaultName::PartitionOneWay => {
            let out = resolved.settled.text("direction") == "out";
            for (here, there) in touched(resolved, nodes) {
                one_way(&mut cuts, if out { (here, there) } else { (there, here) }, true);
            }
        }
        FaultName::PartitionRing => ring(&mut cuts, nodes, how)?,
        FaultName::PartitionBridge => {
            let (left, right) = outside.split_at(outside.len() / 2);
            if left.is_empty() {
                bail!("a bridge needs at least two other nodes");
            }
            both_ways(&mut cuts, left, right, how);
        }
        FaultName::Stall => {
            for (here, there) in touched(resolved, nodes) {
                if resolved.settled.text("direction") != "in" {
                    one_way(&mut cuts, (here, there), false);
                }
                if resolved.settled.text("direction") != "out" {
                    one_way(&mut cuts, (there, here), false);
                }
            }
        }
        FaultName::Latency => {
            let ms = |name| Duration::from_millis(resolved.settled.number(name));
            let slow = Rules::both(Flow { delay: ms("delay-ms"), jitter: ms("jitter-ms"), ..Flow::default() });
            cuts.extend(links(resolved, nodes).into_iter().map(|link| (link, slow)));
        }
        FaultName::Bandwidth => {
            let narrow = Rules::both(Flow { bytes_per_second: Some(resolved.settled.number("bytes-per-second")), ..Flow::default() });
            cuts.extend(links(resolved, nodes).into_iter().map(|link| (link, narrow)));
        }
        FaultName::Refuse => cuts.extend(links(resolved, nodes).into_iter().map(|link| (link, Rules { refuse: true, ..Rules::default() }))),
        FaultName::WorkerCut => {
            let worker_links = resolved
                .chosen
                .iter()
                .flat_map(|worker| resolved.from.iter().map(|to| LinkName { from: LinkSource::Worker(*worker), to: *to }));
            cuts.extend(worker_links.map(|link| (link, how)));
        }
        other => bail!("`{other}` does not act on links"),
    }
    Ok(cuts)
}

/// All links that begin or end at a target, or the single link that was named.
pub(super) fn links(resolved: &ResolvedFault, nodes: &[u64]) -> Vec<LinkName> {
    if let Some((from, to)) = resolved.link {
        return vec![between(from, to)];
    }
    let mut links: Vec<LinkName> =
        touched(resolved, nodes).into_iter().flat_map(|(here, there)| [between(here, there), between(there, here)]).collect();
    if resolved.settled.is_yes("clients") {
        links.extend(resolved.chosen.iter().map(|to| LinkName { from: LinkSource::Client, to: *to }));
    }
    links.sort_unstable();
    links.dedup();
    links
}

/// All pairs of a target and another node. A pair of two targets appears once.
pub(super) fn touched(resolved: &ResolvedFault, nodes: &[u64]) -> Vec<(u64, u64)> {
    if let Some(link) = resolved.link {
        return vec![link];
    }
    let others = |here: u64| nodes.iter().copied().filter(move |there| *there != here);
    resolved
        .chosen
        .iter()
        .flat_map(|here| {
            others(*here).filter(move |there| !resolved.chosen.contains(there) || here < there).map(move |there| (*here, there))
        })
        .collect()
}

/// Drops what `from` sends to `to`: its requests on one link, and its responses on the other. With
/// `new`, new connections between them are held, too, since a connection needs both directions.
fn one_way(cuts: &mut Cuts, (from, to): (u64, u64), new: bool) {
    let questions = Rules { hold_new: new, forward: Flow::frozen(), ..Rules::default() };
    let answers = Rules { hold_new: new, backward: Flow::frozen(), ..Rules::default() };
    for (link, rules) in [(between(from, to), questions), (between(to, from), answers)] {
        let known = cuts.entry(link).or_default();
        *known = known.and(rules);
    }
}

fn both_ways(cuts: &mut Cuts, left: &[u64], right: &[u64], rules: Rules) {
    for (left, right) in left.iter().flat_map(|left| right.iter().map(move |right| (*left, *right))) {
        cuts.extend([(between(left, right), rules), (between(right, left), rules)]);
    }
}

/// Each node reaches its nearest neighbours on both sides, as many as are needed for a majority
/// including itself.
fn ring(cuts: &mut Cuts, nodes: &[u64], rules: Rules) -> anyhow::Result<()> {
    let count = nodes.len();
    let reach = (count / 2).div_ceil(2);
    if count < 4 {
        bail!("in a ring of {count} nodes every node reaches all others; use four nodes or more");
    }
    for (place, here) in nodes.iter().enumerate() {
        for (other_place, there) in nodes.iter().enumerate().skip(place + 1) {
            let apart = (other_place - place).min(count - (other_place - place));
            if apart > reach {
                both_ways(cuts, &[*here], &[*there], rules);
            }
        }
    }
    Ok(())
}

fn between(from: u64, to: u64) -> LinkName {
    LinkName { from: LinkSource::Node(from), to }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::fault::catalogue::Kind;

    fn cuts(kind: &str, parameters: &[(&str, &str)], chosen: &[u64], nodes: u64) -> anyhow::Result<Cuts> {
        let kind = Kind::of(kind)?;
        let given = parameters.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let (settled, chosen) = (kind.settle(&given)?, chosen.to_vec());
        let resolved = ResolvedFault { fault: 1, kind, settled, chosen, link: None, from: vec![2], workers: Vec::new(), seed: 0 };
        rules(&resolved, &(1..=nodes).collect::<Vec<_>>())
    }

    fn names(cuts: &Cuts) -> Vec<String> {
        cuts.keys().map(ToString::to_string).collect()
    }

    /// The nodes that `here` can reach in both directions.
    fn sees(cuts: &Cuts, nodes: u64, here: u64) -> BTreeSet<u64> {
        (1..=nodes)
            .filter(|there| *there == here || !cuts.contains_key(&between(here, *there)) && !cuts.contains_key(&between(*there, here)))
            .collect()
    }

    #[test]
    fn a_partition_cuts_both_directions_to_all_others_and_nothing_else() {
        let isolated = cuts("partition", &[], &[2], 3).unwrap();
        assert_eq!(names(&isolated), ["link-1-2", "link-2-1", "link-2-3", "link-3-2"]);
        assert!(isolated.values().all(|rules| *rules == Rules::cut()));
        let with_clients = cuts("isolate-leader", &[("clients", "yes"), ("how", "refuse")], &[2], 3).unwrap();
        assert_eq!(with_clients.len(), 5);
        assert!(with_clients.values().all(|rules| rules.refuse && !rules.forward.frozen));
        assert!(cuts("partition", &[], &[1, 2, 3], 3).is_err(), "nobody on the other side");
    }

    #[test]
    fn one_way_stops_questions_and_answers_of_the_same_sender() {
        let out = cuts("partition-one-way", &[], &[1], 2).unwrap();
        let (asks, answers) = (out[&between(1, 2)], out[&between(2, 1)]);
        assert!(asks.forward.frozen && !asks.backward.frozen && asks.hold_new);
        assert!(!answers.forward.frozen && answers.backward.frozen && answers.hold_new);
        let into = cuts("partition-one-way", &[("direction", "in")], &[1], 2).unwrap();
        assert!(into[&between(2, 1)].forward.frozen && into[&between(1, 2)].backward.frozen);
    }

    #[test]
    fn in_a_ring_everybody_sees_a_majority_and_no_two_see_the_same() {
        for nodes in [4, 5, 6, 7, 9] {
            let ring = cuts("partition-ring", &[], &[], nodes).unwrap();
            let views: BTreeSet<BTreeSet<u64>> = (1..=nodes).map(|here| sees(&ring, nodes, here)).collect();
            assert_eq!(views.len() as u64, nodes, "{nodes} nodes");
            assert!(views.iter().all(|view| view.len() as u64 > nodes / 2), "{nodes} nodes: {views:?}");
        }
        assert!(cuts("partition-ring", &[], &[], 3).unwrap_err().to_string().contains("four"));
    }

    #[test]
    fn only_the_bridge_sees_both_banks() {
        let bridge = cuts("partition-bridge", &[], &[3], 5).unwrap();
        assert_eq!(sees(&bridge, 5, 3).len(), 5);
        assert_eq!(sees(&bridge, 5, 1), BTreeSet::from([1, 2, 3]));
        assert_eq!(sees(&bridge, 5, 5), BTreeSet::from([3, 4, 5]));
    }

    #[test]
    fn a_stall_leaves_new_connections_alone_and_both_is_both() {
        let stall = cuts("stall", &[], &[1], 2).unwrap();
        assert!(stall.values().all(|rules| rules.forward.frozen && rules.backward.frozen && !rules.hold_new));
        let out = cuts("stall", &[("direction", "out")], &[1], 2).unwrap();
        assert!(out[&between(1, 2)].forward.frozen && !out[&between(1, 2)].backward.frozen);
    }

    #[test]
    fn all_nodes_means_every_link_once_and_a_worker_is_cut_from_the_nodes_that_were_named() {
        assert_eq!(cuts("latency", &[], &[1, 2, 3], 3).unwrap().len(), 6);
        assert_eq!(names(&cuts("worker-cut", &[], &[1], 3).unwrap()), ["link-worker-1-2"]);
    }
}
