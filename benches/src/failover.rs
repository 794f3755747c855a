//! `failover`: measures how long each client gets no answer when a node stops under load.
//!
//! Each client has its own connection and its own schedule, and one run open at a time, like a
//! service that does one thing after another. The runs are spread over all shards, so every client
//! uses the shards that the stopped node led. The client library repeats failed calls on other
//! nodes. A run that becomes due while another one is open starts right after it, but its latency
//! counts from when it was due.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_bench_options::{Configuration, Failover};
use quorus_sdk::Client;
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    gaps::Gaps,
    latency::{Latencies, Summary},
    pace::{Outcome, Pace, Schedule, Turn},
    phase::{self, Measured, Ready},
    target::{READY_PATIENCE, Target},
    workload::Workload,
};

/// Leaderships count as settled after this long without a change.
const STILL: Duration = Duration::from_secs(2);
/// The time between two looks at the leaderships.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// With fewer nodes there is no majority after one of them stops.
const NODES_MIN: u64 = 3;

/// The figures of all events.
#[derive(Debug)]
pub(crate) struct Failovers {
    pub(crate) measured: Measured,
    /// The distribution of the longest gaps: one gap for each client and event.
    pub(crate) gaps: Option<Summary>,
    pub(crate) events: Vec<Event>,
}

/// One stop of a node, and what the clients saw of it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Event {
    pub(crate) node: u64,
    /// How many shards the node led.
    pub(crate) shards_led: usize,
    /// Whether a node that was asked to stop did so in order. None after `kill -9`.
    pub(crate) stopped_in_order: Option<bool>,
    /// For each client, the longest time without an answer from the event on.
    pub(crate) gap_ms: Vec<f64>,
    /// The longest time without an answer before the event, of all clients. It shows which gaps are
    /// not caused by the failover.
    pub(crate) gap_before_ms: f64,
    /// Runs that succeeded.
    pub(crate) done: usize,
    /// Runs that were due but had no answer when the measurement ended. Their latencies are
    /// unknown. More than one for each client means a backlog.
    pub(crate) unanswered: usize,
    /// Runs that failed after the client library gave up.
    pub(crate) failed: usize,
    /// The error of one of these runs.
    pub(crate) failure: Option<String>,
}

/// Refuses options that would stop nodes of another cluster, or leave this one without a majority.
pub(crate) fn check(configuration: &Configuration, failover: &Failover) -> Result<(), String> {
    match configuration.options.cluster {
        None => Err("failover kills nodes, and only those that it started itself: add --cluster 3".to_owned()),
        Some(nodes) if nodes < NODES_MIN => {
            Err(format!("a cluster of {nodes} has no majority after a node stops: use --cluster 3 or more"))
        }
        Some(nodes) if failover.node.is_some_and(|node| !(1..=nodes).contains(&node)) => {
            Err(format!("--node is a number from 1 to {nodes}"))
        }
        Some(_) => Ok(()),
    }
}

