//! Chooses the nodes that vote in group 0.
//!
//! Three nodes vote instead of five if three survive the loss of more places.

use std::collections::BTreeSet;

use quorus_node_state::system::{ClusterInfo, NodeState};
use quorus_raft::NodeId;

use super::layout::Layout;

/// Group 0 has at most this many voters. All other nodes have learners.
const VOTERS_MAX: usize = 5;
/// It has this many, if they survive the loss of more places.
const VOTERS_FEW: usize = 3;

/// What the leader of group 0 knows of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Contact {
    /// The node answers.
    Answers,
    /// The node does not answer, but may come back.
    Silent,
    /// The node has not answered for `repair_after`.
    Lost,
}

/// Returns the nodes that should vote, given those that vote now.
///
/// Voters keep their vote as long as their nodes stay, except for the last of four: four voters need three answers, and
/// survive no more losses than three voters. Other nodes get a vote if there are too few voters, in place of a voter whose
/// node is lost, or if the voters are then spread better over regions, zones and hosts.
pub(super) fn choose(cluster: &ClusterInfo, current: &BTreeSet<NodeId>, contact: impl Fn(NodeId) -> Contact) -> BTreeSet<NodeId> {
    let staying = cluster.nodes.iter().filter(|(_, node)| node.state != NodeState::Removing).map(|(node, _)| *node);
    let (layout, staying) = (Layout::of(cluster), staying.collect::<Vec<_>>());
    let (lost, alive): (Vec<NodeId>, Vec<NodeId>) = staying.iter().partition(|node| contact(**node) == Contact::Lost);
    let enough = match staying.len().min(VOTERS_MAX) {
        VOTERS_MAX if few_survive_more(&layout, &staying) => VOTERS_FEW,
        even if even % 2 == 0 => even.saturating_sub(1),
        odd => odd,
    };
    let mut kept: Vec<NodeId> = alive.iter().copied().filter(|node| current.contains(node)).collect();
    kept.sort_by_key(|node| contact(*node) == Contact::Silent);
    // Two voters stay, so that the data of group 0 are on two disks before they are acknowledged.
    let mut voters: BTreeSet<NodeId> = kept.into_iter().take(enough.max(2)).collect();
    let others = alive.iter().filter(|node| !current.contains(node));
    // A lost voter keeps its vote if no other node can replace it.
    let irreplaceable = lost.iter().filter(|node| current.contains(node));
    voters.extend(others.chain(irreplaceable).take(enough.saturating_sub(voters.len())));
    // A silent node would be a voter that is missing from the start.
    let candidates: Vec<NodeId> = alive.into_iter().filter(|node| contact(*node) < Contact::Silent).collect();
    spread(&layout, voters, &candidates)
}

/// True if three of these nodes can survive the loss of more places than five.
fn few_survive_more(layout: &Layout<'_>, nodes: &[NodeId]) -> bool {
    let fatal = |count: usize| layout.fatal_losses(&Vec::from_iter(spread(layout, nodes.iter().copied().take(count).collect(), nodes)));
    fatal(VOTERS_FEW) < fatal(VOTERS_MAX)
}

/// Replaces voters by candidates, as long as that gives them better places.
fn spread(layout: &Layout<'_>, mut voters: BTreeSet<NodeId>, candidates: &[NodeId]) -> BTreeSet<NodeId> {
    while let Some(better) = spread_better(layout, &voters, candidates) {
        voters = better;
    }
    voters
}

