//! Tests of dry runs, as people start them.

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    http::{Method, Uri},
};
use parking_lot::Mutex;
use quorus_proto::v1::{self, ConflictPolicy, RunStatus};
use serde_json::{Value, json};

use super::verbs::{OK, shows, type_in};
use crate::harness::{runs::get, *};

/// The method and the path of each request.
type Requests = Arc<Mutex<Vec<String>>>;

/// Starts a server that gives the same answer to every request, and returns its address.
async fn stub(requests: &Requests) -> String {
    let answer = |State(requests): State<Requests>, method: Method, uri: Uri| async move {
        requests.lock().push(format!("{method} {}", uri.path()));
        ([("content-type", "application/json")], json!({"hosts": ["a", "b"], "errors": 0, "id": 7}).to_string())
    };
    let router = Router::new().fallback(answer).with_state(requests.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}")
}

const RUNBOOK: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: runbook}
spec:
  concurrency: {key: hosts}
  defaults: {allow_private: true}
  steps:
    - {id: list, read_only: true, http: {url: "BASE/hosts"}}
    - {id: calm, needs: [list], gate: {http: {url: "BASE/errors", value: response.body.errors}, condition: value < 1, hold_for: 1h}}
    - {id: ask, needs: [calm], approval: {approvers: [ops]}}
    - id: hosts
      needs: [ask]
      for_each:
        in: "${steps.list.output.body.hosts}"
        steps: [{id: host, workflow: {name: restart}, with: {host: "${item}"}}]
    - {id: ticket, needs: [hosts], http: {method: POST, url: "BASE/tickets", body: {title: restarted}}}
    - {id: close, needs: [ticket], http: {method: DELETE, url: "BASE/tickets/${steps.ticket.output.body.id}"}}
    - {id: verify, needs: [close], read_only: true, http: {url: "BASE/verify"}}
  finally:
    - {id: unlock, http: {url: "BASE/unlock"}}
"#;

const RESTART: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: restart}
spec:
  defaults: {allow_private: true}
  steps:
    - {id: look, read_only: true, http: {method: POST, url: "BASE/search/${input.host}/${run.depth}"}}
    - id: restart
      needs: [look]
      http: {method: PUT, url: "BASE/restart/${input.host}"}
      compensate: {http: {method: PUT, url: "BASE/undo"}}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_sends_a_stub_only_its_read_only_requests() {
    let requests = Requests::default();
    let base = stub(&requests).await;
    let cluster = Cluster::start_with(1, &[("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8")]).await;
    let client = cluster.client();
    apply(&client, &RESTART.replace("BASE", &base)).await;
    apply(&client, &RUNBOOK.replace("BASE", &base)).await;

    let said = type_in(&cluster, OK, &["start", "runbook", "--dry-run", "--id", "r"]);
    let mut sent = requests.lock().clone();
    sent.sort();
    assert_eq!(sent, ["GET /errors", "GET /hosts", "POST /search/a/1", "POST /search/b/1"], "{said}");
    for text in [
        "list: executed, succeeded\n".to_owned(),
        "ask: would wait for an approval\n".to_owned(),
        format!(".host (b)/restart: would send PUT {base}/restart/b\n"),
        format!("ticket: would send POST {base}/tickets\n    body: {{\"title\":\"restarted\"}}\n"),
        "close: the dry run stops here: http: `steps.ticket.output.body.id`: only a real run has this value\nverify: not reached\n"
            .to_owned(),
        format!("unlock: would send GET {base}/unlock\n"),
        "dry run: 4 executed, 5 not executed; it stopped at close\n".to_owned(),
    ] {
        assert!(said.contains(&text), "{text:?} is not in {said}");
    }

    let listed = |filter: &str| type_in(&cluster, OK, &["runs", "list", "--filter", filter]);
    assert_eq!(listed("dry_run=true").matches("succeeded, dry run").count(), 3);
    assert!(!listed("dry_run=false").contains("dry-run-"));
    shows(&cluster, &["runs", "describe", "dry-run-r"], &["Dry run", "would send POST"]);
    shows(&cluster, &["runs", "why", "dry-run-r"], &["this is a dry run", "it stopped at step close"]);
    let metrics = cluster.metrics(1).await;
    let results: Vec<_> = metrics.lines().filter(|line| line.starts_with("quorus_workflow_results_total{")).collect();
    assert!(!results.is_empty() && results.iter().all(|line| line.ends_with(" 0")), "it counts for no objective: {results:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_stays_one_on_every_node_and_leaves_real_runs_alone() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let waits = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: waits}\n\
                 spec: {concurrency: {key: one, on_conflict: reject}, steps: [{id: go, signal: {name: go}}]}\n";
    let min_revision = apply(&client, waits).await;
    start(&client, "waits", "dry-run-taken", min_revision).await;
    let request = |run_id: &str, policy: ConflictPolicy| v1::StartRunRequest {
        workflow: "waits".to_owned(),
        run_id: run_id.to_owned(),
        on_conflict: policy.into(),
        min_revision,
        ..Default::default()
    };
    // Two of the nodes forward the request.
    for node in 1..=3 {
        let run = cluster.client_of(node).start_dry_run(request("r", ConflictPolicy::Reject)).await.unwrap().run.unwrap();
        assert_eq!((run.run_id.as_str(), run.dry_run, run.status()), ("dry-run-r", true, RunStatus::Succeeded));
        let told: Value = serde_json::from_slice(&run.steps[0].output.as_ref().unwrap().data).unwrap();
        assert_eq!((run.steps[0].skip_cause.as_str(), told), ("dry_run", json!({"kind": "signal", "name": "go"})));
    }
    for policy in [ConflictPolicy::UseExisting, ConflictPolicy::TerminateExisting, ConflictPolicy::CancelExisting] {
        assert_eq!(client.start_dry_run(request("taken", policy)).await.unwrap_err().reason(), "RUN_EXISTS");
        assert_eq!(client.start_run(request("dry-run-r", policy)).await.unwrap_err().reason(), "RUN_EXISTS");
    }
    let real = get(&client, "dry-run-taken").await;
    assert!(!real.dry_run && matches!(real.status(), RunStatus::Running | RunStatus::Queued), "{real:?}");
    let retry = v1::RetryRunRequest { run_id: "dry-run-r".to_owned(), ..Default::default() };
    assert_eq!(client.retry_run(retry).await.unwrap_err().reason(), "DRY_RUN");
}
