//! Runs whole clusters in a deterministic simulation: real nodes, clients and workers on simulated
//! hosts, all driven by one seed.
//!
//! - [`command`]: the verb `sim`. Each seed runs in a process of its own, so that global state of
//!   the process can't differ between runs. `regressions`: recorded seeds
//!   for situations that are easy to get wrong.
//! - `seed`: runs one seed from the start of the cluster to the verdict. `shrink` looks for fewer
//!   faults with which a failing seed still fails.
//! - `scene` and `plan`: the configuration and the faults that a seed draws before the run begins.
//!   `features`: what only some seeds have. `layout`: the shards and groups.
//! - `world`: the simulated hosts. `net`, `links`, `node` and `chance` give them a network, disks,
//!   clocks and random numbers. `nemesis` injects the planned faults. `formats` lets some clusters
//!   begin with the first format of stored data.
//! - `members`: how the members of the cluster change in some seeds. `changes` carries that out, with an
//!   `operator` who calls the API. `settled` judges where the replicas are in the end.
//! - `splits`: the feature in which groups are split while nodes die, and the checks of which replica has which shards.
//! - `regions` and `addresses`: the features that put hosts into regions and that change the addresses
//!   of nodes, each with its faults and checks.
//! - `backup`: the feature in which the cluster is backed up to a `storage` that has faults of its own. In the end,
//!   `restore` makes new clusters from it.
//! - `sickness`: the feature in which nodes are sick but alive, and the check that a healthy majority makes progress.
//! - `secure`: the feature that gives the cluster certificates and keys, with an `admin` who changes them under faults.
//! - [`quiet`]: a cluster without faults, for tests that count what work costs. `traffic` counts
//!   the messages between its nodes.
//! - `work`: the load of every seed. `random`, with `site`: random workflows with a predicted
//!   outcome, which most seeds have as well, and some with policies. `reader`: clients that each stay with one node.
//!   `crowd`: bursts of too many clients.
//! - `story`: the recorded operations, ledgers and faults, and the log. `harvest`: reads the
//!   replicas from the disks. `seen`: counts which kinds of steps and which paths the runs went
//!   through. [`quorus_check`] judges all of it.
//!
//! Invariant: nothing that is recorded about a run depends on the machine or on real time.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod command;
pub mod mutants;
pub mod quiet;

mod features;
mod harvest;
mod layout;
mod load;
mod plan;
mod regressions;
mod scene;
mod seed;
mod seen;
mod shrink;
mod story;
mod world;

pub use world::traffic::Traffic;
