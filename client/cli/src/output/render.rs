//! Messages of the API as JSON, in the same form as nodes write them.

pub(crate) use quorus_language::render::{POOL, value};
