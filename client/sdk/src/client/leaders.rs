//! Remembers which nodes lead the shards. Answers about a run name the leader of its shard, and the other shards of its
//! group. The next requests about runs of these shards go directly to this node, which need not forward them. If another
//! node leads by then, it forwards the request as usual, and its answer names the new leader.
//!
//! Invariant: only a node that the client may use anyway is remembered, and it is used only while it answers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_proto::{
    LEADER_METADATA, LEADER_SHARDS_METADATA,
    v1::{self, Consistency},
};
use quorus_rules::RunHash;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::{endpoint::Node, health::health, nodes::View};

/// How often a leader is checked that has not answered this client.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The nodes that led the shards when answers last named them.
#[derive(Debug, Default)]
pub(super) struct Leaders(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    shard_count: u32,
    /// The groups, by their first shards.
    groups: BTreeMap<u32, Group>,
}

#[derive(Debug)]
struct Group {
    last_shard: u32,
    leader: Arc<Node>,
    checked_at: Option<Instant>,
}

impl Leaders {
    /// Index of the node that led the shard of a run, if the node answers.
    pub(super) fn of(&self, run: RunHash, view: &View) -> Option<usize> {
        let known = self.0.lock();
        let shard = run.shard(known.shard_count);
        let (_, group) = known.groups.range(..=shard).next_back()?;
        view.index_of(&group.leader).filter(|_| shard <= group.last_shard && group.leader.answers())
    }

    /// Records the leader that an answer names. If it has not answered this client, it is checked in the background: its
    /// address may work for other nodes alone.
    pub(super) fn learn(&self, answer: &MetadataMap, view: &View) {
        let text = |name: &str| answer.get(name)?.to_str().ok();
        let Some((address, (first_shard, last_shard, shard_count))) =
            text(LEADER_METADATA).zip(text(LEADER_SHARDS_METADATA).and_then(shards))
        else {
            return;
        };
        let mut known = self.0.lock();
        known.shard_count = shard_count;
        let before = known.groups.remove(&first_shard);
        let Some(leader) = view.at(address) else { return };
        let mut checked_at = before.filter(|before| Arc::ptr_eq(&before.leader, leader)).and_then(|before| before.checked_at);
        if !leader.answers() && checked_at.is_none_or(|at| at.elapsed() >= CHECK_EVERY) {
            checked_at = Some(Instant::now());
            tokio::spawn(health(Arc::clone(leader)));
        }
        known.groups.insert(first_shard, Group { last_shard, leader: Arc::clone(leader), checked_at });
    }
}

/// Reads a text such as `1-32/64`: the first and the last shard of a group, and the number of all shards.
fn shards(text: &str) -> Option<(u32, u32, u32)> {
    let (range, count) = text.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    Some((first.parse().ok()?, last.parse().ok()?, count.parse().ok()?))
}

/// A request about one run.
pub(super) trait AboutRun {
    /// The run, if the leader of its shard answers soonest. `None` if any node may answer.
    fn led_run(&self) -> Option<RunHash>;
}

macro_rules! about_run {
    ($($request:ident)*) => { $(
        impl AboutRun for v1::$request {
            fn led_run(&self) -> Option<RunHash> {
                Some(RunHash::of(&self.namespace, &self.run_id))
            }
        }
    )* };
}

about_run! {
    ListItemsRequest CancelRunRequest TerminateRunRequest ExplainRunRequest MigrateRunRequest SignalRunRequest ApproveStepRequest
    PauseRunRequest ResumeRunRequest RetryRunRequest RestartRunRequest SkipStepRequest CompensateRunRequest AnnotateRunRequest
}

impl AboutRun for v1::GetRunRequest {
    fn led_run(&self) -> Option<RunHash> {
        let takes_older = self.max_staleness.is_some() || self.consistency() == Consistency::Stale;
        (!takes_older).then(|| RunHash::of(&self.namespace, &self.run_id))
    }
}

impl AboutRun for v1::WatchRunRequest {
    fn led_run(&self) -> Option<RunHash> {
        self.max_staleness.is_none().then(|| RunHash::of(&self.namespace, &self.run_id))
    }
}

impl AboutRun for v1::GetRunHistoryRequest {
    fn led_run(&self) -> Option<RunHash> {
        self.max_staleness.is_none().then(|| RunHash::of(&self.namespace, &self.run_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{credential::Credential, nodes::Nodes};

    #[test]
    fn each_group_has_its_own_leader_among_the_endpoints_that_answer() {
        let view = Nodes::new(&["n1:7401", "n2:7401"].map(str::to_owned), None, None, &Credential::None).unwrap().view();
        view.nodes.iter().for_each(|node| node.note_answer());
        let leaders = Leaders::default();
        let learn = |address: &str, shards: &str| {
            let mut answer = MetadataMap::new();
            answer.insert(LEADER_METADATA, address.parse().unwrap());
            answer.insert(LEADER_SHARDS_METADATA, shards.parse().unwrap());
            leaders.learn(&answer, &view);
        };
        // These runs are on the shards 4 and 14.
        let known = || ["default", "other"].map(|namespace| leaders.of(RunHash::of(namespace, "order-1"), &view));
        assert_eq!(known(), [None, None]);
        learn("http://n2:7401", "1-16/16");
        assert_eq!(known(), [Some(1), Some(1)]);
        learn("n2:7401", "1-8/16");
        assert_eq!(known(), [Some(1), None], "the group was split");
        learn("n1:7401", "9-16/16");
        assert_eq!(known(), [Some(1), Some(0)]);
        learn("n3:7401", "1-8/16");
        assert_eq!(known(), [None, Some(0)], "n3 is no endpoint");
        view.nodes[0].note_failure();
        assert_eq!(known(), [None, None]);
    }
}
