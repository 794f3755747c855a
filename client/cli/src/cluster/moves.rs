//! Replicas that move to other nodes: their table, and `quorus cluster rebalance`.

use std::collections::BTreeMap;

use quorus_sdk::{
    Client,
    v1::{GetClusterStatusResponse, MoveReason, NodeState, ReplicaMove},
};
use serde_json::json;

use super::wait::{self, Wait};
use crate::{
    base::{Failure, Format, Globals, client},
    output::{
        render, table, term,
        text::{move_progress, move_reason, moved_shards, plural, shard_names, shard_numbers},
    },
};

/// The wait ends after this many answers in a row without moves. One is not enough, because the cluster
/// takes a moment to plan the next move.
const EMPTY_ANSWERS: u32 = 4;

/// Waits until no group has to be split, and no replica has to move. With `dry_run`, lists the replicas that move because their
/// nodes have more than others.
pub(crate) async fn rebalance(globals: &Globals, dry_run: bool) -> Result<(), Failure> {
    let client = if dry_run { client::connect(globals)? } else { client::connect_to_wait(globals, None)? };
    let mut status = client.cluster_status().await?;
    if status.nodes.iter().all(|node| node.state() == NodeState::Unspecified) {
        let failure = Failure::error("the node that answered does not know the state of the cluster yet");
        return Err(failure.hint("see `quorus cluster status`"));
    }
    if dry_run {
        let (all, splits_pending) = (status.moves.len(), status.splits_pending);
        status.moves.retain(|moved| moved.reason() == MoveReason::Balance);
        let answer = GetClusterStatusResponse { moves: status.moves, splits_pending, ..GetClusterStatusResponse::default() };
        if answer.moves.is_empty() && globals.output == Format::Table {
            term::remark(
                globals,
                match all {
                    _ if splits_pending > 0 => "groups are split first, and then replicas move: see `quorus cluster status`",
                    0 => "nothing to move: the nodes have equal shares of the replicas",
                    _ => "nothing to balance: replicas move for other reasons, see `quorus cluster status`",
                },
            );
        }
        return term::print_as(globals, || render::value(&answer), || table(&answer.moves));
    }
    let moved = wait::until(globals, "the move of replicas", until_none_moves(&client, globals, &status)).await?;
    match globals.output {
        Format::Table if moved == 0 => term::remark(globals, "nothing to move"),
        Format::Table => term::remark(globals, &format!("{} moved, nothing is left to move", plural(moved, "replica"))),
        Format::Json | Format::Yaml => term::print_as(globals, || json!({ "moved": moved }), String::new)?,
    }
    Ok(())
}

/// Returns how many replicas have moved meanwhile. A replica counts once for each of its shards, as in the list of nodes.
async fn until_none_moves(client: &Client, globals: &Globals, status: &GetClusterStatusResponse) -> Result<usize, Failure> {
    let mut wait = Wait::new(client, globals, status);
    let replicas = |status: &GetClusterStatusResponse| status.moves.iter().flat_map(moved_shards).count();
    let (mut done, mut left, mut empty) = (0, replicas(status), 0);
    while empty < EMPTY_ANSWERS {
        let status = wait.next().await?;
        done += left.saturating_sub(replicas(&status));
        left = replicas(&status);
        if status.splits_pending > 0 {
            empty = 0;
            wait.report(format!("splitting groups: {} to go", plural(status.splits_pending as usize, "split")), || {
                obstacles(&status.moves)
            });
        } else if left == 0 {
            empty += 1;
        } else {
            empty = 0;
            wait.report(format!("moving {}: {done} done", plural(done + left, "replica")), || obstacles(&status.moves));
        }
    }
    Ok(done)
}

/// A table of moves. Shards that differ in nothing else share a row. Empty if there are none.
pub(crate) fn table(moves: &[ReplicaMove]) -> String {
    let mut rows: Vec<([String; 4], Vec<u32>)> = Vec::new();
    for moved in moves {
        let what = what(moved);
        match rows.iter_mut().find(|(known, _)| *known == what) {
            Some((_, shards)) => shards.extend(moved_shards(moved)),
            None => rows.push((what, moved_shards(moved).collect())),
        }
    }
    let row = |([from, to, why, next], shards): ([String; 4], Vec<u32>)| [shard_numbers(shards), from, to, why, next];
    table::table(["SHARD", "FROM", "TO", "WHY", "NEXT"], rows.into_iter().map(row))
}

/// The nodes of a move, its reason, and what comes next.
fn what(moved: &ReplicaMove) -> [String; 4] {
    let node = |node: u64| if node == 0 { "-".to_owned() } else { node.to_string() };
    [node(moved.from_node), node(moved.to_node), move_reason(moved.reason()).to_owned(), move_progress(moved)]
}

/// What each of these moves does or waits for, with its shards. Without moves, a hint where to look.
pub(crate) fn obstacles<'m>(moves: impl IntoIterator<Item = &'m ReplicaMove>) -> String {
    let mut shards = BTreeMap::<String, Vec<u32>>::new();
    for moved in moves {
        shards.entry(move_progress(moved)).or_default().extend(moved_shards(moved));
    }
    if shards.is_empty() {
        return "nothing has changed for a minute; see `quorus cluster status`\n".to_owned();
    }
    shards.into_iter().map(|(next, shards)| format!("{next}: {}\n", shard_names(shards))).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn moved(shard: u32, reason: MoveReason) -> ReplicaMove {
        ReplicaMove { shard, shard_count: 1, from_node: 2, to_node: 4, reason: reason.into(), ..ReplicaMove::default() }
    }

    #[test]
    fn each_move_has_its_reason_and_what_comes_next() {
        let begins_in = Duration::from_secs(450).try_into().ok();
        let moves = [
            ReplicaMove { begun: true, ..moved(3, MoveReason::Removed) },
            ReplicaMove { begins_in, ..moved(5, MoveReason::Silent) },
            ReplicaMove { to_node: 0, waits_for: "another node".to_owned(), ..moved(7, MoveReason::Damaged) },
            ReplicaMove { from_node: 0, ..moved(8, MoveReason::Missing) },
        ];
        let text = table(&moves);
        let lines: Vec<Vec<&str>> =
            text.lines().map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()).collect();
        assert_eq!(
            lines,
            [
                ["SHARD", "FROM", "TO", "WHY", "NEXT"],
                ["3", "2", "4", "node leaves", "copying"],
                ["5", "2", "4", "node is silent", "begins in 7m30s"],
                ["7", "2", "-", "replica can't be read", "waits for another node"],
                ["8", "-", "4", "replica is missing", "begins soon"],
            ]
        );
        assert_eq!(table(&[]), "");
    }

    #[test]
    fn shards_that_wait_for_the_same_share_a_row() {
        let moves = [1, 2, 3, 7, 9, 8].map(|shard| moved(shard, MoveReason::Silent));
        let text = table(&moves);
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(text.lines().last().unwrap().starts_with("1-3, 7-9  2"), "{text}");
    }

    #[test]
    fn shards_with_the_same_obstacle_are_told_together() {
        let waiting = |shard| ReplicaMove { waits_for: "node 4".to_owned(), ..moved(shard, MoveReason::Removed) };
        let moves = [waiting(3), ReplicaMove { begun: true, ..moved(4, MoveReason::Removed) }, waiting(9)];
        assert_eq!(obstacles(&moves), "copying: shard 4\nwaits for node 4: shards 3, 9\n");
        assert!(obstacles(&[]).contains("quorus cluster status"));
    }
}
