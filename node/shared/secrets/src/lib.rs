//! Secrets by reference: finds the values of secrets, inserts them where an attempt is executed,
//! and masks them in everything that leaves the executor.
//!
//! ```text
//!   ${secrets.token}  ->  {{quorus.secret:token}}  ->  the value     ->  ***
//!   definition            run state, history, task     one attempt       outcomes, checkpoints, logs
//! ```
//!
//! - [`Secrets`] finds the values in the environment of the process, in files, or in Vault.
//! - [`read_file`] reads these files, and those that triggers name.
//! - [`read_text`] reads the files with tokens, keys and settings that a program is started with. [`replace_file`] writes one.
//! - [`decode_text`] has the one rule by which these and all other files become text.
//! - [`Resolved`] has the values of one attempt. It inserts them at the markers in the task's
//!   input, and masks them in all reports of the attempt.
//!
//! Every process that executes attempts uses this crate: workers, and nodes for their built-in
//! steps.
//!
//! Invariants: values are looked up again for each attempt, so a rotated secret applies from the
//! next attempt on; those in Vault are kept for ten seconds. Only the secrets that the task lists
//! are looked up. No type of this crate shows a value in its debug output.

#![allow(clippy::disallowed_methods, reason = "workers use this crate, too. If the renewal of a token ends, the next read logs in")]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod definition;
mod file;
mod mask;
mod place;
mod provider;
mod replace;
mod resolved;
mod text_file;
mod vault;

pub use definition::secret_problems;
pub use file::{FILE_BYTES_MAX, FileError, read_file};
pub use mask::{Cut, MASK, Mask};
pub use place::{SecretLocation, is_secret_variable};
pub use provider::{Secrets, Unavailable, variable};
pub use replace::replace_file;
pub use resolved::Resolved;
pub use text_file::{NotText, decode_text, read_text};

/// The marker that stands for a secret in a rendered template.
pub fn marker(name: &str) -> String {
    format!("{MARKER_START}{name}{MARKER_END}")
}

const MARKER_START: &str = "{{quorus.secret:";
const MARKER_END: &str = "}}";
