//! Tests with three hosts that use real gRPC connections and real disks.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use quorus_raft::{
    ApplyError, Entry, GroupConfig, History, Index, MembershipError, NodeId, Options, ProposeError, ReadError, StateMachine, TransferError,
    disk::{Batch, MemoryDisk, Order, Table},
};
use tempfile::TempDir;

use crate::support::{Addresses, GROUP, Records, Running, leader, open_disk, propose};

pub struct Cluster {
    pub folders: Vec<TempDir>,
    pub addresses: Arc<Addresses>,
    pub options: Options,
    pub nodes: BTreeMap<NodeId, Running>,
}

impl Cluster {
    pub async fn start(options: Options) -> Self {
        let folders = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let mut cluster = Self { folders, addresses: Arc::default(), options, nodes: BTreeMap::new() };
        for node in 1..=3 {
            cluster.start_node(node).await;
        }
        cluster
    }

    pub async fn start_node(&mut self, node: NodeId) {
        let disk = open_disk(self.folders[node as usize - 1].path()).await;
        let running = Running::start(node, 3, &self.addresses, disk, self.options.clone()).await;
        self.nodes.insert(node, running);
    }

    /// Kills the leader. Returns the id of its node, and the term in which it led.
    pub async fn stop_leader(&mut self) -> (NodeId, u64) {
        let (id, term) = {
            let (_, term) = leader(self.nodes.values(), 0).await;
            let id = self.nodes.iter().find(|(_, node)| node.group.leadership().borrow().here).map(|(id, _)| *id);
            (id.unwrap(), term)
        };
        self.nodes.remove(&id).unwrap().kill().await;
        (id, term)
    }
}

