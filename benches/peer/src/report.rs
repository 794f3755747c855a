//! The result of a comparison: ratios with their spread, as a table and as JSON.

use std::fmt::Write as _;

use serde::{Serialize, Serializer, ser::SerializeStruct as _};

use crate::{compare::Args, load::Load, steady::Held};

/// The system that a figure belongs to, and how that system executed the steps.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Side {
    /// Quorus: tasks that a worker executes.
    Quorus,
    /// The peer: steps in the process of the handler.
    PeerRun,
    /// The peer: calls of another service. This is the closest to a dispatched task of Quorus.
    PeerCall,
}

impl Side {
    pub(crate) fn system(self) -> &'static str {
        if self == Self::Quorus { "quorus" } else { "peer" }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Quorus => "dispatched tasks",
            Self::PeerRun => "steps in its own process",
            Self::PeerCall => "calls of another service",
        }
    }
}

/// The figures of one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Sample {
    pub(crate) concurrency: usize,
    pub(crate) runs: usize,
    pub(crate) steps: usize,
    pub(crate) seconds: f64,
    pub(crate) steps_per_second: f64,
    pub(crate) run_p50_ms: f64,
    pub(crate) run_p99_ms: f64,
    /// The median latency of a run divided by its number of steps, computed in the same way for
    /// both systems.
    pub(crate) step_p50_ms: f64,
}

impl Sample {
    pub(crate) fn new(load: Load, seconds: f64, run_p50_ms: f64, run_p99_ms: f64) -> Self {
        let steps = load.runs * load.steps;
        let (steps_per_second, step_p50_ms) = (steps as f64 / seconds, run_p50_ms / load.steps as f64);
        Self { concurrency: load.concurrency, runs: load.runs, steps, seconds, steps_per_second, run_p50_ms, run_p99_ms, step_p50_ms }
    }
}

/// A measurement with its round and its system.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Measured {
    pub(crate) round: u32,
    pub(crate) side: Side,
    #[serde(flatten)]
    pub(crate) sample: Sample,
    /// The resident memory of each node after the measurement.
    pub(crate) rss_bytes: Vec<Option<u64>>,
}

impl Measured {
    /// Creates the measurement, and prints it to standard error for people who wait.
    pub(crate) fn told(round: u32, side: Side, sample: Sample, rss_bytes: Vec<Option<u64>>) -> Self {
        let Sample { concurrency, steps_per_second, step_p50_ms, .. } = sample;
        let whose = side.system();
        eprintln!(
            "round {round}  {whose:<6}  {:<24}  {concurrency:>5} clients  {steps_per_second:>7.0} steps/s  p50 {step_p50_ms:.2} ms a step",
            side.name()
        );
        Self { round, side, sample, rss_bytes }
    }
}

/// The median and the range of the ratios of all rounds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    pub(crate) fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        let middle = values.len() / 2;
        let upper = *values.get(middle)?;
        let lower = if values.len().is_multiple_of(2) { *values.get(middle - 1)? } else { upper };
        Some(Self { median: (lower + upper) / 2.0, min, max })
    }
}

/// The figures of Quorus divided by those of the peer, at one concurrency.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Ratio {
    pub(crate) against: Side,
    pub(crate) concurrency: usize,
    /// Above 1: Quorus executes more steps.
    pub(crate) steps_per_second: Spread,
    /// Below 1: Quorus takes less time.
    pub(crate) step_p50: Spread,
}

/// The result of a comparison.
#[derive(Clone, Debug)]
pub(crate) struct Report<'a> {
    args: &'a Args,
    cpus: Option<usize>,
    load_average_before: Option<f64>,
    /// True if Quorus was built without optimisation. The peer never is, so the ratios mean nothing
    /// then.
    pub(crate) debug_build: bool,
    /// Of a long load, these are the figures of the second half.
    pub(crate) samples: Vec<Measured>,
    /// Empty in the short comparison.
    pub(crate) long_loads: Vec<Held>,
}

