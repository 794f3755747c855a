//! Tests of the web console with plain HTTP requests, as a browser or a proxy sends them.

use std::collections::BTreeSet;

use quorus_proto::v1::{self, RunStatus};
use reqwest::{RequestBuilder, Response, StatusCode, header};

use crate::harness::*;

/// A workflow whose description and output contain HTML.
const MARKUP: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: markup, description: \"<script>alert(2)</script>\", labels: {team: web}}
spec:
  steps: [{id: page, set: \"<script>alert(1)</script>\"}]
  output: \"${steps.page.output}\"
";
/// A workflow that waits for a signal, which is never sent.
const WAITS: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: waits}
spec: {steps: [{id: never, signal: {name: never}}]}
";

pub struct Browser {
    client: reqwest::Client,
    address: String,
}

impl Browser {
    pub fn of(cluster: &Cluster) -> Self {
        let builder = quorus_node_base::net::http_client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        Self { client: builder.build().unwrap(), address: format!("http://{}/ui/", cluster.http_address(1)) }
    }

    pub fn get(&self, page: &str) -> RequestBuilder {
        self.client.get(format!("{}{page}", self.address))
    }

    pub async fn text(&self, page: &str) -> String {
        let answer = self.get(page).send().await.unwrap();
        assert_eq!(answer.status(), StatusCode::OK, "{page}");
        answer.text().await.unwrap()
    }

    /// Waits until a page shows a text.
    pub async fn shows(&self, page: &str, what: &str) {
        eventually(&format!("{page} shows {what}"), || async { self.text(page).await.contains(what).then_some(()) }).await;
    }

    /// Opens a page and sends its form, with its hidden fields and those in `filled`.
    pub async fn submit(&self, page: &str, filled: &str) -> Response {
        let text = self.text(page).await;
        let form = text.split("method=\"post\"").nth(1).unwrap_or_else(|| panic!("{page} has no form: {text}"));
        let body = with_hidden_fields(form, filled);
        let origin = self.address.trim_end_matches("/ui/");
        self.client.post(format!("{}{page}", self.address)).header("origin", origin).body(body).send().await.unwrap()
    }

    /// Sends the form of a run that changes it.
    async fn change(&self, run: &v1::Run, change: &str, origin: &str) -> Response {
        let body = format!("change={change}&uid={}&reason=a+test&request=one", run.run_uid);
        let request = self.client.post(format!("{}run?id={}", self.address, run.run_id)).header("origin", origin).body(body);
        request.send().await.unwrap()
    }
}

/// Adds the hidden fields of a form to the encoded fields in `filled`. `form` is the text of a page from the form on.
fn with_hidden_fields(form: &str, filled: &str) -> String {
    let form = form.split("</form>").next().unwrap_or_default();
    let unescaped = |text: &str| text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&");
    let hidden = form.split("type=\"hidden\" name=\"").skip(1).filter_map(|field| {
        let (name, rest) = field.split_once("\" value=\"")?;
        Some((name.to_owned(), unescaped(rest.split('"').next()?)))
    });
    form_urlencoded::Serializer::new(filled.to_owned()).extend_pairs(hidden).finish()
}

/// The addresses in the links, files and forms of a page. That of a form has its hidden fields.
fn links(text: &str) -> BTreeSet<String> {
    let of = |attribute: &'static str| text.split(attribute).skip(1).filter_map(|rest| rest.split_once('"'));
    let forms = of(" action=\"")
        .map(|(action, form)| if action.contains('?') { action.to_owned() } else { format!("{action}?{}", with_hidden_fields(form, "")) });
    let all = of(" href=\"").chain(of(" src=\"")).map(|(link, _)| link.to_owned()).chain(forms);
    all.filter(|link| !link.starts_with('#')).map(|link| link.replace("&amp;", "&")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_link_works_under_any_path_and_markup_of_runs_stays_text() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, MARKUP).await;
    start(&client, "markup", "r", revision).await;
    end(&client, "r").await;
    let browser = Browser::of(&cluster);
    let menu =
        ["", "runs", "approvals", "deadletters", "workflows", "schedules", "try", "objectives", "policies", "costs", "audit", "queues"];
    let others = ["cluster", "failures", "start?workflow=markup", "try?workflow=markup", "run?id=r&step=page"];
    // `graph` and `waterfall` are names from earlier versions.
    let of_run = ["", "graph", "waterfall", "timeline", "steps", "history", "logs", "data"].map(|tab| format!("run?id=r&tab={tab}"));
    let of_workflow = ["", "definition", "versions"].map(|tab| format!("workflow?name=markup&tab={tab}"));
    let mut found = BTreeSet::new();
    for page in menu.into_iter().chain(others).chain(of_run.iter().chain(&of_workflow).map(String::as_str)) {
        let text = browser.text(page).await;
        assert!(!text.contains("<script>alert"), "{page}: {text}");
        found.extend(links(&text));
    }
    for page in ["run?id=r&tab=data", "run?id=r&step=page", "workflow?name=markup&tab=definition", "try?workflow=markup"] {
        assert!(browser.text(page).await.contains("&lt;script&gt;alert(1)&lt;/script&gt;"), "{page}");
    }
    for link in &found {
        assert!(!link.starts_with('/') && !link.contains("://"), "a proxy with another path would break {link}");
        browser.text(link.trim_start_matches("./")).await;
    }
    assert!(found.iter().any(|link| link.starts_with("run?id=r")) && found.iter().any(|link| link.ends_with(".css")), "{found:?}");

    let answer = browser.get("").send().await.unwrap();
    assert!(answer.headers()[header::CONTENT_SECURITY_POLICY].to_str().unwrap().starts_with("default-src 'self'"));
    let root = browser.client.get(format!("http://{}/", cluster.http_address(1))).send().await.unwrap();
    assert_eq!((root.status(), root.headers()[header::LOCATION].to_str().unwrap()), (StatusCode::TEMPORARY_REDIRECT, "ui/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_shows_the_same_page_after_the_death_of_the_first() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    let revision = apply(&client, WAITS).await;
    let run = start(&client, "waits", "r", revision).await;
    // The node that serves the page also leads the shard of the run.
    let leader = cluster.leader_of(run.shard).await;
    let browser_of = |node| Browser { address: format!("http://{}/ui/", cluster.http_address(node)), ..Browser::of(&cluster) };
    let (first, second) = (browser_of(leader), browser_of(leader % 3 + 1));
    first.shows("run?id=r", "a signal").await;
    let before = first.text("run?id=r").await;
    cluster.kill(leader);
    eventually("the other node shows the same run", || async {
        let answer = second.get("run?id=r").send().await.ok()?;
        (answer.text().await.ok()? == before).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_are_found_by_the_filter_of_the_command_line() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, WAITS).await;
    let revision = apply(&client, MARKUP).await;
    start(&client, "markup", "done-1", revision).await;
    start(&client, "waits", "open-1", revision).await;
    end(&client, "done-1").await;
    let browser = Browser::of(&cluster);
    let found = async |filter: &str| {
        let text = browser.text(&format!("runs?filter={filter}")).await;
        (text.contains(">done-1<"), text.contains(">open-1<"))
    };
    eventually("both runs are listed", || async { (found("").await == (true, true)).then_some(()) }).await;
    assert_eq!(found("status%3Dopen").await, (false, true));
    assert_eq!(found("label.team%3Dweb+workflow%3Dmark*").await, (true, false));
    let mistake = browser.text("runs?filter=colour%3Dred").await;
    assert!(mistake.contains("column 1") && mistake.contains("value=\"colour=red\""), "{mistake}");
    for unknown in ["run?id=nothing", "nothing"] {
        let answer = browser.get(unknown).send().await.unwrap();
        assert_eq!(answer.status(), StatusCode::NOT_FOUND);
        assert!(answer.text().await.unwrap().contains("href=\"runs\""), "{unknown} has the menu");
    }
}

/// Starts the run `r` with thousands of failed items, and waits for its end.
pub async fn start_many(client: &quorus_sdk::Client) {
    let yaml = "api_version: quorus/v1
kind: Workflow
metadata: {name: many}
spec:
  steps:
    - id: all
      for_each:
        in: \"${input}\"
        max_parallel: 1000
        max_failures: 2500
        steps: [{id: odd, fail: {type: Odd, message: \"it is ${item}, which is as odd as all others\"}}]
";
    apply(client, yaml).await;
    let input = serde_json::json!((0..2500).collect::<Vec<_>>()).to_string();
    let input = Some(v1::Payload { data: input.into(), encoding: String::new() });
    client.start_run(v1::StartRunRequest { workflow: "many".into(), run_id: "r".into(), input, ..Default::default() }).await.unwrap();
    end(client, "r").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_run_with_thousands_of_failed_items_has_small_pages() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    start_many(&client).await;
    let browser = Browser::of(&cluster);
    for page in ["", "&items=all", "&tab=timeline", "&tab=steps", "&tab=history", "&tab=data"] {
        let text = browser.text(&format!("run?id=r{page}")).await;
        assert!(text.len() < 300_000, "{page} has {} bytes", text.len());
    }
    assert!(browser.text("run?id=r&items=all&from=2400").await.contains("all[2499]"));
    assert!(browser.text("run?id=r&step=all%5B2499%5D").await.contains("it is 2499"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_form_of_the_console_itself_changes_a_run() {
    let cluster = Cluster::start_with(1, &[("QUORUS_CONSOLE", "write")]).await;
    let client = cluster.client();
    let revision = apply(&client, WAITS).await;
    let run = start(&client, "waits", "r", revision).await;
    let browser = Browser::of(&cluster);
    assert!(browser.text("run?id=r").await.contains("value=\"pause\""));
    let is_paused = async || client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap().paused;

    for origin in ["http://evil.example.org", "null"] {
        assert_eq!(browser.change(&run, "pause", origin).await.status(), StatusCode::FORBIDDEN, "{origin}");
    }
    let strange = browser.get("run?id=r").header("host", "evil.example.org").send().await.unwrap();
    assert_eq!(strange.status(), StatusCode::FORBIDDEN, "its name was made to lead to this machine");
    assert!(!is_paused().await);

    let own = format!("http://{}", cluster.http_address(1));
    // The second request has the same request id, so the change is made once.
    for _ in 0..2 {
        let answer = browser.change(&run, "pause", &own).await;
        assert_eq!((answer.status(), answer.headers()[header::LOCATION].to_str().unwrap()), (StatusCode::SEE_OTHER, "run?id=r"));
    }
    assert!(is_paused().await);
    let older = v1::Run { run_uid: "0".repeat(32), ..run.clone() };
    assert_eq!(browser.change(&older, "cancel", &own).await.status(), StatusCode::CONFLICT);
    assert_eq!(browser.change(&run, "cancel", &own).await.status(), StatusCode::SEE_OTHER);
    assert_eq!(end(&client, "r").await.status(), RunStatus::Cancelled);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_page_is_not_sent_again() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, WAITS).await;
    start(&client, "waits", "r", revision).await;
    let browser = Browser::of(&cluster);
    let again = async |page: &str| {
        let first = browser.get(page).send().await.unwrap();
        let version = first.headers()[header::ETAG].to_str().unwrap().to_owned();
        let second = browser.get(page).header(header::IF_NONE_MATCH, format!("W/{version}")).send().await.unwrap();
        (second.status(), version)
    };
    for page in ["run?id=r", "cluster"] {
        eventually("the page stays as it is", || async { (again(page).await.0 == StatusCode::NOT_MODIFIED).then_some(()) }).await;
    }
    let (_, version) = again("run?id=r").await;
    client.pause_run(v1::PauseRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    eventually("the page tells of the pause", || async {
        let answer = browser.get("run?id=r").header(header::IF_NONE_MATCH, &version).send().await.unwrap();
        answer.text().await.unwrap().contains("running, paused").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_console_shows_commands_and_one_that_is_off_does_not_exist() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, WAITS).await;
    let run = start(&client, "waits", "r", revision).await;
    let browser = Browser::of(&cluster);
    let text = browser.text("run?id=r").await;
    assert!(text.contains("quorus runs cancel r") && !text.contains("method=\"post\""), "{text}");
    let own = format!("http://{}", cluster.http_address(1));
    assert_eq!(browser.change(&run, "cancel", &own).await.status(), StatusCode::FORBIDDEN);
    drop(cluster);

    let cluster = Cluster::start_with(1, &[("QUORUS_CONSOLE", "off")]).await;
    assert_eq!(Browser::of(&cluster).get("").send().await.unwrap().status(), StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_of_a_secure_cluster_needs_a_credential() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let viewer = key(&cluster.local_admin(), "00000000000000c1", |key| key.roles = vec!["viewer".into()]).await;
    cluster.knows(&viewer).await;
    let client = cluster.secure_client();
    let revision = apply(&client, MARKUP).await;
    start(&client, "markup", "r", revision).await;
    end(&client, "r").await;
    // The node's certificate does not contain the address, so the client can't verify it.
    let builder = quorus_node_base::net::http_client::builder().no_proxy().tls_danger_accept_invalid_certs(true);
    let browser = Browser { client: builder.build().unwrap(), address: format!("https://{}/ui/", cluster.http_address(1)) };
    let ask = async |page: &str, key: &str| {
        let answer = browser.get(page).bearer_auth(key).send().await.unwrap();
        (answer.status(), answer.text().await.unwrap())
    };
    let stranger = browser.get("run?id=r").send().await.unwrap();
    assert_eq!(stranger.status(), StatusCode::UNAUTHORIZED);
    assert!(!stranger.text().await.unwrap().contains("markup"));
    assert_eq!(ask("run?id=r", "quorus_00000000000000c1_wrong").await.0, StatusCode::UNAUTHORIZED);
    assert_eq!(ask("cluster", &viewer).await.0, StatusCode::FORBIDDEN);
    let (status, text) = ask("run?id=r&tab=data", &viewer).await;
    assert_eq!(status, StatusCode::OK);
    assert!(text.contains("markup") && !text.contains("alert(1)"), "a viewer sees no data of runs: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_people_find_an_approval_and_give_it() {
    let cluster = Cluster::start_with(1, &[("QUORUS_CONSOLE", "write"), ("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let yaml = "api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: plan, set: 3 to destroy}
    - {id: sign_off, needs: [plan], description: Look at the plan first., approval: {approvers: [managers], required: 2}}
";
    let revision = apply(&client, yaml).await;
    start(&client, "release", "r", revision).await;
    let browser = Browser::of(&cluster);
    let page = eventually("the approval is listed", || async {
        links(&browser.text("approvals").await).into_iter().find(|link| link.starts_with("approval?"))
    })
    .await;
    let text = browser.text(&page).await;
    assert!(text.contains("Look at the plan first.") && text.contains("3 to destroy"), "{text}");
    // Two approvals by the same person count as one.
    for (who, expected) in [("ada", StatusCode::SEE_OTHER), ("ada", StatusCode::CONFLICT), ("bob", StatusCode::SEE_OTHER)] {
        let answer = browser.submit(&page, &format!("change=approve&name={who}&role=managers&reason=fine")).await;
        let (status, text) = (answer.status(), answer.text().await.unwrap());
        assert_eq!(status, expected, "{who}: {text}");
    }
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
    assert!(browser.text(&page).await.contains("approved by bob"));
    browser.shows("audit?who=bob&object=r", "LifecycleService/ApproveStep").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_counted_by_step_and_all_runs_of_a_filter_are_cancelled_at_once() {
    let cluster = Cluster::start_with(1, &[("QUORUS_CONSOLE", "write")]).await;
    let client = cluster.client();
    let scan = "api_version: quorus/v1
kind: Workflow
metadata: {name: scan}
spec:
  steps:
    - {id: hosts, for_each: {in: [1, 2], max_failures: 1, steps: [{id: look, if: item == 2, fail: {type: Bad, message: no answer}}]}}
";
    let deploy = "api_version: quorus/v1
kind: Workflow
metadata: {name: deploy}
spec: {steps: [{id: hosts, for_each: {in: [1], steps: [{id: copy, fail: {type: Full, message: no disk}}]}}]}
";
    apply(&client, scan).await;
    apply(&client, deploy).await;
    let revision = apply(&client, WAITS).await;
    start(&client, "scan", "scan-1", revision).await;
    for (workflow, run_id) in [("deploy", "deploy-1"), ("deploy", "deploy-2"), ("waits", "w-1"), ("waits", "w-2"), ("waits", "w-3")] {
        start(&client, workflow, run_id, revision).await;
    }
    let browser = Browser::of(&cluster);
    browser.shows("failures?since=1h", "copy of deploy failed most: 2 of 2 failed runs").await;

    let all = "bulk?change=cancel&filter=workflow%3Dwaits";
    browser.shows(all, "3 runs would be cancelled").await;
    let answer = browser.submit(all, "reason=a+test").await;
    assert_eq!(answer.status(), StatusCode::OK);
    let text = answer.text().await.unwrap();
    assert!(text.contains("3 runs cancelled") && !text.contains("data-live"), "{text}");
    for run_id in ["w-1", "w-2", "w-3"] {
        assert_eq!(end(&client, run_id).await.status(), RunStatus::Cancelled);
    }

    end(&client, "scan-1").await;
    browser.shows("deadletters?filter=workflow%3Dscan", "no answer").await;
    let item = links(&browser.text("deadletters").await).into_iter().find(|link| link.contains("item=hosts")).unwrap();
    assert_eq!(browser.submit(&item, "change=discard&reason=it+is+gone").await.status(), StatusCode::SEE_OTHER);
    browser.shows(&item, "is settled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_fires_and_a_queue_is_paused_from_their_pages() {
    let cluster = Cluster::start_with(1, &[("QUORUS_CONSOLE", "write")]).await;
    let client = cluster.client();
    let yaml = "api_version: quorus/v1
kind: Workflow
metadata: {name: render}
spec: {steps: [{id: frames, task: {type: render, queue: gpu}}]}
";
    apply(&client, yaml).await;
    let yaml = "api_version: quorus/v1
kind: Schedule
metadata: {name: yearly}
spec: {cron: \"0 0 1 1 *\", run: {workflow: render}}
";
    let schedule = Some(quorus_language::read_resource(yaml, "schedule.yaml", "Schedule").unwrap());
    client.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() }).await.unwrap();
    let browser = Browser::of(&cluster);
    let page = "schedules?schedule=yearly";
    assert_eq!(browser.submit(page, "change=fire").await.status(), StatusCode::SEE_OTHER);
    browser.shows(page, "1 started").await;
    assert_eq!(browser.submit(page, "change=pause&reason=freeze").await.status(), StatusCode::SEE_OTHER);
    browser.shows(page, "freeze").await;

    browser.shows("queues", "no worker serves it").await;
    let page = "queues?queue=gpu";
    assert_eq!(browser.submit(page, "change=pause&reason=new+cards").await.status(), StatusCode::SEE_OTHER);
    browser.shows(page, "new cards").await;
    let paused = client.list_queues(v1::ListQueuesRequest { queue: "gpu".into() }).await.unwrap().queues;
    assert!(paused.iter().any(|queue| queue.paused.is_some()), "{paused:?}");
    assert_eq!(browser.submit(page, "change=guess").await.status(), StatusCode::BAD_REQUEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn races_and_templates_are_named_and_polls_hide_no_run() {
    let cluster = Cluster::start(1).await;
    let (client, browser) = (cluster.client(), Browser::of(&cluster));
    let race = "{id: first, group: {race: true, steps: [{id: go, signal: {name: go}}, {id: late, wait: {for: 1h}}]}}";
    let definitions = [
        ("Template", "announce", "steps: [{id: say, set: 1}]".to_owned()),
        ("Workflow", "release", format!("steps: [{{id: tell, use: announce}}, {race}]")),
        ("Workflow", "fetch", "steps: [{id: a, set: 1}], output: {events: []}".to_owned()),
        ("Trigger", "t", "poll: {workflow: fetch, every: 1h}, event_id: '${event.body}', start: {workflow: release}".to_owned()),
    ];
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    let text = definitions
        .map(|(kind, name, spec)| format!("---\n{{api_version: quorus/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"));
    std::fs::write(&file, text.concat()).unwrap();
    assert!(quorus(&cluster).args(["apply", "-f"]).arg(file.path()).status().unwrap().success());
    start(&client, "release", "r", 0).await;

    for what in ["The first success wins", "In the race", "uses the template announce"] {
        browser.shows("run?id=r", what).await;
    }
    client.signal_run(v1::SignalRunRequest { run_id: "r".into(), name: "go".into(), ..Default::default() }).await.unwrap();
    browser.shows("run?id=r", "Won by <b>go</b>").await;
    for what in ["use: default/announce", "workflow?name=release", "quorus/terraform"] {
        browser.shows("templates?name=announce", what).await;
    }
    browser.shows("runs?label=quorus.poll", "quorus.poll.t").await;
    for page in ["", "runs"] {
        browser.shows(page, "run?id=r&").await;
        assert!(!browser.text(page).await.contains("quorus.poll.t"), "{page}");
    }
    let search = browser.text("").await.split("role=\"search\"").nth(1).unwrap().split("</form>").next().unwrap().to_owned();
    assert!(search.contains(r#"name="namespace" value="*""#), "{search}");
}
