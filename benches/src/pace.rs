//! Decides when runs start, and from when their latencies count.
//!
//! In a closed loop each client starts its next run when its last one has ended, and a latency
//! counts from the start. In an open loop a fixed schedule decides when runs are due, and a latency
//! counts from when the run was *due*, even if the cluster or this tool stood still and the run
//! began later. So a stall counts for every run that was due during it, and not only for the runs
//! that were open (no coordinated omission).

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use indicatif::ProgressBar;
use tokio::{
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until},
};

use crate::latency::Latencies;

/// The loop that starts the runs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Pace {
    /// A closed loop of this many clients, each with one run at a time.
    Closed(usize),
    /// An open loop that starts this many runs a second.
    Open(f64),
}

impl Pace {
    /// The loop that the options ask for. By default a closed loop of `clients` clients.
    pub(crate) fn of(options: quorus_bench_options::Pace, clients: usize) -> Self {
        options.rate.map_or_else(|| Self::Closed(options.concurrency.unwrap_or(clients)), Self::Open)
    }

    /// How many runs may be open at a time. For an open loop this is an estimate: the runs that
    /// start within one second.
    pub(crate) fn at_a_time(self) -> usize {
        match self {
            Self::Closed(clients) => clients,
            Self::Open(rate) => rate.ceil() as usize,
        }
    }
}

/// The times when runs are due, at a constant rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    began: Instant,
    rate: f64,
}

impl Schedule {
    /// A schedule whose first run is due now.
    pub(crate) fn begin(rate: f64) -> Self {
        Self { began: Instant::now(), rate }
    }

    /// The same schedule, later by `part` of the time between two runs, so that several clients
    /// don't start at once.
    pub(crate) fn shifted(self, part: f64) -> Self {
        Self { began: self.began + Duration::from_secs_f64(part / self.rate), ..self }
    }

    /// The time when run `index` is due, counted from 0. It is computed from the beginning of the
    /// schedule, so that rounding errors don't add up.
    pub(crate) fn due(&self, index: usize) -> Instant {
        self.began + Duration::from_secs_f64(index as f64 / self.rate)
    }
}

/// The next run of a client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Turn {
    /// The number of the client.
    pub(crate) client: usize,
    /// The number of the run.
    pub(crate) number: usize,
}

/// The context of an error if the cluster did not accept the start of a run. It has the reason.
#[derive(Debug)]
pub(crate) struct Refused(pub(crate) String);

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster did not accept the start")
    }
}

/// The result of several runs.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) elapsed: Duration,
    /// Of the runs that succeeded.
    pub(crate) latencies: Latencies,
    /// The reason for each run that was refused, by its number.
    pub(crate) refused: BTreeMap<usize, String>,
}

impl Outcome {
    fn new() -> anyhow::Result<Self> {
        Ok(Self { elapsed: Duration::ZERO, latencies: Latencies::new()?, refused: BTreeMap::new() })
    }

    /// Records the latency or the refusal of a run. Returns any other error.
    fn record(&mut self, number: usize, ended: anyhow::Result<Duration>) -> anyhow::Result<()> {
        match ended {
            Ok(latency) => self.latencies.record(latency),
            Err(error) => {
                let Some(Refused(reason)) = error.downcast_ref::<Refused>() else { return Err(error) };
                self.refused.insert(number, reason.clone());
            }
        }
        Ok(())
    }

    /// How many runs were refused, by reason.
    pub(crate) fn refusals(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for reason in self.refused.values() {
            *counts.entry(reason.clone()).or_default() += 1;
        }
        counts
    }
}

/// Executes the runs with these numbers, and counts those that are refused. Stops at any other error. Fails, too, if all
/// runs were refused, because then there is nothing to measure.
pub(crate) async fn drive<R, F>(pace: Pace, numbers: Range<usize>, bar: &ProgressBar, run: R) -> anyhow::Result<Outcome>
where
    R: Fn(Turn) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let (began, runs) = (Instant::now(), numbers.len());
    let outcome = match pace {
        Pace::Closed(clients) => closed(clients, numbers, bar, run).await?,
        Pace::Open(rate) => open(rate, numbers, bar, run).await?,
    };
    ensure!(runs == 0 || outcome.refused.len() < runs, "the cluster accepted no start: {:?}", outcome.refusals());
    Ok(Outcome { elapsed: began.elapsed(), ..outcome })
}

async fn closed<R, F>(clients: usize, numbers: Range<usize>, bar: &ProgressBar, run: R) -> anyhow::Result<Outcome>
where
    R: Fn(Turn) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let next = Arc::new(AtomicUsize::new(numbers.start));
    let mut loops = JoinSet::new();
    for client in 0..clients.min(numbers.len()) {
        let (next, bar, run, end) = (next.clone(), bar.clone(), run.clone(), numbers.end);
        loops.spawn(async move {
            let mut outcome = Outcome::new()?;
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= end {
                    return anyhow::Ok(outcome);
                }
                let began = Instant::now();
                let ended = run(Turn { client, number }).await;
                outcome.record(number, ended.map(|()| began.elapsed()))?;
                bar.inc(1);
            }
        });
    }
    let mut outcome = Outcome::new()?;
    while let Some(one) = loops.join_next().await {
        let one = one.context("a client panicked")??;
        outcome.latencies.add(&one.latencies);
        outcome.refused.extend(one.refused);
    }
    Ok(outcome)
}

