//! Tests of what `runs why` and `expect` learn from earlier runs. The statistics have unit tests of their own.

use std::{
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output, TaskContext, TaskError};
use serde_json::json;

use crate::harness::{runs::*, *};

const JOB: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: job}
spec:
  expect: {times_usual: 2}
  steps:
    - {id: prepare, set: 1}
    - {id: push, needs: [prepare], task: {type: work}}
";

const PARENT: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: parent}
spec: {steps: [{id: call, workflow: {name: job}}]}
";

/// Runs a command of `quorus`, and returns its output.
async fn command(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = quorus(cluster);
    command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_attempt_that_hangs_is_repeated_long_before_its_attempt_timeout() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, &JOB.replace("task: {type: work}", "task: {type: work}, attempt_timeout_times_usual: 1")).await;
    let limits = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let seen = limits.clone();
    let _worker = work(&cluster, "w", 8, &Record::default(), move |context: TaskContext| {
        let (attempt, limit) = (context.task().attempt, context.task().attempt_timeout_ms);
        seen.lock().push(limit);
        async move {
            if limit < 3_600_000 && attempt == 1 {
                std::future::pending::<()>().await;
            }
            Ok(Output::from(json!(1)))
        }
    });
    let number = AtomicUsize::new(0);
    let run_id = eventually("a run has a second attempt", || async {
        let run_id = start(&client, "job", &format!("r{}", number.fetch_add(1, Ordering::SeqCst)), revision).await.run_id;
        assert_eq!(end(&client, &run_id).await.status(), RunStatus::Succeeded);
        (step(&get(&client, &run_id).await, "push").attempt == 2).then_some(run_id)
    })
    .await;
    let limits = limits.lock().clone();
    let [unlearned @ .., first, second] = limits.as_slice() else { panic!("{limits:?}") };
    assert!(unlearned.len() >= 10 && *first >= 5_000 && *second == 2 * first, "{limits:?}");
    let history = command(&cluster, &["runs", "history", &run_id, "-o", "json"]).await;
    assert!(history.contains("`attempt_timeout_times_usual` allows"), "{history}");
}

async fn compared(client: &Client, run_id: &str) -> v1::ExplainRunResponse {
    client.explain_run(v1::ExplainRunRequest { run_id: run_id.into(), compare: true, ..Default::default() }).await.unwrap()
}

