//! Tests of notifiers. The receivers are stubs on this machine that respond as the documentation of PagerDuty and
//! Slack says.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use axum::{
    Router,
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::post,
};
use parking_lot::Mutex;
use quorus_proto::v1;
use quorus_sdk::Client;
use serde_json::{Value, json};

use crate::{automation::objectives::apply_slo, harness::*};

/// A message that a stub received.
#[derive(Clone, Debug)]
struct Got {
    receiver: String,
    authorization: String,
    body: Value,
}

/// Stubs for all kinds of receivers, at the paths `/pagerduty`, `/slack`, `/webhook` and `/events`.
#[derive(Clone, Default)]
struct Receivers {
    taken: Arc<Mutex<Vec<Got>>>,
    /// The messages that were answered with status 503.
    refused: Arc<Mutex<Vec<Got>>>,
    down: Arc<AtomicBool>,
}

impl Receivers {
    async fn start(&self) -> String {
        let take = |State(receivers): State<Self>, Path(receiver): Path<String>, headers: HeaderMap, body: Bytes| async move {
            let authorization = headers.get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
            let got = Got { authorization, body: serde_json::from_slice(&body).unwrap(), receiver: receiver.clone() };
            if receivers.down.load(Ordering::SeqCst) {
                receivers.refused.lock().push(got);
                return (StatusCode::SERVICE_UNAVAILABLE, String::new());
            }
            receivers.taken.lock().push(got);
            match receiver.as_str() {
                "pagerduty" => (StatusCode::ACCEPTED, json!({"status": "success", "message": "Event processed"}).to_string()),
                "slack" => (StatusCode::OK, json!({"ok": true, "ts": "1.1"}).to_string()),
                _ => (StatusCode::OK, "ok".to_owned()),
            }
        };
        let router = Router::new().route("/{receiver}", post(take)).with_state(self.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });
        format!("http://{address}")
    }

    /// Waits until a stub has accepted a message for which `fits` returns true.
    async fn took(&self, receiver: &str, what: &str, fits: impl Fn(&Value) -> bool) -> Got {
        eventually(&format!("{receiver} takes {what}"), || async {
            self.taken.lock().iter().find(|got| got.receiver == receiver && fits(&got.body)).cloned()
        })
        .await
    }
}

async fn apply_notifier(client: &Client, spec: &str) {
    let text = format!("api_version: quorus/v1\nkind: Notifier\nmetadata: {{name: team}}\nspec: {spec}\n");
    let notifier: v1::Notifier = quorus_language::read_resource(&text, "notifier.yaml", "Notifier").unwrap();
    client.apply_notifier(v1::ApplyNotifierRequest { notifier: Some(notifier), principal: None }).await.unwrap();
}

