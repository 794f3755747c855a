//! Requests that come from runs and steps, and not from clients.
//!
//! - [`children`]: what runs on different shards tell each other. [`delivered_messages`] gives it the messages of the courier.
//! - [`emitted_signals`]: the signals of `emit` steps. [`builtin_worker`] starts the worker that executes these steps.

pub(crate) mod builtin_worker;
pub mod children;
pub(crate) mod delivered_messages;
pub(crate) mod emitted_signals;
