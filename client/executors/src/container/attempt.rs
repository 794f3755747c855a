//! One attempt in a container: finds or creates it, watches it, makes the result, and removes it.

use std::{convert::Infallible, future::Future, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_rules::Backoff;
use quorus_sdk::{CancelReason, Output, TaskContext, TaskError};
use tokio::{
    sync::{Notify, oneshot, watch},
    time::{Instant, sleep},
};
use tracing::{debug, warn};

use super::{
    Settings, Shared,
    folder::Folder,
    job::{Job, refused},
    logs::Logs,
    phase::{Begin, End, Exit, Phase, Trouble},
    pods::Events,
    profiles::Profile,
    runtime::Runtime,
    volumes::CLUSTER_LABEL,
};
use crate::{
    exec::{is_cancelled, kept_after_failure, with_progress},
    files::Storage,
    output::encrypt_copies,
};

/// Shortest pause between two looks at a container. It doubles while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Longest pause while the command runs. The end of its log shows its end sooner.
const PAUSE_RUNNING_MAX: Duration = Duration::from_secs(10);
/// Longest pause between two tries to follow a log.
const PAUSE_LOG_MAX: Duration = Duration::from_secs(30);
/// How often the log of a container that has ended is asked for.
const LAST_READINGS: usize = 6;
/// Time for the worker of an attempt that has timed out to delete its pod. It learns of that with its next heartbeat at the latest.
const ADOPT_AFTER: Duration = Duration::from_secs(7);

const CANCELLED: TaskError = TaskError::Cancelled { nothing_done: false };

/// When the lease of an attempt ends. `None` once it is over.
type Lease = watch::Receiver<Option<Instant>>;

pub(super) struct Attempt {
    shared: Arc<Shared>,
    pub(super) context: TaskContext,
    pub(super) job: Job,
    pub(super) profiles: Vec<Profile>,
    pub(super) folder: Folder,
    lease: Lease,
    last_note: Mutex<String>,
}

/// Executes an attempt, and sends its result. Ends when its container is removed.
pub(super) async fn execute(shared: Arc<Shared>, context: TaskContext, result: oneshot::Sender<Result<Output, TaskError>>) {
    // A send fails only if the worker has given the attempt up.
    let attempt = match Attempt::new(shared, context) {
        Ok(attempt) => attempt,
        Err(error) => return drop(result.send(Err(error.nothing_done()))),
    };
    let Shared { runtime, closing, .. } = &*attempt.shared;
    let _claim = match runtime {
        Runtime::Engine(_) => None,
        Runtime::Pods(pods) => Some(pods.claim(&attempt.job)),
    };
    let mut outcome = tokio::select! {
        outcome = attempt.run() => outcome,
        () = closing.cancelled() => Err(CANCELLED),
        never = async { attempt.hold().await; std::future::pending::<Infallible>().await } => match never {},
    };
    let is_lost = attempt.context.cancellation().is_some_and(|cancellation| cancellation.reason == CancelReason::LeaseLost);
    // If the cluster ends a lease before its time, the step has timed out or was terminated. Then the pod must go.
    let has_next_attempt = !attempt.context.task().fails_on_crash;
    if is_lost && has_next_attempt && attempt.folder.is_expired() && matches!(runtime, Runtime::Pods(_)) {
        // The next attempt adopts the pod. If none comes, the claim runs out.
        drop(result.send(outcome));
        return attempt.folder.remove();
    }
    let has_ended = outcome.as_ref().err().is_none_or(|error| matches!(error, TaskError::Failed(failure) if failure.details.is_some()));
    if has_ended {
        drop(result.send(outcome));
        // Until the outcome is recorded, a worker that is started again must find it.
        closing.run_until_cancelled(attempt.hold()).await;
        attempt.remove().await;
    } else {
        if !attempt.remove().await
            && let Err(TaskError::Failed(failure)) = &mut outcome
        {
            failure.nothing_done = false;
        }
        drop(result.send(outcome));
    }
}

impl Attempt {
    fn new(shared: Arc<Shared>, context: TaskContext) -> Result<Self, TaskError> {
        let (task, settings) = (context.task(), &shared.settings);
        let mut job = Job::new(task, context.input()?, &settings.rules, &|text| context.without_secrets(text, None) != text)?;
        job.files.check(&task.namespace, settings.storage.as_ref())?;
        job.has_folder &= settings.storage.is_some();
        job.about.insert(CLUSTER_LABEL, context.cluster_id().to_owned());
        let profiles = shared.extras.profiles.choose(&job.profiles, &task.namespace, matches!(shared.runtime, Runtime::Pods(_)))?;
        shared.runtime.lower_defaults(&mut job, &profiles)?;
        if !job.expand.is_empty() && matches!(shared.runtime, Runtime::Engine(_)) {
            return Err(TaskError::invalid_input("only a pod can `expand` variables; read them in a `command` that is a text"));
        }
        if job.volume.is_some() && shared.extras.volumes.is_none() {
            return Err(refused(
                "VolumeNotAllowed",
                "the step has a `volume`, but its worker was started without `--run-volumes`".to_owned(),
            ));
        }
        let unusable = |why: String| TaskError::failed("ContainerNotStarted", format!("the state of the worker can't be used: {why}"));
        let lease = context.lease().ok_or_else(|| unusable("the worker was built without one".to_owned()))?;
        let folder = Folder::open(&settings.state, &job.attempt_name())
            .and_then(|folder| folder.set_lease(left(&lease)).map(|()| folder))
            .map_err(|error| unusable(format!("{}: {error}", settings.state.display())))?;
        // After a restart, the lines of the attempt are numbered from 1 again, and nodes show equal lines of one number once.
        // So all lines are written again, and each gets the number that it had.
        encrypt_copies(&context, matches!(shared.runtime, Runtime::Pods(_)));
        let notes = folder.notes();
        notes.lines().for_each(|line| context.log(line));
        let last_note = Mutex::new(notes.lines().last().unwrap_or_default().to_owned());
        Ok(Self { shared, context, job, profiles, folder, lease, last_note })
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    /// The storage, if the step has files.
    pub(super) fn storage(&self) -> Option<&Storage> {
        self.settings().storage.as_ref().filter(|_| self.job.has_folder)
    }

    /// Writes a line to the step's log, unless it was the last one.
    pub(super) fn note(&self, line: &str) {
        let line = self.context.without_secrets(line, None);
        if !line.is_empty() && std::mem::replace(&mut *self.last_note.lock(), line.clone()) != line {
            // Without the note, the log has lines twice after a restart of the worker.
            let _ = self.folder.add_note(&line);
            self.context.log(line);
        }
    }

    pub(super) fn note_new_volume(&self) {
        self.note(&format!("the run has no volume yet, so it gets the empty one {}", self.job.volume_name()));
    }

    /// Waits for something that may take long, unless the attempt is asked to stop.
    pub(super) async fn unless_cancelled<T>(&self, future: impl Future<Output = T>) -> Result<T, TaskError> {
        self.context.cancellation_token().run_until_cancelled_owned(future).await.ok_or(CANCELLED)
    }

    /// Keeps the deadline in the folder up to date. Ends with the lease.
    async fn hold(&self) {
        let mut lease = self.lease.clone();
        loop {
            if lease.borrow_and_update().is_none() {
                return;
            }
            if let Err(error) = self.folder.set_lease(left(&lease)) {
                warn!(%error, folder = %self.folder.path().display(), "the deadline of a container can't be extended");
            }
            if lease.changed().await.is_err() {
                // The worker has stopped, and the lease goes on.
                return std::future::pending().await;
            }
        }
    }

    /// Returns false if the container may still be there. Then it goes as if its worker had died.
    async fn remove(&self) -> bool {
        let removed = self.shared.runtime.remove(&self.job, self.job.token).await;
        match &removed {
            Ok(()) => self.folder.remove(),
            Err(error) => warn!(error, name = self.job.name, "a container can't be removed now"),
        }
        removed.is_ok()
    }

    async fn run(&self) -> Result<Output, TaskError> {
        let began = Instant::now();
        with_progress(&self.context, self.begin(began)).await?;
        let is_pod = matches!(self.shared.runtime, Runtime::Pods(_));
        let mut logs = Logs::new(&self.context, self.settings().storage.as_ref(), is_pod);
        let end = self.watch_or_stop(&mut logs, began).await.ok_or(CANCELLED)?;
        tokio::select! {
            result = with_progress(&self.context, self.finish(end, logs)) => result,
            () = self.context.grace_over() => Err(CANCELLED),
        }
    }

    /// Ends when there is a container that belongs to this attempt.
    async fn begin(&self, began: Instant) -> Result<(), TaskError> {
        if self.context.task().fails_on_crash {
            self.unless_cancelled(self.context.try_checkpoint(self.begun_mark())).await??;
        }
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            let why = match self.try_to_begin().await {
                Ok(()) => return Ok(()),
                Err(Trouble::Final(error)) => return Err(error),
                Err(Trouble::Passing(why)) => why,
            };
            self.wait_for_start(began.elapsed(), &why)?;
            self.unless_cancelled(sleep(backoff.failed())).await?;
        }
    }

    /// The checkpoint of a step with `on_crash: fail`. The task has it if the worker gets the attempt again after a restart.
    fn begun_mark(&self) -> serde_json::Value {
        serde_json::json!({"attempt": self.context.task().attempt})
    }

    async fn try_to_begin(&self) -> Result<(), Trouble> {
        let (runtime, job) = (&self.shared.runtime, &self.job);
        let mut found = self.unless_cancelled(runtime.find(self)).await??;
        if let Runtime::Pods(pods) = runtime
            && found.as_ref().is_some_and(|found| found.may_hang(job.token))
        {
            // Its claim is about to run out if its worker is gone.
            self.unless_cancelled(async { tokio::join!(pods.renew_claims(), sleep(ADOPT_AFTER)) }).await?;
            found = self.unless_cancelled(runtime.find(self)).await??;
        }
        match (Begin::with(found.as_ref(), job.token), found) {
            (Begin::Yield, _) => Err(superseded().into()),
            (Begin::Adopt, Some(found)) => {
                runtime.adopt(self, &found).await?;
                if found.token < job.token {
                    self.note(&format!("goes on with {}, which an earlier attempt has created", runtime.name(job)));
                }
                Ok(())
            }
            _ if self.context.task().fails_on_crash && self.context.last_checkpoint() == Some(self.begun_mark()) => {
                let message =
                    format!("{} may have run before its worker was restarted, and the step has `on_crash: fail`", runtime.name(job));
                Err(TaskError::failed("ContainerLost", message).non_retryable().into())
            }
            (Begin::Replace, Some(found)) => {
                if !found.is_leaving {
                    runtime.remove(job, found.token).await.map_err(Trouble::Passing)?;
                }
                Err(Trouble::Passing(format!("{} is being removed, and will be created again", runtime.name(job))))
            }
            _ => {
                self.note(&format!("creates {}", runtime.name(job)));
                runtime.create(self).await
            }
        }
    }

    /// Tells the reason of the wait. Fails if it has lasted too long.
    fn wait_for_start(&self, waited: Duration, why: &str) -> Result<(), TaskError> {
        let limit = self.settings().start_timeout;
        if waited >= limit {
            let why = if why.is_empty() { "it may still be pulling its image" } else { why };
            let name = self.shared.runtime.name(&self.job);
            let message = format!("{name} has not started within the worker's `--start-timeout` of {} s: {why}", limit.as_secs());
            return Err(TaskError::failed("ContainerNotStarted", message));
        }
        if !why.is_empty() {
            self.note(&format!("waits: {why}"));
        }
        Ok(())
    }

    /// Waits for the end of the container. `None` if it was told to stop, and has not ended in time.
    async fn watch_or_stop(&self, logs: &mut Logs<'_>, began: Instant) -> Option<End> {
        let mut watch = pin!(self.watch(logs, began));
        let cancellation = tokio::select! {
            end = &mut watch => return Some(end),
            cancellation = self.context.cancelled() => cancellation,
        };
        if cancellation.reason == CancelReason::LeaseLost {
            return None;
        }
        let stop = async {
            if let Err(error) = self.shared.runtime.terminate(&self.job, cancellation.grace).await {
                debug!(error, name = self.job.name, "a container has not got SIGTERM");
            }
            watch.await
        };
        tokio::select! {
            biased;
            () = self.context.grace_over() => None,
            end = stop => Some(end),
        }
    }

    async fn watch(&self, logs: &mut Logs<'_>, began: Instant) -> End {
        let (is_running, log_has_ended) = (Notify::new(), Notify::new());
        tokio::select! {
            // The log must wait for its notification before the first one is sent.
            biased;
            never = self.follow(logs, &is_running, &log_has_ended) => match never {},
            end = self.poll(began, &is_running, &log_has_ended) => end,
        }
    }

    async fn follow(&self, logs: &mut Logs<'_>, is_running: &Notify, log_has_ended: &Notify) -> Infallible {
        let mut backoff = Backoff::new(PAUSE_MAX, PAUSE_LOG_MAX);
        loop {
            is_running.notified().await;
            let read = logs.read(&self.shared.runtime, &self.job, true).await;
            log_has_ended.notify_one();
            sleep(if read.is_ok() { PAUSE_MAX } else { backoff.failed() }).await;
        }
    }

    async fn poll(&self, began: Instant, is_running: &Notify, log_has_ended: &Notify) -> End {
        let runtime = &self.shared.runtime;
        let (mut pause, mut wait) = (PAUSE_MIN, Some((began, Events::default())));
        // A look at a pod sends no request.
        let pause_running_max = if matches!(runtime, Runtime::Pods(_)) { PAUSE_MAX } else { PAUSE_RUNNING_MAX };
        loop {
            let mut pause_max = PAUSE_MAX;
            match runtime.look(self).await {
                Ok(None) => return End::Failed(runtime.lost(&self.job), Some(Exit::UNKNOWN)),
                Ok(Some(found)) if found.token > self.job.token => return End::Failed(superseded(), None),
                Ok(Some(found)) => match found.phase {
                    Phase::Ended(end) => return end,
                    Phase::Running => {
                        is_running.notify_waiters();
                        if found.is_leaving && self.context.cancellation().is_none() {
                            self.note(&format!("{} is being deleted, and has not ended yet", runtime.name(&self.job)));
                        }
                        (pause_max, wait) = (pause_running_max, None);
                    }
                    Phase::Copying => {
                        self.context.progress();
                        wait = None;
                    }
                    Phase::Waiting(_) | Phase::Unstarted => {
                        self.context.progress();
                        let (since, events) = wait.get_or_insert_with(|| (Instant::now(), Events::default()));
                        let waited = since.elapsed();
                        let why = match (&found.phase, runtime) {
                            (Phase::Waiting(why), _) if !why.is_empty() => why,
                            (_, Runtime::Pods(pods)) => events.reason(waited, self.settings().start_timeout, pods.events(&found)).await,
                            (_, Runtime::Engine(_)) => "",
                        };
                        if let Err(error) = self.wait_for_start(waited, why) {
                            return End::Failed(error, None);
                        }
                    }
                },
                // The command goes on, so the attempt does.
                Err(Trouble::Passing(why)) => self.note(&format!("can't look at {}: {why}", runtime.name(&self.job))),
                Err(Trouble::Final(why)) => self.note(&format!("can't look at {}: {why}", runtime.name(&self.job))),
            }
            pause = tokio::select! {
                () = sleep(pause.min(pause_max)) => (pause * 2).min(pause_max),
                () = log_has_ended.notified() => PAUSE_MIN,
            };
        }
    }

    async fn finish(&self, end: End, mut logs: Logs<'_>) -> Result<Output, TaskError> {
        let (runtime, job) = (&self.shared.runtime, &self.job);
        let has_succeeded = matches!(end, End::Exited(Exit { code: 0, .. }));
        let has_run = !matches!(end, End::CopyFailed { .. });
        let (exit, failure) = match (end, runtime) {
            (End::Exited(exit), _) => (Some(exit), None),
            (End::Failed(error, exit), _) => (exit, Some(error)),
            (End::CopyFailed { container, exit }, Runtime::Pods(pods)) => (exit, Some(pods.copy_failure(job, container).await)),
            (End::CopyFailed { exit, .. }, Runtime::Engine(_)) => (exit, Some(runtime.lost(job))),
        };
        let mut read = Err(String::new());
        if exit.is_some_and(|exit| exit != Exit::UNKNOWN) {
            let mut backoff = Backoff::new(PAUSE_MAX, PAUSE_LOG_MAX);
            for reading in 1..=LAST_READINGS {
                read = logs.read(runtime, job, false).await;
                if read.is_ok() || !has_succeeded || reading == LAST_READINGS {
                    break;
                }
                sleep(backoff.failed()).await;
            }
        }
        let (mut made, mut failure) = (Vec::new(), failure);
        let is_wanted = !job.files.outputs.is_empty() || !job.results.is_empty();
        if is_wanted && has_succeeded {
            failure = self.add_outputs(&mut made).await.err();
        } else if is_wanted && has_run && exit.is_some_and(|exit| exit != Exit::UNKNOWN) && !is_cancelled(&self.context) {
            let (files, contents) = runtime.kept_outputs(self).await;
            made.extend(kept_after_failure(&self.context, files).map(|files| ("files", serde_json::json!(files))));
            match contents {
                _ if job.results.is_empty() => {}
                Ok(contents) => made.push(("results", job.results.kept(&self.context, contents))),
                Err(error) => self.context.log(format!("the results of the failed command are not kept: {error}")),
            }
        }
        let result = match exit {
            Some(exit) => logs.result(exit, read, (made, failure), job.allows_cut).await,
            None => Err(failure.unwrap_or_else(|| runtime.lost(job))),
        };
        result.map_err(|error| if is_cancelled(&self.context) { CANCELLED } else { error })
    }

    /// Adds the files and the results of a command that has succeeded. If a result can't be used, the others are still added.
    async fn add_outputs(&self, made: &mut Vec<(&'static str, serde_json::Value)>) -> Result<(), TaskError> {
        let (job, (files, contents)) = (&self.job, self.shared.runtime.outputs(self).await?);
        made.extend((!job.files.outputs.is_empty()).then_some(("files", files)));
        if job.results.is_empty() {
            return Ok(());
        }
        let values = job.results.values(contents.clone());
        made.push(("results", values.clone().unwrap_or_else(|_| job.results.kept(&self.context, contents))));
        values.map(drop)
    }
}

fn left(lease: &Lease) -> Duration {
    lease.borrow().map_or(Duration::ZERO, |end| end.saturating_duration_since(Instant::now()))
}

/// No node accepts this outcome, because the lease is over.
fn superseded() -> TaskError {
    TaskError::failed("ContainerLost", "a later attempt has taken the pod")
}
