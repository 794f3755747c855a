//! The activities about stored data. I29 judges them.

pub(super) mod erasures;
pub(super) mod large_values;
pub(super) mod retention;
pub(super) mod search;
