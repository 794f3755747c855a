//! A cheap load of whole runs, and the measurement of how many of them a cluster can finish.
//!
//! Each run is a chain of tasks that do nothing. A worker in this process executes them, and so sees each run come to
//! its end without any read. Each start is sent once. The runs are not part of the evidence.
//!
//! The other loads don't fit. `quorus bench` repeats a refused start, so its offered rate is unknown. The workload of
//! game days records so much that it would take more of the machine than the cluster.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use quorus_proto::v1::{self, StartRunRequest};
use quorus_sdk::{ApiError, Client, TaskError, Worker, WorkerError};
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::{PATIENCE, connection::Connection};

/// Name of the workflow, of its queue, and of the type of its tasks.
const NAME: &str = "unrecorded-chain";
/// Tasks of a run.
const STEPS: u32 = 10;
/// Tasks that the worker takes at a time. With this many, it never limits the cluster.
const WORKER_ROOM: usize = 16_384;
/// Connections to each node. A node accepts a limited number of calls on each one.
const CONNECTIONS: usize = 16;
/// Starts in a row that use the same connection to each node. They share packets and system calls, as those of a busy client do.
const IN_A_ROW: usize = 256;
/// A run is given up if the worker gets no task of any run for this time.
const STALL: Duration = Duration::from_secs(60);
/// The load is over if the worker gets no task for this time.
const QUIET: Duration = Duration::from_millis(300);
/// Pause of a client whose start was not accepted.
const REST: Duration = Duration::from_millis(500);
/// The numbers of runs at a time with which the capacity is measured, unless others are given.
pub(in crate::fault) const AT_A_TIME: [u64; 4] = [16, 64, 256, 1_024];
/// For how long each of them is measured, unless another time is given. A third of it is added to warm up.
pub(in crate::fault) const EACH: Duration = Duration::from_secs(4);
/// Once a run takes longer than this many seconds, more runs at a time would only wait.
const SATURATED_SECONDS: f64 = 2.0;
/// Runs that are purged at a time.
const PURGES: usize = 256;

/// Starts runs and executes their tasks. Clones share the worker and the connections.
#[derive(Clone)]
pub(in crate::fault) struct Chains {
    nodes: Arc<[Connection]>,
    revision: u64,
    seen: Arc<Seen>,
}

/// What the worker has seen.
#[derive(Default)]
struct Seen {
    tasks: AtomicU64,
    finished: AtomicU64,
    /// Who waits for the last task of a run, by run id.
    waiting: Mutex<HashMap<String, oneshot::Sender<()>>>,
}

/// Why a start was not accepted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Miss {
    /// The cluster has no room, and has said when to try again.
    Refused,
    /// Any other error, or no answer in time.
    Failed(String),
}

impl Miss {
    fn of(error: ApiError) -> Self {
        // The transport uses this code, too, but names no delay.
        if error.code == Code::ResourceExhausted && error.retry_after.is_some() {
            return Self::Refused;
        }
        Self::Failed(if error.reason.is_empty() { format!("{:?}: {}", error.code, error.message) } else { error.reason })
    }
}

/// The highest rate at which a cluster has executed runs.
#[derive(Clone, Copy, Debug)]
pub(in crate::fault) struct Capacity {
    pub(in crate::fault) steps_per_second: f64,
    /// The number of runs at a time that gave this rate.
    pub(super) at_a_time: u64,
}

impl Capacity {
    pub(in crate::fault) fn runs_per_second(self) -> f64 {
        self.steps_per_second / f64::from(STEPS)
    }
}

