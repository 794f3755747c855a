//! `quorus nodes`: lists the nodes of the cluster, drains them, and removes them.

use clap::Subcommand;
use quorus_sdk::{
    Client,
    v1::{ChangeNodeRequest, ChangeNodeResponse, GetClusterStatusResponse, NodeChange, NodeState, NodeStatus},
};

use super::{
    moves,
    wait::{self, Wait},
};
use crate::{
    base::{Failure, Format, Globals, client},
    flow::queues::stopped,
    output::{
        render,
        table::table_with,
        term,
        text::{ShardGroup, age, lower, plural, shard_groups, shard_names, time},
    },
    security::trust,
};

/// Table columns for the region and the zone of a node. A column is left out if no node has its label.
pub(crate) const PLACES: [&str; 2] = ["REGION", "ZONE"];

/// After so many answers that don't show the change, the cluster is asked whether it still holds.
const ANSWERS_WITHOUT_CHANGE: u32 = 6;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the nodes of the cluster
    #[command(visible_alias = "ls")]
    List,
    /// Move leaderships and workers to other nodes until the node has restarted
    Drain(Lasting),
    /// Let a drained node lead shards and serve workers again
    Undrain(Target),
    /// Move the replicas of a node to others; then it leaves the cluster for ever
    Remove(Lasting),
    /// Remove a node that is lost and won't come back
    Replace(Lasting),
    /// Take the removal of a node back, as long as the node has not left
    Keep(Target),
    /// Print a token with which a new node can join a cluster that has certificates
    Token(trust::TokenArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Number of the node
    #[arg(value_name = "NODE", value_parser = number)]
    node: u64,
    /// The reason, which others can read
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    reason: String,
    /// Only say whether it could be done
    #[arg(long)]
    dry_run: bool,
}

/// Parses the number of a node.
fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "write the number of a node, see `quorus nodes list`".to_owned())
}

/// Arguments of a change that takes a while.
#[derive(Debug, clap::Args)]
pub(crate) struct Lasting {
    #[command(flatten)]
    target: Target,
    /// Don't wait for the end. Ctrl-C ends only the wait, not the change
    #[arg(long)]
    no_wait: bool,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let (change, target, waits) = match command {
        Command::List => return list(globals).await,
        Command::Token(args) => return trust::token(args, globals).await,
        Command::Drain(Lasting { target, no_wait }) => (NodeChange::Drain, target, !no_wait),
        Command::Undrain(target) => (NodeChange::Undrain, target, false),
        Command::Remove(Lasting { target, no_wait }) => (NodeChange::Remove, target, !no_wait),
        Command::Replace(Lasting { target, no_wait }) => (NodeChange::Replace, target, !no_wait),
        Command::Keep(target) => (NodeChange::Keep, target, false),
    };
    let Target { node, reason, dry_run } = target;
    let request = ChangeNodeRequest { node_id: node, change: change.into(), dry_run, reason, principal: None };
    let (answer, text) = if waits && !dry_run {
        let client = client::connect_to_wait(globals, None)?;
        let before = client.cluster_status().await?;
        let answer = client.change_node(request.clone()).await?;
        warn_of_losses(globals, change, node, &answer);
        (answer, wait::until(globals, &name(change, node), until_done(&client, globals, &request, &before)).await?)
    } else {
        let answer = client::connect(globals)?.change_node(request).await?;
        warn_of_losses(globals, change, node, &answer);
        let text = format!("node {node} {}", told(change, answer.changed, dry_run));
        (answer, text)
    };
    if globals.output == Format::Table {
        term::remark(globals, &text);
        return Ok(());
    }
    term::print_as(globals, || render::value(&answer), String::new)
}

/// Names the regions and zones whose loss the cluster survives now, but not after a change of a node.
fn warn_of_losses(globals: &Globals, change: NodeChange, node: u64, answer: &ChangeNodeResponse) {
    if answer.endangered.is_empty() {
        return;
    }
    let when = if change == NodeChange::Drain { format!("while node {node} is stopped") } else { format!("without node {node}") };
    term::warn(globals, &[format!("{when}, the cluster would not survive the loss of: {}", quorus_text::place_names(&answer.endangered))]);
}

