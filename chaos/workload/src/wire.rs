//! A client that controls every single try of a request, so that its knowledge about the outcome is
//! exact.
//!
//! A try ends with an answer, with a definite refusal, or without a certain outcome. A timeout, a
//! lost connection, `UNAVAILABLE`, `CANCELLED` and `DEADLINE_EXCEEDED` leave open whether the
//! request takes effect, now or later. After each of them the client sends the same request, with
//! the same request id, to another node. After an uncertain try, a later refusal does not prove
//! that the request had no effect; only an answer makes the outcome certain. A refused connection is
//! not uncertain, because nothing was sent.

use std::{future::Future, sync::Arc, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Answer, Call, Ending};
use quorus_sdk::{ApiError, v1};
use tonic::{Code, Request, Response, Status, transport::Channel};

use super::{recorder::Recorder, site::Site};

/// How long and how often a request is tried.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// Timeout of a single try.
    pub attempt: Duration,
    /// Number of tries.
    pub attempts: u32,
    /// Pause between two tries.
    pub pause: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self { attempt: Duration::from_secs(5), attempts: 12, pause: Duration::from_millis(300) }
    }
}

/// A client that has one request at a time. After a request with an unknown outcome, it continues
/// under a new name.
pub struct WireClient {
    site: Arc<dyn Site>,
    recorder: Recorder,
    rng: Rng,
    patience: Patience,
    name: String,
    lives: u32,
}

/// The outcome of a single try.
enum Attempt<T> {
    Answered(T),
    Refused(ApiError),
    /// No node received the request.
    Unsent(ApiError),
    Unknown(ApiError),
}

impl WireClient {
    /// Creates a client with this name.
    pub fn new(site: Arc<dyn Site>, recorder: Recorder, rng: Rng, patience: Patience, name: String) -> Self {
        Self { site, recorder, rng, patience, name, lives: 0 }
    }

    /// The random number generator of this client.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// The identity that the client sends with its requests.
    pub fn principal(&self) -> v1::Principal {
        v1::Principal { subject: self.name(), roles: vec![super::render::APPROVER_ROLE.to_owned()], ..v1::Principal::default() }
    }

    fn name(&self) -> String {
        if self.lives == 0 { self.name.clone() } else { format!("{}.{}", self.name, self.lives) }
    }

    /// Sends a request, with all its tries, and records the operation. Returns the answer if there
    /// was one.
    pub async fn call<M, T, F>(
        &mut self,
        call: Call,
        message: M,
        op: impl Fn(Channel, Request<M>) -> F,
        read: impl Fn(&T) -> Answer,
    ) -> Result<T, Ending>
    where
        M: Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let id = self.recorder.invoke(&self.name(), call);
        let mut node = self.rng.index(self.site.nodes());
        let (mut uncertain, mut unsent): (Option<ApiError>, Option<ApiError>) = (None, None);
        for number in 0..self.patience.attempts {
            if number > 0 {
                tokio::time::sleep(self.patience.pause).await;
                self.recorder.retried(id);
            }
            match self.attempt(node, message.clone(), &op).await {
                Attempt::Answered(answer) => {
                    self.recorder.end(id, Ending::Ok(read(&answer)));
                    return Ok(answer);
                }
                Attempt::Refused(error) if uncertain.is_none() && !is_passing(&error) => {
                    let ending = Ending::Fail { reason: reason(&error) };
                    self.recorder.end(id, ending.clone());
                    return Err(ending);
                }
                Attempt::Refused(error) if is_passing(&error) => {
                    if let Some(delay) = error.retry_after {
                        tokio::time::sleep(delay.min(self.patience.attempt)).await;
                    }
                    if number + 1 == self.patience.attempts && uncertain.is_none() {
                        let ending = Ending::Fail { reason: reason(&error) };
                        self.recorder.end(id, ending.clone());
                        return Err(ending);
                    }
                }
                Attempt::Refused(_) => {}
                Attempt::Unsent(error) => unsent = Some(error),
                Attempt::Unknown(error) => uncertain = Some(error),
            }
            // The next try goes to a random other node.
            let nodes = self.site.nodes();
            if nodes > 1 {
                node = (node + 1 + self.rng.index(nodes - 1)) % nodes;
            }
        }
        let what =
            uncertain.or(unsent).map_or_else(|| "no attempt was made".to_owned(), |error| format!("{:?}: {}", error.code, error.message));
        let ending = Ending::Info { what };
        self.recorder.end(id, ending.clone());
        self.lives += 1;
        Err(ending)
    }

    async fn attempt<M, T, F>(&self, node: usize, message: M, op: &impl Fn(Channel, Request<M>) -> F) -> Attempt<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let channel = match self.site.channel(node) {
            Ok(channel) => channel,
            Err(error) => return Attempt::Unknown(Status::unavailable(error.to_string()).into()),
        };
        let mut request = crate::site::request(message, self.site.key());
        request.set_timeout(self.patience.attempt);
        match tokio::time::timeout(self.patience.attempt, op(channel, request)).await {
            Ok(Ok(response)) => Attempt::Answered(response.into_inner()),
            Ok(Err(status)) => failed(status),
            Err(_) => Attempt::Unknown(Status::deadline_exceeded("no answer in time").into()),
        }
    }
}

