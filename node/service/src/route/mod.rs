//! The way of a request to the leader of its shard, and to the actor of its run.

pub(crate) mod leader_call;
pub mod other_nodes;
pub(crate) mod refusals;
pub(crate) mod run_request;
pub mod spread;
