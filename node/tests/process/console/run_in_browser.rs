//! Tests the page of a run in a real browser.

use std::sync::Arc;

use quorus_proto::v1::RunStatus;
use quorus_sdk::{Output, TaskContext, TaskError};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, node, start_of},
    },
    harness::{runs::*, *},
};

const RELEASE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: build, task: {type: work}, with: {command: make image}}
    - {id: migrate, needs: [build], task: {type: work}, compensate: {task: {type: work}}}
    - {id: canary, needs: [migrate], task: {type: work}, compensate: {task: {type: work}}}
    - {id: healthy, needs: [canary], task: {type: work}, with: {command: check canary}}
    - {id: promote, needs: [healthy], task: {type: work}}
";

/// Defines `isSeen`: true if the middle of an element is in the window, and nothing covers or clips it.
const IS_SEEN: &str = "const isSeen = (selector) => {
    const element = document.querySelector(selector), box = element?.getBoundingClientRect();
    return !!box?.width && element.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2));
};";

fn in_graph(step: &str) -> String {
    format!("#view a[href$='step={step}']")
}

/// Waits until a line is the last one of the step's log, and can be seen without scrolling.
async fn log_ends_with(browser: &Browser, text: &str) {
    let last = "'#step-log li:last-child'";
    let script = format!("{IS_SEEN} return isSeen({last}) && document.querySelector({last}).textContent.endsWith({})", json!(text));
    browser.until(&format!("the log ends with {text:?}"), &script).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn a_failed_run_shows_its_graph_its_cause_and_the_end_of_its_log_without_scrolling() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    let go_on = Arc::new(Notify::new());
    let told = go_on.clone();
    let _worker = work(&cluster, "worker-1", 1, &Record::default(), move |context: TaskContext| {
        let told = told.clone();
        async move {
            if context.input::<Value>().is_ok_and(|input| input["command"] == "check canary") {
                (1..=200).for_each(|number| context.log(format!("probe {number} is fine")));
                told.notified().await;
                context.log("\x1b[31mFAIL\x1b[0m <b>pay</b>");
                told.notified().await;
                return Err(TaskError::failed("Unhealthy", "too many errors").non_retryable());
            }
            Ok(Output::json(&json!({"image": "shop:7"})).unwrap())
        }
    });
    apply(&client, RELEASE).await;
    start_of(&client, "release", "r").await;

    // The page selects the running step, and follows its log.
    let page = format!("{}run?id=r", console(&cluster));
    browser.open(&page).await;
    log_ends_with(&browser, "probe 200 is fine").await;
    go_on.notify_one();
    log_ends_with(&browser, "FAIL <b>pay</b>").await;
    go_on.notify_one();
    until_status(&client, "r", RunStatus::Failed).await;

    browser.open(&page).await;
    for text in ["Failed at healthy; canary and migrate were undone.", "too many errors", "build has no compensation", "check canary"] {
        browser.shows(text).await;
    }
    log_ends_with(&browser, "FAIL <b>pay</b>").await;
    let parts = json!([in_graph("build"), in_graph("healthy"), in_graph("promote"), "#step h2", "#step .failure", "#step-log .ansi-red"]);
    let fits = "innerWidth === 1440 && innerHeight === 900 && document.documentElement.scrollHeight <= innerHeight";
    browser.until("all is in the window", &format!("{IS_SEEN} return {fits} && {parts}.every(isSeen)")).await;

    browser.press("/").await;
    browser.press("PROBE 17 ").await;
    let found = "[...document.querySelectorAll('#step-log li:not([hidden]) code')].map(line => line.textContent).join()";
    browser.until("one line is found", &format!("return {found} === 'probe 17 is fine'")).await;
    let file = browser.wait_for("fetch(document.querySelector('#panel a[download]').href).then(file => file.text()).then(done)").await;
    let lines: Vec<_> = file.as_str().unwrap().lines().collect();
    assert!(lines.len() == 201 && lines[200].ends_with("| FAIL <b>pay</b>"), "{file}");

    // Another step is selected without loading the page, and the graph stays where it is.
    let place = format!("JSON.stringify(document.querySelector({}).getBoundingClientRect())", json!(in_graph("healthy")));
    browser.until("the comparison is there", "return !!document.getElementById('compared')").await;
    browser.ask(&format!("window.place = {place}")).await.unwrap();
    browser.click(&in_graph("build")).await;
    browser.shows("make image").await;
    browser.shows("shop:7").await;
    assert_eq!(browser.ask(&format!("return window.place === {place}")).await, Some(json!(true)));
    assert_eq!(browser.errors().await, [""; 0]);
    browser.quit().await;
}
