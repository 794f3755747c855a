//! Tests of a start with a run id that is taken, by an open run or by one that has ended.

use quorus_client::{Client, Error};
use quorus_proto::v1::{self, ConflictPolicy, ReusePolicy, RunStatus, StartRunResponse};

use crate::harness::*;

/// A workflow that waits for a signal, and then succeeds or fails as its input says.
const TOLD: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: told}
spec:
  steps:
    - {id: go, signal: {name: go}, timeout: 1h}
    - {id: bad, needs: [go], if: input.bad, fail: {type: Bad, message: as the input says}}
";

async fn started(client: &Client, bad: bool, on_conflict: ConflictPolicy, on_reuse: ReusePolicy) -> Result<StartRunResponse, Error> {
    let input = Some(v1::Payload { data: format!("{{\"bad\": {bad}}}").into(), encoding: String::new() });
    let request = v1::StartRunRequest {
        workflow: "told".into(),
        run_id: "r".into(),
        input,
        on_conflict: on_conflict.into(),
        on_reuse: on_reuse.into(),
        ..Default::default()
    };
    client.start_run(request).await
}

async fn go(client: &Client) -> RunStatus {
    client.signal_run(v1::SignalRunRequest { run_id: "r".into(), name: "go".into(), ..Default::default() }).await.unwrap();
    end(client, "r").await.status()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_run_id_is_refused_shared_or_used_again_as_the_start_says() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, TOLD).await;
    let start = |bad, on_conflict, on_reuse| started(&client, bad, on_conflict, on_reuse);
    let uid = |answer: Result<StartRunResponse, Error>| {
        let answer = answer.unwrap();
        (answer.run.unwrap().run_uid, answer.existing)
    };
    let is_taken = |answer: Result<StartRunResponse, Error>| assert_eq!(answer.unwrap_err().reason(), "RUN_EXISTS");

    // The run id belongs to an open run.
    let (first, _) = uid(start(false, ConflictPolicy::Unspecified, ReusePolicy::Unspecified).await);
    is_taken(start(true, ConflictPolicy::Unspecified, ReusePolicy::Allow).await);
    is_taken(start(true, ConflictPolicy::Reject, ReusePolicy::Allow).await);
    assert_eq!(uid(start(true, ConflictPolicy::UseExisting, ReusePolicy::Reject).await), (first.clone(), true));
    let (second, existing) = uid(start(true, ConflictPolicy::TerminateExisting, ReusePolicy::Reject).await);
    assert!(second != first && !existing);
    let old = client.get_run(v1::GetRunRequest { run_id: "r".into(), run_uid: first, ..Default::default() }).await.unwrap();
    assert_eq!(old.status(), RunStatus::Terminated);

    // The run id belongs to a run that failed.
    assert_eq!(go(&client).await, RunStatus::Failed);
    is_taken(start(false, ConflictPolicy::UseExisting, ReusePolicy::Reject).await);
    let (third, existing) = uid(start(false, ConflictPolicy::Reject, ReusePolicy::AllowIfFailed).await);
    assert!(third != second && !existing);

    // The run id belongs to a run that succeeded.
    assert_eq!(go(&client).await, RunStatus::Succeeded);
    is_taken(start(false, ConflictPolicy::UseExisting, ReusePolicy::AllowIfFailed).await);
    let (fourth, existing) = uid(start(false, ConflictPolicy::Reject, ReusePolicy::Allow).await);
    assert!(fourth != third && !existing);
}

/// The first run has to release its concurrency slot after the second one has taken over the run id.
#[tokio::test(flavor = "multi_thread")]
async fn a_run_whose_id_was_taken_over_is_removed_after_its_retention_time() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &TOLD.replace("spec:\n", "spec:\n  concurrency: {key: one}\n  retention: 1s\n")).await;
    let first = started(&client, false, ConflictPolicy::Reject, ReusePolicy::Reject).await.unwrap().run.unwrap();
    started(&client, false, ConflictPolicy::TerminateExisting, ReusePolicy::Reject).await.unwrap();
    assert_eq!(go(&client).await, RunStatus::Succeeded);
    eventually("the first run is removed", || async {
        let of_first = v1::GetRunRequest { run_id: "r".into(), run_uid: first.run_uid.clone(), ..Default::default() };
        client.get_run(of_first).await.err().filter(|error| error.reason() == "RUN_NOT_FOUND").map(drop)
    })
    .await;
}
