//! `fault overload --times 2,5`: measures the capacity of a cluster, offers multiples of it, and measures how the cluster
//! bears that.
//!
//! | figure | meaning |
//! |---|---|
//! | `capacity_per_second` | the highest rate of finished runs before the overload |
//! | `times`, `offered_per_second` | the multiple of the capacity, and the starts per second that follow from it |
//! | `accepted_starts`, `refused_starts` | starts that were accepted, and those refused with a delay |
//! | `failed_starts` | starts with another error, or without an answer within their deadline |
//! | `slowest_answer_ms` | the longest time from when a start was due to its answer |
//! | `slowest_run_ms` | the same to the last task of its run, for runs that finished before the last start was answered |
//! | `finished_per_second` | runs that finished per second of the overload |
//! | `unhindered_per_second` | the same without an overload: the mean of the measurements before and after it |
//! | `finished_percent` | the first of these two, as a percentage of the second |
//! | `recovery_ms` | the time after the overload until all accepted runs have finished, and single runs are fast again |
//! | `elections` | by how much the terms of all groups have risen |
//! | `memory_mib` | the most resident memory that a node has had since its start; only on Linux |
//!
//! The load comes from this process, and goes to the nodes' own addresses. The process of a stage has the proxies between
//! the nodes, so a load in it, or through it, would delay their heartbeats.

use std::{collections::BTreeMap, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use parking_lot::Mutex;
use quorus_chaos_base::view::View;
use quorus_check::{figure_in_words, record::figure};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::chains::{AT_A_TIME, Capacity, Chains, EACH, Miss, purge};
use crate::{
    experiment::{library, read::read},
    fault::{Order, home},
    load::verb::told_to_end,
    stage::target::TargetArgs,
};

/// How long a new cluster may take to spread its leaders. That changes terms, too.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
/// Pause before the cluster is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// The starts that are due within this time are sent together. One by one, the load would take much of the nodes' CPU time.
const TOGETHER: Duration = Duration::from_millis(20);
/// Number of runs, one after the other, that show how fast the cluster is without load.
const SAMPLES: usize = 5;
/// Single runs are fast again if their median takes at most twice as long as before, plus this time.
const NOISE: Duration = Duration::from_millis(100);
/// The recovery is not waited for any longer than this, once all accepted runs have finished.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// The settings of a sustained overload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::fault) struct Sustained {
    /// The multiples of the capacity, which are offered one after the other.
    pub(in crate::fault) times: Vec<u64>,
    /// Judges the figures at once, instead of recording them for a game day.
    pub(in crate::fault) judge: bool,
}

/// Shows figures, and judges or records them.
struct Figures<'a> {
    target: &'a TargetArgs,
    /// The limits by which the figures are judged. None if they are recorded.
    limits: Option<BTreeMap<String, u64>>,
    all_kept: bool,
}

/// The answers to the starts of one overload.
#[derive(Debug, Default)]
struct Answers {
    accepted: u64,
    refused: u64,
    /// Numbers of failed starts, by reason.
    failed: BTreeMap<String, u64>,
    slowest: Duration,
    slowest_run: Duration,
}

