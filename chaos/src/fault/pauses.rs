//! Measures what users notice of a sick node: `--pauses`. One client and one worker are connected to that node when the
//! fault begins, and another pair to a healthy one. Each client starts ten runs a second: a task, a timer, and a task.
//! For a lost region, the sick node is one of its nodes.
//!
//! | figure | meaning |
//! |---|---|
//! | `start_ms` | the longest time for which a start was not answered |
//! | `step_ms` | the longest time from that answer to the first task |
//! | `timer_ms` | the longest delay of the task after the timer |
//! | `slowdown_percent` | the median time from a start to its first task, from ten seconds after the fault began, as a share of that before the fault |
//! | `lost_runs` | runs whose start failed, or that did not reach their last task |
//! | `repeated_steps` | tasks that were executed more than once |
//! | `unnamed` | 1 if the status of a healthy node never named the sick one with its cause |
//! | `later_elections` | with `--again`: by how much the terms rose after the first time |
//!
//! The runs of the measurement are not part of the evidence.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use quorus_chaos_base::view::View;
use quorus_check::record::figure;
use quorus_sdk::{Client, Output, TaskContext, Worker, v1};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep},
};

use super::{name::FaultName, order::Order};
use crate::stage::{
    card::{Card, LinkCard},
    target::TargetArgs,
};

const START_EVERY: Duration = Duration::from_millis(100);
const TIMER: Duration = Duration::from_millis(200);
/// How long runs are measured before the fault, and after it.
const AROUND: Duration = Duration::from_secs(3);
/// How long the last runs may take.
const ENDS_WITHIN: Duration = Duration::from_secs(30);
/// From then on, a node that is only slow must not matter.
const ADAPTED_AFTER: Duration = Duration::from_secs(10);
/// The pause before a fault is made again. A node that has failed only once gets leaderships back within it.
const AGAIN_AFTER: Duration = Duration::from_secs(9);
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// What became of one run.
#[derive(Default)]
struct Run {
    asked: Option<Instant>,
    answered: Option<Instant>,
    /// The executions of its two tasks.
    executed: [Vec<Instant>; 2],
}

/// The nodes with their addresses.
type Addresses = Vec<(u64, String)>;
type Runs = Arc<Mutex<BTreeMap<String, Run>>>;

/// Makes a fault `again + 1` times on one node, and returns the figures. They are also added to the cluster's folder.
pub(super) async fn measure(mut order: Order, target: &TargetArgs, again: u64) -> anyhow::Result<BTreeMap<String, u64>> {
    let nodes = target.nodes()?;
    ensure!(nodes.len() >= 3, "--pauses needs three nodes");
    let (sick, healthy, reached) = if order.kind == FaultName::RegionLost.as_str() {
        of_region(&order, target)?
    } else {
        let (sick, healthy) = of_node(&mut order, &nodes).await?;
        (sick, healthy, nodes.clone())
    };

    let (runs, mut load) = (Runs::default(), JoinSet::new());
    let (mut workers, prefix) = (JoinSet::new(), format!("unrecorded-pauses-{}", std::process::id()));
    for node in [sick, healthy] {
        let (endpoints, name) = (endpoints_from(&reached, node), format!("{prefix}-{node}"));
        let client = Client::with_endpoints(endpoints.clone())?;
        let revision = define(&client, &name).await?;
        connect_worker(&endpoints, &name, &runs, &mut workers).await?;
        load.spawn(start_runs(client, name, revision, runs.clone()));
    }
    let witness = Client::with_endpoints(endpoints_from(&nodes, healthy).into_iter().take(1))?;
    let reads = order.parameters.get("read-ms").is_some_and(|ms| ms != "0");
    let reader = Client::with_endpoints(endpoints_from(&nodes, sick).into_iter().take(1))?;
    let oldest = if reads { oldest_runs(&witness).await? } else { Vec::new() };
    sleep(AROUND).await;

    let (mut remote, began) = (target.remote().await?, Instant::now());
    let (mut is_named, mut terms, mut ended) = (false, None, began);
    for time in 0..=again {
        if time > 0 {
            terms.get_or_insert(View::take(nodes.clone()).await.terms());
            sleep(AGAIN_AFTER).await;
        }
        let made = remote.make(&order).await?;
        for run in &oldest {
            let request = v1::GetRunHistoryRequest { namespace: run.namespace.clone(), run_id: run.run_id.clone(), ..Default::default() };
            let reader = reader.clone();
            load.spawn(async move { drop(reader.run_history(request).await) });
        }
        let watch = async {
            loop {
                is_named |= witness.cluster_status().await.is_ok_and(|status| names(&status, sick, &order.kind));
                sleep(LOOK_EVERY).await;
            }
        };
        tokio::select! {
            over = remote.wait(made.fault) => drop(over?),
            () = watch => {}
        }
        ended = Instant::now();
    }
    sleep(AROUND).await;
    load.abort_all();
    let until = Instant::now() + ENDS_WITHIN;
    while Instant::now() < until && runs.lock().values().any(|run| run.executed[1].is_empty()) {
        sleep(LOOK_EVERY).await;
    }

    let mut figures = figures(&runs.lock(), began, ended);
    figures.insert("unnamed".to_owned(), u64::from(!is_named));
    if let Some(before) = terms {
        let after = View::take(nodes).await.terms();
        figures.insert("later_elections".to_owned(), after.values().sum::<u64>().saturating_sub(before.values().sum()));
    }
    if let Some(folder) = target.folder() {
        figure::add(folder, figures.iter().map(|(name, value)| (format!("pauses.{name}"), *value)))?;
    }
    Ok(figures)
}

