//! Makes one call, with as many tries as it needs.
//!
//! If a try gets no answer (connection refused or lost, `UNAVAILABLE`, timeout), the call is
//! repeated on the next node. If a node is busy and names a delay, it is asked again after this
//! delay, as far as the [budget](super::budget) allows. Any other answer is final. The deadline applies to the whole call.

use std::{future::Future, time::Duration};

use prost::Message;
use quorus_proto::{MAX_MESSAGE_METADATA, REASON_METADATA, TRY_METADATA};
use quorus_rules::RunHash;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Response, Status, metadata::MetadataValue, transport::Channel};

use super::{Client, Retrying, leaders::AboutRun};
use crate::{
    ApiError, Error, MESSAGE_BYTES_MAX,
    backoff::{Backoff, Rotation},
    endpoint::Node,
    error::{Advice, NOT_SENT},
    nodes::View,
};

const BACKOFF_INITIAL: Duration = Duration::from_millis(50);
const BACKOFF_CAP: Duration = Duration::from_secs(1);
/// A refused call is not repeated with less time than this.
const TRY_MIN: Duration = Duration::from_secs(2);

/// The result of a call. `repeated` is true if an earlier try may have taken effect already.
pub(super) struct Answer<T> {
    pub(super) result: Result<T, Error>,
    pub(super) repeated: bool,
}

/// What decides where a call goes, and how long it stays there.
#[derive(Clone, Copy, Default)]
pub(super) struct About {
    /// The run whose leader answers soonest. `None` if any node may answer.
    pub(super) run: Option<RunHash>,
    /// True if the node may hold its answer back.
    pub(super) waits: bool,
    /// True if the call starts a run. Its caller must be able to rely on a refusal.
    pub(super) starts: bool,
}

impl About {
    /// A start that any node may answer.
    pub(super) const START: Self = Self { run: None, waits: false, starts: true };
}

