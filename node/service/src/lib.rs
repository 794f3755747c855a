//! What a node does for its callers: plain async functions on engine types.
//!
//! The gRPC services translate their messages and call these functions. Schedules, triggers and
//! other parts of the node call them directly, without a message or a connection.
//!
//! - [`start`]: starts a run. Begin here.
//! - [`change`]: signals, cancels, repairs and removes a run.
//! - [`read`]: reads and lists runs.
//! - [`compare`]: compares a run with earlier runs.
//! - [`system`]: changes group 0.
//! - [`internal`]: the requests of other runs and of `emit` steps.
//! - [`route`]: the way of all of these to a leader.
//! - [`context`]: the parts of a node that they use.
//!
//! Invariant: a request leaves this node only if another one leads its shard.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod change;
mod compare;
mod context;
pub mod internal;
mod read;
pub mod route;
mod start;
pub mod system;

pub(crate) use change::change_here;
pub use change::{
    Change, ChangeRun, Signal, change_run,
    item_repairs::add_item_repairs,
    migrate::{Differences, Migration, prepare_migration},
    once::{RunChange, change_once},
    purge::purge_run,
    redrive::redrive,
    trial::{possible_repairs, stopped_functions},
};
pub use compare::{Baselines, compare_run, earliest_end, tasks_ahead};
pub use context::ServiceContext;
pub use internal::builtin_worker::start_builtin_worker;
pub use quorus_storage::run_files;
pub use read::{
    approvals::waiting_approvals,
    captions,
    fresh::{apply_known, has_ended, oldest, read_barrier, read_fresh, read_fresh_shards, read_run, uid_of},
    list_runs::list_runs,
    namespaces,
};
pub(crate) use route::run_request::ask_run;
pub use route::{
    leader_call::{Answered, LeaderCall},
    refusals::run_error,
};
pub use start::{
    StartRun, StartedRun,
    open_runs::{OpenRuns, open_runs_here},
    owned::Owned,
    quotas::{self, Quotas},
    start_run,
    with_signal::{SignalWithStart, SignalledRun, signal_with_start},
    workflows::version_of,
};
