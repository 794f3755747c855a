//! The commands that show and limit the flow of tasks.

pub(crate) mod concurrency;
pub(crate) mod limits;
pub(crate) mod queues;
pub(crate) mod workers;
