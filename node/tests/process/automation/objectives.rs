//! Tests of objectives and indicators on real nodes: the cluster counts runs by their first end, holds changes
//! back when a budget is spent, and needs no other program for it.

use std::sync::atomic::{AtomicBool, Ordering};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output, TaskError};
use serde_json::json;

use crate::harness::{runs::until_status, *};

/// A workflow without tasks for workers. The input decides whether a run succeeds. Each run has two child runs.
const RELEASE: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: notify, workflow: {name: notice}}
    - {id: log, workflow: {name: notice}}
    - {id: check, needs: [notify, log], set: "${input.ok}"}
"#;

const NOTICE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: notice}
spec: {steps: [{id: tell, set: told}]}
";

const DEPLOY: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: deploy, labels: {change: database}}
spec: {steps: [{id: go, set: done}]}
";

pub const SLO: &str = "api_version: quorus/v1
kind: Slo
metadata: {name: release-success}
spec: {workflows: [release], objective: 95, window: 7d, min_bad: 3, when_spent: hold_changes}
";

pub async fn apply_slo(client: &Client, text: &str) -> u64 {
    let slo = quorus_language::read_resource(text, "slo.yaml", "Slo").unwrap();
    client.apply_slo(v1::ApplySloRequest { slo: Some(slo), principal: None }).await.unwrap().revision
}

/// Starts a run of `release`, and waits for its end.
async fn release(client: &Client, run_id: &str, good: bool, revision: u64) {
    let input = if good { json!({"ok": true}) } else { json!({}) };
    let request = v1::StartRunRequest {
        workflow: "release".into(),
        run_id: run_id.into(),
        input: Some(v1::Payload { data: input.to_string().into(), encoding: String::new() }),
        min_revision: revision,
        ..Default::default()
    };
    client.start_run(request).await.unwrap();
    let status = if good { RunStatus::Succeeded } else { RunStatus::Failed };
    assert_eq!(end(client, run_id).await.status(), status, "{run_id}");
}

/// The sum of a metric's values with these labels, over all nodes.
async fn metric(cluster: &Cluster, nodes: u64, name: &str, labels: &[&str]) -> f64 {
    let mut sum = 0.0;
    for node in 1..=nodes {
        let text = cluster.metrics(node).await;
        let lines = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        let fitting = lines.filter(|line| labels.iter().all(|label| line.contains(label)));
        sum += fitting.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>();
    }
    sum
}

