//! Watches a run until its end, even if connections are lost and nodes die.
//!
//! After a failure the stream is opened again, if necessary on another node. It continues after the
//! last event that was received, so the watcher gets every event once and in order. The request has
//! the run's uid, so that the watch fails if another run gets the same id.

use quorus_proto::v1::{GetRunRequest, Run, RunStatus, WatchRunRequest, WatchRunResponse};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Streaming, metadata::AsciiMetadataValue};

use super::{Client, call::no_answer_error, fill, leaders::AboutRun, methods::runs};
use crate::{ApiError, Error, backoff::Rotation, credential::CREDENTIAL_METADATA, error::Advice, nodes::View};

/// A stream without a message for this long is opened again. Nodes send one in 20 s, and a proxy keeps the stream of a frozen
/// node open.
const QUIET_MAX: Duration = Duration::from_secs(30);

/// A run that is being watched. See [`Client::watch_run`].
#[derive(Debug)]
pub struct RunWatch {
    client: Client,
    request: WatchRunRequest,
    stream: Option<Streaming<WatchRunResponse>>,
    /// When the stream has brought its last message. The first one may be large, and has no time limit.
    heard_at: Option<Instant>,
    /// The nodes that `rotation` goes through.
    view: Arc<View>,
    rotation: Rotation,
    /// The watch fails after this time without an answer.
    patience: Duration,
    outage: Option<Outage>,
    /// The credential that the stream was opened with.
    credential: Option<AsciiMetadataValue>,
    ended: bool,
}

/// The failed tries since the last answer.
#[derive(Clone, Debug)]
struct Outage {
    since: Instant,
    tries: u32,
    /// How many tries in a row failed with an error that stays until a person changes something.
    lasting: usize,
    last: ApiError,
}

impl Client {
    /// Watches a run, beginning with the event `from_sequence`, until the run ends.
    pub fn watch_run(&self, mut request: WatchRunRequest) -> RunWatch {
        fill::namespace(self, &mut request.namespace);
        request.from_sequence = request.from_sequence.max(1);
        request.keep_alive = true;
        let view = self.inner.nodes.view();
        let (rotation, patience) = (self.rotation(&view), self.options().timeout);
        RunWatch {
            client: self.clone(),
            request,
            stream: None,
            heard_at: None,
            view,
            rotation,
            patience,
            outage: None,
            credential: None,
            ended: false,
        }
    }

    /// Returns a run with its steps and values, which a watch does not show. If the run can't be
    /// read, returns `seen`.
    pub async fn whole_run(&self, seen: Run) -> Run {
        self.try_whole_run(&seen).await.unwrap_or(seen)
    }

    /// Like [`Client::whole_run`], but it fails if no node answers. So a missing output means that the run has none, or was
    /// removed.
    pub async fn try_whole_run(&self, seen: &Run) -> Result<Run, Error> {
        let (namespace, run_id, run_uid) = (seen.namespace.clone(), seen.run_id.clone(), seen.run_uid.clone());
        match self.get_run(GetRunRequest { namespace, run_id, run_uid, ..Default::default() }).await {
            Ok(whole) if whole.run_uid == seen.run_uid => Ok(whole),
            // The run was removed, and its id may belong to another one by now.
            Ok(_) => Ok(seen.clone()),
            Err(Error::Api(refusal)) if matches!(refusal.code, Code::NotFound | Code::Unimplemented) && !refusal.is_of_proxy() => {
                Ok(seen.clone())
            }
            Err(error) => Err(error),
        }
    }

    /// Waits for the end of a run, and returns the run. There is no time limit; wrap the call in a
    /// timeout if you need one.
    pub async fn wait_run(&self, namespace: &str, run_id: &str) -> Result<Run, Error> {
        self.watch_end(namespace, run_id, "", true).await
    }

    /// Like [`Client::wait_run`]. An empty `run_uid` means the newest run with the id. Without `whole_run`, the run has no
    /// steps and values.
    pub(super) async fn watch_end(&self, namespace: &str, run_id: &str, run_uid: &str, whole_run: bool) -> Result<Run, Error> {
        // No event has a later sequence, so the node sends nothing before the end of the run.
        let from_sequence = u64::MAX;
        let (namespace, run_id, run_uid) = (namespace.to_owned(), run_id.to_owned(), run_uid.to_owned());
        let mut watch = self.watch_run(WatchRunRequest { namespace, run_id, run_uid, from_sequence, whole_run, ..Default::default() });
        let (mut last, mut is_whole) = (None, false);
        while let Some(item) = watch.next().await? {
            (last, is_whole) = (item.run.or(last), item.whole_run);
        }
        let run = self.decrypted(last.ok_or(Error::Incomplete("run"))?);
        // A large run does not fit into a message.
        let is_complete = is_whole && run.references == 0 && run.more_steps.is_empty();
        if is_complete || !whole_run { Ok(run) } else { self.try_whole_run(&run).await }
    }
}

impl RunWatch {
    /// Sets the time without any answer after which the watch fails. Default: the timeout of the
    /// client's options.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// The current connection problem: `Some` after at least two failed tries in a row.
    pub fn outage(&self) -> Option<Error> {
        let outage = self.outage.as_ref().filter(|outage| outage.tries > 1)?;
        Some(self.client.timeout_error(outage.tries, Some(outage.last.clone())))
    }

