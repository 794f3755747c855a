//! A node among the others: how a cluster begins, changes, and comes back.
//!
//! - [`bootstrap`]: makes a new cluster. [`members`]: nodes that join and leave, and the replicas that move.
//! - [`founding`]: chooses the node that makes it. [`provided_keys`]: gives it the keys that were made before.
//! - [`liveness`], [`other_nodes`]: which nodes answer. [`balance`]: moves leaderships to them.
//! - [`reach`]: which nodes can't call each other.
//! - [`finder`]: finds nodes that have new addresses.
//! - [`fitness`], [`damaged_files`]: replicas and files that this node can't read.
//! - [`upkeep`]: looks for damage, and erases removed data from the disk.
//! - [`finalizer`]: activates the next format of stored data.
//! - [`backup`], [`restore`]: writes an archive, and makes a new cluster from one.
//! - [`recover`]: brings a cluster back that has lost its majority.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod backup;
pub mod balance;
pub mod bootstrap;
pub mod damaged_files;
pub mod finalizer;
pub mod finder;
pub mod fitness;
pub mod founding;
pub mod liveness;
pub mod members;
pub mod other_nodes;
pub mod provided_keys;
pub mod reach;
pub mod recover;
pub mod restore;
pub mod upkeep;
