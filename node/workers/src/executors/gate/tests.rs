//! Tests of gates and guards against a server that answers like Prometheus.

use serde_json::json;

use super::*;
use crate::executors::testing::{Bench, Stub};

fn vector(values: &[&str]) -> String {
    let series: Vec<_> = values.iter().map(|value| json!({"metric": {}, "value": [1.5, value]})).collect();
    json!({"status": "success", "data": {"resultType": "vector", "result": series}}).to_string()
}

fn script(stub: &Stub, answers: &[(u16, String)]) {
    stub.script(&answers.iter().map(|(status, body)| (*status, "content-type: application/json", body.as_str())).collect::<Vec<_>>());
}

fn gate(stub: &Stub, more: &Value) -> Bench {
    let query = json!({"prometheus": {"url": format!("{}/prom/", stub.base()), "query": "up{a=\"b c\"}", "headers": {"x-scope": "t"}, "allow_private": true}});
    let mut request = json!({"queries": {"value": query}, "single": true, "condition": "value < 0.05", "interval_ms": 5, "hold_for_ms": 0, "no_data": "wait", "guard": false, "breach_for_ms": 0});
    for (name, value) in more.as_object().unwrap() {
        request[name] = value.clone();
    }
    Bench::new(TASK_TYPE, &request)
}

#[tokio::test]
async fn a_gate_waits_for_its_condition_through_missing_and_strange_values() {
    let stub = Stub::start().await;
    let answers = [vector(&[]), vector(&["NaN"]), vector(&["0.5"]), vector(&["0.01"])].map(|body| (200, body));
    script(&stub, &answers);
    assert_eq!(gate(&stub, &json!({})).output().await, json!({"values": {"value": 0.01}}));
    let requests = stub.requests();
    assert_eq!(requests.len(), 4);
    assert_eq!((requests[0].path.as_str(), requests[0].query["query"].as_str()), ("/prom/api/v1/query", "up{a=\"b c\"}"));
    assert_eq!(requests[0].header("x-scope"), "t");
}

#[tokio::test]
async fn each_change_of_the_measurement_is_logged() {
    let stub = Stub::start().await;
    script(&stub, &[vector(&[]), vector(&["95"]), vector(&["95"]), vector(&["80"])].map(|body| (200, body)));
    let mut tried = gate(&stub, &json!({"condition": "value < input.most", "of_run": {"input": {"most": 90}}})).start();
    assert!(matches!(tried.end().await, Ending::Succeeded(_)));
    assert_eq!(tried.lines, ["query `value` has no data", "value = 95", "value = 80"]);
}

