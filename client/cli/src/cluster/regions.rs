//! `quorus regions`: lists the regions of the cluster, switches to another one, and drains them.

use std::collections::BTreeSet;

use clap::Subcommand;
use quorus_sdk::{
    Client,
    v1::{self, GetClusterStatusResponse, MoveReason, NodeState, NodeStatus, WorkerInfo},
};
use quorus_text::{loss_effect, region_warning, shell_word};
use serde_json::{Value, json};

use super::{
    moves,
    wait::{self, Wait},
};
use crate::{
    base::{Failure, Format, Globals, client},
    flow::queues::stopped,
    output::{render, table::table, term, text::plural},
};

/// A wait ends after this many answers in a row that show nothing to do. A leader may learn of a change a moment after the node
/// that answers.
const QUIET_ANSWERS: u32 = 3;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the regions, and whether the cluster would survive their loss
    #[command(visible_alias = "ls")]
    List,
    /// Put a region first in leader-regions: the leaders move there, and of two regions also all majorities
    Switch {
        /// A value of the nodes' label `region`
        #[arg(id = "name", value_name = "REGION")]
        region: String,
        /// Don't wait for the end. Ctrl-C ends only the wait, not the change
        #[arg(long)]
        no_wait: bool,
    },
    /// Move the leaders out of a region, and give its workers no more tasks, until `undrain`
    Drain {
        /// A value of the label `region` of nodes or workers
        #[arg(id = "name", value_name = "REGION")]
        region: String,
        /// The reason, which others can read
        #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
        reason: String,
        /// Only say whether it could be done
        #[arg(long)]
        dry_run: bool,
        /// Don't wait for running attempts. Ctrl-C ends only the wait, not the change
        #[arg(long)]
        no_wait: bool,
    },
    /// Let a drained region lead shards and execute steps again
    Undrain {
        /// The drained region
        #[arg(id = "name", value_name = "REGION")]
        region: String,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List => list(globals).await,
        Command::Switch { region, no_wait } => switch(&region, !no_wait, globals).await,
        Command::Drain { region, reason, dry_run, no_wait } => {
            drain(v1::DrainRegionRequest { region, reason, dry_run, principal: None }, !no_wait && !dry_run, globals).await
        }
        Command::Undrain { region } => {
            let client = client::connect(globals)?;
            let answer = client.undrain_region(v1::UndrainRegionRequest { region: region.clone(), principal: None }).await?;
            if !answer.changed {
                must_exist(&region, &client.cluster_status().await?, &workers(&client, "").await?.workers)?;
            }
            let what = if answer.changed { "may lead shards and execute steps again" } else { "was not drained" };
            conclude(globals, render::value(&answer), &format!("{region} {what}"))
        }
    }
}

async fn list(globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let (status, workers) = (client.cluster_status().await?, workers(&client, "").await?.workers);
    let regions = regions(&status, &workers);
    let workers_in = |region: &str| workers.iter().filter(|worker| worker.region == region).count();
    let effect = |region: &str| match loss_of(&status, region) {
        Some(loss) => loss_effect(&status, loss),
        None if nodes_in(&status, region).count() == status.nodes.len() => "all work would stop".to_owned(),
        None => String::new(),
    };
    let row = |region: &&str| {
        let nodes: Vec<String> = nodes_in(&status, region).map(|node| node.node_id.to_string()).collect();
        let state = status.drained_regions.get(*region).map_or_else(|| "active".to_owned(), |by| format!("drained {}", stopped(by)));
        [
            (*region).to_owned(),
            nodes.join(","),
            shards_led(&status, region).to_string(),
            workers_in(region).to_string(),
            effect(region),
            state,
        ]
    };
    let value = |region: &&str| {
        json!({
            "region": region,
            "nodes": nodes_in(&status, region).map(|node| node.node_id).collect::<Vec<_>>(),
            "shards_led": shards_led(&status, region),
            "workers": workers_in(region),
            "loss_survived": loss_of(&status, region).map_or(nodes_in(&status, region).next().is_none(), |loss| loss.survived),
            "drained": status.drained_regions.get(*region).map(render::value),
        })
    };
    term::remark_if_empty(globals, &regions, "no node or worker has the label `region`");
    term::warn(globals, region_warning(&status).as_slice());
    let header = ["REGION", "NODES", "LEADS", "WORKERS", "WITHOUT IT", "STATE"];
    term::print_as(
        globals,
        || json!({ "regions": regions.iter().map(value).collect::<Vec<_>>() }),
        || table(header, regions.iter().map(row)),
    )
}

