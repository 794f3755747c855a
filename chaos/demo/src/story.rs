//! The actions of the demo, in their order.

use std::{collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{audit, cluster::Cluster, probe, probe::Probe, process::Programs, workers::Workers};
use quorus_proto::v1::{
    self, EventType, GetRunRequest, Payload, Run, StartRunRequest, WatchRunRequest, apply_workflow_request::Definition,
};
use quorus_sdk::Client;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, interval, sleep, timeout},
};

use crate::{Options, Outcome, Stage, replacement::replace, show, showcase};

const FAN: &str = include_str!("../../../examples/fan.yaml");
const HELLO: &str = include_str!("../../../examples/hello.yaml");

/// How long processes may take to start, also on a busy machine.
pub(super) const READY_PATIENCE: Duration = Duration::from_secs(30);
/// Number of attempts of the big run that are leased before the leader is killed: the first step
/// and a part of the fan.
const KILL_AFTER_LEASES: usize = 4;
/// How long the killed node stays down. The rest of the fan, the retry and the wait happen without
/// it.
const ABSENCE: Duration = Duration::from_secs(3);
/// Pause between the starts of two small runs, so that some start before, during and after the
/// failure.
const SMALL_RUN_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the demo. The processes that it starts are stored in `stage`, and the caller stops them.
pub(super) async fn tell(stage: &mut Stage, folder: &Path, options: &Options) -> anyhow::Result<Outcome> {
    show::begin();
    let programs = Programs::borrow_into(folder)?;
    let cluster = stage.cluster.insert(Cluster::plan(&programs.quorusd, folder, 3, &options.flags)?);
    if options.open {
        showcase::prepare(cluster);
    }
    cluster.start_all()?;
    cluster.wait_ready(READY_PATIENCE).await.context("starting the nodes")?;
    let endpoints = cluster.endpoints();
    for (id, pid) in cluster.pids() {
        show::note(&format!("node {id} is ready (pid {pid})"));
    }
    let client = Client::with_endpoints(endpoints.clone())?;
    let workers = stage.workers.insert(Workers::start(&programs.quorus, folder, &endpoints, 2, 4)?);
    show::note(&format!("two workers, four tasks at a time each (pids {:?})", workers.pids()));

    let hello_revision = apply(&client, "examples/hello.yaml", HELLO).await?;
    let fan_revision = apply(&client, "examples/fan.yaml", FAN).await?;
    let probe_ids = probe::ids_by_group(&client).await.context("preparing the probe")?;
    let input = serde_json::json!({ "dir": folder.join("files") });
    let big = start(&client, "fan", "big", &input, fan_revision).await?;
    show::note(&format!("run 'big' of workflow 'fan': {} steps on real files, owned by shard {}", big.steps_total, big.shard));
    // The console is that of another node, because the leader is killed next.
    let led = led_shard(&client, big.shard).await?;
    if let Some((_, address)) = cluster.ids().into_iter().zip(cluster.http_addresses()).find(|(id, _)| *id != led.leader_node) {
        show::note(&format!("watch it in a browser: http://{address}/ui/run?id=big"));
    }
    let (mut leases, big_ended) = follow(&client);
    let probe = Probe::start(&endpoints, probe_ids.get(&led.group()).context("no probe for the group")?)?;
    let small = tokio::spawn(start_small_runs(client.clone(), options.small_runs, hello_revision));

    leases.wait_for(|count| *count >= KILL_AFTER_LEASES).await.context("the big run ended before the leader of its shard was killed")?;
    let leader = led_shard(&client, big.shard).await?.leader_node;
    if big_ended.is_finished() {
        bail!("the big run ended before the leader of its shard was killed");
    }
    cluster.kill(leader).await?;
    show::shout(&format!("kill -9 node {leader}, the leader of shard {} and of the other shards of its Raft group", big.shard));
    sleep(ABSENCE).await;
    let pid = cluster.start_node(leader)?;
    show::shout(&format!("node {leader} starts again (pid {pid})"));

    big_ended.await?.context("following the big run")?;
    let mut accepted = small.await?.context("starting small runs")?;
    accepted.insert(big.run_id);
    let mut runs = Vec::new();
    for id in &accepted {
        runs.push(client.wait_run("default", id).await.with_context(|| format!("waiting for run {id}"))?);
    }
    show::note(&format!("all {} runs have ended", runs.len()));
    let probe = probe.finish().await?;
    cluster.wait_ready(READY_PATIENCE).await.context("waiting for the node that was killed")?;
    cluster.must_live()?;
    replace(cluster, &client, leader, options).await?;
    workers.must_live()?;

    // The audit uses the final state as a quorum confirms it, not the state that was streamed.
    let mut finals = Vec::new();
    for id in &accepted {
        finals.push(client.get_run(GetRunRequest { run_id: id.clone(), ..GetRunRequest::default() }).await?);
    }
    Ok(Outcome { audit: audit::audit(&accepted, &finals, &workers.entries()?), probe })
}

