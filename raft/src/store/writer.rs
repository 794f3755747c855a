//! Writes the logs and votes of all groups to disk: many batches with one fsync.
//!
//! Jobs are written in the order in which they were queued. New jobs gather while an fsync runs. So
//! the batches grow with the load, and no timer is needed. After a failed write or fsync nothing
//! more is written, every job fails, and the process must exit.
//!
//! The jobs that share an fsync are a round. A round is first written and then synced. Between the
//! two it is already in the write-ahead log, in front of everything that is written later. Applied
//! state only has to wait for the write, not for the sync.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorus_tasks::Tasks;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    Fatal, WriterMode,
    disk::{Batch, Disk, DiskError, Durability},
    leadership::delay::DelayMeter,
    metric_handles::{FSYNC_DURATION, FSYNC_JOBS, FSYNCS, LOG_BYTES},
    runtime,
    tasks::Vital,
};

/// Approximate limit for the bytes of a round.
const ROUND_BYTES_MAX: usize = 4 << 20;

/// Maximum number of jobs in a round.
const ROUND_JOBS_MAX: usize = 1024;

/// Callbacks for one queued batch. They run on the writer, so they must return quickly.
pub(crate) trait Progress: Send + 'static {
    /// Called when the batch is readable. From now on, a crash that keeps a later write also keeps
    /// this batch. Not called if the write failed.
    fn written(&mut self) {}

    /// Called when the batch is written, and synced if its durability asks for it. Also called if
    /// that failed.
    fn done(self: Box<Self>, result: io::Result<()>);
}

impl<F: FnOnce(io::Result<()>) + Send + 'static> Progress for F {
    fn done(self: Box<Self>, result: io::Result<()>) {
        self(result);
    }
}

struct Job {
    batch: Batch,
    durability: Durability,
    progress: Option<Box<dyn Progress>>,
}

/// Handle for queueing jobs. Cheap to clone. The writer ends when its last handle is dropped.
#[derive(Clone)]
pub(crate) struct Writer {
    jobs: mpsc::UnboundedSender<Job>,
    alarm: Alarm,
    syncs: Arc<AtomicU64>,
    meter: Arc<DelayMeter>,
}

/// Reports that a write failed and the process must exit. Only the first reason is kept.
#[derive(Clone)]
pub(crate) struct Alarm {
    fatal: watch::Sender<Option<Fatal>>,
}

impl Alarm {
    pub(crate) fn new() -> Self {
        Self { fatal: watch::Sender::new(None) }
    }

    pub(crate) fn raise(&self, error: &DiskError) {
        tracing::error!(%error, "the disk failed; this process must exit");
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            if first {
                *fatal = Some(Fatal { reason: error.to_string() });
            }
            first
        });
    }

    pub(crate) fn raised(&self) -> bool {
        self.fatal.borrow().is_some()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Fatal>> {
        self.fatal.subscribe()
    }
}

impl Writer {
    /// Starts the writer. In the mode `Task` it must be called within a tokio runtime.
    pub(crate) fn start(disk: Arc<dyn Disk>, mode: WriterMode, alarm: Alarm, tasks: &Tasks) -> io::Result<Self> {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let syncs = Arc::new(AtomicU64::new(0));
        let meter = Arc::<DelayMeter>::default();
        let mut rounds = Rounds { disk, alarm: alarm.clone(), syncs: Arc::clone(&syncs), meter: Arc::clone(&meter) };
        let done = CancellationToken::new();
        match mode {
            WriterMode::Thread => {
                tasks.vital_thread(Vital::RaftWriter, "raft-writer", &done.clone(), move || {
                    while let Some(first) = receiver.blocking_recv() {
                        let round = rounds.write(first, &mut receiver);
                        rounds.sync(round);
                    }
                    done.cancel();
                })?;
            }
            WriterMode::Task { sync_max } => {
                tasks.vital_graceful(Vital::RaftWriter, &done.clone(), async move {
                    while let Some(first) = receiver.recv().await {
                        let round = rounds.write(first, &mut receiver);
                        if round.durability >= Durability::Synced {
                            rounds.disk.simulated_sync().await;
                            if !sync_max.is_zero() {
                                tokio::time::sleep(random_part_of(sync_max)).await;
                            }
                        }
                        rounds.sync(round);
                    }
                    done.cancel();
                });
            }
        }
        Ok(Self { jobs: sender, alarm, syncs, meter })
    }

    /// Queues a batch, and reports its outcome to `progress`.
    pub(crate) fn queue(&self, batch: Batch, durability: Durability, progress: impl Progress) {
        self.send(Job { batch, durability, progress: Some(Box::new(progress)) });
    }

    /// Queues a batch without an fsync, for callers that need no outcome. A crash that keeps this
    /// batch also keeps everything that was queued earlier.
    pub(crate) fn queue_unsynced(&self, batch: Batch) {
        self.send(Job { batch, durability: Durability::Buffered, progress: None });
    }

