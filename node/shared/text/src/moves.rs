//! Texts about replicas that move to another node.

use std::{ops::Range, time::Duration};

use quorus_proto::v1::{MoveReason, ReplicaMove};

use super::span;

/// The shards of a replica that moves.
pub fn moved_shards(moved: &ReplicaMove) -> Range<u32> {
    moved.shard..moved.shard.saturating_add(moved.shard_count)
}

/// Why a replica moves.
pub fn move_reason(reason: MoveReason) -> &'static str {
    match reason {
        MoveReason::Removed => "node leaves",
        MoveReason::Silent => "node is silent",
        MoveReason::Damaged => "replica can't be read",
        MoveReason::Missing => "replica is missing",
        MoveReason::Balance => "balance",
        MoveReason::Spread => "spread over regions",
        MoveReason::Majority => "majority in the first region",
        MoveReason::Unspecified => "-",
    }
}

/// What a move does now, or what it waits for.
pub fn move_progress(moved: &ReplicaMove) -> String {
    match moved.begins_in.and_then(|within| Duration::try_from(within).ok()) {
        _ if !moved.waits_for.is_empty() => format!("waits for {}", moved.waits_for),
        _ if moved.begun => "copying".to_owned(),
        Some(within) => format!("begins in {}", span(within)),
        None => "begins soon".to_owned(),
    }
}
