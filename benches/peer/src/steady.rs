//! The long load: steps pass payloads on, and both systems remove ended runs after the same time.
//!
//! Both are measured in periods, and the same code computes the figures of both from their periods.

use std::{fmt::Write as _, path::PathBuf, time::Duration};

use clap::value_parser;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use crate::{
    load::Load,
    process::{bytes_in, rss_bytes},
    report::{Sample, Side, Spread},
};

/// How often memory and disk are read in a period. Both rise and fall with the merges of a database.
const READINGS: u32 = 12;
/// The stored runs have stopped growing if the second half adds less than this part of its runs.
const GROWTH_MAX: f64 = 0.2;
const MEBIBYTE: f64 = 1_048_576.0;

/// The options of the long load.
#[derive(Clone, Copy, Debug, clap::Args, Serialize)]
#[command(next_help_heading = "The long load")]
pub(crate) struct Steady {
    /// Hold a long load with payloads, while both systems remove ended runs; makes 256 the default of --concurrency
    #[arg(long)]
    pub(crate) steady: bool,
    /// How many periods the load lasts
    #[arg(long, requires = "steady", default_value_t = 10, value_parser = value_parser!(u32).range(2..=1_000))]
    pub(crate) periods: u32,
    /// The length of a period
    #[arg(long, requires = "steady", value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u32).range(1..=3_600))]
    pub(crate) period: u32,
    /// How long both systems keep an ended run
    #[arg(long, requires = "steady", value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u32).range(1..=86_400))]
    pub(crate) retention: u32,
    /// Random bytes that each step hands to the next one
    #[arg(long, requires = "steady", value_name = "BYTES", default_value_t = 1_024, value_parser = value_parser!(u32).range(2..=1 << 20))]
    pub(crate) payload: u32,
}

impl Steady {
    pub(crate) fn is_off(&self) -> bool {
        !self.steady
    }

    /// The duration of this number of periods.
    pub(crate) fn time_of(&self, periods: u32) -> Duration {
        Duration::from_secs(self.period.into()) * periods
    }

    /// Reads memory and disk of the nodes from now on, and returns them for each period.
    pub(crate) async fn usage(&self, pids: Vec<u32>, folders: Vec<PathBuf>) -> anyhow::Result<Vec<Usage>> {
        let (began, mut all) = (Instant::now(), Vec::new());
        for period in 0..self.periods {
            let (mut memory, mut disk) = (Vec::new(), Vec::new());
            for reading in 1..=READINGS {
                sleep_until(began + self.time_of(period) + self.time_of(reading) / READINGS).await;
                memory.extend(pids.iter().filter_map(|pid| rss_bytes(*pid)).max().map(|bytes| bytes as f64));
                disk.extend(folders.iter().map(PathBuf::as_path).map(bytes_in).max().map(|bytes| bytes as f64));
            }
            all.push(Usage { rss_bytes: median(memory), disk_bytes: median(disk) });
        }
        Ok(all)
    }
}

/// What the clients saw in one period. The fields are those of `quorus bench steady`.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Period {
    /// The runs that ended in the period.
    pub(crate) runs: usize,
    pub(crate) steps_per_second: f64,
    /// None if no run ended.
    pub(crate) run_latency_ms: Option<Latency>,
    /// At the end of the period.
    pub(crate) stored_runs: usize,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Latency {
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

/// The medians of the readings of one period. Each reading is that of the node with the most.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Usage {
    rss_bytes: Option<f64>,
    disk_bytes: Option<f64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Line {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    usage: Usage,
}

/// A long load of one system.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Held {
    pub(crate) round: u32,
    pub(crate) side: Side,
    pub(crate) first_period: Sample,
    pub(crate) second_half: Sample,
    /// False if the stored runs were still growing in the second half.
    is_steady: bool,
    periods: Vec<Line>,
    /// The whole result of `quorus bench steady`, with the periods that it may have added. None for the peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) quorus_bench: Option<Value>,
}

impl Held {
    /// Uses only the first `options.periods` periods, so that the figures of both systems are of the same minutes.
    pub(crate) fn new(round: u32, side: Side, load: Load, options: &Steady, periods: &[Period], usage: &[Usage]) -> anyhow::Result<Self> {
        let count = options.periods as usize;
        let Some(periods) = periods.get(..count) else { anyhow::bail!("there are only {} of {count} periods", periods.len()) };
        let sample = |periods: &[Period], name: &str| {
            let latency = |figure: fn(Latency) -> f64| median(periods.iter().filter_map(|one| one.run_latency_ms).map(figure).collect());
            let Some((p50, p99)) = latency(|ms| ms.p50).zip(latency(|ms| ms.p99)) else { anyhow::bail!("no run ended in the {name}") };
            let runs: usize = periods.iter().map(|period| period.runs).sum();
            let rate = periods.iter().map(|period| period.steps_per_second).sum::<f64>() / periods.len() as f64;
            Ok(Sample::new(Load { runs, ..load }, (runs * load.steps) as f64 / rate, p50, p99))
        };
        let (first_period, second_half) = (sample(&periods[..1], "first period")?, sample(&periods[count / 2..], "second half")?);
        let growth = periods[count - 1].stored_runs.saturating_sub(periods[count / 2 - 1].stored_runs);
        let is_steady = (growth as f64) < GROWTH_MAX * second_half.runs as f64;
        let periods = periods.iter().zip(usage).map(|(&period, &usage)| Line { period, usage }).collect();
        Ok(Self { round, side, first_period, second_half, is_steady, periods, quorus_bench: None })
    }