    /// Returns the next events, or `None` after the end of the run. If this future is dropped, no
    /// event is lost: the next call returns it.
    pub async fn next(&mut self) -> Result<Option<WatchRunResponse>, Error> {
        while !self.ended {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let received = match self.heard_at {
                Some(at) => timeout_at(at + QUIET_MAX, stream.message()).await,
                None => Ok(stream.message().await),
            };
            match received.unwrap_or_else(|_| Err(tonic::Status::unavailable("the stream has fallen silent"))) {
                Ok(Some(item)) => {
                    self.heard_at = Some(Instant::now());
                    if let Some(item) = self.accept(item)? {
                        return Ok(Some(item));
                    }
                }
                // The stream ended, but not the run. So the node is stopping.
                Ok(None) => self.lost(ApiError::from(tonic::Status::unavailable("the stream ended early"))).await?,
                // The credential of the stream has expired, but the client already has a new one: open the stream
                // again with that.
                Err(status) if status.code() == Code::Unauthenticated && self.has_new_credential() => self.stream = None,
                Err(status) => self.lost(ApiError::from(status)).await?,
            }
        }
        Ok(None)
    }

    /// Removes events that were received earlier, and stores the position in the history.
    fn accept(&mut self, mut item: WatchRunResponse) -> Result<Option<WatchRunResponse>, Error> {
        self.outage = None;
        item.events.retain(|event| event.sequence >= self.request.from_sequence);
        self.client.decrypt_events(&mut item.events);
        if let Some(last) = item.events.last() {
            self.request.from_sequence = last.sequence.saturating_add(1);
            // Only a new event resets the delay between tries. Otherwise a node that sends the run
            // and then closes the stream would be asked again without a pause.
            self.rotation.succeeded();
        }
        if let Some(run) = &item.run {
            if !self.request.run_uid.is_empty() && !run.run_uid.is_empty() && self.request.run_uid != run.run_uid {
                return Err(Error::RunReplaced { run_id: run.run_id.clone() });
            }
            self.request.run_uid.clone_from(&run.run_uid);
            // A node sends the final status only with the last event.
            self.ended = is_final(run.status());
        }
        Ok((item.run.is_some() || !item.events.is_empty()).then_some(item))
    }

    async fn open(&mut self) -> Result<(), Error> {
        let bound = self.client.options().try_timeout.min(self.patience);
        let is_chosen = timeout(bound, self.client.choose_first_node()).await.unwrap_or(Ok(false))?;
        let view = self.client.inner.nodes.view();
        if !Arc::ptr_eq(&view, &self.view) {
            (self.rotation, self.view) = (self.client.rotation(&view), view);
        } else if is_chosen {
            self.rotation.go_to(self.client.first_in(&view));
        }
        let leader = self.leader();
        if let Some(leader) = leader {
            self.rotation.go_to(leader);
        }
        let (view, index) = (Arc::clone(&self.view), self.rotation.index());
        let node = &view.nodes[index];
        let mut service = runs(node.channel());
        let request = self.client.request(self.request.clone(), node)?;
        self.credential = request.metadata().get(CREDENTIAL_METADATA).cloned();
        match timeout(bound, self.client.unless_silent(&view, index, false, service.watch_run(request))).await {
            Ok(Ok(Ok(response))) => {
                // Calls about other runs go on with the node that they had.
                if leader.is_none() {
                    self.client.note_answer_of(&view, index);
                }
                (self.stream, self.heard_at) = (Some(response.into_inner()), None);
                Ok(())
            }
            Ok(Ok(Err(status))) => self.lost(ApiError::from(status)).await,
            Ok(Err(other)) => {
                let error = no_answer_error(node);
                self.lost(error).await?;
                self.rotation.go_to(other);
                Ok(())
            }
            Err(_) => {
                let error = no_answer_error(node);
                self.lost(error).await
            }
        }
    }

    /// Index of the node that leads the shard of the run, if it is as near as any. Another node would first ask the
    /// leader whether its own state is up to date. `None` after a failed try.
    fn leader(&self) -> Option<usize> {
        let run = self.request.led_run().filter(|_| self.outage.is_none())?;
        let leader = self.client.inner.leaders.of(run, &self.view)?;
        self.view.is_nearest(&self.view.nodes[leader]).then_some(leader)
    }

    /// True if the credential has changed since the stream was opened.
    fn has_new_credential(&self) -> bool {
        let request = self.client.request((), &self.view.nodes[self.rotation.index()]);
        request.is_ok_and(|request| request.metadata().get(CREDENTIAL_METADATA) != self.credential.as_ref())
    }

    /// Waits before the next try, or returns an error if there must not be one.
    async fn lost(&mut self, error: ApiError) -> Result<(), Error> {
        self.stream = None;
        let node = &self.view.nodes[self.rotation.index()];
        let (since, tries) = self.outage.as_ref().map_or((Instant::now(), 1), |outage| (outage.since, outage.tries + 1));
        let lasting = if error.is_lasting() { self.outage.as_ref().map_or(0, |outage| outage.lasting) + 1 } else { 0 };
        self.client.report_retry(node, &error, since);
        let delay = match error.advice() {
            Advice::GiveUp => return Err(Box::new(error).into()),
            Advice::SameNode(delay) => {
                node.note_answer();
                delay
            }
            Advice::OtherNode => {
                self.client.inner.nodes.note_failure(node);
                self.rotation.failed(rand::random())
            }
        };
        self.outage = Some(Outage { since, tries, lasting, last: error.clone() });
        if since.elapsed() + delay >= self.patience || lasting >= self.view.nodes.len() {
            return Err(self.client.timeout_error(tries, Some(error)));
        }
        tokio::time::sleep(delay).await;
        Ok(())
    }
}

/// Returns true if a run with this status has ended.
pub fn is_final(status: RunStatus) -> bool {
    matches!(status, RunStatus::Succeeded | RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated)
}
