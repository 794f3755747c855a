//! Describes the fields of definitions: their names, types and meaning.
//!
//! `schema` and `comments` get these from the protobuf descriptors. `explain` presents them to people, and `json_schema` to editors.

pub(crate) mod comments;
pub(crate) mod explain;
pub(crate) mod json_schema;
pub(crate) mod schema;