async fn open<R, F>(rate: f64, numbers: Range<usize>, bar: &ProgressBar, run: R) -> anyhow::Result<Outcome>
where
    R: Fn(Turn) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let schedule = Schedule::begin(rate);
    let mut outcome = Outcome::new()?;
    let mut runs = JoinSet::new();
    let ended = |one: Result<(usize, anyhow::Result<Duration>), JoinError>, outcome: &mut Outcome| {
        let (number, latency) = one.context("a run panicked")?;
        outcome.record(number, latency)?;
        bar.inc(1);
        anyhow::Ok(())
    };
    for (index, number) in numbers.enumerate() {
        let due = schedule.due(index);
        loop {
            tokio::select! {
                // A run that is due starts first, even if many other runs have ended.
                biased;
                () = sleep_until(due) => break,
                Some(one) = runs.join_next() => ended(one, &mut outcome)?,
            }
        }
        let run = run.clone();
        runs.spawn(async move { (number, run(Turn { client: index, number }).await.map(|()| due.elapsed())) });
    }
    while let Some(one) = runs.join_next().await {
        ended(one, &mut outcome)?;
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::sleep;

    use super::*;

    /// A server that answers within a millisecond, but stands still from second 1 to second 2.
    async fn serve(began: Instant) -> anyhow::Result<()> {
        let now = began.elapsed();
        if (1_000..2_000).contains(&now.as_millis()) {
            sleep_until(began + Duration::from_secs(2)).await;
        }
        sleep(Duration::from_millis(1)).await;
        Ok(())
    }

    async fn latencies(pace: Pace, runs: usize) -> Latencies {
        let began = Instant::now();
        let bar = ProgressBar::hidden();
        drive(pace, 0..runs, &bar, move |_| serve(began)).await.unwrap().latencies
    }

    #[tokio::test(start_paused = true)]
    async fn in_an_open_loop_a_stall_counts_for_every_run_that_was_due_in_it() {
        let latencies = latencies(Pace::Open(100.0), 300).await;
        let summary = latencies.summary().unwrap();
        assert_eq!(summary.count, 300);
        // A third of the runs were due in the second without answers. On average they waited for
        // half a second.
        assert!((0.62..0.68).contains(&latencies.part_below(Duration::from_millis(20))), "{summary:?}");
        assert!((0.81..0.85).contains(&latencies.part_below(Duration::from_millis(510))), "{summary:?}");
        assert!((990.0..1_010.0).contains(&summary.max), "{summary:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn in_a_closed_loop_it_counts_once_for_each_client() {
        let latencies = latencies(Pace::Closed(2), 3_000).await;
        assert_eq!(latencies.summary().unwrap().count, 3_000);
        let late = (1.0 - latencies.part_below(Duration::from_millis(20))) * 3_000.0;
        assert!((late - 2.0).abs() < 0.5, "{late} late ones");
    }

    #[tokio::test(start_paused = true)]
    async fn runs_of_an_open_loop_start_when_they_are_due_although_none_has_ended() {
        let began = Instant::now();
        let started = Arc::new(Mutex::new(Vec::new()));
        let noted = started.clone();
        let run = move |turn: Turn| {
            noted.lock().push((turn.number, began.elapsed().as_millis()));
            async {
                sleep(Duration::from_secs(60)).await;
                Ok(())
            }
        };
        let outcome = drive(Pace::Open(4.0), 7..11, &ProgressBar::hidden(), run).await.unwrap();
        assert_eq!(*started.lock(), [(7, 0), (8, 250), (9, 500), (10, 750)]);
        assert_eq!(outcome.elapsed.as_millis(), 60_750);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_failure_ends_it() {
        let run = |turn: Turn| async move { if turn.number == 3 { anyhow::bail!("no") } else { Ok(()) } };
        for pace in [Pace::Closed(2), Pace::Open(10.0)] {
            let error = drive(pace, 0..100, &ProgressBar::hidden(), run).await.unwrap_err();
            assert_eq!(error.to_string(), "no");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_schedule_does_not_drift() {
        let schedule = Schedule::begin(3.0);
        let first = schedule.due(0);
        assert_eq!((schedule.due(3_000_000) - first).as_secs(), 1_000_000);
        assert_eq!((schedule.shifted(0.5).due(0) - first).as_millis(), 166);
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_counted_and_the_load_goes_on() {
        let run = |turn: Turn| async move {
            if turn.number.is_multiple_of(4) {
                return Err(anyhow::anyhow!("busy").context(Refused("OVERLOADED".to_owned())).context("run r"));
            }
            Ok(())
        };
        for pace in [Pace::Closed(2), Pace::Open(10.0)] {
            let outcome = drive(pace, 0..100, &ProgressBar::hidden(), run).await.unwrap();
            assert_eq!(outcome.refusals(), BTreeMap::from([("OVERLOADED".to_owned(), 25)]));
            assert_eq!(outcome.latencies.summary().unwrap().count, 75);
            let error = drive(pace, 4..5, &ProgressBar::hidden(), run).await.unwrap_err();
            assert!(error.to_string().contains("accepted no start"), "{error}");
        }
    }
}
