//! Tracks which nodes answer, by sending each a probe once a second. The result is a hint for
//! status and balancing. The answers also have the time of the other node, for [`ClockBound`], and
//! what it knows of this node's data folder, for [`Folder`].
//!
//! Invariant: a node of another cluster counts as one that does not answer.

mod address_check;
mod steadiness;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_engine::Timestamp;
use quorus_node_base::{clock::bound::ClockBound, folder::Folder, net::probe, tasks::Restartable};
use quorus_node_state::{formats::Support, system::SystemStore};
use quorus_proto::peer::{DataCondition, ProbeResponse};
use quorus_raft::{GroupId, Host, Peers, Taker};
use quorus_tasks::Tasks;
use tokio::sync::Notify;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use self::{address_check::AddressCheck, steadiness::Steadiness};
use crate::other_nodes;
use crate::{
    fitness::DiskCondition,
    reach::{Reach, Report},
};

/// Pause between two probes to the same node.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// Pause between two probes while the clock of one of the two nodes is not trusted. It is short, because that node leads
/// no shard during that time.
const PROBE_IN_DOUBT_EVERY: Duration = Duration::from_millis(200);
/// Pause between two probes of a new node that does not answer. Group 0 lists a node that joins before the node can answer.
/// With the usual pause, the node could be ready and still count as silent here.
const PROBE_NEW_EVERY: Duration = Duration::from_millis(50);
/// How long a node counts as new, from when it has joined or this process has started.
const NEW_FOR: Duration = Duration::from_secs(3);
/// How long a node may take to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(800);

/// The results of the probes of other nodes. Cheap to clone.
#[derive(Clone, Default)]
pub struct Liveness {
    nodes: Arc<Mutex<Nodes>>,
    /// Changes whenever a node stops answering.
    silences: watch::Sender<()>,
    /// Silent nodes that have shown to be up since their last probe began.
    back: watch::Sender<BTreeSet<u64>>,
    /// Ends the pauses between probes.
    hurry: Arc<Notify>,
}

/// The other nodes. Each is in one of the two maps once it was probed.
#[derive(Default)]
struct Nodes {
    answer: BTreeMap<u64, Seen>,
    /// Since when each node has not answered.
    silent: BTreeMap<u64, Instant>,
    steadiness: BTreeMap<u64, Steadiness>,
    /// Until then, nodes are probed with the shorter pause.
    hurried_until: Option<Instant>,
}

/// The state of a node that answers probes.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Since when the node has answered all probes.
    pub since: Instant,
    /// When the node last answered a probe.
    pub last: Instant,
    /// The version of the node's program.
    pub version: String,
    /// True if the node's clock is too far from a majority's, or if no majority has confirmed it
    /// yet. Such a node must not lead.
    pub clock_outside: bool,
    /// The formats of stored data that the node can read.
    pub support: Support,
    /// Groups whose replica on that node differs from their leader's. The node can't lead them.
    pub differing_groups: Vec<u32>,
    /// Shards that the node can't lead, because it can't read its replica, or because the replica
    /// stops again and again.
    pub unfit_shards: Vec<u32>,
    /// Shards whose replica on that node must be replaced.
    pub damaged_shards: Vec<u32>,
    /// What the node knows about the stored data.
    pub data: DataCondition,
    /// The release of the time zone database that the node uses.
    pub time_zone_data: String,
    /// The boot id of the node's process.
    pub boot_id: u128,
    /// How many workers are connected to the node.
    pub workers: u32,
    /// True if an operator has drained the node, or is removing it.
    pub drained: bool,
    /// How well the node's disk works.
    pub disk: DiskCondition,
    /// The kinds of background tasks that keep failing on the node.
    pub failing_tasks: Vec<String>,
    /// The last change of group 0 that the node has applied.
    pub revision: u64,
    /// What the node has heard of the others. `None` while it starts.
    pub report: Option<Report>,
}

impl Seen {
    /// True if the node can lead a group, according to its own reports.
    pub fn may_lead(&self, group: GroupId) -> bool {
        !self.drained && !self.disk.is_unfit && self.taker(group) != Taker::Never
    }

    /// Whether the node should take a group over from a leader with a slow disk.
    pub fn taker(&self, group: GroupId) -> Taker {
        if self.clock_outside || self.differing_groups.contains(&group) || self.unfit_shards.contains(&group) {
            return Taker::Never;
        }
        if self.drained || self.disk.is_unfit || self.disk.is_low { Taker::LastResort } else { Taker::Ready }
    }
}