const HELD: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: held, labels: {team: payments}, owner: payments@example.org, runbook: 'https://wiki.example/held'}
spec:
  on_failure: hold
  steps: [{id: broken, fail: {type: Broken, message: it broke}}]
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_receiver_gets_its_message_although_the_leader_was_killed() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SECRET_PAGERDUTY", "R0UT1NG"), ("QUORUS_SECRET_SLACK", "xoxb-1")]).await;
    let client = cluster.client();
    let spec = format!(
        "{{on: [needs_attention], match: \"run.labels.team == 'payments'\", to: [\
         {{pagerduty: {{key: '${{secrets.pagerduty}}', url: '{base}/pagerduty'}}}}, \
         {{slack: {{channel: '#payments', token: '${{secrets.slack}}', url: '{base}/slack'}}}}, \
         {{slack: {{url: '{base}/webhook'}}}}, {{http: {{url: '{base}/events'}}}}]}}"
    );
    apply_notifier(&client, &spec).await;
    let tested = client.test_notifier(v1::TestNotifierRequest { name: "team".to_owned(), principal: None }).await.unwrap();
    assert!(tested.receivers.len() == 4 && tested.receivers.iter().all(|tested| tested.error.is_empty()), "{tested:?}");
    receivers.taken.lock().clear();

    receivers.down.store(true, Ordering::SeqCst);
    let revision = apply(&client, HELD).await;
    let run = start(&client, "held", "r", revision).await;
    let tried = eventually("the leader tries to tell PagerDuty", || async {
        receivers.refused.lock().iter().find(|got| got.receiver == "pagerduty").cloned()
    })
    .await;
    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    receivers.down.store(false, Ordering::SeqCst);

    let is_begin = |body: &Value| body["event_action"] == "trigger";
    let pagerduty = receivers.took("pagerduty", "what happened", is_begin).await.body;
    assert_eq!(pagerduty["dedup_key"], tried.body["dedup_key"], "the next leader uses the same key");
    assert_eq!(pagerduty["routing_key"], "R0UT1NG");
    assert_eq!(pagerduty["payload"]["summary"], "Run default/r needs attention: Broken: step broken failed: it broke");
    let details = &pagerduty["payload"]["custom_details"];
    assert_eq!((&details["step"], &details["command"]), (&json!("broken"), &json!("quorus runs why r -n default")));
    assert_eq!((&details["owner"], &details["runbook"]), (&json!("payments@example.org"), &json!("https://wiki.example/held")));
    let slack = receivers.took("slack", "what happened", |_| true).await;
    assert_eq!((slack.authorization.as_str(), &slack.body["channel"]), ("Bearer xoxb-1", &json!("#payments")));
    assert!(slack.body["text"].as_str().unwrap().starts_with("*Run default/r needs attention*"), "{slack:?}");
    receivers.took("webhook", "what happened", |body| body["text"] == slack.body["text"]).await;
    let event = receivers.took("events", "what happened", |_| true).await.body;
    assert_eq!((&event["type"], &event["data"]["key"]), (&json!("quorus.run.needs_attention"), &pagerduty["dedup_key"]));

    let terminate = v1::TerminateRunRequest { run_id: "r".to_owned(), reason: "test".to_owned(), ..Default::default() };
    client.terminate_run(terminate).await.unwrap();
    let over = receivers.took("pagerduty", "that it is over", |body| body["event_action"] == "resolve").await.body;
    assert_eq!(over["dedup_key"], pagerduty["dedup_key"]);
    receivers.took("events", "that it is over", |body| body["data"]["over"] == true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn late_and_missing_runs_are_reported() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply_notifier(&client, &format!("{{on: [late, missing], to: [{{http: {{url: '{base}/events'}}}}]}}")).await;
    let slow = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: slow}\nspec: {expect: {within: 100ms}, steps: [{id: go, signal: {name: go}}]}\n";
    let revision = apply(&client, slow).await;
    start(&client, "slow", "r", revision).await;
    receivers.took("events", "that the run is late", |event| event["type"] == "quorus.run.late").await;
    let request = v1::ListRunsRequest { filter: "late=true".to_owned(), ..Default::default() };
    let listed = client.list_runs(request).await.unwrap().runs;
    assert_eq!(listed.iter().map(|run| (run.run_id.as_str(), run.status())).collect::<Vec<_>>(), [("r", v1::RunStatus::Running)]);
    assert!(listed[0].late_since.is_some() && listed[0].expected_by.is_some());

    let maintenance =
        "api_version: quorus/v1\nkind: Maintenance\nmetadata: {name: patches}\nspec: {workflows: [later], cron: '* * * * *', lasts: 1h}\n";
    let maintenance = quorus_language::read_resource(maintenance, "maintenance.yaml", "Maintenance").unwrap();
    client.apply_maintenance(v1::ApplyMaintenanceRequest { maintenance: Some(maintenance), principal: None }).await.unwrap();
    let schedule =
        "api_version: quorus/v1\nkind: Schedule\nmetadata: {name: beat}\nspec: {every: 1s, overlap: allow, run: {workflow: later}}\n";
    let schedule = quorus_language::read_resource(schedule, "schedule.yaml", "Schedule").unwrap();
    client.apply_schedule(v1::ApplyScheduleRequest { schedule: Some(schedule), ..Default::default() }).await.unwrap();
    let is_missing = |over: bool| move |event: &Value| event["type"] == "quorus.schedule.missing" && event["data"]["over"] == over;
    eventually("a missing run is muted", || async {
        let schedule = client.get_schedule(v1::GetScheduleRequest { name: "beat".to_owned(), ..Default::default() }).await.ok()?;
        assert_eq!(schedule.missing, 0);
        schedule.recent.iter().any(|firing| firing.missing && firing.muted_by == "patches").then_some(())
    })
    .await;
    assert!(cluster.metrics(1).await.contains("quorus_notifications_muted_total{event=\"missing\"}"));
    assert!(!receivers.taken.lock().iter().any(|got| is_missing(false)(&got.body)));
    client.delete_maintenance(v1::DeleteMaintenanceRequest { name: "patches".to_owned(), ..Default::default() }).await.unwrap();
    let missing = receivers.took("events", "that runs are missing", is_missing(false)).await.body;
    assert_eq!(missing["data"]["title"], "Schedule default/beat did not start a run");
    apply(&client, &slow.replace("{name: slow}", "{name: later}")).await;
    let over = receivers.took("events", "that it is over", is_missing(true)).await.body;
    assert_eq!(over["data"]["key"], missing["data"]["key"]);
    let told = receivers.taken.lock().iter().filter(|got| is_missing(false)(&got.body)).count();
    assert_eq!(told, 1, "once, although each second has a missing run");
}

