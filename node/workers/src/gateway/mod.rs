//! The gateway: holds the streams of workers, and forwards their messages to the nodes that lead
//! the shards of their tasks.
//!
//! Reading order:
//! - [`registry`]: connected workers, the leases that they hold, and their credits.
//! - [`gateway`]: links to leaders.
//! - [`session`]: the stream of one worker.
//! - [`drill`]: passes all messages through `quorus drill`.
//! - [`slot_gauges`]: the metrics of used and offered slots.
//! - [`validation`]: checks what workers report.
//! - [`oversized`]: answers outcomes that are too long for a message.
//! - [`step_logs`]: keeps the log lines of steps.
//! - [`log_file`]: the file with the lines of one attempt.
//! - [`step_printer`]: writes log lines of steps to standard error.
//!
//! The gRPC service for workers is in `api`. The leaders' side is [`quorus_node_leader::dispatch`].
//!
//! Invariant: a gateway acknowledges an outcome only after the leader did.

mod drill;
mod flow;
#[expect(clippy::module_inception, reason = "the file has the main type of this folder, `Gateway`")]
mod gateway;
mod log_file;
mod oversized;
mod registry;
mod session;
mod slot_gauges;
mod step_logs;
mod step_printer;
mod validation;

pub use flow::follow_flow;
pub use gateway::{ALIVE_EVERY, Gateway, Obstacle};
pub use oversized::ShortenOutcomes;
pub use registry::{LeaderSender, SessionView, WorkerRegistry, WorkerSender};
pub use session::WorkerSession;
pub use step_logs::StepLogs;
pub use step_printer::StepPrinter;
