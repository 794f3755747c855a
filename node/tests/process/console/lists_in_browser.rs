//! Tests the list of runs in a real browser.

use quorus_proto::v1::{self, RunStatus, StepStatus};
use serde_json::json;
use thirtyfour::Key;

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, node, start_of},
    },
    harness::{runs::*, *},
};

/// Workflows and their only step.
const WORKFLOWS: [(&str, &str); 4] = [
    ("report", "{id: send, set: sent}"),
    ("backup", "{id: copy, fail: {type: Full, message: no room}}"),
    ("release", "{id: sign_off, approval: {approvers: [managers]}}"),
    ("nightly", "{id: summary, workflow: {name: report}}"),
];
/// The rows of runs, without notes.
const ROWS: &str = "[...document.querySelectorAll('#runs tbody tr:not(.note)')]";

/// Waits until the list has exactly the runs with these names, in this order.
async fn lists(browser: &Browser, names: &[&str]) {
    let script = format!("return {ROWS}.map(row => row.cells[0].innerText).join() === {}", json!(names.join(",")));
    browser.until(&format!("the list has {names:?}"), &script).await;
}

async fn shows_at_least(browser: &Browser, runs: usize) {
    let script = format!(
        "const isSeen = part => {{ const box = part.getBoundingClientRect(); return box.height > 0 && box.bottom <= innerHeight }};
        return scrollY === 0 && [...document.querySelectorAll('.run-chart .part')].some(isSeen) && {ROWS}.filter(isSeen).length >= {runs}"
    );
    browser.until(&format!("the first screen has the chart and {runs} runs"), &script).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn the_list_shows_18_runs_and_finds_them_by_chart_choice_and_pasted_id() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    for (name, step) in WORKFLOWS {
        apply(&client, &format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{step}]}}\n")).await;
    }
    for number in 0..16 {
        start_of(&client, "report", &format!("report-{number}")).await;
    }
    start_of(&client, "nightly", "nightly-1").await;
    start_of(&client, "release", "release-1").await;
    until_status(&client, "nightly-1", RunStatus::Succeeded).await;
    until_step(&client, "release-1", "sign_off", StepStatus::Awaiting).await;
    // The failed run is alone in its second, which is the shortest time of a bar.
    let newest = client.list_runs(v1::ListRunsRequest::default()).await.unwrap().runs[0].started_at.unwrap().seconds;
    let now = || prost_types::Timestamp::from(std::time::SystemTime::now()).seconds;
    eventually("the next second has begun", || async { (now() > newest).then_some(()) }).await;
    start_of(&client, "backup", "backup-1").await;
    let failed = end(&client, "backup-1").await;

    let runs = format!("{}runs", console(&cluster));
    browser.open(&runs).await;
    browser.shows("copy no room").await;
    shows_at_least(&browser, 18).await;
    let is_below = format!(
        "const parent = {ROWS}.find(row => row.cells[0].innerText === 'nightly-1'), child = parent?.nextElementSibling;
        return child?.dataset.depth === '1' && child.cells[0].innerText === 'summary'"
    );
    browser.until("the child is under its parent", &is_below).await;

    // Each click shows the time of one bar, in shorter bars.
    eventually("a click on the chart leaves only the failed run", || async {
        let address = browser.ask("return location.href").await?;
        browser.click(".run-chart a:has(.part.bad)").await;
        let is_alone = format!("{ROWS}.map(row => row.cells[0].innerText).join() === 'backup-1'");
        browser.until("the time of the bar is shown", &format!("return location.href !== {address} || {is_alone}")).await;
        (browser.ask(&format!("return {is_alone}")).await? == json!(true)).then_some(())
    })
    .await;

    browser.open(&runs).await;
    browser.click(".run-states a[href$='state=approval']").await;
    lists(&browser, &["release-1"]).await;
    browser.shows("sign_off waits for managers").await;
    browser.open(&format!("{runs}?state=running")).await;
    browser.shows("There are no such runs").await;
    browser.open(&runs).await;
    browser.click("select[name='workflow'] option[value='nightly']").await;
    lists(&browser, &["nightly-1"]).await;

    // An id or uid finds its run, whatever else is chosen.
    for (field, pasted) in [("#filter", " backup-1 "), ("#find", failed.run_uid.as_str())] {
        browser.open(&format!("{runs}?workflow=report")).await;
        browser.click(field).await;
        browser.press(pasted).await;
        browser.press(Key::Enter).await;
        let is_open = format!("return location.href.endsWith('/run?id=backup-1&uid={}')", failed.run_uid);
        browser.until(&format!("{pasted:?} opens its run"), &is_open).await;
    }

    browser.resize(390, 800).await;
    browser.open(&runs).await;
    shows_at_least(&browser, 4).await;
    browser.quit().await;
}
