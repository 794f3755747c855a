//! Faults of processes, networks, workers, disks and load in a cluster of real processes.
//!
//! - [`catalogue`]: a table of all kinds of faults, by [`name`]. [`select`]: selects the targets.
//!   [`order`]: the request for a fault, and the result.
//! - [`controller`]: the fault controller, which injects and heals faults within a blast radius and
//!   a time limit. `apply` has the actions for each kind, `disks` and `flips` those for disks, and
//!   `cuts` the affected links.
//!   `regions` has the faults that hit a whole region.
//!   `rolling` restarts nodes one after another, also with other programs.
//!   `members` lets nodes join, drains, removes and replaces them.
//! - [`proxy`]: a TCP proxy for each direction of a link.
//! - [`overload`]: many clients that start runs at the same time, and the measurement of a cluster's capacity.
//! - [`probes`]: questions about the state of the cluster
//!   that are answered with yes or no, and a value. [`home`]: where leaders should be. `replicas`: whether
//!   they are the same, and whether damaged ones were replaced.
//! - [`nemesis`]: random faults, one after another, drawn from a seed.
//! - [`gap`]: measures for how long a shard is unavailable when its leader fails. `measure` measures this and other
//!   figures during any fault.
//! - [`command`]: the commands `fault`, `heal`, `probe`, `nemesis` and `gap`.

mod apply;
pub mod catalogue;
pub mod command;
pub mod controller;
mod cuts;
mod disks;
mod flips;
pub mod gap;
pub mod home;
mod measure;
pub(crate) mod members;
pub mod name;
pub mod nemesis;
pub mod order;
pub mod overload;
mod pauses;
pub mod probes;
pub mod proxy;
mod regions;
mod replicas;
mod rolling;
pub mod select;
#[cfg(test)]
pub(crate) mod testing;

pub use controller::FaultController;
pub use nemesis::Nemesis;
pub use order::{InjectedFault, Order, Report};
