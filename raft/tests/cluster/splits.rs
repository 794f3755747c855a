//! Tests of groups that are split. The disks are in memory, so that they can lose their power.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use quorus_raft::{
    ApplyError, Entry, Error, Group, GroupConfig, GroupId, History, Index, NodeId, Options, ProposeError, ReadError, ShardId, StateMachine,
    Term,
    disk::{Batch, Disk, MemoryDisk, Table},
    stored_shards,
};

use crate::support::{Addresses, Running, records};

/// The group that has all four shards at first.
const OLD: GroupId = 10;
/// The group that gets the last two.
const NEW: GroupId = 12;
const END: ShardId = 14;

/// An unlogged state machine. A record is the number of a shard in one byte, and a text, which is stored once in that shard.
struct Texts {
    disk: Arc<MemoryDisk>,
    group: GroupId,
}

impl StateMachine for Texts {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        let shards = stored_shards(&*self.disk.view(), self.group).unwrap();
        for entry in entries {
            let (shard, text) = (ShardId::from(entry.record[0]), entry.record.slice(1..));
            if shards.contains(&shard) {
                batch.put(Table::State, [&shard.to_be_bytes()[..], &text].concat(), text);
            }
        }
        Ok(vec![Bytes::new(); entries.len()])
    }

    fn is_urgent(&mut self, _entry: &Entry) -> bool {
        false
    }

    fn is_unlogged(&self) -> bool {
        true
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

struct Cluster {
    /// The first nodes vote.
    voters: u64,
    options: Options,
    addresses: Arc<Addresses>,
    disks: BTreeMap<NodeId, Arc<MemoryDisk>>,
    nodes: BTreeMap<NodeId, Running>,
}

/// Options with which a replica that was away gets a snapshot.
fn short_logs() -> Options {
    Options { snapshot_every: 5, keep_logs: 1, needed_log_bytes_max: 0, ..Options::default() }
}

pub(crate) async fn until(mut is_true: impl FnMut() -> bool) {
    while !is_true() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

impl Cluster {
    /// Starts the old group, and stores the text "a" in each shard.
    async fn start(voters: u64, options: Options) -> Self {
        let mut cluster = Self { voters, options, addresses: Arc::default(), disks: BTreeMap::new(), nodes: BTreeMap::new() };
        for node in 1..=voters {
            cluster.start_node(node, OLD..END).await;
        }
        for shard in OLD..END {
            cluster.write(OLD, shard, "a").await;
        }
        cluster
    }

    async fn start_node(&mut self, node: NodeId, shards: Range<ShardId>) {
        let disk = self.disks.entry(node).or_default().clone();
        self.nodes.insert(node, Running::start(node, 3, &self.addresses, disk, self.options.clone()).await);
        self.open(node, shards).await.unwrap();
    }

    async fn open(&self, node: NodeId, shards: Range<ShardId>) -> Result<Group, Error> {
        let (group, members) = (shards.start, (1..=self.voters).map(|node| (node, node)).collect());
        let initialize = group == OLD && node <= self.voters;
        let config = GroupConfig { group, replica: node, shard_count: shards.end - group, members, initialize };
        self.nodes[&node].open(config, Box::new(Texts { disk: self.disks[&node].clone(), group })).await
    }

    /// Opens the new group on each running node, once its replica of the old one has given the shards away.
    async fn open_new(&self) {
        for node in self.nodes.keys().copied() {
            until(|| self.group(node, OLD).shards().end == NEW).await;
            self.open(node, NEW..END).await.unwrap();
        }
    }

    async fn lose_power(&mut self, node: NodeId) {
        self.nodes.remove(&node).unwrap().kill_beside(1).await;
        self.disks[&node].crash();
    }

    fn group(&self, node: NodeId, group: GroupId) -> Group {
        self.nodes[&node].host.group(group).unwrap()
    }

    async fn leader(&self, group: GroupId) -> (NodeId, Term) {
        let leads = |(node, running): (&NodeId, &Running)| {
            let leadership = *running.host.group(group)?.leadership().borrow();
            leadership.here.then_some((*node, leadership.term))
        };
        let mut found = None;
        until(|| {
            found = self.nodes.iter().filter_map(leads).max_by_key(|(_, term)| *term);
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// The two nodes that don't lead the old group.
    async fn followers(&self) -> [NodeId; 2] {
        let (leader, _) = self.leader(OLD).await;
        [leader % 3 + 1, (leader + 1) % 3 + 1]
    }

    /// Repeats a proposal on the leader of a group until it succeeds.
    async fn on_leader<T>(&self, group: GroupId, propose: impl AsyncFn(Group, Term) -> Result<T, ProposeError>) -> T {
        loop {
            let (node, term) = self.leader(group).await;
            if let Ok(result) = propose(self.group(node, group), term).await {
                return result;
            }
        }
    }

    async fn write(&self, group: GroupId, shard: ShardId, text: &str) -> Index {
        let record = Bytes::from([&[u8::try_from(shard).unwrap()], text.as_bytes()].concat());
        self.on_leader(group, async |group, term| group.propose(term, record.clone()).await).await.index
    }

    async fn split(&self) {
        self.on_leader(OLD, async |group, term| group.split(term, NEW).await).await;
    }

    /// Waits until the running nodes have purged more entries of the old group than any other node has.
    async fn purge(&self) {
        let next = self.write(OLD, OLD, "a").await;
        while self.nodes.keys().any(|node| self.group(*node, OLD).history(next, 1).unwrap() != History::Purged) {
            self.write(OLD, OLD, "a").await;
        }
    }

    /// The texts of each shard on the disk of a node.
    fn stored(&self, node: NodeId) -> Vec<String> {
        (OLD..END).map(|shard| records(&*self.disks[&node], shard).concat()).collect()
    }

    /// The same, after all groups of the node have caught up.
    async fn read(&self, node: NodeId) -> Vec<String> {
        for group in [OLD, NEW].into_iter().filter_map(|group| self.nodes[&node].host.group(group)) {
            while group.read_barrier().await.is_err() {}
        }
        self.stored(node)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_keeps_all_rows_and_both_groups_go_on_even_after_a_loss_of_power() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    assert!(matches!(cluster.open(1, NEW..END).await, Err(Error::Overlap { group: NEW, other: OLD })));
    let (_, term) = cluster.leader(OLD).await;
    cluster.split().await;
    cluster.open_new().await;
    assert!(cluster.leader(NEW).await.1 > term, "epochs of the shards must rise");
    cluster.write(OLD, 11, "b").await;
    cluster.write(NEW, 13, "c").await;
    cluster.write(OLD, 12, "too late").await;

    for node in 1..=3 {
        assert_eq!(cluster.read(node).await, ["a", "ab", "a", "ac"]);
    }
    for node in 1..=3 {
        cluster.lose_power(node).await;
    }
    for node in 1..=3 {
        cluster.start_node(node, OLD..END).await;
    }
    cluster.open_new().await;
    cluster.split().await;
    cluster.write(OLD, 10, "d").await;
    cluster.write(NEW, 12, "e").await;
    for node in 1..=3 {
        assert_eq!(cluster.read(node).await, ["ad", "ab", "ae", "ac"], "the repeated split has changed nothing");
        assert_eq!([OLD, NEW].map(|group| cluster.group(node, group).shards()), [OLD..NEW, NEW..END]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_can_read_both_groups_as_they_were_at_the_split() {
    let cluster = Cluster::start(1, Options::default()).await;
    let before = cluster.write(OLD, NEW, "b").await;
    cluster.split().await;
    cluster.open_new().await;
    cluster.write(OLD, OLD, "c").await;
    let first_of_new = cluster.write(NEW, NEW, "d").await;

    let read = |from| match cluster.group(1, OLD).history(from, usize::MAX).unwrap() {
        History::Records { records, next, split_at } => (records.len(), next, split_at),
        History::Purged => panic!("nothing is purged"),
    };
    assert_eq!(read(before), (1, before + 1, None));
    assert_eq!(read(before + 1), (1, before + 3, Some(NEW)));
    assert_eq!(cluster.group(1, NEW).origin().unwrap(), Some(quorus_raft::Origin { parent: OLD, index: before + 1, end: END }));
    let History::Records { records, .. } = cluster.group(1, NEW).history(before + 2, usize::MAX).unwrap() else { panic!("purged") };
    assert_eq!(records[0].index, first_of_new);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_misses_the_split_gets_a_snapshot_of_each_group() {
    let mut cluster = Cluster::start(3, short_logs()).await;
    let [late, _] = cluster.followers().await;
    assert_eq!(cluster.read(late).await, ["a"; 4]);
    cluster.nodes[&late].host.shutdown().await;
    cluster.lose_power(late).await;
    cluster.split().await;
    cluster.open_new().await;
    cluster.write(OLD, 11, "b").await;
    cluster.write(NEW, 13, "c").await;
    cluster.purge().await;

    assert_eq!(cluster.stored(late), ["a"; 4]);
    cluster.start_node(late, OLD..END).await;
    assert_eq!(cluster.read(late).await, ["a", "ab", "", ""]);
    assert_eq!(cluster.nodes[&late].host.stored_replica(NEW).unwrap(), None);
    cluster.open(late, NEW..END).await.unwrap();
    assert_eq!(cluster.read(late).await, ["a", "ab", "a", "ac"]);
}

/// The leader and one follower have committed the split. When the leader is lost, that follower has the only copy of the new group.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replica_whose_log_has_the_split_applies_it_before_a_later_snapshot() {
    // The leader must stay while its disk hangs.
    let options = Options { election_min: Duration::from_millis(1_000), election_max: Duration::from_millis(1_200), ..short_logs() };
    let mut cluster = Cluster::start(3, options).await;
    let [logs, misses] = cluster.followers().await;
    cluster.lose_power(misses).await;
    cluster.purge().await;

    // The follower confirms the split, and is gone before the leader has committed it.
    let (leader, term) = cluster.leader(OLD).await;
    let leading = cluster.group(leader, OLD);
    let before = Some(cluster.write(OLD, 13, "b").await);
    cluster.disks[&leader].hang(true);
    let (split, ()) = tokio::join!(leading.split(term, NEW), async {
        until(|| leading.status().replicas.iter().any(|replica| replica.node == logs && replica.matched > before)).await;
        cluster.lose_power(logs).await;
        cluster.disks[&leader].hang(false);
    });
    split.unwrap();
    drop(leading);
    assert_eq!(stored_shards(&*cluster.disks[&logs].view(), OLD).unwrap(), OLD..END);

    cluster.start_node(misses, OLD..END).await;
    // The log of the follower does not have this repetition.
    cluster.split().await;
    cluster.purge().await;
    assert_eq!(cluster.read(misses).await, ["a", "a", "", ""]);
    cluster.start_node(logs, OLD..END).await;
    assert_eq!(cluster.read(logs).await, ["a", "a", "a", "ab"]);

    cluster.lose_power(leader).await;
    cluster.open_new().await;
    cluster.write(NEW, 12, "c").await;
    assert_eq!(cluster.read(misses).await, ["a", "a", "ac", "ab"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_with_fewer_shards_replays_an_older_log_beside_the_new_group() {
    let mut cluster = Cluster::start(1, Options::default()).await;
    cluster.split().await;
    cluster.open_new().await;
    cluster.write(OLD, 11, "b").await;
    cluster.write(NEW, 13, "c").await;

    cluster.start_node(2, NEW..END).await;
    cluster.group(1, NEW).add_learner(2, 2).await.unwrap();
    assert_eq!(cluster.read(2).await, ["", "", "a", "ac"]);
    let applied = || quorus_raft::applied_state(&*cluster.disks[&2].view(), NEW).unwrap();
    let before = applied();

    let learner = cluster.open(2, OLD..NEW).await.unwrap();
    cluster.group(1, OLD).add_learner(2, 2).await.unwrap();
    assert_eq!(cluster.read(2).await, ["a", "ab", "a", "ac"]);
    assert_ne!(learner.history(0, 1).unwrap(), History::Purged, "it got no snapshot");
    assert_eq!(applied(), before, "the split has not stored the new group again");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_read_barrier_follows_its_shard() {
    let cluster = Cluster::start(3, Options::default()).await;
    let [reader, _] = cluster.followers().await;
    let handle = cluster.nodes[&reader].host.group_of(13).unwrap();
    while handle.read_barrier().await.is_err() {}
    cluster.split().await;
    for node in (1..=3).filter(|node| *node != reader) {
        until(|| cluster.group(node, OLD).shards().end == NEW).await;
        cluster.open(node, NEW..END).await.unwrap();
    }
    cluster.write(NEW, 13, "b").await;

    until(|| handle.shards().end == NEW).await;
    let refused = handle.read_within(Duration::from_secs(3_600)).await;
    assert!(matches!(refused, Err(ReadError::Stopped | ReadError::Unavailable { .. })), "the old group can't vouch for it: {refused:?}");
    cluster.open(reader, NEW..END).await.unwrap();
    while handle.read_barrier().await.is_err() {}
    assert_eq!(cluster.stored(reader)[3], "ab");
    assert_eq!(handle.successor().map(|group| group.id()), Some(NEW));
}
