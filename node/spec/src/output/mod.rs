//! Converts messages to what people and their tools read.
//!
//! `print` writes definitions, `render` any message of the API, and `export` histories of runs. `counts` adds those up, and `report` the runs of a period. `text` has the words that the
//! command line and the web console share, and `states` those for the states of runs and steps. `comparison` compares two runs.

pub mod comparison;
pub(crate) mod counts;
pub mod export;
pub(crate) mod print;
pub mod render;
pub mod report;
pub mod states;
pub mod text;
