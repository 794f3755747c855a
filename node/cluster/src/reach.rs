//! Decides which nodes can't call each other, from what each says that it has heard of the others.
//!
//! A node that answers no other node counts as down, and an election replaces it. A link is *broken* if one node gets no answers
//! from another one that is known to be alive. A leader with broken links keeps its majority, but some nodes can't
//! bring their requests and workers to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_raft::{Contact, NodeId};
use tokio::time::Instant;

/// For how long a call shows that its sender is alive. Nodes probe each other much more often, also after a timeout.
const CALL_COUNTS_FOR: Duration = Duration::from_secs(10);

/// What one node has heard of the others at one moment.
#[derive(Clone, Debug)]
pub struct Report {
    /// The report was made at this time or a little later.
    pub at: Instant,
    /// For how long each other node had answered no call.
    pub silent_for: BTreeMap<NodeId, Duration>,
}

/// The silences that a node reports. That of a node of which it has never heard counts from its own start, and would
/// look like a recent answer at first. So it is left out until it is too long for that.
pub fn silences(contacts: &BTreeMap<NodeId, Contact>, silence_max: Duration) -> BTreeMap<NodeId, Duration> {
    let known = contacts.iter().filter(|(_, contact)| contact.called_ago.is_some() || contact.silent_for >= silence_max);
    known.map(|(node, contact)| (*node, contact.silent_for)).collect()
}

/// The links between the nodes, as far as one of them knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Pairs of a node, and another one that is alive but does not answer it.
    broken: BTreeSet<(NodeId, NodeId)>,
}

impl Reach {
    /// Compares the reports of other nodes with the contacts of the node `me`. A node counts as unreachable after
    /// `silence_max` without an answer.
    pub fn of(me: NodeId, contacts: &BTreeMap<NodeId, Contact>, mut reports: BTreeMap<NodeId, Report>, silence_max: Duration) -> Self {
        let now = Instant::now();
        reports.insert(me, Report { at: now, silent_for: silences(contacts, silence_max) });
        let answered_ago = |report: &Report, node: NodeId| {
            let silent_for = report.silent_for.get(&node).filter(|silent_for| **silent_for < silence_max)?;
            Some(now.duration_since(report.at) + *silent_for)
        };
        let alive_ago = |node: NodeId| {
            let reported = reports.get(&node).map(|report| now.duration_since(report.at));
            let called = contacts.get(&node).and_then(|contact| contact.called_ago).filter(|ago| *ago < CALL_COUNTS_FOR.max(silence_max));
            reports.values().filter_map(|report| answered_ago(report, node)).chain(reported).chain(called).min()
        };
        let mut broken = BTreeSet::new();
        for (from, report) in &reports {
            for (to, silent_for) in report.silent_for.iter().filter(|(_, silent_for)| **silent_for >= silence_max) {
                // The last signs of a node that has died reach the others at slightly different times.
                let since = now.duration_since(report.at) + *silent_for;
                if alive_ago(*to).is_some_and(|alive_ago| alive_ago + silence_max * 2 / 3 < since) {
                    broken.insert((*from, *to));
                }
            }
        }
        Self { broken }
    }

    /// The nodes that are alive, but that this one can't call.
    pub fn missed_by(&self, node: NodeId) -> BTreeSet<NodeId> {
        self.broken.iter().filter(|(from, _)| *from == node).map(|(_, to)| *to).collect()
    }

    /// Number of the broken links from and to a node.
    pub fn faults(&self, node: NodeId) -> usize {
        self.broken.iter().filter(|(from, to)| *from == node || *to == node).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE_MAX: Duration = Duration::from_millis(1_200);

    /// The view of node 1. Each row has the milliseconds since the nodes 1 to 3 answered a node. A row of zeros is no report.
    fn reach(rows: [[u64; 3]; 3], called_by: &[NodeId]) -> Reach {
        let others = |of: NodeId| (1..).zip(rows[of as usize - 1].map(Duration::from_millis)).filter(move |(node, _)| *node != of);
        let contact = |(node, silent_for)| {
            (node, Contact { silent_for, called_ago: called_by.contains(&node).then_some(Duration::ZERO), ..Contact::default() })
        };
        let reporting = [2, 3].into_iter().filter(|node| rows[*node as usize - 1] != [0; 3]);
        let reports = reporting.map(|node| (node, Report { at: Instant::now(), silent_for: others(node).collect() }));
        Reach::of(1, &others(1).map(contact).collect(), reports.collect(), SILENCE_MAX)
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_has_died_breaks_no_link() {
        assert_eq!(reach([[0, 100, 1_300], [100, 0, 1_000], [0; 3]], &[2]), Reach::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_link_is_forgotten_when_the_other_node_has_died() {
        let faults = |dead_for: Duration| {
            let contact = Contact { silent_for: dead_for + 5 * SILENCE_MAX, called_ago: Some(dead_for), ..Contact::default() };
            Reach::of(1, &BTreeMap::from([(2, contact)]), BTreeMap::new(), SILENCE_MAX).faults(1)
        };
        assert_eq!([SILENCE_MAX, CALL_COUNTS_FOR].map(faults), [1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_third_node_shows_that_the_other_one_is_alive() {
        let reach = reach([[0, 100, 1_300], [100, 0, 200], [0; 3]], &[2]);
        assert_eq!(reach.missed_by(1), BTreeSet::from([3]));
        assert_eq!([1, 2, 3].map(|node| reach.faults(node)), [1, 0, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn links_can_be_broken_in_one_direction() {
        let calls_nobody = reach([[0, 1_300, 1_300], [0; 3], [0; 3]], &[2, 3]);
        assert_eq!(calls_nobody.missed_by(1), BTreeSet::from([2, 3]));
        let called_by_nobody = reach([[0, 100, 100], [1_300, 0, 100], [1_300, 100, 0]], &[]);
        assert_eq!([1, 2, 3].map(|node| called_by_nobody.faults(node)), [2, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_has_started_later_is_no_witness_that_a_dead_one_lives() {
        assert_eq!(reach([[0, 100, 30_000], [100, 0, 5_000], [0; 3]], &[2]), Reach::default());
        let never_heard = |millis| BTreeMap::from([(3, Contact { silent_for: Duration::from_millis(millis), ..Contact::default() })]);
        assert_eq!([200, 5_000].map(|millis| silences(&never_heard(millis), SILENCE_MAX).len()), [0, 1]);
    }
}
