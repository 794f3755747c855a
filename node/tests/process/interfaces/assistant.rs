//! Tests `quorus mcp` with the official client of the Model Context Protocol, on a cluster with access rules.

use std::{path::Path, process::Stdio};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Client;
use serde_json::{Value, json};

use crate::harness::*;

/// The input of the run. It becomes the name of an item, too.
const DATA: &str = "host-of-a-customer";

const DEPLOY: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: deploy, namespace: shop}
spec:
  steps:
    - id: hosts
      for_each:
        in: "${input.hosts}"
        steps: [{id: push, fail: {type: RegistryDown, message: no answer}}]
"#;

/// Lets the client start `quorus mcp` with a key, and make these calls.
async fn session(cluster: &Cluster, key: &str, mode: &str, options: &[&str], calls: Value) -> Value {
    let python = Path::new(&std::env::var_os("HOME").unwrap()).join(".cache/quorus/mcp/bin/python");
    let server = quorus(cluster);
    let mut client = tokio::process::Command::new(python);
    client.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/interfaces/assistant.py")).args([mode, &calls.to_string()]);
    client.arg(server.get_program()).args(["mcp", "--namespace", "shop"]).args(options);
    client.envs(server.get_envs().filter_map(|(name, value)| Some((name, value?)))).env("QUORUS_KEY", key);
    let output = client.stdin(Stdio::null()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The first text of an answer.
fn text(session: &Value, call: usize, failed: bool) -> &str {
    assert_eq!(session["answers"][call]["failed"], failed, "{:#}", session["answers"][call]);
    session["answers"][call]["texts"][0].as_str().unwrap()
}

fn result(session: &Value, call: usize) -> Value {
    serde_json::from_str(text(session, call, false)).unwrap()
}

async fn audit(admin: &Client, changes: bool) -> Vec<v1::AuditEntry> {
    admin.list_audit_entries(v1::ListAuditEntriesRequest { changes, page_size: 1_000, ..Default::default() }).await.unwrap().entries
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs mcp"]
async fn an_assistant_finds_the_failed_step_with_a_viewers_key_and_changes_nothing() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = cluster.secure_client();
    let key_of = async |id: &str, role: &str| {
        let describe = |key: &mut v1::AccessKey| {
            (key.owner, key.roles, key.namespaces) = ("assistant".to_owned(), vec![role.to_owned()], vec!["shop".to_owned()]);
        };
        key(&admin, id, describe).await
    };
    let (viewer, operator) = (key_of("0000000000000001", "viewer").await, key_of("0000000000000002", "operator").await);
    let min_revision = apply(&admin, DEPLOY).await;
    let input = Some(v1::Payload { data: json!({"hosts": [DATA]}).to_string().into(), encoding: String::new() });
    let (namespace, workflow, run_id) = ("shop".to_owned(), "deploy".to_owned(), "deploy-7".to_owned());
    admin.start_run(v1::StartRunRequest { namespace, workflow, run_id, input, min_revision, ..Default::default() }).await.unwrap();
    assert_eq!(admin.wait_run("shop", "deploy-7").await.unwrap().status(), RunStatus::Failed);
    let changes = audit(&admin, true).await;

    let run = json!({"run": "deploy-7"});
    let calls = json!([
        ["runs_list", {"filter": "status=failed"}],
        ["runs_why", run],
        ["runs_report", run],
        ["runs_list", {"namespace": "bank"}],
        ["runs_retry", run],
        ["validate", {"definitions": DEPLOY.replace("for_each", "for_eech")}],
    ]);
    let seen = session(&cluster, &viewer, "auto", &["--data"], calls).await;
    assert_eq!(seen["revision"], "2026-07-28");
    assert!(seen["read_only"].as_object().unwrap().values().all(|hint| hint == true), "{seen:#}");
    assert_eq!(result(&seen, 0)["runs"][0]["run_id"], "deploy-7");
    assert!(text(&seen, 1, false).contains("step hosts[0].push failed: RegistryDown"), "{seen:#}");
    let (_, missing) = text(&seen, 2, false).split_once("## Not in this report").unwrap();
    assert!(missing.contains("Changes of definitions and of the cluster") && missing.contains("cluster-admin"), "{missing}");
    assert!(text(&seen, 3, true).contains("bank"), "{seen:#}");
    assert!(text(&seen, 4, true).contains("no tool"), "{seen:#}");
    assert_eq!(result(&seen, 5)["valid"], false);
    assert!(!seen.to_string().contains(DATA), "--data gives no right that the key lacks: {seen:#}");

    // This key may see data. The assistant gets them only with the option.
    let items = json!({"run": "deploy-7", "step": "hosts"});
    let calls = json!([["runs_get", run], ["runs_why", run], ["runs_history", run], ["runs_report", run], ["runs_items", items]]);
    for options in [&[][..], &["--data"][..]] {
        let seen = session(&cluster, &operator, "legacy", options, calls.clone()).await;
        assert_eq!(seen["revision"], "2025-11-25");
        assert_eq!(seen["read_only"].get("runs_logs").is_some(), !options.is_empty());
        for call in 0..5 {
            assert_eq!(text(&seen, call, false).contains(DATA), !options.is_empty(), "{:#}", seen["answers"][call]);
        }
    }

    assert_eq!(audit(&admin, true).await, changes);
    let own = eventually("the refusal is in the audit log", || async {
        let own: Vec<_> = audit(&admin, false).await.into_iter().filter(|entry| entry.subject.contains("assistant")).collect();
        own.iter().any(|entry| entry.verdict == "denied" && entry.method.ends_with("/ListRuns")).then_some(own)
    })
    .await;
    assert!(own.iter().all(|entry| entry.method.contains("/Get") || entry.method.contains("/List")), "{own:#?}");
}
