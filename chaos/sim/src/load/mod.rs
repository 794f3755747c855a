//! The clients and workers of a simulation, and the workflows that they execute.
//!
//! - `work`: the load of every seed. `random`, with `site`: random workflows with a predicted
//!   outcome, which most seeds have as well, and some with policies. `reader`: clients that each stay with one node.
//!   `crowd`: bursts of too many clients. `probes`: measures whether the shards answer.

pub(crate) mod crowd;
pub(crate) mod probes;
pub(crate) mod random;
pub(crate) mod reader;
pub(crate) mod site;
pub(crate) mod work;