/// The dependencies of the task that sends probes.
#[derive(Clone)]
pub struct Probing {
    /// The id of this node.
    pub me: u64,
    /// The id of the cluster.
    pub cluster_id: String,
    /// The address where others reach this node.
    pub address: String,
    /// Channels to the other nodes.
    pub peers: Arc<Peers>,
    /// Gets the times of the other nodes.
    pub clock: ClockBound,
    /// Gets what the other nodes know of this node's data folder.
    pub folder: Folder,
}

impl Probing {
    /// Sends probes to a node until the future is dropped.
    async fn run(&self, node: u64, liveness: &Liveness) {
        let Self { me, cluster_id, address, peers, clock, folder } = self;
        let mut address_check = AddressCheck::new(*me, node, cluster_id, peers.clone());
        let (mut foreign, begun) = (String::new(), Instant::now());
        loop {
            let asked = Instant::now();
            liveness.back.send_if_modified(|back| back.remove(&node));
            let request = probe::announcing(folder.probe(cluster_id), address);
            let answer = tokio::time::timeout(PROBE_TIMEOUT, probe::ask(peers, node, request)).await.ok().flatten();
            // If another node of the cluster has this address now, its answer also says whether this node was
            // removed.
            if answer.as_ref().is_some_and(|answer| answer.cluster_id == *cluster_id && answer.removed) {
                folder.note_removal();
            }
            let answer = answer.filter(|answer| answer.node_id == node && is_ours(node, answer, cluster_id, &mut foreign));
            match &answer {
                Some(answer) => folder.answered(node, answer.heard.as_ref()),
                None => peers.is_silent(node),
            }
            if let Some(check) = answer.as_ref().and_then(|answer| address_check.after_answer(&answer.address)) {
                quorus_tasks::short("address-check", check);
            }
            let says_time = answer.as_ref().map(|answer| answer.now_ms).filter(|now| *now != 0);
            if let Some(said) = says_time {
                clock.note(node, Timestamp(said), clock.machine_now(), asked.elapsed());
            }
            let in_doubt = clock.outside().borrow().is_some() || answer.as_ref().is_some_and(|answer| answer.clock_outside);
            let pause = match answer {
                None if begun.elapsed() < NEW_FOR => PROBE_NEW_EVERY,
                _ if in_doubt => PROBE_IN_DOUBT_EVERY,
                Some(_) if liveness.is_hurried() => PROBE_IN_DOUBT_EVERY,
                _ => PROBE_EVERY,
            };
            let is_silent = answer.is_none();
            liveness.note_asked(node, asked, answer);
            if is_silent {
                // Some pause is needed, because nodes with wrong addresses would wake each other without an end.
                tokio::time::sleep(PROBE_NEW_EVERY).await;
                tokio::time::timeout(pause.saturating_sub(PROBE_NEW_EVERY), liveness.until_back(node)).await.ok();
            } else {
                tokio::time::timeout(pause, liveness.hurry.notified()).await.ok();
            }
        }
    }
}

/// A node that is probed. Its results are forgotten when this is dropped.
struct Probed {
    node: u64,
    liveness: Liveness,
}

impl Drop for Probed {
    fn drop(&mut self) {
        let mut nodes = self.liveness.nodes.lock();
        nodes.answer.remove(&self.node);
        nodes.silent.remove(&self.node);
        nodes.steadiness.remove(&self.node);
    }
}

impl Liveness {
    /// Sends probes to the other nodes until `stop` is cancelled. Until the cluster is registered,
    /// `founders` are its nodes.
    pub fn start(prober: Probing, founders: &BTreeSet<u64>, system: &SystemStore, tasks: &Tasks, stop: &CancellationToken) -> Self {
        let liveness = Self::default();
        let (started, me, starter) = (liveness.clone(), prober.me, tasks.clone());
        other_nodes::follow(me, founders.clone(), system, tasks, stop, move |node, stop| {
            let state = (prober.clone(), Probed { node, liveness: started.clone() });
            starter.restartable(Restartable::Probes, &stop, state, |(prober, probed)| Box::pin(prober.run(probed.node, &probed.liveness)));
        });
        liveness
    }

    /// The result of the last probe of a node; `None` if the node does not answer.
    pub fn seen(&self, node: u64) -> Option<Seen> {
        self.nodes.lock().answer.get(&node).cloned()
    }

    /// Since when a node has not answered; `None` if it answers, or was not probed yet.
    pub fn silent_since(&self, node: u64) -> Option<Instant> {
        self.nodes.lock().silent.get(&node).copied()
    }

    /// True if a node has answered and could lead for so long that leaderships may go back to it.
    pub fn is_steady(&self, node: u64) -> bool {
        self.nodes.lock().steadiness.get(&node).is_some_and(|steadiness| steadiness.is_steady(Instant::now()))
    }