fn follower(cluster: &Cluster) -> &Running {
    cluster.nodes.values().find(|node| !node.group.leadership().borrow().here).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_proposed_on_the_leader_is_read_on_a_follower() {
    let cluster = Cluster::start(Options::default()).await;
    let (leading, term) = leader(cluster.nodes.values(), 0).await;
    let index = propose(leading, "one").await;
    for node in cluster.nodes.values() {
        assert!(node.group.read_barrier().await.unwrap() >= index);
        assert_eq!(node.records(), ["one"]);
    }
    assert!(leading.group.quorum_acked_within(Duration::from_secs(60)));
    let status = leading.group.status();
    assert_eq!((status.term, status.healthy, status.applied), (term, true, Some(index)));
    assert_eq!(status.voters, [(100, 1), (200, 2), (300, 3)]);
    assert_eq!(status.replicas.len(), 2);

    let refused = follower(&cluster).group.propose(term, Bytes::from("two")).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { leader: Some(_) })), "{refused:?}");
    let refused = leading.group.propose(term + 1, Bytes::from("three")).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { .. })), "{refused:?}");
    assert!(!follower(&cluster).group.quorum_acked_within(Duration::from_secs(60)));
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_proposals_keep_their_order() {
    let cluster = Cluster::start(Options::default()).await;
    let (leading, term) = leader(cluster.nodes.values(), 0).await;
    let mut pending = Vec::new();
    let expected: Vec<String> = (0..2000).map(|number| format!("record {number}")).collect();
    for record in &expected {
        pending.push(leading.group.propose_pipelined(term, Bytes::from(record.clone())).await.unwrap());
    }
    for (pending, record) in pending.into_iter().zip(&expected) {
        assert_eq!(pending.applied().await.unwrap().answer, record.as_bytes());
    }
    let reading = follower(&cluster);
    reading.group.read_barrier().await.unwrap();
    assert_eq!(reading.records(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn when_the_leader_goes_the_others_go_on_and_it_catches_up() {
    let mut cluster = Cluster::start(Options::default()).await;
    propose(leader(cluster.nodes.values(), 0).await.0, "before").await;
    let (gone, term) = cluster.stop_leader().await;
    let (next, later) = leader(cluster.nodes.values(), term).await;
    assert!(later > term);
    propose(next, "without").await;
    cluster.start_node(gone).await;
    let returned = &cluster.nodes[&gone];
    returned.group.read_barrier().await.unwrap();
    assert_eq!(returned.records(), ["before", "without"]);

    // Kill all nodes at once. Afterwards all acknowledged records must be there, in a later term.
    for (_, node) in std::mem::take(&mut cluster.nodes) {
        node.kill().await;
    }
    for node in 1..=3 {
        cluster.start_node(node).await;
    }
    let (leading, last) = leader(cluster.nodes.values(), later).await;
    assert!(last > later);
    propose(leading, "after").await;
    assert_eq!(leading.records(), ["before", "without", "after"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_behind_the_log_gets_a_snapshot() {
    let options = Options { snapshot_every: 50, keep_logs: 5, needed_log_bytes_max: 0, ..Options::default() };
    let mut cluster = Cluster::start(options).await;
    let (leading, _) = leader(cluster.nodes.values(), 0).await;
    propose(leading, "first").await;
    let lagging = *cluster.nodes.iter().find(|(_, node)| !node.group.leadership().borrow().here).unwrap().0;
    cluster.nodes.remove(&lagging).unwrap().kill().await;
    let (leading, term) = leader(cluster.nodes.values(), 0).await;
    let mut pending = Vec::new();
    // Large records, so that the snapshot consists of several chunks.
    let large = "x".repeat(10_000);
    for number in 0..300 {
        let record = Bytes::from(format!("record {number} {large}"));
        pending.push(leading.group.propose_pipelined(term, record).await.unwrap());
    }
    for pending in pending {
        pending.applied().await.unwrap();
    }
    let expected = leading.records();
    cluster.start_node(lagging).await;
    let returned = &cluster.nodes[&lagging];
    returned.group.read_barrier().await.unwrap();
    assert_eq!(returned.records(), expected);
    // The replica must continue through the log after the snapshot.
    let (leading, _) = leader(cluster.nodes.values(), 0).await;
    propose(leading, "last").await;
    returned.group.read_barrier().await.unwrap();
    assert_eq!(returned.records().last().unwrap(), "last");

    // The installed snapshot must survive a restart.
    cluster.nodes.remove(&lagging).unwrap().kill().await;
    cluster.start_node(lagging).await;
    let returned = &cluster.nodes[&lagging];
    returned.group.read_barrier().await.unwrap();
    assert_eq!(returned.records().len(), expected.len() + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_applied_can_be_read_until_it_is_purged() {
    let options = Options { snapshot_every: 50, keep_logs: 5, needed_log_bytes_max: 0, ..Options::default() };
    let cluster = Cluster::start(options).await;
    let (leading, _) = leader(cluster.nodes.values(), 0).await;
    propose(leading, "a").await;
    let last = propose(leading, "b").await;
    let History::Records { records, next, .. } = leading.group.history(0, usize::MAX).unwrap() else { panic!("nothing is purged yet") };
    assert_eq!(records.iter().map(|entry| &entry.record[..]).collect::<Vec<_>>(), [b"a", b"b"]);
    assert_eq!((records[1].index, next), (last, last + 1));
    assert_eq!(leading.group.history(next, usize::MAX).unwrap(), History::Records { records: Vec::new(), next, split_at: None });

    let mut copy = leading.group.copy_state().unwrap();
    assert_eq!(copy.index(), last);
    for number in 0..100 {
        propose(leading, &format!("later {number}")).await;
    }
    let mut rows = Vec::new();
    while let Some(chunk) = copy.next_chunk().unwrap() {
        rows.extend_from_slice(&chunk);
    }
    assert!(!rows.windows(5).any(|part| part == b"later"), "a copy does not change");
    while leading.group.history(0, 1).unwrap() != History::Purged {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Length of all entries in the log of a node, in bytes.
pub fn log_bytes(node: &Running) -> usize {
    let mut bytes = 0;
    let (from, to) = (GROUP.to_be_bytes(), (GROUP + 1).to_be_bytes());
    node.disk
        .scan(Table::Log, &from, &to, Order::Forward, &mut |_, value| {
            bytes += value.len();
            ControlFlow::Continue(())
        })
        .unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_few_large_records_is_purged() {
    let cluster = Cluster::start(Options { log_bytes_max: 1 << 20, ..Options::default() }).await;
    let (leading, _) = leader(cluster.nodes.values(), 0).await;
    let large = "x".repeat(100_000);
    for _ in 0..40 {
        propose(leading, &large).await;
    }
    for node in cluster.nodes.values() {
        node.group.read_barrier().await.unwrap();
        while log_bytes(node) > 2 << 20 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(node.records().len(), 40);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leadership_is_handed_over() {
    let cluster = Cluster::start(Options::default()).await;
    let (leading, term) = leader(cluster.nodes.values(), 0).await;
    propose(leading, "one").await;
    let (target, other) = cluster.nodes.iter().find(|(_, node)| !node.group.leadership().borrow().here).unwrap();
    assert_eq!(other.group.transfer_leader(*target).await, Err(TransferError::NotLeader));
    assert_eq!(leading.group.transfer_leader(9).await, Err(TransferError::NotAVoter { node: 9 }));
    leading.group.transfer_leader(*target).await.unwrap();
    let (now, later) = leader([other], term).await;
    assert!(later > term);
    propose(now, "two").await;
    assert_eq!(now.records(), ["one", "two"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leadership_is_not_handed_back_to_a_leader_that_is_gone() {
    let mut cluster = Cluster::start(Options::default()).await;
    let (gone, term) = cluster.stop_leader().await;
    let (leading, _) = leader(cluster.nodes.values(), term).await;
    assert_eq!(leading.group.transfer_leader(gone).await, Err(TransferError::NoAnswer { node: gone }));
    propose(leading, "it still leads").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minority_answers_nothing_and_invents_nothing() {
    let options = Options { read_timeout: Duration::from_millis(600), ..Options::default() };
    let mut cluster = Cluster::start(options).await;
    propose(leader(cluster.nodes.values(), 0).await.0, "one").await;
    cluster.stop_leader().await;
    let first = *cluster.nodes.keys().next().unwrap();
    cluster.nodes.remove(&first).unwrap().kill().await;
    let alone = cluster.nodes.values().next().unwrap();
    let read = alone.group.read_barrier().await;
    assert!(matches!(read, Err(ReadError::Unavailable { .. })), "{read:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_cut_off_shows_what_it_has_to_those_who_take_it() {
    let options = Options { read_timeout: Duration::from_millis(600), ..Options::default() };
    let mut cluster = Cluster::start(options).await;
    propose(leader(cluster.nodes.values(), 0).await.0, "one").await;
    for node in cluster.nodes.values() {
        node.group.read_barrier().await.unwrap();
    }
    cluster.stop_leader().await;
    let first = *cluster.nodes.keys().next().unwrap();
    cluster.nodes.remove(&first).unwrap().kill().await;
    let alone = cluster.nodes.values().next().unwrap();
    let hour = Duration::from_secs(3600);
    assert!(alone.group.read_within(hour).await.unwrap() < hour);
    assert_eq!(alone.records(), ["one"]);
    let read = alone.group.read_within(Duration::ZERO).await;
    assert!(matches!(read, Err(ReadError::Unavailable { .. })), "{read:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_stop_ends_every_wait() {
    let mut cluster = Cluster::start(Options::default()).await;
    let (leading, term) = leader(cluster.nodes.values(), 0).await;
    propose(leading, "one").await;
    let group = leading.group.clone();
    let id = *cluster.nodes.iter().find(|(_, node)| node.group.leadership().borrow().here).unwrap().0;
    let waiting = tokio::spawn({
        let group = group.clone();
        async move { group.wait_applied(u64::MAX).await }
    });
    let stopping = cluster.nodes.remove(&id).unwrap();
    stopping.host.shutdown().await;
    assert_eq!(waiting.await.unwrap(), Err(ReadError::Stopped));
    assert_eq!(group.propose(term, Bytes::from("two")).await, Err(ProposeError::Stopped));
    assert_eq!(group.read_barrier().await, Err(ReadError::Stopped));
    assert!(!group.leadership().borrow().here);
}

/// A state machine that first fails or panics as `failures` says, taken from the end of the list,
/// and then works.
pub struct FailingMachine {
    pub records: Records,
    pub failures: Arc<Mutex<Vec<&'static str>>>,
}

impl StateMachine for FailingMachine {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        let failure = self.failures.lock().unwrap().pop();
        match failure {
            Some("fails") => Err(ApplyError::new("in no failure")),
            Some(failure) => panic!("{failure}"),
            None => self.records.apply(entries, batch),
        }
    }

    fn is_urgent(&mut self, entry: &Entry) -> bool {
        self.records.is_urgent(entry)
    }

    fn applied(&mut self, index: Index) {
        self.records.applied(index);
    }

    fn restored(&mut self) -> Result<(), ApplyError> {
        self.records.restored()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_core_that_stops_is_started_again_and_nothing_is_applied_twice() {
    let folder = tempfile::tempdir().unwrap();
    let node = Running::start(1, 1, &Arc::default(), open_disk(folder.path()).await, Options::default()).await;
    let group = GROUP + 1;
    let config = GroupConfig { group, members: BTreeMap::from([(100, 1)]), ..crate::support::config(1, 1) };
    let failing = FailingMachine { records: Records { group }, failures: Arc::new(Mutex::new(vec!["panics", "fails"])) };
    let failing = node.host.open(config, Box::new(failing)).await.unwrap();
    let mut leadership = failing.leadership();
    let term = leadership.wait_for(|leadership| leadership.here).await.unwrap().term;
    let outcome = failing.propose(term, Bytes::from("one")).await;
    assert_eq!(outcome, Err(ProposeError::Stopped), "the record is in the log, but was not applied");
    // The Raft core stops once for each failure, and leads in a later term each time. The record was committed, so it
    // is applied in the end.
    let later = leadership.wait_for(|leadership| leadership.here && leadership.term > term + 1).await.unwrap().term;
    failing.propose(later, Bytes::from("two")).await.unwrap();
    assert_eq!(crate::support::records(node.disk.as_ref(), group), ["one", "two"]);
    // The other group on this host must not be affected.
    assert_eq!(node.group.leadership().borrow().term, 1);
}

/// The record is deferred on the follower, so openraft has counted it as applied before it fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_could_not_apply_what_it_deferred_tries_it_again() {
    let cluster = Cluster::start(Options::default()).await;
    let group = GROUP + 1;
    let config = GroupConfig { group, replica: 1, members: BTreeMap::from([(1, 1)]), shard_count: 1, initialize: true };
    let leading = cluster.nodes[&1].host.open(config.clone(), Box::new(Records { group })).await.unwrap();
    let term = leading.leadership().wait_for(|leadership| leadership.here).await.unwrap().term;
    let failures = Arc::<Mutex<Vec<_>>>::default();
    let machine = FailingMachine { records: Records { group }, failures: failures.clone() };
    let config = GroupConfig { replica: 2, initialize: false, ..config };
    let following = cluster.nodes[&2].host.open(config, Box::new(machine)).await.unwrap();
    // A learner is refused until the first membership is committed. It is as soon as a record is.
    leading.propose(term, Bytes::from("one")).await.unwrap();
    leading.add_learner(2, 2).await.unwrap();
    following.leadership().wait_for(|leadership| leadership.leader == Some(1)).await.unwrap();
    following.read_barrier().await.unwrap();

    failures.lock().unwrap().push("fails");
    leading.propose(term, Bytes::from("two")).await.unwrap();
    while !following.is_failing() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    following.leadership().wait_for(|leadership| leadership.leader == Some(1)).await.unwrap();
    following.read_barrier().await.unwrap();
    assert_eq!(crate::support::records(cluster.nodes[&2].disk.as_ref(), group), ["one", "two"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_moves_from_one_node_to_others() {
    let cluster = Cluster::start(Options::default()).await;
    let group = GROUP + 1;
    let first = GroupConfig { group, replica: 1, members: BTreeMap::from([(1, 1)]), shard_count: 1, initialize: true };
    let open = async |node: NodeId, config: &GroupConfig| {
        cluster.nodes[&node].host.open(config.clone(), Box::new(Records { group })).await.unwrap()
    };
    let here = open(1, &first).await;
    let term = here.leadership().wait_for(|leadership| leadership.here).await.unwrap().term;
    here.propose(term, Bytes::from("one")).await.unwrap();
    let mut joining = Vec::new();
    for (node, replica) in [(2, 2), (3, 3)] {
        joining.push(open(node, &GroupConfig { replica, initialize: false, ..first.clone() }).await);
        here.add_learner(replica, node).await.unwrap();
    }
    let unknown = here.set_voters(BTreeSet::from([1, 9])).await;
    assert!(matches!(unknown, Err(MembershipError::Refused { .. })), "{unknown:?}");
    here.set_voters(BTreeSet::from([1, 2, 3])).await.unwrap();
    here.set_voters(BTreeSet::from([2, 3])).await.unwrap();
    let mut leadership = joining[0].leadership();
    let leader = leadership.wait_for(|leadership| leadership.term > term && leadership.leader.is_some()).await.unwrap().leader;
    let leading = &joining[usize::from(leader == Some(3))];
    let term = leading.leadership().wait_for(|leadership| leadership.here).await.unwrap().term;
    leading.propose(term, Bytes::from("two")).await.unwrap();
    assert_eq!(leading.status().voters, [(2, 2), (3, 3)]);
    for (node, group_here) in [(2, &joining[0]), (3, &joining[1])] {
        group_here.read_barrier().await.unwrap();
        assert_eq!(crate::support::records(cluster.nodes[&node].disk.as_ref(), group), ["one", "two"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replica_that_applied_other_entries_than_its_leader_is_not_healthy() {
    let (addresses, disks) = (Arc::<Addresses>::default(), <[Arc<MemoryDisk>; 3]>::default());
    let start = |node: NodeId, disk: &Arc<MemoryDisk>| {
        let (addresses, disk) = (addresses.clone(), disk.clone());
        async move { Running::start(node, 3, &addresses, disk, Options::default()).await }
    };
    let mut nodes = Vec::new();
    for (node, disk) in (1..).zip(&disks) {
        nodes.push(start(node, disk).await);
    }
    propose(leader(&nodes, 0).await.0, "common").await;
    for node in &nodes {
        node.group.read_barrier().await.unwrap();
    }
    let old_copy = Arc::new(disks[2].copy());
    nodes.remove(1).kill_beside(1).await;
    for number in 0..5 {
        propose(leader(&nodes, 0).await.0, &format!("forgotten {number}")).await;
    }
    nodes[0].group.read_barrier().await.unwrap();
    for node in nodes {
        node.kill_beside(1).await;
    }

    let others = [start(2, &disks[1]).await, start(3, &old_copy).await];
    // More than was forgotten. A replica whose log ends before what it has applied can't be opened again.
    let mut last = 0;
    for number in 0..20 {
        last = propose(leader(&others, 0).await.0, &format!("other {number}")).await;
    }
    for _ in 0..2 {
        let returned = start(1, &disks[0]).await;
        while returned.group.differs_at().is_none() || returned.group.status().applied < Some(last) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(!returned.group.status().healthy);
        assert!(others.iter().all(|node| node.group.differs_at().is_none()));
        assert!(!returned.group.leadership().borrow().here);
        returned.kill_beside(1).await;
    }
}
