//! Formats of stored data: which format nodes may write, and from when on.
//!
//! Nodes are upgraded one after another, and an older program drops fields that it does not know.
//! Replicas would differ without an error. So all nodes write only what the active format has. Group 0 stores that
//! format ([`crate::system::ClusterInfo`]), and activates the next one once every registered node can read it (see `finalizer`).
//!
//! A program reads all formats. It serves only in its own, and in that of the release before ([`Format::OLDEST_SERVED`]).
//! While an older one is active, a node opens only group 0, and proposes nothing but the activation. So only code that applies
//! old records or reads old rows asks for older formats. Those rules never change: a replica may apply an old record years later.
//!
//! How to add something to the newest format:
//! - A kind or field of an event: no leader may decide it before the activation. Give the `Context` of a decision a flag.
//!   A check in the encoder is too late, because a leader folds what it has decided.
//! - A field of a definition, or a function of expressions: refuse the definition with `FORMAT_NOT_ACTIVE`.
//! - A field of a shard's record: [`crate::system::SystemStore::encode_record`] knows the format.
//! - A row of a shard follows from events: a new field stays empty until an event of the new format
//!   fills it.
//! - A command of group 0, or a field of one: [`crate::system::SystemCommand::encode`] gets the
//!   format. A changed rule depends on the format that was active at the command's position in the
//!   log (`AppliedAt::format`).
//!
//! The next release raises [`Format::OLDEST_SERVED`], and deletes these checks, except where records are applied.
//!
//! Invariants: every registered node can read what is written. A node opens its shards only while a served format is active.

mod format;
mod support;

pub use format::{Format, common};
pub use support::{OwnSupport, Support};
