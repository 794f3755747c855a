//! Tests of the overviews, in a browser.

use std::{
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use quorus_sdk::{Output, TaskContext, TaskError, v1::RunStatus};
use serde_json::{Value, json};

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible},
    },
    harness::{runs::*, *},
};

/// Nothing of this is in the default namespace. Each task fails until the disk has room.
const DEFINITIONS: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: export, namespace: data}
spec: {steps: [{id: dump, task: {type: work}}]}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: etl, namespace: data}
spec: {steps: [{id: all, workflow: {name: export}}]}
---
api_version: quorus/v1
kind: Schedule
metadata: {name: nightly, namespace: data, owner: data@example.org}
spec: {cron: "0 2 29 2 *", run: {workflow: export}}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: fleet, namespace: ops, labels: {manual_minutes: "240"}}
spec: {steps: [{id: hosts, for_each: {in: [db], max_failures: 1, steps: [{id: patch, task: {type: work}}]}}]}
---
api_version: quorus/v1
kind: Policy
metadata: {name: only-prod}
spec: {at: step, match: "run.namespace == 'prod'", require: "false", message: closed, mode: enforce}
"#;

/// Runs a command of the CLI, and returns all that it prints.
async fn said(cluster: &Cluster, command: &str) -> String {
    let mut program = quorus(cluster);
    program.args(command.split(' ')).env("NO_COLOR", "1").stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::process::Command::from(program).output().await.unwrap();
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "quorus {command}: {text}");
    text
}

/// Waits until a command prints a text.
async fn says(cluster: &Cluster, command: &str, text: &str) {
    eventually(&format!("quorus {command} says {text}"), || async { said(cluster, command).await.contains(text).then_some(()) }).await;
}