/// Stops a node as often as the options say, and measures how long the clients get no answer.
pub(crate) async fn run(configuration: &Configuration, failover: &Failover, target: &mut Target) -> anyhow::Result<Failovers> {
    let workload = match usize::from(failover.steps) {
        0 => Workload::start(),
        steps => Workload::chain(steps, &configuration.options.queue),
    };
    // Each client has a connection of its own, unless the options say otherwise.
    let mut connected = configuration.clone();
    connected.options.connections.get_or_insert(failover.clients);
    let warm_up = configuration.options.warm_up.unwrap_or(failover.clients);
    // Only runs that are due within the planned time have step latencies. A measurement that takes
    // longer adds runs without them.
    let due = failover.rate * (failover.before + failover.after) as f64 * (failover.clients * failover.events) as f64;
    let mut ready = Ready::prepare(&connected, target, workload, warm_up + due.ceil() as usize, failover.clients).await?;
    let bar = phase::progress(configuration, "failover", warm_up + due.ceil() as usize);
    ready.drive(Pace::Closed(failover.clients), 0..warm_up, &bar).await.context("warming up")?;
    let ready = Arc::new(ready);
    let begin = ready.begin(target).await?;
    let next = Arc::new(AtomicUsize::new(warm_up));

    let (mut latencies, mut gaps, mut elapsed) = (Latencies::new()?, Latencies::new()?, Duration::ZERO);
    let mut events = Vec::new();
    for number in 0..failover.events {
        bar.println(format!("event {} of {}", number + 1, failover.events));
        let (event, seen) = event(failover, target, &ready, &next, &bar).await.with_context(|| format!("event {}", number + 1))?;
        seen.clients.iter().for_each(|client| gaps.record(client.gaps.after));
        latencies.add(&seen.latencies);
        elapsed += seen.elapsed;
        events.push(event);
    }
    bar.finish_and_clear();
    let done = events.iter().map(|event| event.done).sum::<usize>();
    let outcome = Outcome { elapsed, latencies, refused: Default::default() };
    // Every run has the same number of steps, so any numbers give the right sum.
    let measured = ready.end(target, &begin, &outcome, 0..done).await?;
    if let Some(ready) = Arc::into_inner(ready) {
        ready.stop().await?;
    }
    Ok(Failovers { measured, gaps: gaps.summary(), events })
}

/// What all clients saw during one event.
struct EventResult {
    clients: Vec<ClientResult>,
    latencies: Latencies,
    elapsed: Duration,
}

async fn event(
    failover: &Failover,
    target: &mut Target,
    ready: &Arc<Ready>,
    next: &Arc<AtomicUsize>,
    bar: &indicatif::ProgressBar,
) -> anyhow::Result<(Event, EventResult)> {
    // After an event some leaderships move back to the restarted node. The next event waits for
    // that, because otherwise it would measure both effects.
    let leaders = settled(ready.load.clients.of(0)).await?;
    let node = failover.node.or_else(|| leads_most(&leaders)).context("no shard has a leader")?;
    let cluster = target.own().context("this tool did not start the nodes")?;
    let (stop, happened, began) = (CancellationToken::new(), Arc::new(AtomicBool::new(false)), Instant::now());
    let mut loops = JoinSet::new();
    for client in 0..failover.clients {
        let schedule = Schedule::begin(failover.rate).shifted(client as f64 / failover.clients as f64);
        let watched = ClientLoop { ready: ready.clone(), next: next.clone(), stop: stop.clone(), happened: happened.clone() };
        let bar = bar.clone();
        loops.spawn(async move { watched.client(client, schedule, &bar).await });
    }
    sleep(Duration::from_secs(failover.before)).await;
    happened.store(true, Ordering::Release);
    if failover.graceful {
        cluster.ask_to_stop(node)?;
    } else {
        cluster.kill(node).await?;
    }
    sleep(Duration::from_secs(failover.after)).await;
    stop.cancel();
    let mut seen = EventResult { clients: Vec::new(), latencies: Latencies::new()?, elapsed: Duration::ZERO };
    while let Some(one) = loops.join_next().await {
        let (one, latencies) = one.context("a client panicked")??;
        seen.latencies.add(&latencies);
        seen.clients.push(one);
    }
    seen.elapsed = began.elapsed();
    let stopped_in_order = cluster.left(node).await;
    cluster.must_live()?;
    cluster.start_node(node)?;
    cluster.wait_ready(READY_PATIENCE).await.with_context(|| format!("starting node {node} again"))?;

    let millis = |duration: Duration| duration.as_secs_f64() * 1_000.0;
    seen.clients.sort_by_key(|client| client.client);
    let event = Event {
        node,
        shards_led: leaders.values().filter(|leader| **leader == node).count(),
        stopped_in_order,
        gap_ms: seen.clients.iter().map(|client| millis(client.gaps.after)).collect(),
        gap_before_ms: seen.clients.iter().map(|client| millis(client.gaps.before)).fold(0.0, f64::max),
        done: seen.clients.iter().map(|client| client.done).sum(),
        unanswered: seen.clients.iter().map(|client| client.unanswered).sum(),
        failed: seen.clients.iter().map(|client| client.failed).sum(),
        failure: seen.clients.iter().find_map(|client| client.failure.clone()),
    };
    if event.done == 0 {
        bail!("no run was done in {:.1} s; {}", seen.elapsed.as_secs_f64(), event.failure.as_deref().unwrap_or("none failed either"));
    }
    Ok((event, seen))
}