/// Removes a node from the cluster, even if the node does not answer. Waits until that is done.
pub(crate) async fn take_out(node: u64, reason: String, globals: &Globals) -> Result<(), Failure> {
    let status = client::connect(globals)?.cluster_status().await?;
    let answers = status.nodes.iter().any(|known| known.node_id == node && known.reachable);
    let lasting = Lasting { target: Target { node, reason, dry_run: false }, no_wait: false };
    run(if answers { Command::Remove(lasting) } else { Command::Replace(lasting) }, globals).await
}

async fn list(globals: &Globals) -> Result<(), Failure> {
    let status = client::connect(globals)?.cluster_status().await?;
    let answer = GetClusterStatusResponse { nodes: status.nodes, ..GetClusterStatusResponse::default() };
    let [region, zone] = PLACES;
    let header = ["NODE", "ADDRESS", region, zone, "REACHABLE", "LEADS", "REPLICAS", "WORKERS", "VERSION", "STATE"];
    term::print_as(globals, || render::value(&answer), || table_with(header, &PLACES, answer.nodes.iter().map(row)))
}

fn row(node: &NodeStatus) -> [String; 10] {
    let state = match &node.changed {
        Some(changed) if node.state() != NodeState::Active => format!("{} {}", state(node), stopped(changed)),
        _ => state(node),
    };
    let workers = if node.reachable { known(node, node.workers) } else { "-".to_owned() };
    let (leads, replicas) = (node.shards_led.to_string(), known(node, node.replicas));
    let [region, zone] = place(node);
    [node.node_id.to_string(), node.address.clone(), region, zone, reachable(node), leads, replicas, workers, node.version.clone(), state]
}

/// The region and the zone of a node, for the columns [`PLACES`]. Empty if it has no such label.
pub(crate) fn place(node: &NodeStatus) -> [String; 2] {
    ["region", "zone"].map(|label| node.labels.get(label).cloned().unwrap_or_default())
}

/// Whether the node answers, and since when it does not.
pub(crate) fn reachable(node: &NodeStatus) -> String {
    match &node.silent_since {
        _ if node.reachable => "yes".to_owned(),
        Some(since) => format!("no, silent since {} ({})", time(Some(since)), age(Some(since))),
        None => "no".to_owned(),
    }
}

/// What the node is to do: `active`, `drained` or `removing`.
pub(crate) fn state(node: &NodeStatus) -> String {
    match node.state() {
        NodeState::Unspecified => "-".to_owned(),
        state => lower(state.as_str_name(), "NODE_STATE_"),
    }
}

/// A number about a node. A node that has not read the state of the cluster yet knows neither that nor the states of nodes.
pub(crate) fn known(node: &NodeStatus, number: u32) -> String {
    if node.state() == NodeState::Unspecified { "-".to_owned() } else { number.to_string() }
}

/// The name of a change in messages.
fn name(change: NodeChange, node: u64) -> String {
    let what = match change {
        NodeChange::Drain => "drain",
        NodeChange::Replace => "replacement",
        _ => "removal",
    };
    format!("the {what} of node {node}")
}

/// What the answer to a change means for the node.
fn told(change: NodeChange, changed: bool, dry_run: bool) -> &'static str {
    match (change, changed) {
        (NodeChange::Drain, true) if dry_run => "can be drained",
        (NodeChange::Drain, true) => "is being drained",
        (NodeChange::Drain, false) => "was drained before",
        (NodeChange::Undrain, true) if dry_run => "is drained, and can be undrained",
        (NodeChange::Undrain, true) => "may lead shards and serve workers again",
        (NodeChange::Undrain, false) => "was not drained",
        (NodeChange::Remove | NodeChange::Replace, true) if dry_run => "can be removed",
        (NodeChange::Remove | NodeChange::Replace, true) => "is being removed",
        (NodeChange::Remove | NodeChange::Replace, false) => "was removed before, or is being removed",
        (NodeChange::Keep, true) if dry_run => "is being removed, and can be kept",
        (NodeChange::Keep, true) => "stays in the cluster",
        (NodeChange::Keep, false) => "was not being removed",
        (NodeChange::Unspecified, _) => "is as before",
    }
}

