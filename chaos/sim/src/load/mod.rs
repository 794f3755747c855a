//! The clients and workers of a simulation, and the workflows that they execute.

pub(crate) mod crowd;
pub(crate) mod random;
pub(crate) mod reader;
pub(crate) mod site;
pub(crate) mod work;