async fn status(client: &Client) -> Option<v1::SloStatus> {
    client.list_slos(v1::ListSlosRequest { name: "release-success".into(), ..Default::default() }).await.ok()?.slos.pop()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spent_budget_holds_changes_back_until_an_override() {
    let mut cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    for workflow in [NOTICE, RELEASE, DEPLOY] {
        apply(&client, workflow).await;
    }
    let revision = apply_slo(&client, SLO).await;
    for run in 0..5 {
        release(&client, &format!("good-{run}"), true, revision).await;
    }
    for run in 0..2 {
        release(&client, &format!("bad-{run}"), false, revision).await;
    }
    eventually("the runs are counted", || async { status(&client).await.filter(|slo| (slo.good, slo.bad) == (5, 2)) }).await;
    start(&client, "deploy", "early", revision).await;
    assert_eq!(end(&client, "early").await.status(), RunStatus::Succeeded, "two bad runs don't spend the budget");

    release(&client, "bad-2", false, revision).await;
    let spent = eventually("the budget is spent", || async { status(&client).await.filter(|slo| slo.spent) }).await;
    assert_eq!((spent.good, spent.bad, spent.budget, spent.holds_changes), (5, 3, 3, true), "child runs don't count");
    let good = ["workflow=\"release\"", "result=\"good\""];
    assert_eq!(metric(&cluster, 3, "quorus_workflow_results_total", &good).await, 5.0);
    assert_eq!(metric(&cluster, 3, "quorus_slo_runs_total", &["slo=\"release-success\"", "result=\"bad\""]).await, 3.0);
    let others = metric(&cluster, 3, "quorus_workflow_results_total", &["workflow=\"other\""]).await;
    assert_eq!(others, 1.0, "a workflow without an objective has no series of its own");

    // Every node knows that the budget is spent, also after the death of the leader of group 0.
    let keeper = cluster.leader_of(0).await;
    cluster.kill(keeper);
    for number in 0..6 {
        assert_eq!(start(&client, "deploy", &format!("change-{number}"), revision).await.status(), RunStatus::Queued);
    }
    cluster.restart(keeper);
    cluster.ready().await;
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "change-0".into(), ..Default::default() }).await.unwrap();
    assert!(why.run_reasons[0].contains("the budget of the objective \"release-success\" is spent: 3 of 8 runs were bad"), "{why:?}");
    release(&client, "no-change", true, revision).await;

    let request = v1::OverrideSloRequest {
        name: "release-success".into(),
        lasts: Some(prost_types::Duration { seconds: 3600, nanos: 0 }),
        reason: "the fix".into(),
        principal: Some(v1::Principal { subject: "ada".into(), ..Default::default() }),
        ..Default::default()
    };
    let refused = client.override_slo(v1::OverrideSloRequest { reason: String::new(), ..request.clone() }).await.unwrap_err();
    assert_eq!(refused.api().map(|error| error.reason.as_str()), Some("INVALID_ARGUMENT"), "{refused:?}");
    client.override_slo(request).await.unwrap();
    for number in 0..6 {
        assert_eq!(end(&client, &format!("change-{number}")).await.status(), RunStatus::Succeeded);
    }
    let overridden = status(&client).await.unwrap();
    assert!(overridden.spent && !overridden.holds_changes, "{overridden:?}");
    let made = overridden.overridden.unwrap();
    assert_eq!((made.by.unwrap().subject.as_str(), made.reason.as_str()), ("ada", "the fix"));

    // After the end of the override, new changes wait again. They begin when the objective is deleted.
    let end_override = v1::OverrideSloRequest { name: "release-success".into(), ..Default::default() };
    assert!(client.override_slo(end_override).await.unwrap().changed);
    start(&client, "deploy", "late", revision).await;
    until_status(&client, "late", RunStatus::Queued).await;
    client.delete_slo(v1::DeleteSloRequest { name: "release-success".into(), ..Default::default() }).await.unwrap();
    assert_eq!(end(&client, "late").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_is_repaired_stays_bad() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &chain("release", 1)).await;
    let revision = apply_slo(&client, SLO).await;
    let is_fixed = std::sync::Arc::new(AtomicBool::new(false));
    let fixed = is_fixed.clone();
    let _worker = work(&cluster, "w", 1, &Record::default(), move |_| {
        let fixed = fixed.load(Ordering::SeqCst);
        async move { if fixed { Ok(Output::from(json!(1))) } else { Err(TaskError::failed("Broken", "it broke").non_retryable()) } }
    });
    start(&client, "release", "r", revision).await;
    assert_eq!(end(&client, "r").await.status(), RunStatus::Failed);
    is_fixed.store(true, Ordering::SeqCst);
    client.retry_run(v1::RetryRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    until_status(&client, "r", RunStatus::Succeeded).await;
    start(&client, "release", "s", revision).await;
    assert_eq!(end(&client, "s").await.status(), RunStatus::Succeeded);
    eventually("both are counted", || async { status(&client).await.filter(|slo| (slo.good, slo.bad) == (1, 1)) }).await;
    let results = |result| metric(&cluster, 1, "quorus_workflow_results_total", result);
    assert_eq!((results(&["result=\"good\""]).await, results(&["result=\"bad\""]).await), (1.0, 1.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_caused_an_incident_counts_once_as_failed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, DEPLOY).await;
    for run_id in ["deploy-1", "deploy-2"] {
        start(&client, "deploy", run_id, revision).await;
        assert_eq!(end(&client, run_id).await.status(), RunStatus::Succeeded);
    }
    // Two people report the same incident.
    for text in ["checkout is down", "INC-12"] {
        let report = v1::AnnotateRunRequest { run_id: "deploy-2".into(), text: text.into(), incident: true, ..Default::default() };
        client.annotate_run(report).await.unwrap();
    }
    assert_eq!(metric(&cluster, 1, "quorus_change_incidents_total", &[]).await, 1.0);
    assert_eq!(metric(&cluster, 1, "quorus_changes_total", &["result=\"good\""]).await, 2.0);
}
