//! Converts parsed documents to protobuf messages.
//!
//! `read` does so for workflows, `typed` for another kind that the caller names, and `resource` for the kind that the document
//! names. All three use `walk`.

pub mod foreign;
pub(crate) mod read;
pub(crate) mod resource;
pub(crate) mod typed;
pub(crate) mod walk;
