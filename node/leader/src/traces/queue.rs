//! The queues between the leaders of this node and the receiver of traces.
//!
//! Invariants: a decision never waits for a span. Memory is bounded: if the receiver is dead or too slow,
//! spans are dropped and counted.

use std::{sync::Arc, time::Duration};

use opentelemetry_proto::tonic::trace::v1::Span;
use quorus_engine::{RunInfo, RunUid, StepId};
use quorus_node_base::{config::Otlp, observe::names, tasks::Restartable};
use quorus_node_state::store::{ShardStore, StoreError};
use quorus_tasks::Tasks;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    collector::{Collector, Error},
    context::{RunTrace, Sampling},
    repeat::StoredRun,
};

/// The largest number of spans that wait to be sent. Each takes about 1 KiB.
const SPANS_WAITING_MAX: usize = 10_000;
/// The largest number of runs whose spans wait to be created again.
const RUNS_WAITING_MAX: usize = 10_000;
/// The number of spans after which a request is full.
const SPANS_AT_ONCE: usize = 1_000;
/// Pause after a request, so that the next one has more than a few spans.
const PAUSE: Duration = Duration::from_millis(200);

/// Creates and sends the traces of runs. Does nothing if no receiver is configured. Cheap to clone.
#[derive(Clone, Default)]
pub struct Traces {
    on: Option<Arc<Senders>>,
}

struct Senders {
    sampling: Sampling,
    spans: mpsc::Sender<Span>,
    repeated: mpsc::Sender<StoredRunName>,
}

/// A run whose spans have to be created again.
type StoredRunName = (ShardStore, RunUid);

/// The receiving ends of the queues.
struct Waiting {
    spans: mpsc::Receiver<Span>,
    repeated: mpsc::Receiver<StoredRunName>,
}

impl Traces {
    /// Starts the tasks that send spans to the configured receiver until `stop` is cancelled.
    ///
    /// # Errors
    /// If the headers can't be read.
    pub fn start(settings: Option<&Otlp>, tasks: &Tasks, stop: &CancellationToken) -> Result<Self, Error> {
        let Some(settings) = settings else { return Ok(Self::default()) };
        let collector = Collector::new(settings)?;
        let sampling = Sampling(settings.sampling);
        let (traces, Waiting { spans, repeated }) = Self::with_queues(sampling);
        // Each task has a sender, so that its queue does not close before `stop`.
        tasks.restartable(Restartable::TraceSender, stop, (collector.clone(), spans, traces.clone()), |(collector, spans, _)| {
            Box::pin(send(collector, spans))
        });
        let state = (collector, sampling, repeated, traces.clone());
        tasks.restartable(Restartable::TraceRepeater, stop, state, |(collector, sampling, runs, _)| {
            Box::pin(repeat(collector, *sampling, runs))
        });
        Ok(traces)
    }

    fn with_queues(sampling: Sampling) -> (Self, Waiting) {
        let (spans, waiting_spans) = mpsc::channel(SPANS_WAITING_MAX);
        let (repeated, waiting_runs) = mpsc::channel(RUNS_WAITING_MAX);
        let on = Some(Arc::new(Senders { sampling, spans, repeated }));
        (Self { on }, Waiting { spans: waiting_spans, repeated: waiting_runs })
    }

    /// True if a receiver is configured.
    pub(super) fn are_on(&self) -> bool {
        self.on.is_some()
    }

    /// The trace of a run; `None` if there is no receiver, or if sampling leaves the run out.
    pub(super) fn of(&self, info: &RunInfo) -> Option<RunTrace> {
        let senders = self.on.as_ref()?;
        Some(RunTrace::of(info, senders.sampling)).filter(RunTrace::is_sampled)
    }

    /// The `traceparent` that an attempt passes on. Without a receiver, this is the one that the run's caller sent.
    pub fn traceparent(&self, info: &RunInfo, step: &StepId, attempt: u32) -> String {
        match &self.on {
            Some(senders) => RunTrace::of(info, senders.sampling).traceparent(step, attempt),
            None => info.traceparent.clone(),
        }
    }

