//! The replicated state of a cluster, and its bytes on disk.
//!
//! - [`replica`]: the state machine of a shard, where Raft and the engine meet. [`store`] has its keys, and [`changes`] wakes
//!   those who watch it.
//! - [`system`]: the state machine of group 0, with definitions, nodes and placements.
//! - [`codec`], [`formats`]: engine values as bytes, and which bytes may be written.
//! - [`limits`], [`slo`], [`query`]: the rules of limits, objectives and filters. Without I/O.
//! - [`archive`]: the files of a backup.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod archive;
pub mod changes;
pub mod codec;
pub mod formats;
pub mod limits;
pub mod query;
pub mod replica;
pub mod slo;
pub mod store;
pub mod system;
