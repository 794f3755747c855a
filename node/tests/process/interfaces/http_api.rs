//! Tests of the HTTP API, with `curl` as the only client.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Command, Stdio},
};

use quorus_proto::v1;
use serde_json::{Value, json};

use crate::harness::*;

const WAITS: &str = "{api_version: quorus/v1, kind: Workflow, metadata: {name: waits}, \
                     spec: {steps: [{id: paid, signal: {name: paid}}], output: '${input}'}}";

fn curl() -> Command {
    let mut command = Command::new("curl");
    command.args(["--disable", "--silent", "--show-error", "--no-buffer", "--noproxy", "*", "--max-time", "60"]).stdout(Stdio::piped());
    command
}

/// Returns the status and the body of the answer.
fn send(url: &str, options: &[&str], body: &[u8]) -> (u16, String) {
    let mut child = curl().args([url, "--json", "@-", "--write-out", "%{http_code}"]).args(options).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(body).unwrap();
    let text = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
    let (body, status) = text.split_at(text.len() - 3);
    (status.parse().unwrap(), body.to_owned())
}

fn post(url: &str, options: &[&str], body: &Value) -> (u16, Value) {
    let (status, text) = send(url, options, body.to_string().as_bytes());
    (status, text.parse().unwrap_or_else(|_| panic!("{url}: {status} {text}")))
}

fn url(cluster: &Cluster, node: u64, method: &str) -> String {
    format!("http://{}/v1/{method}", cluster.http_address(node))
}

