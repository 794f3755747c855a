//! Measures a cluster while a fault is in force: for how long shards complete no start of a run, and what the
//! replication does. On request, it also starts runs as load.
//!
//! | figure | meaning |
//! |---|---|
//! | `gap_ms` | the longest time in which a shard completed no start; measured for some of the shards that the targets led when the fault began; for `join`, of all shards |
//! | `starts_per_second` | runs that were started as load |
//! | `elections` | by how much the terms of all groups have risen |
//! | `snapshots_installed` | copies of a group's state that were sent to another node |
//! | `snapshots_broken` | copies that broke before they were complete |
//!
//! The figures go to a file in the cluster's folder, and from there into the evidence of a game day. The runs that
//! are started for the measurement are not part of the evidence.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use quorus_chaos_base::{
    probe::{self, MEASURING, Probe},
    view::View,
};
use quorus_check::record::figure;
use quorus_node_base::net::http_client;
use quorus_proto::v1::StartRunRequest;
use quorus_sdk::Client;
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::stage::target::TargetArgs;

/// The largest number of shards whose gap is measured. Each one costs about a hundred starts per second, which is
/// much for a debug build.
const PROBES_MAX: usize = if cfg!(debug_assertions) { 1 } else { 3 };
/// How long the shards are measured before the fault begins, and after it is over.
const AROUND: Duration = Duration::from_millis(500);
/// Time limit for a node to return its metrics.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two batches of runs that are started as load.
const LOAD_EVERY: Duration = Duration::from_millis(10);
/// How many of their starts may be unanswered at the same time. With fewer, the load would fall whenever the cluster
/// is slow for a moment.
const UNDER_WAY_MAX: usize = 2_048;
/// Number of clients that start these runs. A node accepts a limited number of calls on each connection.
const LOAD_CLIENTS: usize = 12;
/// The metric that counts the copies of shards.
const SNAPSHOTS: &str = "quorus_raft_snapshots_total{";

/// A measurement that has begun.
pub(super) struct Meter {
    target: TargetArgs,
    began: Instant,
    before: Counts,
    probes: Vec<Probe>,
    load: Option<Load>,
}

/// The counters of the nodes, which begin with the start of each process.
#[derive(Default)]
struct Counts {
    /// The term of each group, without group 0.
    terms: BTreeMap<u32, u64>,
    /// How many snapshots each node has sent, by the outcome.
    snapshots: BTreeMap<(u64, String), u64>,
}

/// A task that starts runs as load until this value is dropped.
struct Load {
    started: Arc<AtomicU64>,
    _task: AbortOnDropHandle<()>,
}

impl Meter {
    /// Begins to measure. `nodes` are those whose shards are measured. `starts_per_second` is the number of runs to start
    /// as load; 0 for none.
    pub(super) async fn start(target: &TargetArgs, nodes: &[u64], starts_per_second: u64) -> anyhow::Result<Self> {
        let endpoints = target.endpoints()?;
        let led: Vec<u32> = View::take(target.nodes()?).await.led_by(nodes).into_iter().filter(|shard| *shard > 0).collect();
        // The last shard is among them, because each split of its group moves it to the new one.
        let shards = led.iter().copied().rev().step_by(led.len().div_ceil(PROBES_MAX).max(1)).collect();
        let ids = probe::ids_by_shard(&Client::with_endpoints(endpoints.clone())?, &shards).await.context("preparing the measurement")?;
        let probes = ids.values().map(|id| Probe::start(&endpoints, id)).collect::<Result<Vec<_>, _>>()?;
        let load = if starts_per_second == 0 { None } else { Some(Load::start(&endpoints, starts_per_second)?) };
        sleep(AROUND).await;
        Ok(Self { target: target.clone(), began: Instant::now(), before: Counts::take(target).await?, probes, load })
    }

    /// Ends the measurement. `kind` is the kind of the fault. Returns the figures, and adds them to the cluster's folder.
    pub(super) async fn finish(self, kind: &str) -> anyhow::Result<BTreeMap<String, u64>> {
        sleep(AROUND).await;
        let mut figures = BTreeMap::new();
        if let Some(load) = &self.load {
            let per_second = load.started.load(Ordering::Relaxed) as f64 / self.began.elapsed().as_secs_f64();
            figures.insert("starts_per_second".to_owned(), per_second as u64);
        }
        let mut gap: Option<Duration> = None;
        for probe in self.probes {
            gap = gap.max(Some(probe.finish().await?.gap));
        }
        if let Some(gap) = gap {
            figures.insert("gap_ms".to_owned(), u64::try_from(gap.as_millis())?);
        }
        let after = Counts::take(&self.target).await?;
        figures.extend(after.since(&self.before));
        if let Some(folder) = self.target.folder() {
            figure::add(folder, figures.iter().map(|(name, value)| (format!("{kind}.{name}"), *value)))?;
        }
        Ok(figures)
    }
}

