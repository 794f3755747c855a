//! Files that pass between steps, through a folder or an S3 storage.
//!
//! ```text
//!   step's folder        storage                                          next step's folder
//!   out/NAME       ->    NAMESPACE/RUN_UID/STEP-TOKEN-RANDOM/NAME    ->   in/NAME
//! ```
//!
//! The cluster sees only a [`StoredFile`] in the output of one step, and in the input of the next.
//!
//! - `declared.rs` is what a step names in `with.files`. `storage.rs` fetches its inputs and stores the outputs that `made.rs` finds.
//! - `bucket.rs` copies files from and to the places in S3 that a workflow names.
//! - `transfer.rs` moves the bytes. `archive.rs` turns a folder into a tar file, and back.
//! - `runs.rs` lists and deletes the files of runs. `whole_log.rs` keeps a log that nodes cut.
//! - `from_node.rs` fetches a file through the cluster, for people without access to the storage.
//!
//! Invariants:
//! - Each upload has a URL of its own, so no attempt overwrites the file of another one.
//! - A file gets its name in a step's folder only after its hash was verified.
//! - Of a URL, only the last four parts count. So a worker reads nothing but its own storage, wherever that is mounted.

mod archive;
pub(crate) mod bucket;
mod declared;
mod error;
mod from_node;
mod made;
mod runs;
mod step_folder;
mod storage;
#[cfg(test)]
mod tests;
mod transfer;
mod whole_log;

pub use declared::{Files, NAME_BYTES_MAX, OUTPUTS_MAX, StoredFile};
pub use error::{FileError, FileErrorKind};
pub use from_node::fetch_from_node;
pub(crate) use made::Made;
pub use runs::{Origin, RunFiles, StoredRun};
pub(crate) use step_folder::StepFolder;
pub use storage::Storage;
pub(crate) use storage::make_folders;
pub use whole_log::WholeLog;

/// The subfolder of a step's folder that has its inputs.
pub const IN: &str = "in";
/// The subfolder of a step's folder in which it leaves its outputs.
pub const OUT: &str = "out";