async fn apply(client: &Client, name: &str, text: &str) -> anyhow::Result<u64> {
    let source = v1::Source { text: text.to_owned(), name: name.to_owned() };
    let request = v1::ApplyWorkflowRequest { definition: Some(Definition::Source(source)), ..Default::default() };
    Ok(client.apply_workflow(request).await.with_context(|| format!("applying {name}"))?.revision)
}

/// Starts a run, on a node that knows the definitions up to `min_revision`.
pub(super) async fn start(client: &Client, workflow: &str, id: &str, input: &serde_json::Value, min_revision: u64) -> anyhow::Result<Run> {
    let request = StartRunRequest {
        workflow: workflow.to_owned(),
        run_id: id.to_owned(),
        request_id: format!("demo-{id}"),
        input: Some(Payload { data: input.to_string().into(), encoding: "json".to_owned() }),
        min_revision,
        ..StartRunRequest::default()
    };
    client.start_run(request).await.with_context(|| format!("starting run {id}"))?.run.context("the answer has no run")
}

/// Starts small runs one after another, and returns their ids. Fails if any start is not
/// acknowledged.
async fn start_small_runs(client: Client, count: u32, revision: u64) -> anyhow::Result<BTreeSet<String>> {
    let mut accepted = BTreeSet::new();
    let mut pace = interval(SMALL_RUN_INTERVAL);
    for number in 1..=count {
        pace.tick().await;
        let run = start(&client, "hello", &format!("small-{number}"), &serde_json::json!({ "name": number.to_string() }), revision).await?;
        accepted.insert(run.run_id);
    }
    Ok(accepted)
}

/// Prints the history of the big run while it happens. Returns the number of attempts leased so
/// far, and a task that ends with the run.
fn follow(client: &Client) -> (watch::Receiver<usize>, JoinHandle<anyhow::Result<()>>) {
    let (leases, counted) = watch::channel(0);
    let mut history = client.watch_run(WatchRunRequest { run_id: "big".to_owned(), ..WatchRunRequest::default() });
    let task = tokio::spawn(async move {
        while let Some(item) = history.next().await? {
            for event in &item.events {
                show::event(event);
                if event.r#type() == EventType::StepLeased {
                    leases.send_modify(|count| *count += 1);
                }
            }
        }
        Ok(())
    });
    (counted, task)
}

/// Waits until a shard has a leader, and returns its status.
async fn led_shard(client: &Client, shard: u32) -> anyhow::Result<v1::ShardStatus> {
    let deadline = Instant::now() + READY_PATIENCE;
    while Instant::now() < deadline {
        let status = timeout(READY_PATIENCE, client.cluster_status()).await.context("asking for the cluster's status")??;
        if let Some(led) = status.shards.into_iter().find(|one| one.shard == shard && one.leader_node > 0) {
            return Ok(led);
        }
        sleep(Duration::from_millis(50)).await;
    }
    bail!("shard {shard} has no leader")
}
