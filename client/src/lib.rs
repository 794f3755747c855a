//! All of [`quorus_sdk`], and the parts of the program `quorus` that other programs can use, too.
//!
//! - [`executors`] are the functions behind `quorus worker exec`, `container`, `pod` and `replay`.
//! - [`files`] pass between steps through a folder or an S3 storage.
//!
//! A client or a worker that needs neither compiles much less with `quorus-sdk`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod executors;
pub mod files;

pub use quorus_sdk::*;