    /// True if the present process of a node was silent or unfit lately.
    pub fn has_failed(&self, node: u64) -> bool {
        self.nodes.lock().steadiness.get(&node).is_some_and(|steadiness| steadiness.has_failed(Instant::now()))
    }

    /// Which nodes can't call each other. `me` is the node of `host`.
    pub fn reach(&self, me: u64, host: &Host) -> Reach {
        let reports = self.nodes.lock().answer.iter().filter_map(|(node, seen)| Some((*node, seen.report.clone()?))).collect();
        Reach::of(me, &host.contacts(), reports, host.silence_max())
    }

    /// Probes the nodes more often for a moment, because their reports are needed soon.
    pub fn hurry(&self) {
        let was_hurried = self.is_hurried();
        self.nodes.lock().hurried_until = Some(Instant::now() + PROBE_EVERY);
        if !was_hurried {
            self.hurry.notify_waiters();
        }
    }

    fn is_hurried(&self) -> bool {
        self.nodes.lock().hurried_until.is_some_and(|until| Instant::now() < until)
    }

    /// True if another node reports that its replica of a group must be replaced.
    pub fn is_damaged_elsewhere(&self, group: GroupId) -> bool {
        self.nodes.lock().answer.values().any(|seen| seen.damaged_shards.contains(&group))
    }

    /// The last change of group 0 that another node which answers has applied.
    pub fn highest_revision(&self) -> u64 {
        self.nodes.lock().answer.values().map(|seen| seen.revision).max().unwrap_or(0)
    }

    /// True if some node did not answer its last probe.
    pub fn misses_a_node(&self) -> bool {
        !self.nodes.lock().silent.is_empty()
    }

    /// Records that a node is up. If it is silent, it is probed again without the usual pause.
    pub fn is_back(&self, node: u64) {
        if self.silent_since(node).is_some() {
            self.back.send_if_modified(|back| back.insert(node));
        }
    }

    async fn until_back(&self, node: u64) {
        // This can't fail, because `self` holds the sender.
        self.back.subscribe().wait_for(|back| back.contains(&node)).await.ok();
    }

    /// Waits for a node's answer to a request. Returns `None` as soon as the node stops answering probes. If the node
    /// was silent before the request already, waits for the answer without a limit.
    pub async fn while_answering<T>(&self, node: u64, answer: impl Future<Output = T>) -> Option<T> {
        let mut silences = self.silences.subscribe();
        if self.seen(node).is_none() {
            return Some(answer.await);
        }
        let silence = async {
            while self.seen(node).is_some() {
                // This can't fail, because `self` holds the sender.
                silences.changed().await.ok();
            }
        };
        tokio::select! {
            biased;
            answer = answer => Some(answer),
            () = silence => None,
        }
    }

    /// Records the result of a probe.
    pub fn note(&self, node: u64, answer: Option<ProbeResponse>) {
        self.note_asked(node, Instant::now(), answer);
    }

    fn note_asked(&self, node: u64, asked: Instant, answer: Option<ProbeResponse>) {
        let now = Instant::now();
        let mut nodes = self.nodes.lock();
        let Nodes { answer: answering, silent, steadiness, .. } = &mut *nodes;
        let steadiness = steadiness.entry(node).or_default();
        match answer {
            Some(answer) => {
                silent.remove(&node);
                let since = answering.get(&node).map_or(now, |seen| seen.since);
                let support = Support::of(&answer);
                let condition = answer.condition.unwrap_or_default();
                let silent_for: BTreeMap<_, _> = condition.silent_ms.iter().map(|(node, ms)| (*node, Duration::from_millis(*ms))).collect();
                let seen = Seen {
                    since,
                    last: now,
                    support,
                    boot_id: <[u8; 16]>::try_from(&answer.boot_id[..]).map_or(0, u128::from_be_bytes),
                    version: answer.version,
                    clock_outside: answer.clock_outside,
                    differing_groups: answer.differing_groups,
                    unfit_shards: answer.unfit_shards,
                    damaged_shards: answer.damaged_shards,
                    data: answer.data.unwrap_or_default(),
                    time_zone_data: answer.time_zone_data,
                    workers: answer.workers,
                    drained: answer.drained,
                    failing_tasks: condition.failing_tasks,
                    revision: condition.revision,
                    disk: DiskCondition {
                        free_bytes: condition.free_bytes,
                        is_low: condition.disk_low,
                        delay: Duration::from_millis(condition.disk_delay_ms),
                        hangs: condition.disk_hangs,
                        is_unfit: answer.disk_unfit,
                    },
                    report: (!silent_for.is_empty()).then_some(Report { at: asked, silent_for }),
                };
                if seen.disk.is_unfit {
                    steadiness.fails(now)
                } else {
                    steadiness.works(seen.boot_id, now)
                }
                answering.insert(node, seen);
            }
            None => {
                steadiness.fails(now);
                let seen = answering.remove(&node);
                silent.entry(node).or_insert(seen.as_ref().map_or(now, |seen| seen.last));
                if seen.is_some() {
                    self.silences.send_replace(());
                }
            }
        }
    }
}

