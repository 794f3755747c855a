//! Tests `examples/observability` with a real Prometheus and a real Alertmanager: every query of every dashboard has
//! data once a cluster has executed a few runs, the alerts can be loaded, and people get one message about a workflow.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::{Router, body::Bytes, extract, routing::post};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorus_proto::v1;
use quorus_sdk::{Client, Output, TaskContext, TaskError};
use serde_json::{Value, json};

use crate::{
    automation::{objectives, schedules},
    examples::scenarios::{Running, examples, prometheus},
    harness::*,
};

/// A workflow whose task fails at the first attempt. The input decides whether the run succeeds.
const RELEASE: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: release, labels: {change: "yes"}}
spec:
  steps:
    - {id: build, task: {type: work}, retry: {initial_interval: 50ms}}
    - {id: check, needs: [build], labels: {sli: drift}, set: "${input.ok}"}
"#;

const ALERTS: &str = r#"api_version: quorus/v1
kind: Trigger
metadata: {name: alerts}
spec:
  format: alertmanager
  auth: {unsigned: true}
  start: {workflow: release, run_id: "${event.alert.fingerprint}", input: "${event.alert.labels}"}
"#;

/// Denies the starts of runs whose ids begin with `denied`.
const POLICY: &str = r#"api_version: quorus/v1
kind: Policy
metadata: {name: good-ids}
spec:
  at: start
  require: "!run.id.startsWith('denied') && !run.id.startsWith('by-hand')"
  mode: enforce
  except: [{when: "run.id.startsWith('by-hand')", until: 2999-01-01, reason: for the panel}]
"#;

/// The title and the query of each panel.
fn queries() -> Vec<(String, String)> {
    let mut queries = Vec::new();
    for file in fs::read_dir(examples().join("observability/grafana")).unwrap().map(|entry| entry.unwrap().path()) {
        let dashboard: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
        for panel in dashboard["panels"].as_array().unwrap() {
            for target in panel["targets"].as_array().into_iter().flatten() {
                let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m").replace("$__range", "1h");
                assert!(!query.contains('$'), "a variable that this test does not know: {query}");
                queries.push((format!("{}: {}", dashboard["title"], panel["title"]), query));
            }
        }
    }
    queries
}

/// Executes a run that succeeds and one that fails. Alerts start both. A client starts a third one, and a fourth is denied.
async fn play(cluster: &Cluster, client: &Client, round: usize) {
    for (name, labels) in [("good", json!({"ok": "yes"})), ("bad", json!({}))] {
        let run_id = format!("{name}-{round}");
        let alert = json!({"status": "firing", "labels": labels, "startsAt": "2026-01-01T00:00:00Z", "fingerprint": run_id});
        let body = json!({"alerts": [alert]}).to_string();
        let answer = schedules::post(&cluster.http_address(1), "/hooks/default/alerts", &[], &body).await;
        assert_eq!(answer.status, 202, "{}", answer.body);
        end(client, &run_id).await;
    }
    start(client, "release", &format!("by-hand-{round}"), 0).await;
    let denied = v1::StartRunRequest { workflow: "release".to_owned(), run_id: format!("denied-{round}"), ..Default::default() };
    assert_eq!(client.start_run(denied).await.unwrap_err().reason(), "POLICY_DENIED");
}

