//! Requests that come from runs and steps, and not from clients.

pub(crate) mod builtin_worker;
pub mod children;
pub(crate) mod delivered_messages;
pub(crate) mod emitted_signals;