/// True if the answer is from a node of this cluster, or from one without a cluster. `foreign` is
/// the other cluster that was last reported in the log.
fn is_ours(node: u64, answer: &ProbeResponse, cluster_id: &str, foreign: &mut String) -> bool {
    let theirs = &answer.cluster_id;
    if theirs == cluster_id || theirs.is_empty() {
        foreign.clear();
        return true;
    }
    if theirs != foreign {
        tracing::error!(
            "node {node} at {} belongs to cluster {theirs}, and this one to cluster {cluster_id}: it counts as gone. Correct the peers, or give that node its \
             data folder of this cluster",
            answer.address
        );
        foreign.clone_from(theirs);
    }
    false
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use quorus_node_base::clock::{SystemClock, steady::SteadyClock};
    use quorus_raft::{Net, disk::MemoryDisk};

    use super::*;

    /// A network that knows no address yet. It counts the probes that failed.
    #[derive(Default)]
    struct NoAddresses(AtomicUsize);

    impl Net for NoAddresses {
        fn address(&self, _node: u64) -> Option<String> {
            None
        }

        fn is_silent(&self, _node: u64) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn probing(net: &Arc<NoAddresses>) -> Probing {
        let clock = Arc::new(SteadyClock::new(Arc::new(SystemClock)));
        Probing {
            me: 1,
            cluster_id: "c".to_owned(),
            address: "node-1:7401".to_owned(),
            peers: Arc::new(Peers::new(net.clone())),
            clock: ClockBound::new(clock, 1, PROBE_EVERY),
            folder: Folder::open(Arc::new(MemoryDisk::new()), "data".to_owned(), 1, &BTreeSet::new(), 1).unwrap(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_node_that_is_back_is_probed_at_once() {
        let (net, liveness) = (Arc::new(NoAddresses::default()), Liveness::default());
        let probing = probing(&net);
        let probes = || net.0.load(Ordering::Relaxed);
        let comes_back = async {
            tokio::time::sleep(2 * NEW_FOR).await;
            let before = probes();
            while probes() == before {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            liveness.is_back(2);
            tokio::time::sleep(2 * PROBE_NEW_EVERY).await;
            assert_eq!(probes(), before + 2);
        };
        tokio::select! {
            () = probing.run(2, &liveness) => unreachable!("it probes until it is dropped"),
            () = comes_back => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_node_that_can_not_answer_yet_is_soon_probed_again() {
        let net = Arc::new(NoAddresses::default());
        let probing = probing(&net);
        let ended = tokio::time::timeout(PROBE_EVERY / 2, probing.run(2, &Liveness::default())).await;
        assert!(ended.is_err() && net.0.load(Ordering::Relaxed) > 1, "it is probed again before the usual pause has ended");
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_silent_since_its_last_answer() {
        let liveness = Liveness::default();
        assert_eq!(liveness.silent_since(2), None, "nobody asked it yet");
        liveness.note(2, Some(ProbeResponse::default()));
        let answered = Instant::now();
        for _ in 0..3 {
            tokio::time::advance(PROBE_EVERY).await;
            liveness.note(2, None);
            assert_eq!(liveness.silent_since(2), Some(answered));
            assert!(liveness.seen(2).is_none());
        }
        liveness.note(2, Some(ProbeResponse::default()));
        assert_eq!(liveness.silent_since(2), None);
        assert_eq!(liveness.seen(2).unwrap().since, Instant::now(), "it answers without a gap since then");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_to_a_node_that_goes_silent_is_given_up() {
        let (liveness, hour) = (Liveness::default(), Duration::from_secs(3600));
        assert_eq!(liveness.while_answering(2, tokio::time::sleep(hour)).await, Some(()), "it was silent before");
        for node in [2, 3] {
            liveness.note(node, Some(ProbeResponse::default()));
        }
        let others = async {
            tokio::time::sleep(hour).await;
            liveness.note(3, None);
            tokio::time::sleep(hour).await;
            liveness.note(2, None);
        };
        let (answer, ()) = tokio::join!(liveness.while_answering(2, std::future::pending::<()>()), others);
        assert_eq!(answer, None);
    }
}
