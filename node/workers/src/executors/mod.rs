//! The built-in worker of every node. It executes `http`, `gate` and `emit` steps under leases, as
//! external workers execute their tasks.
//!
//! ```text
//!   gateway (registry of workers) ⇄ session.rs ⇄ attempt.rs ⇄ http.rs, gate.rs, emit.rs
//!                                                                 ⇕
//!                                                   outgoing.rs makes HTTP calls
//! ```
//!
//! Reading order:
//! - [`session`]: starts, stops and reports attempts, as the rules of leases decide. These are in
//!   the crate `quorus_lease`.
//! - [`attempt`]: what an executor gets and returns. Inserts secrets, and masks them in results.
//! - [`outgoing`]: HTTP calls, to allowed addresses ([`quorus_node_base::net::addresses`]), also after a [`redirect`].
//! - [`outside`]: what answers these calls in a simulation.
//! - [`answer`]: headers and bodies of answers as values. [`form`]: mappings as queries and forms.
//! - [`auth`]: the credentials of requests: secret addresses, Basic, OAuth 2, and the signatures and roles of AWS.
//! - One file for each kind of step.
//!
//! The request of a step is defined where plans make it: in the built-in steps of `quorus_engine`.
//!
//! Invariants:
//! - Only this worker takes tasks of the queue [`QUEUE`].
//! - An attempt is stopped when its lease expires.
//! - The value of a secret leaves an attempt only to where the workflow sends it.

mod answer;
mod attempt;
mod auth;
mod cloud_event;
mod emit;
mod form;
mod gate;
mod http;
mod operator;
mod outgoing;
mod outside;
mod redirect;
mod services;
mod session;

#[cfg(test)]
mod testing;

pub use cloud_event::{CloudEvent, STRUCTURED};
pub use emit::{SignalError, SignalRequest, Signals};
pub use operator::{NotTaken, OperatorClient};
pub use outside::Outside;
pub use services::Services;
pub use session::{Arguments, start};

/// Queue of the built-in steps. Only nodes take tasks from it.
pub const QUEUE: &str = "quorus.builtin";

/// Prefix of queue names that external workers can't use.
pub const RESERVED_PREFIX: &str = "quorus.";
