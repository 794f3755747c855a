//! Handles single values.
//!
//! `duration`, `expression` and `size` read the short forms that people write. `validate` applies a JSON Schema to a value.

pub(crate) mod duration;
pub(crate) mod expression;
pub(crate) mod schema_defaults;
pub(crate) mod size;
pub(crate) mod validate;