impl Sustained {
    /// Runs the command. `order` is the fault, which is in force once for each multiple.
    pub(in crate::fault) async fn run(&self, order: &Order, target: &TargetArgs) -> anyhow::Result<ExitCode> {
        let mut figures = Figures { target, limits: self.judge.then(shipped_limits).transpose()?, all_kept: true };
        // The stage starts no runs itself, and ends the fault if this process ends.
        let order = Order { parameters: [("count".to_owned(), "0".to_owned())].into(), tied: true, ..order.clone() };
        let endpoints: Vec<String> = target.nodes()?.into_iter().map(|(_, address)| format!("http://{address}")).collect();
        let load = async |chains: &Chains| {
            tokio::select! {
                done = self.measure(chains, &order, &mut figures) => done,
                told = told_to_end() => told.and(Err(anyhow!("interrupted"))),
            }
        };
        Chains::with(&endpoints, load).await?;
        purge(&endpoints).await.context("removing the runs of the load")?;
        Ok(if figures.all_kept { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    async fn measure(&self, chains: &Chains, order: &Order, figures: &mut Figures<'_>) -> anyhow::Result<()> {
        let target = figures.target;
        let mut terms = settled(target).await?;
        let usual = single_runs(chains).await?.context("the cluster does not accept single runs, although there is no overload yet")?;
        let highest = chains.capacity(&AT_A_TIME, EACH).await?;
        let capacity = highest.runs_per_second();
        // A cluster does not keep the best rate of its first seconds: its files begin to be merged, and the speed of a shared
        // machine drifts. So an overload is compared with the times right before and after it.
        let lasting = (Duration::from_millis(order.for_ms.unwrap_or_default()) / 3).max(EACH);
        let unhindered = async || chains.capacity(&[highest.at_a_time], lasting).await.map(Capacity::runs_per_second);
        let mut before = unhindered().await?;
        figures.add(&[("capacity_per_second", capacity.round() as u64), ("elections", elections(target, &mut terms).await?)])?;
        for times in &self.times {
            let rate = capacity * *times as f64;
            figures.add(&[("times", *times), ("offered_per_second", rate.round() as u64)])?;
            let (ended, finished) = overload(chains, order, rate, figures).await?;
            let recovery = recovered(chains, usual).await?.saturating_duration_since(ended);
            let after = unhindered().await?;
            let mean = f64::midpoint(std::mem::replace(&mut before, after), after);
            let mut last = vec![
                ("finished_per_second", finished.round() as u64),
                ("unhindered_per_second", mean.round() as u64),
                ("finished_percent", (100.0 * finished / mean) as u64),
                ("recovery_ms", millis(recovery)),
                ("elections", elections(target, &mut terms).await?),
            ];
            last.extend(memory_mib(target)?.map(|most| ("memory_mib", most)));
            figures.add(&last)?;
        }
        Ok(())
    }
}

/// Offers `rate` starts per second while the fault is in force, and waits for the accepted runs. Returns when the fault
/// ended, and how many runs finished per second until then.
async fn overload(chains: &Chains, order: &Order, rate: f64, figures: &mut Figures<'_>) -> anyhow::Result<(Instant, f64)> {
    let mut remote = figures.target.remote().await?;
    let made = remote.make(order).await?;
    let answers = Arc::new(Mutex::new(Answers::default()));
    let (began, before, mut runs) = (Instant::now(), chains.finished(), JoinSet::new());
    let mut offered = 0;
    let start = |due| {
        offered += 1;
        // The set would otherwise keep every run that has ended. A stall also fails the runs that are waited for below.
        while runs.try_join_next().is_some() {}
        runs.spawn(one_run(chains.clone(), due, answers.clone()));
    };
    offer(rate, start, remote.wait(made.fault)).await?;
    let ended = Instant::now();
    let finished_per_second = (chains.finished() - before) as f64 / (ended - began).as_secs_f64();
    // Each start has a deadline, so this ends.
    while answers.lock().count() < offered {
        sleep(Duration::from_millis(10)).await;
    }
    let answered = std::mem::take(&mut *answers.lock());
    for (reason, count) in &answered.failed {
        anstream::eprintln!("{count} starts failed: {reason}");
    }
    figures.add(&[
        ("accepted_starts", answered.accepted),
        ("refused_starts", answered.refused),
        ("failed_starts", answered.failed.values().sum()),
        ("slowest_answer_ms", millis(answered.slowest)),
        ("slowest_run_ms", millis(answered.slowest_run)),
    ])?;
    runs.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    Ok((ended, finished_per_second))
}

/// Calls `start` `rate` times a second, with the time at which each call was due, until `until` is ready. Calls that are
/// late are made up for, so the rate depends neither on the cluster nor on this process.
async fn offer<T>(rate: f64, mut start: impl FnMut(Instant), until: impl Future<Output = T>) -> T {
    let (began, mut until) = (Instant::now(), std::pin::pin!(until));
    let mut number = 0_u64;
    let due = |number: u64| began + Duration::from_secs_f64(number as f64 / rate);
    loop {
        tokio::select! {
            biased;
            over = &mut until => return over,
            () = sleep_until(due(number)) => {}
        }
        let last = due(number) + TOGETHER;
        while due(number) < last {
            start(due(number).min(Instant::now()));
            number += 1;
        }
    }
}

async fn one_run(chains: Chains, due: Instant, answers: Arc<Mutex<Answers>>) -> anyhow::Result<()> {
    let started = chains.start(due).await;
    answers.lock().note(started.as_ref().err(), due.elapsed());
    if let Ok(ended) = started {
        chains.end_of(ended).await?;
        let mut answers = answers.lock();
        answers.slowest_run = answers.slowest_run.max(due.elapsed());
    }
    Ok(())
}

impl Answers {
    fn note(&mut self, miss: Option<&Miss>, took: Duration) {
        match miss {
            None => self.accepted += 1,
            Some(Miss::Refused) => self.refused += 1,
            Some(Miss::Failed(reason)) => *self.failed.entry(reason.clone()).or_default() += 1,
        }
        self.slowest = self.slowest.max(took);
    }

    fn count(&self) -> u64 {
        self.accepted + self.refused + self.failed.values().sum::<u64>()
    }
}

/// The median time of some runs, one after the other. None if one of them is not accepted.
async fn single_runs(chains: &Chains) -> anyhow::Result<Option<Duration>> {
    let mut took = Vec::new();
    for _ in 0..SAMPLES {
        let began = Instant::now();
        let Ok(ended) = chains.start(began).await else { return Ok(None) };
        chains.end_of(ended).await?;
        took.push(began.elapsed());
    }
    took.sort_unstable();
    Ok(Some(took[SAMPLES / 2]))
}

/// The time from which on single runs were about as fast as `usual`, or at which this gave up.
async fn recovered(chains: &Chains, usual: Duration) -> anyhow::Result<Instant> {
    let limit = Instant::now() + RECOVERY_MAX;
    loop {
        let began = Instant::now();
        if began >= limit || single_runs(chains).await?.is_some_and(|median| median <= 2 * usual + NOISE) {
            return Ok(began);
        }
        sleep(ASK_AGAIN).await;
    }
}

/// Waits until the leaders are where they will stay, and returns the terms.
async fn settled(target: &TargetArgs) -> anyhow::Result<BTreeMap<u32, u64>> {
    let limit = Instant::now() + SETTLED_WITHIN;
    loop {
        let view = View::take(target.nodes()?).await;
        let strays = home::strays(&view);
        if strays.is_empty() {
            return Ok(terms(&view));
        }
        ensure!(Instant::now() < limit, "the leaders are not spread evenly after {} s: {}", SETTLED_WITHIN.as_secs(), strays.join("; "));
        sleep(ASK_AGAIN).await;
    }
}

/// By how much the terms have risen since `known`, which then has the present ones.
async fn elections(target: &TargetArgs, known: &mut BTreeMap<u32, u64>) -> anyhow::Result<u64> {
    let now = terms(&View::take(target.nodes()?).await);
    ensure!(known.keys().all(|group| now.contains_key(group)), "no node tells the terms of all groups; see the logs of the nodes");
    let before = std::mem::replace(known, now);
    Ok(known.values().sum::<u64>().saturating_sub(before.values().sum()))
}

/// The latest term of each group, with group 0.
fn terms(view: &View) -> BTreeMap<u32, u64> {
    let groups = view.answers.values().flatten().flat_map(|answer| &answer.shards);
    let system = groups.filter(|group| group.shard == 0).map(|group| (0, group.term)).max();
    view.terms().into_iter().chain(system).collect()
}

/// The most memory that any node has had. None if the system does not tell it for each node.
fn memory_mib(target: &TargetArgs) -> anyhow::Result<Option<u64>> {
    let of_node = |pid: Option<u32>| peak_mib(&std::fs::read_to_string(format!("/proc/{}/status", pid?)).ok()?);
    let peaks: Option<Vec<u64>> = target.cards()?.into_iter().map(|node| of_node(node.pid)).collect();
    Ok(peaks.into_iter().flatten().max())
}

fn peak_mib(status: &str) -> Option<u64> {
    let kibibytes: u64 = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes / 1024)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// What the shipped experiment `overload` expects.
fn shipped_limits() -> anyhow::Result<BTreeMap<String, u64>> {
    let entry = library::shipped().into_iter().find(|entry| entry.name == "overload");
    Ok(entry.and_then(|entry| read(&entry.text).0).context("the experiment `overload` is not shipped")?.game_day.expects)
}

impl Figures<'_> {
    fn add(&mut self, figures: &[(&str, u64)]) -> anyhow::Result<()> {
        let named: Vec<(String, u64)> = figures.iter().map(|(name, value)| (format!("overload.{name}"), *value)).collect();
        let Some(limits) = &self.limits else {
            anstream::println!("{}", serde_json::to_string(&named.iter().cloned().collect::<BTreeMap<_, _>>())?);
            return figure::add(self.target.folder().context("the figures need a cluster with a folder")?, named);
        };
        for (name, value) in &named {
            let (words, kept) = figure_in_words(name, *value, limits, !cfg!(debug_assertions));
            anstream::println!("{words}");
            self.all_kept &= kept;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{GetClusterStatusResponse, ShardStatus};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn starts_that_are_late_are_made_up_for_and_keep_the_time_at_which_they_were_due() {
        let began = Instant::now();
        let mut starts = Vec::new();
        let until = async {
            sleep(Duration::from_millis(300)).await;
            // The process stands still for a second.
            tokio::time::advance(Duration::from_secs(1)).await;
            sleep(Duration::from_millis(100)).await;
        };
        offer(4.0, |due| starts.push((due - began).as_millis()), until).await;
        assert_eq!(starts, [0, 250, 500, 750, 1_000, 1_250]);
    }

    #[test]
    fn an_election_in_group_0_counts_too() {
        let answer = |terms: [u64; 2]| {
            let shards =
                (0..).zip(terms).map(|(shard, term)| ShardStatus { shard, group: Some(shard), term, ..ShardStatus::default() }).collect();
            Some(GetClusterStatusResponse { shards, ..GetClusterStatusResponse::default() })
        };
        let view = View { answers: [(1, answer([3, 1])), (2, answer([2, 5])), (3, None)].into() };
        assert_eq!(terms(&view), BTreeMap::from([(0, 3), (1, 5)]));
    }

    #[test]
    fn the_shipped_experiment_has_a_limit_for_each_promise_in_all_builds() {
        let limits = shipped_limits().unwrap();
        let memory = |kibibytes: u64| peak_mib(&format!("VmPeak:\t9 kB\nVmHWM:\t {kibibytes} kB\nVmRSS:\t1 kB\n")).unwrap();
        for (name, good, bad) in [
            ("elections", 0, 1),
            ("failed_starts", 0, 1),
            ("finished_percent", 80, 79),
            ("memory_mib", memory((1 << 20) - 1), memory(1 << 20)),
            ("recovery_ms", 10_000, 10_001),
        ] {
            let kept = |value| figure_in_words(&format!("overload.{name}"), value, &limits, false).1;
            assert!(kept(good) && !kept(bad), "{name}");
        }
    }
}
