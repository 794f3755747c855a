//! Workloads for a cluster under test, whose outcome is predicted beforehand and checked
//! afterwards.
//!
//! ```text
//!  seed ─ plan ─ model ─┬─ render ─ definitions ─▶ cluster
//!                       ├─ shape ──┐
//!                       └─ oracle ─┴─ predicted outcome ─▶ checkers
//!  seed ─ runs ─ driver ─ wire ─▶ cluster ─▶ tasks, misbehaving ─▶ ledger
//! ```
//!
//! - [`plan`] draws workflows from a seed, with [`mix`], [`model`] and `newer`. [`render`]
//!   writes them as definitions, [`shape`] describes them to the checkers, [`oracle`] predicts
//!   their outcome, [`pace`] their longest duration, and [`cost`] their work.
//! - [`runs`] draws when runs are started, and what clients do to them. [`driver`] carries that
//!   out. Its clients ([`wire`]) record their requests with [`recorder`]; [`owed`] has the requests
//!   that must be sent again.
//! - [`tasks`] is the work of the workers. [`misbehaving`] has workers that break the protocol on
//!   purpose.
//! - [`steady`] keeps the workers of a game day busy.
//! - [`imported`] converts recorded scientific workflows.
//! - [`services`] is the last check of all services on each node.
//! - [`site`] abstracts from real and simulated nodes.
//!
//! Invariants: the same seed gives the same workload. The workload uses no wall clock, no threads
//! and no other randomness, so that it also works in simulated time.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod cost;
pub mod driver;
pub mod imported;
pub mod misbehaving;
pub mod mix;
pub mod model;
mod newer;
pub mod oracle;
pub mod owed;
pub mod pace;
pub mod plan;
pub mod recorder;
pub mod render;
pub mod runs;
pub mod services;
pub mod shape;
pub mod site;
pub mod steady;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod verify;
pub mod wire;