    /// The periods as a table for people.
    pub(crate) fn table(&self) -> String {
        let (first, later) = (self.first_period, self.second_half);
        let mut text = format!("round {}, {}, {} clients\n", self.round, self.side.system(), later.concurrency);
        let cell = |figure: Option<f64>| figure.map_or("-".to_owned(), |figure| format!("{figure:.0}"));
        let mebibytes = |bytes: Option<f64>| cell(bytes.map(|bytes| bytes / MEBIBYTE));
        let mut line = |cells: [String; 7]| text += &(cells.map(|cell| format!("{cell:>12}")).concat() + "\n");
        line(["period", "steps/s", "run p50 ms", "run p99 ms", "stored runs", "memory MiB", "disk MiB"].map(ToOwned::to_owned));
        for (number, Line { period, usage }) in (1..).zip(&self.periods) {
            let (p50, p99) = (cell(period.run_latency_ms.map(|ms| ms.p50)), cell(period.run_latency_ms.map(|ms| ms.p99)));
            let (rate, stored) = (cell(Some(period.steps_per_second)), period.stored_runs.to_string());
            line([format!("{number}"), rate, p50, p99, stored, mebibytes(usage.rss_bytes), mebibytes(usage.disk_bytes)]);
        }
        // Writing to a string can't fail.
        let _ = writeln!(text, "the second half has {:.2} of the first period's rate", later.steps_per_second / first.steps_per_second);
        if !self.is_steady {
            text += "remark: the stored runs were still growing, so this is not the rate with full removal\n";
        }
        if self.side != Side::Quorus {
            text += "remark: the peer's disk includes its whole log, because it has no snapshots and so trims nothing\n";
        }
        text
    }
}

fn median(values: Vec<f64>) -> Option<f64> {
    Spread::of(values).map(|spread| spread.median)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A load of four periods of ten seconds, from the runs and the stored runs of each period.
    pub(crate) fn held(side: Side, periods: &[(usize, usize)]) -> anyhow::Result<Held> {
        let options = Steady { steady: true, periods: 4, period: 10, retention: 10, payload: 16 };
        let period = |&(runs, stored_runs): &(usize, usize)| {
            let run_latency_ms = (runs > 0).then(|| Latency { p50: 1_000.0 / runs as f64, p99: 4_000.0 / runs as f64 });
            Period { runs, steps_per_second: runs as f64, run_latency_ms, stored_runs }
        };
        let usage = [Usage { rss_bytes: Some(3.0 * MEBIBYTE), disk_bytes: None }; 4];
        Held::new(1, side, Load::of(8, 10), &options, &periods.iter().map(period).collect::<Vec<_>>(), &usage)
    }

    #[test]
    fn the_second_half_ignores_periods_that_were_added() {
        let held = held(Side::Quorus, &[(200, 200), (150, 160), (100, 110), (50, 60), (1, 900)]).unwrap();
        let Sample { runs, seconds, steps_per_second, run_p50_ms, run_p99_ms, .. } = held.second_half;
        assert_eq!((runs, seconds, steps_per_second, run_p50_ms, run_p99_ms), (150, 20.0, 75.0, 15.0, 60.0));
        assert_eq!((held.first_period.steps_per_second, held.periods.len(), held.is_steady), (200.0, 4, true));
        assert!(held.table().contains("0.38 of the first") && !held.table().contains("remark"), "{}", held.table());
    }

    #[test]
    fn a_system_that_removes_too_little_gets_a_remark() {
        let held = held(Side::PeerRun, &[(100, 100), (100, 130), (100, 160), (100, 190)]).unwrap();
        assert!(!held.is_steady && held.table().contains("still growing"));
    }

    #[test]
    fn a_period_without_runs_lowers_the_rate_and_a_half_without_runs_is_an_error() {
        assert_eq!(held(Side::Quorus, &[(100, 9), (100, 9), (0, 9), (100, 9)]).unwrap().second_half.steps_per_second, 50.0);
        assert!(held(Side::Quorus, &[(100, 9), (100, 9), (0, 9), (0, 9)]).is_err());
        assert!(held(Side::Quorus, &[(100, 9)]).is_err());
    }
}
