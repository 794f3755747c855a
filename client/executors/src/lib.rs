//! Ready-made functions for workers.
//!
//! - [`exec`](mod@exec) runs commands, for `quorus worker exec`.
//! - [`container`] runs commands in containers and pods, for `quorus worker container` and `quorus worker pod`.
//! - [`replay`](mod@replay) waits as long as a recorded program ran, for `quorus worker replay`.
//! - [`library`] does the work of some shipped templates, as a command of their steps.
//! - [`files`] pass between steps through a folder or an S3 storage.
//! - [`yaml`] is for the readers of templates and profiles, and for those of the command line.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod capture;
mod checkpoint;
pub mod container;
pub mod exec;
mod failure;
pub mod files;
pub mod library;
mod output;
mod process;
pub mod replay;
mod results;
mod scratch;
mod script;
mod usage;
pub mod yaml;

pub use exec::{Exec, exec};
pub use replay::replay;