/// With four nodes, a node has no replica of some shards, and must ask others for their runs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn after_ten_good_runs_a_hanging_one_is_late_and_unusually_long() {
    let cluster = Cluster::start_with(4, &[("QUORUS_SHARDS", "4")]).await;
    let client = cluster.client();
    apply(&client, JOB).await;
    let revision = apply(&client, PARENT).await;
    let hangs = Arc::new(AtomicBool::new(false));
    let is_hanging = hangs.clone();
    let _worker = work(&cluster, "w", 8, &Record::default(), move |context: TaskContext| {
        let (hangs, fails) = (is_hanging.load(Ordering::SeqCst), context.task().run_id == "repaired" && context.task().attempt == 1);
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            if fails { Err(TaskError::failed("Down", "no route").non_retryable()) } else { Ok(Output::from(json!(1))) }
        }
    });

    start(&client, "job", "repaired", revision).await;
    assert_eq!(end(&client, "repaired").await.status(), RunStatus::Failed);
    command(&cluster, &["runs", "retry", "repaired"]).await;
    until_status(&client, "repaired", RunStatus::Succeeded).await;
    command(&cluster, &["start", "job", "--id", "dry", "--dry-run"]).await;
    assert_eq!(end(&client, &format!("{}dry", quorus_engine::DRY_RUN_PREFIX)).await.status(), RunStatus::Succeeded);
    for number in 0..10 {
        let run_id = format!("good-{number}");
        assert_eq!(start(&client, "job", &run_id, revision).await.expected_by, None, "{number} runs make no baseline");
        assert_eq!(end(&client, &run_id).await.status(), RunStatus::Succeeded);
    }

    // Each node must have the runs and the repair in a report, also those of the shards that it has no replica of.
    for endpoint in cluster.endpoints() {
        eventually(&format!("{endpoint} reports all runs but the dry one"), || async {
            let report = command(&cluster, &["report", "-o", "json", "--endpoints", &endpoint]).await;
            let report: serde_json::Value = serde_json::from_str(&report).unwrap();
            let figures = ["runs", "succeeded", "repairs"].map(|name| report["total"]["current"][name].as_u64());
            (figures == [11, 11, 1].map(Some)).then_some(())
        })
        .await;
    }

    // A node that has found too few runs waits a moment before it searches again.
    hangs.store(true, Ordering::SeqCst);
    let number = AtomicUsize::new(0);
    let next_id = || format!("hanging-{}", number.fetch_add(1, Ordering::SeqCst));
    let run_id = eventually("a run has an expected time", || async {
        let run = start(&client, "job", &next_id(), revision).await;
        run.expected_by.map(|_| run.run_id)
    })
    .await;
    eventually("a child run has an expected time", || async {
        let parent = start(&client, "parent", &next_id(), revision).await.run_id;
        let child = eventually("the child has started", || async {
            let run_id = step(&get(&client, &parent).await, "call").child.clone()?.run_id;
            client.get_run(v1::GetRunRequest { run_id, ..Default::default() }).await.ok()
        });
        child.await.expected_by
    })
    .await;

    let baseline = eventually("the run is late, and its step unusually long", || async {
        let answer = compared(&client, &run_id).await;
        let is_late = answer.run?.late_since.is_some();
        answer.baseline.filter(|baseline| is_late && baseline.steps.iter().any(|step| step.unusually_long))
    })
    .await;
    assert_eq!(baseline.usual.unwrap().runs, 10, "the repaired run and the dry run don't count");
    let steps: Vec<_> = baseline.steps.iter().map(|step| (step.step.as_str(), step.usual.unwrap().runs, step.unusually_long)).collect();
    assert_eq!(steps, [("prepare", 10, false), ("push", 10, true)]);
    let why = command(&cluster, &["runs", "why", &run_id]).await;
    assert!(why.contains("step push has taken ") && why.contains("(10 runs): unusually long"), "{why}");
    assert!(why.contains("\n  late since "), "{why}");
    assert_eq!(get(&client, &run_id).await.status(), RunStatus::Running, "what is learned only reports");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_tells_that_a_retry_helped_after_the_same_failure_and_not_after_another() {
    let cluster = Cluster::start_with(1, &[("QUORUS_SHARDS", "2")]).await;
    let client = cluster.client();
    apply(&client, &JOB.replace("{name: job}", "{name: job, namespace: shop}")).await;
    let revision = apply(&client, JOB).await;
    let _worker = work(&cluster, "w", 2, &Record::default(), |context: TaskContext| async move {
        let kind = if context.task().run_id == "other" { "Denied" } else { "RegistryDown" };
        if context.task().attempt == 1 { Err(TaskError::failed(kind, "no").non_retryable()) } else { Ok(Output::from(json!(1))) }
    });
    let fail = async |run_id: &str| {
        start(&client, "job", run_id, revision).await;
        assert_eq!(end(&client, run_id).await.status(), RunStatus::Failed);
        command(&cluster, &["runs", "why", run_id]).await
    };

    let first = fail("first").await;
    assert!(!first.contains("like this") && !first.contains("helped"), "{first}");
    command(&cluster, &["runs", "retry", "first", "--reason", "registry is back"]).await;
    until_status(&client, "first", RunStatus::Succeeded).await;
    let repaired = client.list_runs(v1::ListRunsRequest { filter: "repaired=true".into(), ..Default::default() }).await.unwrap().runs;
    let repairs: Vec<_> = repaired.iter().flat_map(|run| &run.repairs).map(|repair| (&*repair.repair, &*repair.failure_type)).collect();
    assert_eq!(repairs, [("retry", "RegistryDown")]);

    let second = fail("second").await;
    for told in ["1 other run failed like this", "retry helped 1 of 1 time", "\"registry is back\"", "\n  quorus runs retry second\n"] {
        assert!(second.contains(told), "{told}: {second}");
    }
    let other = fail("other").await;
    assert!(!other.contains("like this") && !other.contains("helped"), "{other}");

    // Who may read only another namespace must learn nothing about these runs.
    command(&cluster, &["start", "job", "--id", "foreign", "-n", "shop"]).await;
    client.wait_run("shop", "foreign").await.unwrap();
    let foreign = command(&cluster, &["runs", "why", "foreign", "-n", "shop"]).await;
    assert!(foreign.contains("RegistryDown") && !foreign.contains("like this") && !foreign.contains("helped"), "{foreign}");
}
