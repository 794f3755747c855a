//! The archive of a cluster's backups: names, files, and the folder or object storage that they are
//! in. `docs/design/backup.md` describes the layout.
//!
//! Reading order: [`layout`] (which files there are, and what can be restored from them), [`files`]
//! (what is in them), [`store`] (reads and writes them).
//!
//! Invariant: no file is changed after it was written. Only parts of copies that are not complete may be
//! replaced.

pub mod files;
pub mod layout;
pub mod store;

pub use files::{ClusterFile, CopyFile, Damaged, PartFile, SupersededFile};
pub use layout::{CopyName, GroupFiles, LogName, Mark, MarkRange};
pub use store::{Archive, ArchiveError};
