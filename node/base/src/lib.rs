//! What every part of a node stands on: the machine and the process.
//!
//! - [`clock`]: wall time, its bound in the cluster, and time zones.
//! - [`connection`]: incoming connections. [`net`]: connections to other nodes, and calls to other services.
//! - [`trust`]: certificates and keys. [`api_key`]: how the keys of people and programs look.
//! - [`config`]: settings from flags, environment and file.
//! - [`folder`], [`disk_space`]: the data folder, and the room on its disk.
//! - [`observe`]: logs, metrics and probes.
//! - [`tasks`]: the kinds of background tasks.
//! - [`crash_point`]: lets tests end a node between two steps.
//! - [`aside`]: keeps long computations from holding up other tasks.
//! - [`backlog`]: reads the channels that all runs share.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod api_key;
pub mod aside;
pub mod backlog;
pub mod causes;
pub mod child_process;
pub mod clock;
pub mod config;
pub mod connection;
pub mod crash_point;
pub mod disk_space;
pub mod folder;
pub mod net;
pub mod observe;
pub mod tasks;
pub mod trust;
pub mod version;
