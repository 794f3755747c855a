//! Reads what the data folder of a stopped node has of each Raft group.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::{ControlFlow, Range},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use quorus_engine::RunUid;
use quorus_node_base::folder::identity::Identity;
use quorus_node_state::{
    codec,
    formats::Format,
    store::info,
    system::{ClusterInfo, SYSTEM_GROUP, SystemCommand, SystemReplica, SystemStore},
};
use quorus_proto::log::{Record, RunBatch};
use quorus_raft::{
    GroupId, Index, NodeId, ReplicaId, ShardId, StateMachine as _, Term,
    disk::{Batch, Disk},
    recover::{StoredReplica, stored, visit_records},
};
use serde::{Deserialize, Serialize};

/// Runs that changed so shortly before the last entry of a shard are listed, because later changes of
/// them may be lost.
pub const IN_DOUBT: Duration = Duration::from_secs(10);
/// Maximum number of runs that are listed for a group, divided by the number of its shards.
const RUNS_MAX: usize = 100;

/// The content of a data folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The cluster that the folder belongs to.
    pub cluster_id: String,
    /// The node that the folder belongs to.
    pub node: NodeId,
    /// The incarnation of the folder.
    pub incarnation: String,
    /// The newest format of stored data that the program reads which inspected the folder.
    pub reads_format: u32,
    /// The addresses of all nodes, as group 0 has recorded them.
    pub nodes: BTreeMap<NodeId, String>,
    /// The replicas of each group with shards, as group 0 has recorded them.
    pub placements: BTreeMap<GroupId, BTreeSet<ReplicaId>>,
    /// The groups whose split has not ended, as group 0 has recorded them.
    #[serde(default)]
    pub new_groups: BTreeSet<GroupId>,
    /// The number of shards.
    #[serde(default)]
    pub shard_count: u32,
    /// The replicas in the folder.
    pub groups: BTreeMap<GroupId, Replica>,
}

/// A replica in a data folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The end of the replica's log.
    pub end: End,
    /// Index of the last applied log entry.
    pub applied: Option<Index>,
    /// The voters according to the replica's log; two sets during a change.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The node of each replica of the group, according to this replica's log.
    pub nodes: BTreeMap<ReplicaId, NodeId>,
    /// True if the replica has applied another log entry than its leader had.
    pub differs: bool,
    /// The number of shards that the state has.
    #[serde(default)]
    pub shard_count: u32,
    /// The new groups of the splits that are in the log, and not applied yet.
    #[serde(default)]
    pub splits: BTreeSet<GroupId>,
    /// Unix time of the last record in milliseconds, if the log has any.
    pub last_time_ms: Option<i64>,
    /// How many runs changed within [`IN_DOUBT`] before the last record.
    pub latest_runs_count: usize,
    /// The latest of these runs, at most a hundred times the number of shards. The run that changed last comes first.
    pub latest_runs: Vec<LatestRun>,
}

/// Where the log of a replica ends. If it is the same as before, the node has not run meanwhile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// Id of the replica.
    pub replica: ReplicaId,
    /// The term in which the replica last voted or followed.
    pub term: Term,
    /// Term and index of the last entry; `None` if the replica has no data yet.
    pub last: Option<(Term, Index)>,
}

/// A run that changed shortly before the end of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestRun {
    /// The shard of the run.
    #[serde(default)]
    pub shard: ShardId,
    /// Namespace of the run.
    pub namespace: String,
    /// Run id of the run.
    pub run_id: String,
    /// Unix time of the run's last event in the log, in milliseconds.
    pub time_ms: i64,
}

impl Replica {
    /// The shards that the state has. `group` is the group of the replica.
    pub fn shards(&self, group: GroupId) -> Range<ShardId> {
        group..group.saturating_add(self.shard_count.max(1))
    }
}

impl From<&StoredReplica> for End {
    fn from(stored: &StoredReplica) -> Self {
        Self { replica: stored.replica, term: stored.term, last: stored.last }
    }
}

