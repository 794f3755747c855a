//! Tests of workers that implement the protocol themselves, like programs in other languages. Every
//! message gets an answer, and no run waits for ever.

use std::collections::BTreeMap;

use prost::Message as _;
use quorus_proto::v1::{
    self, task_outcome::Result as Ending, work_request, work_response::Message, worker_service_client::WorkerServiceClient,
};
use quorus_sdk::Client;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Request, Streaming,
    transport::{Channel, Endpoint},
};

use crate::harness::*;

const MIB: usize = 1024 * 1024;

/// Such a worker, with a stream to a node.
pub struct Foreign {
    requests: mpsc::Sender<v1::WorkRequest>,
    responses: Streaming<v1::WorkResponse>,
}

impl Foreign {
    async fn open(cluster: &Cluster, incarnation: &str, max_message_bytes: u64) -> Self {
        let channel = Endpoint::from_shared(cluster.endpoints().remove(0)).unwrap().connect().await.unwrap();
        let register = v1::RegisterWorker { incarnation: incarnation.into(), capacity: 3, max_message_bytes, ..Self::named("foreign") };
        Self::register(channel, register, None).await
    }

    /// What a worker for one task of the queue `default` says of itself.
    pub fn named(name: &str) -> v1::RegisterWorker {
        v1::RegisterWorker {
            name: name.into(),
            incarnation: "a".into(),
            session: 1,
            queues: vec!["default".into()],
            capacity: 1,
            ..Default::default()
        }
    }

    /// Opens the stream over a connection, with a key if the cluster wants one.
    pub async fn register(channel: Channel, register: v1::RegisterWorker, key: Option<&str>) -> Self {
        let (requests, receiver) = mpsc::channel(10);
        requests.send(v1::WorkRequest { message: Some(work_request::Message::Register(register)) }).await.unwrap();
        let mut request = Request::new(ReceiverStream::new(receiver));
        if let Some(key) = key {
            request.metadata_mut().insert("authorization", format!("Bearer {key}").parse().unwrap());
        }
        let responses = WorkerServiceClient::new(channel).work(request).await.unwrap().into_inner();
        let mut worker = Self { requests, responses };
        worker.next(|message| matches!(message, Message::Registered(_)).then_some(())).await;
        worker
    }

    /// Sends a message, and does not wait for an answer.
    pub async fn say(&self, message: work_request::Message) {
        self.requests.send(v1::WorkRequest { message: Some(message) }).await.unwrap();
    }

    /// Waits for the next message that `pick` accepts, and skips all others.
    async fn next<T>(&mut self, pick: impl Fn(Message) -> Option<T>) -> T {
        let picked = tokio::time::timeout(LONG, async {
            loop {
                let response = self.responses.message().await.unwrap().expect("the stream goes on");
                if let Some(picked) = response.message.and_then(&pick) {
                    return picked;
                }
            }
        });
        picked.await.expect("the node answers")
    }

    /// Waits for the next task.
    pub async fn task(&mut self) -> v1::Task {
        self.next(|message| if let Message::Task(task) = message { Some(task) } else { None }).await
    }

    /// Sends the outcome of a task, and returns the node's answer.
    pub async fn ends(&mut self, task: &v1::Task, ending: Ending) -> v1::OutcomeAck {
        let outcome = v1::TaskOutcome { lease: task.lease.clone(), result: Some(ending), ..Default::default() };
        self.say(work_request::Message::Outcome(outcome)).await;
        self.next(|message| if let Message::OutcomeAck(ack) = message { Some(ack) } else { None }).await
    }

    /// Sends a heartbeat with a checkpoint of a task, and returns the node's answer.
    pub async fn beats(&mut self, task: &v1::Task, checkpoint: v1::Payload) -> v1::HeartbeatAck {
        let progress = vec![v1::TaskProgress { lease: task.lease.clone(), checkpoint: Some(checkpoint), ..Default::default() }];
        self.say(work_request::Message::Heartbeat(v1::Heartbeat {
            id: 1,
            leases: vec![task.lease.clone()],
            progress,
            ..Default::default()
        }))
        .await;
        self.next(|message| if let Message::HeartbeatAck(ack) = message { Some(ack) } else { None }).await
    }
}

fn text(bytes: usize) -> v1::Payload {
    let mut data = vec![b'x'; bytes];
    (data[0], data[bytes - 1]) = (b'"', b'"');
    v1::Payload { data: data.into(), encoding: String::new() }
}