async fn switch(region: &str, waits: bool, globals: &Globals) -> Result<(), Failure> {
    let client = if waits { client::connect_to_wait(globals, None)? } else { client::connect(globals)? };
    let status = client.cluster_status().await?;
    must_exist(region, &status, &[])?;
    if status.drained_regions.contains_key(region) {
        return Err(
            Failure::error(format!("{region} is drained")).hint(format!("use `quorus regions undrain {}` first", shell_word(region)))
        );
    }
    if !nodes_in(&status, region).any(|node| node.reachable && node.state() == NodeState::Active) {
        return Err(Failure::error(format!("no active node in {region} answers")).hint("see `quorus nodes list`"));
    }
    term::warn(globals, silent_nodes(&status, region).as_slice());
    let others = status.leader_regions.iter().filter(|other| *other != region).cloned();
    let answer =
        client.set_leader_regions(v1::SetLeaderRegionsRequest { regions: [region.to_owned()].into_iter().chain(others).collect() }).await?;
    if !waits {
        return conclude(globals, render::value(&answer), &format!("{region} is the first region for leaders"));
    }
    let status = wait::until(globals, &format!("the switch to {region}"), until_switched(&client, globals, &status, region)).await?;
    term::warn(globals, region_warning(&status).as_slice());
    let survives = Some(quorus_text::survival(&status)).filter(|text| !text.is_empty());
    let survives = survives.map(|text| format!(" The cluster survives the loss of: {text}.")).unwrap_or_default();
    conclude(globals, render::value(&answer), &format!("{region} leads {}.{survives}", plural(shards_led(&status, region), "shard")))
}

/// Returns the status in which nothing is left to move.
async fn until_switched(
    client: &Client,
    globals: &Globals,
    before: &GetClusterStatusResponse,
    region: &str,
) -> Result<GetClusterStatusResponse, Failure> {
    let (mut wait, mut quiet, mut was_first) = (Wait::new(client, globals, before), 0, false);
    loop {
        let status = wait.next().await?;
        let is_first = status.leader_regions.first().is_some_and(|first| first == region);
        if was_first && !is_first {
            return Err(Failure::error(format!("the switch to {region} ended early: somebody has changed the leader regions")));
        }
        was_first = is_first;
        let (replicas, leaderships) = left_to_switch(&status, region);
        quiet = if is_first && replicas + leaderships == 0 { quiet + 1 } else { 0 };
        if quiet == QUIET_ANSWERS {
            return Ok(status);
        }
        let progress = format!("switching to {region}: {} and {} left", plural(replicas, "replica"), plural(leaderships, "leadership"));
        wait.report(progress, || silent_nodes(&status, region).map_or_else(|| moves::obstacles(&status.moves), |silent| silent + "\n"));
    }
}

/// Says which nodes of a region don't answer, and what that means for a switch.
fn silent_nodes(status: &GetClusterStatusResponse, region: &str) -> Option<String> {
    let silent: Vec<String> = nodes_in(status, region).filter(|node| !node.reachable).map(|node| node.node_id.to_string()).collect();
    let effect = "the switch may have to wait for them, and the cluster survives fewer losses meanwhile";
    (!silent.is_empty()).then(|| format!("these nodes of {region} don't answer: {}; {effect}", silent.join(", ")))
}

