//! Commands that serve other programs, or the command line itself.

pub(crate) mod api;
pub(crate) mod bench;
pub(crate) mod completions;
pub(crate) mod context;
pub(crate) mod mcp;
pub(crate) mod stub;
pub(crate) mod version;
