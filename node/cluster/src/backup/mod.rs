//! The backup of the cluster while it runs: the leader of each group writes the group's log records and
//! copies of its state to an archive ([`quorus_node_state::archive`]), and the leader of group 0 commits the marks to
//! which the cluster can be restored. `docs/design/backup.md` explains how they fit together.
//!
//! Reading order: [`tasks`] (which groups this node archives), [`archiver`] (one group), [`resume`], [`parents`], [`lost_parts`], [`copy`],
//! [`expiry`], [`marker`], [`progress`] (what operators see). [`place`] says where a backup must not be. [`crate::restore`] reads an archive, and [`mod@successor`] tells the
//! old cluster of it.
//!
//! Invariants: no state in memory is needed to continue a backup, because the archive itself shows how far it is. A
//! backup that can't keep up delays neither runs nor the purge of logs.

mod archiver;
mod copy;
mod error;
mod expiry;
mod lost_parts;
mod marker;
mod parents;
mod place;
mod progress;
mod record_mark;
mod resume;
mod successor;
mod tasks;

pub use error::BackupError;
pub use marker::mark_after;
pub use place::data_folder_at;
pub use progress::{GroupProgress, Progress};
pub use record_mark::{cut_at, mark_of};
pub use successor::successor;
pub use tasks::{Parts, start};