/// What a status says about a change.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Done(String),
    Going(String),
    /// The change was taken back, or the node that answered does not know of it yet.
    Unknown,
}

/// Waits until a change is done, and returns a text that says so.
async fn until_done(
    client: &Client,
    globals: &Globals,
    request: &ChangeNodeRequest,
    before: &GetClusterStatusResponse,
) -> Result<String, Failure> {
    let node_id = request.node_id;
    let find = |status: &GetClusterStatusResponse| status.nodes.iter().find(|node| node.node_id == node_id).cloned();
    let first = find(before).unwrap_or_default();
    let mut wait = Wait::new(client, globals, before);
    let mut unknown = 0_u32;
    loop {
        let status = wait.next().await?;
        match progress(request, &first, find(&status).as_ref()) {
            // The new group has to elect a leader first, which may be this node.
            Progress::Done(_) if request.change() == NodeChange::Drain && is_in_split(node_id, &status) => {
                wait.report(format!("draining node {node_id}: one of its groups is being split"), || moves::obstacles([]));
            }
            Progress::Done(text) if request.change() == NodeChange::Drain => {
                return Ok(format!("{text} {}", may_stop(node_id, &status)));
            }
            Progress::Done(text) => return Ok(text),
            Progress::Going(text) => {
                unknown = 0;
                wait.report(text, || moves::obstacles(status.moves.iter().filter(|moved| moved.from_node == node_id)));
            }
            Progress::Unknown => {
                unknown += 1;
                if unknown.is_multiple_of(ANSWERS_WITHOUT_CHANGE) {
                    must_hold(client, request).await?;
                }
            }
        }
    }
}

fn is_in_split(node_id: u64, status: &GetClusterStatusResponse) -> bool {
    status.shards.iter().any(|shard| shard.splitting && shard.replica_nodes.contains(&node_id))
}

/// Whether a drained node may be stopped. Other nodes may have become silent after the drain began.
fn may_stop(node_id: u64, status: &GetClusterStatusResponse) -> String {
    let silent: Vec<u64> = status.nodes.iter().filter(|node| !node.reachable).map(|node| node.node_id).collect();
    let needs_node = |group: &ShardGroup<'_>| {
        let shard = group.status;
        let left = shard.replica_nodes.iter().filter(|node| **node != node_id && !silent.contains(node)).count();
        shard.replica_nodes.contains(&node_id) && 2 * left <= shard.replica_nodes.len()
    };
    match shard_groups(status).into_iter().find(needs_node) {
        Some(group) => {
            format!("Don't stop node {node_id} now: {} would have no majority, because other nodes are silent.", shard_names(group.shards))
        }
        None => format!("Node {node_id} may be stopped."),
    }
}

/// Returns an error if a change was taken back. A status can be older than the change, but the
/// answer to a change can't.
async fn must_hold(client: &Client, request: &ChangeNodeRequest) -> Result<(), Failure> {
    let again = ChangeNodeRequest { dry_run: true, ..request.clone() };
    if !client.change_node(again).await?.changed {
        return Ok(());
    }
    let what = name(request.change(), request.node_id);
    Err(Failure::error(format!("{what} ended early: somebody took it back, or the node has restarted")).hint("see `quorus nodes list`"))
}