/// Replaces one voter by a candidate, so that the voters have the best places. Returns `None` if no replacement improves them.
fn spread_better(layout: &Layout<'_>, voters: &BTreeSet<NodeId>, candidates: &[NodeId]) -> Option<BTreeSet<NodeId>> {
    let shared = |voters: &BTreeSet<NodeId>| layout.misplacement(&voters.iter().copied().collect::<Vec<_>>());
    let replaced = |old: NodeId, new: NodeId| voters.iter().copied().filter(|node| *node != old).chain([new]).collect();
    let others = candidates.iter().filter(|node| !voters.contains(node));
    let choices = others.flat_map(|new| voters.iter().rev().map(move |old| replaced(*old, *new)));
    choices.min_by_key(shared).filter(|best| shared(best) < shared(voters))
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::NodeInfo;

    use super::*;

    /// The voters of a cluster with one node in each of `regions`. An empty text means no label.
    fn voters(regions: &[&str], current: &[NodeId], away: &[NodeId], contact: Contact) -> Vec<NodeId> {
        let label = |region: &&str| Some(("region".to_owned(), (*region).to_owned())).filter(|(_, region)| !region.is_empty());
        let nodes = regions.iter().map(|region| NodeInfo { labels: label(region).into_iter().collect(), ..NodeInfo::default() });
        let cluster = ClusterInfo { nodes: (1..).zip(nodes).collect(), ..ClusterInfo::default() };
        let contact = |node| if away.contains(&node) { contact } else { Contact::Answers };
        let chosen = choose(&cluster, &current.iter().copied().collect(), contact);
        assert_eq!(choose(&cluster, &chosen, contact), chosen, "the choice stays");
        chosen.into_iter().collect()
    }

    #[test]
    fn an_odd_number_of_living_nodes_votes() {
        let voters = |nodes: usize, current: &[NodeId], lost: &[NodeId]| voters(&vec![""; nodes], current, lost, Contact::Lost);
        assert_eq!(voters(1, &[1], &[]), [1]);
        assert_eq!(voters(2, &[1], &[]), [1], "two voters are worse than one");
        assert_eq!(voters(2, &[1, 2], &[]), [1, 2], "but they are not taken back");
        assert_eq!(voters(3, &[1], &[]), [1, 2, 3]);
        assert_eq!(voters(4, &[1, 2, 3], &[]), [1, 2, 3]);
        assert_eq!(voters(4, &[2, 3, 4], &[]), [2, 3, 4]);
        assert_eq!(voters(4, &[1, 2, 3], &[3]), [1, 2, 4]);
        assert_eq!(voters(4, &[1, 2, 3, 4, 5], &[]), [1, 2, 3], "one of five nodes has left");
        assert_eq!(voters(4, &[1, 2, 3, 4], &[1]), [2, 3, 4]);
        assert_eq!(voters(3, &[1, 2, 3], &[3]), [1, 2, 3], "a lost voter stays if there is no other node");
        assert_eq!(voters(9, &[1, 2, 3], &[]), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn no_region_has_a_majority_of_the_voters() {
        let voters = |regions: &[&str], current: &[NodeId]| voters(regions, current, &[], Contact::Lost);
        assert_eq!(voters(&["eu", "eu", "us", "ap"], &[1, 2, 3]), [1, 3, 4]);
        assert_eq!(voters(&["eu", "us", "ap", "ap"], &[1, 2, 4]), [1, 2, 4], "these are spread as well as others");
        let nine = ["eu", "eu", "eu", "us", "us", "us", "ap", "ap", "ap"];
        assert_eq!(voters(&nine, &[1, 2, 3, 4, 5]), [1, 2, 4, 5, 7]);
        assert_eq!(voters(&nine, &[1]), [1, 2, 4, 5, 7]);
    }

    #[test]
    fn three_nodes_vote_if_five_would_give_a_region_the_majority() {
        let (uneven, all) = (["eu", "eu", "eu", "us", "ap"], [1, 2, 3, 4, 5]);
        assert_eq!(voters(&uneven, &all, &[], Contact::Lost), [1, 4, 5]);
        assert_eq!(voters(&uneven, &[1, 2, 3], &[], Contact::Lost), [1, 4, 5]);
        assert_eq!(voters(&uneven, &all, &[1], Contact::Silent), [2, 4, 5], "a silent node loses its vote first");
        assert_eq!(voters(&uneven, &[1, 4, 5], &[5], Contact::Lost), [1, 2, 4], "an outage does not change the number");
    }

    #[test]
    fn a_region_gets_its_votes_back_when_it_answers() {
        let nine = ["eu", "eu", "eu", "us", "us", "us", "ap", "ap", "ap"];
        let (eu, before, without) = ([1, 2, 3], [1, 2, 4, 5, 7], [4, 5, 6, 7, 8]);
        assert_eq!(voters(&nine, &before, &eu, Contact::Silent), before);
        assert_eq!(voters(&nine, &before, &eu, Contact::Lost), without);
        assert_eq!(voters(&nine, &without, &eu, Contact::Silent), without, "a restarted leader does not know that they are lost");
        assert_eq!(voters(&nine, &without, &[], Contact::Lost), [1, 4, 5, 7, 8]);
    }
}
