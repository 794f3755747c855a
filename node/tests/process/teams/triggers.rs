//! Tests of triggers that follow runs or poll.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{User, doc, exec, has, workflow};
use crate::harness::*;

fn runs_of(user: &User, workflow: &str) -> Vec<Value> {
    let (_, lines, _) = user.typed(&format!("runs list --workflow {workflow} -o jsonl"), "");
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn until_runs(user: &User<'_>, workflow: &str, count: usize) -> Vec<Value> {
    eventually(&format!("`{workflow}` has {count} runs"), || async { Some(runs_of(user, workflow)).filter(|runs| runs.len() >= count) })
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_repaired_run_has_one_event_for_each_status_and_a_pause_loses_none() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let (_worker, dir) = (user.worker("--concurrency 2"), tempfile::tempdir().unwrap());
    let file = dir.path().join("ready");
    let start = "start: {workflow: load, run_id: 'load-${event.body.run_id}-${event.body.status}', input: {from: '${event.body.output}'}}";
    user.apply(
        &[
            doc(
                "Workflow",
                "extract",
                &format!("steps: [{{id: a, {}}}], output: '${{steps.a.output.stdout}}'", exec(&format!("cat {}", file.display()))),
            ),
            doc("Workflow", "load", "steps: [{id: a, set: 1}], output: '${input.from}'"),
            doc("Trigger", "t", &format!("after: {{workflows: [extract], status: [succeeded, failed]}}, {start}")),
        ]
        .concat(),
    );
    user.fails("start extract --id r --wait");
    user.until_run("load-r-failed", "succeeded").await;
    user.ok("runs retry r");
    user.until_run("r", "failed").await;

    user.ok("triggers pause t");
    std::fs::write(&file, "rows").unwrap();
    user.ok("runs retry r");
    user.until_run("r", "succeeded").await;
    assert_eq!(runs_of(&user, "load").len(), 1);
    user.ok("triggers resume t");
    assert_eq!(user.until_run("load-r-succeeded", "succeeded").await["output"], "rows");
    assert_eq!(runs_of(&user, "load").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_start_holds_the_cursor_of_a_poll() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let target = |maximum: u32| {
        doc("Workflow", "w", &format!("input_schema: {{properties: {{n: {{maximum: {maximum}}}}}}}, steps: [{{id: a, set: 1}}]"))
    };
    user.apply(
        &[
            doc(
                "Workflow",
                "fetch",
                "steps: [{id: a, set: 1}], output: {events: \"${input.cursor == 0 ? [{'n': 1}, {'n': 2}, {'n': 3}] : []}\", cursor: 77}",
            ),
            target(1),
            doc("Trigger", "t", "poll: {workflow: fetch, every: 1s, first_cursor: 0}, event_id: '${event.body.n}', start: {workflow: w}"),
        ]
        .concat(),
    );
    user.until("triggers describe t", "event 2 of 3").await;
    assert_eq!(runs_of(&user, "w").len(), 1);
    user.apply(&target(3));
    until_runs(&user, "w", 3).await;
    user.until("triggers describe t", "77").await;
    assert_eq!(runs_of(&user, "w").len(), 3);
    has(&user.ends(false, "apply -f -", &doc("Trigger", "t", "poll: {workflow: fetch}, start: {workflow: w}")), &["event_id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_poll_names_the_type_of_its_failure() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let trigger = |input: &str| {
        doc("Trigger", "t", &format!("poll: {{workflow: fetch, input: {input}}}, event_id: '${{event.body}}', start: {{workflow: fetch}}"))
    };
    user.apply(&[workflow("fetch", "{id: a, fail: {type: BrokerDown, message: no route}}"), trigger("{a: 1, b: 2}")].concat());
    user.until("triggers describe t", "the poll failed: BrokerDown").await;
    has(&user.ends(true, "apply -f -", &trigger("{b: 2, a: 1}")), &["unchanged"]);
}

/// Each event of a poll starts `first`, and each end of that starts `second`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_thousand_events_give_a_thousand_runs_while_leaders_and_workers_are_killed() {
    const EVENTS: u64 = 1_000;
    let mut cluster = Cluster::start(3).await;
    let dir = tempfile::tempdir().unwrap();
    let [there, fetched, script] = ["there", "fetched", "fetch.sh"].map(|name| dir.path().join(name));
    let text = r#"cd "$(dirname "$0")"; to=$(cat there); [ "$to" -le $(($1 + 60)) ] || to=$(($1 + 60)); echo "$to" >fetched
        echo "{\"events\": [$(seq -s, "$1" $((to - 1)))], \"cursor\": $to, \"more\": true}""#;
    std::fs::write(&script, text).unwrap();
    let offer = |count: u64| {
        std::fs::write(dir.path().join("new"), count.to_string()).and_then(|()| std::fs::rename(dir.path().join("new"), &there))
    };
    let fetched = || std::fs::read_to_string(&fetched).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0_u64);
    let source = |cluster: &Cluster| User::admin(cluster).worker("--name source");
    let command = format!("[sh, {}, '${{string(input.cursor)}}']", script.display());
    let fetch = format!("{{id: a, task: {{type: exec}}, with: {{command: {command}}}, attempt_timeout: 5s, retry: {{max_attempts: 20}}}}");
    // No run id is given, so that only the id of the event prevents a second run.
    let start = |workflow: &str, n: &str| format!("start: {{workflow: {workflow}, labels: {{n: '${{{n}}}'}}, input: {{n: '${{{n}}}'}}}}");
    User::admin(&cluster).apply(
        &[
            doc("Workflow", "fetch", &format!("steps: [{fetch}], output: '${{steps.a.output.json}}'")),
            workflow("first", "{id: a, set: 1}"),
            workflow("second", "{id: a, set: 1}"),
            doc(
                "Trigger",
                "poll",
                &format!(
                    "poll: {{workflow: fetch, every: 1s, first_cursor: 0}}, event_id: '${{event.body}}', {}",
                    start("first", "event.body")
                ),
            ),
            doc("Trigger", "after", &format!("after: {{workflows: [first]}}, {}", start("second", "event.body.input.n"))),
        ]
        .concat(),
    );
    for round in 1..=4 {
        offer(round * EVENTS / 4).unwrap();
        let worker = source(&cluster);
        eventually("events are on their way", || async { (fetched() > round * EVENTS / 4 - 150).then_some(()) }).await;
        let leader = cluster.leader_of(u32::from(round % 2 == 0)).await;
        cluster.kill(leader);
        drop(worker);
        cluster.restart(leader);
        cluster.ready().await;
    }
    let (_worker, user) = (source(&cluster), User::admin(&cluster));
    user.until("triggers describe poll", "1000").await;
    for workflow in ["second", "first"] {
        let runs = until_runs(&user, workflow, 1_000).await;
        let events: BTreeSet<_> = runs.iter().map(|run| run["labels"]["n"].as_str().unwrap()).collect();
        assert_eq!((runs.len(), events.len()), (1_000, 1_000), "{workflow}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_run_hands_on_no_write_only_input() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let schema = "input_schema: {type: object, properties: {password: {writeOnly: true}, day: {}}}";
    user.apply(
        &[
            doc("Workflow", "first", &format!("{schema}, steps: [{{id: a, set: 1}}]")),
            doc("Workflow", "second", "steps: [{id: a, set: 1}], output: '${input}'"),
            doc("Trigger", "t", "after: {workflows: [first]}, start: {workflow: second, run_id: next, input: '${event.body.input}'}"),
        ]
        .concat(),
    );
    user.ok(r#"start first --wait --input {"password":"x","day":7}"#);
    until_runs(&user, "second", 1).await;
    user.ok("runs wait next");
    assert_eq!(serde_json::from_str::<Value>(&user.ok("runs output next")).unwrap(), serde_json::json!({"day": 7}));
}

#[tokio::test(flavor = "multi_thread")]
async fn with_each_end_a_second_failure_is_a_second_event() {
    let cluster = Cluster::start(1).await;
    let user = User::admin(&cluster);
    let trigger = doc("Trigger", "t", "after: {workflows: [backup], status: [failed], each_end: true}, start: {workflow: alert}");
    user.apply(&[workflow("backup", "{id: a, fail: {type: Down, message: down}}"), workflow("alert", "{id: a, set: 1}"), trigger].concat());
    user.fails("start backup --id r --wait");
    until_runs(&user, "alert", 1).await;
    user.ok("runs retry r");
    assert_eq!(until_runs(&user, "alert", 2).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn polls_hide_no_other_run_and_a_viewer_sees_no_cursor() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let user = User::admin(&cluster);
    user.apply(&workflow("job", "{id: a, fail: {type: Down, message: down}}"));
    user.fails("start job --id real --wait");
    let trigger = doc("Trigger", "t", "poll: {workflow: fetch, every: 1h}, event_id: '${event.body}', start: {workflow: job}");
    user.apply(
        &[doc("Workflow", "fetch", "steps: [{id: a, set: 1}], output: {events: [], cursor: \"${'page-' + '77'}\"}"), trigger].concat(),
    );
    user.until("triggers describe t", "page-77").await;

    assert_eq!(user.json("runs get @latest")["run_id"], "real");
    has(&user.ok("runs list"), &["quorus.poll.t"]);
    assert!(!user.ok("runs list --no-polls").contains("quorus.poll.t"));
    let report = user.ok("report");
    assert!(report.contains("polls of triggers count") && !report.contains("50%"), "{report}");

    let viewer = user.member("viewer", "default");
    for line in ["triggers describe t", "triggers list -o json"] {
        let said = viewer.ok(line);
        assert!(said.contains("[redacted]") && !said.contains("page-77"), "{said}");
    }
}
