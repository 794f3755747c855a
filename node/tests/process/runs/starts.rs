//! Tests of starts: with a run id that is taken, and with a wait for the end of the run.

use std::{sync::Arc, time::Duration};

use quorus_proto::v1::{self, ConflictPolicy, ReusePolicy, RunStatus, StartRunResponse};
use quorus_sdk::{Client, Error, TaskContext, Worker};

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

/// The calls of a method of `RunService` that a node has answered.
async fn answered(cluster: &Cluster, id: u64, method: &str) -> u64 {
    let metrics = cluster.metrics(id).await;
    let lines = metrics.lines().filter(|line| line.starts_with("quorus_rpc_requests_total") && line.contains(&format!("{method}\"")));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_to_the_leader_starts_a_run_and_reports_its_end_even_if_the_leader_dies() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_GROUPS", "1")]).await;
    let leader = cluster.leader_of(1).await;
    let follower = leader % 3 + 1;
    let endpoints = [follower, follower % 3 + 1, leader].map(|id| cluster.endpoint_of(id));
    let client = Client::with_endpoints(endpoints.clone()).unwrap();
    let min_revision = apply(&client, &chain("chain", 10)).await;
    let request = || v1::StartRunRequest { workflow: "chain".into(), min_revision, ..Default::default() };

    let (record, gate) = (Record::default(), Arc::new(tokio::sync::RwLock::new(())));
    let has_connected = |id: u64, name: &str| cluster.log(id).lines().any(|line| line.contains("worker connected") && line.contains(name));
    // A worker begins with a random node. This test needs one that does not begin with the leader.
    let mut name = "worker".to_owned();
    let working = loop {
        name.push('x');
        let (record, gate) = (record.clone(), gate.clone());
        let worker = Worker::builder(endpoints.clone()).name(&name).concurrency(8).register("work", move |context: TaskContext| {
            record.begin(&context);
            let gate = gate.clone();
            async move {
                drop(gate.read().await);
                Ok(serde_json::json!(7))
            }
        });
        let working = tokio::spawn(worker.build().unwrap().run(std::future::pending()));
        if eventually("the worker is connected", || async { (1..=3).find(|id| has_connected(*id, &name)) }).await != leader {
            break working;
        }
        working.abort();
    };

    // A node that forwards the start reports the end, too.
    let waits_long = v1::StartRunRequest { wait: LONG.try_into().ok(), ..request() };
    let run = cluster.client_of(follower).start_run(waits_long).await.unwrap().run.unwrap();
    assert_eq!((run.status(), &run.steps[9].output.as_ref().unwrap().data[..]), (RunStatus::Succeeded, &b"7"[..]));

    eventually("the client and the worker use the leader", || async {
        let before = answered(&cluster, follower, "StartRun").await;
        let run = client.start_and_wait(v1::StartRunRequest { summary_only: true, ..request() }).await.unwrap();
        assert_eq!((run.status(), run.steps.len()), (RunStatus::Succeeded, 0));
        let has_worker = has_connected(cluster.leader_of(1).await, &name);
        (has_worker && answered(&cluster, follower, "StartRun").await == before).then_some(())
    })
    .await;

    // If the wait is over before the run, a watch does the rest.
    let closed = gate.write().await;
    let briefly = v1::StartRunRequest { wait: Duration::from_millis(10).try_into().ok(), ..request() };
    let started = client.start_to_wait(briefly).await.unwrap();
    assert_eq!(started.run.status(), RunStatus::Running);

    let kill = async {
        eventually("the run has begun", || async { record.attempts().into_iter().find(|attempt| attempt.run_id == "r") }).await;
        let leader = cluster.leader_of(1).await;
        cluster.kill(leader);
        drop(closed);
    };
    let (run, ()) = tokio::join!(client.start_and_wait(v1::StartRunRequest { run_id: "r".into(), ..request() }), kill);
    for run in [run.unwrap(), started.end().await.unwrap()] {
        assert_eq!((run.status(), run.steps.len()), (RunStatus::Succeeded, 10));
    }
    assert!(record.counts().values().all(|count| *count == 1), "{:?}", record.counts());
    working.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_waits_shows_and_records_what_a_watch_would() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let owner = cluster.secure_client();
    let steps = "  output: '${input.word}'\n  steps: [{id: nap, wait: {for: 20ms}}]\n";
    apply(&owner, &format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: nap}}\nspec:\n{steps}")).await;
    let starter = key(&owner, "00000000000000aa", |key| key.roles = vec!["starter".to_owned()]).await;
    let starter = cluster.secure_client_with(cluster.secure_endpoints(), Some(starter));
    for (client, run_id, shown) in [(&owner, "a", r#""hush""#), (&starter, "b", r#""[redacted]""#)] {
        let input = Some(v1::Payload { data: r#"{"word": "hush"}"#.into(), encoding: String::new() });
        let wait = LONG.try_into().ok();
        let request = v1::StartRunRequest { workflow: "nap".into(), run_id: run_id.into(), input, wait, ..Default::default() };
        assert_eq!(client.start_run(request).await.unwrap().run.unwrap().output.unwrap().data, shown);
    }
    let of_owner = v1::StartRunRequest { workflow: "nap".into(), run_id: "a".into(), ..Default::default() };
    let input = Some(v1::Payload { data: r#"{"word": "hush"}"#.into(), encoding: String::new() });
    let again = starter.start_run(v1::StartRunRequest { input, ..of_owner }).await.unwrap();
    assert_eq!(again.run.unwrap().input.unwrap().data, r#""[redacted]""#, "also in an answer that does not wait");
    let mut methods = eventually("the calls are in the audit log", || async {
        let entries = owner.list_audit_entries(v1::ListAuditEntriesRequest::default()).await.ok()?.entries;
        let of_run = entries.into_iter().filter(|entry| entry.object.get("run_id").is_some_and(|id| id == "b"));
        Some(of_run.map(|entry| format!("{} {}", entry.method, entry.verdict)).collect::<Vec<_>>()).filter(|methods| methods.len() > 1)
    })
    .await;
    methods.sort();
    assert_eq!(methods, ["RunService/StartRun ok", "RunService/WatchRun ok"]);
}
