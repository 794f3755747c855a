//! Fits the workload of a game day to the speed of its cluster, and to the slots of its workers.
//!
//! A workload that the cluster can't keep up with does not end in time, and then nothing is proven. So the rate of an
//! experiment is only an upper limit.

use anyhow::Context as _;
use quorus_workload::{cost::Cost, mix::Mix, plan::Catalogue, tasks::QUEUE};
use serde::{Deserialize, Serialize};

use super::super::game_day::{GameDay, Load, StageSize};
use crate::load::worker::SLOTS;

/// The share of the measured steps per second that the workload may ask for. Its steps cost more than the measured
/// ones, because clients read the runs and workers write ledgers. The cluster must also catch up after each fault.
const SHARE: f64 = 0.25;
/// The share of the workers' slots that the random runs may ask for.
const SLOTS_SHARE: f64 = 0.5;
/// How long an attempt is assumed to keep its slot beside its work, for messages, commits and the ledger.
const BESIDE_MS: u64 = 50;
/// The same with regions, where it takes three round trips more.
const BESIDE_IN_REGIONS_MS: u64 = 230;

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
    /// Lowers the planned rate to what cluster and workers can do, but not below 1. The number of runs falls with it, so
    /// that the workload lasts as long as planned.
    pub fn new(day: &GameDay, given: Given, seed: u64, steps_per_second: u64) -> anyhow::Result<Self> {
        let planned = &day.workload;
        let mix = Mix::named(&planned.mix).with_context(|| format!("there is no mix `{}`", planned.mix))?;
        let catalogue = Catalogue::draw(&mix, seed, QUEUE)?;
        let of_cluster = SHARE * steps_per_second as f64 * catalogue.startable().len() as f64 / one_of_each(&catalogue).steps as f64;
        let bearable = of_cluster.min(of_workers(&catalogue, &day.stage));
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

/// The most runs a second that the workers can bear, with enough slots left for the steady runs.
fn of_workers(catalogue: &Catalogue, stage: &StageSize) -> f64 {
    let cost = one_of_each(catalogue);
    let beside_ms = if stage.regions.is_empty() { BESIDE_MS } else { BESIDE_IN_REGIONS_MS };
    let slot_seconds = (cost.work_ms + cost.attempts * beside_ms) as f64 / 1_000.0;
    SLOTS_SHARE * stage.workers as f64 * SLOTS as f64 * catalogue.startable().len() as f64 / slot_seconds
}

/// The cost of one run of each workflow.
fn one_of_each(catalogue: &Catalogue) -> Cost {
    catalogue.startable().iter().map(|workflow| Cost::of(&workflow.definition, catalogue)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(mix: &str, given: Given, steps_per_second: u64) -> (u64, u64) {
        let planned = Load { mix: mix.to_owned(), runs: 3_000, rate: 100, misbehaving: 0 };
        let day = GameDay { workload: planned, stage: StageSize { workers: 100, ..StageSize::default() }, ..GameDay::default() };
        let load = Choice::new(&day, given, 1, steps_per_second).unwrap().load;
        (load.rate, load.runs)
    }

    #[test]
    fn the_lowest_rate_fits_two_workers_in_another_region_with_any_seed() {
        let stage = StageSize { regions: "eu=1:us=2:ap=3".parse().unwrap(), ..StageSize::default() };
        for mix in ["small", "default"].map(|name| Mix::named(name).unwrap()) {
            for seed in 9_150..9_200 {
                let catalogue = Catalogue::draw(&mix, seed, QUEUE).unwrap();
                assert!(one_of_each(&catalogue).steps <= mix.mean_steps_max.unwrap() * u64::from(mix.workflows), "seed {seed}");
                assert!(of_workers(&catalogue, &stage) >= 1.0, "seed {seed}");
            }
        }
        let unlimited = Catalogue::draw(&Mix::normal(), 9_173, QUEUE).unwrap();
        assert!(of_workers(&unlimited, &StageSize::default()) < SLOTS_SHARE, "one run a second needs more than all slots");
    }

    #[test]
    fn a_fast_cluster_gets_no_more_than_its_workers_can_do() {
        let day = GameDay { workload: Load { rate: 1_000, ..Load::default() }, ..GameDay::default() };
        assert!((2..20).contains(&Choice::new(&day, Given::default(), 1, 1_000_000).unwrap().load.rate));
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
