//! What the game days, the demo and the load tool share. It needs no simulation, so the demo builds without one.
//!
//! - [`process`] and [`cluster`]: nodes as real processes with their own folders, which can be
//!   killed and started again.
//! - [`workers`]: workers as real processes. Each writes a ledger of what it executed.
//! - [`audit`]: compares the cluster's state with the workers' ledgers, and counts lost runs and
//!   steps executed twice.
//! - [`probe`]: measures for how long a small request could not be completed.
//! - [`random`]: the random numbers behind all seeds. [`serve`]: the command that starts a node.
//! - [`view`]: the state of the cluster as each node reports it. [`whole`]: whether every shard has its replicas.
//! - [`node_change`]: drains, removes or replaces a node.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod audit;
pub mod cluster;
pub mod node_change;
pub mod probe;
pub mod process;
pub mod random;
mod serve;
pub mod view;
pub mod whole;
pub mod workers;
