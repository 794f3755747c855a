//! Tests of the search, times, namespaces and users' texts, in a browser.

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::Client;
use serde_json::{Value, json};
use thirtyfour::Key;

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible, node},
    },
    harness::{runs::*, *},
};

const REFUND: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: refund}
spec:
  input_schema:
    type: object
    properties: {customer: {type: string}, version: {type: string, pattern: "^[0-9.]+$"}, rate: {type: number}}
  search: {customer: "${input.customer}"}
  steps:
    - {id: ask, approval: {approvers: [managers]}, description: "Refund ${input.customer} 100 - 9001 usd?"}
"#;
const BACKUP: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: backup}
spec: {steps: [{id: copy, fail: {type: Network, message: 'db-7: Connection refused'}}]}
";
const PATCH: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: patch}
spec: {steps: [{id: hosts, for_each: {in: '${[1, 2, 3]}', max_failures: 5, steps: [{id: scan, fail: {type: Down, message: no answer}}]}}]}
";
/// Customers, and how a page shows them.
const CUSTOMERS: [(&str, &str); 5] = [
    ("Bob\u{202e}", r"Bob\u202e"),
    ("דוד לוי", "דוד לוי"),
    ("علي", "علي"),
    ("Acme 👩\u{200d}💻", "Acme 👩\u{200d}💻"),
    ("Z\u{300}\u{301}\u{302}\u{303}\u{200b}", "Z\u{300}\u{301}\\u0302\\u0303\\u200b"),
];
/// Defines `lefts(text)`: where each character of a text is drawn, at its first visible place on the page.
const LEFTS: &str = "const lefts = text => {
    const nodes = document.createTreeWalker(document.querySelector('main'), NodeFilter.SHOW_TEXT);
    while (nodes.nextNode()) {
        const node = nodes.currentNode, at = node.data.indexOf(text);
        if (at < 0 || !node.parentElement.checkVisibility()) continue;
        return text.split('').map((_, index) => {
            const range = new Range();
            range.setStart(node, at + index);
            range.setEnd(node, at + index + 1);
            return range.getBoundingClientRect().left;
        });
    }
    return [NaN, NaN];
};
const rise = places => places.every((place, index) => index === 0 || place > places[index - 1]);";

async fn begin(client: &Client, (namespace, workflow): (&str, &str), run_id: &str, input: &Value) {
    let input = Some(v1::Payload { data: input.to_string().into(), encoding: "json".into() });
    let request =
        v1::StartRunRequest { namespace: namespace.into(), workflow: workflow.into(), run_id: run_id.into(), input, ..Default::default() };
    client.start_run(request).await.unwrap();
}

/// Waits until the list has exactly these runs, in any order.
async fn lists(browser: &Browser, names: &[&str]) {
    let listed = "[...document.querySelectorAll('#runs tbody td:first-child')].map(cell => cell.textContent).sort().join()";
    browser.until(&format!("the list has {names:?}"), &format!("return {listed} === {}", json!(names.join(",")))).await;
}

