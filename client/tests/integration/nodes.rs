//! Tests of `quorus nodes` and `quorus cluster rebalance`: what they say while the cluster changes.

use std::{
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
};

use quorus_client::v1::{self, GetClusterStatusResponse, MoveReason, NodeChange, NodeState, NodeStatus, ReplicaMove};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::fake::{FakeNode, Script, dead_endpoint};

/// Runs a command, and returns its exit code, stdout and stderr.
fn quorus(node: &FakeNode, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorus"));
    for name in ["QUORUS_NAMESPACE", "NO_COLOR", "CLICOLOR_FORCE", "TRACEPARENT"] {
        command.env_remove(name);
    }
    let output = command.args(arguments).env("QUORUS_ENDPOINTS", &node.endpoint).stdin(Stdio::null()).output().unwrap();
    (output.status.code().unwrap_or(-1), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

fn node(node_id: u64, state: NodeState, replicas: u32) -> NodeStatus {
    NodeStatus { node_id, address: dead_endpoint(), reachable: true, state: state.into(), replicas, ..NodeStatus::default() }
}

fn status(nodes: Vec<NodeStatus>) -> GetClusterStatusResponse {
    GetClusterStatusResponse { cluster_id: "c1".to_owned(), answered_by: 1, nodes, ..GetClusterStatusResponse::default() }
}

/// A fake cluster with these statuses, one after the other. The last one stays.
fn cluster(statuses: Vec<GetClusterStatusResponse>) -> Script {
    let asked = AtomicUsize::new(0);
    Script::default()
        .on_cluster_status(move |_, _| Ok(statuses[asked.fetch_add(1, Ordering::Relaxed).min(statuses.len() - 1)].clone()))
        .on_change_node(|request, _| {
            assert!(!request.principal.unwrap_or_default().subject.is_empty(), "who does it is told");
            Ok(v1::ChangeNodeResponse { changed: true, ..Default::default() })
        })
}

#[test]
fn a_removal_is_followed_until_the_node_has_left() {
    let (stays, leaves) = (node(1, NodeState::Active, 6), |replicas| node(2, NodeState::Removing, replicas));
    let statuses = vec![
        status(vec![stays.clone(), node(2, NodeState::Active, 10)]),
        status(vec![stays.clone(), leaves(6)]),
        status(vec![stays.clone(), leaves(6)]),
        status(vec![stays]),
    ];
    let cluster = FakeNode::start(cluster(statuses));
    let (code, stdout, stderr) = quorus(&cluster, &["nodes", "remove", "2", "--reason", "too old"]);
    assert_eq!((code, stdout.as_str()), (0, ""), "{stderr}");
    assert_eq!(stderr, "moving 10 replicas of node 2: 4 done\nnode 2 has left the cluster\n");
}

#[test]
fn the_process_that_leaves_may_be_the_only_one_that_was_named() {
    let other = FakeNode::start(cluster(vec![status(vec![node(1, NodeState::Active, 6)])]));
    let stays = NodeStatus { address: other.endpoint.clone(), ..node(1, NodeState::Active, 6) };
    let asked = AtomicUsize::new(0);
    let leaving = cluster(Vec::new()).on_cluster_status(move |_, _| match asked.fetch_add(1, Ordering::Relaxed) {
        0 | 1 => Ok(status(vec![stays.clone(), node(2, NodeState::Removing, 3)])),
        _ => Err(Status::unavailable("the process ends")),
    });
    let (code, _, stderr) = quorus(&FakeNode::start(leaving), &["nodes", "remove", "2"]);
    assert!(code == 0 && stderr.ends_with("node 2 has left the cluster\n"), "{stderr}");
}

#[test]
fn a_drain_says_what_has_moved() {
    let drained = |shards_led, workers, state| status(vec![NodeStatus { shards_led, workers, ..node(2, state, 10) }]);
    let statuses = || vec![drained(6, 9, NodeState::Active), drained(1, 2, NodeState::Drained), drained(0, 0, NodeState::Drained)];
    let (code, _, stderr) = quorus(&FakeNode::start(cluster(statuses())), &["nodes", "drain", "2"]);
    assert_eq!(code, 0, "{stderr}");
    let lines = ["draining node 2: 1 leadership and 2 workers left", "6 leaderships and 9 workers moved. Node 2 may be stopped."];
    assert_eq!(stderr.lines().collect::<Vec<_>>(), lines);
    let (code, stdout, stderr) = quorus(&FakeNode::start(cluster(statuses())), &["nodes", "drain", "2", "-o", "json"]);
    assert_eq!((code, stdout.as_str(), stderr.as_str()), (0, "{\n  \"changed\": true\n}\n", ""));
}

#[test]
#[ignore = "slow"]
fn a_drain_and_a_rebalance_wait_for_splits() {
    let still = status(vec![node(2, NodeState::Drained, 64)]);
    let shard = v1::ShardStatus { shard: 33, splitting: true, replica_nodes: vec![1, 2, 3], ..v1::ShardStatus::default() };
    let splits = GetClusterStatusResponse { shards: vec![shard], splits_pending: 1, ..still.clone() };
    let (_, _, stderr) = quorus(&FakeNode::start(cluster(vec![splits.clone(), splits.clone(), still.clone()])), &["nodes", "drain", "2"]);
    assert!(stderr.starts_with("draining node 2: one of its groups is being split\n") && stderr.ends_with("may be stopped.\n"), "{stderr}");

    let moves = vec![ReplicaMove { shard: 33, shard_count: 32, ..ReplicaMove::default() }];
    let statuses = vec![splits.clone(), splits, GetClusterStatusResponse { moves, ..still.clone() }, still];
    let (_, _, stderr) = quorus(&FakeNode::start(cluster(statuses)), &["cluster", "rebalance"]);
    let lines = ["splitting groups: 1 split to go", "moving 32 replicas: 0 done", "32 replicas moved, nothing is left to move"];
    assert_eq!(stderr.lines().collect::<Vec<_>>(), lines);
}

#[test]
fn a_change_is_not_waited_for_if_nobody_wants_that() {
    let script = Script::default().on_change_node(|request, _| {
        let changed = request.dry_run || request.change() == NodeChange::Remove;
        Ok(v1::ChangeNodeResponse { changed, ..Default::default() })
    });
    let cluster = FakeNode::start(script);
    for (line, said) in [
        ("nodes remove 2 --no-wait", "node 2 is being removed\n"),
        ("nodes replace 2 --dry-run", "node 2 can be removed\n"),
        ("nodes keep 2", "node 2 was not being removed\n"),
        ("nodes undrain 2", "node 2 was not drained\n"),
    ] {
        let (code, _, stderr) = quorus(&cluster, &line.split(' ').collect::<Vec<_>>());
        assert_eq!((code, stderr.as_str()), (0, said));
    }
}

#[test]
fn a_removal_that_somebody_took_back_is_an_error() {
    let cluster = FakeNode::start(cluster(vec![status(vec![node(2, NodeState::Active, 10)])]));
    let (code, _, stderr) = quorus(&cluster, &["nodes", "remove", "2"]);
    assert_eq!(code, 1, "{stderr}");
    assert!(stderr.starts_with("error: the removal of node 2 ended early: "), "{stderr}");
}

#[test]
fn a_refusal_says_what_to_do() {
    let cluster = FakeNode::start(Script::default().on_change_node(|_, _| {
        let details = ErrorDetails::with_error_info("NEEDS_NODES", "quorus.dev", std::collections::HashMap::new());
        Err(Status::with_error_details(Code::FailedPrecondition, "join another node first (`quorusd serve --join ...`)", details))
    }));
    let (code, _, stderr) = quorus(&cluster, &["nodes", "remove", "2", "--no-wait"]);
    assert_eq!(code, 1, "{stderr}");
    assert!(stderr.ends_with("--join ...`) (NEEDS_NODES)\n"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn replicas_are_followed_until_none_moves() {
    let moved = |shard, reason: MoveReason| ReplicaMove {
        shard,
        shard_count: 1,
        from_node: 1,
        to_node: 2,
        reason: reason.into(),
        ..ReplicaMove::default()
    };
    let moving = |shards: &[u32]| GetClusterStatusResponse {
        moves: shards.iter().map(|shard| moved(*shard, MoveReason::Balance)).chain([moved(9, MoveReason::Silent)]).collect(),
        ..status(vec![node(1, NodeState::Active, 6)])
    };
    let still = status(vec![node(1, NodeState::Active, 6)]);
    let statuses = vec![moving(&[3, 4]), moving(&[4]), still.clone(), moving(&[]), still];
    let (code, stdout, stderr) = quorus(&FakeNode::start(cluster(statuses)), &["cluster", "rebalance"]);
    assert_eq!((code, stdout.as_str()), (0, ""), "{stderr}");
    let lines = ["moving 3 replicas: 1 done", "moving 4 replicas: 3 done", "4 replicas moved, nothing is left to move"];
    assert_eq!(stderr.lines().collect::<Vec<_>>(), lines);

    let (code, stdout, stderr) = quorus(&FakeNode::start(cluster(vec![moving(&[3])])), &["cluster", "rebalance", "--dry-run"]);
    assert_eq!((code, stderr.as_str()), (0, ""));
    assert_eq!(stdout, "SHARD  FROM  TO  WHY      NEXT\n3      1     2   balance  begins soon\n");
}
