//! The workers of a node.
//!
//! - [`gateway`]: the node's end of the streams of workers. It forwards their messages to the leaders of shards.
//! - [`executors`]: the worker inside of each node, for `http`, `gate` and `emit` steps.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod executors;
pub mod gateway;
