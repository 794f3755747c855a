//! Runs whole clusters in a deterministic simulation: real nodes, clients and workers on simulated
//! hosts, all driven by one seed.
//!
//! - [`command`]: the verb `sim`. Each seed runs in a process of its own, so that global state of
//!   the process can't differ between runs. `regressions`: recorded seeds
//!   for situations that are easy to get wrong.
//! - `seed`: runs one seed from the start of the cluster to the verdict. `shrink` looks for fewer
//!   faults with which a failing seed still fails.
//! - `scene` and `plan`: the configuration and the faults that a seed draws before the run begins.
//!   `layout`: the shards and groups.
//! - `world`: the simulated hosts, and their faults. `load`: the clients and workers. `features`: what only some seeds have.
//!   `activities`: the loads of features. `watch`: compares the replicas during the run.
//! - [`quiet`]: a cluster without faults, for tests that count what work costs. `losses` uses it to judge the predictions about
//!   regions.
//! - [`mutants`]: shows that the checks catch bugs that are planted on purpose.
//! - `story`: the recorded operations, ledgers and faults, and the log. `harvest`: reads the
//!   replicas from the disks. `seen`: counts which kinds of steps and which paths the runs went
//!   through. [`quorus_check`] judges all of it. `gate`: what a range of seeds has judged and left out.
//!
//! Invariant: nothing that is recorded about a run depends on the machine or on real time.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod command;
pub mod mutants;
pub mod quiet;

mod activities;
mod features;
mod gate;
mod harvest;
mod internal_errors;
mod last_check;
mod layout;
mod load;
mod losses;
mod plan;
mod regressions;
mod scene;
mod seed;
mod seen;
mod shrink;
mod story;
mod watch;
mod world;

pub use world::traffic::Traffic;
