//! `emit` steps: send one CloudEvent to HTTP sinks, or as a signal to another run.
//!
//! The event's id is the step's idempotency key. It is the same in every attempt, so that a
//! receiver can recognise an event that it already has. The checkpoint lists the sinks that have
//! accepted the event. A later attempt continues with the others.

use std::collections::BTreeMap;

use quorus_proto::v1;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    Services,
    attempt::{Attempt, Ending, Fault, Stop, cancelled, payload, released, succeeded},
    cloud_event::{CloudEvent, Mode},
    http::{default_header, headers, refused},
    outgoing::Call,
};

/// The task type of `emit` steps.
pub(super) const TASK_TYPE: &str = "quorus.emit";

/// How much of a sink's answer is read. The content is not used, but must be read before the
/// connection can be used again.
pub(super) const ANSWER_MAX: usize = 64 * 1024;

/// The request of an `emit` step.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct EmitRequest {
    r#type: String,
    #[serde(default)]
    source: Option<String>,
    #[serde(default)]
    subject: Option<String>,
    #[serde(default)]
    time: Option<String>,
    #[serde(default)]
    data: Option<Value>,
    #[serde(default)]
    sinks: Vec<Sink>,
    #[serde(default)]
    signal: Option<SignalTarget>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Sink {
    http: String,
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    #[serde(default)]
    mode: Mode,
    /// Allows private addresses, as in `http` steps.
    #[serde(default)]
    allow_private: bool,
}

/// The run that gets the signal.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SignalTarget {
    #[serde(default)]
    workflow: Option<String>,
    run_id: String,
    name: String,
    /// Start the run first, if no run with this id is active.
    #[serde(default)]
    start: bool,
    /// Input of the run, if it is started.
    #[serde(default)]
    input: Option<Value>,
}

/// A signal to be sent.
#[derive(Clone, Debug, PartialEq)]
pub struct SignalRequest {
    /// Namespace of the run.
    pub namespace: String,
    /// Id of the run that gets the signal.
    pub run_id: String,
    /// Name of the signal.
    pub name: String,
    /// Id of the signal. A run ignores a second signal with the same id.
    pub id: String,
    /// Data of the signal, as JSON.
    pub payload: Option<Value>,
    /// Workflow and input of a run that is started first, if no run with this id is active. `None`: no run is
    /// started.
    pub start: Option<(String, Option<Value>)>,
    /// W3C trace context of the step.
    pub traceparent: String,
    /// Who started the run that sends the signal. A run that the signal starts gets the same
    /// starter.
    pub starter: Option<v1::Principal>,
}

/// Why a signal was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SignalError {
    /// Error reason of the API.
    pub reason: String,
    /// Message for people.
    pub message: String,
    /// True if the refusal is final: the same signal will be refused again.
    pub refused: bool,
}

/// Sends signals to runs on any shard.
#[tonic::async_trait]
pub trait Signals: Send + Sync {
    /// Sends a signal. It is safe to repeat this, because the signal has an id.
    ///
    /// # Errors
    /// If the signal was refused, or if it is unknown whether the run has it.
    async fn signal(&self, ask: SignalRequest) -> Result<(), SignalError>;
}

/// The checkpoint: which sinks have accepted the event, by their position in the step, and whether
/// the signal was accepted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Delivered {
    sinks: Vec<usize>,
    signalled: bool,
}

/// Executes an attempt of an `emit` step.
pub(super) async fn execute(services: &Services, attempt: &Attempt) -> Ending {
    let request: EmitRequest = match attempt.request() {
        Ok(request) => request,
        Err(fault) => return fault.ending(),
    };
    if request.sinks.is_empty() && request.signal.is_none() {
        return Fault::invalid("there is neither a sink nor a signal to send to").ending();
    }
    let mut delivered: Delivered = attempt.last_checkpoint().unwrap_or_default();
    let sent = async {
        let event = event(&request, attempt);
        for (place, sink) in request.sinks.iter().enumerate() {
            if !delivered.sinks.contains(&place) {
                deliver(services, attempt, &event, (place, sink)).await?;
                delivered.sinks.push(place);
                attempt.send_checkpoint(&delivered);
            }
        }
        if let Some(target) = request.signal.as_ref().filter(|_| !delivered.signalled) {
            signal(services, attempt, &event, target).await?;
            delivered.signalled = true;
        }
        Ok::<_, Fault>(())
    };
    let result = tokio::select! {
        biased;
        result = sent => result,
        stop = attempt.out_of_time() => return match stop {
            Stop::Draining { .. } => released(Some(payload(&delivered))),
            Stop::Cancelled { .. } | Stop::LeaseLost => cancelled(false),
        },
    };
    match result {
        Ok(()) => {
            succeeded(&json!({"id": attempt.task().idempotency_key, "sinks": request.sinks.len(), "signalled": request.signal.is_some()}))
        }
        // One sink has refused the event, but others have accepted it and may have acted on it. So
        // the step is in doubt.
        Err(fault) if !delivered.sinks.is_empty() => fault.in_doubt().ending(),
        Err(fault) => fault.ending(),
    }
}

