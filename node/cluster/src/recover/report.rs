//! The texts that `quorusd recover` shows to people.

use std::{
    collections::BTreeSet,
    fmt::{Display, Write as _},
    ops::Range,
};

use quorus_engine::Timestamp;
use quorus_node_request::definitions::timing::rfc3339;
use quorus_raft::{GroupId, Index, NodeId, ShardId, Term};

use super::{IN_DOUBT, Inspection, Plan, Replica};

/// Describes the content of a data folder.
pub fn inspection(found: &Inspection) -> String {
    let mut text = format!("node {} of cluster {}\n\n", found.node, found.cluster_id);
    let nodes = found.nodes.iter().map(|(node, address)| [node.to_string(), address.clone()]);
    table(&mut text, ["NODE", "ADDRESS"], nodes);
    text.push('\n');
    let groups = found.groups.iter().map(|(group, replica)| {
        let Replica { end, applied, nodes, last_time_ms, .. } = replica;
        let voters = replica.voters.iter().flatten().collect::<BTreeSet<_>>().into_iter();
        let voters = listed(voters.map(|voter| nodes.get(voter).map_or_else(|| "?".to_owned(), NodeId::to_string)));
        let applied = applied.map_or_else(|| "-".to_owned(), |applied| applied.to_string());
        [numbers(replica.shards(*group)), end.replica.to_string(), entry(end.last), time(*last_time_ms), applied, voters]
    });
    table(&mut text, ["SHARD", "REPLICA", "LAST ENTRY", "TIME", "APPLIED", "VOTERS ON NODES"], groups);
    text
}

/// Describes what a plan does, and what may be lost.
pub fn plan(plan: &Plan, found: &[Inspection]) -> String {
    let (lost, left) = (listed(&plan.recovery.lost), listed(plan.survivors.keys()));
    let mut text = format!("lost for ever: nodes {lost}\nleft: nodes {left}\n\n");
    if plan.recovery.holds {
        text.push_str("The cluster will be held: no run continues until `quorus restore release`.\n\n");
    }
    let kept = |group: GroupId| {
        let group = plan.heirs.get(&group).copied().unwrap_or(group);
        let alone = plan.alone.get(&group)?;
        Some((alone.node, found.iter().find(|folder| folder.node == alone.node)?.groups.get(&group)?))
    };
    let empty = plan.recovery.keepers.iter().filter(|(_, keeper)| keeper.is_none()).map(|(group, _)| group);
    let groups: BTreeSet<GroupId> = plan.alone.keys().chain(plan.heirs.keys()).chain(empty).copied().collect();
    if groups.is_empty() {
        text.push_str("The nodes that are left are a majority of every shard, so nothing is lost.\n");
        return text;
    }
    text.push_str("These shards lost their majority, and continue with the latest data that are left. Later changes are lost:\n\n");
    let rows = groups.iter().map(|group| (numbers(plan.shards_of(*group)), kept(*group))).map(|(shards, kept)| match kept {
        Some((node, replica)) => [shards, node.to_string(), entry(replica.end.last), time(replica.last_time_ms)],
        None => [shards, "-".to_owned(), "all data are lost: begins without runs".to_owned(), String::new()],
    });
    table(&mut text, ["SHARD", "KEPT BY", "LAST ENTRY", "TIME"], rows);

    let mut runs = Vec::new();
    for (group, (_, replica)) in plan.alone.keys().filter_map(|group| Some((group, kept(*group)?))) {
        let latest = replica.latest_runs.iter();
        runs.extend(
            latest.map(|run| [run.shard.max(*group).to_string(), run.namespace.clone(), run.run_id.clone(), time(Some(run.time_ms))]),
        );
        let more = replica.latest_runs_count.saturating_sub(replica.latest_runs.len());
        if more > 0 {
            runs.push([numbers(replica.shards(*group)), String::new(), format!("and {more} more"), String::new()]);
        }
    }
    if !runs.is_empty() {
        // Writing to a String can't fail.
        let _ = write!(
            text,
            "\nRuns that changed less than {} s before the end. Check them, because later steps may be lost:\n\n",
            IN_DOUBT.as_secs()
        );
        table(&mut text, ["SHARD", "NAMESPACE", "RUN", "LAST CHANGE"], runs);
    }
    text
}

/// Names consecutive shards.
fn numbers(shards: Range<ShardId>) -> String {
    if shards.len() > 1 { format!("{}-{}", shards.start, shards.end - 1) } else { shards.start.to_string() }
}

fn entry(last: Option<(Term, Index)>) -> String {
    last.map_or_else(|| "none".to_owned(), |(term, index)| format!("{index} (term {term})"))
}

fn time(unix_ms: Option<i64>) -> String {
    unix_ms.map_or_else(|| "-".to_owned(), |time| rfc3339(Timestamp(time)))
}

fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Adds a table with aligned columns.
fn table<const N: usize>(text: &mut String, header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
    text.push_str(&quorus_text::aligned(std::iter::once(header.map(str::to_owned)).chain(rows)));
}
