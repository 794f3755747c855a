//! Converts messages to what people and their tools read. `print` writes definitions, and `render` any message of the API.

pub(crate) mod print;
pub mod render;
