//! [`Worker`]: executes attempts under leases.
//!
//! ```text
//!   node ⇄ link.rs ⇄ driver.rs ⇄ attempt.rs ⇄ the registered function (context.rs)
//!                       ⇕
//!                  quorus_lease   pure: which leases are held, their deadlines, the messages to send
//! ```
//!
//! - The crate `quorus_lease` has the rules of leases, without IO or a clock. The files here do
//!   what it decides.
//! - `attempt.rs` executes one attempt: ledger, function, outcome. `registry.rs` has the functions
//!   by task type. `price.rs` adds the price of an attempt's time to its usage.
//! - `journal.rs` has the steps and waits of durable functions.
//! - `driver.rs` is the main loop. It passes messages, results of attempts and the time to
//!   [`quorus_lease::Leases`], and carries out its actions.
//! - `state.rs` lets a worker be the same one after a restart.
//! - `link.rs` keeps one stream to one node. When the stream breaks, it connects to the next node.
//!
//! Invariants:
//! - If a lease can't be renewed, its attempt is stopped by the deadline on this process's own
//!   clock, even if no node can be reached.
//! - This process executes each lease at most once.
//! - An outcome is kept and sent again until a node acknowledges it.

mod attempt;
mod builder;
mod context;
mod driver;
mod first;
mod journal;
mod link;
mod price;
mod registry;
mod silence;
mod state;

pub use builder::{Worker, WorkerBuilder, WorkerError};
pub use context::{CancelReason, Cancellation, CheckpointError, LeaseLost, Output, TaskContext, TaskError};
pub use first::{First, StartedChild};
pub use journal::Received;
pub use price::{Price, PriceError};
pub use state::WorkerState;
