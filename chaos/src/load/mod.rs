//! The commands that put load on a real cluster.
//!
//! [`verb`] drives it with the workloads of [`quorus_workload`], and [`worker`] executes their tasks. [`fill`] starts runs that only give
//! shards more data, and [`mod@bench`] runs that measure the cluster. [`services`] tries each node at the end.
//! [`due`] starts runs that are all due at the same time.

mod availability;
pub mod bench;
pub mod due;
pub mod fill;
pub mod services;
pub mod verb;
pub mod worker;

use quorus_executors::replay;
use quorus_sdk::{TaskContext, WorkerBuilder};
use quorus_workload::tasks::{self, LedgerWriter};

/// Registers the tasks of a workload at a worker, and the replay of imported scientific workflows.
/// The recorded durations of the latter are multiplied by `time_scale`.
pub(crate) fn register(worker: WorkerBuilder, ledger_writer: &LedgerWriter, time_scale: f64) -> WorkerBuilder {
    tasks::register(worker, ledger_writer).register(replay::TASK_TYPE, move |context: TaskContext| replay::replay(context, time_scale))
}