#[tokio::test]
async fn a_gate_looks_again_while_a_service_has_no_traffic() {
    let (errors, total) = (Stub::start().await, Stub::start().await);
    script(&errors, &["0", "0", "1", "1"].map(|value| (200, vector(&[value]))));
    script(&total, &["0", "0", "0", "100"].map(|value| (200, vector(&[value]))));
    let query = |stub: &Stub| json!({"prometheus": {"url": stub.base(), "query": "q", "allow_private": true}});
    let queries = json!({"errors": query(&errors), "total": query(&total)});
    let request = json!({"queries": queries, "single": false, "condition": "values.errors / values.total < 0.05", "interval_ms": 5});
    assert_eq!(Bench::new(TASK_TYPE, &request).output().await, json!({"values": {"errors": 1.0, "total": 100.0}}));
    assert_eq!((errors.requests().len(), total.requests().len()), (4, 4));

    // The same gate, but with an HTTP query whose answer contains the number.
    let stats = Stub::start().await;
    let json = "content-type: application/json";
    stats.script(&[(200, json, r#"{"errors": 0, "total": 0}"#), (200, json, r#"{"errors": 1, "total": 100}"#)]);
    let query =
        json!({"http": {"url": stats.base(), "value": "double(response.body.errors) / response.body.total", "allow_private": true}});
    let request = json!({"queries": {"value": query}, "single": true, "condition": "value < 0.05", "interval_ms": 5});
    assert_eq!(Bench::new(TASK_TYPE, &request).output().await, json!({"values": {"value": 0.01}}));
}

#[tokio::test]
async fn a_mistake_in_a_query_ends_the_gate_with_its_text() {
    let stub = Stub::start().await;
    let error = json!({"status": "error", "errorType": "bad_data", "error": "1:4: parse error: unclosed left parenthesis"});
    script(&stub, &[(400, error.to_string())]);
    let failure = gate(&stub, &json!({})).failure().await;
    assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusInvalidRequest", true, true));
    assert_eq!(failure.message, "query `value`: Prometheus answered 400: 1:4: parse error: unclosed left parenthesis");
    assert_eq!(stub.requests().len(), 1);
    let query = json!({"prometheus": {"url": stub.base(), "query": "up"}});
    let failure = gate(&stub, &json!({"queries": {"value": query}})).failure().await;
    assert_eq!((failure.r#type.as_str(), stub.requests().len()), ("QuorusAddressRefused", 1), "the step does not allow the address");
}

#[tokio::test]
async fn partial_data_is_told_while_the_gate_looks_and_at_its_end() {
    let stub = Stub::start().await;
    let partial = |value: &str, warning: &str| {
        let mut answer: Value = serde_json::from_str(&vector(&[value])).unwrap();
        answer["warnings"] = json!([warning]);
        (200, answer.to_string())
    };
    script(&stub, &[(200, vector(&["NaN"])), partial("0.5", "store a is down"), partial("0.01", "store b is down")]);
    let mut tried = gate(&stub, &json!({})).start();
    let Ending::Succeeded(output) = tried.end().await else { panic!("not open") };
    let expected = json!({"values": {"value": 0.01}, "warnings": ["query `value`: store b is down"]});
    assert_eq!(serde_json::from_slice::<Value>(&output.data).unwrap(), expected);
    let told = [
        "value = NaN",
        "value = 0.5",
        "partial data: query `value`: store a is down",
        "value = 0.01",
        "partial data: query `value`: store b is down",
    ];
    assert_eq!(tried.lines, told);

    // The next attempt also returns the warnings of an earlier one.
    script(&stub, &[(200, vector(&["0.01"]))]);
    let mut bench = gate(&stub, &json!({"hold_for_ms": 1}));
    bench.task.checkpoint = Some(payload(&json!({"ms": 1, "warnings": ["query `value`: store a is down"]})));
    assert_eq!(bench.output().await["warnings"], json!(["query `value`: store a is down"]));
    script(&stub, &[partial("0.9", "store a is down")]);
    let failure = gate(&stub, &json!({"fail_if": "value > 0.5"})).failure().await;
    let details: Value = serde_json::from_slice(&failure.details.unwrap().data).unwrap();
    assert_eq!(details, json!({"values": {"value": 0.9}, "warnings": ["query `value`: store a is down"]}));
}

#[tokio::test]
async fn a_gate_fails_at_once_by_fail_if_and_by_data_that_is_missing() {
    let stub = Stub::start().await;
    script(&stub, &[(200, vector(&["0.9"]))]);
    let failure = gate(&stub, &json!({"fail_if": "value > 0.5"})).failure().await;
    assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusGateFailed", true, true));
    assert_eq!(serde_json::from_slice::<Value>(&failure.details.unwrap().data).unwrap(), json!({"values": {"value": 0.9}}));
    script(&stub, &[(200, vector(&[]))]);
    assert_eq!(gate(&stub, &json!({"no_data": "fail"})).failure().await.r#type, "QuorusGateNoData");
    script(&stub, &[(200, vector(&["NaN"]))]);
    let mut tried = gate(&stub, &json!({"fail_if": "value > 0.5 || value < 0.5 || value == value"})).start();
    tried.step().await;
    tried.handle.stop.send_replace(Some(Stop::LeaseLost));
    assert_eq!(tried.end().await, cancelled(true), "NaN does not satisfy fail_if");
}

#[tokio::test]
async fn an_endpoint_that_is_down_is_asked_again_then_fails_with_the_cause() {
    let stub = Stub::start().await;
    script(&stub, &[(503, "overloaded".to_owned())]);
    let failure = gate(&stub, &json!({})).failure().await;
    assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusGateUnavailable", false, true));
    assert!(failure.message.contains("query `value`: Prometheus answered 503: overloaded"), "{failure:?}");
    assert_eq!(stub.requests().len(), 5);
    script(&stub, &[(503, String::new()), (503, String::new()), (200, vector(&["0"]))]);
    gate(&stub, &json!({})).output().await;
}

#[tokio::test]
async fn how_long_it_held_is_kept_and_another_attempt_goes_on_from_there() {
    let stub = Stub::start().await;
    script(&stub, &[(200, vector(&["0"]))]);
    let hour = 3_600_000;
    let mut bench = gate(&stub, &json!({"hold_for_ms": hour}));
    let mut tried = bench.start();
    while tried.checkpoints.is_empty() && stub.requests().len() < 3 {
        tried.step().await;
    }
    tried.handle.stop.send_replace(Some(Stop::Draining { until: Instant::now() }));
    let Ending::Released(given_back) = tried.end().await else { panic!("not given back") };
    let checkpoint: GateCheckpoint = serde_json::from_slice(&given_back.checkpoint.unwrap().data).unwrap();
    assert!(checkpoint.ms > 0 && checkpoint.ms < hour, "{checkpoint:?}");
    // The next attempt only waits for the rest of the time that the condition must hold.
    bench.task.checkpoint = Some(payload(&GateCheckpoint { ms: hour - 1, ..GateCheckpoint::default() }));
    bench.output().await;
}

#[tokio::test]
async fn a_guard_runs_until_it_is_cancelled_or_its_condition_is_broken() {
    let stub = Stub::start().await;
    script(&stub, &[(200, vector(&["0"]))]);
    let bench = gate(&stub, &json!({"guard": true, "breach_for_ms": 10}));
    let mut tried = bench.start();
    while stub.requests().len() < 5 {
        tried.step().await;
    }
    script(&stub, &[(200, vector(&["0.9"])), (200, vector(&["0"])), (200, vector(&["0.9"]))]);
    let Ending::Failed(failure) = tried.end().await else { panic!("not a failure") };
    assert_eq!((failure.r#type.as_str(), failure.non_retryable), ("QuorusGuardBreached", true));
    script(&stub, &[(200, vector(&["0"]))]);
    let mut tried = bench.start();
    tried.handle.stop.send_replace(Some(Stop::Cancelled { until: Instant::now() + Duration::from_secs(60) }));
    assert_eq!(tried.end().await, cancelled(true));
}

#[tokio::test]
async fn several_queries_of_both_kinds_are_judged_together() {
    let stub = Stub::start().await;
    script(&stub, &[(200, vector(&["0.02"]))]);
    let api = Stub::start().await;
    api.script(&[(200, "content-type: application/json", r#"{"rates": {"baseline": 0.03}}"#)]);
    let queries = json!({
        "canary": {"prometheus": {"url": stub.base(), "query": "c", "headers": {}, "allow_private": true}},
        "baseline": {"http": {"url": format!("{}/stats", api.base()), "headers": {}, "value": "response.body.rates.baseline", "allow_private": true}},
    });
    let request = json!({"queries": queries, "single": false, "condition": "values.canary <= values.baseline", "interval_ms": 5});
    assert_eq!(Bench::new(TASK_TYPE, &request).output().await, json!({"values": {"baseline": 0.03, "canary": 0.02}}));
}

/// Starts the Prometheus that is installed on the machine.
async fn real_prometheus() -> (tokio::process::Child, tempfile::TempDir, u16) {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("prometheus.yml");
    std::fs::write(&config, "scrape_configs: []\n").unwrap();
    // A socket that does not listen keeps the port from other tests. Only Linux lets a server listen beside it.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let port = socket.local_addr().unwrap().port();
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    } else {
        drop(socket);
    }
    let started = tokio::process::Command::new("prometheus")
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"))
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn();
    (started.expect("Prometheus is installed"), folder, port)
}

#[tokio::test]
#[ignore = "needs prometheus"]
async fn a_real_prometheus_is_understood() {
    let (_child, _folder, port) = real_prometheus().await;
    let gate = |query: &str, no_data: &str| {
        let query =
            json!({"prometheus": {"url": format!("http://127.0.0.1:{port}"), "query": query, "headers": {}, "allow_private": true}});
        let request =
            json!({"queries": {"value": query}, "single": true, "condition": "value < 0.05", "interval_ms": 50, "no_data": no_data});
        Bench::new(TASK_TYPE, &request)
    };
    // Prometheus takes a moment to start. An attempt that fails because of that is repeated.
    let first = async {
        loop {
            match gate("vector(0.01)", "wait").run().await {
                Ending::Succeeded(output) => return serde_json::from_slice::<Value>(&output.data).unwrap(),
                Ending::Failed(failure) => assert_eq!(failure.r#type, "QuorusGateUnavailable", "{failure:?}"),
                other => panic!("{other:?}"),
            }
        }
    };
    let output = tokio::time::timeout(Duration::from_secs(60), first).await.unwrap();
    assert_eq!(output, json!({"values": {"value": 0.01}}));
    assert_eq!(gate("scalar(vector(0))", "wait").output().await, json!({"values": {"value": 0.0}}));
    assert_eq!(gate("absent_metric", "fail").failure().await.r#type, "QuorusGateNoData");
    let failure = gate("sum(", "wait").failure().await;
    assert!(failure.message.contains("parse error"), "{failure:?}");
}

#[tokio::test]
async fn a_condition_that_is_none_fails_and_never_means_false() {
    let stub = Stub::start().await;
    script(&stub, &[(200, vector(&["0"]))]);
    for (condition, kind) in [("value <", "QuorusInvalidRequest"), ("value + 1.0", "QuorusExpression")] {
        let failure = gate(&stub, &json!({"condition": condition})).failure().await;
        assert!(
            failure.non_retryable && failure.nothing_done && (failure.r#type == kind || failure.r#type == "QuorusInvalidRequest"),
            "{failure:?}"
        );
    }
}

#[tokio::test]
async fn warnings_that_are_left_out_are_announced() {
    let stub = Stub::start().await;
    let mut answer: Value = serde_json::from_str(&vector(&["0.01"])).unwrap();
    answer["warnings"] = (0..12).map(|store| format!("store {store} is down")).collect();
    script(&stub, &[(200, answer.to_string())]);
    let output = gate(&stub, &json!({})).output().await;
    assert_eq!(output["warnings"].as_array().unwrap()[WARNINGS_MAX..], [MORE_WARNINGS]);
}

#[tokio::test]
async fn a_query_reads_the_answer_as_an_http_step_does() {
    let stub = Stub::start().await;
    let reading = |value: &str| {
        let query = json!({"http": {"url": stub.base(), "value": value, "allow_private": true}});
        gate(&stub, &json!({"queries": {"value": query}}))
    };
    stub.answer_with(200, "content-type: application/json; charset=iso-8859-1\nx-a: 1\nx-a: 2", b"{\"\xfc\": 0.01}");
    assert_eq!(reading("response.headers['x-a'] == '1, 2' ? response.body['ü'] : -1.0").output().await["values"]["value"], 0.01);
    stub.answer_with(200, "content-encoding: br", b"{}");
    let failure = reading("has(response.body.errors) ? 1.0 : 0.0").failure().await;
    assert!(failure.message.contains("compressed with \"br\""), "{failure:?}");
    assert_eq!(reading("response.status == 200 ? 0.01 : 1.0").output().await["values"]["value"], 0.01);
}
