//! Reports mistakes at their places in a text.
//!
//! Code that reads a text produces a `finding` with a `span` of bytes. Users see a `diagnostic`, which has lines and columns.

pub(crate) mod diagnostic;
pub(crate) mod finding;
pub(crate) mod span;
