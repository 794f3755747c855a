//! Tests of the web console in a real browser. They are skipped if Chromium is not installed. The check for
//! accessibility also needs axe.

use std::path::Path;

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{HeaderName, header},
    response::{Html, Response},
    routing,
};
use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::Client;
use serde_json::{Value, json};
use thirtyfour::Key;

use crate::{
    console::{
        browser::Browser,
        forms::{FAILOVER, begin, secure},
        pages::start_many,
        showcase::{Showcase, wants_pictures},
    },
    harness::{runs::*, *},
};

/// A workflow whose runs wait for an approval.
const RELEASE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: release, description: Brings a version to production., labels: {team: payments}}
spec:
  steps:
    - {id: build, set: built}
    - {id: test, needs: [build], set: tested}
    - {id: sign_off, needs: [test], approval: {approvers: [release_managers], required: 1}, timeout: 4h}
    - {id: deploy, needs: [sign_off], set: deployed}
";

/// A node whose console allows changes, and which accepts approvals without a verified identity.
pub async fn node() -> Cluster {
    Cluster::start_with(1, &[("QUORUS_CONSOLE", "write"), ("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await
}

/// The address of the console of a node.
pub fn console(cluster: &Cluster) -> String {
    format!("http://{}/ui/", cluster.http_address(1))
}

pub async fn start_of(client: &Client, workflow: &str, run_id: &str) {
    let request = v1::StartRunRequest { workflow: workflow.into(), run_id: run_id.into(), ..Default::default() };
    client.start_run(request).await.unwrap();
}

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

/// Checks the accessibility of the page with axe.
pub async fn must_be_accessible(browser: &Browser, page: &str) {
    browser.ask(&axe()).await;
    assert_eq!(serious_problems(browser, json!({})).await, json!([]), "{page}");
}

/// The script of axe.
fn axe() -> String {
    let home = std::env::var_os("HOME").unwrap_or_default();
    std::fs::read_to_string(Path::new(&home).join(".cache/quorus/axe/node_modules/axe-core/axe.min.js"))
        .expect("scripts/axe.sh has installed axe")
}

/// Runs axe, which the page must have, with these options.
async fn serious_problems(browser: &Browser, mut options: Value) -> Value {
    // Describing the elements that pass would take much of the time.
    options["resultTypes"] = json!(["violations"]);
    let is_serious = "problem => ['serious', 'critical'].includes(problem.impact)";
    let tell = "problem => [problem.id, ...problem.nodes.map(node => node.html)]";
    browser.wait_for(&format!("axe.run({options}).then(found => done(found.violations.filter({is_serious}).map({tell})))")).await
}

/// Writes a picture for the manual if the environment has `QUORUS_PICTURES`.
pub async fn picture(browser: &Browser, name: &str) {
    if wants_pictures() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operate/console");
        std::fs::create_dir_all(&folder).unwrap();
        browser.web.screenshot(&folder.join(name).with_extension("png")).await.unwrap();
    }
}

/// The pages and views that are not in the menu. Their runs are those of [`Showcase`].
const PAGES: [&str; 17] = [
    "run?id=release-2.14.0",
    "run?id=release-2.14.0&tab=timeline&step=push&show=attempts",
    "run?id=release-2.14.0&tab=logs&step=build&show=files",
    "run?id=release-2.14.1&tab=steps",
    "run?id=renew-pay&tab=history&show=details",
    "run?id=patch-fleet&items=hosts&step=hosts",
    "run?id=failover-7&tab=data&step=promote",
    "approval?id=release-2.14.1&step=sign_off",
    "start?workflow=failover",
    "workflow?name=release",
    "workflow?name=failover&tab=definition",
    "workflow?name=failover&tab=versions",
    "failures",
    "bulk?change=cancel&filter=status%3Dopen",
    "schedules?schedule=weekly-patches",
    "queues?queue=default",
    "policies?policy=no-prereleases",
];

/// The pictures of the manual: page, name, and a text that the page must have by then.
const PICTURES: [(&str, &str, &str); 5] = [
    ("./", "now", "renew-pay"),
    ("runs", "runs", "release-2.14.0"),
    ("run?id=release-2.14.0", "run", "Usually takes"),
    ("workflow?name=release", "workflow", "healthy"),
    ("start?workflow=failover&input.region=eu-west&input.replicas=2", "start", "Replicas"),
];

/// Opens a page, and waits until its scripts have drawn its graph, if it has one.
async fn open_drawn(browser: &Browser, address: &str) {
    browser.open(address).await;
    browser.until(&format!("the graph of {address} is drawn"), "return !document.querySelector('.graph:not(.graph-drawn)')").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn every_page_works_without_other_hosts_in_light_and_dark() {
    let cluster = node().await;
    let client = cluster.client();
    apply(&client, &FAILOVER.replace("set: drained", "set: empty")).await;
    apply(&client, FAILOVER).await;
    begin(&client, "failover-7").await;
    client.signal_run(v1::SignalRunRequest { run_id: "failover-7".into(), name: "confirm".into(), ..Default::default() }).await.unwrap();
    end(&client, "failover-7").await;
    let (browser, _showcase) = tokio::join!(Browser::start(), Showcase::fill(&cluster));
    let console = console(&cluster);

    browser.open(&console).await;
    browser.shows("renew-pay").await;
    browser.shows("sign_off").await;
    let menu = browser.ask("return [...document.querySelectorAll('header nav a')].map(link => link.getAttribute('href'))").await.unwrap();
    let menu: Vec<String> = serde_json::from_value(menu).unwrap();
    assert!(menu.len() >= 13, "{menu:?}");
    for (page, name, text) in PICTURES.into_iter().filter(|_| wants_pictures()) {
        open_drawn(&browser, &format!("{console}{page}")).await;
        browser.shows(text).await;
        picture(&browser, name).await;
    }

    // Each page is loaded only once, and axe is sent only once, to save time.
    browser.web.cdp().send_raw("Page.addScriptToEvaluateOnNewDocument", json!({"source": axe()})).await.unwrap();
    let mut problems = Vec::new();
    for page in menu.iter().map(String::as_str).chain(PAGES) {
        browser.prefer("light").await;
        browser.resize(1440, 900).await;
        open_drawn(&browser, &format!("{console}{page}")).await;
        problems.push((page, "light", serious_problems(&browser, json!({})).await));

        // The dark page differs only in its colours.
        browser.prefer("dark").await;
        let colours = json!({"runOnly": ["color-contrast", "link-in-text-block"]});
        problems.push((page, "dark", serious_problems(&browser, colours).await));

        // Wide tables and graphs are scrolled by themselves.
        browser.resize(390, 800).await;
        let fits = "return innerWidth === 390 && document.documentElement.scrollWidth <= document.documentElement.clientWidth";
        browser.until(&format!("{page} is not wider than a phone"), fits).await;

        let strange =
            "return performance.getEntriesByType('resource').map(file => file.name).filter(name => !name.startsWith(location.origin))";
        assert_eq!(browser.ask(strange).await.unwrap(), json!([]), "{page}");
        assert_eq!(browser.errors().await, [""; 0], "{page}");
        if page.contains("tab=data") {
            browser.shows("<script>alert(1)</script>").await;
        }
    }
    problems.retain(|(_, _, found)| *found != json!([]));
    assert!(problems.is_empty(), "{:#}", json!(problems));
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn the_keyboard_is_enough_and_nothing_is_lost_on_the_way_back() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    apply(&client, FAILOVER).await;
    browser.open(&format!("{}runs", console(&cluster))).await;
    browser.ask("window.first = true").await;
    begin(&client, "failover-1").await;
    browser.shows("failover-1").await;
    assert_eq!(browser.ask("return window.first").await, Some(json!(true)), "the run appeared without a reload");

    // Find it, and open it.
    let shows_view = |title: &str| format!("return document.querySelector('#views [aria-current]')?.textContent === '{title}'");
    browser.press("/").await;
    browser.press("id=failover-*").await;
    browser.press(Key::Enter).await;
    browser.until("the filter is in the address", "return location.search.includes('failover-')").await;
    browser.press("j").await;
    browser.press(Key::Enter).await;
    browser.until("the run is open", "return location.pathname.endsWith('/run')").await;
    browser.tab_to("a[href*='tab=history']").await;
    browser.press(Key::Enter).await;
    browser.until("the history is shown", &shows_view("History")).await;
    browser.web.back().await.unwrap();
    browser.until("the graph is shown", &shows_view("Graph")).await;
    browser.web.back().await.unwrap();
    browser.until("the filter is there again", "return document.getElementById('filter')?.value === 'id=failover-*'").await;
    browser.shows("failover-1").await;
    browser.web.forward().await.unwrap();
    browser.web.forward().await.unwrap();
    browser.until("the history is there again", &shows_view("History")).await;

    // Start another one.
    browser.open(&format!("{}workflows", console(&cluster))).await;
    browser.press("j").await;
    browser.press(Key::Enter).await;
    browser.until("the workflow is open", "return location.pathname.endsWith('/workflow')").await;
    browser.tab_to("a[href^='start?']").await;
    browser.press(Key::Enter).await;
    browser.until("the form is open", "return location.pathname.endsWith('/start')").await;
    browser.tab_to("[name='input.region']").await;
    browser.press("us").await;
    browser.tab_to("[name='input.replicas']").await;
    browser.press("0").await;
    browser.press(Key::Enter).await;
    browser.shows("minimum of 1").await;
    browser.tab_to("[name='input.replicas']").await;
    browser.press(Key::End).await;
    browser.press(Key::Backspace).await;
    browser.press("3").await;
    browser.tab_to("[name='run_id']").await;
    browser.press("failover-2").await;
    browser.press(Key::Enter).await;
    browser.until("the run is open", "return location.pathname.endsWith('/run')").await;
    let input = get(&client, "failover-2").await.input.unwrap().data;
    let input: Value = serde_json::from_slice(&input).unwrap();
    assert_eq!(input, json!({"region": "us-east", "replicas": 3, "dry_run": false}));

    // Approve a step.
    apply(&client, RELEASE).await;
    start_of(&client, "release", "release-8").await;
    until_step(&client, "release-8", "sign_off", StepStatus::Awaiting).await;
    browser.tab_to("nav a[href='approvals']").await;
    browser.press(Key::Enter).await;
    browser.until("the approvals are shown", "return location.pathname.endsWith('/approvals')").await;
    browser.shows("release-8").await;
    browser.press("j").await;
    browser.press(Key::Enter).await;
    browser.until("the approval is open", "return location.pathname.endsWith('/approval')").await;
    browser.press("f").await;
    browser.press("ada").await;
    browser.tab_to("button[value='approve']").await;
    browser.press(Key::Enter).await;
    browser.shows("approved by ada").await;
    until_status(&client, "release-8", RunStatus::Succeeded).await;
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn back_and_forward_lead_to_the_same_part_of_the_list() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    apply(&client, RELEASE).await;
    // The list shows 50 runs at a time.
    for number in 0..51 {
        start_of(&client, "release", &format!("release-{number}")).await;
    }
    let shows_runs = async |count: u32| {
        let script = format!("return document.querySelectorAll('main tbody tr').length === {count}");
        browser.until(&format!("the list has {count} runs"), &script).await;
    };
    browser.open(&format!("{}runs?filter=workflow%3Drelease", console(&cluster))).await;
    shows_runs(50).await;
    browser.click("main a[rel='next']").await;
    shows_runs(1).await;
    browser.click("main tbody a").await;
    browser.until("the run is open", "return location.pathname.endsWith('/run')").await;
    browser.web.back().await.unwrap();
    browser.until("the list is there again", "return location.pathname.endsWith('/runs')").await;
    shows_runs(1).await;
    browser.web.back().await.unwrap();
    shows_runs(50).await;
    browser.web.forward().await.unwrap();
    shows_runs(1).await;
    browser.quit().await;
}

/// Opens the first page of the console, and follows these links by clicks. Then the page must show all the texts.
async fn finds_out(browser: &Browser, cluster: &Cluster, links: &[&str], texts: &[&str]) {
    browser.open(&console(cluster)).await;
    for link in links {
        browser.click(link).await;
    }
    for text in texts {
        browser.shows(text).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn a_few_clicks_tell_why_a_run_waits_who_can_approve_it_and_what_failed_most() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    apply(&client, RELEASE).await;
    start_of(&client, "release", "release-8").await;
    until_step(&client, "release-8", "sign_off", StepStatus::Awaiting).await;
    let render = "api_version: quorus/v1
kind: Workflow
metadata: {name: render}
spec: {steps: [{id: frames, task: {type: render, queue: gpu}}]}
";
    apply(&client, render).await;
    start_of(&client, "render", "render-1").await;
    let nightly = "api_version: quorus/v1
kind: Workflow
metadata: {name: NAME}
spec: {steps: [{id: STEP, fail: {type: Full, message: no room}}]}
";
    for (workflow, step, runs) in [("backup", "copy", 3), ("report", "send", 1)] {
        apply(&client, &nightly.replace("NAME", workflow).replace("STEP", step)).await;
        for number in 0..runs {
            start_of(&client, workflow, &format!("{workflow}-{number}")).await;
        }
    }
    eventually("all failed runs are listed", || async {
        let request = v1::ListRunsRequest { filter: "status=failed".into(), ..Default::default() };
        (client.list_runs(request).await.ok()?.runs.len() == 4).then_some(())
    })
    .await;

    let run = ["nav a[href='runs']", "main a[href^='run?id=render-1']"];
    finds_out(&browser, &cluster, &run, &["a worker for queue \"gpu\": none is connected"]).await;
    let run = ["nav a[href='runs']", "main a[href^='run?id=release-8']"];
    finds_out(&browser, &cluster, &run, &["sign_off", "1 approval by release_managers"]).await;
    let failures = ["nav a[href='runs']", "main a[href*='since=12h']", "main a[href^='failures']"];
    finds_out(&browser, &cluster, &failures, &["copy of backup failed most: 3 of 4 failed runs"]).await;
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn eleven_windows_with_live_runs_stay_current() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    apply(&client, FAILOVER).await;
    begin(&client, "r").await;
    let page = format!("{}run?id=r", console(&cluster));
    browser.open(&page).await;
    for _ in 0..10 {
        let window = browser.web.new_tab().await.unwrap();
        browser.web.switch_to_window(window).await.unwrap();
        browser.open(&page).await;
        browser.shows("What it waits for").await;
    }
    client.signal_run(v1::SignalRunRequest { run_id: "r".into(), name: "confirm".into(), ..Default::default() }).await.unwrap();
    for window in browser.web.windows().await.unwrap() {
        browser.web.switch_to_window(window).await.unwrap();
        let has_ended = "return document.querySelector('main .badge').textContent.trim() === 'succeeded'";
        browser.until("the run is shown as succeeded", has_ended).await;
    }
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn a_run_with_thousands_of_items_can_be_used() {
    let browser = Browser::start().await;
    let cluster = node().await;
    start_many(&cluster.client()).await;
    open_drawn(&browser, &format!("{}run?id=r", console(&cluster))).await;
    let size = browser.ask("return performance.getEntriesByType('navigation')[0].decodedBodySize").await.unwrap();
    assert!((1..300_000).contains(&size.as_u64().unwrap()), "{size} bytes");
    browser.click("#views a[href*='tab=steps']").await;
    browser.until("the steps are listed", "return document.querySelector('#listing tbody a') !== null").await;
    browser.press("k").await;
    browser.press(Key::Enter).await;
    let is_open = "return new URLSearchParams(location.search).get('step')?.startsWith('all[')
        && document.querySelector('#step .failure')?.textContent.includes('which is as odd as all others')";
    browser.until("the panel has the failure of an item", is_open).await;
    browser.quit().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn a_form_of_another_site_changes_nothing() {
    let browser = Browser::start().await;
    let cluster = node().await;
    let client = cluster.client();
    apply(&client, FAILOVER).await;
    begin(&client, "r").await;
    let run = get(&client, "r").await;
    let form = format!(
        r#"<form method="post" action="{}run?id=r"><input name="uid" value="{}"><button name="change" value="cancel">Win</button></form>"#,
        console(&cluster),
        run.run_uid
    );
    let other = serve(Router::new().route("/", routing::get(move || async move { Html(form) }))).await;
    browser.open(&other).await;
    browser.click("button").await;
    browser.shows("sent by a page of another site").await;
    assert_eq!(get(&client, "r").await.status(), RunStatus::Running);

    // The same button on the page of the console itself.
    browser.open(&format!("{}run?id=r", console(&cluster))).await;
    browser.click("[data-offer='cancel']").await;
    browser.click("button[value='cancel']").await;
    until_status(&client, "r", RunStatus::Cancelled).await;
    browser.quit().await;
}

/// A reverse proxy that serves a node under the path `/ops/quorus/`.
#[derive(Clone)]
struct Proxy {
    http: reqwest::Client,
    node: String,
}

async fn forward(State(proxy): State<Proxy>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let Some(path) = parts.uri.path_and_query().and_then(|path| path.as_str().strip_prefix("/ops/quorus")) else {
        return Response::builder().status(404).body(Body::empty()).unwrap();
    };
    let is_own = |name: &HeaderName| [header::HOST, header::CONNECTION, header::CONTENT_LENGTH, header::TRANSFER_ENCODING].contains(name);
    let mut forwarded = proxy.http.request(parts.method, format!("{}{path}", proxy.node));
    for (name, value) in parts.headers.iter().filter(|&(name, _)| !is_own(name)) {
        forwarded = forwarded.header(name, value);
    }
    let answer = forwarded.body(to_bytes(body, 1_000_000).await.unwrap()).send().await.unwrap();
    let mut response = Response::builder().status(answer.status());
    for (name, value) in answer.headers().iter().filter(|&(name, _)| !is_own(name)) {
        response = response.header(name, value);
    }
    response.body(Body::from(answer.bytes().await.unwrap())).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser"]
async fn behind_a_proxy_people_log_in_and_every_link_works() {
    let browser = Browser::start().await;
    let cluster = secure().await;
    let admin = cluster.local_admin();
    let id = "00000000000000c3";
    let owner = key(&admin, id, |key| key.roles = vec!["cluster-admin".into(), "owner".into()]).await;
    cluster.knows(&owner).await;
    let builder = quorus_node_base::net::http_client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
    let http = builder.tls_danger_accept_invalid_certs(true).build().unwrap();
    let proxy = Proxy { http, node: format!("https://{}", cluster.http_address(1)) };
    let address = serve(Router::new().fallback(forward).with_state(proxy)).await;

    browser.open(&format!("{address}/ops/quorus/ui/run?id=r")).await;
    browser.shows("Log in").await;
    assert_eq!(browser.ask("return document.querySelectorAll('[name=change]').length").await, Some(json!(0)), "no button changes anything");
    let change = "fetch('run?id=r', {method: 'POST', body: new URLSearchParams({change: 'cancel'})}).then(answer => done(answer.status))";
    assert_eq!(browser.wait_for(change).await, json!(401));

    browser.click("#key").await;
    browser.press(owner.as_str()).await;
    browser.press(Key::Enter).await;
    browser.until("the run is open", "return document.querySelector('button[value=cancel]') !== null").await;
    for page in ["./", "runs", "workflows", "workflow?name=failover", "try", "run?id=r", "start?workflow=failover"] {
        open_drawn(&browser, &format!("{address}/ops/quorus/ui/{page}")).await;
        let links = "[...document.querySelectorAll('[href], [src]')].map(link => link.getAttribute('href') ?? link.getAttribute('src'))";
        // Each address is requested once in the whole test.
        let links = format!("{links}.filter(link => !link.startsWith('#') && !sessionStorage[link] && (sessionStorage[link] = 'seen'))");
        let broken = "answer => answer.ok ? [] : [answer.status + ' ' + answer.url]";
        let look = format!("Promise.all({links}.map(link => fetch(link).then({broken}))).then(all => done(all.flat()))");
        assert_eq!(browser.wait_for(&look).await, json!([]), "{page}");
    }
    admin.revoke_credential(v1::RevokeCredentialRequest { credential: id.into(), ..Default::default() }).await.unwrap();
    browser.open(&format!("{address}/ops/quorus/ui/run?id=r")).await;
    eventually("the revoked key opens nothing", || async {
        browser.web.refresh().await.ok()?;
        browser.ask("return document.getElementById('login') !== null").await.filter(|is_there| *is_there == json!(true))
    })
    .await;
    browser.quit().await;
}
