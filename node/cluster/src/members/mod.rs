//! Nodes that join, leave and are replaced, and the replicas that move because of it.
//!
//! 1. Group 0 records what is wanted: the nodes, and for each shard its replicas. A replica that moves
//!    is recorded twice there: the new one joins, the old one leaves ([`quorus_node_state::system`]).
//! 2. The leader of group 0 decides which replicas move, and when: [`plan`] decides, [`planner`] acts.
//! 3. The leader of each shard makes its Raft group match the record: [`matching`] decides on the next
//!    step, [`mover`] takes it. It adds the new replica, waits until that has caught up, and lets it
//!    vote in place of the old one.
//! 4. Each node opens the replicas that are recorded for it, and deletes those that are not any more
//!    (`local_replicas`).
//!
//! Before replicas move to new nodes, groups are split until each node can lead one: [`splits`] decides, [`planner`] records
//! the new group, and [`mover`] takes the other two steps.
//!
//! No part keeps the progress of a move in memory: each compares the record with the replicas that exist.
//! So if a node dies in the middle of a move, its successor continues.
//!
//! [`join`] is how a new node gets into the record, [`refusal`] says which requests of operators are
//! refused. [`keeper`] keeps the certificates of a node. [`voters`] chooses the nodes that vote in group 0.
//! [`settled`] says whether a node has all of its replicas. [`layout`] compares the places of voters, [`survival`] says which
//! losses of places they survive, and [`regions`] reports that.
//!
//! Invariant: a shard never has fewer voters than before a move, unless one of its replicas can't be
//! read and another one was read completely. Otherwise an old replica leaves only when the new one has caught up.

pub mod join;
mod keeper;
mod layout;
mod matching;
mod mover;
mod plan;
mod planner;
mod refusal;
mod regions;
mod settled;
mod splits;
mod survival;
mod voters;

pub use join::Registrar;
pub use keeper::{Keeper, follow};
pub use mover::Mover;
pub use plan::{Health, Move, Reason, Rules, moves};
pub use planner::Planner;
pub use refusal::{Refusal, refuse};
pub use regions::Lag;
pub use settled::unsettled;
pub use survival::Losses;