    /// Puts a span into the queue, or drops it if the queue is full.
    pub(super) fn send(&self, span: Span) {
        let Some(senders) = &self.on else { return };
        if senders.spans.try_send(span).is_err() {
            metrics::counter!(names::SPANS_LOST).increment(1);
        }
    }

    /// Creates all spans of a run again, and sends them. If the queue is full, the run is left out, which counts as
    /// one lost span.
    pub(super) fn repeat(&self, store: ShardStore, uid: RunUid) {
        let Some(senders) = &self.on else { return };
        if senders.repeated.try_send((store, uid)).is_err() {
            metrics::counter!(names::SPANS_LOST).increment(1);
        }
    }
}

async fn send(collector: &Collector, waiting: &mut mpsc::Receiver<Span>) {
    let mut spans = Vec::new();
    while waiting.recv_many(&mut spans, SPANS_AT_ONCE).await > 0 {
        let is_full = spans.len() == SPANS_AT_ONCE;
        collector.deliver(std::mem::take(&mut spans)).await;
        if !is_full {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn repeat(collector: &Collector, sampling: Sampling, waiting: &mut mpsc::Receiver<StoredRunName>) {
    let mut spans = Vec::new();
    while let Some((store, uid)) = waiting.recv().await {
        if let Err(error) = repeat_run(collector, sampling, store, uid, &mut spans).await {
            tracing::error!(%uid, %error, "the history of a run can't be read, so its trace may lack spans");
        }
        if waiting.is_empty() && !spans.is_empty() {
            collector.deliver(std::mem::take(&mut spans)).await;
        }
    }
}

/// Adds the spans of a run to `spans`, and sends them whenever there are enough for a request.
async fn repeat_run(
    collector: &Collector,
    sampling: Sampling,
    store: ShardStore,
    uid: RunUid,
    spans: &mut Vec<Span>,
) -> Result<(), StoreError> {
    let Some(mut run) = StoredRun::open(store, uid, sampling)? else { return Ok(()) };
    while run.read_on(spans)? {
        if spans.len() >= SPANS_AT_ONCE {
            collector.deliver(std::mem::take(spans)).await;
        }
        // A long history must not block other tasks.
        tokio::task::yield_now().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorus_node_state::store::testing::disk_with;

    use super::*;

    #[test]
    fn spans_beyond_the_bound_are_dropped_without_waiting() {
        let (traces, mut waiting) = Traces::with_queues(Sampling(1_000_000));
        let store = ShardStore::new(disk_with([]), 1);
        for number in 0..3 * SPANS_WAITING_MAX as u64 {
            traces.send(Span { start_time_unix_nano: number, ..Span::default() });
            traces.repeat(store.clone(), RunUid(number.into()));
        }
        assert_eq!((waiting.spans.len(), waiting.repeated.len()), (SPANS_WAITING_MAX, RUNS_WAITING_MAX));
        assert_eq!(waiting.spans.try_recv().unwrap().start_time_unix_nano, 0, "the oldest are kept");
        traces.send(Span::default());
        assert_eq!(waiting.spans.len(), SPANS_WAITING_MAX, "there is room again");
    }

    #[test]
    fn without_a_receiver_tasks_get_the_trace_of_the_caller() {
        let info = RunInfo { traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".to_owned(), ..RunInfo::default() };
        let given = |traces: &Traces| traces.traceparent(&info, &StepId::from("s"), 1);
        assert_eq!(given(&Traces::default()), info.traceparent);
        let (traces, _waiting) = Traces::with_queues(Sampling(0));
        assert_ne!(given(&traces), info.traceparent);
        assert!(given(&traces).starts_with("00-0af7651916cd43dd8448eb211c80319c-"));
    }
}
