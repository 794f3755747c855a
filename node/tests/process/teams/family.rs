//! Tests the table in docs/language/child-runs.md: what child runs, runs of `emit`, redrives and restarts get from a run.

use serde_json::{Value, json};

use super::{User, doc, exec, has, workflow};
use crate::harness::*;

/// The steps of a run whose relatives each execute `step`. Its item fails unless there is the file `input.flag`.
fn family(step: impl Fn(&str) -> String, more: &str) -> String {
    let steps = format!(
        "{{id: own, {}}}, {{id: child, workflow: {{name: child}}}}, \
         {{id: tell, emit: {{type: t, signal: {{run_id: emitted, name: go, start: true, workflow: other}}}}}}, \
         {{id: items, for_each: {{in: [1], max_failures: 1, steps: [{{id: flag, task: {{type: exec}}, retry: {{max_attempts: 1}}, \
         with: {{command: [test, -e, '${{input.flag}}']}}}}, {{id: item, needs: [flag], {}}}]}}}}",
        step("own"),
        step("item")
    );
    [
        doc("Workflow", "first, labels: {team: a, tier: first}", &format!("{more}steps: [{steps}]")),
        workflow("child, labels: {tier: child}", "{id: below, workflow: {name: grandchild}}"),
        workflow("grandchild", &format!("{{id: a, {}}}", step("grandchild"))),
        workflow("other", &format!("{{id: go, signal: {{name: go}}}}, {{id: a, needs: [go], {}}}", step("other"))),
    ]
    .concat()
}

fn start(user: &User<'_>, flag: &std::path::Path, more: &str) -> String {
    user.ok(&format!("start first --input {} {more}", json!({"flag": flag})))
}

/// The descendant of the run `r` that has this workflow.
fn descendant(user: &User<'_>, workflow: &str) -> Option<Value> {
    user.json("runs describe r --children")["children"].as_array()?.iter().find(|run| run["workflow"] == workflow).cloned()
}

