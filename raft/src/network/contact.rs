//! Finds out which nodes this one can call, and how quick their disks are.
//!
//! Probes of the node can't tell a broken connection from a busy node, because they wait behind its other work. The
//! control lane is served by the threads of Raft. So each node sends an empty call on it whenever it has got no answer
//! for a while. Every frame of answers also has the delay of the sender's disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::type_config::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::{Host, NodeId, Options, host::HostInner, network::peers::Lane};

/// What this node has heard of another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// For how long the node has answered no call of this one. If it has come back meanwhile, the time counts from its return.
    pub silent_for: Duration,
    /// How long ago the last call of that node arrived here. `None` if none did.
    pub called_ago: Option<Duration>,
    /// The longest recent call to that node's disk, at its last answer.
    pub disk_worst: Duration,
}

/// The nodes that have a replica in a group of this node.
#[derive(Default)]
pub(crate) struct Neighbours(BTreeMap<NodeId, Neighbour>);

struct Neighbour {
    /// Silence counts from here at the earliest.
    since: Instant,
    /// True if the node has come back at `since`, and has not answered yet.
    is_back: bool,
    pinged: Option<Instant>,
    called: Option<Instant>,
}

impl Neighbour {
    fn new(since: Instant) -> Self {
        Self { since, is_back: false, pinged: None, called: None }
    }

    /// Restarts the count of silence if the node connects after a pause. A restarted node connects before this one can reach it, which
    /// would look like a broken link. The count restarts only once until the node answers, so a link that is really broken is found.
    fn has_connected(&mut self, now: Instant, pause_max: Duration) {
        if now - self.called.unwrap_or(self.since) > pause_max && !self.is_back {
            (self.since, self.is_back) = (now, true);
        }
    }

    fn has_answered(&mut self, at: Instant) {
        self.is_back &= at < self.since;
    }
}

impl Neighbours {
    /// Records that a node has opened a lane to this one.
    pub(crate) fn connected_by(&mut self, node: NodeId, options: &Options) {
        if let Some(neighbour) = self.0.get_mut(&node) {
            neighbour.has_connected(Instant::now(), 2 * options.ping_after());
        }
    }

    /// Records that calls of a node have arrived.
    pub(crate) fn called_by(&mut self, node: NodeId) {
        if let Some(neighbour) = self.0.get_mut(&node) {
            neighbour.called = Some(Instant::now());
        }
    }
}

impl Options {
    /// A node that has answered nothing for this long is sent an empty call.
    fn ping_after(&self) -> Duration {
        3 * self.heartbeat
    }
}

/// Sends an empty call to each node that has not answered lately.
pub(crate) fn ping(host: &HostInner) {
    let (shared, now) = (host.shared(), Instant::now());
    let mut nodes = BTreeSet::new();
    for raft in host.groups().iter().filter_map(|group| group.raft()) {
        let server = raft.server_metrics();
        nodes.extend(server.borrow_watched().membership_config.membership().nodes().map(|(_, location)| location.node));
    }
    nodes.remove(&shared.options().node_id);
    let mut neighbours = host.neighbours.lock();
    neighbours.0.retain(|node, _| nodes.contains(node));
    for node in nodes {
        let neighbour = neighbours.0.entry(node).or_insert(Neighbour::new(now));
        let link = shared.links().get(node, Lane::Control);
        let answered = link.last_answer().map(|(at, _)| at);
        if let Some(at) = answered {
            neighbour.has_answered(at);
        }
        let last = neighbour.pinged.max(answered);
        // Half a heartbeat less, because this runs once in a heartbeat.
        if last.is_none_or(|last| now - last >= shared.options().ping_after() - shared.options().heartbeat / 2) {
            neighbour.pinged = Some(now);
            let deadline = now + 2 * shared.options().election_max;
            quorus_tasks::short("raft-ping", async move { link.ping(deadline).await });
        }
    }
}

/// What this node has heard of each node that has a replica in one of its groups.
pub(crate) fn all(host: &HostInner) -> BTreeMap<NodeId, Contact> {
    let contact = |(node, neighbour): (&NodeId, &Neighbour)| {
        let (answered, disk_worst) = host
            .shared()
            .links()
            .get(*node, Lane::Control)
            .last_answer()
            .filter(|(at, _)| *at >= neighbour.since)
            .unwrap_or((neighbour.since, Duration::ZERO));
        let silent_for = answered.elapsed();
        (*node, Contact { silent_for, called_ago: neighbour.called.map(|called| called.elapsed()), disk_worst })
    };
    host.neighbours.lock().0.iter().map(contact).collect()
}

impl Host {
    /// What this node has heard of each node that has a replica in one of its groups.
    pub fn contacts(&self) -> BTreeMap<NodeId, Contact> {
        all(self.inner())
    }

    /// A node that is silent for this long can't be reached. Its followers would have replaced it by then.
    pub fn silence_max(&self) -> Duration {
        let options = self.inner().shared().options();
        options.ping_after() + 2 * options.election_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_comes_back_has_time_to_answer_once() {
        let begin = Instant::now();
        let (at, pause_max) = (|millis| begin + Duration::from_millis(millis), Duration::from_millis(600));
        let mut neighbour = Neighbour::new(begin);
        let since_after_calls = |neighbour: &mut Neighbour, calls: &[u64]| {
            for millis in calls {
                neighbour.has_connected(at(*millis), pause_max);
                neighbour.called = Some(at(*millis));
            }
            neighbour.since
        };
        assert_eq!(since_after_calls(&mut neighbour, &[300, 600, 900, 1_200]), begin, "it calls, but can't be called");
        assert_eq!(since_after_calls(&mut neighbour, &[3_000, 3_300]), at(3_000));
        neighbour.has_answered(at(100));
        assert_eq!(since_after_calls(&mut neighbour, &[5_000, 7_000]), at(3_000), "rare calls are no returns");
        neighbour.has_answered(at(7_100));
        assert_eq!(since_after_calls(&mut neighbour, &[9_000]), at(9_000));
    }
}
