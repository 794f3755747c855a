//! Tests of requests to triggers as other programs send them: GitHub, senders of CloudEvents, and
//! Alertmanager.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use data_encoding::HEXLOWER;
use hmac::{KeyInit as _, Mac as _};
use quorus_proto::v1;
use quorus_sdk::Client;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{automation::schedules::post, harness::*};

const ECHO: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: echo}
spec: {steps: [{id: done, set: \"${input}\"}], output: \"${steps.done.output}\"}
";

async fn apply_trigger(client: &Client, name: &str, spec: &str) {
    let text = format!("api_version: quorus/v1\nkind: Trigger\nmetadata: {{name: {name}}}\nspec: {spec}\n");
    let trigger = quorus_language::read_resource(&text, "trigger.yaml", "Trigger").unwrap();
    client.apply_trigger(v1::ApplyTriggerRequest { trigger: Some(trigger), ..Default::default() }).await.unwrap();
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let mut mac = hmac::Hmac::<sha2::Sha256>::new_from_slice(key).unwrap();
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn signatures_of_github_and_of_secrets_without_a_prefix_are_taken() {
    let key = b"twenty-four bytes of key";
    let cluster = Cluster::start_with(1, &[("HOOK_SECRET", &BASE64.encode(key))]).await;
    let client = cluster.client();
    apply(&client, ECHO).await;
    apply_trigger(&client, "pushes", "{auth: {signature: [{env: HOOK_SECRET}]}, start: {workflow: echo}}").await;
    let address = cluster.http_address(1);
    let output = async |run_id: &serde_json::Value| end(&client, run_id.as_str().unwrap()).await.output.unwrap().data;

    let form = "payload=%7B%22ref%22%3A%22main%22%7D";
    let code = HEXLOWER.encode(&mac(BASE64.encode(key).as_bytes(), form));
    let headers =
        |code: &str| [("x-hub-signature-256", format!("sha256={code}")), ("content-type", "application/x-www-form-urlencoded".into())];
    let send = async |headers: &[(&str, String)], body: &str| {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        post(&address, "/hooks/default/pushes", &headers, body).await
    };
    let github = send(&headers(&code), form).await;
    assert_eq!(github.status, 202, "{}", github.body);
    assert_eq!(output(&github.body["run_id"]).await.as_ref(), br#"{"ref":"main"}"#);
    let changed = send(&headers(&code), "payload=%7B%22ref%22%3A%22else%22%7D").await;
    assert_eq!(changed.status, 401, "{}", changed.body);

    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs().to_string();
    let code = format!("v1,{}", BASE64.encode(mac(key, &format!("m1.{now}.{{}}"))));
    let standard = send(&[("webhook-id", "m1".into()), ("webhook-timestamp", now), ("webhook-signature", code)], "{}").await;
    assert_eq!(standard.status, 202, "{}", standard.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_of_cloud_events_may_ask_first() {
    let cluster = Cluster::start(1).await;
    apply_trigger(&cluster.client(), "events", "{format: cloud_events, auth: {unsigned: true}, start: {workflow: echo}}").await;
    let ask = async |name: &str| {
        let mut stream = TcpStream::connect(cluster.http_address(1)).await.unwrap();
        let request = format!(
            "OPTIONS /hooks/default/{name} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nWebHook-Request-Origin: sender.example.org\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let allowed = ask("events").await;
    assert!(allowed.starts_with("HTTP/1.1 200"), "{allowed}");
    assert!(allowed.contains("webhook-allowed-origin: sender.example.org\r\n"), "{allowed}");
    let unknown = ask("nothing").await;
    assert!(unknown.starts_with("HTTP/1.1 404") && !unknown.contains("webhook-allowed"), "{unknown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_that_is_posted_again_after_its_run_ended_starts_no_other_run() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let order = "api_version: quorus/v1
kind: Workflow
metadata: {name: order}
spec: {steps: [{id: paid, signal: {name: go}}, {id: sent, needs: [paid], signal: {name: go}}]}
";
    apply(&client, order).await;
    let spec = "{auth: {unsigned: true}, event_id: \"${event.body.id}\", signal: {run_id: order-7, name: go, start: {workflow: order}}}";
    apply_trigger(&client, "orders", spec).await;
    let send = async |body: &str| {
        let answer = post(&cluster.http_address(1), "/hooks/default/orders", &[], body).await;
        assert_eq!((answer.status, &answer.body["run_id"]), (202, &json!("order-7")), "{}", answer.body);
    };
    send(r#"{"id": "e1"}"#).await;
    send(r#"{"id": "e2"}"#).await;
    let ended = end(&client, "order-7").await;
    send(r#"{"id": "e2"}"#).await;
    let run = client.get_run(v1::GetRunRequest { run_id: "order-7".into(), ..Default::default() }).await.unwrap();
    assert_eq!(run.run_uid, ended.run_uid);
    send(r#"{"id": "e3"}"#).await;
    let run = client.get_run(v1::GetRunRequest { run_id: "order-7".into(), ..Default::default() }).await.unwrap();
    assert_ne!(run.run_uid, ended.run_uid, "a new event starts the next run");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_posted_again_starts_only_what_was_refused() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    // No worker executes `bye`, so a cancelled run stays open until it is terminated.
    let incident = "api_version: quorus/v1
kind: Workflow
metadata: {name: incident}
spec: {steps: [{id: wait, signal: {name: go}}], finally: [{id: bye, task: {type: bye}}]}
";
    let revision = apply(&client, incident).await;
    let before = start(&client, "incident", "b", revision).await;
    let start = "start: {workflow: incident, run_id: \"${event.alert.fingerprint}\", on_conflict: cancel_existing}";
    apply_trigger(&client, "incidents", &format!("{{format: alertmanager, auth: {{unsigned: true}}, {start}}}")).await;
    let alert = |name: &str| json!({"status": "firing", "labels": {}, "startsAt": "t", "fingerprint": name});
    let group = json!({"version": "4", "status": "firing", "alerts": [alert("a"), alert("b")]}).to_string();
    let send = async || post(&cluster.http_address(1), "/hooks/default/incidents", &[], &group).await;
    let uid = async |run: &str| client.get_run(v1::GetRunRequest { run_id: run.into(), ..Default::default() }).await.unwrap().run_uid;

    let refused = send().await;
    assert_eq!((refused.status, &refused.body["error"]["reason"]), (503, &json!("RUN_ENDING")), "{}", refused.body);
    let started = uid("a").await;
    client.terminate_run(v1::TerminateRunRequest { run_id: "b".into(), ..Default::default() }).await.unwrap();
    let taken = send().await;
    let duplicates: Vec<_> = taken.body["runs"].as_array().unwrap().iter().map(|run| (&run["run_id"], &run["duplicate"])).collect();
    assert_eq!((taken.status, duplicates), (202, vec![(&json!("a"), &json!(true)), (&json!("b"), &json!(false))]), "{}", taken.body);
    assert_eq!(uid("a").await, started);
    assert_ne!(uid("b").await, before.run_uid);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_can_not_be_mapped_does_not_stop_a_large_group() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, ECHO).await;
    let start =
        "start: {workflow: echo, run_id: \"${event.alert.labels.team}-${event.alert.fingerprint}\", input: \"${event.body.status}\"}";
    let spec = format!("{{format: alertmanager, auth: {{unsigned: true}}, filter: event.alert.status == 'firing', {start}}}");
    apply_trigger(&client, "alerts", &spec).await;
    let alert = |number: usize| {
        let status = if number < 3 { "firing" } else { "resolved" };
        let labels = if number == 1 { json!({}) } else { json!({"team": "web"}) };
        let summary = "x".repeat(1000);
        json!({"status": status, "labels": labels, "startsAt": "t", "fingerprint": number.to_string(), "annotations": {"summary": summary}})
    };
    let body = json!({"version": "4", "status": "firing", "alerts": (0..1500).map(alert).collect::<Vec<_>>()}).to_string();
    assert!(body.len() > 1024 * 1024);
    let answer = post(&cluster.http_address(1), "/hooks/default/alerts", &[], &body).await;
    assert_eq!((answer.status, &answer.body["ignored"], &answer.body["failed"]), (202, &json!(1497), &json!(1)), "{}", answer.body);
    let failure = &answer.body["failures"][0];
    assert_eq!((&failure["index"], &failure["event_id"]), (&json!(1), &json!("1 t firing")));
    assert!(failure["message"].as_str().unwrap().contains("event.alert.labels.team"), "{failure}");
    for run in ["web-0", "web-2"] {
        assert_eq!(end(&client, run).await.output.unwrap().data.as_ref(), b"\"firing\"");
    }
    let metrics = cluster.metrics(1).await;
    assert!(metrics.contains("quorus_trigger_failures_total{reason=\"INVALID_EVENT\"} 1"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_counts_although_its_sender_has_left() {
    let cluster = Cluster::start(1).await;
    apply(&cluster.client(), ECHO).await;
    apply_trigger(&cluster.client(), "events", "{auth: {unsigned: true}, start: {workflow: echo}}").await;
    let mut stream = TcpStream::connect(cluster.http_address(1)).await.unwrap();
    let head = "POST /hooks/default/events HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\nexpect: 100-continue\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    // The node says `100 Continue` once it handles the request.
    stream.read_exact(&mut [0; 25]).await.unwrap();
    stream.write_all(b"{}").await.unwrap();
    drop(stream);
    eventually("the event is counted", || async {
        let metrics = cluster.metrics(1).await;
        metrics.lines().any(|line| line.starts_with("quorus_trigger_events_total{") && line.ends_with(" 1")).then_some(())
    })
    .await;
}
