//! Asks nodes for the digests and the numbers of their replicas.
//!
//! The first message of an export has both. A node computes the digest when it is asked, from the state of the
//! replica at one index. All released programs answer in the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::bail;
use quorus_chaos_base::view::View;
use quorus_proto::v1::{ListRunsRequest, ReplicaHead, export_replica_response::Part, run_service_client::RunServiceClient};
use quorus_sdk::export_replica;
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::probes::Answer;
use crate::{disk::flip, stage::card::NodeCard};

/// Time limit for a node to compute a digest.
const PATIENCE: Duration = Duration::from_secs(10);
/// Pause before the nodes are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// The digests that replicas had.
#[derive(Debug, Default)]
struct Digests {
    /// By shard and index, then by node: the term of the last entry, and the digest.
    seen: BTreeMap<(u32, u64), BTreeMap<u64, (u64, String)>>,
}

impl Digests {
    fn note(&mut self, head: ReplicaHead) {
        self.seen.entry((head.shard, head.index)).or_default().insert(head.node_id, (head.term, head.digest));
    }

    /// Describes each case in which two replicas had applied the same entries and were not the same.
    fn differences(&self) -> Vec<String> {
        let different = self.seen.iter().filter(|(_, states)| states.values().collect::<BTreeSet<_>>().len() > 1);
        different.map(|((shard, index), states)| format!("shard {shard} at index {index}: {states:?}")).collect()
    }

    /// The shards with a replica that was not compared with another one yet. `replicas` has the nodes of each shard.
    fn left(&self, replicas: &BTreeMap<u32, BTreeSet<u64>>) -> BTreeSet<u32> {
        let several = replicas.iter().filter(|(_, nodes)| nodes.len() > 1);
        several.filter(|(shard, nodes)| nodes.iter().any(|node| !self.has_compared(**shard, *node))).map(|(shard, _)| *shard).collect()
    }

    fn has_compared(&self, shard: u32, node: u64) -> bool {
        self.seen.range((shard, 0)..=(shard, u64::MAX)).any(|(_, states)| states.len() > 1 && states.contains_key(&node))
    }
}

/// Whether replicas that have applied the same entries are the same, also while runs go on. Asks until each replica was
/// compared with another one of its shard. Fails if that takes too long.
pub(super) async fn same_state(nodes: &[(u64, String)], within: Duration) -> anyhow::Result<Answer> {
    let (deadline, mut digests) = (Instant::now() + within, Digests::default());
    loop {
        let replicas = View::take(nodes.iter().cloned()).await.replicas();
        for shard in digests.left(&replicas) {
            let mut asked = JoinSet::new();
            for (_, address) in nodes.iter().filter(|(node, _)| replicas[&shard].contains(node)) {
                let address = address.clone();
                asked.spawn(async move {
                    let _silent = timeout(PATIENCE, catch_up(&address)).await;
                    head(address, shard).await
                });
            }
            asked.join_all().await.into_iter().flatten().for_each(|head| digests.note(head));
        }
        let (different, left) = (digests.differences(), digests.left(&replicas));
        if !different.is_empty() || (left.is_empty() && !replicas.is_empty()) {
            return Ok(Answer { yes: different.is_empty(), value: json!({ "shards": replicas.len(), "different": different }) });
        }
        if Instant::now() >= deadline {
            let within = within.as_secs();
            bail!(
                "not all replicas of the shards {left:?} could be compared within {within} s: they had no index in common, or are silent"
            );
        }
        sleep(ASK_AGAIN).await;
    }
}

/// Whether the nodes have new replicas in place of all those that a damaged file had made unreadable.
pub(super) async fn are_repaired(nodes: &[NodeCard]) -> anyhow::Result<Answer> {
    let (mut replaced, mut unreadable) = (Vec::new(), Vec::new());
    for node in nodes {
        for lost in flip::damages(&node.data)?.into_iter().filter_map(|damage| damage.replica) {
            let now = head(node.grpc.clone(), lost.shard).await;
            let is_new = now.is_some_and(|now| now.replica_id != lost.replica);
            let replica = json!({ "node": node.id, "shard": lost.shard, "replica": lost.replica });
            if is_new { replaced.push(replica) } else { unreadable.push(replica) }
        }
    }
    let yes = unreadable.is_empty() && !replaced.is_empty();
    Ok(Answer { yes, value: json!({ "replaced": replaced, "unreadable": unreadable }) })
}

/// Lets a node apply what is committed. Under a load, followers defer that, and then hardly ever have the index of another replica.
async fn catch_up(address: &str) -> anyhow::Result<()> {
    let fresh = ListRunsRequest { max_staleness: Some(Duration::ZERO.try_into()?), page_size: 1, ..Default::default() };
    RunServiceClient::connect(format!("http://{address}")).await?.list_runs(fresh).await?;
    Ok(())
}

/// The first message of an export. None if the node has no replica of the shard that it can read.
async fn head(address: String, shard: u32) -> Option<ReplicaHead> {
    let ask = async {
        let mut export = export_replica(&format!("http://{address}"), shard).await.ok()?;
        match export.message().await.ok()??.part? {
            Part::Head(head) => Some(head),
            Part::Run(_) | Part::Events(_) => None,
        }
    };
    timeout(PATIENCE, ask).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(node_id: u64, index: u64, digest: &str) -> ReplicaHead {
        ReplicaHead { node_id, shard: 1, term: 2, index, digest: digest.to_owned(), ..ReplicaHead::default() }
    }

    #[test]
    fn replicas_are_compared_at_the_same_index_also_if_they_had_it_at_different_times() {
        let replicas = BTreeMap::from([(1, BTreeSet::from([1, 2, 3])), (2, BTreeSet::from([1]))]);
        let mut digests = Digests::default();
        for head in [head(1, 7, "a"), head(2, 8, "b"), head(3, 9, "c")] {
            digests.note(head);
        }
        assert_eq!(digests.left(&replicas), [1].into(), "shard 2 has nothing to compare");
        digests.note(head(2, 7, "a"));
        assert_eq!(digests.left(&replicas), [1].into(), "node 3 had another index");
        digests.note(head(1, 9, "c"));
        assert_eq!((digests.left(&replicas).len(), digests.differences().len()), (0, 0));
        digests.note(head(3, 7, "d"));
        let different = digests.differences();
        assert!(different.len() == 1 && different[0].starts_with("shard 1 at index 7"), "{different:?}");
    }

    #[tokio::test]
    async fn without_an_answer_nothing_is_known() {
        assert!(same_state(&[], Duration::ZERO).await.unwrap_err().to_string().contains("could be compared"));
    }
}