impl Counts {
    async fn take(target: &TargetArgs) -> anyhow::Result<Self> {
        let mut counts = Self { terms: View::take(target.nodes()?).await.terms(), ..Self::default() };
        let client = http_client::builder().timeout(PATIENCE).build().context("making a client")?;
        for node in target.cards()?.into_iter().filter(|node| node.pid.is_some()) {
            let asked = client.get(format!("http://{}/metrics", node.http)).send().await;
            // A node that is down or hangs returns no metrics, and is left out.
            let Ok(answer) = asked else { continue };
            let text = answer.text().await.unwrap_or_default();
            for (outcome, count) in snapshots(&text) {
                *counts.snapshots.entry((node.id, outcome)).or_default() += count;
            }
        }
        Ok(counts)
    }

    /// Computes the figures from the counters before the fault and those after it.
    fn since(&self, before: &Self) -> BTreeMap<String, u64> {
        let risen = self.terms.iter().map(|(shard, term)| term.saturating_sub(before.terms.get(shard).copied().unwrap_or(*term)));
        let mut figures = BTreeMap::from([("elections".to_owned(), risen.sum())]);
        for outcome in ["installed", "broken"] {
            let sent = self.snapshots.iter().filter(|((_, known), _)| known == outcome);
            // A node that was restarted counts from 0 again.
            let sent = sent.map(|(key, count)| count.saturating_sub(before.snapshots.get(key).copied().unwrap_or(0)));
            figures.insert(format!("snapshots_{outcome}"), sent.sum());
        }
        figures
    }
}

/// How many snapshots of shards a node has sent according to its metrics, by the outcome. Group 0 is left out.
fn snapshots(metrics: &str) -> Vec<(String, u64)> {
    let lines = metrics.lines().filter_map(|line| line.strip_prefix(SNAPSHOTS)).filter(|line| !line.contains("group=\"0\""));
    let read = |line: &str| {
        let outcome = line.split_once("outcome=\"")?.1.split('"').next()?;
        Some((outcome.to_owned(), line.rsplit(' ').next()?.parse().ok()?))
    };
    lines.filter_map(read).collect()
}

impl Load {
    fn start(endpoints: &[String], per_second: u64) -> anyhow::Result<Self> {
        // Each client begins with another node, and changes to the next one if the fault hits that node.
        let client = |first| Client::with_endpoints(endpoints.iter().cycle().skip(first).take(endpoints.len()).cloned());
        let clients = (0..LOAD_CLIENTS).map(client).collect::<Result<Vec<_>, _>>()?;
        let started = Arc::new(AtomicU64::new(0));
        let counted = started.clone();
        let task = async move {
            let places = Arc::new(Semaphore::new(UNDER_WAY_MAX));
            let (mut calls, mut turn, begin) = (JoinSet::new(), 0_usize, Instant::now());
            let mut ticks = interval(LOAD_EVERY);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut due = 0;
            loop {
                ticks.tick().await;
                let all = (begin.elapsed().as_secs_f64() * per_second as f64) as u64;
                for _ in std::mem::replace(&mut due, all)..all {
                    // If too many starts are unanswered, because the cluster is slow, this one is left out.
                    let Ok(place) = places.clone().try_acquire_owned() else { break };
                    turn += 1;
                    let (client, counted) = (clients[turn % clients.len()].clone(), counted.clone());
                    calls.spawn(async move {
                        let request = StartRunRequest { workflow: MEASURING.to_owned(), ..StartRunRequest::default() };
                        if client.start_run(request).await.is_ok() {
                            counted.fetch_add(1, Ordering::Relaxed);
                        }
                        drop(place);
                    });
                }
                while calls.try_join_next().is_some() {}
            }
        };
        Ok(Self { started, _task: AbortOnDropHandle::new(tokio::spawn(task)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_of_shards_are_counted_by_their_outcome() {
        let metrics = "# TYPE quorus_raft_snapshots_total counter\n\
                       quorus_raft_snapshots_total{group=\"0\",outcome=\"installed\"} 4\n\
                       quorus_raft_snapshots_total{group=\"1\",outcome=\"installed\"} 2\n\
                       quorus_raft_snapshots_total{group=\"2\",outcome=\"broken\"} 1\n\
                       quorus_raft_term{group=\"1\"} 7\n";
        assert_eq!(snapshots(metrics), [("installed".to_owned(), 2), ("broken".to_owned(), 1)]);
        let counts = |term, installed| Counts { terms: [(1, term)].into(), snapshots: [((2, "installed".to_owned()), installed)].into() };
        let figures = counts(5, 4).since(&counts(3, 1));
        assert_eq!(figures.into_values().collect::<Vec<_>>(), [2, 0, 3], "elections, broken, installed");
        assert_eq!(counts(5, 1).since(&counts(5, 4))["snapshots_installed"], 0, "the node was restarted");
    }
}