fn failed<T>(status: Status) -> Attempt<T> {
    let error = ApiError::from(status);
    match is_definite(&error) {
        true => Attempt::Refused(error),
        false if error.is_unsent() => Attempt::Unsent(error),
        false => Attempt::Unknown(error),
    }
}

/// True if the error came from the node and proves that the request had no effect.
fn is_definite(error: &ApiError) -> bool {
    !error.from_transport
        && matches!(
            error.code,
            Code::InvalidArgument
                | Code::NotFound
                | Code::AlreadyExists
                | Code::PermissionDenied
                | Code::Unauthenticated
                | Code::ResourceExhausted
                | Code::FailedPrecondition
                | Code::OutOfRange
                | Code::Unimplemented
        )
}

/// True if the node refused only for now and named a delay.
fn is_passing(error: &ApiError) -> bool {
    error.code == Code::ResourceExhausted && error.retry_after.is_some()
}

fn reason(error: &ApiError) -> String {
    if error.reason.is_empty() { format!("{:?}", error.code) } else { error.reason.clone() }
}

/// True if a request may succeed when it is sent again: it got no answer, or the node had no room for it.
pub fn is_undecided(ending: &Ending) -> bool {
    match ending {
        Ending::Ok(_) => false,
        Ending::Fail { reason } => ["ResourceExhausted", "OVERLOADED", "DISK_FULL"].contains(&reason.as_str()),
        Ending::Info { .. } => true,
    }
}

/// The recorded answer for a run.
pub fn answer_of(run: Option<&v1::Run>) -> Answer {
    let Some(run) = run else { return Answer::default() };
    Answer {
        run_uid: run.run_uid.clone(),
        status: run.status().as_str_name().to_owned(),
        sequence: run.sequence,
        shard: run.shard,
        accepted: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::endpoint;

    #[tokio::test]
    async fn a_refused_connection_leaves_no_doubt() {
        // The socket keeps the port from other tests, and does not listen.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let closed = socket.local_addr().unwrap();
        let channel = endpoint(&closed.to_string()).unwrap().connect_lazy();
        let refused = v1::run_service_client::RunServiceClient::new(channel).get_run(v1::GetRunRequest::default()).await;
        assert!(matches!(failed::<()>(refused.unwrap_err()), Attempt::Unsent(_)));
        assert!(matches!(failed::<()>(Status::unavailable("x")), Attempt::Unknown(_)));
    }

    #[test]
    fn only_a_nodes_own_word_is_a_refusal() {
        let definite = |status: Status| is_definite(&ApiError::from(status));
        assert!(definite(Status::not_found("x")) && definite(Status::failed_precondition("x")) && definite(Status::already_exists("x")));
        for status in [
            Status::unavailable("x"),
            Status::cancelled("x"),
            Status::deadline_exceeded("x"),
            Status::unknown("x"),
            Status::internal("x"),
            Status::aborted("x"),
        ] {
            assert!(!definite(status.clone()), "{status:?}");
        }
        let broken = std::io::Error::new(std::io::ErrorKind::ConnectionReset, "reset by peer");
        assert!(!definite(Status::from_error(Box::new(broken))));
    }
}