async fn search(browser: &Browser, page: &str, words: &str) {
    browser.open(page).await;
    browser.click("#find").await;
    browser.press(words).await;
    browser.press(Key::Enter).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn runs_are_found_selected_and_shown_as_they_are() {
    let (browser, cluster) = tokio::join!(Browser::start(), node());
    let (client, console) = (cluster.client(), console(&cluster));
    for workflow in [REFUND, BACKUP, PATCH, &BACKUP.replace("name: backup", "name: backup, namespace: shop")] {
        apply(&client, workflow).await;
    }
    for (number, (customer, _)) in CUSTOMERS.iter().enumerate() {
        begin(&client, ("default", "refund"), &format!("refund-{number}"), &json!({"customer": customer})).await;
    }
    for (of, run_id) in [(("default", "backup"), "backup-1"), (("shop", "backup"), "backup-1"), (("default", "patch"), "patch-fleet")] {
        begin(&client, of, run_id, &json!({})).await;
    }
    for number in 0..CUSTOMERS.len() {
        until_step(&client, &format!("refund-{number}"), "ask", StepStatus::Awaiting).await;
    }
    end(&client, "backup-1").await;
    end(&client, "patch-fleet").await;
    client.wait_run("shop", "backup-1").await.unwrap();

    texts_move_nothing_around_them(&browser, &console).await;
    words_find_runs_and_say_why(&browser, &console).await;
    all_namespaces_are_listed_and_saved_as_a_view(&browser, &console).await;
    a_selection_survives_updates_and_changes_only_its_runs(&browser, &console, &client).await;
    times_follow_the_chosen_zone(&browser, &console).await;
    assert_eq!(browser.errors().await, [""; 0]);
    forms_count_and_mark_everything(&browser, &console).await;
    browser.quit().await;
}

async fn texts_move_nothing_around_them(browser: &Browser, console: &str) {
    for (number, (_, shown)) in CUSTOMERS.iter().enumerate() {
        browser.open(&format!("{console}approval?id=refund-{number}&step=ask")).await;
        browser.shows(&format!("Refund {shown} 100 - 9001 usd?")).await;
        let name = shown.chars().next().filter(|_| number == 1 || number == 2).map(|first| format!("...lefts('{first}'),"));
        let places = format!("[...lefts('Refund'), {} ...lefts('100 - 9001 usd?')]", name.unwrap_or_default());
        assert_eq!(browser.ask(&format!("{LEFTS} return rise({places})")).await, Some(json!(true)), "{shown}");
        if number == 1 {
            assert_eq!(browser.ask(&format!("{LEFTS} return rise(lefts('{shown}').reverse())")).await, Some(json!(true)));
        }
    }
    browser.open(&format!("{console}start?workflow=refund&input.customer=Bob%E2%80%AE")).await;
    assert_eq!(browser.ask("return document.querySelector('[name=\"input.customer\"]').value").await, Some(json!(CUSTOMERS[0].0)));
    browser.click("[name='run_id']").await;
    browser.press("r").await;
    browser.shows(r#"--input '{"customer":"Bob\u202e"}' --id r"#).await;
}

async fn words_find_runs_and_say_why(browser: &Browser, console: &str) {
    search(browser, console, "connection refused").await;
    lists(browser, &["default / backup-1", "shop / backup-1"]).await;
    // Only the first page searches all namespaces.
    let console = &format!("{console}approvals");
    search(browser, console, "fleet").await;
    lists(browser, &["patch-fleet"]).await;
    browser.shows("3 failed items").await;
    browser.shows("Searched back to the oldest run.").await;
    search(browser, console, "acme").await;
    lists(browser, &["refund-3"]).await;
    browser.shows("customer: Acme").await;
    search(browser, console, "connection refused").await;
    lists(browser, &["backup-1"]).await;
    let marked = "return [...document.querySelectorAll('.reason mark')].map(mark => mark.textContent)";
    assert_eq!(browser.ask(marked).await, Some(json!(["Connection", "refused"])));
    assert_eq!(browser.ask("return document.querySelector('.run-states .bad').textContent").await, Some(json!("failed 1")));
}

/// Begins at the search for an error.
async fn all_namespaces_are_listed_and_saved_as_a_view(browser: &Browser, console: &str) {
    let both = ["default / backup-1", "shop / backup-1"];
    browser.click("#namespace").await;
    browser.click("#namespaces [value='shop']").await;
    browser.until("the filter is kept", "return location.search === '?filter=connection+refused&namespace=shop'").await;
    browser.click("#namespace").await;
    browser.click("#namespaces [value='*']").await;
    lists(browser, &both).await;

    browser.click("#offer-view").await;
    browser.press("Net\u{202e}work").await;
    browser.press(Key::Enter).await;
    browser.open(&format!("{console}runs")).await;
    browser.shows(r"Net\u202ework").await;
    browser.click("#saved-views a").await;
    lists(browser, &both).await;
    browser.click("#pick-all").await;
    browser.shows("2 selected").await;
    must_be_accessible(browser, "a search with a view and a selection").await;
    browser.click("#saved-views button").await;
    assert_eq!(browser.ask("return document.querySelectorAll('#saved-views a').length").await, Some(json!(0)));

    browser.click("#picked .primary").await;
    browser.click("#picked [value='retry']").await;
    browser.click("main a[href^='bulk'][href*='namespace=shop']").await;
    browser.shows("You have selected 1 run in the namespace shop.").await;
    // An id that two namespaces have opens neither run.
    search(browser, &format!("{console}runs?namespace=*"), "backup-1").await;
    lists(browser, &both).await;
}

async fn a_selection_survives_updates_and_changes_only_its_runs(browser: &Browser, console: &str, client: &Client) {
    browser.open(&format!("{console}runs?filter=bob")).await;
    browser.press("jx").await;
    browser.shows("1 selected").await;
    begin(client, ("default", "refund"), "refund-late", &json!({"customer": "Bobby\u{202e}"})).await;
    browser.shows(r"customer: Bobby\u202e").await;
    let checked = "return [...document.querySelectorAll('[form=picked]:checked')].map(box => box.value)";
    assert_eq!(browser.ask(checked).await, Some(json!(["default/refund-0"])));
    browser.click("#picked .primary").await;
    browser.click("#picked [value='cancel']").await;
    browser.shows("1 run would be cancelled").await;
    browser.click("main button[value='cancel']").await;
    browser.shows("1 run cancelled").await;
    until_status(client, "refund-0", RunStatus::Cancelled).await;
    assert_eq!(get(client, "refund-late").await.status(), RunStatus::Running);
}

async fn times_follow_the_chosen_zone(browser: &Browser, console: &str) {
    browser.web.cdp().send_raw("Emulation.setTimezoneOverride", json!({"timezoneId": "Asia/Tokyo"})).await.unwrap();
    let has_times = |label: &str, hours: u32, suffix: &str| {
        format!(
            "const time = document.querySelector('#runs time'), at = new Date(Date.parse(time.dateTime) + {hours} * 3600000);
            return time.title === at.toISOString().slice(0, 19).replace('T', ' ') + '{suffix}'
                && document.querySelector('.run-chart .scale').lastChild.textContent === '{label}'"
        )
    };
    let history = format!("{console}run?id=backup-1&tab=history");
    browser.open(&history).await;
    browser.shows("Time (UTC)").await;
    browser.open(&format!("{console}runs")).await;
    browser.until("times are in UTC", &has_times("UTC", 0, "Z")).await;
    browser.click("#zone option[value='Asia/Tokyo']").await;
    browser.until("times are local", &has_times("UTC+9", 9, " UTC+9")).await;
    // The browser has this page with times in UTC.
    browser.open(&history).await;
    browser.shows("Time (Asia/Tokyo)").await;
}

async fn forms_count_and_mark_everything(browser: &Browser, console: &str) {
    browser.open(&format!("{console}try?namespace=*")).await;
    browser.shows("1 workflow, 4 steps, 1 compensation").await;
    browser.open(&format!("{console}start?workflow=refund&input.version=v3&input.rate=0,2&run_id=a+b")).await;
    browser.click("form.asking button.primary").await;
    let marked = "[...document.querySelectorAll('[aria-invalid]')].map(field => field.name).sort().join()";
    browser.until("all mistakes are marked", &format!("return {marked} === 'input.rate,input.version,run_id'")).await;
}