#[tokio::test(flavor = "multi_thread")]
async fn grouped_failures_share_one_alert_key_and_maintenance_and_dry_runs_send_none() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let cluster = Cluster::start_with(1, &[("QUORUS_SECRET_PAGERDUTY", "R0UT1NG")]).await;
    let client = cluster.client();
    let to = format!("{{pagerduty: {{key: '${{secrets.pagerduty}}', url: '{base}/pagerduty'}}}}");
    apply_notifier(&client, &format!("{{on: [failed], group_by: workflow, to: [{to}]}}")).await;
    let revision = apply(&client, &HELD.replace("  on_failure: hold\n", "")).await;

    let maintenance =
        "api_version: quorus/v1\nkind: Maintenance\nmetadata: {name: patches}\nspec: {workflows: [held], cron: '* * * * *', lasts: 1h}\n";
    let maintenance = quorus_language::read_resource(maintenance, "maintenance.yaml", "Maintenance").unwrap();
    client.apply_maintenance(v1::ApplyMaintenanceRequest { maintenance: Some(maintenance), principal: None }).await.unwrap();
    assert_eq!(start(&client, "held", "muted", revision).await.status(), v1::RunStatus::Failed);
    assert!(cluster.metrics(1).await.contains("quorus_notifications_muted_total{event=\"failed\"} 1"));
    client.delete_maintenance(v1::DeleteMaintenanceRequest { name: "patches".to_owned(), ..Default::default() }).await.unwrap();
    let tried = client.start_dry_run(v1::StartRunRequest { workflow: "held".to_owned(), ..Default::default() }).await.unwrap();
    assert_eq!(tried.run.unwrap().status(), v1::RunStatus::Failed);

    let runs: Vec<String> = (0..10).map(|number| format!("r{number}")).collect();
    for run in &runs {
        start(&client, "held", run, revision).await;
    }
    let run_of = |body: &Value| body["payload"]["custom_details"]["run"].as_str().unwrap().to_owned();
    for run in &runs {
        receivers.took("pagerduty", run, |body| run_of(body) == *run).await;
    }
    for got in receivers.taken.lock().iter() {
        assert!(runs.contains(&run_of(&got.body)), "{got:?}");
        assert_eq!(got.body["dedup_key"], "quorus/workflow/default/held/failed");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_spent_budget_is_reported_until_it_has_recovered() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let cluster = Cluster::start_with(1, &[("QUORUS_SECRET_PAGERDUTY", "R0UT1NG")]).await;
    let client = cluster.client();
    let to = format!("{{pagerduty: {{key: '${{secrets.pagerduty}}', url: '{base}/pagerduty'}}}}, {{http: {{url: '{base}/events'}}}}");
    apply_notifier(&client, &format!("{{on: [slo_burns], match: \"run.workflow == 'held'\", to: [{to}]}}")).await;
    let slo = "api_version: quorus/v1\nkind: Slo\nmetadata: {name: all-good}\nspec: {workflows: [held], objective: 90, min_bad: 1}\n";
    apply_slo(&client, slo).await;
    let revision = apply(&client, HELD).await;
    start(&client, "held", "r", revision).await;
    let is_burn = |over: bool| move |event: &Value| event["type"] == "quorus.slo.burns" && event["data"]["over"] == over;
    let burns = receivers.took("events", "that the budget is spent", is_burn(false)).await.body;
    assert_eq!(
        (&burns["data"]["title"], &burns["data"]["reason"]),
        (&json!("The error budget of objective default/all-good is spent"), &json!("1 of 1 runs were bad"))
    );
    eventually("the page is counted", || async {
        cluster.metrics(1).await.lines().any(|line| line == "quorus_pages_total{workflow=\"held\"} 1").then_some(())
    })
    .await;
    client.delete_slo(v1::DeleteSloRequest { name: "all-good".to_owned(), ..Default::default() }).await.unwrap();
    let over = receivers.took("events", "that it is over", is_burn(true)).await.body;
    assert_eq!(over["data"]["key"], burns["data"]["key"]);
    let told = receivers.taken.lock().iter().filter(|got| is_burn(false)(&got.body)).count();
    assert_eq!(told, 1, "once, although the budget stayed spent");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notice_names_the_step_that_failed_the_run_and_no_tolerated_item() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply_notifier(&client, &format!("{{on: [failed], to: [{{http: {{url: '{base}/events'}}}}]}}")).await;
    let workflow = "api_version: quorus/v1
kind: Workflow
metadata: {name: two}
spec:
  steps:
    - {id: each, for_each: {in: [1], max_failures: 1, steps: [{id: tolerated, fail: {}}]}}
    - {id: pause, needs: [each], wait: {for: 10ms}}
    - {id: last, needs: [pause], fail: {}}
";
    start(&client, "two", "r", apply(&client, workflow).await).await;
    let notice = receivers.took("events", "that the run has failed", |event| event["type"] == "quorus.run.failed").await;
    assert_eq!(notice.body["data"]["facts"]["step"], "last", "{}", notice.body);
}

