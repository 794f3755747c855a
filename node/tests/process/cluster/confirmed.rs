//! Tests of commands that change nothing: a leader answers them from its state, so the answer is a
//! read. A leader that can't reach a quorum may have been deposed, and must not answer.

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use quorus_proto::v1;
use quorus_sdk::{Client, Error, Options};

use crate::harness::*;

/// A call that changes nothing, because there is nothing to do or because the leader refuses it.
struct Idle {
    name: &'static str,
    call: fn(Client) -> BoxFuture<'static, Result<(), Error>>,
}

/// The leader decides each of these calls from the state of a run: `going` runs, `paused` is
/// paused, `over` was terminated.
const IDLE: &[Idle] = &[
    Idle {
        name: "resume a run that is not paused",
        call: |client| {
            async move { client.resume_run(v1::ResumeRunRequest { run_id: "going".into(), ..Default::default() }).await.map(drop) }.boxed()
        },
    },
    Idle { name: "repeat a pause by its request id", call: |client| async move { client.pause_run(pause()).await.map(drop) }.boxed() },
    Idle { name: "repeat a signal by its id", call: |client| async move { client.signal_run(signal()).await.map(drop) }.boxed() },
    Idle {
        name: "repeat a start by its request id",
        call: |client| async move { client.start_run(start_of("going", "request-going")).await.map(drop) }.boxed(),
    },
    Idle {
        name: "use the run that is there",
        call: |client| {
            let request = v1::StartRunRequest { on_conflict: v1::ConflictPolicy::UseExisting.into(), ..start_of("going", "another") };
            async move { client.start_run(request).await.map(drop) }.boxed()
        },
    },
    Idle {
        name: "start where a run is",
        call: |client| async move { refused(client.start_run(start_of("going", "yet another")).await, "RUN_EXISTS") }.boxed(),
    },
    Idle {
        name: "cancel a run that has ended",
        call: |client| {
            let request = v1::CancelRunRequest { run_id: "over".into(), ..Default::default() };
            async move { refused(client.cancel_run(request).await, "RUN_ENDED") }.boxed()
        },
    },
    Idle {
        name: "retry a run that goes on",
        call: |client| {
            let request = v1::RetryRunRequest { run_id: "going".into(), ..Default::default() };
            async move { refused(client.retry_run(request).await, "RUN_ACTIVE") }.boxed()
        },
    },
    Idle {
        name: "annotate a run that is not there",
        call: |client| {
            let request = v1::AnnotateRunRequest { run_id: "nobody".into(), text: "text".into(), ..Default::default() };
            async move { refused(client.annotate_run(request).await, "RUN_NOT_FOUND") }.boxed()
        },
    },
];

fn pause() -> v1::PauseRunRequest {
    v1::PauseRunRequest { run_id: "paused".into(), request_id: "pause".into(), ..Default::default() }
}

fn signal() -> v1::SignalRunRequest {
    v1::SignalRunRequest { run_id: "going".into(), name: "go".into(), signal_id: "one".into(), ..Default::default() }
}

fn start_of(run_id: &str, request_id: &str) -> v1::StartRunRequest {
    v1::StartRunRequest { workflow: "chain".into(), run_id: run_id.into(), request_id: request_id.into(), ..Default::default() }
}

/// Treats a refusal with the expected reason as a successful answer.
fn refused<T: std::fmt::Debug>(result: Result<T, Error>, reason: &str) -> Result<(), Error> {
    match result {
        Err(error) if error.reason() == reason => Ok(()),
        Err(error) => Err(error),
        Ok(answer) => panic!("expected {reason}, not {answer:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_no_quorum_confirms_answers_nothing_from_its_state() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "1")]).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 1)).await;
    for run in ["going", "paused", "over"] {
        start(&client, "chain", run, revision).await;
    }
    client.pause_run(pause()).await.unwrap();
    client.signal_run(signal()).await.unwrap();
    client.terminate_run(v1::TerminateRunRequest { run_id: "over".into(), ..Default::default() }).await.unwrap();

    let leader = cluster.leader_of(1).await;
    let others = (1..=3).filter(|node| *node != leader);
    others.clone().for_each(|node| cluster.signal(node, Signal::Pause));
    let endpoints = vec![cluster.endpoint_of(leader)];
    let alone = Client::new(Options { endpoints, timeout: Duration::from_secs(2), ..Options::default() }).unwrap();
    let answers = futures::future::join_all(IDLE.iter().map(|idle| (idle.call)(alone.clone()))).await;
    for (idle, answer) in IDLE.iter().zip(answers) {
        let silent = matches!(answer, Err(Error::Unavailable { .. } | Error::TimedOut { .. }));
        assert!(silent, "{}: a leader without a quorum answered {answer:?}", idle.name);
    }

    others.for_each(|node| cluster.signal(node, Signal::Continue));
    for idle in IDLE {
        (idle.call)(client.clone()).await.unwrap_or_else(|error| panic!("{}: {error}", idle.name));
    }
}