fn event(request: &EmitRequest, attempt: &Attempt) -> CloudEvent {
    let task = attempt.task();
    CloudEvent {
        id: task.idempotency_key.clone(),
        source: request.source.clone().unwrap_or_else(|| format!("/quorus/{}/{}/{}", task.namespace, task.workflow, task.run_id)),
        kind: request.r#type.clone(),
        subject: request.subject.clone(),
        time: request.time.clone(),
        traceparent: Some(task.traceparent.clone()).filter(|traceparent| !traceparent.is_empty()),
        data: request.data.clone(),
    }
}

async fn deliver(services: &Services, attempt: &Attempt, event: &CloudEvent, (place, sink): (usize, &Sink)) -> Result<(), Fault> {
    let url = super::auth::address(attempt, &sink.http, &format!("/sinks/{place}/http"))?.url;
    let mut headers = headers(&sink.headers, attempt)?;
    let confidential = attempt.is_confidential();
    let body = event.put_into(sink.mode, &mut headers, confidential)?;
    default_header(&mut headers, "idempotency-key", &event.id);
    let host = super::outgoing::host(&url);
    let call = Call {
        method: Method::POST,
        url,
        headers,
        body: Some(body.into()),
        timeout: attempt.timeout(),
        body_max: ANSWER_MAX,
        private: sink.allow_private,
        confidential,
        follows_redirects: false,
        is_event: true,
    };
    let answer = services.outgoing.send(call).await.map_err(|error| error.fault())?;
    if (200..300).contains(&answer.status) {
        return Ok(());
    }
    let hint =
        if answer.leads_elsewhere() { "; events don't follow redirects, so the sink has to be the address that it leads to" } else { "" };
    let fault = Fault::new("QuorusEmitRefused", format!("{host} answered {} to the event{hint}", answer.status));
    Err(refused(fault, &answer, attempt))
}