/// What one client saw during one event.
#[derive(Debug)]
struct ClientResult {
    client: usize,
    gaps: Gaps,
    done: usize,
    unanswered: usize,
    failed: usize,
    failure: Option<String>,
}

/// What the loop of a client needs during one event.
struct ClientLoop {
    ready: Arc<Ready>,
    next: Arc<AtomicUsize>,
    stop: CancellationToken,
    happened: Arc<AtomicBool>,
}

impl ClientLoop {
    async fn client(self, client: usize, schedule: Schedule, bar: &indicatif::ProgressBar) -> anyhow::Result<(ClientResult, Latencies)> {
        let mut latencies = Latencies::new()?;
        let mut seen = ClientResult { client, gaps: Gaps::begin(schedule.due(0)), done: 0, unanswered: 0, failed: 0, failure: None };
        for index in 0.. {
            let due = schedule.due(index);
            let run = async {
                sleep_until(due).await;
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                self.ready.load.run(Turn { client, number }).await
            };
            let answer = tokio::select! {
                answer = run => answer,
                () = self.stop.cancelled() => {
                    let now = Instant::now();
                    seen.unanswered = (index..).take_while(|index| schedule.due(*index) <= now).count();
                    break;
                }
            };
            match answer {
                Ok(()) => {
                    seen.gaps.answered(Instant::now(), self.happened.load(Ordering::Acquire));
                    seen.done += 1;
                    latencies.record(due.elapsed());
                    bar.inc(1);
                }
                Err(error) => {
                    seen.failed += 1;
                    seen.failure.get_or_insert_with(|| format!("{error:#}"));
                }
            }
        }
        seen.gaps.end(Instant::now(), self.happened.load(Ordering::Acquire));
        Ok((seen, latencies))
    }
}

/// Waits until every shard has a leader and no leadership has moved for [`STILL`]. Returns the
/// leader of each shard.
async fn settled(client: &Client) -> anyhow::Result<BTreeMap<u32, u64>> {
    let deadline = Instant::now() + READY_PATIENCE;
    let mut last = (BTreeMap::new(), Instant::now());
    loop {
        let status = client.cluster_status().await.context("asking for the leaders")?;
        let leaders: BTreeMap<u32, u64> = status.shards.iter().map(|shard| (shard.shard, shard.leader_node)).collect();
        if leaders != last.0 || leaders.is_empty() || leaders.values().any(|leader| *leader == 0) {
            last = (leaders, Instant::now());
        } else if last.1.elapsed() >= STILL {
            // Group 0 executes no runs, so it is left out.
            return Ok(last.0.into_iter().filter(|(shard, _)| *shard > 0).collect());
        }
        if Instant::now() > deadline {
            bail!("leaders have not settled after {} s: {:?}", READY_PATIENCE.as_secs(), last.0);
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// The node that leads the most shards. Of several such nodes, the one with the lowest id.
fn leads_most(leaders: &BTreeMap<u32, u64>) -> Option<u64> {
    let mut led = BTreeMap::<u64, usize>::new();
    leaders.values().for_each(|node| *led.entry(*node).or_default() += 1);
    led.into_iter().max_by_key(|(node, led)| (*led, std::cmp::Reverse(*node))).map(|(node, _)| node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_that_leads_the_most_goes() {
        assert_eq!(leads_most(&BTreeMap::from([(1, 3), (2, 2), (3, 2), (4, 3)])), Some(2));
        assert_eq!(leads_most(&BTreeMap::new()), None);
    }
}
