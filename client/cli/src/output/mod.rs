//! Writes to the terminal: colours, tables, JSON, and texts of users made harmless.

pub(crate) mod escape;
pub(crate) mod render;
pub(crate) mod table;
pub(crate) mod term;
pub(crate) mod text;