impl Serialize for Report<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut report = serializer.serialize_struct("Report", if self.long_loads.is_empty() { 6 } else { 8 })?;
        report.serialize_field("configuration", self.args)?;
        report.serialize_field("cpus", &self.cpus)?;
        report.serialize_field("load_average_before", &self.load_average_before)?;
        report.serialize_field("debug_build", &self.debug_build)?;
        report.serialize_field("ratios", &self.ratios())?;
        report.serialize_field("samples", &self.samples)?;
        if !self.long_loads.is_empty() {
            report.serialize_field("first_period_ratios", &self.first_periods().ratios())?;
            report.serialize_field("long_loads", &self.long_loads)?;
        }
        report.end()
    }
}

impl<'a> Report<'a> {
    pub(crate) fn begin(args: &'a Args) -> Self {
        let load = std::fs::read_to_string("/proc/loadavg").ok();
        Self {
            args,
            cpus: std::thread::available_parallelism().ok().map(usize::from),
            load_average_before: load.and_then(|text| text.split_whitespace().next()?.parse().ok()),
            debug_build: false,
            samples: Vec::new(),
            long_loads: Vec::new(),
        }
    }

    /// A report whose samples are the first periods of the long loads.
    fn first_periods(&self) -> Self {
        let measured = |held: &Held| Measured { round: held.round, side: held.side, sample: held.first_period, rss_bytes: Vec::new() };
        Self { samples: self.long_loads.iter().map(measured).collect(), long_loads: Vec::new(), ..*self }
    }

    /// The ratios at each concurrency. Only figures of the same round are divided, because other
    /// programs loaded the machine about equally then.
    pub(crate) fn ratios(&self) -> Vec<Ratio> {
        let mut concurrencies: Vec<usize> = self.samples.iter().map(|measured| measured.sample.concurrency).collect();
        concurrencies.sort_unstable();
        concurrencies.dedup();
        let both = concurrencies.into_iter().flat_map(|concurrency| [Side::PeerRun, Side::PeerCall].map(|against| (concurrency, against)));
        both.filter_map(|(concurrency, against)| {
            let pairs: Vec<(Sample, Sample)> = self
                .of(Side::Quorus, concurrency)
                .filter_map(|(round, ours)| {
                    let theirs = self.of(against, concurrency).find(|(other, _)| *other == round)?.1;
                    Some((ours, theirs))
                })
                .collect();
            let spread =
                |figure: fn(&Sample) -> f64| Spread::of(pairs.iter().map(|(ours, theirs)| figure(ours) / figure(theirs)).collect());
            Some(Ratio {
                against,
                concurrency,
                steps_per_second: spread(|sample| sample.steps_per_second)?,
                step_p50: spread(|sample| sample.step_p50_ms)?,
            })
        })
        .collect()
    }

    fn of(&self, side: Side, concurrency: usize) -> impl Iterator<Item = (u32, Sample)> {
        let samples = self.samples.iter().filter(move |measured| measured.side == side && measured.sample.concurrency == concurrency);
        samples.map(|measured| (measured.round, measured.sample))
    }

    fn middle(&self, side: Side, concurrency: usize, figure: fn(&Sample) -> f64) -> f64 {
        let values = self.of(side, concurrency).map(|(_, sample)| figure(&sample)).collect();
        Spread::of(values).map_or(f64::NAN, |spread| spread.median)
    }

    /// The result as tables for people.
    pub(crate) fn table(&self) -> String {
        let mut text: String = self.long_loads.iter().map(|held| held.table() + "\n").collect();
        if !self.long_loads.is_empty() {
            text += &format!("the first period\n{}\nthe second half\n", self.first_periods().ratio_table());
        }
        text += &self.ratio_table();
        if self.debug_build {
            text.push_str("\nremark: our programs were built without optimisation, the peer's were not: these ratios say nothing\n");
        }
        text
    }

