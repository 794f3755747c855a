//! Tests in a real browser, and with the command line, that a run is shown as it is: its states, its repairs, its
//! approvals, and what differs from another run.

use std::process::Stdio;

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::{Client, Output, TaskContext, TaskError};
use serde_json::{Value, json};

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible, node},
    },
    harness::{runs::*, *},
};

const RELEASE: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  search: {customer: "${input.customer}"}
  input_schema: {type: object, properties: {password: {type: string, writeOnly: true}}}
  steps:
    - {id: build, set: {image: "${input.version}"}}
    - {id: migrate, needs: [build], task: {type: work}, with: {}, compensate: {task: {type: work}, with: {}}}
    - {id: check, needs: [migrate], task: {type: work}, with: {fails: "${input.version == '2'}"}}
    - {id: promote, needs: [check], set: done}
"#;

const PATCH: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: patch}
spec:
  steps:
    - id: hosts
      for_each:
        in: [web, db, cache, queue]
        max_failures: 3
        steps: [{id: patch, task: {type: work}, with: {fails: "${item != 'web'}"}}]
"#;

const ONBOARD: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: onboard}
spec:
  steps:
    - {id: child, workflow: {name: release}, with: {version: "1", customer: north}}
    - {id: sign_off, needs: [child], approval: {approvers: [managers, owners], required: 2}}
"#;

async fn begin(client: &Client, workflow: &str, run_id: &str, input: Value) {
    let input = Some(v1::Payload { data: input.to_string().into(), encoding: "json".into() });
    client.start_run(v1::StartRunRequest { workflow: workflow.into(), run_id: run_id.into(), input, ..Default::default() }).await.unwrap();
}

/// What a command prints, with single spaces between its words.
async fn printed(cluster: &Cluster, words: &str) -> String {
    let mut command = quorus(cluster);
    command.args(words.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::process::Command::from(command).output().await.unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).split_whitespace().collect::<Vec<_>>().join(" ")
}

