//! Makes each repair through the pages in a real browser, and checks its effect through the API.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use quorus_proto::v1::{self, CompensationState, RunStatus, StepStatus};
use quorus_sdk::{Client, Output, TaskContext, TaskError};
use serde_json::{Value, json};
use thirtyfour::{By, Key};

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible, node, picture, start_of},
    },
    harness::{runs::*, *},
};

/// The step `deploy` fails while the host is down.
const ROLLOUT: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: rollout}
spec:
  on_failure: hold
  steps:
    - {id: build, task: {type: work}}
    - {id: migrate, needs: [build], task: {type: work}, compensate: {task: {type: work}}}
    - {id: deploy, needs: [migrate], task: {type: work}, with: {needs_host: true}, retry: {max_attempts: 1}}
    - {id: announce, needs: [deploy], set: '${steps.deploy.output}'}
";

const SCAN: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: scan}
spec:
  steps:
    - id: hosts
      for_each: {in: [a], max_failures: 1, steps: [{id: look, task: {type: work}, with: {needs_host: true}, retry: {max_attempts: 1}}]}
";

const WAITS: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: waits}
spec: {steps: [{id: go, signal: {name: go}}], output: '${steps.go.output}'}
";

/// The budget is used up after the first step.
const TRAIN: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: train}
spec:
  budget: {unit: usd, limit: 1}
  steps: [{id: first, task: {type: work}}, {id: second, needs: [first], task: {type: work}}]
";

const OPEN: &str = "dialog.offer:popover-open";

/// A person at the console.
struct Person {
    browser: Browser,
    console: String,
}

impl Person {
    async fn visit(&self, page: &str) {
        self.browser.open(&format!("{}{page}", self.console)).await;
    }

    /// Opens the dialog of a change. Its button may be in a menu, and an update may replace it.
    async fn ask_for(&self, change: &str) {
        let web = &self.browser.web;
        eventually(&format!("the dialog of {change} opens"), || async {
            if web.find(By::Css(format!("{OPEN} [value={change}]"))).await.is_ok() {
                return Some(());
            }
            if web.find(By::Css(format!("[data-offer={change}]"))).await.ok()?.click().await.is_err() {
                web.find(By::Css(format!(".offers:has([data-offer={change}]) > [data-offer=more]"))).await.ok()?.click().await.ok()?;
            }
            None
        })
        .await;
    }

    async fn fill(&self, field: &str, text: &str) {
        let field = self.browser.web.find(By::Css(format!("{OPEN} [name={field}]"))).await.unwrap();
        field.clear().await.unwrap();
        field.send_keys(text).await.unwrap();
    }

