//! The library behind `quorusd`, a node of Quorus.
//!
//! The modules are listed by layer, from the lowest to the highest. A module uses only modules of
//! its own layer and of the layers before it, and no two modules need each other
//! (`scripts/tidy.sh` checks both). So read upwards to learn what a module stands on, and downwards
//! to learn who uses it. `ARCHITECTURE.md` says more about each module.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod cli;
pub mod dev;
mod disk_guard;
mod drain;
mod indicators;
pub mod node;
pub mod platform;
mod serve;