/// Reads the content of a data folder.
///
/// # Errors
/// If the folder is new or damaged.
pub fn inspect(disk: &Arc<dyn Disk>) -> anyhow::Result<Inspection> {
    let identity = Identity::stored(&**disk)?.context("the data folder is new, so it has nothing to recover")?;
    let cluster_id = identity.cluster_id.context("the data folder belongs to no cluster yet")?;
    let cluster = recorded_cluster(disk)?
        .context("the data folder does not know the nodes of its cluster yet: leave it out, and let its machine join again")?;
    let mut groups = BTreeMap::new();
    // The folder may have the new group of a split that its replica of group 0 does not know.
    for group in SYSTEM_GROUP..=cluster.shard_count {
        if let Some(replica) = stored(&**disk, group)? {
            groups.insert(group, describe(&**disk, group, replica)?);
        }
    }
    Ok(Inspection {
        cluster_id,
        node: identity.node_id,
        incarnation: identity.incarnation,
        reads_format: Format::NEWEST.number(),
        nodes: cluster.nodes.iter().map(|(node, info)| (*node, info.address.clone())).collect(),
        placements: cluster.groups().map(|(shard, placement)| (shard, placement.replicas.keys().copied().collect())).collect(),
        new_groups: cluster.new_groups.clone(),
        shard_count: cluster.shard_count,
        groups,
    })
}

/// The cluster as group 0 describes it once it has applied its whole log. The disk does not change.
fn recorded_cluster(disk: &Arc<dyn Disk>) -> anyhow::Result<Option<Arc<ClusterInfo>>> {
    let applied = stored(&**disk, SYSTEM_GROUP)?.and_then(|replica| replica.applied);
    let mut entries = Vec::new();
    visit_records(&**disk, SYSTEM_GROUP, &mut |entry| {
        if applied.is_some_and(|applied| entry.index <= applied) {
            return ControlFlow::Break(());
        }
        entries.push(entry);
        ControlFlow::Continue(())
    })?;
    entries.reverse();
    let store = SystemStore::open(disk.clone())?;
    if let Some(last) = entries.last().map(|entry| entry.index) {
        let mut replica = SystemReplica::new(store.clone());
        replica.apply(&entries, &mut Batch::new())?;
        replica.applied(last);
    }
    Ok(store.cluster())
}

fn describe(disk: &dyn Disk, group: GroupId, replica: StoredReplica) -> anyhow::Result<Replica> {
    let (last_time_ms, mut latest_runs) =
        if group == SYSTEM_GROUP { (last_command(disk)?, Vec::new()) } else { latest(disk, group, replica.applied)? };
    latest_runs.sort_by_key(|run| Reverse(run.time_ms));
    let latest_runs_count = latest_runs.len();
    latest_runs.truncate(RUNS_MAX * replica.shards.len());
    let end = End::from(&replica);
    let StoredReplica { applied, voters, nodes, differs, shards, splits, .. } = replica;
    let shard_count = shards.end - group;
    Ok(Replica { end, applied, voters, nodes, differs, shard_count, splits, last_time_ms, latest_runs_count, latest_runs })
}

/// The time of the last command in the log of group 0.
fn last_command(disk: &dyn Disk) -> anyhow::Result<Option<i64>> {
    let mut last = None;
    visit_records(disk, SYSTEM_GROUP, &mut |entry| {
        last = Some(SystemCommand::decode(entry.record));
        ControlFlow::Break(())
    })?;
    Ok(last.transpose()?.map(|(time, _)| time.0))
}

/// The time of the last record in the log of a group with shards, and the runs that changed shortly before. Removed runs are left
/// out. `applied` is the last entry that the state includes.
fn latest(disk: &dyn Disk, group: GroupId, applied: Option<Index>) -> anyhow::Result<(Option<i64>, Vec<LatestRun>)> {
    let (mut changes, mut damaged) = (LatestChanges { group, ..LatestChanges::default() }, None);
    visit_records(disk, group, &mut |entry| match codec::decode_record(entry.record) {
        Ok(record) => changes.add(record, applied.is_some_and(|applied| entry.index <= applied)),
        Err(error) => {
            damaged = Some(error);
            ControlFlow::Break(())
        }
    })?;
    if let Some(error) = damaged {
        return Err(error).with_context(|| format!("reading the log of group {group}"));
    }
    let LatestChanges { last, runs, .. } = changes;
    // Runs with the same id are combined, because people know a run by its id.
    let mut latest: BTreeMap<(ShardId, String, String), i64> = BTreeMap::new();
    for (uid, LatestRun { shard, mut namespace, mut run_id, time_ms }) in runs {
        if run_id.is_empty() {
            let Some(info) = info::get(disk, shard, uid)? else { continue };
            (namespace, run_id) = (info.namespace, info.run_id);
        }
        let time = latest.entry((shard, namespace, run_id)).or_insert(time_ms);
        *time = time_ms.max(*time);
    }
    Ok((last, latest.into_iter().map(|((shard, namespace, run_id), time_ms)| LatestRun { shard, namespace, run_id, time_ms }).collect()))
}