/// How many replicas and leaderships still have to move to a region.
fn left_to_switch(status: &GetClusterStatusResponse, region: &str) -> (usize, usize) {
    let is_there = |id: u64| nodes_in(status, region).any(|node| node.node_id == id);
    let is_needed =
        |moved: &&v1::ReplicaMove| moved.reason() != MoveReason::Balance && moved.begins_in.is_none() && is_there(moved.to_node);
    let moving = status.moves.iter().filter(is_needed).flat_map(quorus_text::moved_shards).count();
    // The votes of group 0 move without a planned move.
    let has_all_majorities = status.majority_region != region || region_warning(status).is_some() || {
        let others =
            status.losses.iter().filter(|loss| loss.place.as_ref().is_some_and(|place| place.zone.is_empty() && place.region != region));
        others.into_iter().all(|loss| loss.survived)
    };
    let elsewhere = status.shards.iter().filter(|shard| shard.shard > 0 && !is_there(shard.leader_node));
    let leaderships = elsewhere.filter(|shard| shard.replica_nodes.iter().copied().any(is_there)).count();
    (moving.max(usize::from(!has_all_majorities)), leaderships)
}

async fn drain(request: v1::DrainRegionRequest, waits: bool, globals: &Globals) -> Result<(), Failure> {
    let client = if waits { client::connect_to_wait(globals, None)? } else { client::connect(globals)? };
    let (status, known) = (client.cluster_status().await?, workers(&client, "").await?.workers);
    let (region, dry_run) = (request.region.clone(), request.dry_run);
    must_exist(&region, &status, &known)?;
    let answer = client.drain_region(request).await?;
    let unserved = unserved_queues(&known, &region);
    if !unserved.is_empty() {
        term::warn(globals, &[format!("only workers in {region} serve these queues, so their tasks will wait: {}", unserved.join(", "))]);
    }
    let text = match answer.changed {
        _ if waits => {
            wait::until_shown_by(
                globals,
                &format!("the drain of {region}"),
                "quorus regions list",
                until_idle(&client, globals, &status, &region),
            )
            .await?
        }
        true if dry_run => format!("{region} can be drained"),
        true => format!("{region} is being drained"),
        false => format!("{region} was drained before"),
    };
    conclude(globals, render::value(&answer), &text)
}

/// Waits until a region leads nothing and executes nothing. Returns a text that says so.
async fn until_idle(client: &Client, globals: &Globals, before: &GetClusterStatusResponse, region: &str) -> Result<String, Failure> {
    let (mut wait, mut quiet, mut was_drained) = (Wait::new(client, globals, before), 0, false);
    loop {
        let status = wait.next().await?;
        let is_drained = status.drained_regions.contains_key(region);
        if was_drained && !is_drained {
            return Err(Failure::error(format!("the drain of {region} ended early: somebody took it back")));
        }
        was_drained = is_drained;
        let (external, built_in) = (workers(client, "").await?, workers(client, quorus_engine::BUILTIN_QUEUE).await?);
        let connected = external.workers.iter().chain(&built_in.workers).filter(|worker| worker.region == region && worker.in_use > 0);
        // The region of a disconnected worker is unknown, so the drain waits until it connects again or its leases end.
        let busy: Vec<&WorkerInfo> = connected.chain(&built_in.absent).collect();
        let leads = status.shards.iter().filter(|shard| nodes_in(&status, region).any(|node| node.node_id == shard.leader_node)).count();
        // A node that answers, but has not named its workers, may have busy ones.
        let is_unknown = status.nodes.iter().any(|node| node.reachable && external.missing_nodes.contains(&node.node_id))
            || status.shards.iter().any(|shard| shard.leader_node == 0 || built_in.missing_nodes.contains(&shard.leader_node));
        quiet = if is_drained && leads == 0 && busy.is_empty() && !is_unknown { quiet + 1 } else { 0 };
        if quiet == QUIET_ANSWERS {
            return Ok(match loss_of(&status, region).filter(|loss| !loss.survived) {
                Some(loss) => format!("{region} is drained. Don't stop its nodes now: {}.", loss_effect(&status, loss)),
                None => format!("{region} is drained. Its nodes and workers may be stopped."),
            });
        }
        let slots = busy.iter().map(|worker| worker.in_use as usize).sum();
        let progress = format!("draining {region}: {} and {} left", plural(leads, "leadership"), plural(slots, "busy slot"));
        let state = |worker: &WorkerInfo| if worker.node_id == 0 { ", which is not connected" } else { "" };
        let names: String =
            busy.iter().map(|worker| format!("waits for the attempts of worker {}{}\n", worker.name, state(worker))).collect();
        wait.report(progress, || if names.is_empty() { moves::obstacles([]) } else { names });
    }
}