    fn ratio_table(&self) -> String {
        let mut text = String::new();
        let spread = |Spread { median, min, max }: Spread| format!("{median:.2} [{min:.2}-{max:.2}]");
        let mut line = |cells: [String; 6]| {
            let [against, clients, rates, ratio, latencies, latency_ratio] = cells;
            // Writing to a string can't fail.
            let _ = writeln!(text, "{against:<26} {clients:>7}  {rates:>17}  {ratio:<19}  {latencies:>17}  {latency_ratio}");
        };
        let head = ["peer's work", "clients", "steps/s ours/its", "ratio", "p50 ms ours/its", "ratio"];
        line(head.map(ToOwned::to_owned));
        for Ratio { against, concurrency, steps_per_second, step_p50 } in self.ratios() {
            let rate = |side| self.middle(side, concurrency, |sample| sample.steps_per_second);
            let latency = |side| self.middle(side, concurrency, |sample| sample.step_p50_ms);
            line([
                against.name().to_owned(),
                concurrency.to_string(),
                format!("{:.0} / {:.0}", rate(Side::Quorus), rate(against)),
                spread(steps_per_second),
                format!("{:.2} / {:.2}", latency(Side::Quorus), latency(against)),
                spread(step_p50),
            ]);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::steady::tests::held;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn args(more: &str) -> Result<Args, clap::Error> {
        let line = format!("x --server s --server-version 1 --quorus-bench q --folder f --out o {more}");
        Cli::try_parse_from(line.split_whitespace()).map(|cli| cli.args)
    }

    fn measured(round: u32, side: Side, seconds: f64, run_p50_ms: f64) -> Measured {
        let load = Load { runs: 10, warm_up: 0, steps: 10, concurrency: 4 };
        Measured { round, side, sample: Sample::new(load, seconds, run_p50_ms, run_p50_ms), rss_bytes: Vec::new() }
    }

    #[test]
    fn ratios_are_taken_within_rounds_and_have_a_spread() {
        let args = args("").unwrap();
        let mut report = Report::begin(&args);
        report.samples = vec![
            measured(1, Side::PeerCall, 8.0, 40.0),
            measured(1, Side::Quorus, 2.0, 10.0),
            measured(2, Side::Quorus, 10.0, 60.0),
            measured(2, Side::PeerCall, 20.0, 120.0),
            measured(3, Side::Quorus, 1.0, 5.0),
        ];
        let [ratio] = report.ratios()[..] else { panic!("{:?}", report.ratios()) };
        assert_eq!((ratio.against, ratio.concurrency), (Side::PeerCall, 4));
        assert_eq!(ratio.steps_per_second, Spread { median: 3.0, min: 2.0, max: 4.0 });
        assert_eq!(ratio.step_p50, Spread { median: 0.375, min: 0.25, max: 0.5 });
        let table = report.table();
        assert!(table.contains("calls of another service") && table.contains("3.00 [2.00-4.00]"), "{table}");
        assert_eq!(serde_json::to_value(&report).unwrap()["ratios"][0]["steps_per_second"]["median"], 3.0);
    }

    #[test]
    fn the_short_comparison_has_nothing_of_the_long_load() {
        let json = serde_json::to_value(Report::begin(&args("").unwrap())).unwrap();
        let fields: Vec<_> = json.as_object().unwrap().keys().collect();
        assert_eq!(fields, ["configuration", "cpus", "load_average_before", "debug_build", "ratios", "samples"]);
        assert_eq!(json["configuration"]["concurrency"], serde_json::json!([1, 64, 256, 1_024]));
        assert!(json["configuration"].get("long_load").is_none());
        assert!(args("--payload 16").is_err() && args("--steady --periods 1").is_err());
    }

    #[test]
    fn a_long_load_has_ratios_for_its_first_period_and_its_second_half() {
        let args = args("--steady").unwrap();
        let mut report = Report::begin(&args);
        for (side, runs) in [(Side::Quorus, [400, 1, 200, 100]), (Side::PeerRun, [100, 1, 50, 50])] {
            let held = held(side, &runs.map(|runs| (runs, 9))).unwrap();
            report.samples.push(Measured { round: 1, side, sample: held.second_half, rss_bytes: Vec::new() });
            report.long_loads.push(held);
        }
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["configuration"]["concurrency"], serde_json::json!([256]));
        assert_eq!(json["first_period_ratios"][0]["steps_per_second"]["median"], 4.0);
        assert_eq!(json["ratios"][0]["steps_per_second"]["median"], 3.0);
        let table = report.table();
        let (first, second) = table.split_once("the second half\n").unwrap();
        assert!(first.contains("400 / 100") && second.contains("150 / 50"), "{table}");
    }

    #[test]
    fn the_median_of_an_odd_number_is_the_one_in_the_middle() {
        assert_eq!(Spread::of(vec![3.0, 1.0, 2.0]), Some(Spread { median: 2.0, min: 1.0, max: 3.0 }));
        assert_eq!(Spread::of(Vec::new()), None);
    }
}
