//! Traces of runs, sent by OTLP. Each run has one complete tree of spans, even if nodes and workers died meanwhile.
//!
//! A run can outlive the process that leads it, so spans are not measured in memory. They are created from the events
//! of the run, and their ids are computed from the run. So a new leader creates the same spans as its predecessor.
//!
//! Reading order:
//! - [`context`]: the trace that a run belongs to, and the ids of its spans.
//! - [`span`]: creates spans from events.
//! - [`shard`]: decides which spans the leader of a shard sends, and which ones it repeats after an election.
//! - [`repeat`]: creates the spans of a run again from its history.
//! - [`queue`]: the bounded queues of spans that wait to be sent.
//! - [`collector`]: sends spans to the receiver, with the headers and the resource of [`given`].
//!
//! Invariant: a span depends only on the history of its run.

mod collector;
mod context;
mod given;
mod queue;
mod repeat;
mod shard;
mod span;

pub use collector::Error;
pub use context::trace_id;
pub use queue::Traces;
pub(crate) use shard::{ShardTraces, Traced, repeat_ended};
