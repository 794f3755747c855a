//! `quorus cluster`: shows the nodes and shards, and changes settings of the whole cluster.

pub(crate) mod backup;
mod bundle;
mod compare;
mod erase;
pub(crate) mod moves;
pub(crate) mod nodes;
pub(crate) mod regions;
pub(crate) mod restore;
pub(crate) mod wait;

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use clap::{Subcommand, ValueEnum};
use quorus_sdk::v1::{
    self, FormatStatus, GetClusterStatusResponse, NodeState, NodeStatus, ShardState, Switched, UnverifiedApprovals, WorkerStatus,
};
use quorus_text::{is_unreplicated, lacking_replicas, lacks_replica, unreplicated, work_stop};

use self::nodes::{PLACES, known, place, reachable, state};
use super::{
    base::{Failure, Globals, client},
    flow::queues::stopped,
    output::{
        render,
        table::{facts, table, table_with},
        term,
        text::{ShardGroup, groups_summary, shard_groups, shard_names, shard_problem, span, time},
    },
    security::trust,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show nodes, shards and workers, as the node that answers sees them
    Status,
    /// Write status, settings, metrics and logs of all nodes into an archive for a bug report, without secrets or values of runs
    Bundle {
        /// The archive; it must not exist yet
        #[arg(long, value_name = "FILE", default_value = "quorus-bundle.tar.gz")]
        out: PathBuf,
    },
    /// Check that the replicas of each shard have the same state, while runs go on
    Compare {
        /// Only these shards [default: all]
        #[arg(value_name = "SHARD")]
        shards: Vec<u32>,
    },
    /// Erase the data of removed runs from the databases of all nodes. Backups keep them
    Erase {
        /// The reason, for the audit log
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Start nothing, and wait for the result of the last erasure
        #[arg(long, conflicts_with = "reason")]
        attach: bool,
    },
    /// Activate the next format of stored data. This can't be undone: afterwards no node can run an older quorusd
    Finalize {
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
        /// Don't wait for these lost nodes. Only while the active format is too old to be served
        #[arg(long, value_delimiter = ',', value_name = "NODE")]
        without: Vec<u64>,
    },
    /// Wait until the replicas are spread evenly. They move by themselves, also after Ctrl-C
    Rebalance {
        /// Only list the replicas that would move
        #[arg(long)]
        dry_run: bool,
    },
    /// Change a setting of the whole cluster
    #[command(subcommand)]
    Set(SetCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SetCommand {
    /// Set the regions for leaders; they are in the first region that answers
    LeaderRegions {
        /// Values of the nodes' label `region`, the best first; none: leaders are everywhere
        #[arg(value_delimiter = ',', value_name = "REGION")]
        regions: Vec<String>,
    },
    /// Say whether the strict rules for several teams apply
    Rules {
        /// strict or lenient
        #[arg(value_enum, hide_possible_values = true, value_name = "WORD")]
        word: Rules,
        /// The reason, which others can read
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Say whether connections must be encrypted
    Security {
        /// open, mixed or secure
        #[arg(value_enum, hide_possible_values = true, value_name = "WORD")]
        mode: trust::Mode,
    },
    /// Allow or refuse approvals by people whose identity is not verified
    UnverifiedApprovals {
        /// allow or refuse
        #[arg(value_enum, hide_possible_values = true, value_name = "WORD")]
        word: Word,
        /// The reason, which others can read
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Word {
    Allow,
    Refuse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Rules {
    Strict,
    Lenient,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    match command {
        Command::Bundle { out } => bundle::run(&out, globals).await,
        Command::Compare { shards } => compare::run(shards, globals).await,
        Command::Erase { reason, attach } => erase::run(&client, reason.unwrap_or_default(), attach, globals).await,
        Command::Rebalance { dry_run } => moves::rebalance(globals, dry_run).await,
        Command::Status => {
            let status = client.cluster_status().await?;
            term::print_as(globals, || render::value(&status), || tables(&status))
        }
        Command::Finalize { dry_run, without } => {
            let answer = client.finalize_format(v1::FinalizeFormatRequest { dry_run, without_nodes: without }).await?;
            let what = match (answer.changed, dry_run) {
                (false, _) => "was active before",
                (true, true) => "can be activated",
                (true, false) => "is active",
            };
            term::print_as(globals, || render::value(&answer), || format!("format {} {what}\n", answer.format))
        }
        Command::Set(SetCommand::LeaderRegions { mut regions }) => {
            let mut named = BTreeSet::new();
            regions.retain(|region| !region.is_empty() && named.insert(region.clone()));
            let leaders = match regions.as_slice() {
                [] => "no region is preferred, so leaders are everywhere".to_owned(),
                regions => format!("leaders are in {}", regions.join(", else ")),
            };
            let answer = client.set_leader_regions(v1::SetLeaderRegionsRequest { regions }).await?;
            let before = if answer.changed { "now" } else { "as before" };
            let unknown = match answer.unknown.as_slice() {
                [] => String::new(),
                unknown => format!("no node is in {} (label region)\n", unknown.join(", ")),
            };
            term::print_as(globals, || render::value(&answer), || format!("{leaders} {before}\n{unknown}"))
        }
        Command::Set(SetCommand::Rules { word, reason }) => {
            let strict = word == Rules::Strict;
            let answer = client.set_strict_rules(v1::SetStrictRulesRequest { strict, reason, principal: None }).await?;
            let before = if answer.changed { "now" } else { "as before" };
            term::print_as(
                globals,
                || render::value(&answer),
                || format!("the rules are {} {before}\n", if strict { "strict" } else { "lenient" }),
            )
        }
        Command::Set(SetCommand::Security { mode }) => trust::set_security(mode, globals).await,
        Command::Set(SetCommand::UnverifiedApprovals { word, reason }) => {
            let allow = word == Word::Allow;
            let request = v1::SetUnverifiedApprovalsRequest { allow, reason, principal: None };
            let answer = client.set_unverified_approvals(request).await?;
            let what = if allow { "count" } else { "are refused" };
            let before = if answer.changed { "now" } else { "as before" };
            term::print_as(globals, || render::value(&answer), || format!("approvals of unverified people {what} {before}\n"))
        }
    }
}

fn tables(status: &GetClusterStatusResponse) -> String {
    let head = facts([
        ("Cluster", status.cluster_id.clone()),
        ("Answered by", format!("node {}", status.answered_by)),
        ("Held", status.held.as_ref().map(held).unwrap_or_default()),
        ("Nodes", up(&status.nodes)),
        ("Shards", summary(status)),
        ("Groups", groups_summary(status)),
        ("Leaders in", status.leader_regions.join(", else ")),
        ("Drained regions", Vec::from_iter(status.drained_regions.keys().cloned()).join(", ")),
        ("Survives the loss of", quorus_text::survival(status)),
        ("Lag", quorus_text::region_lag(status)),
        ("Format", status.format.as_ref().map(format).unwrap_or_default()),
        ("Rules", if status.strict_rules { "strict" } else { "" }.to_owned()),
        ("Unverified approvals", status.unverified_approvals.as_ref().map(approvals).unwrap_or_default()),
    ]);
    let [region, zone] = PLACES;
    let header = ["NODE", "ADDRESS", region, zone, "REACHABLE", "STATE", "LEADS", "REPLICAS", "VERSION", "TIME ZONES"];
    let nodes = table_with(header, &PLACES, status.nodes.iter().map(node));
    // While a new cluster waits for nodes to join, only group 0 has replicas.
    let groups = shard_groups(status);
    let placed = groups.iter().filter(|group| group.shards.start == 0 || status.nodes_awaited == 0);
    let shards = table_with(
        ["SHARD", "LEADER", "TERM", "APPLIED", "REPLICAS", "HEALTHY", "SPLIT"],
        &["SPLIT"],
        placed.map(|one| group(status, one)),
    );
    let workers = table(["WORKER", "QUEUES", "TASKS", "CAPACITY"], status.workers.iter().map(worker));
    let workers = if workers.is_empty() || status.nodes.len() == 1 {
        workers
    } else {
        format!("{workers}These are at node {}; `quorus workers list` has all.\n", status.answered_by)
    };
    let unfit: String = groups.iter().flat_map(unfit_node_lines).collect();
    let problem_lines =
        |node: &NodeStatus| node.problems.iter().map(|problem| format!("Node {}: {problem}.\n", node.node_id)).collect::<String>();
    let warning = quorus_text::region_warning(status).map(|warning| format!("{warning}.\n"));
    let problems: String = status.nodes.iter().map(problem_lines).chain(warning).collect();
    let parts = [stop(status), head, problems, nodes, shards, unfit, moves::table(&status.moves), workers];
    parts.iter().filter(|part| !part.is_empty()).map(String::as_str).collect::<Vec<_>>().join("\n")
}

/// The active format of stored data, and what must happen before the next one is activated.
fn format(status: &FormatStatus) -> String {
    let progress = format_progress(status);
    if !status.too_old {
        return progress;
    }
    let remedy = quorus_text::format_remedy(status.obstacles.iter().map(|obstacle| !obstacle.version.is_empty()));
    format!("{progress}. This node does no work until then. {remedy}")
}

fn format_progress(status: &FormatStatus) -> String {
    let FormatStatus { active, next, obstacles, activates_in, .. } = status;
    if *next == 0 {
        return active.to_string();
    }
    if obstacles.is_empty() {
        let within = activates_in.and_then(|within| Duration::try_from(within).ok()).map(span).unwrap_or_default();
        return format!("{active}; {next} follows in {within}, or now with `quorus cluster finalize`");
    }
    let nodes = obstacles.iter().map(|obstacle| match obstacle.version.as_str() {
        "" => format!("node {}, which does not answer", obstacle.node_id),
        version => format!("node {}, which runs an older quorusd ({version})", obstacle.node_id),
    });
    format!("{active}; {next} waits for {}", nodes.collect::<Vec<_>>().join("; "))
}

/// Since when the cluster is held, and why.
fn held(held: &Switched) -> String {
    format!("since {}: {}", time(held.since.as_ref()), held.reason)
}

fn approvals(approvals: &UnverifiedApprovals) -> String {
    let word = if approvals.allowed { "allow" } else { "refuse" };
    match &approvals.changed {
        Some(changed) => format!("{word}, said {}", stopped(changed)),
        None => word.to_owned(),
    }
}

/// Number of nodes, and how many of them are silent or have problems.
fn up(nodes: &[NodeStatus]) -> String {
    let up = nodes.iter().filter(|node| node.reachable).count();
    let sick = match nodes.iter().filter(|node| !node.problems.is_empty()).count() {
        0 => String::new(),
        sick => format!(", {sick} with problems"),
    };
    if up == nodes.len() && sick.is_empty() {
        return format!("{up}, all up");
    }
    let silent = if up == nodes.len() { String::new() } else { format!(", {} silent", nodes.len() - up) };
    format!("{}: {up} up{silent}{sick}", nodes.len())
}

/// Number of healthy shards, the problems of the others, and how many shards lack a replica.
fn summary(status: &GetClusterStatusResponse) -> String {
    let shards = &status.shards;
    if status.nodes_awaited > 0 {
        let there = status.nodes.iter().filter(|node| node.state() != NodeState::Removing).count();
        return format!("none yet: the new cluster waits for other nodes to join, {there} of {} are there", status.nodes_awaited);
    }
    let count = |state: ShardState| shards.iter().filter(|shard| !shard.healthy && shard.state() == state).count();
    let ill = [ShardState::NoMajority, ShardState::NoLeader, ShardState::Differs, ShardState::Unspecified]
        .map(|state| (count(state), shard_problem(state)));
    let ill: Vec<_> = ill.into_iter().filter(|(count, _)| *count > 0).map(|(count, why)| format!("{count} {why}")).collect();
    let healthy = shards.iter().filter(|shard| shard.healthy).count();
    let lack: String = lacking_replicas(status).into_iter().chain(unreplicated(status)).map(|lack| format!("; {lack}")).collect();
    let fine = if lack.is_empty() { "healthy" } else { "working" };
    let is_sick = |leader| status.nodes.iter().any(|node| node.node_id == leader && !node.problems.is_empty());
    let at_risk = shards.iter().filter(|shard| shard.healthy && is_sick(shard.leader_node)).count();
    if ill.is_empty() && at_risk > 0 {
        format!("{healthy}, of which a node with problems leads {at_risk}{lack}")
    } else if ill.is_empty() {
        format!("{healthy}, all {fine}{lack}")
    } else {
        format!("{healthy} of {} {fine}, {}{lack}", shards.len(), ill.join(", "))
    }
}

/// Says that work has stopped, and how to recover. Empty if it has not.
fn stop(status: &GetClusterStatusResponse) -> String {
    let Some(stop) = work_stop(status) else { return String::new() };
    format!("{}. To do:\n- {}.\n", stop.what, stop.remedies.join(".\n- "))
}

fn node(node: &NodeStatus) -> [String; 10] {
    let [region, zone] = place(node);
    let (leads, replicas) = (node.shards_led.to_string(), known(node, node.replicas));
    let (version, time_zones) = (node.version.clone(), node.time_zone_data.clone());
    [node.node_id.to_string(), node.address.clone(), region, zone, reachable(node), state(node), leads, replicas, version, time_zones]
}

fn group(status: &GetClusterStatusResponse, group: &ShardGroup<'_>) -> [String; 7] {
    let shard = group.status;
    let leader = if shard.leader_node == 0 { "-".to_owned() } else { shard.leader_node.to_string() };
    let replicas: Vec<_> = shard.replica_nodes.iter().map(u64::to_string).collect();
    let healthy = match shard.state() {
        _ if shard.healthy && lacks_replica(status, shard) => "no, lacks a replica".to_owned(),
        _ if shard.healthy && is_unreplicated(status, shard) => "no, a single replica".to_owned(),
        _ if shard.healthy => "yes".to_owned(),
        ShardState::Unspecified => "no".to_owned(),
        state => format!("no, {}", shard_problem(state)),
    };
    let split = if shard.splitting { "being split off" } else { "" }.to_owned();
    [group.numbers(), leader, shard.term.to_string(), shard.applied_index.to_string(), replicas.join(","), healthy, split]
}

/// One line for each node that has a replica of the group but can't lead it.
fn unfit_node_lines(group: &ShardGroup<'_>) -> Vec<String> {
    let shards = shard_names(group.shards.clone());
    let line = |node| format!("Node {node} can't lead {shards}: its replica can't be read, or stops again and again. Its log says why.\n");
    group.status.unfit_nodes.iter().map(line).collect()
}

fn worker(worker: &WorkerStatus) -> [String; 4] {
    [worker.name.clone(), worker.queues.join(","), worker.tasks.to_string(), worker.capacity.to_string()]
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::{MoveReason, ShardStatus};

    use super::*;

    #[test]
    fn the_next_format_names_what_it_waits_for() {
        let obstacle = |node_id, version: &str| v1::FormatObstacle { node_id, version: version.to_owned(), ..Default::default() };
        let waits = FormatStatus { active: 1, next: 2, obstacles: vec![obstacle(2, ""), obstacle(3, "0.1.0")], ..Default::default() };
        assert_eq!(format(&waits), "1; 2 waits for node 2, which does not answer; node 3, which runs an older quorusd (0.1.0)");
        let lost = FormatStatus { too_old: true, obstacles: vec![obstacle(2, "")], ..waits };
        assert!(format(&lost).ends_with("`quorus cluster finalize --without NODE`"));
        let activates_in = Duration::from_secs(7200).try_into().ok();
        let ready = FormatStatus { obstacles: Vec::new(), activates_in, ..waits };
        assert_eq!(format(&ready), "1; 2 follows in 2h00m, or now with `quorus cluster finalize`");
        assert_eq!(format(&FormatStatus { active: 2, ..FormatStatus::default() }), "2");
    }

    #[test]
    fn a_new_cluster_says_that_it_waits_for_nodes() {
        let shard = |shard| ShardStatus { shard, group: Some(shard), state: ShardState::NoLeader.into(), ..ShardStatus::default() };
        let status = GetClusterStatusResponse {
            nodes: vec![NodeStatus { node_id: 1, reachable: true, ..NodeStatus::default() }],
            shards: vec![shard(0), shard(1), shard(2)],
            nodes_awaited: 3,
            ..GetClusterStatusResponse::default()
        };
        let text = tables(&status);
        assert!(text.contains("waits for other nodes to join, 1 of 3 are there\n"), "{text}");
        assert_eq!(text.matches("without a leader").count(), 1, "only group 0 is there: {text}");
    }

    #[test]
    fn the_shards_of_a_group_share_their_lines() {
        let shard = |shard: u32| ShardStatus {
            shard,
            group: [33, 1, 0].into_iter().find(|group| *group <= shard),
            splitting: shard >= 33,
            unfit_nodes: if shard >= 33 { vec![1] } else { Vec::new() },
            leader_node: 2,
            healthy: true,
            ..ShardStatus::default()
        };
        let missing = v1::ReplicaMove { shard: 1, shard_count: 32, reason: MoveReason::Missing.into(), ..v1::ReplicaMove::default() };
        let shards = (0..=64).map(shard).collect();
        let text = tables(&GetClusterStatusResponse { shards, moves: vec![missing], splits_pending: 3, ..Default::default() });
        let lines: Vec<_> = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        for line in [
            "Shards: 65, all working; 64 lack a replica",
            "Groups: 2 besides group 0; 3 splits to go, so that each node can lead a group",
            "0 2 0 0 yes -",
            "1-32 2 0 0 no, lacks a replica -",
            "33-64 2 0 0 no, lacks a replica being split off",
            "1-32 - - replica is missing begins soon",
        ] {
            assert!(lines.iter().any(|printed| printed == line), "{line}\n{text}");
        }
        assert!(text.matches("can't lead").count() == 1 && text.contains("Node 1 can't lead shards 33-64: "), "{text}");
    }

    #[test]
    fn what_is_wrong_is_said_of_shards_and_nodes() {
        let shard = |number: u32, state: ShardState| ShardStatus {
            shard: number,
            group: Some(number),
            leader_node: u64::from(state == ShardState::Led),
            healthy: state == ShardState::Led,
            state: state.into(),
            replica_nodes: vec![1, 2, 3],
            ..ShardStatus::default()
        };
        let (led, none, lost) = (ShardState::Led, ShardState::NoLeader, ShardState::NoMajority);
        let silent = NodeStatus { node_id: 2, silent_since: Some(crate::output::text::now()), ..NodeStatus::default() };
        let mut status = GetClusterStatusResponse {
            nodes: vec![NodeStatus { node_id: 1, reachable: true, ..NodeStatus::default() }, silent],
            shards: vec![shard(0, led), shard(1, lost), shard(2, lost), shard(3, none)],
            ..GetClusterStatusResponse::default()
        };
        let text = tables(&status);
        assert!(!text.contains("REGION"), "no node has a label: {text}");
        assert!(text.contains("1 of 4 working, 2 without a majority, 1 without a leader"), "{text}");
        assert_eq!(text.matches("no, without a majority").count(), 2, "{text}");
        assert!(text.starts_with("Work has stopped in shards 1-2: ") && text.contains("Start the silent nodes again (2)"), "{text}");
        assert!(text.contains("no, silent since "), "{text}");
        assert!(text.contains("2: 1 up, 1 silent") && text.contains("; 4 lack a replica"), "{text}");

        status.shards.truncate(1);
        let text = tables(&status);
        assert!(text.contains("1, all working; 1 lacks a replica\n") && !text.contains("To do"), "{text}");
        status.shards[0].replica_nodes = vec![1];
        assert!(tables(&status).contains("1, all healthy\n"));
        status.nodes[0].problems = vec!["the disk hangs".to_owned()];
        assert!(tables(&status).contains("1, of which a node with problems leads 1\n"));
        status.nodes[0].problems.clear();
        status.shards[0].shard = 1;
        let text = tables(&status);
        assert!(text.contains("1, all working; 1 degraded: a single replica, until") && text.contains("no, a single replica"), "{text}");
        status.shards[0].shard = 0;
        let missing = v1::ReplicaMove { shard_count: 1, to_node: 2, reason: MoveReason::Missing.into(), ..v1::ReplicaMove::default() };
        status.moves.push(missing);
        let text = tables(&status);
        assert!(text.contains("; 1 lacks a replica\n") && text.contains("replica is missing"), "{text}");
        status.shards.push(ShardStatus { shard: 1, group: Some(1), ..ShardStatus::default() });
        assert!(tables(&status).contains("1 of 2 working, 1 not healthy"));
    }
}