    /// Queues a batch at once. The future waits until it is written, and synced if `durability`
    /// asks for it. Dropping the future does not withdraw the batch.
    pub(crate) fn queue_and_wait(&self, batch: Batch, durability: Durability) -> impl Future<Output = io::Result<()>> + Send + use<> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.queue(batch, durability, move |result: io::Result<()>| {
            let _gone = sender.send(result);
        });
        async move { receiver.await.unwrap_or_else(|_| Err(stopped())) }
    }

    /// Writes a batch and waits until it is written, and synced if `durability` asks for it.
    pub(crate) async fn write(&self, batch: Batch, durability: Durability) -> io::Result<()> {
        self.queue_and_wait(batch, durability).await
    }

    pub(crate) fn alarm(&self) -> &Alarm {
        &self.alarm
    }

    pub(crate) fn meter(&self) -> &DelayMeter {
        &self.meter
    }

    /// The number of the round that is being written or synced. `None` if there is none.
    pub(crate) fn syncing(&self) -> Option<u64> {
        Some(self.syncs.load(Ordering::Relaxed)).filter(|syncs| syncs % 2 == 1)
    }

    fn send(&self, job: Job) {
        if let Err(mpsc::error::SendError(job)) = self.jobs.send(job) {
            // The writer ends normally only with its last handle, and this is one. So it panicked,
            // or its runtime was dropped.
            self.alarm.raise(&DiskError::Failed { operation: "write", reason: "the writer is gone".to_owned() });
            if let Some(progress) = job.progress {
                progress.done(Err(stopped()));
            }
        }
    }
}

fn stopped() -> io::Error {
    io::Error::other("the writer stopped")
}

/// A random duration below `max`, from the seed of the simulation.
fn random_part_of(max: Duration) -> Duration {
    let nanos = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(runtime::random() % nanos.max(1))
}

struct Rounds {
    disk: Arc<dyn Disk>,
    alarm: Alarm,
    /// Rises by one when a round begins, and when it ends. So it is odd during a round.
    syncs: Arc<AtomicU64>,
    meter: Arc<DelayMeter>,
}

/// Jobs that are written together, and then synced with one fsync.
struct Round {
    began: Instant,
    written: Result<(), DiskError>,
    durability: Durability,
    progress: Vec<Box<dyn Progress>>,
    jobs: usize,
}

impl Rounds {
    /// Writes a job, together with jobs that are already queued.
    fn write(&mut self, first: Job, waiting: &mut mpsc::UnboundedReceiver<Job>) -> Round {
        let mut batch = first.batch;
        let mut durability = first.durability;
        let mut progress: Vec<_> = first.progress.into_iter().collect();
        let mut jobs = 1;
        while jobs < ROUND_JOBS_MAX && batch.len_bytes() < ROUND_BYTES_MAX {
            let Ok(job) = waiting.try_recv() else { break };
            batch.extend(job.batch);
            durability = durability.max(job.durability);
            progress.extend(job.progress);
            jobs += 1;
        }
        let began = Instant::now();
        self.syncs.fetch_add(1, Ordering::Relaxed);
        LOG_BYTES.increment(batch.len_bytes() as u64);
        let written = self.to_disk(batch, Durability::Buffered);
        if written.is_ok() {
            progress.iter_mut().for_each(|progress| progress.written());
        }
        Round { began, written, durability, progress, jobs }
    }

    /// Syncs a round if one of its jobs asks for it, and reports the outcome to all jobs.
    fn sync(&mut self, round: Round) {
        let Round { began, written, durability, progress, jobs } = round;
        let result = match durability {
            // Syncing or flushing an empty batch does so with all earlier writes.
            Durability::Synced | Durability::Flushed => written.and_then(|()| self.to_disk(Batch::new(), durability)),
            Durability::Unlogged | Durability::Buffered => written,
        };
        self.syncs.fetch_add(1, Ordering::Relaxed);
        if durability >= Durability::Synced {
            let took = began.elapsed();
            self.meter.synced(took);
            FSYNC_DURATION.record(took);
            FSYNCS.increment(1);
            #[expect(clippy::cast_precision_loss, reason = "at most 1024")]
            FSYNC_JOBS.record(jobs as f64);
        }
        for progress in progress {
            progress.done(result.clone().map_err(io::Error::other));
        }
    }

    fn to_disk(&self, batch: Batch, durability: Durability) -> Result<(), DiskError> {
        if self.alarm.raised() {
            return Err(DiskError::Failed { operation: "write", reason: "an earlier write failed".to_owned() });
        }
        let result = self.disk.write(batch, durability);
        if let Err(error) = &result {
            self.alarm.raise(error);
        }
        result
    }
}
