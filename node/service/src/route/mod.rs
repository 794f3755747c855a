//! The way of a request to the leader of its shard, and to the actor of its run.
//!
//! - [`leader_call`]: a request about one shard. [`spread`]: a request about all shards.
//! - [`other_nodes`]: clients and messages, if the leader is another node.
//! - [`run_request`]: the way to the run itself. [`refusals`]: its errors, as callers get them.

pub(crate) mod leader_call;
pub mod other_nodes;
pub(crate) mod refusals;
pub(crate) mod run_request;
pub mod spread;
