//! Checks whether a running node can answer requests. If it can't, it says so at `/readyz` and in its gRPC health, so
//! that requests go to other nodes.
//!
//! A single shard without a leader does not count, because the node can answer for the other shards. Nor does an
//! election. But if other nodes are better off than this one, it is not ready at once, and sends its workers and
//! watchers away.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_node_base::observe::{Check, names};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::SYSTEM_GROUP;
use quorus_node_workers::gateway::Obstacle;
use quorus_raft::NodeId;
use tokio::time::{Instant, sleep};

use super::Health;

/// Pause between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The node is not ready after all shards were without a leader for this long. Elections take less
/// time.
const GONE_FOR: Duration = Duration::from_secs(3);
/// Workers are sent away at each check for this long, because they may try several nodes. After that, only those come
/// that have started since, or that find no better node.
const SENT_AWAY_FOR: Duration = Duration::from_secs(2);
const SENT_AWAY_EVERY: Duration = Duration::from_secs(10);
/// A leader hands over after it has had broken links for this long. By then, it has the reports of all other nodes.
const BROKEN_FOR: Duration = Duration::from_millis(1_500);
/// The connection for requests to a node is replaced if its probes fail for this long while Raft reaches that node.
const STALLED_FOR: Duration = Duration::from_secs(2);

const NO_MAJORITY: &str = "no shard has a leader that a majority follows: a majority of the nodes is down, or this one is cut off";

/// Updates the gRPC health, and the readiness checks of the `leaders` and the `network`. Called when the node is ready.
pub async fn follow(context: Arc<ServiceContext>, leaders: Check, network: Check, health: Health) {
    let (mut led, mut told) = (Instant::now(), None);
    let mut links = Links::default();
    let mut sent_away: Option<(Instant, Instant)> = None;
    loop {
        sleep(LOOK_EVERY).await;
        let missed = links.look(&context, &network);
        if has_leader(&context) {
            led = Instant::now();
        }
        context.gateway.set_obstacle(Obstacle::DiskHangs, disk_hangs(&context));
        let worse_off = worse_off(&context, &missed);
        let now = Instant::now();
        let is_due = |(first, last): (Instant, Instant)| now - first < SENT_AWAY_FOR || now - last >= SENT_AWAY_EVERY;
        if worse_off.is_none() {
            sent_away = None;
        } else if sent_away.is_none_or(is_due) {
            sent_away = Some((sent_away.map_or(now, |(first, _)| first), now));
            context.gateway.drain();
        }
        let obstacle = worse_off.or_else(|| (led.elapsed() >= GONE_FOR).then(|| NO_MAJORITY.to_owned()));
        if obstacle == told {
            continue;
        }
        match &obstacle {
            None => {
                tracing::info!("shards have leaders again");
                leaders.pass();
            }
            Some(why) => {
                tracing::warn!("{why}");
                leaders.wait_for(why);
            }
        }
        context.admission.set_ready(obstacle.is_none());
        context.admission.set_behind(obstacle.is_some() && others_can_go_on(&context));
        health.set(obstacle.is_none()).await;
        told = obstacle;
    }
}

/// True if the other nodes are a majority. Whether they are dead or this one is cut off can't be told from here.
fn others_can_go_on(context: &ServiceContext) -> bool {
    let voters = context.host.group(SYSTEM_GROUP).map(|group| group.status().voters).unwrap_or_default();
    2 * voters.iter().filter(|(_, node)| *node != context.node_id).count() > voters.len()
}

/// True if a group of shards on this node has a leader. Group 0 counts only on a node without another replica.
fn has_leader(context: &ServiceContext) -> bool {
    let groups = context.host.groups();
    groups.iter().filter(|group| group.id() != SYSTEM_GROUP || groups.len() == 1).any(|group| group.status().healthy)
}

/// Why other nodes can serve requests and workers that this one can't. `missed` are the living nodes that it can't call.
fn worse_off(context: &ServiceContext, missed: &BTreeSet<NodeId>) -> Option<String> {
    let (host, groups) = (&context.host, context.host.groups());
    let leaders = groups.iter().filter(|group| group.id() != SYSTEM_GROUP).filter_map(|group| group.leadership().borrow().leader);
    if let Some(leader) = leaders.filter(|leader| missed.contains(leader)).min() {
        return Some(format!("this node can't reach node {leader}, which leads shards: check the network between the two"));
    }
    let contacts = host.contacts();
    if !contacts.is_empty() && contacts.values().all(|contact| contact.silent_for >= host.silence_max()) {
        // A node that is the only voter needs no other one.
        return (!groups.iter().any(|group| group.id() != SYSTEM_GROUP && group.status().voters.len() == 1))
            .then(|| NO_MAJORITY.to_owned());
    }
    disk_hangs(context).then(|| "the disk of this node hangs, and that of another node does not".to_owned())
}

