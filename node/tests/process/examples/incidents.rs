//! Tests the scenarios about incidents, with the alerts, decisions and signals that their READMEs describe.

use std::fs;

use quorus_proto::v1::{self, RunStatus, StepStatus};
use serde_json::json;

use crate::{
    automation::schedules::post,
    examples::scenarios::{Running, Scenario, examples, failure_of, node, output_of, rests, shorter, stdout, worker},
    harness::{eventually, quorus, runs::until_step},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn alerts_restart_a_service_twice_and_then_ask_for_a_rollback() {
    let cluster = node().await;
    let client = cluster.client();
    let incident = Scenario::apply(&cluster, "incident-remediation", Some("stub.yaml"));
    let alert = fs::read_to_string(examples().join("incident-remediation/alert.input.json")).unwrap();
    let send = async |status: &str, fingerprint: &str| {
        let (path, body) = (format!("/hooks/default/alert-{status}"), alert.replace("firing", status).replace("c0ffee", fingerprint));
        let answer = post(&cluster.http_address(1), &path, &[("authorization", "Bearer token-of-the-alerts")], &body).await;
        assert_eq!(answer.status, 202, "{}", answer.body);
    };
    let decide = async |verb: &str, id: &str| {
        until_step(&client, id, "allowed", StepStatus::Awaiting).await;
        stdout(quorus(&cluster).args(["runs", verb, id, "--as", "bob", "--role", "on_call", "--reason", "looked at it"]));
    };

    for fingerprint in ["1", "2"] {
        send("firing", fingerprint).await;
        send("resolved", fingerprint).await;
        let run = rests(&client, &format!("incident-{fingerprint}"), RunStatus::Succeeded).await;
        assert_eq!(output_of(&run), json!({"restarted": "succeeded", "rolled_back": "skipped"}));
        // A run releases its key just after its end. Until then, the next one would be rejected.
        let keys = async || client.list_concurrency(v1::ListConcurrencyRequest::default()).await.unwrap().keys;
        eventually("the key of the service is free", || async { keys().await.is_empty().then_some(()) }).await;
    }
    send("firing", "3").await;
    decide("approve", "incident-3").await;
    send("resolved", "3").await;
    let run = rests(&client, "incident-3", RunStatus::Succeeded).await;
    assert_eq!(output_of(&run), json!({"restarted": "failed", "rolled_back": "succeeded"}));
    incident
        .assert_changes(&["POST /services/checkout/restart", "POST /services/checkout/restart", "POST /services/checkout/rollback"])
        .await;

    // Another service has its own limit. Its restart fails, and the rollback is rejected.
    let bad = Scenario::apply(&cluster, "incident-remediation", Some("bad.stub.yaml"));
    bad.start(&cluster, "bad", &json!({"service": "billing"}));
    decide("reject", "bad").await;
    assert_eq!(failure_of(&rests(&client, "bad", RunStatus::Failed).await), "QuorusRejected");
    bad.assert_changes(&["POST /services/billing/restart", r#"POST /pages {"service":"billing","team":"platform"}"#]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_report_of_a_failed_run_is_posted_to_a_ticket_with_its_evidence() {
    let cluster = node().await;
    let client = cluster.client();
    let (dir, storage) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let _worker = Running(worker(&cluster, "default").arg("--files").arg(storage.path()).env("no_proxy", "*").spawn().unwrap());
    let etl = dir.path().join("etl.yaml");
    fs::write(&etl, shorter(&fs::read_to_string(examples().join("etl.yaml")).unwrap())).unwrap();
    let input = json!({"minimum": 100, "target": dir.path().join("missing/report.csv")}).to_string();
    stdout(quorus(&cluster).args(["start", "--id", "incident-17", "--input", &input, "-f"]).arg(&etl));
    rests(&client, "incident-17", RunStatus::Failed).await;

    let good = Scenario::apply(&cluster, "post-mortem", Some("stub.yaml"));
    good.start(&cluster, "good", &json!({}));
    stdout(quorus(&cluster).args(["runs", "signal", "good", "written", "--payload", r#"{"url": "https://docs.example.org/17"}"#]));
    let run = rests(&client, "good", RunStatus::Succeeded).await;
    assert_eq!(output_of(&run), json!({"ticket": "OPS-42", "post_mortem": "https://docs.example.org/17"}));
    let requests = good.requests().await;
    let [.., ticket, history, metrics] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(history["path"], "/tickets/OPS-42/attachments/history.jsonl");
    assert_eq!(metrics["path"], "/tickets/OPS-42/attachments/metrics.json");
    assert_eq!(metrics["body"], json!({"error_rate": [0.01, 0.4]}));
    stdout(quorus(&cluster).args(["runs", "files", "good", "--to"]).arg(dir.path()));
    let kept = fs::read_to_string(dir.path().join("history/history.jsonl")).unwrap();
    assert!(kept.contains("ExitCode") && history["body"] == kept, "{history}");
    assert_eq!(ticket["path"], "/tickets");
    assert_eq!(ticket["body"]["evidence"], json!({"logs": "failed", "metrics": "succeeded"}));
    let markdown = ticket["body"]["markdown"].as_str().unwrap();
    assert!(markdown.starts_with("# ") && ["incident-17", "load", "ExitCode"].iter().all(|fact| markdown.contains(fact)), "{markdown}");

    let bad = Scenario::apply(&cluster, "post-mortem", Some("bad.stub.yaml"));
    bad.start(&cluster, "bad", &json!({}));
    until_step(&client, "bad", "remind", StepStatus::Succeeded).await;
    rests(&client, "bad", RunStatus::NeedsAttention).await;
    let reminder = bad.requests().await.pop().unwrap();
    assert_eq!(reminder["path"], "/reminders");
    assert_eq!(reminder["body"], json!({"run": "incident-17", "problem": "QuorusHttpStatus"}));
}
