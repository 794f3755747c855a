//! Faults of disks and clocks, for real nodes.
//!
//! - [`lossy`]: a mounted disk that can lose power, tear writes, be slow, be full, or fail to sync.
//! - [`full`]: a simpler full disk, in memory.
//! - [`flip`]: bit flips and other damage in a stopped node's files. `needed_bit` finds one that matters.
//! - [`wipe`]: the loss of a whole data folder.
//! - [`clock`]: a wrong clock on one node.
//! - [`trial`]: repeats one fault on a small cluster under load, and reports the outcome.
//! - [`verb`]: the subcommands for all of them.
//!
//! Invariants: all random choices come from a seed, and everything that is mounted is
//! unmounted ([`mounts`]).

pub mod clock;
#[cfg(target_os = "linux")]
pub mod flip;
#[cfg(target_os = "linux")]
pub mod full;
#[cfg(target_os = "linux")]
pub mod lossy;
#[cfg(target_os = "linux")]
pub mod mounts;
#[cfg(target_os = "linux")]
mod needed_bit;
#[cfg(target_os = "linux")]
mod stopped;
#[cfg(target_os = "linux")]
pub mod trial;
#[cfg(target_os = "linux")]
pub mod verb;
#[cfg(target_os = "linux")]
pub mod wipe;
