//! Converts messages to what people and their tools read.
//!
//! `print` writes definitions, `render` any message of the API, and `export` histories of runs. `text` has the words that the
//! command line and the web console share.

pub mod export;
pub(crate) mod print;
pub mod render;
pub mod text;
