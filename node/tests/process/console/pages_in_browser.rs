//! Tests the editor, and the pages of policies, costs and the cluster.

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output, TaskContext};
use serde_json::json;

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible, node, start_of},
    },
    harness::{runs::*, *},
};

/// A workflow with a mistake in line 14, and a policy that denies its step `ship`.
const DEFINITIONS: &str = "api_version: quorus/v1
kind: Policy
metadata: {name: no-shipping}
spec: {at: step, require: \"step.id != 'ship'\", message: the shop is <closed>, mode: enforce}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: shop, labels: {team: sales}}
spec:
  steps:
    - {id: pack, set: packed}
    - id: ship
      task: {type: work}
      needs: [pakc]
";

fn repaired() -> String {
    DEFINITIONS.replace("pakc", "pack")
}

async fn version(client: &Client) -> Option<u64> {
    client.get_workflow(v1::GetWorkflowRequest { name: "shop".into(), ..Default::default() }).await.ok().map(|found| found.version)
}

/// Gets a page of a node, or sends a form to it.
async fn ask(cluster: &Cluster, node: u64, page: &str, form: &[(&str, &str)]) -> String {
    let http = quorus_node_base::net::http_client::builder().no_proxy().build().unwrap();
    let address = format!("http://{}/ui/{page}", cluster.http_address(node));
    let body = reqwest::Url::parse_with_params(&address, form).unwrap().query().unwrap_or_default().to_owned();
    let request = if form.is_empty() { http.get(address) } else { http.post(address).header("sec-fetch-site", "same-origin").body(body) };
    request.send().await.unwrap().text().await.unwrap()
}

/// The text of a page from after `begin` to the next quotation mark.
fn after<'p>(page: &'p str, begin: &str) -> Option<&'p str> {
    page.split_once(begin)?.1.split('"').next()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn a_definition_is_repaired_and_applied_and_its_policy_is_overridden() {
    let (cluster, browser) = tokio::join!(node(), Browser::start());
    let client = cluster.client();
    let editor = format!("{}try", console(&cluster));
    let field = "const field = document.getElementById('text');";
    browser.open(&editor).await;
    browser.until("the example has a graph", "return !!document.querySelector('.graph-drawn [data-box=deploy]')").await;
    let paste = format!("{field} field.focus(); field.select(); document.execCommand('insertText', false, {})", json!(DEFINITIONS));
    browser.ask(&paste).await;
    browser.shows("1 mistake").await;
    must_be_accessible(&browser, "try").await;

    // The text outlasts the page. A click on the mistake selects it, so that typing replaces it.
    browser.open(&editor).await;
    browser.click("#findings a[data-line='14']").await;
    let selected = browser.ask(&format!("{field} return field.value.slice(field.selectionStart, field.selectionEnd)")).await;
    assert_eq!(selected, Some(json!("pakc")));
    browser.press("pack").await;
    browser.shows("1 workflow, 2 steps, 1 other definition").await;
    browser.until("the graph has the new step", "return !!document.querySelector('.graph-drawn [data-box=ship]')").await;

    browser.click("#review").await;
    browser.shows("2 definitions would change").await;
    assert_eq!(version(&client).await, None);
    browser.click("#apply").await;
    browser.shows("applied, version 1").await;
    assert_eq!((version(&client).await, browser.ask(&format!("{field} return field.value")).await), (Some(1), Some(json!(repaired()))));

    start_of(&client, "shop", "order-1").await;
    until_status(&client, "order-1", RunStatus::Failed).await;
    browser.open(&format!("{}policies", console(&cluster))).await;
    browser.shows("the shop is <closed>").await;
    must_be_accessible(&browser, "policies").await;
    let overrides = async || client.list_policies(v1::ListPoliciesRequest::default()).await.unwrap().policies.remove(0).overrides;
    browser.click("#denials [data-offer=override]").await;
    browser.click(":popover-open [name=reason]").await;
    browser.press("it is urgent").await;
    browser.shows("quorus policies override no-shipping --run order-1 --for 1h --reason 'it is urgent'").await;
    browser.click(":popover-open button[value=override]").await;
    browser.shows("run order-1 of namespace default").await;
    browser.shows("Overrides in force").await;
    let made = overrides().await;
    assert_eq!(made.iter().map(|made| (made.run_id.as_str(), made.reason.as_str())).collect::<Vec<_>>(), [("order-1", "it is urgent")]);
    browser.click("#overrides [data-offer=end]").await;
    browser.click(":popover-open button[value=end]").await;
    browser.until("the override is gone", "return !document.getElementById('overrides')").await;
    assert_eq!(overrides().await, []);
    assert_eq!(browser.errors().await, [""; 0]);
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_editor_applies_only_what_was_reviewed_and_denied_calls_are_listed() {
    let cluster = node().await;
    let client = cluster.client();
    let pasted =
        format!("\u{feff}{}", repaired().replace("at: step", "at: start").replace("step.id != 'ship'", "false").replace('\n', "\r\n"));
    let send = async |change: &str, seen: &str| ask(&cluster, 1, "try", &[("text", &pasted), ("change", change), ("seen", seen)]).await;
    let seen = |page: &str| after(page, r#"name="seen" value=""#).unwrap().to_owned();
    let reviewed = send("review", "").await;
    apply(&client, &chain("shop", 1)).await;
    let outdated = send("apply", &seen(&reviewed)).await;
    for part in ["has changed since your review", "version 1 → 2", "needs: [pack]\n</textarea>"] {
        assert!(outdated.contains(part), "{part} is not in {outdated}");
    }
    assert_eq!(version(&client).await, Some(1));
    assert!(send("apply", &seen(&outdated)).await.contains("applied, version 2"));
    assert!(send("review", "").await.contains("Nothing would change"));
    assert!(ask(&cluster, 1, "try?workflow=shop", &[]).await.contains("- id: ship"));

    client.start_run(v1::StartRunRequest { workflow: "shop".into(), ..Default::default() }).await.unwrap_err();
    let row = r#"<td data-label="Denied">a start</td><td data-label="Workflow">shop</td>"#;
    eventually("the denied start is listed", || async { ask(&cluster, 1, "policies", &[]).await.contains(row).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_read_only_console_checks_definitions_and_shows_costs_and_a_takeover() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    assert!(ask(&cluster, 1, "try", &[("text", DEFINITIONS)]).await.contains(r##"href="#line-14""##));
    let refused = ask(&cluster, 1, "try", &[("text", &repaired()), ("change", "apply")]).await;
    assert!(refused.contains("This console is read-only") && !refused.contains(r#"id="apply""#), "{refused}");
    assert_eq!(version(&client).await, None);

    let revision = apply(&client, &chain("train", 2).replace("name: train", "name: train, labels: {team: vision}")).await;
    let worker = work(&cluster, "w", 4, &Record::default(), |context: TaskContext| async move {
        context.add_usage("usd", 1.25);
        Ok(Output::from(json!(1)))
    });
    start(&client, "train", "r", revision).await;
    end(&client, "r").await;
    drop(worker);
    for page in ["costs?by=label.team", "costs?by=label.team&all=1"] {
        let is_counted = |text: String| (text.contains("<b>2.50</b>usd") && text.contains("\nvision: 2.50</title>")).then_some(());
        eventually("the usage is counted", || async { is_counted(ask(&cluster, 1, page, &[]).await) }).await;
    }
    client.purge_run(v1::PurgeRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    let note = "a purge has removed runs of train";
    eventually("the page says what is missing", || async { ask(&cluster, 1, "costs", &[]).await.contains(note).then_some(()) }).await;

    let killed = cluster.leader_of(1).await;
    cluster.kill(killed);
    eventually("the map shows the dead node, and other leaders for all shards", || async {
        let page = ask(&cluster, killed % 3 + 1, "cluster", &[]).await;
        let mut leaders = after(&page, r#"data-leaders=""#)?.split(' ').map(|pair| pair.split_once(':').unwrap().1.parse::<u64>().unwrap());
        let is_silent = after(&page, &format!(r#"data-node="{killed}" data-state=""#))? == "does not answer";
        (is_silent && leaders.all(|leader| leader != 0 && leader != killed)).then_some(())
    })
    .await;
}
