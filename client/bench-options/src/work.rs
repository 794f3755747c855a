//! The workloads of `quorus bench` and their options.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use serde::{Deserialize, Serialize};

use crate::{Growth, Steady, at_least_one, help, within};

/// The largest number of steps in a plan.
const STEPS_MAX: usize = 10_000;
/// The largest number of steps in a random plan. Larger plans would make definitions large without
/// making them more varied.
const MIXED_STEPS_MAX: usize = 1_000;
/// The largest `max_parallel` that the workflow language allows.
const PARALLEL_MAX: u32 = 1_000;

/// The subcommands of `quorus bench`.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize, Subcommand)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// Runs of sequential tasks
    #[command(after_help = help::CHAIN)]
    Chain(Chain),
    /// Runs of many tasks that don't wait for each other: for_each over items
    #[command(after_help = help::FANOUT)]
    Fanout(Fanout),
    /// Runs of random plans, drawn from a seed
    #[command(after_help = help::MIXED)]
    Mixed(Mixed),
    /// Runs that wait for a signal or a timer, then sequential tasks on top, compared with the same before
    #[command(after_help = help::WAITING)]
    Waiting(Waiting),
    /// Wake many waiting runs at once, and measure what new starts and another namespace notice meanwhile
    #[command(after_help = help::WAKE)]
    Wake(Wake),
    /// What usual shapes of work cost, compared with plain tasks: http steps, one concurrency key, many small workers
    #[command(after_help = help::SHAPES)]
    Shapes(Chain),
    /// Starts only: runs of one `set` step, which end with their start; one committed record a run, no task
    #[command(after_help = help::START)]
    Start(Start),
    /// Kill a node under load, and measure for how long each client got no answer
    #[command(after_help = help::FAILOVER)]
    Failover(Failover),
    /// Curves: what do more waiting runs, longer histories, larger plans, more shards or larger payloads cost a step?
    #[command(after_help = help::GROWTH)]
    Growth(Growth),
    /// A long load with payloads, while the cluster removes as many runs as it starts
    #[command(after_help = help::STEADY)]
    Steady(Steady),
    /// Execute the tasks of load tools that run with --no-worker, until Ctrl-C
    #[command(after_help = help::WORKER)]
    Worker,
    /// Do again what led to a result: takes the configuration from a result in JSON
    #[command(after_help = help::REPEAT)]
    Repeat {
        /// A file with what `-o json` printed
        #[arg(value_name = "RESULT")]
        result: PathBuf,
    },
}

/// Decides when runs start. Without any option, a closed loop.
#[derive(Args, Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Pace {
    /// Closed loop: so many clients, each starts its next run when its last one has ended [default: 64; for `fanout` 1]
    #[arg(long, value_name = "CLIENTS", value_parser = at_least_one)]
    pub concurrency: Option<usize>,
    /// Open loop: so many runs start each second, however many have not ended yet
    #[arg(long, value_name = "RUNS_A_SECOND", value_parser = rate, conflicts_with = "concurrency")]
    pub rate: Option<f64>,
}

/// The options of `chain`.
#[derive(Args, Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Chain {
    /// How many runs
    #[arg(long, default_value_t = 1_000, value_parser = at_least_one)]
    pub runs: usize,
    /// Tasks of each run
    #[arg(long, default_value_t = 10, value_parser = steps)]
    pub steps: usize,
    /// Decides when runs start.
    #[command(flatten)]
    pub pace: Pace,
}

/// The options of `fanout`.
#[derive(Args, Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Fanout {
    /// How many runs
    #[arg(long, default_value_t = 1, value_parser = at_least_one)]
    pub runs: usize,
    /// Tasks of each run
    #[arg(long, default_value_t = 10_000, value_parser = at_least_one)]
    pub items: usize,
    /// Items that a run executes at a time, at most 1,000
    #[arg(long, default_value_t = PARALLEL_MAX, value_parser = clap::value_parser!(u32).range(1..=i64::from(PARALLEL_MAX)))]
    pub parallel: u32,
    /// Steps of the plan in place of items of one step; all are ready at once
    #[arg(long, conflicts_with = "parallel")]
    pub plain: bool,
    /// Decides when runs start.
    #[command(flatten)]
    pub pace: Pace,
}

