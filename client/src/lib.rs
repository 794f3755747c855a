//! All of [`quorus_sdk`], and the parts of the program `quorus` that other programs can use, too.
//!
//! - [`executors`] are the functions behind `quorus worker exec`, `container`, `pod` and `replay`.
//! - [`files`] pass between steps through a folder or an S3 storage.
//!
//! A client or a worker that needs neither compiles much less with `quorus-sdk`.
//! The default feature `cli` builds the program; a library turns it off.

pub use quorus_executors::{self as executors, files};
pub use quorus_sdk::*;