/// The queues that have a worker in a region, and none elsewhere that gets tasks.
fn unserved_queues<'w>(workers: &'w [WorkerInfo], region: &str) -> Vec<&'w str> {
    let is_served =
        |queue: &String| workers.iter().any(|worker| worker.region != region && worker.drained.is_none() && worker.queues.contains(queue));
    let here = workers.iter().filter(|worker| worker.region == region).flat_map(|worker| &worker.queues);
    Vec::from_iter(here.filter(|queue| !is_served(queue)).map(String::as_str).collect::<BTreeSet<_>>())
}

/// The connected workers of a queue. Without a queue, all except the built-in ones.
async fn workers(client: &Client, queue: &str) -> Result<v1::ListWorkersResponse, Failure> {
    Ok(client.list_workers(v1::ListWorkersRequest { queue: queue.to_owned() }).await?)
}

/// The regions that have a node or one of these workers, or are drained.
fn regions<'a>(status: &'a GetClusterStatusResponse, workers: &'a [WorkerInfo]) -> Vec<&'a str> {
    let of_nodes = status.nodes.iter().filter_map(|node| node.labels.get(quorus_proto::REGION_LABEL));
    let all = of_nodes.chain(workers.iter().map(|worker| &worker.region)).chain(status.drained_regions.keys());
    Vec::from_iter(all.map(String::as_str).filter(|region| !region.is_empty()).collect::<BTreeSet<_>>())
}

fn must_exist(region: &str, status: &GetClusterStatusResponse, workers: &[WorkerInfo]) -> Result<(), Failure> {
    let known = regions(status, workers);
    if known.contains(&region) {
        return Ok(());
    }
    let hint =
        if known.is_empty() { "give the nodes the label `region`".to_owned() } else { format!("its regions are {}", known.join(", ")) };
    Err(Failure::new(quorus_sdk::exit_code::NOT_FOUND, format!("the cluster has no region {region:?}")).hint(hint))
}

fn nodes_in<'a>(status: &'a GetClusterStatusResponse, region: &str) -> impl Iterator<Item = &'a NodeStatus> {
    status.nodes.iter().filter(move |node| node.labels.get(quorus_proto::REGION_LABEL).is_some_and(|label| label == region))
}

fn shards_led(status: &GetClusterStatusResponse, region: &str) -> usize {
    nodes_in(status, region).map(|node| node.shards_led as usize).sum()
}

fn loss_of<'a>(status: &'a GetClusterStatusResponse, region: &str) -> Option<&'a v1::PlaceLoss> {
    status.losses.iter().find(|loss| loss.place.as_ref().is_some_and(|place| place.region == region && place.zone.is_empty()))
}

/// Prints the answer to a change for programs, or a text for people.
fn conclude(globals: &Globals, answer: Value, text: &str) -> Result<(), Failure> {
    if globals.output == Format::Table {
        term::remark(globals, text);
        return Ok(());
    }
    term::print_as(globals, || answer, String::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_unserved_if_its_other_workers_are_drained() {
        let worker = |region: &str, queues: &[&str], is_drained: bool| WorkerInfo {
            region: region.to_owned(),
            queues: queues.iter().map(|queue| (*queue).to_owned()).collect(),
            drained: is_drained.then(v1::Switched::default),
            ..WorkerInfo::default()
        };
        let workers = [worker("eu", &["a", "b", "c"], false), worker("us", &["a", "d"], false), worker("ap", &["b"], true)];
        assert_eq!(unserved_queues(&workers, "eu"), ["b", "c"]);
    }
}