impl Chains {
    /// Applies the workflow, and keeps the worker running while `load` goes on and until no more tasks come.
    pub(in crate::fault) async fn with<T>(endpoints: &[String], load: impl AsyncFnOnce(&Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let source = v1::Source { text: workflow(), name: NAME.to_owned() };
        let definition = Some(v1::apply_workflow_request::Definition::Source(source));
        let request = v1::ApplyWorkflowRequest { definition, ..Default::default() };
        let applied = Client::with_endpoints(endpoints.to_vec())?.apply_workflow(request).await;
        let revision = applied.context("applying the workflow of the load")?.revision;
        let mut nodes = Vec::new();
        for endpoint in endpoints.iter().cycle().take(CONNECTIONS * endpoints.len()) {
            nodes.push(Connection::to(endpoint)?);
        }
        let chains = Self { nodes: nodes.into(), revision, seen: Arc::default() };
        let stop = CancellationToken::new();
        let _stops = stop.clone().drop_guard();
        let (of_worker, endpoints, stopped) = (chains.clone(), endpoints.to_vec(), stop.clone().cancelled_owned());
        // On the thread that sends the starts, the worker would be slower than the cluster.
        let mut working = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
            runtime.block_on(async { anyhow::Ok(of_worker.worker(&endpoints)?.run(stopped).await?) })
        });
        let result = tokio::select! {
            result = load(&chains) => result,
            ended = &mut working => {
                ended?.context("the worker of the load")?;
                bail!("the worker of the load has ended");
            }
        };
        // Runs of starts with an unknown outcome, and those of an interrupted load, may still be open.
        loop {
            let before = chains.tasks();
            sleep(QUIET).await;
            if chains.tasks() == before {
                break;
            }
        }
        stop.cancel();
        working.await?.context("stopping the worker of the load")?;
        result
    }

    fn worker(&self, endpoints: &[String]) -> Result<Worker, WorkerError> {
        let (seen, last) = (self.seen.clone(), format!("s{STEPS}"));
        let builder = Worker::builder(endpoints.to_vec()).queue(NAME).concurrency(WORKER_ROOM);
        let builder = builder.register(NAME, move |context| {
            let task = context.task();
            seen.tasks.fetch_add(1, Ordering::Relaxed);
            if task.step == last
                && let Some(waiting) = seen.waiting.lock().remove(&task.run_id)
            {
                seen.finished.fetch_add(1, Ordering::Relaxed);
                // Nobody waits any more if the load was interrupted.
                let _ = waiting.send(());
            }
            std::future::ready(Ok::<(), TaskError>(()))
        });
        builder.build()
    }

    fn tasks(&self) -> u64 {
        self.seen.tasks.load(Ordering::Relaxed)
    }

    /// How many runs have come to their last task. Those whose start was not accepted don't count.
    pub(super) fn finished(&self) -> u64 {
        self.seen.finished.load(Ordering::Relaxed)
    }

    /// Starts a run. The deadline counts from `due`. Returns what [`Self::end_of`] needs.
    pub(super) async fn start(&self, due: Instant) -> Result<oneshot::Receiver<()>, Miss> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        // The time keeps the ids apart from those of earlier loads.
        let run_id = format!("chain-{:x}-{number}", quorus_sdk::monotonic_us());
        let (sender, ended) = oneshot::channel();
        self.seen.waiting.lock().insert(run_id.clone(), sender);
        let request = StartRunRequest {
            workflow: NAME.to_owned(),
            run_id: run_id.clone(),
            request_id: run_id.clone(),
            min_revision: self.revision,
            ..StartRunRequest::default()
        };
        let (nodes, number) = (self.nodes.len() / CONNECTIONS, number as usize);
        let node = &self.nodes[number / IN_A_ROW % CONNECTIONS * nodes + number % nodes];
        let miss = match timeout_at(due + PATIENCE, node.start(&request)).await {
            Ok(Ok(())) => return Ok(ended),
            Ok(Err(status)) => Miss::of(status.into()),
            Err(_) => Miss::Failed(format!("no answer after {} s", PATIENCE.as_secs())),
        };
        self.seen.waiting.lock().remove(&run_id);
        Err(miss)
    }

    /// Waits for the last task of a run. Fails if the cluster executes no tasks any more.
    pub(super) async fn end_of(&self, mut ended: oneshot::Receiver<()>) -> anyhow::Result<()> {
        loop {
            let before = self.tasks();
            if timeout(STALL, &mut ended).await.is_ok() {
                return Ok(());
            }
            ensure!(self.tasks() > before, "a run that was accepted has not ended, and no task has come for {} s", STALL.as_secs());
        }
    }

    /// Executes more and more runs at a time, each number for the time `each`, and returns the highest rate.
    ///
    /// It counts tasks, because runs that begin together also end together. Their ends would give no even rate in a
    /// short time.
    pub(in crate::fault) async fn capacity(&self, at_a_time: &[u64], each: Duration) -> anyhow::Result<Capacity> {
        let mut best = Capacity { steps_per_second: 0.0, at_a_time: 0 };
        let (mut clients, stop) = (JoinSet::new(), CancellationToken::new());
        for count in at_a_time {
            while (clients.len() as u64) < *count {
                clients.spawn(self.clone().client(stop.clone()));
            }
            sleep(each / 3).await;
            let (began, before) = (Instant::now(), self.tasks());
            sleep(each).await;
            let rate = (self.tasks() - before) as f64 / began.elapsed().as_secs_f64();
            if rate > best.steps_per_second {
                best = Capacity { steps_per_second: rate, at_a_time: *count };
            }
            if *count as f64 > SATURATED_SECONDS * best.runs_per_second() {
                break;
            }
        }
        stop.cancel();
        clients.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
        ensure!(best.steps_per_second > 0.0, "the cluster has executed no task during the measurement; see the logs of its nodes");
        Ok(best)
    }

    /// Executes one run after the other.
    async fn client(self, stop: CancellationToken) -> anyhow::Result<()> {
        while !stop.is_cancelled() {
            match self.start(Instant::now()).await {
                Ok(ended) => self.end_of(ended).await?,
                Err(_) => sleep(REST).await,
            }
        }
        Ok(())
    }
}

