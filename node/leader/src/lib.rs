//! What a node does for the shards that it leads: it decides about runs, and hands out their tasks.
//!
//! - [`local_replicas`]: opens the replicas that group 0 has placed on this node.
//! - [`supervisor`], [`clock_guard`]: start the actors of a shard when this node leads it and its clock is right.
//! - [`actors`]: one for each such shard, and one for each of its active runs. They decide, propose, and then act.
//! - [`mailboxes`]: how the rest of the node sends requests to these actors.
//! - [`dispatch`]: matches ready steps with workers, and watches their leases.
//! - [`traces`]: the spans of runs.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod actors;
pub mod clock_guard;
pub mod dispatch;
pub mod local_replicas;
pub mod mailboxes;
pub mod supervisor;
pub mod traces;