/// Chooses the sick node and a healthy one, and aims the order.
async fn of_node(order: &mut Order, nodes: &[(u64, String)]) -> anyhow::Result<(u64, u64)> {
    let leader = View::take(nodes.to_vec()).await.leaders().get(&1).copied().context("shard 1 has no leader")?;
    let followers: Vec<u64> = nodes.iter().map(|(node, _)| *node).filter(|node| *node != leader).collect();
    let sick = match order.target.as_deref() {
        None | Some("leader") => leader,
        Some("follower") => followers[0],
        Some(other) => other
            .parse()
            .ok()
            .filter(|node| nodes.iter().any(|(known, _)| known == node))
            .context("--pauses needs --node leader, follower or NUMBER")?,
    };
    // A bridge reaches all. So it is the healthy node, and the sick one is cut off from the third.
    let healthy = followers[usize::from(sick != followers[1])];
    order.target = Some(if order.kind == FaultName::PartitionBridge.as_str() { healthy } else { sick }.to_string());
    Ok((sick, healthy))
}

/// Chooses a node of the region that is lost, and another one. Also returns the addresses at which the nodes are as far away as
/// for the stage's clients.
fn of_region(order: &Order, target: &TargetArgs) -> anyhow::Result<(u64, u64, Addresses)> {
    let region = order.target.as_deref().context("--pauses needs --region NAME")?;
    let region = region.strip_prefix("region:").unwrap_or(region);
    let card = Card::read(target.folder().context("regions need a cluster of `quorus-chaos cluster up`")?)?;
    let node = |is_lost: bool| card.nodes.iter().find(|node| (node.region == region) == is_lost).map(|node| node.id);
    let (sick, healthy) = node(true).zip(node(false)).with_context(|| format!("`{region}` is not one of several regions"))?;
    let reached = |link: &LinkCard| Some((link.name.strip_prefix("link-client-")?.parse().ok()?, format!("127.0.0.1:{}", link.port)));
    Ok((sick, healthy, card.links.iter().filter_map(reached).collect()))
}

/// The endpoints of all nodes, that of `first` first. They are spelled in another way than the nodes do, so that neither
/// the client nor the worker moves to the leader.
fn endpoints_from(nodes: &[(u64, String)], first: u64) -> Vec<String> {
    let mut nodes = nodes.to_vec();
    nodes.sort_by_key(|(node, _)| *node != first);
    nodes.into_iter().map(|(_, endpoint)| endpoint.replace("127.0.0.1", "localhost")).collect()
}

/// Runs whose histories a node has to read from its disk, if it was restarted lately. New runs need no such read.
async fn oldest_runs(client: &Client) -> anyhow::Result<Vec<v1::Run>> {
    let listed = client.list_runs(v1::ListRunsRequest { page_size: 1_000, ..Default::default() }).await.context("listing old runs")?;
    Ok(listed.runs.into_iter().rev().take(50).collect())
}

/// Applies a workflow whose queue has its name. Returns the revision.
async fn define(client: &Client, name: &str) -> anyhow::Result<u64> {
    let (task, timer) = (format!("task: {{type: note, queue: {name}}}"), TIMER.as_millis());
    let steps =
        format!("{{id: first, {task}}}, {{id: sleep, needs: [first], wait: {{for: {timer}ms}}}}, {{id: second, needs: [sleep], {task}}}");
    let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{retention: 10s, steps: [{steps}]}}\n");
    let definition = Some(v1::apply_workflow_request::Definition::Source(v1::Source { text, name: "pauses.yaml".to_owned() }));
    Ok(client
        .apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() })
        .await
        .context("preparing the measurement")?
        .revision)
}

