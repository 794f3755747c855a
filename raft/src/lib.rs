//! Replicates opaque records: many Raft groups over one disk and one connection per pair of nodes.
//!
//! This crate holds the log with its group commit, the state that applied records produce,
//! snapshots, the connections between nodes, and the supervision of each group. It does not
//! interpret records. A [`StateMachine`] gets committed records in order and writes the state that
//! follows from them. [`Group::propose`] puts a record into the log of one term.
//! [`Group::read_barrier`] makes a read linearizable, [`Group::read_within`] makes it fresh enough.
//! The state of a group consists of shards, and [`Group::split`] gives some of them to a new group.
//!
//! The protocol is that of openraft, because many groups in one process need its asynchronous storage, network and
//! runtime.
//!
//! Invariants:
//! - A proposal is answered only after a quorum has committed it (each replica with a real fsync)
//!   and after this replica has applied it.
//! - A proposal is bound to the term that decided it. In another term it is refused, not appended.
//! - A snapshot is installed as a whole or not at all.
//! - The disk's write-ahead log orders votes, log and purges of all groups. A crash that loses its
//!   unsynced end breaks no promise.
//! - State may be missing in the write-ahead log ([`StateMachine::is_unlogged`]). The group's own log
//!   always has the entries that lead to it.
//! - A failed write or fsync is fatal for the process ([`Host::fatal`]). It is never retried.
//! - No type of openraft is visible outside of this crate.
//!
//! Read next: [`Host`] (one per process), [`Group`] (one per replica), [`disk`] (what is stored,
//! and where).
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod disk;
pub mod load;
pub mod recover;

mod error;
mod group;
mod host;
mod ids;
mod leadership;
mod machine;
mod metric_handles;
mod network;
mod options;
mod runtime;
mod shared;
mod store;
mod tasks;
#[cfg(test)]
mod testing;
mod threads;
mod types;

pub use error::{Error, Fatal, NoAddress, ProposeError, ReadError, TransferError};
pub use group::early_purge::KeptHistory;
pub use group::membership::MembershipError;
pub use group::proposal::{Pending, Proposed};
pub use group::split::{GroupShards, Origin};
pub use group::status::{GroupStatus, Leadership, ReplicaStatus};
pub use group::{AwaitedCommits, Group};
pub use host::{GroupConfig, Host};
pub use ids::{GroupId, Index, NodeId, ReplicaId, ShardId, Term};
pub use leadership::delay::DiskDelay;
pub use leadership::relief::Taker;
pub use machine::{ApplyError, Entry, StateMachine};
pub use network::Endpoint;
pub use network::contact::Contact;
pub use network::dial::{lazily, tcp};
pub use network::peers::{CLUSTER_AUTHORITY, NODE_AGENT, Net, Peers};
pub use options::{Options, WriterMode};
pub use runtime::seed_thread;
pub use shared::SplitOff;
pub use store::applied::{AppliedState, applied_state, log_holds_state};
pub use store::history::{History, StateCopy};
pub use store::shards::{stored_group, stored_shards};
pub use tasks::{RESTARTABLE_TASKS, VITAL_TASKS};
pub use threads::LANE_HEADER_LIST_SIZE;