impl Client {
    /// Makes a call, and repeats it until there is an answer. Only for calls that are safe to
    /// repeat.
    pub(super) async fn call<M, T, F>(&self, message: M, op: impl Fn(Channel, Request<M>) -> F) -> Result<T, Error>
    where
        M: Message + Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_noting_repeats(message, op).await.result
    }

    /// Like [`Client::call`], but also reports whether an earlier try may have taken effect.
    pub(super) fn call_noting_repeats<M, T, F>(&self, message: M, op: impl Fn(Channel, Request<M>) -> F) -> impl Future<Output = Answer<T>>
    where
        M: Message + Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_about(About::default(), message, op)
    }

    /// Like [`Client::call`], for a request about one run. It goes to the leader of the run's shard, if
    /// that is known.
    pub(super) async fn call_run<M, T, F>(&self, message: M, op: impl Fn(Channel, Request<M>) -> F) -> Result<T, Error>
    where
        M: AboutRun + Message + Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_about(About { run: message.led_run(), ..About::default() }, message, op).await.result
    }

    /// Makes a call, and repeats it until there is an answer. It begins with the node that led the
    /// shard of the run, if that is known.
    // Not `async`: each such layer has a copy of the message, and callers have these futures on their stacks.
    pub(super) fn call_about<M, T, F>(
        &self,
        about: About,
        message: M,
        op: impl Fn(Channel, Request<M>) -> F,
    ) -> impl Future<Output = Answer<T>>
    where
        M: Message + Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let bytes = message.encoded_len();
        self.call_sized(about, message, bytes, op)
    }

    /// Like [`Client::call_about`]. `bytes` is the size of the encoded message.
    pub(super) async fn call_sized<M, T, F>(
        &self,
        about: About,
        message: M,
        bytes: usize,
        op: impl Fn(Channel, Request<M>) -> F,
    ) -> Answer<T>
    where
        M: Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // The transport would break off the request, which looks like a lost connection.
        if bytes > MESSAGE_BYTES_MAX {
            return Answer { result: Err(Box::new(ApiError::too_large(bytes)).into()), repeated: false };
        }
        let begin = Instant::now();
        let deadline = begin + self.inner.options.timeout;
        // If no node answers here, the loop below reports that.
        if let Ok(Err(error)) = timeout_at(deadline, self.choose_first_node()).await {
            return Answer { result: Err(error), repeated: false };
        }
        let view = self.inner.nodes.view();
        let mut rotation = self.rotation(&view);
        let leader = about.run.and_then(|run| self.inner.leaders.of(run, &view));
        if let Some(leader) = leader {
            rotation.go_to(leader);
        }
        let mut repeated = false;
        let mut tries = 0;
        let mut lasting = 0;
        let mut is_sent = false;
        let mut may_have_started = false;
        let mut has_token = false;
        let mut last = None;
        // Calls about runs have request ids for this purpose.
        let id = (about.run.is_none() && !about.starts).then(rand::random::<u128>);
        loop {
            let index = rotation.index();
            let node = &view.nodes[index];
            let name = id.map(|id| format!("{id:x}.{tries}"));
            tries += 1;
            // Unboxed, it makes the future of each call so large that a function with many calls overflows its stack in a debug build.
            let once = Box::pin(self.try_once(node, deadline, name, message.clone(), &op));
            let tried = self.unless_silent(&view, index, about.waits, once).await;
            let (error, other) = match tried {
                Ok(Ok(answer)) => {
                    // Calls about other runs go on with the node that they had.
                    if leader != Some(index) {
                        self.note_answer_of(&view, index);
                    }
                    self.inner.leaders.learn(answer.metadata(), &view);
                    self.inner.budget.succeeded(has_token);
                    return Answer { result: Ok(answer.into_inner()), repeated };
                }
                Ok(Err(error)) => (error, None),
                Err(other) => (no_answer_error(node), Some(other)),
            };
            let advice = error.advice();
            let delay = match advice {
                Advice::GiveUp if may_have_started && !error.names_the_run() => {
                    return Answer { result: Err(self.timeout_error(tries, Some(error.after_unknown_start()))), repeated };
                }
                Advice::GiveUp => return Answer { result: Err(Box::new(error).into()), repeated },
                Advice::SameNode(delay) => {
                    node.note_answer();
                    delay
                }
                Advice::OtherNode => {
                    self.inner.nodes.note_failure(node);
                    rotation.failed(rand::random())
                }
            };
            if let Some(other) = other {
                rotation.go_to(other);
            }
            is_sent |= !error.is_unsent();
            may_have_started |= about.starts && error.may_have_acted();
            repeated |= error.outcome_unknown() && !error.is_lasting();
            lasting = if error.is_lasting() { lasting + 1 } else { 0 };
            self.report_retry(node, &error, begin);
            if last.as_ref().is_none_or(|last| says(&error) >= says(last)) {
                last = Some(error);
            }
            // The next try of a start that may have had an effect is the only way to find out, so it needs no token.
            has_token = matches!(advice, Advice::SameNode(_)) && !may_have_started;
            // Stop if the time is over, or if every address returned an error that waiting does not repair.
            if lasting >= view.nodes.len() || !self.wait_to_repeat(delay, deadline, has_token).await {
                // An earlier try may have reached a node, even if the last one did not.
                if let Some(last) = last.as_mut().filter(|_| is_sent) {
                    last.metadata.remove(NOT_SENT);
                }
                let last = last.map(|last| if may_have_started && !last.may_have_acted() { last.after_unknown_start() } else { last });
                return Answer { result: Err(self.timeout_error(tries, last)), repeated };
            }
        }
    }

    /// Waits for `delay`, and then for a token if one is needed. Returns false if no time is left for a try.
    async fn wait_to_repeat(&self, delay: Duration, deadline: Instant, needs_token: bool) -> bool {
        // The outcome of a try that is cut off is unknown. So a call that is known to be refused ends earlier.
        let deadline = if needs_token { deadline - TRY_MIN.min(self.inner.options.timeout / 4) } else { deadline };
        if Instant::now() + delay >= deadline {
            return false;
        }
        tokio::time::sleep(delay).await;
        // Boxed, so that calls that are not repeated don't pay for the size of this future.
        !needs_token || Box::pin(timeout_at(deadline, self.inner.budget.token())).await.is_ok()
    }

    /// Makes one try on one node. If the node does not answer in time, the result is the same error
    /// as for a broken connection. `name` is the value of [`TRY_METADATA`].
    async fn try_once<M, T, F>(
        &self,
        node: &Node,
        deadline: Instant,
        name: Option<String>,
        message: M,
        op: &impl Fn(Channel, Request<M>) -> F,
    ) -> Result<Response<T>, ApiError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let until = deadline.min(Instant::now() + self.inner.options.try_timeout);
        let mut request = self.request(message, node)?;
        if let Some(name) = name.and_then(|name| name.parse().ok()) {
            request.metadata_mut().insert(TRY_METADATA, name);
        }
        request.set_timeout(until.saturating_duration_since(Instant::now()));
        match timeout_at(until, op(node.channel(), request)).await {
            Ok(Ok(response)) => {
                node.learn_cluster(response.metadata());
                Ok(response)
            }
            // The transport knows the deadline, too, and may notice first that it has passed.
            Ok(Err(status)) if is_timeout(&status) => Err(no_answer_error(node)),
            Ok(Err(status)) => Err(status.into()),
            Err(_) => Err(no_answer_error(node)),
        }
    }

    /// Creates a request to a node, with the metadata that every call has.
    pub(super) fn request<M>(&self, message: M, node: &Node) -> Result<Request<M>, Status> {
        let mut request = Request::new(message);
        // If the trace context is not a valid header value, it is left out.
        if let Some(value) = self.inner.options.traceparent.as_deref().and_then(|text| text.parse().ok()) {
            request.metadata_mut().insert("traceparent", value);
        }
        if let Some(reason) = &self.reason {
            request.metadata_mut().insert_bin(REASON_METADATA, MetadataValue::from_bytes(reason.as_bytes()));
        }
        request.metadata_mut().insert(MAX_MESSAGE_METADATA, MESSAGE_BYTES_MAX.into());
        node.identify(request.metadata_mut())?;
        Ok(request)
    }

    pub(super) fn rotation(&self, view: &View) -> Rotation {
        let backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_CAP);
        Rotation::new(view.nodes.len(), self.first_in(view), backoff)
    }

    pub(super) fn report_retry(&self, node: &Node, error: &ApiError, begin: Instant) {
        tracing::debug!(endpoint = node.address, %error, "the call failed, trying again");
        if let Some(on_retry) = &self.inner.options.on_retry {
            on_retry(&Retrying { endpoint: &node.address, error, elapsed: begin.elapsed() });
        }
    }

    pub(super) fn timeout_error(&self, tries: u32, last: Option<ApiError>) -> Error {
        match last {
            Some(last) if last.code != Code::DeadlineExceeded => {
                Error::Unavailable { endpoints: self.endpoints(), tries, last: Box::new(last) }
            }
            _ => Error::TimedOut { endpoints: self.endpoints(), after: self.inner.options.timeout },
        }
    }
}

/// How much an error says about the cause, so that the failure of a call names the best one. If a
/// majority of the nodes is down, the refused connections say less than the node that is left.
fn says(error: &ApiError) -> u8 {
    match (error.code, error.from_transport) {
        (Code::DeadlineExceeded, _) => 0,
        (_, true) => 1,
        (_, false) => 2,
    }
}

fn is_timeout(status: &Status) -> bool {
    // When the time limit of a request has passed, a node stops working on it and answers with this
    // message.
    if status.code() == Code::Cancelled && status.message() == tonic::TimeoutExpired(()).to_string() {
        return true;
    }
    crate::error::sources(status).any(|error| error.is::<tonic::TimeoutExpired>())
}

pub(super) fn no_answer_error(node: &Node) -> ApiError {
    ApiError {
        code: Code::DeadlineExceeded,
        reason: String::new(),
        message: format!("{} did not answer in time", node.address),
        violations: Vec::new(),
        metadata: Default::default(),
        retry_after: None,
        from_transport: true,
    }
}
