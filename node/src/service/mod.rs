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

mod approvals;
mod builtin_worker;
mod change;
mod change_once;
pub(crate) mod children;
mod command_check;
mod context;
pub(crate) mod dead_letters;
mod delivered_messages;
mod emitted_signals;
pub(crate) mod in_use;
mod leader_call;
mod list_runs;
mod migrate;
mod open_runs;
pub(crate) mod other_nodes;
pub(crate) mod overrides;
mod owned;
mod purge;
mod reads;
mod redrive;
mod refusals;
mod run_request;
pub(crate) mod schemas;
pub(crate) mod spread;
mod start;
mod start_and_signal;
pub(crate) mod system_change;
pub(crate) mod vouching;
pub(crate) mod workflow_pause;
mod workflows;

pub(crate) use approvals::waiting_approvals;
pub use builtin_worker::start_builtin_worker;
pub(crate) use change::{Change, ChangeRun, Signal, change_here, change_run};
pub(crate) use change_once::{RunChange, change_once};
pub use context::ServiceContext;
pub(crate) use leader_call::{Answered, LeaderCall};
pub(crate) use list_runs::list_runs;
pub(crate) use migrate::{Differences, Migration, prepare_migration};
pub use open_runs::OpenRuns;
pub(crate) use open_runs::open_runs_here;
pub(crate) use owned::Owned;
pub(crate) use purge::purge_run;
pub(crate) use reads::{apply_known, has_ended, oldest, read_barrier, read_fresh, read_fresh_shards, uid_of};
pub(crate) use redrive::redrive;
pub(crate) use refusals::run_error;
pub(crate) use run_request::ask_run;
pub(crate) use start::{StartRun, StartedRun, start_run};
pub(crate) use start_and_signal::{SignalWithStart, SignalledRun, signal_with_start};
pub(crate) use workflows::version_of;
