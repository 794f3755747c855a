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

mod approvals;
mod builtin_worker;
mod change;
mod change_once;
pub mod children;
mod command_check;
mod context;
pub mod dead_letters;
mod delivered_messages;
mod emitted_signals;
pub mod in_use;
mod leader_call;
mod list_runs;
mod migrate;
mod open_runs;
pub mod other_nodes;
pub mod overrides;
mod owned;
mod purge;
mod reads;
mod redrive;
mod refusals;
mod run_request;
pub mod schemas;
pub mod spread;
mod start;
mod start_and_signal;
pub mod system_change;
pub mod vouching;
pub mod workflow_pause;
mod workflows;

pub use approvals::waiting_approvals;
pub use builtin_worker::start_builtin_worker;
pub(crate) use change::change_here;
pub use change::{Change, ChangeRun, Signal, change_run};
pub use change_once::{RunChange, change_once};
pub use context::ServiceContext;
pub use leader_call::{Answered, LeaderCall};
pub use list_runs::list_runs;
pub use migrate::{Differences, Migration, prepare_migration};
pub use open_runs::{OpenRuns, open_runs_here};
pub use owned::Owned;
pub use purge::purge_run;
pub use reads::{apply_known, has_ended, oldest, read_barrier, read_fresh, read_fresh_shards, uid_of};
pub use redrive::redrive;
pub use refusals::run_error;
pub(crate) use run_request::ask_run;
pub use start::{StartRun, StartedRun, start_run};
pub use start_and_signal::{SignalWithStart, SignalledRun, signal_with_start};
pub use workflows::version_of;
