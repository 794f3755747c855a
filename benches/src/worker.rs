//! The worker of a load. It executes tasks that do nothing, and measures the time between the steps
//! of each run.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use parking_lot::Mutex;
use quorus_proto::v1::Task;
use quorus_sdk::{Client, Options, Output, Worker, WorkerError};
use tokio::{sync::oneshot, task::JoinHandle};

use crate::{
    latency::Latencies,
    workload::{self, TASK_TYPE, Workload},
};

/// The variable with the key of the worker. Without it, the worker has the key of the clients.
const KEY: &str = "QUORUS_WORKER_KEY";

/// Records when each step of each run was executed, and computes step latencies from that.
#[derive(Debug)]
pub(crate) struct StepClock {
    /// The prefix of the run ids of this load. The rest of an id is the run's number.
    prefix: String,
    workload: Workload,
    began: Instant,
    /// Nanoseconds since `began`, by run and step. 0 until the step is executed.
    executed: Vec<Box<[AtomicU64]>>,
    measuring: AtomicBool,
    latencies: Mutex<Latencies>,
}

impl StepClock {
    /// A clock for the runs of a workload with numbers below `runs`.
    pub(crate) fn new(prefix: &str, workload: Workload, runs: usize) -> anyhow::Result<Self> {
        let executed = (0..runs).map(|run| workload.before(run).iter().map(|_| AtomicU64::new(0)).collect()).collect();
        Ok(Self {
            prefix: prefix.to_owned(),
            workload,
            began: Instant::now(),
            executed,
            measuring: AtomicBool::new(false),
            latencies: Mutex::new(Latencies::new()?),
        })
    }

    /// Starts to record latencies.
    pub(crate) fn measure(&self) {
        self.measuring.store(true, Ordering::Relaxed);
    }

    /// The latencies recorded so far.
    pub(crate) fn latencies(&self) -> Latencies {
        self.latencies.lock().clone()
    }

    /// Notes that a step of a run is executed now. The execution takes no time, because tasks do
    /// nothing.
    fn executed(&self, run_id: &str, step: &str) {
        let run = run_id.strip_prefix(&self.prefix).and_then(|number| number.parse::<usize>().ok());
        let Some((run, step)) = run.zip(workload::step_index(step)) else { return };
        let Some(executed) = self.executed.get(run) else { return };
        let Some((own, before)) = executed.get(step).zip(self.workload.before(run).get(step)) else { return };
        let now = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        // Only the first execution of a step counts. A repeated one waited for something else.
        if own.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed).is_err() || !self.measuring.load(Ordering::Relaxed) {
            return;
        }
        // The step could begin when the last of the tasks that it needs had ended. This time is
        // unknown if another worker executed one of them.
        let last = before.iter().map(|task| executed.get(*task).map_or(0, |time| time.load(Ordering::Relaxed)));
        let known = last.clone().all(|time| time > 0);
        if let Some(last) = last.max().filter(|_| known) {
            self.latencies.lock().record(Duration::from_nanos(now.saturating_sub(last)));
        }
    }
}

/// A worker in this process.
#[derive(Debug)]
pub(crate) struct Working {
    stop: oneshot::Sender<()>,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Working {
    /// Starts the worker.
    pub(crate) async fn start(endpoints: &[String], queue: &str, capacity: usize, clock: Option<Arc<StepClock>>) -> anyhow::Result<Self> {
        let execute = move |task: &Task| {
            if let Some(clock) = &clock {
                clock.executed(&task.run_id, &task.step);
            }
        };
        let execute = Arc::new(execute);
        let mut worker =
            Worker::builder(endpoints.iter().cloned()).queue(queue).concurrency(capacity).register(TASK_TYPE, move |context| {
                let execute = execute.clone();
                async move {
                    execute(context.task());
                    // Most tasks have no input, and no output.
                    Ok(context.task().input.as_ref().map(crate::payload::like).map_or_else(|| Output::from(()), Output::from))
                }
            });
        let key = std::env::var(KEY).ok().filter(|key| !key.trim().is_empty());
        if let Some(key) = &key {
            worker = worker.credential(key);
        }
        if let Some(name) = demanded_name(endpoints, key).await? {
            worker = worker.name(name);
        }
        let worker = worker.build()?;
        let (stop, stopped) = oneshot::channel::<()>();
        let queue = queue.to_owned();
        let task = tokio::spawn(async move {
            // The worker stops when the sender is dropped.
            let result = worker.run(async move { drop(stopped.await) }).await;
            result.map_err(|error| with_remedy(error, &queue))
        });
        Ok(Self { stop, task })
    }

    /// Waits until the worker ends by itself, and returns the reason. Don't call `stop` after that.
    pub(crate) async fn failed(&mut self) -> anyhow::Error {
        match (&mut self.task).await {
            Ok(Ok(())) => anyhow!("the worker has ended"),
            Ok(Err(error)) => error,
            Err(error) => anyhow::Error::new(error).context("the worker panicked"),
        }
    }

    /// Stops the worker in order, and returns its error if it has one.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        drop(self.stop);
        self.task.await.context("the worker panicked")?.context("the worker")
    }
}

/// A name for the worker, if its key demands how that begins.
async fn demanded_name(endpoints: &[String], credential: Option<String>) -> anyhow::Result<Option<String>> {
    // Only clusters with encrypted connections check keys.
    if !endpoints.iter().any(|endpoint| endpoint.trim().starts_with("https://")) {
        return Ok(None);
    }
    let client = Client::new(Options { endpoints: endpoints.to_vec(), credential, ..Options::default() })?;
    let prefix = client.who_am_i().await.context("asking how the name of the worker has to begin")?.name_prefix;
    Ok((!prefix.is_empty()).then(|| format!("{prefix}-{}", uuid::Uuid::new_v4().simple())))
}

/// The error of the worker. If the cluster did not accept its key, the error says how to give it another one.
fn with_remedy(error: WorkerError, queue: &str) -> anyhow::Error {
    if let WorkerError::Refused(refusal) = &error
        && matches!(refusal.reason.as_str(), "PERMISSION_DENIED" | "NOT_LOGGED_IN")
    {
        return anyhow!("{error}; set {KEY} to a key for workers: `quorus auth keys create bench --queue {queue}` makes one");
    }
    error.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(clock: &StepClock) -> u64 {
        clock.latencies().summary().map_or(0, |summary| summary.count)
    }

    #[test]
    fn latency_is_between_the_steps_of_one_run_and_only_while_measuring() {
        let clock = StepClock::new("load-", Workload::chain(3, "q"), 2).unwrap();
        clock.executed("load-0", "s0");
        clock.executed("load-0", "s1");
        clock.measure();
        clock.executed("load-1", "s0");
        assert_eq!(count(&clock), 0, "a first step has none before it");
        clock.executed("load-1", "s1");
        assert_eq!(count(&clock), 1);
        for (run, step) in [("load-1", "s1"), ("other-1", "s2"), ("load-7", "s1"), ("load-1", "s3"), ("load-1", "each")] {
            clock.executed(run, step);
        }
        assert_eq!(count(&clock), 1, "a second attempt, and what is not of this load");
        clock.executed("load-0", "s2");
        assert_eq!(count(&clock), 2);
    }

    #[test]
    fn a_step_that_this_worker_has_not_seen_the_needs_of_has_no_latency() {
        let clock = StepClock::new("load-", Workload::chain(3, "q"), 1).unwrap();
        clock.measure();
        clock.executed("load-0", "s0");
        clock.executed("load-0", "s2");
        assert_eq!(count(&clock), 0);
    }
}
