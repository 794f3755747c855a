//! The process `quorusd`: its command line, and the start and stop of a node. The parts of a node are the crates
//! beside this folder; `ARCHITECTURE.md` has a picture of them.
//!
//! - [`cli`], [`serve`]: the commands. [`dev`]: a local cluster to try things out.
//! - [`node`]: starts the parts in order, and stops them.
//! - [`platform`]: disk, clock and network, which a simulation replaces.
//! - [`disk_guard`], [`drain`]: give leaderships away while the disk is full or the node is drained.
//! - [`indicators`]: the metrics of objectives.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod cli;
pub mod dev;
mod disk_guard;
mod drain;
mod indicators;
pub mod node;
pub mod platform;
mod serve;
