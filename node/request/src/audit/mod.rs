//! The audit log of a node: who asked it for what, and what it answered.
//!
//! - [`layer`]: tower layers that see each call. Begin here.
//! - [`methods`]: which methods are written, and which need the log.
//! - [`message`]: finds names and ids in the encoded message of a request.
//! - [`line`](mod@line): a line of the log, which contains the hash of the line before.
//! - [`log`]: the log of this node; one thread writes it.
//! - [`files`]: the files of the log.
//! - [`compress`]: compresses the older ones.
//! - [`read`]: reads them.
//!
//! Invariants: no payload, credential or secret is written. Each line has the hash of the one before, so a changed,
//! added or missing line is found. A change of the cluster, of access or of secrets is answered only after its line is
//! on the disk. Runs and workers continue even if the log can't be written.

mod compress;
mod files;
mod layer;
mod line;
mod log;
mod message;
mod methods;
mod read;

pub use layer::{AttributeCalls, WriteCalls, write_denial, write_success};
pub use line::{Line, Verdict};
pub use log::AuditLog;
pub use methods::only_reads;
pub use read::{Position, Query};
