//! The timeline of a run and the pages of workflows, in a browser.

use serde_json::json;

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible, node, start_of},
    },
    harness::*,
};

/// Three of 200 items fail. No step needs `notice`, so it is not on the critical path.
const FLEET: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: fleet, description: Scans all hosts.}
spec:
  steps:
    - {id: inventory, set: ready}
    - {id: notice, set: sent}
    - id: hosts
      needs: [inventory]
      for_each:
        in: HOSTS
        max_failures: 5
        steps:
          - {id: scan, if: "index % 60 == 59", fail: {type: HostSilent, message: no answer}}
    - {id: settle, needs: [hosts], wait: {for: 300ms}}
"#;

/// A script for the texts of some elements, joined by commas.
fn texts(selector: &str) -> String {
    format!("[...document.querySelectorAll({})].map(one => one.textContent.trim()).join()", json!(selector))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn a_workflow_leads_to_its_versions_and_to_the_failed_items_in_a_timeline() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    let hosts: Vec<_> = (1..=200).map(|number| format!("host-{number:03}")).collect();
    let first = FLEET.replace("HOSTS", &json!(hosts).to_string());
    apply(&client, &first).await;
    apply(&client, &first.replace("max_failures: 5", "max_failures: 4")).await;
    start_of(&client, "fleet", "fleet-1").await;
    end(&client, "fleet-1").await;
    let has = async |selector: &str, wanted: &str| {
        browser.until(&format!("{selector} is {wanted}"), &format!("return {} === {}", texts(selector), json!(wanted))).await;
    };

    browser.open(&format!("{}workflows", console(&cluster))).await;
    browser.shows("100%").await;
    browser.click("a[href='workflow?name=fleet']").await;
    has(".step-grid tbody th", "inventory,notice,hosts,settle").await;
    has(".step-grid tr:has(.step-cell.unsure) th", "hosts").await;
    must_be_accessible(&browser, "the overview").await;

    browser.click(".tabs a[href*='tab=versions']").await;
    has("#workflow-changes del", "-         max_failures: 5").await;
    has("#workflow-changes ins", "+         max_failures: 4").await;
    browser.click(".tabs a[href*='tab=definition']").await;
    browser.shows("max_failures: 4").await;

    browser.open(&format!("{}run?id=fleet-1&tab=timeline", console(&cluster))).await;
    has(".timeline-line:has(> svg.bad) bdi", "host-060,host-120,host-180").await;
    has(".timeline-line.critical:not([data-step$=']']) > [data-depth='0'] bdi", "inventory,hosts,settle").await;
    must_be_accessible(&browser, "the timeline").await;
    browser.click(".timeline-line[data-step='settle']").await;
    has(".timeline-line[aria-current] bdi", "settle").await;

    // A drag across the bars zooms, and selects no other step.
    let middle =
        "const box = document.querySelector('.timeline-backdrop').getBoundingClientRect(); return [box.x + box.width / 2, box.y + 13]";
    let (x, y): (f64, f64) = serde_json::from_value(browser.ask(middle).await.unwrap()).unwrap();
    let drag = browser.web.action_chain().move_to(x as i64, y as i64).click_and_hold().move_by_offset(80, 0).release();
    drag.perform().await.unwrap();
    browser.shows("Show all").await;
    has(".timeline-line[aria-current] bdi", "settle").await;
    assert_eq!(browser.errors().await, Vec::<String>::new());
    browser.quit().await;
}
