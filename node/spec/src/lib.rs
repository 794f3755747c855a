//! The language, the texts, the views and the importers under one name, for programs that import them from here.
//!
//! Invariant: this crate only keeps released paths and types, and the product does not depend on it.

pub mod argo;

pub use quorus_import::wfformat;
pub use quorus_language::*;
pub use quorus_text::{self as text, EventCounter, export};
pub use quorus_views::{comparison, report, states};
