//! Parses YAML and JSON to a tree that has the position of every key and value.
//!
//! Nothing here knows the fields of definitions. Begin with `parse`, which builds the tree of `node`.

pub(crate) mod node;
pub(crate) mod parse;
pub(crate) mod scalar;
pub(crate) mod source_map;