/// Executes commands of the manual, and returns the lines of JSON that they print.
fn execute(cluster: &Cluster, commands: &str) -> Vec<Value> {
    let script = commands.replace("127.0.0.1:8401", &cluster.http_address(1));
    let done = Command::new("sh").args(["-ec", &script]).env("no_proxy", "*").output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let lines: Vec<Value> = String::from_utf8(done.stdout).unwrap().lines().map(|line| line.parse().unwrap()).collect();
    assert!(lines.iter().all(|line| line.get("code").is_none() && line.get("error").is_none()), "{lines:#?}");
    lines
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn the_curl_calls_of_the_manual_and_the_readme_work() {
    let cluster = Cluster::start(1).await;
    let blocks = include_str!("../../../../docs/http.md").split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let lines = execute(&cluster, &blocks.collect::<String>());
    assert_eq!(lines[0]["changed"], true);
    assert_eq!((&lines[2]["run"]["status"], &lines[2]["run"]["input"]), (&json!("running"), &json!({"cents": 990})));
    let last = lines.last().unwrap();
    assert_eq!((&last["run"]["status"], &last["whole_run"]), (&json!("cancelled"), &json!(true)));
    let printed = quorus(&cluster).args(["runs", "get", "o-17", "-o", "json"]).stdout(Stdio::piped()).output().unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&printed.stdout).unwrap(), last["run"]);

    apply(&cluster.client(), &chain("hello", 1)).await;
    let call = include_str!("../../../../README.md").lines().find(|line| line.starts_with("curl ")).unwrap();
    assert_eq!(execute(&cluster, call)[0]["run"]["status"], "running");
    let (_, started) = post(&url(&cluster, 1, "RunService/StartRun"), &[], &json!({"workflow": "hello"}));
    assert!(started["run"].is_object() && !started.to_string().contains("input"), "{started}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn curl_follows_a_run_at_any_node_and_learns_that_its_node_stops() {
    let mut cluster = Cluster::start(3).await;
    let (_, applied) = post(&url(&cluster, 1, "WorkflowService/ApplyWorkflow"), &[], &json!({"source": {"text": WAITS}}));
    let input = json!({"id": 9_007_199_254_740_993_u64, "data": "Grüße 🙂"});
    let start = json!({"workflow": "waits", "run_id": "r", "request_id": "q", "input": input, "min_revision": applied["revision"]});
    let uids = [1, 2, 3].map(|node| post(&url(&cluster, node, "RunService/StartRun"), &[], &start).1["run"]["run_uid"].clone());
    assert!(uids[0].is_string() && uids.iter().all(|uid| *uid == uids[0]), "{uids:?}");

    let [stopped, staying] = [1, 2].map(|node| {
        let mut child = curl().args([&url(&cluster, node, "RunService/WatchRun"), "--json", r#"{"run_id": "r"}"#]).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(|line| line.unwrap().parse::<Value>().unwrap());
        assert_eq!(lines.next().unwrap()["run"]["status"], "running", "a line arrives while the run waits");
        move || {
            let last = lines.last().unwrap();
            assert!(child.wait().unwrap().success());
            last
        }
    });
    assert!(cluster.stop(1));
    assert_eq!(stopped()["error"]["reason"], "DRAINING");
    let signal = json!({"run_id": "r", "name": "paid", "signal_id": "s"});
    eventually("the signal is taken", || async {
        (post(&url(&cluster, 3, "LifecycleService/SignalRun"), &[], &signal).0 == 200).then_some(())
    })
    .await;
    assert_eq!(staying()["run"]["status"], "succeeded");
    assert_eq!(post(&url(&cluster, 3, "RunService/GetRun"), &[], &json!({"run_id": "r"})).1["run"]["output"], input);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn curl_gets_the_cause_of_each_refusal() {
    let cluster = Cluster::start(1).await;
    apply(&cluster.client(), WAITS).await;
    let refusal = |method: &str, options: &[&str], body: &[u8]| {
        let (status, text) = send(&url(&cluster, 1, method), options, body);
        let error: Value = text.parse().unwrap_or_else(|_| panic!("{method}: {status} {text}"));
        let field = error["violations"][0]["field"].as_str().unwrap_or_default();
        format!("{status} {} {field}", error["reason"].as_str().unwrap_or_default()).trim().to_owned()
    };
    let start = |options: &[&str]| refusal("RunService/StartRun", options, br#"{"workflow": "waits"}"#);
    assert_eq!(start(&["-H", "Origin: http://site.example"]), "403 PERMISSION_DENIED");
    assert_eq!(start(&["-H", "Host: site.example", "-H", "Origin: http://site.example"]), "403 PERMISSION_DENIED");
    assert_eq!(start(&["-H", "Content-Type: text/plain"]), "415 INVALID_ARGUMENT Content-Type");
    assert_eq!(start(&["-H", "Quorus-Timeout: soon"]), "400 INVALID_ARGUMENT Quorus-Timeout");
    assert_eq!(start(&["-X", "GET"]), "405 INVALID_ARGUMENT request");
    assert_eq!(refusal("RunService/StartRun?namespace=a", &[], br#"{"workflow": "waits"}"#), "400 INVALID_ARGUMENT request");
    assert_eq!(refusal("RunService/StartRun", &[], br#"{"workflow": "waits", "inptu": 1}"#), "400 INVALID_ARGUMENT inptu");
    assert_eq!(
        refusal("RunService/StartRun", &[], br#"{"workflow": "waits", "input": 18446744073709551616}"#),
        "400 INVALID_ARGUMENT input"
    );
    assert_eq!(refusal("RunService/StartRun", &[], &vec![b' '; 8 * 1024 * 1024 + 1]), "413 PAYLOAD_TOO_LARGE");
    assert_eq!(refusal("RunService/WatchRun", &[], br#"{"run_id": "none"}"#), "404 RUN_NOT_FOUND");
    assert!(post(&url(&cluster, 1, "RunService/ListRuns"), &[], &json!({})).1.get("runs").is_none(), "a refused call has started a run");

    let utf_16: Vec<u8> = "\u{feff}{\"workflow\": \"waits\",\r\n\"input\": \"ä\"}".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(refusal("RunService/StartRun", &[], &utf_16), "200");

    let internal = quorus_language::render::POOL.services().filter(|service| service.package_name() != "quorus.v1");
    for service in internal {
        let method = service.methods().next().unwrap();
        for name in [service.name(), service.full_name()] {
            assert_eq!(refusal(&format!("{name}/{}", method.name()), &[], b"{}"), "404 UNKNOWN_METHOD");
        }
    }
    assert_eq!(refusal("WorkerService/Work", &[], b"{}"), "404 UNKNOWN_METHOD");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn curl_has_the_permissions_and_the_audit_entries_of_grpc() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = cluster.secure_client();
    apply(&admin, WAITS).await;
    let viewer = key(&cluster.local_admin(), "00000000000000f1", |key| key.roles = vec!["viewer".into()]).await;
    let owner = key(&cluster.local_admin(), "00000000000000f2", |key| key.roles = vec!["owner".into()]).await;
    let ca_file = cluster.tls().ca_file.unwrap().display().to_string();
    let call = |path: &str, header: &str, body: &Value| {
        post(&format!("https://{}{path}", cluster.http_address(1)), &["--cacert", &ca_file, "-H", header], body)
    };
    let bearer = |key: &str| format!("Authorization: Bearer {key}");

    let pause = json!({"name": "waits", "reason": "the same call"});
    for (key, status, is_allowed) in [(&viewer, 403, false), (&owner, 200, true)] {
        assert_eq!(call("/v1/WorkflowService/PauseWorkflow", &bearer(key), &pause).0, status);
        let mut grpc = quorus(&cluster);
        grpc.args(["api", "call", "PauseWorkflow", "--data", &pause.to_string()]).env("QUORUS_KEY", key);
        assert_eq!(grpc.status().unwrap().success(), is_allowed);
    }
    let entries = eventually("the four calls are in the audit log", || async {
        let entries = admin.list_audit_entries(v1::ListAuditEntriesRequest::default()).await.ok()?.entries;
        let pauses = entries.into_iter().filter(|entry| entry.method == "WorkflowService/PauseWorkflow");
        let without_port = |address: &str| address.split(':').next().unwrap().to_owned();
        let pauses: Vec<_> =
            pauses.map(|entry| v1::AuditEntry { time: None, number: 0, address: without_port(&entry.address), ..entry }).collect();
        (pauses.len() == 4).then_some(pauses)
    })
    .await;
    assert_eq!((&entries[0], &entries[2]), (&entries[1], &entries[3]));
    assert_eq!([&entries[0].verdict, &entries[2].verdict, &entries[2].address], ["denied", "ok", "127.0.0.1"]);

    let (status, error) = call("/v1/RunService/ListRuns", &format!("Cookie: quorus-1={owner}"), &json!({}));
    assert_eq!((status, &error["reason"]), (401, &json!("NOT_LOGGED_IN")));
    let (status, text) = send(&url(&cluster, 1, "RunService/ListRuns"), &["-H", &bearer(&owner)], b"{}");
    assert!(status == 403 && text.contains("TLS_REQUIRED"), "{status} {text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn curl_reaches_every_method_that_takes_no_stream() {
    let cluster = Cluster::start(1).await;
    let file = quorus_language::json::openapi();
    let paths: Vec<_> = file["paths"].as_object().unwrap().keys().collect();
    assert_eq!(paths.len() + 1, quorus_language::json::methods().count(), "only the stream of workers is missing");
    let urls = paths.iter().map(|path| format!("http://{}{path}", cluster.http_address(1)));
    let done = curl().args(["--json", "{}", "--write-out", "=%{http_code} %{url}\n"]).args(urls).output().unwrap();
    let text = String::from_utf8(done.stdout).unwrap();
    let statuses: Vec<_> = text.lines().filter_map(|line| line.strip_prefix('=')).collect();
    assert_eq!(statuses.len(), paths.len());
    let failed: Vec<_> = statuses.into_iter().filter(|status| !status.starts_with(['2', '4'])).collect();
    assert!(failed.is_empty() && !text.contains("UNKNOWN_METHOD"), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn api_call_takes_the_json_of_protobuf_and_of_the_http_api() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, WAITS).await;
    let protobuf = json!({"workflow": "waits", "run_id": "a", "input": {"data": "eyJuIjoxfQ=="}});
    let plain = json!({"workflow": "waits", "run_id": "b", "input": {"n": 1}, "on_conflict": "reject"});
    for request in [protobuf, plain] {
        assert!(quorus(&cluster).args(["api", "call", "StartRun", "--data", &request.to_string()]).status().unwrap().success());
        assert_eq!(runs::get(&client, request["run_id"].as_str().unwrap()).await.input.unwrap().data, r#"{"n":1}"#);
    }
}