/// The options of `mixed`.
#[derive(Args, Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Mixed {
    /// How many runs
    #[arg(long, default_value_t = 1_000, value_parser = at_least_one)]
    pub runs: usize,
    /// What the plans are drawn from: the same seed gives the same plans
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// How many different plans; runs take turns
    #[arg(long, default_value_t = 16, value_parser = at_least_one)]
    pub plans: usize,
    /// Most steps of a plan
    #[arg(long, default_value_t = 20, value_parser = mixed_steps)]
    pub steps: usize,
    /// Decides when runs start.
    #[command(flatten)]
    pub pace: Pace,
}

/// The options of `waiting`.
#[derive(Args, Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Waiting {
    /// How many runs wait
    #[arg(long, default_value_t = 10_000, value_parser = at_least_one)]
    pub parked: usize,
    /// What they wait for
    #[arg(long = "for", value_enum, default_value_t)]
    pub waits_for: WaitsFor,
    /// How many start at a time
    #[arg(long, value_name = "CLIENTS", default_value_t = 256, value_parser = at_least_one)]
    pub parking: usize,
    /// The load that is measured twice: first without the waiting runs, then with them.
    #[command(flatten)]
    pub chain: Chain,
}

/// What the waiting runs wait for.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum WaitsFor {
    /// For a signal that never comes
    #[default]
    Signal,
    /// For a time that is far away
    Timer,
}

/// The options of `wake`.
#[derive(Args, Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Wake {
    /// How many runs
    #[arg(long, default_value_t = 50_000, value_parser = at_least_one)]
    pub runs: usize,
    /// What wakes them
    #[arg(long, value_enum, default_value_t)]
    pub by: WokenBy,
    /// For `--by timer`: seconds from the first start until all runs are due [default: 5 + RUNS / 2500]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(2..))]
    pub due_after: Option<u32>,
}

/// What wakes the runs of `wake`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum WokenBy {
    /// All wait until the same time
    #[default]
    Timer,
    /// Each has one task, and a worker comes when all wait
    Worker,
}

/// The options of `start`.
#[derive(Args, Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Start {
    /// How many runs
    #[arg(long, default_value_t = 10_000, value_parser = at_least_one)]
    pub runs: usize,
    /// Decides when runs start.
    #[command(flatten)]
    pub pace: Pace,
}

/// The options of `failover`.
#[derive(Args, Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Failover {
    /// How many times a node goes, and comes back
    #[arg(long, default_value_t = 1, value_parser = at_least_one)]
    pub events: usize,
    /// Ask the node to stop (SIGTERM) in place of `kill -9`
    #[arg(long)]
    pub graceful: bool,
    /// The node that goes [default: the one that leads the most shards]
    #[arg(long, value_name = "ID")]
    pub node: Option<u64>,
    /// How many clients, each with a connection and a schedule of its own
    #[arg(long, default_value_t = 16, value_parser = at_least_one)]
    pub clients: usize,
    /// How many runs each client starts a second
    #[arg(long, value_name = "RUNS_A_SECOND", default_value_t = 20.0, value_parser = rate)]
    pub rate: f64,
    /// Tasks of each run, one after another; 0: starts only, as with `start`
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=1_000))]
    pub steps: u16,
    /// Seconds of load before the node goes
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    pub before: u64,
    /// Seconds of load after it
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    pub after: u64,
}

pub(crate) fn steps(text: &str) -> Result<usize, String> {
    within(text, 1, STEPS_MAX, "a plan has 1 to 10000 steps")
}

fn mixed_steps(text: &str) -> Result<usize, String> {
    within(text, 2, MIXED_STEPS_MAX, "a random plan has 2 to 1000 steps")
}

fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "expected a number".to_owned())?;
    // At most one run each microsecond.
    if rate > 0.0 && rate <= 1e6 { Ok(rate) } else { Err("expected a rate above 0, and at most 1000000".to_owned()) }
}
