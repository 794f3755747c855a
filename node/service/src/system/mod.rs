//! Changes of group 0, and the checks before them.

pub mod change;
pub mod in_use;
pub mod overrides;
pub mod vouching;
pub mod workflow_pause;