/// `before` is the node before the change, `now` is `None` if the cluster has no such node any more.
fn progress(request: &ChangeNodeRequest, before: &NodeStatus, now: Option<&NodeStatus>) -> Progress {
    let id = request.node_id;
    let amounts = |node: &NodeStatus| (plural(node.shards_led as usize, "leadership"), plural(node.workers as usize, "worker"));
    match (request.change(), now.map(|now| (now, now.state()))) {
        (NodeChange::Drain, Some((now, NodeState::Drained))) if now.shards_led == 0 && now.workers == 0 => {
            let (leaderships, workers) = amounts(before);
            Progress::Done(format!("{leaderships} and {workers} moved."))
        }
        (NodeChange::Drain, Some((now, NodeState::Drained))) => {
            let (leaderships, workers) = amounts(now);
            Progress::Going(format!("draining node {id}: {leaderships} and {workers} left"))
        }
        (NodeChange::Remove | NodeChange::Replace, None) => Progress::Done(format!("node {id} has left the cluster")),
        (NodeChange::Remove | NodeChange::Replace, Some((now, NodeState::Removing))) => {
            let all = before.replicas.max(now.replicas);
            Progress::Going(format!("moving {} of node {id}: {} done", plural(all as usize, "replica"), all - now.replicas))
        }
        _ => Progress::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::ShardStatus;

    use super::*;

    fn node(state: NodeState, shards_led: u32, workers: u32, replicas: u32) -> NodeStatus {
        NodeStatus { node_id: 2, reachable: true, state: state.into(), shards_led, workers, replicas, ..NodeStatus::default() }
    }

    fn request(change: NodeChange) -> ChangeNodeRequest {
        ChangeNodeRequest { node_id: 2, change: change.into(), ..ChangeNodeRequest::default() }
    }

    #[test]
    fn a_drain_is_done_when_nothing_depends_on_the_node() {
        let before = node(NodeState::Active, 6, 9, 10);
        let drain = request(NodeChange::Drain);
        assert_eq!(progress(&drain, &before, Some(&before)), Progress::Unknown);
        let going = progress(&drain, &before, Some(&node(NodeState::Drained, 1, 9, 10)));
        assert_eq!(going, Progress::Going("draining node 2: 1 leadership and 9 workers left".to_owned()));
        let done = progress(&drain, &before, Some(&node(NodeState::Drained, 0, 0, 10)));
        assert_eq!(done, Progress::Done("6 leaderships and 9 workers moved.".to_owned()));
    }

    #[test]
    fn a_drained_node_is_not_stopped_if_another_one_has_become_silent() {
        let nodes = [1, 2, 3].map(|node_id| NodeStatus { node_id, ..node(NodeState::Active, 0, 0, 1) });
        let shard = ShardStatus { shard: 7, replica_nodes: vec![1, 2, 3], ..ShardStatus::default() };
        let mut status = GetClusterStatusResponse { nodes: nodes.into(), shards: vec![shard], ..GetClusterStatusResponse::default() };
        assert_eq!(may_stop(2, &status), "Node 2 may be stopped.");
        status.nodes[2].reachable = false;
        assert!(may_stop(2, &status).starts_with("Don't stop node 2 now: shard 7 would"));
    }

    #[test]
    fn a_removal_is_done_when_the_node_has_left() {
        let before = node(NodeState::Active, 6, 9, 10);
        let remove = request(NodeChange::Remove);
        let going = progress(&remove, &before, Some(&node(NodeState::Removing, 0, 0, 6)));
        assert_eq!(going, Progress::Going("moving 10 replicas of node 2: 4 done".to_owned()));
        assert_eq!(progress(&remove, &before, Some(&before)), Progress::Unknown);
        assert_eq!(progress(&remove, &before, None), Progress::Done("node 2 has left the cluster".to_owned()));
    }

    #[test]
    fn without_a_state_no_numbers_are_shown() {
        let old = row(&node(NodeState::Unspecified, 3, 0, 0));
        assert_eq!(old[5..], ["3", "-", "-", "", "-"].map(str::to_owned));
        let new = row(&node(NodeState::Drained, 0, 1, 5));
        assert_eq!(new[5..], ["0", "5", "1", "", "drained"].map(str::to_owned));
    }
}
