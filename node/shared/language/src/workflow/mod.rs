//! Checks workflows, and converts them to plans of the engine.
//!
//! Begin with `load`, which goes from a text to a plan through `check`, `defaults` and `compile`. `canonical` and `item` derive another workflow
//! from a workflow. `planned` converts the steps of a plan to messages of the API. `size` limits what a workflow grows to.

pub(crate) mod canonical;
pub(crate) mod check;
pub(crate) mod compile;
pub(crate) mod defaults;
pub(crate) mod engine;
mod failures;
pub(crate) mod header;
pub(crate) mod item;
pub(crate) mod load;
pub(crate) mod order;
pub(crate) mod planned;
mod private;
pub(crate) mod repeats;
pub(crate) mod size;
mod text_answer;
pub(crate) mod unapproved;
