//! The service for workers. Checks the registration of a worker, then passes the messages of its
//! stream to its session.

use std::{pin::Pin, sync::Arc};

use futures::Stream;
use quorus_node_base::backlog::without_yield;
use quorus_node_leader::dispatch::{NAMESPACES, READS_JOURNALS, Times, bound_incarnation, with_journal};
use quorus_node_request::{
    admission::Admission,
    caller,
    caller::WorkerBounds,
    wire::{errors, errors::reason, limits},
};
use quorus_node_workers::gateway::{ALIVE_EVERY, Gateway, WorkerSession};
use quorus_proto::v1::{
    RegisterWorker, WorkRequest, WorkResponse, WorkerRegistered, work_request, work_response, worker_service_server::WorkerService,
};
use quorus_text::shell_word;
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status, Streaming};

use super::worker_batches;
use crate::Reply;

/// Accepts the streams of workers.
pub struct Workers {
    /// The name of this node, which workers write to their logs.
    pub node: String,
    /// Keeps the sessions of connected workers.
    pub gateway: Gateway,
    /// Permits that limit the number of open streams of workers.
    pub admission: Admission,
    /// The durations of leases and heartbeats.
    pub times: Times,
    /// This token is cancelled when the node is about to stop.
    pub draining: tokio_util::sync::CancellationToken,
    /// Tells whether an operator has drained this node.
    pub is_drained: Box<dyn Fn() -> bool + Send + Sync>,
}

#[quorus_macros::service]
impl WorkerService for Workers {
    type WorkStream = Pin<Box<dyn Stream<Item = Result<WorkResponse, Status>> + Send>>;

    async fn work(&self, request: Request<Streaming<WorkRequest>>) -> Reply<Self::WorkStream> {
        if self.draining.is_cancelled() || (self.is_drained)() {
            let message = "this node is drained, or about to stop: open a stream to another one";
            return Err(errors::retry_later(Code::Unavailable, reason::DRAINING, message, std::time::Duration::from_millis(50)));
        }
        let permit = self.admission.worker()?;
        let mut requests = request.into_inner();
        let first = requests.message().await.map_err(unreadable)?.and_then(|request| request.message);
        let Some(work_request::Message::Register(mut register)) = first else {
            return Err(errors::invalid_field("register", "must be the first message of the stream"));
        };
        check(&register)?;
        bind(&mut register)?;
        register.labels.remove(READS_JOURNALS);
        if register.reads_journals {
            register.labels = with_journal(register.labels);
        }

        let (worker, responses) = mpsc::unbounded_channel();
        let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (lease_ms, heartbeat_interval_ms) = (millis(self.times.lease), millis(self.times.heartbeat));
        let alive_interval_ms = if register.watches_node { millis(ALIVE_EVERY) } else { 0 };
        let registered = WorkerRegistered { node: self.node.clone(), lease_ms, heartbeat_interval_ms, batches: true, alive_interval_ms };
        // The receiver still exists, so sending can't fail.
        worker.send(Ok(WorkResponse { message: Some(work_response::Message::Registered(registered)) })).ok();
        let refusals = worker.clone();
        let responses: Self::WorkStream =
            if register.batches { Box::pin(worker_batches::packed(responses)) } else { Box::pin(without_yield(responses)) };
        let session = WorkerSession::open(self.gateway.clone(), register, worker);
        quorus_tasks::short("worker-stream", async move {
            let _permit = permit;
            loop {
                let request = match requests.message().await {
                    Ok(Some(request)) => request,
                    Ok(None) => break,
                    Err(status) => {
                        // If the worker has disconnected, it doesn't get the error. A worker that sent an unreadable
                        // message has to get it, or it would send the message again.
                        refusals.send(Err(unreadable(status))).ok();
                        break;
                    }
                };
                if let Err(refusal) = worker_batches::unpack(request, |message| session.handle(message)) {
                    refusals.send(Err(refusal)).ok();
                    break;
                }
            }
        });
        Ok(Response::new(responses))
    }
}

/// The error for a message that can't be read. An outcome is never too long: see
/// [`quorus_node_workers::gateway::ShortenOutcomes`].
fn unreadable(status: Status) -> Status {
    match status.code() {
        Code::OutOfRange => {
            let message = format!(
                "a message of the worker is longer than {} MiB ({}). Send fewer checkpoints or lines at a time, and shorter ones",
                limits::MESSAGE_BYTES_MAX / (1024 * 1024),
                status.message(),
            );
            errors::status(Code::InvalidArgument, reason::PAYLOAD_TOO_LARGE, message)
        }
        Code::Internal => errors::invalid_field("message", format!("can't be read: {}", status.message())),
        _ => status,
    }
}