/// A workflow whose second step has these fields. Its first step waits for a signal.
fn risky(name: &str, fields: &str) -> String {
    let steps = format!("[{{id: first, signal: {{name: go}}}}, {{id: later, needs: [first], {fields}}}]");
    format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: {steps}}}\n")
}

impl Receivers {
    /// Waits for the message that a run is at risk, or that this is over. Returns its data.
    async fn risk(&self, run_id: &str, over: bool) -> Value {
        let fits =
            |body: &Value| body["type"] == "quorus.run.at_risk" && body["data"]["facts"]["run"] == run_id && body["data"]["over"] == over;
        self.took("events", &format!("the risk of {run_id}, over: {over}"), fits).await.body["data"].take()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_run_is_at_risk_while_a_later_step_has_no_worker_or_an_open_breaker() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let mut cluster = Cluster::start_with(3, &[("QUORUS_LEASE", "3s")]).await;
    let client = cluster.client();
    apply_notifier(&client, &format!("{{on: [at_risk], link: 'https://c/{{run}}', to: [{{http: {{url: '{base}/events'}}}}]}}")).await;
    let limit =
        "api_version: quorus/v1\nkind: Limit\nmetadata: {name: api}\nspec: {host: 127.0.0.1, breaker: {failures: 1, open_for: 1h}}\n";
    let limit = quorus_language::read_resource(limit, "limit.yaml", "Limit").unwrap();
    client.apply_limit(v1::ApplyLimitRequest { limit: Some(limit), ..Default::default() }).await.unwrap();
    let call = format!("retry: {{max_attempts: 1}}, http: {{url: '{base}/no/such/path', allow_private: true}}");
    apply(&client, &risky("unserved", "task: {type: work}")).await;
    apply(&client, &risky("conditional", "if: 'true', task: {type: work}")).await;
    apply(&client, &risky("calls", &call)).await;
    let revision = apply(&client, &risky("opens", &call).replace("signal: {name: go}", "set: 1")).await;
    for name in ["conditional", "calls", "opens"] {
        start(&client, name, name, revision).await;
    }
    let run = start(&client, "unserved", "unserved", revision).await;

    let broken = receivers.risk("calls", false).await;
    assert_eq!(
        (&broken["reason"], &broken["link"]),
        (&json!("step later needs the limit api, whose breaker is open"), &json!("https://c/calls"))
    );
    let begin = receivers.risk("unserved", false).await;
    assert_eq!(begin["reason"], "step later has no worker for the type work on the queue default");
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "unserved".into(), ..Default::default() }).await.unwrap();
    assert!(why.run_reasons.iter().any(|reason| reason.starts_with("will probably fail: step later")), "{why:?}");
    client.reset_breaker(v1::ResetBreakerRequest { name: "api".into(), ..Default::default() }).await.unwrap();
    receivers.risk("calls", true).await;

    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    let _worker = work(&cluster, "w", 1, &Record::default(), |_| async { Ok(quorus_sdk::Output::from(json!(1))) });
    assert_eq!(receivers.risk("unserved", true).await["key"], begin["key"], "the next leader ends the alarm");
    assert!(receivers.taken.lock().iter().all(|got| got.body["data"]["facts"]["run"] != "conditional"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_run_is_at_risk_when_its_remaining_steps_usually_end_after_its_timeout() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let nightly = risky("nightly", "wait: {for: 12s}");
    let revision = apply(&client, &nightly.replace("signal: {name: go}", "set: 1")).await;
    let ids: Vec<_> = (0..10).map(|number| format!("good-{number}")).collect();
    futures::future::join_all(ids.iter().map(|run_id| start(&client, "nightly", run_id, revision))).await;
    futures::future::join_all(ids.iter().map(|run_id| end(&client, run_id))).await;
    let in_time = apply(&client, &nightly.replace("spec: {", "spec: {timeout: 1h, ")).await;
    start(&client, "nightly", "in-time", in_time).await;
    let too_late = apply(&client, &nightly.replace("spec: {", "spec: {timeout: 11s, ")).await;
    start(&client, "nightly", "too-late", too_late).await;
    apply_notifier(&client, &format!("{{on: [at_risk], to: [{{http: {{url: '{base}/events'}}}}]}}")).await;
    assert_eq!(receivers.risk("too-late", false).await["facts"]["cause"], "timeout");
    receivers.risk("too-late", true).await;
    assert!(receivers.taken.lock().iter().all(|got| got.body["data"]["facts"]["run"] == "too-late"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_runs_at_risk_of_one_team_do_not_hide_those_of_another() {
    let receivers = Receivers::default();
    let base = receivers.start().await;
    let cluster = Cluster::start_with(1, &[("QUORUS_LEASE", "3s")]).await;
    let client = cluster.client();
    let spec = |team, path| format!("{{on: [at_risk], match: \"run.id.startsWith('{team}')\", to: [{{http: {{url: '{base}/{path}'}}}}]}}");
    apply_notifier(&client, &spec("a", "other")).await;
    let text = format!("api_version: quorus/v1\nkind: Notifier\nmetadata: {{name: b}}\nspec: {}\n", spec("b", "events"));
    let notifier = quorus_language::read_resource(&text, "b.yaml", "Notifier").unwrap();
    client.apply_notifier(v1::ApplyNotifierRequest { notifier: Some(notifier), principal: None }).await.unwrap();
    let revision = apply(&client, &risky("shared", "task: {type: work, selectors: {gpu: large}}")).await;
    for number in 0..12 {
        start(&client, "shared", &format!("a{number}"), revision).await;
    }
    receivers.took("other", "the last message that fits", |body| body["data"]["facts"]["more"].is_string()).await;
    start(&client, "shared", "b", revision).await;
    assert!(receivers.risk("b", false).await["reason"].as_str().unwrap().ends_with("with the label gpu=large"));
    assert_eq!(receivers.taken.lock().iter().filter(|got| got.receiver == "other").count(), 10);
}
