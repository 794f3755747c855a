//! What a node does for its callers: plain async functions on engine types.
//!
//! The gRPC services translate their messages and call these functions. Schedules, triggers and
//! other parts of the node call them directly, without a message or a connection.
//!
//! - [`start`]: starts a run. Begin here.
//! - [`change`]: signals, cancels and terminates a run.
//! - [`mod@change_once`]: the other changes of a run, which have request ids.
//! - [`migrate`]: moves a run to another version of its workflow.
//! - [`dead_letters`], [`mod@redrive`]: discards items that have failed, or executes them again.
//! - [`purge`]: removes a run that has ended.
//! - [`workflow_pause`]: pauses and resumes workflows.
//! - [`start_and_signal`]: signals a run, and starts it first if it is not active.
//! - [`emitted_signals`]: gives the signals of `emit` steps to these functions.
//! - [`builtin_worker`]: starts the worker that executes these steps.
//! - [`children`]: what runs on different shards tell each other.
//! - [`delivered_messages`]: gives the messages of the courier to these functions.
//! - [`approvals`]: finds the steps that wait for an approval.
//! - [`reads`]: brings a replica up to date for a read; whether a run has ended.
//! - [`mod@list_runs`]: lists runs over all shards.
//! - [`open_runs`]: limits how many runs of a namespace are open at a time.
//! - [`in_use`]: refuses to delete a workflow that something uses.
//! - [`owned`]: checks whether the owner of a schedule or trigger may start runs.
//!
//! What these need:
//! - [`context`]: the parts of a node that a service uses.
//! - [`leader_call`]: the way of a request to the leader of its shard.
//! - [`spread`]: the ways of a request about all shards.
//! - [`system_change`]: changes of group 0.
//! - [`overrides`]: checks overrides, which let changes begin although something holds them back.
//! - [`other_nodes`]: clients and messages, if the leader is another node.
//! - [`workflows`]: the definition that a run is started with.
//! - [`command_check`], [`schemas`]: what is refused before it gets to a run.
//! - [`run_request`]: the way to the run itself.

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod change;
mod context;
pub mod internal;
mod read;
pub mod route;
mod start;
pub mod system;

pub(crate) use change::change_here;
pub use change::{
    Change, ChangeRun, Signal, change_run,
    migrate::{Differences, Migration, prepare_migration},
    once::{RunChange, change_once},
    purge::purge_run,
    redrive::redrive,
};
pub use context::ServiceContext;
pub use internal::builtin_worker::start_builtin_worker;
pub use read::{
    approvals::waiting_approvals,
    fresh::{apply_known, has_ended, oldest, read_barrier, read_fresh, read_fresh_shards, uid_of},
    list_runs::list_runs,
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
    start_run,
    with_signal::{SignalWithStart, SignalledRun, signal_with_start},
    workflows::version_of,
};