    /// The text of a part of the open dialog, without repeated spaces.
    async fn reads(&self, part: &str) -> String {
        let text = self.browser.ask(&format!("return document.querySelector('{OPEN} {part}').textContent")).await.unwrap();
        text.as_str().unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Clicks on a button, and waits for the next page.
    async fn send(&self, button: &str) {
        self.browser.ask("window.isOldPage = true").await;
        self.browser.click(button).await;
        self.browser.until(&format!("{button} leads to the next page"), "return !window.isOldPage").await;
    }

    async fn confirm(&self) {
        self.send(&format!("{OPEN} [name=change]")).await;
    }

    /// Makes a change on the present page.
    async fn change(&self, change: &str, fields: &[(&str, &str)]) {
        self.ask_for(change).await;
        for (field, text) in fields {
            self.fill(field, text).await;
        }
        self.confirm().await;
    }
}

fn value(payload: Option<&v1::Payload>) -> Value {
    serde_json::from_slice(&payload.unwrap().data).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn every_repair_is_made_through_its_page() {
    let cluster = node().await;
    let person = Person { browser: Browser::start().await, console: console(&cluster) };
    let client = cluster.client();
    let is_up = Arc::new(AtomicBool::new(false));
    let host = is_up.clone();
    let _worker = work(&cluster, "w", 4, &Record::default(), move |context: TaskContext| {
        context.add_usage("usd", 1.0);
        let fails = context.input::<Value>().is_ok_and(|input| input["needs_host"] == true) && !host.load(Ordering::SeqCst);
        async move { if fails { Err(TaskError::failed("HostDown", "no answer")) } else { Ok(Output::json(&"done").unwrap()) } }
    });
    for workflow in [ROLLOUT, SCAN, WAITS, TRAIN] {
        apply(&client, workflow).await;
    }
    for run_id in ["rollout-1", "rollout-2", "rollout-3"] {
        let input = Some(v1::Payload { data: r#"{"version":"1.2.3","hosts":[1,null]}"#.into(), encoding: "json".into() });
        let labels = [("ticket".to_owned(), "OPS-7".to_owned())].into();
        let start = v1::StartRunRequest { workflow: "rollout".into(), run_id: run_id.into(), input, labels, ..Default::default() };
        client.start_run(start).await.unwrap();
        until_status(&client, run_id, RunStatus::NeedsAttention).await;
    }
    start_of(&client, "scan", "scan-1").await;
    end(&client, "scan-1").await;

    restart_and_skip(&person, &client).await;
    is_up.store(true, Ordering::SeqCst);
    migrate_retry_and_start_again(&person, &client).await;
    redrive(&person, &client).await;
    steer_active_runs(&person, &client).await;
    backfill(&person, &client).await;
    override_an_objective_and_a_calendar(&person, &client).await;
    undo_and_stop(&person, &client).await;
    person.browser.quit().await;
}

async fn restart_and_skip(person: &Person, client: &Client) {
    let browser = &person.browser;
    person.visit("run?id=rollout-1&step=migrate").await;
    person.ask_for("restart").await;
    assert_eq!(person.reads(".effects").await, "Undone first migrate Executed again migrate deploy Then announce Results kept build");
    person.fill("reason", "it's repaired").await;
    assert_eq!(person.reads(".command-line code").await, r"quorus runs restart rollout-1 --from migrate --reason 'it'\''s repaired'");
    must_be_accessible(browser, "the dialog of a restart").await;
    picture(browser, "restart").await;
    assert!(get(client, "rollout-1").await.repairs.is_empty(), "nothing is changed before the confirmation");
    person.confirm().await;
    let run = until_status(client, "rollout-1", RunStatus::NeedsAttention).await;
    assert_eq!(["build", "migrate", "deploy"].map(|id| step(&run, id).generation), [0, 1, 1], "as the dialog has said");
    assert_eq!(run.repairs[0].reason, "it's repaired");

    // Neither a refusal nor an update of the page closes the dialog, or loses what was typed.
    person.visit("run?id=rollout-1&step=deploy").await;
    person.ask_for("skip").await;
    person.fill("value", "by hand").await;
    person.fill("reason", "deployed by hand").await;
    browser.click(&format!("{OPEN} [name=change]")).await;
    browser.shows("The output is not JSON").await;
    client.annotate_run(v1::AnnotateRunRequest { run_id: "rollout-1".into(), text: "looking".into(), ..Default::default() }).await.unwrap();
    browser.ask("document.addEventListener('quorus:update', () => window.wasUpdated = true)").await;
    browser.until("the page is updated", "return window.wasUpdated === true").await;
    assert_eq!(browser.ask(&format!("return document.querySelector('{OPEN} [name=value]').value")).await, Some(json!("by hand")));
    // The update replaces the dialog when it is closed. The new one has the text, too.
    browser.ask(&format!("window.oldDialog = document.querySelector('{OPEN}')")).await;
    browser.press(Key::Escape).await;
    browser.until("the dialog is replaced", "return !window.oldDialog.isConnected").await;
    person.change("skip", &[("value", r#""by hand""#)]).await;
    let run = until_status(client, "rollout-1", RunStatus::Succeeded).await;
    assert_eq!((value(step(&run, "announce").output.as_ref()), run.repairs[1].reason.as_str()), (json!("by hand"), "deployed by hand"));
}

async fn migrate_retry_and_start_again(person: &Person, client: &Client) {
    apply(client, &ROLLOUT.replace("'${steps.deploy.output}'", "corrected")).await;
    person.visit("run?id=rollout-2").await;
    person.change("migrate", &[]).await;
    person.change("retry", &[]).await;
    let run = until_status(client, "rollout-2", RunStatus::Succeeded).await;
    assert_eq!((run.workflow_version, value(step(&run, "announce").output.as_ref())), (2, json!("corrected")));

    person.visit("run?id=rollout-2").await;
    person.send("[data-offer=again]").await;
    person.browser.click("[name=run_id]").await;
    person.browser.press("rollout-4").await;
    person.send("main form button.primary").await;
    let again = get(client, "rollout-4").await;
    assert_eq!((value(again.input.as_ref()), again.labels), (value(run.input.as_ref()), run.labels));
}

async fn redrive(person: &Person, client: &Client) {
    person.visit("deadletters").await;
    person.change("redrive", &[]).await;
    let address = person.browser.web.current_url().await.unwrap();
    let (_, child) = address.query_pairs().find(|(name, _)| name == "id").unwrap();
    let run = until_status(client, &child, RunStatus::Succeeded).await;
    assert_eq!(run.parent.unwrap().run_id, "scan-1");
}

async fn steer_active_runs(person: &Person, client: &Client) {
    start_of(client, "waits", "waits-1").await;
    until_step(client, "waits-1", "go", StepStatus::Awaiting).await;
    person.visit("run?id=waits-1&step=go").await;
    person.change("pause", &[]).await;
    assert!(get(client, "waits-1").await.paused);
    person.change("resume", &[]).await;
    assert!(!get(client, "waits-1").await.paused);

    // The form reaches the node twice, as after a double click without scripts.
    person.ask_for("annotate").await;
    person.fill("text", "<b>called</b> the vendor").await;
    let form = format!("const form = document.querySelector('{OPEN} form'), data = new FormData(form, form.elements.change)");
    let send = "fetch(form.action, {method: 'POST', body: new URLSearchParams(data)}).then(answer => done(answer.ok))";
    assert_eq!(person.browser.wait_for(&format!("{form}; {send}")).await, json!(true));
    person.confirm().await;
    let history = client.run_history(v1::GetRunHistoryRequest { run_id: "waits-1".into(), ..Default::default() }).await.unwrap();
    let notes = history.events.iter().filter(|event| event.r#type() == v1::EventType::RunAnnotated);
    assert_eq!(notes.map(|event| event.reason.as_str()).collect::<Vec<_>>(), ["<b>called</b> the vendor"]);

    person.change("signal", &[("payload", "[7]")]).await;
    assert_eq!(value(end(client, "waits-1").await.output.as_ref()), json!([7]));

    start_of(client, "train", "train-1").await;
    eventually("the budget is used up", || async { get(client, "train-1").await.budget.filter(|budget| budget.exceeded) }).await;
    person.visit("run?id=train-1").await;
    person.change("resume", &[("raise_budget", "2")]).await;
    assert_eq!(until_status(client, "train-1", RunStatus::Succeeded).await.budget.unwrap().limit, 3.0);
}

async fn backfill(person: &Person, client: &Client) {
    let yaml = "api_version: quorus/v1\nkind: Schedule\nmetadata: {name: yearly}\nspec: {cron: '0 0 1 1 *', run: {workflow: waits}}";
    let schedule = Some(quorus_language::read_resource(yaml, "schedule.yaml", "Schedule").unwrap());
    client.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() }).await.unwrap();
    let state = async || client.get_schedule(v1::GetScheduleRequest { name: "yearly".into(), ..Default::default() }).await.unwrap();
    person.visit("schedules?schedule=yearly").await;
    person.change("preview", &[("from", "2020-01-01"), ("until", "2024-01-01")]).await;
    person.browser.shows("5 runs would be started").await;
    assert!(state().await.recent.is_empty());
    person.send("[value=backfill]").await;
    // The runs follow one another, and the first one waits.
    let first = eventually("a run is started", || async { state().await.active_runs.pop() }).await;
    assert!(first.starts_with("yearly-20200101"), "{first}");
    person.change("cancel_backfill", &[]).await;
    let after = state().await;
    assert_eq!((after.backfills.len(), after.skipped_total), (0, 4));

    client.terminate_run(v1::TerminateRunRequest { run_id: first, ..Default::default() }).await.unwrap();
    person.browser.until("the firing has the result of its run", "return firings.innerText.includes('terminated')").await;
}

async fn override_an_objective_and_a_calendar(person: &Person, client: &Client) {
    let yaml = "api_version: quorus/v1\nkind: Slo\nmetadata: {name: rollouts}\nspec: {workflows: [rollout], objective: 99, when_spent: hold_changes}";
    let slo = Some(quorus_language::read_resource(yaml, "slo.yaml", "Slo").unwrap());
    client.apply_slo(v1::ApplySloRequest { slo, principal: None }).await.unwrap();
    let of_objective = async || client.list_slos(v1::ListSlosRequest::default()).await.unwrap().slos.remove(0).overridden;
    person.visit("objectives?slo=rollouts").await;
    person.change("override", &[("lasts", "2h"), ("reason", "the fix")]).await;
    let made = of_objective().await.unwrap();
    assert_eq!((made.reason.as_str(), made.until.unwrap().seconds - made.since.unwrap().seconds), ("the fix", 7200));
    person.change("end", &[]).await;
    assert_eq!(of_objective().await, None);

    let yaml = "api_version: quorus/v1\nkind: Calendar\nmetadata: {name: freeze}\nspec: {days: ['2020-12-24'], hold_changes: true}";
    let calendar = Some(quorus_language::read_resource(yaml, "calendar.yaml", "Calendar").unwrap());
    client.apply_calendar(v1::ApplyCalendarRequest { calendar, principal: None }).await.unwrap();
    person.visit("schedules").await;
    person.change("override", &[("reason", "an urgent patch")]).await;
    let freeze = client.list_calendars(v1::ListCalendarsRequest::default()).await.unwrap().calendars.remove(0);
    assert_eq!(freeze.overridden.unwrap().reason, "an urgent patch");
}

async fn undo_and_stop(person: &Person, client: &Client) {
    person.visit("run?id=rollout-3").await;
    person.change("compensate", &[]).await;
    let run = until_status(client, "rollout-3", RunStatus::Failed).await;
    assert_eq!(step(&run, "migrate").compensation(), CompensationState::Completed);

    for run_id in ["waits-2", "waits-3"] {
        start_of(client, "waits", run_id).await;
    }
    person.visit("run?id=waits-2").await;
    person.change("cancel", &[]).await;
    until_status(client, "waits-2", RunStatus::Cancelled).await;

    // Dialogs need no script.
    person.browser.web.cdp().send_raw("Emulation.setScriptExecutionDisabled", json!({"value": true})).await.unwrap();
    person.visit("run?id=waits-3").await;
    person.ask_for("terminate").await;
    person.fill("reason", "stuck").await;
    person.browser.click(&format!("{OPEN} [name=change]")).await;
    assert_eq!(until_status(client, "waits-3", RunStatus::Terminated).await.stopped_by.unwrap().reason, "stuck");
}