async fn redrive(user: &User<'_>, flag: &std::path::Path) -> String {
    std::fs::write(flag, "").unwrap();
    user.ok("deadletters redrive r --item items[0]");
    eventually("the item has a run", || async { Some(descendant(user, "first")?["run_id"].as_str()?.to_owned()) }).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn labels_starter_usage_budgets_and_logs_of_a_family() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    let (user, flag) = (User::admin(&cluster), dir.path().join("flag"));
    let _worker = user.worker("--concurrency 4");
    let spends = |name: &str| exec(&format!("echo said-by-{name}; echo usd=1 >>$QUORUS_USAGE_FILE"));
    user.apply(&family(spends, "budget: {unit: usd, limit: 2.5}, "));
    user.apply(&doc(
        "Limit",
        "teams",
        "match: has(run.labels.team), key: '${run.labels.team}', budget: {unit: usd, limit: 100, per: month}",
    ));
    start(&user, &flag, "--id r --label team=b --as ada --wait");
    let emitted = user.until_run("emitted", "succeeded").await;
    let redriven = user.until_run(&redrive(&user, &flag).await, "succeeded").await;
    user.ok("runs restart r --from own --as bob");
    let (first, grandchild) = (user.until_run("r", "succeeded").await, descendant(&user, "grandchild").unwrap());

    let labels = [&grandchild, &emitted, &redriven, &first].map(|run| [&run["labels"]["team"], &run["labels"]["tier"]].map(Value::as_str));
    assert_eq!(labels, [[Some("b"), Some("child")], [None, None], [Some("b"), Some("first")], [Some("b"), Some("first")]]);
    assert_eq!([&grandchild, &emitted, &first].map(|run| &run["started_by"]["subject"]), [&json!("ada"); 3]);
    let usage = [&grandchild, &emitted, &redriven, &first].map(|run| run["usage"]["usd"].as_f64().unwrap());
    assert_eq!(usage, [1.0, 1.0, 1.0, 2.0], "together they are above the budget of the first run, which counts only its own steps");
    assert_eq!([&grandchild, &emitted, &redriven, &first].map(|run| run["budget"]["limit"].as_f64()), [None, None, Some(2.5), Some(2.5)]);
    assert_eq!(user.json("runs describe r --children")["usage_with_children"]["usd"].as_f64(), Some(4.0));
    eventually("the team has used what all runs with its label have", || async {
        (user.json("limits describe teams")["uses"]
            .as_array()?
            .iter()
            .map(|used| (&used["key"], used["used"].as_f64()))
            .eq([(&json!("b"), Some(4.0))]))
        .then_some(())
    })
    .await;

    let counts = |logs: &str| ["grandchild", "other", "item", "own"].map(|name| logs.matches(&format!("said-by-{name}")).count());
    eventually("all lines have arrived", || async { (counts(&user.ok("runs logs r --children")) == [1, 0, 1, 2]).then_some(()) }).await;
    let own = user.ok("runs logs r");
    assert!(counts(&own) == [0, 0, 0, 2] && own.contains("--children"), "{own}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_override_covers_the_descendants_of_its_run() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    let (user, flag) = (User::admin(&cluster), dir.path().join("flag"));
    let _worker = user.worker("--concurrency 4");
    user.apply(&family(|_| exec("true"), ""));
    user.apply(&doc("Policy", "none", "at: step, require: \"step.kind != 'task'\", mode: enforce"));
    user.fails("start child --id alone --wait");
    let below = user.json("runs list --parent alone")["runs"][0]["run_id"].as_str().unwrap().to_owned();
    has(&user.ok(&format!("runs why {below}")), &["--run alone"]);

    user.ok("policies override none --run r --for 1h --reason test");
    start(&user, &flag, "--id r --wait");
    assert_eq!(user.until_run("emitted", "failed").await["failure"]["type"], "QuorusPolicyDenied");
    user.until_run(&redrive(&user, &flag).await, "succeeded").await;
    user.ok("runs restart r --from own");
    user.until_run("r", "succeeded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_has_dry_children_and_no_other_relatives() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    let user = User::admin(&cluster);
    user.apply(&family(|_| exec("true"), ""));
    start(&user, &dir.path().join("flag"), "--id r --dry-run --wait");
    let children = user.json("runs describe dry-run-r --children")["children"].as_array().unwrap().clone();
    assert_eq!(children.iter().map(|run| run["dry_run"] == true).collect::<Vec<_>>(), [true, true]);
    for line in ["runs get emitted", "deadletters redrive dry-run-r --item items[0]", "runs restart dry-run-r --from own"] {
        user.fails(line);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_task_has_the_priority_of_its_own_step() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    let (user, flag) = (User::admin(&cluster), dir.path().join("flag"));
    let _worker = user.worker("--concurrency 4 --queue default --queue late");
    let urgent = |name: &str| {
        format!(
            "task: {{type: exec, queue: late{}}}, with: {{command: 'true'}}",
            if matches!(name, "own" | "item") { ", priority: 1" } else { "" }
        )
    };
    user.apply(&family(urgent, ""));
    let waiting = async |counts: [u64; 5]| {
        eventually(&format!("{counts:?} tasks wait, by priority"), || async {
            let queues = cluster.client().list_queues(quorus_proto::v1::ListQueuesRequest::default()).await.ok()?.queues;
            queues.iter().any(|queue| queue.queue == "late" && queue.waiting_by_priority == counts).then_some(())
        })
        .await;
    };
    user.ok("queues pause late --reason test");
    start(&user, &flag, "--id r");
    waiting([1, 0, 2, 0, 0]).await;
    user.ok("queues resume late");
    user.until_run("r", "succeeded").await;
    user.until_run("emitted", "succeeded").await;
    user.ok("queues pause late --reason test");
    redrive(&user, &flag).await;
    user.ok("runs restart r --from own");
    waiting([2, 0, 0, 0, 0]).await;
}
