//! Says whether the work of a cluster has stopped, how to recover, and which shards lack a replica.

use quorus_proto::v1::{GetClusterStatusResponse, MoveReason, NodeState, ShardState, ShardStatus};

use super::{format_remedy, moved_shards, shard_names};

/// Why work has stopped, and the way to recover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkStop {
    pub what: String,
    /// Sentences without their last full stop. Commands are in backticks.
    pub remedies: Vec<String>,
}

/// `None` if all shards work.
pub fn work_stop(status: &GetClusterStatusResponse) -> Option<WorkStop> {
    let stop = |what: String, remedy: &str| Some(WorkStop { what, remedies: vec![remedy.to_owned()] });
    if status.nodes_awaited > 0 {
        let there = status.nodes.iter().filter(|node| node.state() != NodeState::Removing).count();
        if u32::try_from(there).is_ok_and(|there| there >= status.nodes_awaited) {
            return stop("No work can begin yet: the nodes of the new cluster are being registered".to_owned(), "Wait a moment");
        }
        let what = format!("No work can begin: only {there} of the {} nodes of the new cluster are there", status.nodes_awaited);
        return stop(what, "Start the other nodes with `--join`");
    }
    if let Some(what) = stopped(status, ShardState::NoMajority, "no majority of the nodes answers") {
        let silent: Vec<String> = status.nodes.iter().filter(|node| !node.reachable).map(|node| node.node_id.to_string()).collect();
        let named = if silent.is_empty() { String::new() } else { format!(" ({})", silent.join(", ")) };
        let remedies = vec![
            format!("Start the silent nodes again{named}. Then runs continue, and no acknowledged change is lost"),
            format!("If they are running, node {} is cut off from them: check the network, and ask another node", status.answered_by),
            "If they have new addresses, start all nodes with these in `--join`".to_owned(),
            "If their disks are destroyed, see `quorusd recover --help`".to_owned(),
        ];
        return Some(WorkStop { what, remedies });
    }
    if let Some(format) = status.format.as_ref().filter(|format| format.too_old) {
        let what = format!("Node {} does no work, because its version does not serve in format {}", status.answered_by, format.active);
        let remedy = format_remedy(format.obstacles.iter().map(|obstacle| !obstacle.version.is_empty()));
        let remedies = [remedy, "If that does not help, `/readyz?verbose` of each node says what it waits for"];
        return Some(WorkStop { what, remedies: remedies.map(str::to_owned).into() });
    }
    if status.held.is_some() {
        let remedy = "`quorus restore report` shows what is in doubt. Then `quorus restore release` lets runs continue";
        return stop("All work has stopped: the cluster is held".to_owned(), remedy);
    }
    let what = stopped(status, ShardState::NoLeader, "no node leads")?;
    stop(what, "An election takes a few seconds. If it takes longer, the problems of the nodes and their logs say why")
}

/// Says what has stopped because shards are in this state. `None` if none is.
fn stopped(status: &GetClusterStatusResponse, state: ShardState, cause: &str) -> Option<String> {
    let is_in_state = |shard: &&ShardStatus| !shard.healthy && shard.state() == state;
    status.shards.iter().find(is_in_state)?;
    let with_runs = || status.shards.iter().filter(|shard| shard.shard > 0);
    let shards: Vec<u32> = with_runs().filter(is_in_state).map(|shard| shard.shard).collect();
    Some(if shards.len() == with_runs().count() {
        format!("All work has stopped: {cause}")
    } else if shards.is_empty() {
        format!("Schedules and changes of definitions have stopped in group 0: {cause}")
    } else {
        format!("Work has stopped in {}: {cause}", shard_names(shards))
    })
}

/// True if a shard has fewer replicas than it should, or one that is silent or can't lead.
pub fn lacks_replica(status: &GetClusterStatusResponse, shard: &ShardStatus) -> bool {
    let is_up = |id: &u64| status.nodes.iter().any(|node| node.node_id == *id && node.reachable);
    let is_missing = status.moves.iter().any(|moved| moved.reason() == MoveReason::Missing && moved_shards(moved).contains(&shard.shard));
    is_missing || !shard.unfit_nodes.is_empty() || !shard.replica_nodes.iter().all(is_up)
}

/// True if a shard of runs has a single replica, although its cluster has a second node. People expect that node to have a copy.
pub fn is_unreplicated(status: &GetClusterStatusResponse, shard: &ShardStatus) -> bool {
    status.nodes.len() == 2 && shard.shard > 0 && shard.replica_nodes.len() == 1
}

/// Such as `64 degraded: a single replica, until there are three nodes`. `None` if no shard is.
pub fn unreplicated(status: &GetClusterStatusResponse) -> Option<String> {
    let count = status.shards.iter().filter(|shard| is_unreplicated(status, shard)).count();
    (count > 0).then(|| format!("{count} degraded: a single replica, until there are three nodes"))
}

/// Such as `65 lack a replica`. `None` if no shard does.
pub fn lacking_replicas(status: &GetClusterStatusResponse) -> Option<String> {
    match status.shards.iter().filter(|shard| lacks_replica(status, shard)).count() {
        0 => None,
        1 => Some("1 lacks a replica".to_owned()),
        lacking => Some(format!("{lacking} lack a replica")),
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{NodeStatus, Switched};

    use super::*;

    fn cluster(states: [ShardState; 3]) -> GetClusterStatusResponse {
        let shard = |(shard, state): (u32, ShardState)| ShardStatus {
            shard,
            group: Some(shard),
            healthy: state == ShardState::Led,
            state: state.into(),
            replica_nodes: vec![1, 2],
            ..ShardStatus::default()
        };
        let nodes = [1, 2].map(|node_id| NodeStatus { node_id, reachable: node_id == 1, ..NodeStatus::default() }).into();
        GetClusterStatusResponse { shards: (0..).zip(states).map(shard).collect(), nodes, ..GetClusterStatusResponse::default() }
    }

    #[test]
    fn a_stop_says_how_much_has_stopped_and_what_to_do() {
        let (led, lost) = (ShardState::Led, ShardState::NoMajority);
        let said = |status: GetClusterStatusResponse| {
            work_stop(&status).map(|stop| format!("{}. {}", stop.what, stop.remedies.join(". "))).unwrap_or_default()
        };
        assert!(
            said(cluster([lost; 3]))
                .starts_with("All work has stopped: no majority of the nodes answers. Start the silent nodes again (2)")
        );
        assert!(said(cluster([led, led, lost])).starts_with("Work has stopped in shard 2: no majority"));
        assert!(said(cluster([lost, led, led])).starts_with("Schedules and changes of definitions have stopped"));
        assert!(said(cluster([led, ShardState::NoLeader, led])).contains("An election"));
        let held = GetClusterStatusResponse { held: Some(Switched::default()), ..cluster([led; 3]) };
        let format = Some(quorus_proto::v1::FormatStatus { active: 5, too_old: true, ..Default::default() });
        let too_old = GetClusterStatusResponse { format, ..cluster([led, ShardState::NoLeader, led]) };
        assert!(said(too_old).contains("does not serve in format 5"));
        assert!(said(held).contains("`quorus restore release`"));
        assert_eq!((said(cluster([led; 3])), lacking_replicas(&cluster([led; 3]))), (String::new(), Some("3 lack a replica".into())));
    }
}
