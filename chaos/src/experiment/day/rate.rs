//! Fits the workload of a game day to the speed of its cluster.
//!
//! A workload that the cluster can't keep up with does not end in time, and then nothing is proven. So the rate of an
//! experiment is only an upper limit.

use anyhow::Context as _;
use quorus_workload::{
    mix::Mix,
    model::{Definition, Kind, Step},
    plan::Catalogue,
    tasks::QUEUE,
};
use serde::{Deserialize, Serialize};

use super::super::game_day::Load;

/// The share of the measured steps per second that the workload may ask for. Its steps cost more than the measured
/// ones, because clients read the runs and workers write ledgers. The cluster must also catch up after each fault.
const SHARE: f64 = 0.25;

/// What the command line has set. It is not changed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Given {
    /// True if `--rate` was given.
    pub rate: bool,
    /// True if `--runs` was given.
    pub runs: bool,
}

/// A workload that was chosen from a measurement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The steps per second that the cluster executed in the measurement.
    pub steps_per_second: u64,
    /// The rate of the experiment.
    pub rate_max: u64,
    /// The chosen workload.
    pub load: Load,
}

impl Choice {
    /// Lowers the rate of `planned` to what the cluster can do, but not below 1. The number of runs falls with it, so
    /// that the workload lasts as long as planned.
    pub fn new(planned: &Load, given: Given, seed: u64, steps_per_second: u64) -> anyhow::Result<Self> {
        let mix = Mix::named(&planned.mix).with_context(|| format!("there is no mix `{}`", planned.mix))?;
        let catalogue = Catalogue::draw(&mix, seed, QUEUE)?;
        let workflows = catalogue.startable();
        let all_steps: u64 = workflows.iter().map(|workflow| steps(&workflow.definition, &catalogue)).sum();
        let bearable = SHARE * steps_per_second as f64 * workflows.len() as f64 / all_steps.max(1) as f64;
        let rate_max = planned.rate.max(1);
        let rate = (bearable as u64).clamp(1, rate_max);
        let runs = if given.runs { planned.runs } else { planned.runs.saturating_mul(rate).div_ceil(rate_max) };
        Ok(Self { steps_per_second, rate_max, load: Load { rate, runs, ..planned.clone() } })
    }

    /// Why the rate was chosen, for people.
    pub fn reason(&self) -> String {
        let Self { steps_per_second, rate_max, load } = self;
        format!("{} runs a second of at most {rate_max}: the cluster executed {steps_per_second} steps a second", load.rate)
    }
}

/// The most steps of a run, with those of its children.
fn steps(definition: &Definition, catalogue: &Catalogue) -> u64 {
    let of_child = |step: &Step| match &step.kind {
        Kind::Child { workflow, .. } => catalogue.get(workflow).map_or(0, |child| steps(&child.definition, catalogue)),
        _ => 0,
    };
    definition.walk().into_iter().map(|(step, times)| u64::from(times) * (1 + of_child(step))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(mix: &str, given: Given, steps_per_second: u64) -> (u64, u64) {
        let planned = Load { mix: mix.to_owned(), runs: 3_000, rate: 100, misbehaving: 0 };
        let load = Choice::new(&planned, given, 1, steps_per_second).unwrap().load;
        (load.rate, load.runs)
    }

    #[test]
    fn a_slow_cluster_gets_fewer_runs_in_the_same_time_and_a_fast_one_no_more_than_planned() {
        assert_eq!(chosen("default", Given::default(), 1_000_000), (100, 3_000));
        assert_eq!(chosen("default", Given::default(), 0), (1, 30));
        let (rate, runs) = chosen("default", Given::default(), 1_000);
        assert!((2..100).contains(&rate) && runs == 30 * rate, "{runs} runs, {rate} a second");
        assert!(chosen("small", Given::default(), 1_000).0 > rate, "smaller runs cost less");
        assert_eq!(chosen("default", Given { runs: true, rate: false }, 1_000), (rate, 3_000));
    }
}