/// Starts a worker at the first endpoint. A worker chooses its node by chance, so this tries until it is there.
async fn connect_worker(endpoints: &[String], name: &str, runs: &Runs, workers: &mut JoinSet<()>) -> anyhow::Result<()> {
    let node = Client::with_endpoints(endpoints[..1].to_vec())?;
    for number in 0..60 {
        let (runs, own_name) = (runs.clone(), format!("{name}-{number}"));
        let note = move |context: TaskContext| {
            let executed = usize::from(context.task().step == "second");
            runs.lock().entry(context.task().run_id.clone()).or_default().executed[executed].push(Instant::now());
            async { Ok(Output::from(serde_json::Value::Null)) }
        };
        let worker = Worker::builder(endpoints.to_vec()).name(&own_name).queue(name).concurrency(64).register("note", note).build()?;
        let running = workers.spawn(async move { drop(worker.run(std::future::pending()).await) });
        sleep(LOOK_EVERY).await;
        if node.cluster_status().await?.workers.iter().any(|worker| worker.name == own_name) {
            return Ok(());
        }
        running.abort();
    }
    anyhow::bail!("no worker connects to {}", endpoints[0])
}

async fn start_runs(client: Client, workflow: String, min_revision: u64, runs: Runs) {
    let mut ticks = interval(START_EVERY);
    for number in 0..u64::MAX {
        ticks.tick().await;
        let (client, runs, run_id) = (client.clone(), runs.clone(), format!("{workflow}-{number}"));
        let request = v1::StartRunRequest { workflow: workflow.clone(), run_id: run_id.clone(), min_revision, ..Default::default() };
        runs.lock().entry(run_id.clone()).or_default().asked = Some(Instant::now());
        tokio::spawn(async move {
            if client.start_run(request).await.is_ok() {
                runs.lock().entry(run_id).or_default().answered = Some(Instant::now());
            }
        });
    }
}

/// True if a status names the sick node, with the cause of this kind of fault.
fn names(status: &v1::GetClusterStatusResponse, sick: u64, kind: &str) -> bool {
    let Some(node) = status.nodes.iter().find(|node| node.node_id == sick) else { return false };
    let says = |words: &[&str]| node.problems.iter().any(|problem| words.iter().any(|word| problem.contains(word)));
    match kind {
        "disk-full" => says(&["almost full"]),
        "disk-slow" => says(&["is slow", "hangs"]),
        "pause" => !node.reachable,
        _ => {
            !node.reachable
                || !node.unreachable_nodes.is_empty()
                || status.nodes.iter().any(|other| other.unreachable_nodes.contains(&sick))
        }
    }
}

fn figures(runs: &BTreeMap<String, Run>, began: Instant, ended: Instant) -> BTreeMap<String, u64> {
    let whole = |run: &Run| Some([run.asked?, run.answered?, *run.executed[0].first()?, *run.executed[1].first()?]);
    let times: Vec<[Instant; 4]> = runs.values().filter_map(whole).collect();
    let longest = |from: usize, less: Duration| {
        let longest = times.iter().map(|times| times[from + 1].duration_since(times[from]).saturating_sub(less)).max();
        u64::try_from(longest.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    };
    let median = |is_counted: &dyn Fn(Instant) -> bool| {
        let mut latencies: Vec<_> = times.iter().filter(|times| is_counted(times[0])).map(|times| times[2] - times[0]).collect();
        latencies.sort_unstable();
        latencies.get(latencies.len() / 2).map(Duration::as_secs_f64)
    };
    let slowdown = median(&|at| (began + ADAPTED_AFTER..ended).contains(&at)).zip(median(&|at| at < began));
    let figures = [
        ("start_ms", longest(0, Duration::ZERO)),
        ("step_ms", longest(1, Duration::ZERO)),
        ("timer_ms", longest(2, TIMER)),
        ("lost_runs", (runs.len() - times.len()) as u64),
        ("repeated_steps", runs.values().flat_map(|run| &run.executed).filter(|times| times.len() > 1).count() as u64),
    ];
    let slowdown = slowdown.map(|(during, before)| ("slowdown_percent", (100.0 * during / before) as u64));
    figures.into_iter().chain(slowdown).map(|(name, value)| (name.to_owned(), value)).collect()
}