/// Under access rules, binds a worker to its identity: its key says which name and queues it may have, and leases that
/// it gets belong to this identity alone. Leaders learn from a label which namespaces the key is for.
fn bind(register: &mut RegisterWorker) -> Result<(), Status> {
    let Some(serving) = caller::serving(Arc::clone) else { return Ok(()) };
    let (who, WorkerBounds { queues, namespaces, name_prefix }) = (serving.caller.who(), &serving.worker);
    let refused = |what: String| errors::status(Code::PermissionDenied, reason::PERMISSION_DENIED, format!("{who} {what}"));
    if let Some(queue) = register.queues.iter().find(|queue| !queues.contains(queue)) {
        let known = if queues.is_empty() { "no queue".to_owned() } else { queues.join(", ") };
        return Err(refused(format!(
            "may not serve the queue {queue:?}: its key is for {known}. A cluster-admin can make another key: \
             `quorus auth keys create {} --queue {}`",
            shell_word(&serving.caller.subject),
            shell_word(queue)
        )));
    }
    if !register.name.starts_with(name_prefix) {
        return Err(refused(format!(
            "may not run a worker {:?}: with its key, names begin with {name_prefix:?}; choose one with --name, or with the name option of the library",
            register.name
        )));
    }
    // The worker's key determines its namespaces. So a label that the worker sets itself is removed.
    register.labels.remove(NAMESPACES);
    if !namespaces.is_empty() {
        register.labels.insert(NAMESPACES.to_owned(), namespaces.join(","));
    }
    register.incarnation = bound_incarnation(&register.incarnation, &who);
    Ok(())
}

fn check(register: &RegisterWorker) -> Result<(), Status> {
    let mut violations = Vec::new();
    let mut must = |ok: bool, field: &str, what: &str| violations.extend(errors::violation(ok, &format!("register.{field}"), what));
    must(!register.name.is_empty() && register.name.len() <= limits::NAME_CHARS_MAX, "name", "is required, at most 200 characters");
    must(
        !register.incarnation.is_empty() && register.incarnation.len() <= limits::NAME_CHARS_MAX,
        "incarnation",
        "is required, at most 200 characters",
    );
    must(register.session > 0, "session", "counts from 1");
    must(!register.queues.is_empty() && register.queues.len() <= limits::QUEUES_MAX, "queues", "between 1 and 100 are needed");
    must(
        register.queues.iter().all(|queue| limits::is_name(queue)),
        "queues",
        "a queue's name has letters, digits, `.`, `_`, `-`, at most 200",
    );
    must(
        !register.queues.iter().any(|queue| queue.starts_with(quorus_node_workers::executors::RESERVED_PREFIX)),
        "queues",
        "queues that begin with `quorus.` are for nodes themselves",
    );
    must((1..=limits::CAPACITY_MAX).contains(&register.capacity), "capacity", "between 1 and 100,000");
    must(register.held.len() <= limits::HELD_MAX, "held", "at most 100,000");
    must(
        register.max_message_bytes == 0 || register.max_message_bytes >= limits::WORKER_ROOM_MIN,
        "max_message_bytes",
        "at least 65,536, or 0 for any length",
    );
    if violations.is_empty() { Ok(()) } else { Err(errors::invalid(violations)) }
}

#[cfg(test)]
mod tests {
    use quorus_node_request::caller::{Caller, CallerKind, Serving};

    use super::*;

    #[test]
    fn a_key_says_for_which_queues_and_namespaces_a_worker_is() {
        let caller = Caller { kind: CallerKind::Worker, subject: "w".into(), issuer: "key".into(), ..Caller::default() };
        let bound = |namespaces: &[&str], queue: &str| {
            let namespaces = namespaces.iter().map(|name| (*name).to_owned()).collect();
            let worker = WorkerBounds { queues: vec!["build".into()], namespaces, name_prefix: "w".into() };
            let serving = Arc::new(Serving { caller: caller.clone().into(), worker, ..Serving::default() });
            let labels = [(NAMESPACES.to_owned(), "bank".to_owned())].into();
            let mut register = RegisterWorker { name: "w-1".into(), queues: vec![queue.into()], labels, ..RegisterWorker::default() };
            serving.call(|| bind(&mut register)).map(|()| register.labels.remove(NAMESPACES))
        };
        assert_eq!(bound(&["shop", "tools"], "build").unwrap().as_deref(), Some("shop,tools"));
        assert_eq!(bound(&[], "build").unwrap(), None, "what a worker says of itself does not count");
        let refused = bound(&[], "deploy&test").unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
        assert!(refused.message().ends_with("`quorus auth keys create w --queue 'deploy&test'`"), "{}", refused.message());
    }
}
