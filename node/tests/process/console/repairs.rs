//! Tests what the pages show and offer after rollbacks and repairs, with plain HTTP requests.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::{Output, TaskContext, TaskError};
use reqwest::StatusCode;

use crate::{
    console::{
        in_browser::{node, start_of},
        pages::Browser,
    },
    harness::{runs::*, *},
};

const HOSTS: &str = "{id: hosts, for_each: {in: [a, b], max_parallel: 1, steps: [
    {id: patch, task: {type: work}, compensate: {task: {type: work}, with: 'leave ${self.item}'}}]}}";

fn workflow(name: &str, steps: &str) -> String {
    format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: {name}}}, spec: {{steps: [{steps}]}}}}")
}

/// The part of a page about the run `r` that begins with the element with this id, and ends before the one with `end`.
async fn part(browser: &Browser, query: &str, (id, end): (&str, &str)) -> String {
    let text = browser.text(&format!("run?id=r&{query}")).await;
    let from = text.split_once(&format!(" id=\"{id}\"")).unwrap_or_else(|| panic!("no {id} in {text}")).1;
    from.split(&format!(" id=\"{end}\"")).next().unwrap().to_owned()
}

const VIEW: (&str, &str) = ("view", "panel");
const PANEL: (&str, &str) = ("step", "step-tabs");