/// True if a query returns at least one number. An error in the query fails the test.
async fn has_data(port: u16, query: &str) -> bool {
    // NaN is not equal to itself, so the comparison removes it. The count keeps the response small.
    let query = format!("count(({query}) == ({query}))");
    let path = format!("/api/v1/query?query={}", utf8_percent_encode(&query, NON_ALPHANUMERIC));
    let Some(answer) = http_get(port, &path).await else { return false };
    let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!(answer["status"], "success", "{query}: {answer}");
    answer["data"]["result"].as_array().is_some_and(|result| !result.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs prometheus"]
async fn every_panel_has_data_after_a_few_runs() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let folder = examples().join("observability");
    apply(&client, RELEASE).await;
    objectives::apply_slo(&client, &objectives::SLO.replace("hold_changes", "alert")).await;
    let trigger = Some(quorus_language::read_resource(ALERTS, "alerts.yaml", "Trigger").unwrap());
    client.apply_trigger(v1::ApplyTriggerRequest { trigger, ..Default::default() }).await.unwrap();
    let policy = Some(quorus_language::read_resource(POLICY, "policy.yaml", "Policy").unwrap());
    client.apply_policy(v1::ApplyPolicyRequest { policy, principal: None }).await.unwrap();
    let _worker = work(&cluster, "w", 2, &Record::default(), |context: TaskContext| async move {
        if context.task().attempt == 1 { Err(TaskError::failed("Flaky", "try again")) } else { Ok(Output::from(json!(1))) }
    });

    let dir = tempfile::tempdir().unwrap();
    fs::copy(folder.join("quorus.rules"), dir.path().join("quorus.rules")).unwrap();
    let rules = quorus(&cluster).args(["slo", "rules"]).stdout(Stdio::piped()).output().unwrap();
    assert!(rules.status.success());
    fs::write(dir.path().join("slos.rules"), rules.stdout).unwrap();
    let config = fs::read_to_string(folder.join("prometheus.conf")).unwrap();
    // The test has no Alertmanager, so this part of the configuration is removed.
    let (global, rest) = config.split_once("alerting:").unwrap();
    let config = format!("{global}scrape_configs:{}", rest.split_once("scrape_configs:").unwrap().1);
    let config = config.replace("127.0.0.1:8401", &cluster.http_address(1)).replace("15s", "1s").replace("30s", "1s");
    let (_running, address) = prometheus(&config, dir.path()).await;
    let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();

    let queries = queries();
    assert!(queries.len() > 30, "{queries:?}");
    let round = AtomicUsize::new(0);
    for (panel, query) in &queries {
        eventually(&format!("{panel} has data for {query}"), || async {
            if has_data(port, query).await {
                return Some(());
            }
            // Counters have to rise between two scrapes, or else their rates are 0.
            play(&cluster, &client, round.fetch_add(1, Ordering::Relaxed)).await;
            None
        })
        .await;
    }
}

/// Starts a real Alertmanager in the folder `dir`, with the configuration of the example. All messages go to the address
/// `receiver`. Returns the process and its address.
async fn alertmanager(receiver: &str, dir: &Path) -> (Running, String) {
    let config = fs::read_to_string(examples().join("observability/alertmanager.conf")).unwrap();
    let config = config.replace("https://", &format!("{receiver}/")).replace("group_wait: 30s", "group_wait: 1s");
    fs::write(dir.join("alertmanager.conf"), config).unwrap();
    let port = reserved_port();
    let mut command = Command::new("prometheus-alertmanager");
    // Without `cluster.listen-address`, it would listen for others of its kind on all addresses of the machine.
    command.current_dir(dir).args(["--config.file=alertmanager.conf", "--storage.path=data", "--cluster.listen-address="]);
    command.arg(format!("--web.listen-address=127.0.0.1:{port}")).stdout(Stdio::null()).stderr(Stdio::null());
    let running = Running(command.spawn().expect("Alertmanager is installed"));
    eventually("Alertmanager is ready", || async { http_get(port, "/-/ready").await?.starts_with("HTTP/1.1 200").then_some(()) }).await;
    (running, format!("http://127.0.0.1:{port}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs alertmanager"]
async fn two_alerts_of_one_workflow_make_one_message_with_the_runbooks() {
    let messages = Arc::<Mutex<Vec<(String, Value)>>>::default();
    let received = messages.clone();
    let take = move |extract::Path(receiver): extract::Path<String>, body: Bytes| async move {
        received.lock().push((receiver, serde_json::from_slice(&body).unwrap()));
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let receiver = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, Router::new().route("/{*receiver}", post(take))).await });
    let dir = tempfile::tempdir().unwrap();
    let (_running, address) = alertmanager(&receiver, dir.path()).await;

    let alert = |name: &str, slo: &str, severity: &str| {
        let labels = json!({
            "alertname": name, "slo": slo, "severity": severity, "namespace": "default", "workflow": "release", "team": "payments",
        });
        json!({"labels": labels, "annotations": {"runbook_url": format!("https://runbooks.example.org/{slo}")}})
    };
    let alerts = json!([
        alert("QuorusSloBurnsFast", "release-success", "page"),
        alert("QuorusSloBurnsFast", "release-in-time", "page"),
        alert("QuorusSloBurnsSlowly", "release-success", "ticket"),
    ]);
    let http = quorus_node_base::net::http_client::builder().no_proxy().build().unwrap();
    let address = format!("{address}/api/v2/alerts");
    let answer = http.post(&address).header("content-type", "application/json").body(alerts.to_string()).send().await.unwrap();
    assert!(answer.status().is_success(), "{answer:?}");

    let page = eventually("the team is paged", || async {
        messages.lock().iter().find(|(receiver, _)| receiver == "pager.example.org/payments").map(|(_, message)| message.clone())
    })
    .await;
    let alerts = page["alerts"].as_array().unwrap().iter();
    let mut runbooks: Vec<_> = alerts.map(|alert| alert["annotations"]["runbook_url"].as_str().unwrap()).collect();
    runbooks.sort_unstable();
    assert_eq!(runbooks, ["https://runbooks.example.org/release-in-time", "https://runbooks.example.org/release-success"]);
    eventually("the page mutes the ticket", || async {
        let alerts = http.get(&address).send().await.ok()?.text().await.ok()?;
        let alerts: Vec<Value> = serde_json::from_str(&alerts).ok()?;
        alerts.iter().any(|alert| alert["labels"]["severity"] == "ticket" && alert["status"]["state"] == "suppressed").then_some(())
    })
    .await;
}

#[test]
fn prometheus_keeps_its_data_for_as_long_as_the_rules_look_back() {
    let read = |name: &str| fs::read_to_string(examples().join("observability").join(name)).unwrap();
    let numbers = |text: &str, before: &str, unit: char| -> Vec<u32> {
        text.split(before).skip(1).filter_map(|rest| rest.split(unit).next()?.parse().ok()).collect()
    };
    let weeks = numbers(&read("quorus.rules"), " offset ", 'w').into_iter().max().unwrap();
    for page in ["README.md", "prometheus.conf"] {
        let days = numbers(&read(page), "--storage.tsdb.retention.time=", 'd');
        assert!(matches!(days[..], [days] if days > 7 * weeks), "{page}: {days:?}");
    }
}