async fn signal(services: &Services, attempt: &Attempt, event: &CloudEvent, target: &SignalTarget) -> Result<(), Fault> {
    let task = attempt.task();
    let start = match (target.start, &target.workflow) {
        (false, _) => None,
        (true, Some(workflow)) => Some((workflow.clone(), target.input.clone())),
        (true, None) => return Err(Fault::invalid("`signal.start` needs `signal.workflow`")),
    };
    let ask = SignalRequest {
        namespace: task.namespace.clone(),
        run_id: target.run_id.clone(),
        name: target.name.clone(),
        id: event.id.clone(),
        payload: event.data.clone(),
        start,
        traceparent: task.traceparent.clone(),
        starter: task.starter.clone(),
    };
    services.signals.signal(ask).await.map_err(|error| {
        let fault = Fault::new("QuorusSignalRefused", format!("run {:?} did not take the signal: {error}", target.run_id));
        if error.refused { fault.nothing_done().non_retryable() } else { fault }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executors::testing::{Bench, Stub};

    #[tokio::test]
    async fn an_event_reaches_each_sink_in_its_mode_with_the_same_id() {
        let stub = Stub::start().await;
        let request = json!({"type": "org.example.released", "subject": "v2", "data": {"v": 2},
            "sinks": [{"http": format!("{}/ok", stub.base()), "allow_private": true}, {"http": format!("{}/ok", stub.base()), "allow_private": true, "mode": "binary", "headers": {"x-a": "1"}}]});
        assert_eq!(Bench::new(TASK_TYPE, &request).output().await, json!({"id": "key-1", "sinks": 2, "signalled": false}));
        let [structured, binary] = &stub.requests()[..] else { panic!("two requests") };
        let document = structured.json();
        assert_eq!(
            (&document["id"], &document["source"], &document["data"]),
            (&json!("key-1"), &json!("/quorus/default/release/r1"), &json!({"v": 2}))
        );
        assert_eq!(document["traceparent"], structured.header("traceparent"));
        assert_eq!([binary.header("ce-id"), binary.header("ce-type"), binary.header("x-a")], ["key-1", "org.example.released", "1"]);
        assert_eq!(binary.json(), json!({"v": 2}));
    }

    #[tokio::test]
    async fn a_second_attempt_goes_on_where_the_first_one_failed() {
        let stub = Stub::start().await;
        stub.script(&[(200, "", ""), (503, "retry-after: 3", ""), (202, "", "")]);
        let sink = |name: &str| json!({"http": format!("{}/{name}", stub.base()), "allow_private": true});
        let request = json!({"type": "t", "sinks": [sink("a"), sink("b")]});
        let mut bench = Bench::new(TASK_TYPE, &request);
        let mut tried = bench.start();
        let Ending::Failed(failure) = tried.end().await else { panic!("not a failure") };
        assert_eq!(
            (failure.r#type.as_str(), failure.non_retryable, failure.nothing_done, failure.retry_after_ms),
            ("QuorusEmitRefused", false, false, 3_000)
        );
        bench.task.checkpoint = Some(payload(&tried.checkpoints[0]));
        bench.output().await;
        let paths: Vec<_> = stub.requests().into_iter().map(|seen| seen.path).collect();
        assert_eq!(paths, ["/a", "/b", "/b"]);
    }

    #[tokio::test]
    async fn a_sink_that_took_the_event_leaves_the_step_in_doubt_whoever_refuses_it_then() {
        let stub = Stub::start().await;
        let sink = |name: &str| json!({"http": format!("{}/{name}", stub.base()), "allow_private": true});
        let mut bench = Bench::new(TASK_TYPE, &json!({"type": "t", "sinks": [sink("a"), sink("b")]}));
        stub.script(&[(202, "", ""), (429, "", ""), (400, "", "")]);
        for last in [false, true] {
            let mut tried = bench.start();
            let Ending::Failed(failure) = tried.end().await else { panic!("not a failure") };
            assert_eq!((failure.non_retryable, failure.nothing_done), (last, false));
            bench.task.checkpoint.get_or_insert_with(|| payload(&tried.checkpoints[0]));
        }
        assert_eq!(stub.requests().len(), 3, "the first sink got it once");

        let refused = [
            json!({"http": format!("ftp://127.0.0.1:{}/", stub.port)}),
            json!({"http": stub.base(), "headers": {"a": []}, "allow_private": true}),
        ];
        for second in refused {
            let failure = Bench::new(TASK_TYPE, &json!({"type": "t", "sinks": [sink("ok"), second]})).failure().await;
            assert!(!failure.nothing_done, "{failure:?}");
        }
        let signal = json!({"type": "t", "sinks": [sink("ok")], "signal": {"run_id": "ended", "name": "go"}});
        let failure = Bench::new(TASK_TYPE, &signal).failure().await;
        assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusSignalRefused", true, false));
    }

    #[tokio::test]
    async fn an_event_follows_no_redirect() {
        let stub = Stub::start().await;
        for status in [301, 303, 307, 308] {
            let sink = json!({"http": format!("{}/redirect?status={status}&to=/ok", stub.base()), "allow_private": true});
            let failure = Bench::new(TASK_TYPE, &json!({"type": "t", "sinks": [sink]})).failure().await;
            assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusEmitRefused", true, false));
            assert!(failure.message.contains(&format!("answered {status}")) && failure.message.contains("redirect"), "{failure:?}");
        }
        assert!(stub.requests().iter().all(|seen| seen.path == "/redirect"));
    }

    #[tokio::test]
    async fn an_event_is_a_signal_with_its_own_id() {
        let request = json!({"type": "t", "data": [1], "signal": {"run_id": "other", "name": "go", "workflow": "w", "start": true, "input": {"a": 1}}});
        let mut bench = Bench::new(TASK_TYPE, &request);
        bench.task.starter = Some(v1::Principal { subject: "ada".into(), ..Default::default() });
        bench.output().await;
        let expected = SignalRequest {
            namespace: "default".into(),
            run_id: "other".into(),
            name: "go".into(),
            id: "key-1".into(),
            payload: Some(json!([1])),
            start: Some(("w".into(), Some(json!({"a": 1})))),
            traceparent: bench.task.traceparent.clone(),
            starter: bench.task.starter.clone(),
        };
        assert_eq!(*bench.signalled.0.lock(), [expected]);
        let failure = Bench::new(TASK_TYPE, &json!({"type": "t", "signal": {"run_id": "ended", "name": "go"}})).failure().await;
        assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusSignalRefused", true, true));
    }
}
