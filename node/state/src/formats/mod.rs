//! Formats of stored data: which format nodes may write, and from when on.
//!
//! Nodes are upgraded one after another, and an older program drops fields that it does not know.
//! Replicas would differ without an error. So a program can read several formats, but
//! writes only what the active format has. Group 0 stores the active format
//! ([`crate::system::ClusterInfo`]). The next one is activated by `quorus cluster finalize`, or
//! automatically, once every registered node can read it (see `finalizer`).
//!
//! How to add something that exists only from format N on:
//! - A kind or field of an event: no leader may decide it before. The `Context` of a decision has the active
//!   format. A check in the encoder is too late, because a leader folds what it has decided.
//! - A field of a workflow: its comment in the `.proto` file ends with "Since format N." A workflow that sets it
//!   can't be applied before (`quorus_language::needed_format`). The same holds for a function of expressions, in any definition.
//! - A field of a shard's record: [`crate::codec::encode_record`] gets the format.
//! - A row of a shard follows from events: a new field stays empty until an event of the new format
//!   fills it.
//! - Another place for something that each replica stores for itself: [`crate::replica::ShardReplica`] knows
//!   the active format.
//! - A command of group 0, or a field of one: [`crate::system::SystemCommand::encode`] gets the
//!   format. A changed rule depends on the format that was active at the command's position in the
//!   log (`AppliedAt::format`).
//!
//! Invariants: every registered node can read what is written. What is written while format 1 is
//! active has no field that the first release lacks (tests: `codec::released`).

mod format;
mod support;

pub use format::{Format, common};
pub use support::{OwnSupport, Support};