/// Loads a page until the element has all of these texts.
async fn has(browser: &Browser, address: &str, selector: &str, texts: &[&str]) {
    let script = format!(
        "const text = document.querySelector({})?.innerText; return {}.every(part => text?.includes(part))",
        json!(selector),
        json!(texts)
    );
    eventually(&format!("{selector} of {address} has {texts:?}"), || async {
        browser.open(address).await;
        (browser.ask(&script).await? == json!(true)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn overviews_show_failures_of_all_namespaces_their_repairs_and_an_outage() {
    let (mut cluster, browser) = tokio::join!(Cluster::start(3), Browser::start());
    let (now, has_room, folder) = (console(&cluster), Arc::new(AtomicBool::new(false)), tempfile::tempdir().unwrap());
    let page = |name: &str| format!("{now}{name}");
    let disk = Arc::clone(&has_room);
    let worker = work(&cluster, "w", 4, &Record::default(), move |_: TaskContext| {
        let has_room = disk.load(Ordering::SeqCst);
        async move { if has_room { Ok(Output::from(json!(1))) } else { Err(TaskError::failed("Full", "no room on /var").non_retryable()) } }
    });
    let file = folder.path().join("all.yaml");
    std::fs::write(&file, DEFINITIONS).unwrap();
    said(&cluster, &format!("apply -f {}", file.display())).await;
    says(&cluster, "policies check -n prod", "there was nothing to judge").await;
    says(&cluster, "policies list", "run.namespace == 'prod'").await;
    has(&browser, &page("policies?namespace=*"), "main table", &["each step for which", "run.namespace == 'prod'"]).await;

    // The run of the schedule is also the last one of its workflow, and the child of etl-1 fails, too. Neither is told twice.
    for command in ["schedules trigger nightly -n data", "start etl --id etl-1 -n data", "start fleet --id fleet-1 -n ops"] {
        said(&cluster, command).await;
    }
    has(&browser, &now, "main", &["3 things need your attention", "schedule nightly", "workflow etl", "no room on /var", "1 item"]).await;
    must_be_accessible(&browser, "now").await;
    browser.click("#failed a[href^='run?id=nightly']").await;
    browser.until("the run is shown", "return location.search.includes('namespace=data') && !!document.querySelector('#step')").await;
    says(&cluster, "schedules list -n data", "failed").await;
    has(&browser, &page("schedules?namespace=*"), "#schedules", &["nightly", "failed", "data@example.org"]).await;

    // A repair, a later success and a redrive each clear their failure.
    has_room.store(true, Ordering::SeqCst);
    for command in [
        "runs retry -n data --filter label.quorus.schedule=nightly --yes",
        "start etl --id etl-2 -n data",
        "deadletters redrive fleet-1 --item hosts[0] -n ops",
    ] {
        said(&cluster, command).await;
    }
    has(&browser, &now, "#verdict", &["Nothing needs your attention"]).await;

    // Of the runs of `export`, one has failed, one was repaired, and one is good.
    has(&browser, &page("workflow?namespace=data&name=export"), "#workflow-facts", &["33.3%", "1 of the last 3", "1 repaired"]).await;
    has(&browser, &page("workflows?namespace=*"), "#workflows", &["33.3% 1 repaired", "ops", "fleet"]).await;
    has(&browser, &page("costs?namespace=*"), "#figures", &["data/export", "33.3%", "4.0h"]).await;
    has(&browser, &page("?namespace=data"), "#open", &["40%", "1 repaired"]).await;
    has(&browser, &page("?namespace=ops"), "#open", &["without 1 redriven or dry"]).await;
    let total = async |namespace: &str, names: [&str; 3]| {
        let report: Value = serde_json::from_str(&said(&cluster, &format!("report -q -o json -n {namespace}")).await).unwrap();
        names.map(|name| report["total"]["current"][name].to_string()).join(" ")
    };
    assert_eq!(total("data", ["success", "succeeded", "repaired"]).await, "0.4 3 1");
    assert_eq!(total("ops", ["runs", "succeeded", "minutes_saved"]).await, "1 1 240.0");
    drop(worker);

    has(&browser, &page("cluster"), "#health", &["All nodes and shards are healthy"]).await;
    cluster.kill(3);
    let times = "['#problems li', '#seen time'].map(part => document.querySelector(part)?.textContent)";
    browser.until("node and script tell times alike", &format!(r"return {times}.every(text => /\d\d:\d\d:\d\dZ$/.test(text))")).await;
    has(&browser, &page("cluster"), "#shards", &["lacks a replica", "3 (silent)"]).await;
    cluster.kill(2);
    let stop = ["All work has stopped", "Start the silent nodes again (2, 3)", "quorusd recover"];
    has(&browser, &page("cluster"), ".cluster > .heading + #stop", &stop).await;
    must_be_accessible(&browser, "cluster").await;
    has(&browser, &now, ".heading + #verdict", &stop).await;
    assert!(said(&cluster, "cluster status").await.starts_with(stop[0]));
    assert_eq!(browser.errors().await, [""; 0]);
    browser.quit().await;
}

/// `pay` ends as its input says, `spend` uses up its budget, and no worker knows the task of `greet`.
const WAITING: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: pay}
spec: {steps: [{id: hosts, for_each: {in: ["db\u202e1"], steps: [{id: send, task: {type: work}, with: "${input}"}]}}]}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: spend}
spec: {budget: {unit: usd, limit: 1}, steps: [{id: one, task: {type: work}, with: {do: spend}}, {id: two, needs: [one], task: {type: work}}]}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: greet}
spec: {steps: [{id: hello, task: {type: unknown}}]}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn overviews_tell_of_runs_that_can_not_go_on_and_count_stopped_and_repaired_ones_alike() {
    let (cluster, browser) = tokio::join!(Cluster::start(1), Browser::start());
    let (now, client, folder) = (console(&cluster), cluster.client(), tempfile::tempdir().unwrap());
    let page = |name: &str| format!("{now}{name}");
    let has_failed = Arc::new(AtomicBool::new(false));
    let _worker = work(&cluster, "w", 4, &Record::default(), move |context: TaskContext| {
        let has_failed = Arc::clone(&has_failed);
        async move {
            context.log("sum \u{202e}9001\rpaid");
            match context.input::<Value>().unwrap_or_default()["do"].as_str() {
                Some("spend") => context.add_usage("usd", 2.0),
                Some("fail") if !has_failed.swap(true, Ordering::SeqCst) => return Err(TaskError::failed("Down", "no").non_retryable()),
                Some("wait") => {
                    context.cancelled().await;
                    return Err(TaskError::Cancelled { nothing_done: true });
                }
                _ => {}
            }
            Ok(Output::from(json!(1)))
        }
    });
    let file = folder.path().join("all.yaml");
    std::fs::write(&file, WAITING).unwrap();
    said(&cluster, &format!("apply -f {}", file.display())).await;
    let start = async |workflow: &str, id: &str, what: &str| {
        said(&cluster, &format!(r#"start {workflow} --id {id} --input {{"do":"{what}"}}"#)).await
    };

    start("greet", "greet-1", "").await;
    has(&browser, &now, "main", &["One thing needs your attention", "no worker can take 1 of them"]).await;
    says(&cluster, "queues describe default", "Without a worker").await;
    said(&cluster, "runs cancel greet-1").await;
    start("spend", "spend-1", "").await;
    has(&browser, &now, "main", &["One thing needs your attention", "spend-1", "2 of 1 usd"]).await;
    must_be_accessible(&browser, "now with a run over its budget").await;
    says(&cluster, "runs list over_budget=true", "running, over budget").await;
    said(&cluster, "runs cancel spend-1").await;
    has(&browser, &now, "#verdict", &["Nothing needs your attention"]).await;

    // One run is good, one is repaired, and one is cancelled.
    for (id, what, status) in [("good", "", RunStatus::Succeeded), ("late", "fail", RunStatus::Failed)] {
        start("pay", id, what).await;
        until_status(&client, id, status).await;
    }
    start("pay", "stopped", "wait").await;
    for (command, id, status) in [("retry", "late", RunStatus::Succeeded), ("cancel", "stopped", RunStatus::Cancelled)] {
        said(&cluster, &format!("runs {command} {id}")).await;
        until_status(&client, id, status).await;
    }
    let good = get(&client, "good").await;
    let took = quorus_text::span(quorus_text::between(good.started_at.as_ref(), good.ended_at.as_ref()).unwrap());
    has(&browser, &page("workflow?name=pay"), "#workflow-facts", &["50%", "1 repaired", &took]).await;
    has(&browser, &page("workflows"), "#workflows", &["50% 1 repaired"]).await;
    has(&browser, &page("costs"), "#figures", &["pay", "50%"]).await;
    has(&browser, &page("failures"), "main", &["All runs that failed were repaired", "1 repaired run"]).await;

    let step = page("run?id=good&items=hosts&step=hosts[0].send");
    has(&browser, &step, ".log", &[r"sum \u202e9001␍paid", "Times in UTC"]).await;
    has(&browser, &step, "main", &[r"db\u202e1"]).await;
    assert_eq!(browser.errors().await, [""; 0]);
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_secure_cluster_without_a_majority_says_that_work_has_stopped() {
    let (mut cluster, _) = Cluster::start_secure(3).await;
    let viewer = key(&cluster.local_admin(), "00000000000000c7", |key| key.roles = vec!["viewer".into()]).await;
    let admin = key(&cluster.local_admin(), "00000000000000c8", |key| key.roles = vec!["cluster-admin".into(), "owner".into()]).await;
    cluster.knows(&viewer).await;
    cluster.knows(&admin).await;
    // The node's certificate does not contain the address, so the client can't verify it.
    let http = quorus_node_base::net::http_client::builder().no_proxy().tls_danger_accept_invalid_certs(true).build().unwrap();
    let address = format!("https://{}/ui/", cluster.http_address(1));
    eventually("each shard has three replicas", || async {
        let status = cluster.secure_client().cluster_status().await.ok()?;
        (status.moves.is_empty() && status.shards.iter().all(|shard| shard.replica_nodes.len() == 3)).then_some(())
    })
    .await;
    cluster.kill(2);
    cluster.kill(3);
    for (key, page, text) in
        [(&admin, "", "All work has stopped"), (&admin, "cluster", "Start the silent nodes"), (&viewer, "", "may have stopped")]
    {
        eventually(&format!("the page {page:?} says {text}"), || async {
            let answer = http.get(format!("{address}{page}")).bearer_auth(key).send().await.ok()?;
            answer.text().await.ok()?.contains(text).then_some(())
        })
        .await;
    }
}