/// Starts a run of one step, and returns its task after the worker received it.
async fn one(client: &Client, worker: &mut Foreign, run_id: &str) -> v1::Task {
    start(client, "chain", run_id, 0).await;
    let task = worker.task().await;
    assert_eq!(task.run_id, run_id);
    task
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_worker_returns_ends_its_attempt_whatever_it_is() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &chain("chain", 1)).await;
    let mut worker = Foreign::open(&cluster, "a", 0).await;
    let json = |text: &'static str| v1::Payload { data: text.into(), encoding: String::new() };
    let failed = |kind: &str| Ending::Failed(v1::Failure { r#type: kind.into(), non_retryable: true, ..v1::Failure::default() });
    let cases = [
        ("above-2", Ending::Succeeded(text(3 * MIB)), "QuorusOutputTooLarge"),
        ("above-8", Ending::Succeeded(text(40 * MIB)), "QuorusOutputTooLarge"),
        ("nan", Ending::Succeeded(json("{\"loss\": NaN}")), "QuorusInvalidOutput"),
        ("wide", Ending::Succeeded(json("[123456789012345678901]")), "QuorusInvalidOutput"),
        ("reserved", failed("QuorusStepTimeout"), "Worker.QuorusStepTimeout"),
    ];
    for (run_id, ending, kind) in cases {
        let task = one(&client, &mut worker, run_id).await;
        let ack = worker.ends(&task, ending).await;
        assert!(ack.accepted && ack.lease == task.lease, "{run_id}: {ack:?}");
        let run = end(&client, run_id).await;
        let failure = run.steps[0].failure.clone().unwrap();
        assert_eq!((run.status(), failure.r#type.as_str(), run.steps[0].attempt), (v1::RunStatus::Failed, kind, 1), "{failure:?}");
        let again = worker.ends(&task, Ending::Succeeded(json("1"))).await;
        assert_eq!((again.accepted, again.reason.as_str()), (false, "STALE_LEASE"), "{again:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_its_run_has_no_room_for_is_refused_and_the_attempt_goes_on() {
    let cluster = Cluster::start_with(1, &[("QUORUS_LIMITS_RUN_MIB", "1")]).await;
    let client = cluster.client();
    let _worker = work(&cluster, "w", 1, &Record::default(), |context| async move {
        let refusal = context.try_checkpoint(serde_json::json!("x".repeat(MIB + 1))).await.unwrap_err();
        context.try_checkpoint(serde_json::json!("small")).await.unwrap();
        Ok(quorus_sdk::Output::from(serde_json::json!(refusal.to_string())))
    });
    start(&client, "chain", "r", apply(&client, &chain("chain", 1)).await).await;
    let step = end(&client, "r").await.steps.remove(0);
    assert!(String::from_utf8_lossy(&step.output.unwrap().data).contains("limits.run_mib") && step.attempt == 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_checkpoint_that_can_not_be_kept_is_refused_and_the_one_before_it_stays() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &chain("chain", 1)).await;
    let mut worker = Foreign::open(&cluster, "a", 0).await;
    let task = one(&client, &mut worker, "r").await;
    let beat = |id, checkpoint| {
        let progress = vec![v1::TaskProgress { lease: task.lease.clone(), checkpoint: Some(checkpoint), ..Default::default() }];
        work_request::Message::Heartbeat(v1::Heartbeat { id, leases: vec![task.lease.clone()], progress, ..Default::default() })
    };
    let acknowledged = |message| match message {
        Message::CheckpointRefused(refused) => Some((refused.heartbeat_id, refused.reason)),
        Message::HeartbeatAck(ack) if !ack.renewed.is_empty() => Some((ack.id, "renewed".to_owned())),
        _ => None,
    };
    worker.say(beat(1, text(2 * MIB))).await;
    assert_eq!(worker.next(acknowledged).await, (1, "renewed".to_owned()));
    worker.say(beat(2, text(3 * MIB))).await;
    assert_eq!(worker.next(acknowledged).await, (2, "PAYLOAD_TOO_LARGE".to_owned()));
    assert_eq!(worker.next(acknowledged).await, (2, "renewed".to_owned()), "the attempt goes on");

    // A node does not read a message of this size. It ends the stream with the reason.
    worker.say(beat(3, text(9 * MIB))).await;
    let status = loop {
        match worker.responses.message().await {
            Ok(response) => assert!(response.is_some(), "the stream ended without a word"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().contains("longer than 8 MiB"), "{status:?}");

    // Another process with the same worker name connects, and receives large messages in parts.
    drop(worker);
    eventually("the stream is closed", || async {
        let workers = client.list_workers(v1::ListWorkersRequest::default()).await.ok()?.workers;
        workers.iter().all(|worker| worker.name != "foreign").then_some(())
    })
    .await;
    let mut next = Foreign::open(&cluster, "b", 100_000).await;
    let asked = next.next(|message| if let Message::Cancel(cancel) = message { Some(cancel.lease) } else { None }).await;
    assert_eq!(asked, task.lease, "whether it has what the one before it was executing");
    let released = v1::TaskOutcome { lease: asked, result: Some(Ending::Released(v1::TaskReleased::default())), ..Default::default() };
    next.say(work_request::Message::Outcome(released)).await;
    let mut bytes = Vec::new();
    loop {
        let part = next.next(|message| if let Message::TaskPart(part) = message { Some(part) } else { None }).await;
        bytes.extend_from_slice(&part.data);
        if part.last {
            break;
        }
    }
    let again = v1::Task::decode(bytes.as_slice()).unwrap();
    assert_eq!((again.attempt, again.checkpoint.map(|checkpoint| checkpoint.data.len())), (2, Some(2 * MIB)));
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_with_one_name_keep_their_own_tasks() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &chain("chain", 1)).await;
    let mut first = Foreign::open(&cluster, "a", 0).await;
    let mut tasks = BTreeMap::new();
    for run_id in ["r1", "r2", "r3"] {
        tasks.insert(run_id, one(&client, &mut first, run_id).await);
    }
    let mut second = Foreign::open(&cluster, "b", 0).await;
    // The node may ask the second process to cancel tasks of the first one. The second process does
    // not have them, so it releases them, as every worker does.
    start(&client, "chain", "r4", 0).await;
    let task = loop {
        match second.next(Some).await {
            Message::Task(task) => break task,
            Message::Cancel(cancel) => {
                let result = Some(Ending::Released(v1::TaskReleased::default()));
                second.say(work_request::Message::Outcome(v1::TaskOutcome { lease: cancel.lease, result, ..Default::default() })).await;
            }
            _ => {}
        }
    };
    let done = || Ending::Succeeded(v1::Payload { data: "1".into(), encoding: String::new() });
    assert!(task.run_id == "r4" && second.ends(&task, done()).await.accepted, "{task:?}");
    for (run_id, task) in tasks {
        assert!(first.ends(&task, done()).await.accepted, "{run_id}");
        assert_eq!(end(&client, run_id).await.steps[0].attempt, 1);
    }
}
