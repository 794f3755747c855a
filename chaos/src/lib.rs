//! Tests real clusters under faults, and proves from recorded evidence that they kept their
//! promises.
//!
//! This crate has the game days and the program. It builds on [`quorus_chaos_base`] (real processes), [`quorus_workload`] (workflows with a
//! predicted outcome), [`quorus_check`] (evidence and verdicts) and [`quorus_sim`] (the simulation).
//!
//! - [`load`]: the commands that drive a real cluster.
//! - [`stage`]: a cluster with a proxy on each link, owned by one process. [`fault`]: the faults
//!   that can be injected into it, and how each is healed.
//! - [`disk`]: faults of disks and clocks.
//! - [`experiment`]: experiments as files in the Chaos Toolkit format, and whole game days around
//!   them. [`report`]: their report as one HTML page.
//! - [`conformance`]: the Rust library's program for the conformance suite.
//!
//! Invariant: no verdict depends on a server's log. Evidence is what clients were answered, what
//! workers wrote outside of the cluster, and the replicas' exported state.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod cli;
pub mod conformance;
pub mod disk;
pub mod experiment;
pub mod fault;
pub mod load;
pub mod report;
pub mod stage;
