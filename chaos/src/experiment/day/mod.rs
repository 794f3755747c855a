//! A whole game day around an experiment: stage, workload, method, healing, export, verdict and
//! report.
//!
//! - [`target`]: the cluster for the game day, and the check that faults are allowed on it.
//! - [`tools`]: runs the other commands of this program. Only this module knows their command
//!   lines.
//! - `suits`: checks whether an experiment is possible on an existing cluster.
//! - [`rate`]: fits the workload to the speed of the cluster.
//! - [`stages`]: the order of the steps, and the clean-up however the day ends.
//! - `own_runs`: the steps of a day that judges a team's own runs. `selection` reads these runs.
//! - `own_faults`: records the actions that an experiment marks as faults.
//! - [`collect`]: adds to the results folder how the results were produced: commit, hashes, logs,
//!   and the data of a failure.
//! - `watch`: finds work in the ledgers, and ends and panics in the logs.
//! - [`show`]: the output for people.
//!
//! Invariants: the day ends within its time limit. All faults are healed before anything is judged,
//! also after an interruption. If a step of the day itself fails, that is written to
//! `harness.jsonl`, and the verdict is then never valid.

mod answers;
pub mod collect;
mod own_faults;
mod own_runs;
pub mod rate;
mod selection;
pub mod show;
pub mod stages;
mod suits;
pub mod target;
pub mod tools;
mod watch;