/// The time of the last event of a decision.
fn time_of(batch: &RunBatch) -> Option<i64> {
    codec::decode_event_of(batch.events.last()?.clone(), &batch.values).ok().map(|event| event.time.0)
}

/// The runs that changed shortly before the end of a log, whose records are added one by one, the last one first.
#[derive(Default)]
struct LatestChanges {
    group: GroupId,
    /// The time of the last record, if any has one.
    last: Option<i64>,
    runs: BTreeMap<RunUid, LatestRun>,
    /// True if the records are now so old that they only tell how these runs are named.
    is_earlier: bool,
}

impl LatestChanges {
    /// Adds a record. `is_applied` says whether the state includes it. Breaks if no further record is needed.
    fn add(&mut self, record: Record, is_applied: bool) -> ControlFlow<()> {
        let epoch = record.open_epoch.map(|epoch| epoch.time_ms);
        // Records that only remove runs have no time.
        let Some(time) = record.batches.iter().filter_map(time_of).chain(epoch).max() else { return ControlFlow::Continue(()) };
        let in_doubt_ms = i64::try_from(IN_DOUBT.as_millis()).unwrap_or(i64::MAX);
        self.is_earlier |= time < self.last.get_or_insert(time).saturating_sub(in_doubt_ms);
        if self.is_earlier && is_applied {
            // The state has the names of all runs that began until here.
            return ControlFlow::Break(());
        }
        for batch in record.batches {
            let Some((uid, time_ms)) = RunUid::from_bytes(&batch.run_uid).zip(time_of(&batch)) else { continue };
            if !self.is_earlier {
                let shard = self.group.saturating_add(record.shard_offset).saturating_add(batch.shard_offset);
                self.runs.entry(uid).or_insert_with(|| LatestRun { shard, time_ms, ..LatestRun::default() });
            }
            // Some decisions have only the uid of the run, so the name may come from another decision.
            if let Some(run) = self.runs.get_mut(&uid).filter(|run| run.run_id.is_empty()) {
                (run.namespace, run.run_id) = (batch.namespace, batch.run_id);
            }
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorus_engine::{Event, EventKind, Timestamp};

    use super::*;

    /// A record with one decision about a run. Only the first decision about a run has its name.
    fn record(second: i64, uid: u128, name: &str) -> Record {
        let event = Event { time: Timestamp(second * 1000), kind: EventKind::RunStarted(Box::default()) };
        let batch = RunBatch {
            namespace: if name.is_empty() { String::new() } else { "ns".to_owned() },
            run_id: name.to_owned(),
            run_uid: Bytes::copy_from_slice(&RunUid(uid).to_bytes()),
            events: vec![codec::encode_event(&event)],
            ..RunBatch::default()
        };
        Record { batches: vec![batch], ..Record::default() }
    }

    /// Adds records until no further one is needed. The state includes the first `applied` ones. Returns the last change
    /// of each run with its name, and how many records were read.
    fn latest_of(log: &[Record], applied: usize) -> (Vec<(String, i64)>, usize) {
        let (mut changes, mut read) = (LatestChanges::default(), 0);
        for (index, record) in log.iter().enumerate().rev() {
            read += 1;
            if changes.add(record.clone(), index < applied).is_break() {
                break;
            }
        }
        (changes.runs.into_values().map(|run| (run.run_id, run.time_ms / 1000)).collect(), read)
    }

    #[test]
    fn runs_that_the_state_does_not_have_yet_are_named_by_the_log() {
        let log = [record(10, 1, "a"), record(20, 2, "b"), record(30, 3, "c"), record(95, 1, ""), record(100, 2, "")];
        let named = |a: &str, b: &str| vec![(a.to_owned(), 95), (b.to_owned(), 100)];
        assert_eq!(latest_of(&log, 0), (named("a", "b"), 5));
        assert_eq!(latest_of(&log, 1), (named("", "b"), 5), "the state names the first run");
        assert_eq!(latest_of(&log, 5), (named("", ""), 3), "the state names both");
    }
}
