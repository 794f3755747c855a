//! The state machine of a group with shards: folds committed records into the state on disk, in the same way on
//! every replica.
//!
//! A record either opens a leader's epoch of one shard, or holds the decisions of many runs in any shards. A decision is folded
//! only if the record has the term of the open epoch, and if the run still has the sequence that
//! the decision was made on. Otherwise the decision changes nothing, and the answer says why. This
//! is the only fencing: two nodes may believe that they lead, but only one of them can change the
//! state.
//!
//! Invariants:
//! - Folding is total and deterministic. It reads no clock and makes no random choice, and the
//!   result does not depend on how records are grouped into apply calls.
//! - A refused decision gets an answer. A failing disk, damaged bytes or an event of unknown kind
//!   stop the replica.
//! - A decision touches only the keys of what its events name. So its cost depends neither on the
//!   size of its run nor on the number of runs.
//! - The history is stored in the encoding of the record. The state that is derived from it (head,
//!   steps, indexes) is written in the same batch.
//!
//! Read in this order: [`ShardReplica`], `folding`, `overlay`, `run`, `index`; beside them `requests`,
//! `starts`, `definitions` and `cache`.

mod answer;
mod cache;
mod definitions;
mod digest;
mod folding;
mod index;
mod overlay;
mod requests;
mod run;
mod shard;
mod sink;
mod starts;

#[cfg(test)]
mod tests;

pub use answer::{BatchAnswer, RecordAnswer};
pub use digest::{hash_row, state_digest};
pub use shard::ShardReplica;
pub use sink::{AppliedSink, NoSink, RunChange};
