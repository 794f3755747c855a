//! `quorus cluster compare`: checks that the replicas of each shard have the same state.

use std::collections::{BTreeMap, BTreeSet};

use quorus_sdk::{exit_code, v1::ReplicaDigest};
use serde_json::json;

use crate::{
    base::{Failure, Globals, client},
    output::{render, term, text::plural},
};

/// Compares these shards, or all. Fails if replicas differ, or if one could not be compared.
pub(super) async fn run(mut shards: Vec<u32>, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect_for_long_calls(globals)?;
    if shards.is_empty() {
        shards = client.cluster_status().await?.shards.iter().map(|shard| shard.shard).collect();
    }
    term::remark(globals, &format!("comparing {}; each replica reads all of its data", plural(shards.len(), "shard")));
    let (mut results, mut findings) = (Vec::new(), BTreeMap::<Finding, Vec<String>>::new());
    for shard in &shards {
        let compared = client.compare_replicas(*shard).await?;
        let found = findings_of(&compared.replicas);
        results.push(json!({"shard": shard, "agree": found.is_empty(), "compared": render::value(&compared)}));
        found.into_iter().for_each(|finding| findings.entry(finding).or_default().push(shard.to_string()));
    }
    let line = |(finding, shards): (&Finding, &Vec<String>)| {
        let (Finding::Differ(text) | Finding::Unknown(text)) = finding;
        format!("{text}: {} {}\n", if shards.len() == 1 { "shard" } else { "shards" }, shards.join(", "))
    };
    let text = || match findings.is_empty() {
        true => format!("the replicas of {} agree\n", plural(shards.len(), "shard")),
        false => findings.iter().map(line).collect(),
    };
    term::print_as(globals, || json!({"shards": results}), text)?;
    match findings.keys().next() {
        None => Ok(()),
        Some(Finding::Differ(_)) => Err(Failure::error("replicas differ")
            .hint("keep a copy of the data folders, replace the node that differs with `quorus nodes replace`, and report the bug")),
        Some(Finding::Unknown(_)) => Err(Failure::new(exit_code::UNAVAILABLE, "not all replicas were compared; those that were agree")),
    }
}

/// What is wrong with the replicas of a shard, the worst first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Differ(String),
    Unknown(String),
}

fn findings_of(replicas: &[ReplicaDigest]) -> Vec<Finding> {
    let (known, unknown): (Vec<_>, Vec<_>) = replicas.iter().partition(|replica| replica.error.is_empty());
    let unknown = unknown.iter().map(|replica| Finding::Unknown(format!("node {} was not compared ({})", replica.node_id, replica.error)));
    let mut sides = BTreeMap::<&str, Vec<String>>::new();
    known.iter().for_each(|replica| sides.entry(&replica.digest).or_default().push(format!("node {}", replica.node_id)));
    let mut sides: Vec<_> = sides.into_values().collect();
    sides.sort_by_key(|nodes| (nodes.len(), nodes.clone()));
    let text = sides.iter().map(|nodes| nodes.join(" and ")).collect::<Vec<_>>().join(" differs from ");
    let difference = match known.iter().map(|replica| &replica.version).collect::<BTreeSet<_>>().len() {
        0 | 1 => Finding::Differ(text),
        _ => Finding::Unknown(format!("{text}, but they run different versions")),
    };
    (sides.len() > 1).then_some(difference).into_iter().chain(unknown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replica_that_differs_is_named() {
        let of = |replicas: [(&str, &str); 3]| {
            let replica = |(node_id, (digest, version)): (u64, (&str, &str))| {
                let error = if digest.is_empty() { "silent" } else { "" };
                ReplicaDigest { node_id, digest: digest.into(), error: error.into(), version: version.into() }
            };
            findings_of(&(1..).zip(replicas).map(replica).collect::<Vec<_>>())
        };
        assert_eq!(of([("a", "1"); 3]), []);
        assert_eq!(of([("a", "1"), ("b", "1"), ("a", "1")]), [Finding::Differ("node 2 differs from node 1 and node 3".into())]);
        assert_eq!(of([("a", "1"), ("", ""), ("a", "1")]), [Finding::Unknown("node 2 was not compared (silent)".into())]);
        assert!(matches!(of([("a", "1"), ("b", "2"), ("a", "1")])[..], [Finding::Unknown(_)]));
    }
}
