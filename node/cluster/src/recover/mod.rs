//! Brings a cluster back that has lost a majority for ever, because the disks of too many nodes are
//! destroyed. `quorusd recover` calls this on the data folders of the nodes that are left, while these
//! are stopped.
//!
//! 1. [`inspect()`] reads what a folder has of each Raft group.
//! 2. [`plan()`] compares the folders. A group that can't elect a leader any more continues with the replica that has
//!    the latest log. That one has each committed entry that any of the folders has.
//! 3. [`apply()`] makes that replica the only voter of its group ([`quorus_raft::recover`]), and stores in each
//!    folder which nodes are lost.
//! 4. A node that starts with such a folder does not wait for the lost nodes, and has group 0 record their loss
//!    ([`follow`]). From then on the shards get their other replicas back as after any loss of a node
//!    ([`crate::members`]).
//!
//! The replica that continues may have missed a split. Then it is split after its start, and its node makes the new replica the
//! only voter, too ([`take_over`]). But if another folder has the new group, that has later data, and the replica gives its shards up.
//!
//! Invariant: a group that can still elect a leader is not touched. Otherwise two of its replicas could lead
//! at the same time.

mod apply;
mod heir;
mod inspect;
mod plan;
mod record;
pub mod report;

pub use apply::apply;
pub use heir::take_over;
pub use inspect::{End, IN_DOUBT, Inspection, LatestRun, Replica, inspect};
pub use plan::{Alone, Plan, Survivor, plan};
pub use record::{follow, stored};
