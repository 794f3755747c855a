//! Tests that people find the runs that they may see, and nothing by what they may not see.

use quorus_proto::v1;
use serde_json::{Value, json};

use super::{User, doc, exec, has};
use crate::{harness::*, security::http_port::ask};

/// The runs that a user finds in all namespaces, as `NAMESPACE/ID`.
fn found(user: &User<'_>, filter: &str) -> Vec<String> {
    let listed = user.ok(&format!("--quiet runs list --all-namespaces -o jsonl --filter {filter}"));
    let name = |run: Value| format!("{}/{}", run["namespace"].as_str().unwrap(), run["run_id"].as_str().unwrap());
    listed.lines().filter_map(|line| serde_json::from_str(line).ok()).map(name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_only_what_the_caller_may_see() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = User::admin(&cluster);
    let _worker = admin.worker("--concurrency 2");
    let (shop, bank, viewer) = (admin.member("owner", "shop"), admin.member("owner", "bank"), admin.member("viewer", "shop"));
    let steps = format!("{{id: build, set: {{v: 4711}}}}, {{id: ship, needs: [build], {}}}", exec("echo Connection refused >&2; exit 1"));
    let search = "{customer: '${input.customer}', version: '${steps.build.output.v}', pin: '${input.pin}'}";
    let schema = "{properties: {customer: {}, pin: {writeOnly: true}}}";
    for (owner, id) in [(&shop, "order-1"), (&bank, "order-2")] {
        owner.apply(&doc("Workflow", "deliver", &format!("input_schema: {schema}, search: {search}, steps: [{steps}]")));
        owner.fails(&format!(r#"start deliver --id {id} --label team=north --input {{"customer":"Zwiebel","pin":"sesame"}} --wait"#));
    }
    assert_eq!(shop.json("runs get order-1")["search"], json!({"customer": "Zwiebel", "version": "4711"}));
    has(&shop.ok("runs history order-1"), &["lacks a search value", "pin", "writeOnly"]);

    for filter in ["der-", "id=ord*", "deliv", "north", "label.team=north", "ship", "refused"] {
        assert_eq!(found(&admin, filter), ["bank/order-2", "shop/order-1"], "{filter}");
        assert_eq!(found(&viewer, filter), ["shop/order-1"], "{filter}");
    }
    for filter in ["zwiebel", "search.customer=Zwiebel", "search.version=47*"] {
        assert_eq!(found(&bank, filter), ["bank/order-2"], "{filter}");
    }
    assert!(found(&admin, "sesame").is_empty() && found(&viewer, "zwiebel").is_empty());
    has(&viewer.fails("runs list --filter search.customer=Zwiebel"), &["permission `data`"]);
    has(&viewer.fails("runs list --all-namespaces --count --filter search.customer!=Zwiebel"), &["permission `data`"]);
    let seen = viewer.ok("runs list --all-namespaces -o json") + viewer.ok("runs history order-1 -o json").as_str();
    assert!(!seen.contains("Zwiebel"), "{seen}");
    assert!(!viewer.ok("namespaces list").contains("bank"));

    has(&viewer.fails("runs files order-1"), &["may not see the outputs"]);

    // Pages of one run each go through all namespaces.
    let (client, mut token, mut ids) = (cluster.secure_client(), String::new(), Vec::new());
    loop {
        let page = v1::ListRunsRequest { namespace: "*".into(), page_size: 1, page_token: token, ..Default::default() };
        let page = client.list_runs(page).await.unwrap();
        ids.extend(page.runs.into_iter().map(|run| run.run_id));
        token = page.next_page_token;
        if token.is_empty() {
            break;
        }
    }
    assert_eq!(ids, ["order-2", "order-1"]);

    // The first page of a team is about its namespace, and knows of its runs without a worker.
    let first_page = async |query: &str| ask(&cluster, &format!("GET /ui/{query}"), bank.key.as_deref(), "").await;
    assert_eq!(first_page("").await.0, 303);
    bank.apply(&super::workflow("train", "{id: fit, task: {type: exec, queue: gpu}, with: {command: 'true'}}"));
    bank.ok("start train --id train-1");
    eventually("the run without a worker is listed", || async {
        first_page("?namespace=bank").await.1.contains("Runs without a worker").then_some(())
    })
    .await;

    shop.ok("runs purge order-1 --yes --reason test");
    assert_eq!(found(&admin, "search.customer=Zwiebel"), ["bank/order-2"]);
}