fn disk_hangs(context: &ServiceContext) -> bool {
    let disk = context.fitness.disk();
    disk.hangs && disk.is_unfit
}

/// Acts on links that are broken.
#[derive(Default)]
struct Links {
    missed: BTreeSet<NodeId>,
    /// The nodes whose workers get no tasks from this one.
    unlinked: BTreeSet<NodeId>,
    /// Since when this node has had broken links, or when it last handed over because of them.
    broken_since: Option<Instant>,
    /// Since when nodes have answered Raft but no probes, or when their connection was last replaced because of that.
    stalled_since: BTreeMap<NodeId, Instant>,
}

impl Links {
    /// Takes the nodes that are stalled now. Returns those that need a new connection.
    fn note_stalled(&mut self, stalled: &[NodeId]) -> Vec<NodeId> {
        let now = Instant::now();
        self.stalled_since.retain(|node, _| stalled.contains(node));
        let is_due = |node: &NodeId| now - *self.stalled_since.entry(*node).or_insert(now) >= STALLED_FOR;
        let due: Vec<NodeId> = stalled.iter().copied().filter(is_due).collect();
        self.stalled_since.extend(due.iter().map(|node| (*node, now)));
        due
    }

    /// Returns the nodes that are alive, but that this one can't call.
    fn look(&mut self, context: &Arc<ServiceContext>, check: &Check) -> BTreeSet<NodeId> {
        let ServiceContext { node_id: me, host, liveness, .. } = &**context;
        let (contacts, silence_max) = (host.contacts(), host.silence_max());
        // Whether a node that has just become silent is alive must be known when its time is over.
        if contacts.values().any(|contact| (silence_max * 2 / 3..silence_max * 2).contains(&contact.silent_for)) {
            liveness.hurry();
        }
        let silent = contacts.iter().filter(|(_, contact)| contact.silent_for >= silence_max).map(|(node, _)| *node);
        let before = std::mem::replace(&mut self.unlinked, silent.collect());
        self.unlinked.difference(&before).for_each(|node| context.dispatcher.unlink(*node));

        // A connection that still delivers in the other direction sends no keep-alive, and would look open until leases are lost.
        let heard = contacts.iter().filter(|(_, contact)| contact.silent_for < silence_max).map(|(node, _)| *node);
        for node in self.note_stalled(&heard.filter(|node| liveness.silent_since(*node).is_some()).collect::<Vec<_>>()) {
            tracing::debug!(node, "the node answers Raft, but no probes; connecting again");
            context.peers.reconnect(node);
        }

        let reach = liveness.reach(*me, host);
        let missed = reach.missed_by(*me);
        metrics::gauge!(names::UNREACHABLE_NODES).set(missed.len() as f64);
        if missed != self.missed {
            context.peers.set_cut_off(&missed);
            match missed.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(" and ") {
                nodes if nodes.is_empty() => check.pass(),
                nodes => check.warn(format!("this node can't reach {nodes}")),
            }
            self.missed.clone_from(&missed);
        }

        let faults = reach.faults(*me);
        self.broken_since = self.broken_since.or(Some(Instant::now())).filter(|_| faults > 0);
        if self.broken_since.take_if(|since| since.elapsed() >= BROKEN_FOR).is_some() {
            let balancer = context.balancer();
            let moves = balancer.better_leaders(|node, seen| seen.report.is_some() && !seen.disk.is_low && reach.faults(node) < faults);
            quorus_tasks::short(
                "hand-over",
                async move { balancer.hand_over(moves, "some nodes and this one can't reach each other").await },
            );
        }
        missed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_connection_that_stays_stalled_is_replaced() {
        let mut links = Links::default();
        let mut due = Vec::new();
        for stalled in [&[2, 3][..], &[2], &[2, 3], &[2, 3], &[2]] {
            due.push(links.note_stalled(stalled));
            tokio::time::advance(STALLED_FOR / 2).await;
        }
        assert_eq!(due, [vec![], vec![], vec![2], vec![], vec![2]]);
    }
}
