//! Tests real clusters under faults, and proves from recorded evidence that they kept their
//! promises.
//!
//! - [`quorus_chaos_base`]: nodes and workers as real processes.
//! - [`workload`]: random workflows with a predicted outcome, the clients that drive them, and
//!   their workers.
//! - [`stage`]: a cluster with a proxy on each link, owned by one process. [`fault`]: the faults
//!   that can be injected into it, and how each is healed.
//! - [`record`]: the evidence of an experiment: operations, ledgers, faults, replicas.
//! - [`check`]: judges the evidence: one file per invariant, verdicts with counterexamples.
//! - [`mutants`]: runs the checks against bugs that are planted on purpose, and records which
//!   invariant caught each.
//! - [`sim`]: whole clusters in a deterministic simulation, one run per seed.
//! - [`disk`]: faults of disks and clocks.
//! - [`experiment`]: experiments as files in the Chaos Toolkit format, and whole game days around
//!   them. [`report`]: their report as one HTML page.
//! - [`conformance`]: the Rust library's program for the conformance suite.
//!
//! Invariant: no verdict depends on a server's log. Evidence is what clients were answered, what
//! workers wrote outside of the cluster, and the replicas' exported state.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod check;
pub mod cli;
pub mod conformance;
pub mod disk;
pub mod experiment;
pub mod fault;
pub mod mutants;
pub mod record;
pub mod report;
pub mod sim;
pub mod stage;
pub mod workload;
