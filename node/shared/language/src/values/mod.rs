//! Handles single values.
//!
//! `duration`, `expression` and `size` read the short forms that people write. `validate` applies a JSON Schema to a value.
//! `schema_graph` and `schema_cost` find out beforehand what that takes. `schema_keywords` finds the parts of a schema that check nothing.

pub(crate) mod duration;
pub(crate) mod expression;
mod schema_cost;
pub(crate) mod schema_defaults;
mod schema_graph;
pub(crate) mod schema_keywords;
pub(crate) mod size;
pub(crate) mod validate;
