//! Starts tasks and threads, and applies their rule when they end. Futures are boxed, so that the rules are compiled once.

use std::{
    any::Any,
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    thread,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorus_rules::Backoff;
use tokio::{task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{Failure, PlannedEnd, RestartableKind, Tasks, VitalKind, record::count_in_metric};

/// The pause before a restart doubles from the first to the longest one.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_LONGEST: Duration = Duration::from_secs(30);
/// A task that has run for this long begins again with the first pause.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);

/// Starts the work of one request or connection. A panic is logged and counted, and then reaches the handle. If anything else
/// waits for the end of the work, it must learn of a panic, too: by a closed channel, a guard or a timeout.
pub fn short<T: Send + 'static>(name: &'static str, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    // A box would cost each step an allocation, and an `async` block would double the size of the task.
    tokio::spawn(AssertUnwindSafe(work).catch_unwind().map(move |ended| ended.unwrap_or_else(|panic| short_panicked(name, panic))))
}

fn short_panicked(name: &'static str, panic: Box<dyn Any + Send>) -> ! {
    tracing::error!("the short task {name} panicked");
    count_in_metric(name);
    resume_unwind(panic)
}

/// Work that can begin more than once.
trait Work: Send {
    fn begin(&mut self) -> BoxFuture<'_, ()>;
}

impl<S: Send> Work for (S, fn(&mut S) -> BoxFuture<'_, ()>) {
    fn begin(&mut self) -> BoxFuture<'_, ()> {
        self.1(&mut self.0)
    }
}

impl Tasks {
    /// Runs `work` until `stop` is cancelled, and begins it again after each failure. `state` outlives the restarts.
    pub fn restartable<S: Send + 'static>(
        &self,
        kind: impl RestartableKind,
        stop: &CancellationToken,
        state: S,
        work: fn(&mut S) -> BoxFuture<'_, ()>,
    ) {
        self.task(kind.into(), stop).keep_running(Box::new((state, work)));
    }

    /// Runs `work` until `stop` is cancelled. Its failure stops the node.
    pub fn vital(&self, kind: impl VitalKind, stop: &CancellationToken, work: impl Future<Output = ()> + Send + 'static) {
        self.task(kind.into(), stop).run_once(until_cancelled(stop.clone(), Box::pin(work)));
    }

    /// Like [`Self::vital`], for work that watches `stop` itself, because it has something to finish.
    pub fn vital_graceful(
        &self,
        kind: impl VitalKind,
        stop: &CancellationToken,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.task(kind.into(), stop).run_once(Box::pin(work))
    }

    /// Like [`Self::restartable`], on a thread. The owner makes `work` return after it has cancelled `stop`.
    ///
    /// # Errors
    /// If the thread can't be started.
    pub fn restartable_thread(
        &self,
        kind: impl RestartableKind,
        thread_name: &str,
        stop: &CancellationToken,
        mut work: impl FnMut() + Send + 'static,
    ) -> io::Result<thread::JoinHandle<()>> {
        let mut task = self.task(kind.into(), stop);
        thread::Builder::new().name(thread_name.to_owned()).spawn(move || {
            while let Some(failure) = task.run_blocking(&mut work) {
                let again_at = task.plan_restart(&failure);
                while Instant::now() < again_at {
                    thread::sleep(PAUSE_FIRST);
                    if task.stop.is_cancelled() {
                        return;
                    }
                }
            }
        })
    }

    /// Like [`Self::vital_graceful`], on a thread. `work` is called once.
    ///
    /// # Errors
    /// If the thread can't be started.
    pub fn vital_thread(
        &self,
        kind: impl VitalKind,
        thread_name: &str,
        stop: &CancellationToken,
        mut work: impl FnMut() + Send + 'static,
    ) -> io::Result<thread::JoinHandle<()>> {
        let mut task = self.task(kind.into(), stop);
        thread::Builder::new().name(thread_name.to_owned()).spawn(move || {
            // `work` keeps its channels open meanwhile, so the node learns of the cause before it sees the effects.
            if let Some(failure) = task.run_blocking(&mut work) {
                task.tasks.stop_node(failure);
            }
        })
    }

    /// For code that can't be interrupted: true if a test has planned its return. Panics if it has planned that.
    pub fn ends_as_planned(&self, name: &str) -> bool {
        self.planned_end(name).now_or_never().and_then(carry_out).is_some()
    }

    fn task(&self, name: &'static str, stop: &CancellationToken) -> Task {
        Task { tasks: self.clone(), name, stop: stop.clone(), backoff: Backoff::new(PAUSE_FIRST, PAUSE_LONGEST), began: Instant::now() }
    }
}

/// Unlike `run_until_cancelled`, this does not poll the work once more after the cancellation.
fn until_cancelled(stop: CancellationToken, work: BoxFuture<'_, ()>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = work => {}
        }
    })
}

/// One background task, through all of its restarts.
struct Task {
    tasks: Tasks,
    name: &'static str,
    stop: CancellationToken,
    backoff: Backoff,
    began: Instant,
}

impl Task {
    fn run_once(mut self, mut work: BoxFuture<'static, ()>) -> JoinHandle<()> {
        tokio::spawn(async move {
            if let Some(failure) = self.run(&mut work).await {
                self.tasks.stop_node(failure);
            }
        })
    }

    fn keep_running(mut self, mut work: Box<dyn Work>) {
        let stop = self.stop.clone();
        let restarts = async move {
            while let Some(failure) = self.run(async { work.begin().await }).await {
                tokio::time::sleep_until(self.plan_restart(&failure)).await;
            }
        };
        tokio::spawn(until_cancelled(stop, Box::pin(restarts)));
    }

    async fn run(&mut self, work: impl Future<Output = ()>) -> Option<Failure> {
        self.began = Instant::now();
        let ended = async {
            tokio::select! {
                biased;
                end = self.tasks.planned_end(self.name) => carry_out(end),
                () = async { self.log_restart(); work.await; } => None,
            }
        };
        let ended = AssertUnwindSafe(ended).catch_unwind().await;
        self.judge(ended)
    }

    fn run_blocking(&mut self, work: &mut dyn FnMut()) -> Option<Failure> {
        self.began = Instant::now();
        self.judge(catch_unwind(AssertUnwindSafe(|| {
            if self.tasks.ends_as_planned(self.name) {
                return Some(PlannedEnd::Return);
            }
            self.log_restart();
            work();
            None
        })))
    }

    fn log_restart(&self) {
        if self.backoff.has_failed() {
            tracing::info!("the background task {} runs again", self.name);
        }
    }

    /// `None` if the owner has asked for this end.
    fn judge(&self, ended: thread::Result<Option<PlannedEnd>>) -> Option<Failure> {
        let how = match &ended {
            Ok(_) if self.stop.is_cancelled() => return None,
            Ok(_) => "returned early".to_owned(),
            Err(panic) => {
                let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
                format!("panicked: {}", message.unwrap_or("without a message"))
            }
        };
        Some(Failure { name: self.name, how, is_planned: matches!(ended, Ok(Some(_))) })
    }

    fn plan_restart(&mut self, failure: &Failure) -> Instant {
        if self.began.elapsed() >= RECOVERED_AFTER {
            self.backoff.reset();
        }
        let pause = self.backoff.failed();
        tracing::error!(?pause, "{failure}; it is started again after a pause");
        self.tasks.count(failure);
        Instant::now() + pause
    }
}

fn carry_out(end: PlannedEnd) -> Option<PlannedEnd> {
    assert!(end != PlannedEnd::Panic, "a test has planned this");
    Some(end)
}