#[tokio::test(flavor = "multi_thread")]
async fn items_that_a_tolerated_failure_has_undone_look_undone_and_offer_no_restart() {
    let cluster = node().await;
    let (client, browser) = (cluster.client(), Browser::of(&cluster));
    let _worker = work(&cluster, "w", 1, &Record::default(), |_| async { Ok(Output::json(&"done").unwrap()) });
    let group = format!("{{steps: [{HOSTS}, {{id: check, needs: [hosts], fail: {{type: Bad, message: bad}}}}]}}");
    let steps = format!("{{id: first, continue_on_error: true, group: {group}}}, {{id: go, needs: [first], signal: {{name: go}}}}");
    start(&client, "fleet", "r", apply(&client, &workflow("fleet", &steps)).await).await;
    until_step(&client, "r", "go", StepStatus::Awaiting).await;

    for view in ["step=hosts[0].patch", "items=hosts", "tab=steps", "tab=timeline&step=hosts"] {
        let text = part(&browser, view, VIEW).await;
        assert!(text.contains("undone") && !text.contains("good\""), "{view}: {text}");
    }

    client.terminate_run(v1::TerminateRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    for (step, is_taken) in [("hosts[0].patch", false), ("hosts[0]", false), ("hosts", false), ("first", true)] {
        let text = part(&browser, &format!("step={step}"), PANEL).await;
        assert!(text.contains("undone</span>") && text.contains("data-offer=\"restart\"") == is_taken, "{step}: {text}");
        let restart = v1::RestartRunRequest { run_id: "r".into(), step: step.into(), ..Default::default() };
        assert_eq!(client.restart_run(restart).await.is_ok(), is_taken, "{step}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_shows_which_items_are_undone_until_they_are_executed_again() {
    let cluster = node().await;
    let (client, browser) = (cluster.client(), Browser::of(&cluster));
    let is_down = Arc::new(AtomicBool::new(true));
    let host = is_down.clone();
    let _worker = work(&cluster, "w", 1, &Record::default(), move |context: TaskContext| {
        let fails = context.input::<String>().is_ok_and(|input| input == "leave a") && host.load(Ordering::SeqCst);
        async move { if fails { Err(TaskError::failed("Down", "no answer").non_retryable()) } else { Ok(Output::json(&"done").unwrap()) } }
    });
    start(&client, "fleet", "r", apply(&client, &workflow("fleet", HOSTS)).await).await;
    end(&client, "r").await;
    client.restart_run(v1::RestartRunRequest { run_id: "r".into(), step: "hosts".into(), ..Default::default() }).await.unwrap();
    until_status(&client, "r", RunStatus::NeedsAttention).await;

    let items = part(&browser, "items=hosts", VIEW).await;
    assert!(items.contains("(a): not fully undone") && items.contains("(b): undone"), "{items}");
    let panel = part(&browser, "step=hosts[0].patch", PANEL).await;
    assert!(panel.contains("not undone") && panel.contains("chip unsure") && !panel.contains("good"), "{panel}");
    assert!(panel.contains("Skip compensation") && !panel.contains("data-offer=\"restart\""), "{panel}");

    is_down.store(false, Ordering::SeqCst);
    client.retry_run(v1::RetryRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    until_status(&client, "r", RunStatus::Succeeded).await;
    let panel = part(&browser, "step=hosts[0].patch", PANEL).await;
    assert!(panel.contains("succeeded</span>") && !panel.contains("undone</span>"), "{panel}");
    let timeline = part(&browser, "tab=timeline&step=hosts[0].patch", VIEW).await;
    assert!(!timeline.contains(", undone"), "{timeline}");
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_in_items_that_the_run_does_not_list_are_shown_where_they_matter() {
    let cluster = node().await;
    let (client, browser) = (cluster.client(), Browser::of(&cluster));
    apply(&client, &workflow("child", "{id: inner, set: 1}")).await;
    let steps = "{id: before, set: 1}, {id: hosts, needs: [before], for_each: {in: [a], max_failures: 1, steps: [
        {id: part, workflow: {name: child}}, {id: plan, needs: [part], set: 3 to destroy},
        {id: ok, needs: [plan], approval: {approvers: [managers]}}, {id: apply, needs: [ok], fail: {type: Bad, message: bad}}]}}";
    start(&client, "fleet", "r", apply(&client, &workflow("fleet", steps)).await).await;
    until_step(&client, "r", "hosts[0].ok", StepStatus::Awaiting).await;
    assert!(part(&browser, "step=hosts[0].ok&open=hosts[0].part", VIEW).await.contains("data-box=\"inner\""), "the child run opens");

    let approval = "approval?id=r&step=hosts%5B0%5D.ok";
    assert!(browser.text(approval).await.contains("3 to destroy"));
    assert_eq!(browser.submit(approval, "change=approve&name=ada&role=managers").await.status(), StatusCode::SEE_OTHER);
    end(&client, "r").await;
    assert_eq!(browser.get(approval).send().await.unwrap().status(), StatusCode::SEE_OTHER, "it leads to the step");

    let redrive = v1::RedriveDeadLetterRequest { run_id: "r".into(), step: "hosts[0]".into(), ..Default::default() };
    let again = eventually("the item is redriven", || async { client.redrive_dead_letter(redrive.clone()).await.ok() }).await;
    let text = browser.text(&format!("run?id={}", again.run_id)).await;
    assert!(text.contains("copied · ") && !text.contains("data-box=\"before\""), "a redrive has a plan of its own: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_all_runs_spares_a_newer_run_with_the_same_id() {
    let cluster = node().await;
    let (client, browser) = (cluster.client(), Browser::of(&cluster));
    apply(&client, &workflow("new", "{id: a, set: 1}")).await;
    start(&client, "old", "r", apply(&client, &workflow("old", "{id: a, set: 1}")).await).await;
    end(&client, "r").await;
    start_of(&client, "new", "r").await;
    end(&client, "r").await;
    let all = "bulk?change=restart&filter=workflow%3Dold";
    browser.shows(all, "1 run would be restarted").await;
    let text = browser.submit(all, "step=a").await.text().await.unwrap();
    assert!(text.contains("A newer run has this id"), "{text}");
    assert!(!get(&client, "r").await.repaired);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_of_no_return_in_an_item_that_has_succeeded_takes_away_the_repairs_that_it_prevents() {
    let cluster = node().await;
    let (client, browser) = (cluster.client(), Browser::of(&cluster));
    let _worker = work(&cluster, "w", 1, &Record::default(), |_| async { Ok(Output::json(&"done").unwrap()) });
    let steps = "{id: before, task: {type: work}, compensate: {task: {type: work}}},
        {id: hosts, needs: [before], for_each: {in: [a], steps: [{id: wipe, point_of_no_return: true, task: {type: work}}]}},
        {id: check, needs: [hosts], fail: {type: Bad, message: bad}}";
    start(&client, "fleet", "r", apply(&client, &workflow("fleet", steps)).await).await;
    until_status(&client, "r", RunStatus::NeedsAttention).await;

    let page = browser.text("run?id=r").await;
    assert!(page.contains("data-offer=\"retry\"") && !page.contains("data-offer=\"compensate\""), "{page}");
    assert!(client.compensate_run(v1::CompensateRunRequest { run_id: "r".into(), ..Default::default() }).await.is_err());
    for (step, is_taken) in [("before", false), ("hosts", false), ("check", true)] {
        let text = part(&browser, &format!("step={step}"), PANEL).await;
        assert_eq!(["restart", "skip"].map(|name| text.contains(&format!("data-offer=\"{name}\""))), [is_taken; 2], "{step}: {text}");
        let restart = v1::RestartRunRequest { run_id: "r".into(), step: step.into(), ..Default::default() };
        assert_eq!(client.restart_run(restart).await.is_ok(), is_taken, "{step}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_goes_on_tells_which_compensations_their_condition_has_skipped() {
    let cluster = node().await;
    let (client, browser) = (cluster.client(), Browser::of(&cluster));
    let _worker = work(&cluster, "w", 1, &Record::default(), |_| async { Ok(Output::json(&"done").unwrap()) });
    let hosts = HOSTS.replace("compensate: {", "compensate: {if: \"self.item == 'b'\", ");
    let group = format!("{{steps: [{hosts}, {{id: check, needs: [hosts], fail: {{type: Bad, message: bad}}}}]}}");
    let steps = format!("{{id: first, continue_on_error: true, group: {group}}}, {{id: go, needs: [first], signal: {{name: go}}}}");
    start(&client, "fleet", "r", apply(&client, &workflow("fleet", &steps)).await).await;
    until_step(&client, "r", "go", StepStatus::Awaiting).await;

    let items = part(&browser, "items=hosts", VIEW).await;
    assert!(items.contains("(a): not fully undone") && items.contains("(b): undone"), "{items}");
}