async fn prints(cluster: &Cluster, words: &str, parts: &[&str]) {
    let text = printed(cluster, words).await;
    parts.iter().for_each(|part| assert!(text.contains(part), "{words}: {part:?} is not in {text}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn the_console_and_the_command_line_tell_the_same_about_a_run() {
    let (browser, cluster) = tokio::join!(Browser::start(), node());
    let _worker = work(&cluster, "worker-1", 4, &Record::default(), |context: TaskContext| async move {
        if context.input::<Value>().is_ok_and(|input| input["fails"] == true) && !context.task().run_id.starts_with("redrive-") {
            return Err(TaskError::failed("Unhealthy", "too many errors").non_retryable());
        }
        context.add_usage("usd", 0.012);
        Ok(Output::json(&json!({})).unwrap())
    });
    for workflow in [RELEASE, PATCH, ONBOARD] {
        apply(&cluster.client(), workflow).await;
    }
    a_failed_run_is_compared_with_the_last_good_one(&browser, &cluster).await;
    repaired_items_look_repaired(&browser, &cluster).await;
    approvals_and_children_are_told_in_full(&browser, &cluster).await;
    assert_eq!(browser.errors().await, [""; 0]);
    browser.quit().await;
}

async fn a_failed_run_is_compared_with_the_last_good_one(browser: &Browser, cluster: &Cluster) {
    let client = cluster.client();
    let input = |version: &str| json!({"version": version, "customer": "North & \"Co\"", "password": format!("hidden-{version}")});
    begin(&client, "release", "good", input("1")).await;
    until_status(&client, "good", RunStatus::Succeeded).await;
    apply(&client, &RELEASE.replace("set: done", "set: promoted")).await;
    begin(&client, "release", "bad", input("2")).await;
    until_status(&client, "bad", RunStatus::Failed).await;

    let findings = [
        "The first step that differs is build: it has another output.",
        "The first step with another result is check: failed here, succeeded in the other run.",
        "idden values are not compared",
    ];
    browser.open(&format!("{}run?id=bad", console(cluster))).await;
    browser.click("#story a[href*='tab=compare']").await;
    for text in findings.into_iter().chain(["undone", "not executed", "Output of build"]) {
        browser.shows(text).await;
    }
    must_be_accessible(browser, "the comparison").await;
    browser.click("#view a[href*='tab=versions']").await;
    browser.until("the definitions are compared", "return !!document.querySelector('ins')?.textContent.includes('promoted')").await;
    browser.open(&format!("{}run?id=good&tab=compare", console(cluster))).await;
    browser.shows("No earlier run of release has succeeded").await;
    browser.click("#run-head a[href*='search.customer']").await;
    browser.until("the search finds both runs", "return ['good', 'bad'].every(id => document.querySelector(`a[href*='id=${id}&']`))").await;

    prints(cluster, "runs compare bad", &findings).await;
    prints(cluster, "runs compare bad good", &[r#"input.version this run: "2" other run: "1""#, "release v2 release v1", "--version 1"])
        .await;
    prints(cluster, "runs compare bad -o json", &[r#""first_other_result": "check""#, r#""path": "image""#]).await;
    prints(cluster, "runs compare good", &["no run of release before good has succeeded"]).await;
    prints(cluster, "runs describe bad", &["migrate task undone", "promote set not executed", "Search: customer=North"]).await;
}

async fn repaired_items_look_repaired(browser: &Browser, cluster: &Cluster) {
    let client = cluster.client();
    begin(&client, "patch", "fleet", json!({})).await;
    until_status(&client, "fleet", RunStatus::Succeeded).await;
    let redrive = printed(cluster, "deadletters redrive fleet --item hosts[1] -q").await;
    prints(cluster, "deadletters discard fleet --item hosts[2] --reason gone", &["is discarded"]).await;
    let is_redriven = |run: v1::Run| step(&run, "hosts[1]").repair.as_ref().is_some_and(|repair| repair.redriven).then_some(());
    eventually("the item is redriven", || async { is_redriven(get(&client, "fleet").await) }).await;

    let state = |words: &str, may_redrive: bool| {
        let offered = "!!document.querySelector('#step [data-offer=redrive]')";
        format!("return document.querySelector('#step .badge').textContent === '{words}' && {offered} === {may_redrive}")
    };
    for (item, words, may_redrive) in [(3, "failed", true), (2, "failed, discarded", false), (1, "redriven", false)] {
        browser.open(&format!("{}run?id=fleet&items=hosts&step=hosts[{item}]", console(cluster))).await;
        browser.until(&format!("item {item} is {words}"), &state(words, may_redrive)).await;
    }
    browser.until("only one item is red", "return document.querySelectorAll('.graph-item.bad').length === 1").await;
    browser.shows("1 redriven, 1 discarded").await;
    browser.open(&format!("{}run?id=fleet&tab=timeline&step=hosts[1]", console(cluster))).await;
    let red = "new Set([...document.querySelectorAll('.timeline-line:has(rect.bad)')].map((line) => line.dataset.step))";
    browser.until("only one item has red bars", &format!("return [...{red}].join() === 'hosts[3]'")).await;
    browser.click("#step a[href*='id=redrive-']").await;
    browser.until("the redrive is shown", &format!("return document.querySelector('h1').textContent === '{redrive}'")).await;
    browser.open(&format!("{}deadletters?namespace=*", console(cluster))).await;
    let namespaces = "[...document.querySelectorAll('#deadletters [title=Namespace]')].map(cell => cell.textContent).join()";
    browser.until("the open item is listed with its namespace", &format!("return {namespaces} === 'default'")).await;

    prints(cluster, "runs describe fleet", &["1/4 done, 1 failed, 1 redriven, 1 discarded", &redrive]).await;
    prints(cluster, "runs items fleet hosts", &["(db) redriven", "(cache) failed, discarded", &redrive]).await;
    let failed = printed(cluster, "runs items fleet hosts --status failed --limit 1").await;
    assert!(failed.contains("hosts[3]") && failed.matches("Unhealthy:").count() == 1, "{failed}");
}

async fn approvals_and_children_are_told_in_full(browser: &Browser, cluster: &Cluster) {
    let client = cluster.client();
    begin(&client, "onboard", "north", json!({})).await;
    until_step(&client, "north", "sign_off", StepStatus::Awaiting).await;
    browser.open(&format!("{}run?id=north&show=details", console(cluster))).await;
    browser.shows("0 of 2 approvals by managers, owners").await;
    browser.shows("0.024 usd with 1 child run").await;
    prints(cluster, "runs describe north", &["Status: waits for approval", "approval waits for approval", "Used with children: 0.024 usd"])
        .await;
    prints(cluster, "runs why north", &["onboard: waits for approval"]).await;

    browser.open(&format!("{}approvals?namespace=*", console(cluster))).await;
    browser.click("#approvals a.button").await;
    browser.shows("sign_off --role managers").await;
    browser.click("#name").await;
    browser.press("ada\towners").await;
    browser.shows("sign_off --role owners").await;
    browser.click("button[value='approve']").await;
    browser.shows("approved by ada (unverified)").await;
}
