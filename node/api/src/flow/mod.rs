//! The services about the flow of tasks: workers, queues, limits and concurrency slots.

pub(crate) mod concurrency_service;
pub(crate) mod limit_service;
pub(crate) mod queue_service;
pub(crate) mod worker_admin;
mod worker_batches;
pub(crate) mod worker_service;
