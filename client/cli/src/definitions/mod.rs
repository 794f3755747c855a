//! The commands that read, check, show and apply definitions.

pub(crate) mod apply;
pub(crate) mod definition;
pub(crate) mod diff;
pub(crate) mod graph;
pub(crate) mod import;
pub(crate) mod import_argo;
pub(crate) mod init;
pub(crate) mod plan;
pub(crate) mod resource;
pub(crate) mod schema;
pub(crate) mod set;
pub(crate) mod source;
pub(crate) mod templates;
pub(crate) mod validate;
pub(crate) mod workflows;