/// Removes all runs of the load that have ended. A fast cluster has more of them than `quorus runs purge` takes, and than
/// fit into the memory of an export.
pub(super) async fn purge(endpoints: &[String]) -> anyhow::Result<()> {
    let client = &Client::with_endpoints(endpoints.to_vec())?;
    let mut request = v1::ListRunsRequest { filter: format!("workflow={NAME} status=ended"), page_size: 1_000, ..Default::default() };
    loop {
        let page = client.list_runs(request.clone()).await?;
        let purges = stream::iter(page.runs).map(|v1::Run { run_id, run_uid, .. }| async move {
            let request = v1::PurgeRunRequest { run_id, run_uid, reason: "a game day".to_owned(), ..Default::default() };
            match client.purge_run(request).await {
                // Runs of an earlier load may reach the end of their retention meanwhile.
                Err(error) if error.api().is_some_and(|error| error.code == Code::NotFound) => Ok(()),
                purged => purged.map(drop),
            }
        });
        purges.buffer_unordered(PURGES).try_collect::<()>().await?;
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

/// The definition. Its retention is longer than a measurement, so that the removal of runs takes no capacity meanwhile.
fn workflow() -> String {
    let step = |number: u32| {
        let needs = if number == 1 { String::new() } else { format!("s{}", number - 1) };
        format!("    - {{id: s{number}, needs: [{needs}], task: {{type: {NAME}, queue: {NAME}}}}}\n")
    };
    let steps: String = (1..=STEPS).map(step).collect();
    format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {NAME}}}\nspec:\n  retention: 2h\n  steps:\n{steps}")
}

#[cfg(test)]
mod tests {
    use quorus_node_request::wire::errors;
    use tonic::Status;

    use super::*;

    #[test]
    fn only_a_lack_of_room_with_a_delay_is_a_refusal() {
        let miss = |status: Status| Miss::of(status.into());
        assert_eq!(miss(errors::overloaded("requests")), Miss::Refused);
        for status in [Status::resource_exhausted("h2 protocol error"), Status::unavailable("no leader")] {
            assert!(matches!(miss(status), Miss::Failed(_)));
        }
        assert!(quorus_check::record::evidence::is_unrecorded(NAME));
    }
}
