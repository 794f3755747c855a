//! The worker's side of a lease: which leases a worker holds, when they end, and which messages it
//! must send. This crate has no IO, clock or randomness.
//!
//! The caller reports each event with its time ([`Moment`], on the worker's monotonic clock) to
//! [`Leases`], and carries out the [`Action`]s that it gets back.
//!
//! | state of a lease | held | in heartbeats | leaves it by |
//! |---|---|---|---|
//! | running | yes | yes | outcome, loss, deadline |
//! | ended (its outcome is not acknowledged yet) | yes | yes | acknowledgement, loss |
//! | over | no; remembered so that a copy of the task is dropped | no | |
//!
//! The deadline of a lease is one lease time after the last acknowledged heartbeat was *sent*.
//! Before the first acknowledgement it is three quarters of a lease time after the task was
//! received, because the worker does not know how long the task was on its way. A running attempt
//! is told to stop a little earlier, so that it has stopped *by* the deadline. After the deadline
//! another worker may hold a lease on the same step.
//!
//! `docs/design/leases.md` has the whole protocol, with the reasons, and test vectors for workers
//! in other languages.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod action;
mod ended_leases;
mod leases;
mod log;
#[cfg(test)]
mod tests;

pub use action::{Action, StopReason};
pub use leases::{Leases, Moment, Stored};
pub use log::{CUT_MARK, LOG_LINE_BYTES_MAX, cut_with_mark};
