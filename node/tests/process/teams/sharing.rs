//! Tests that one team can't use up what belongs to another.

use std::sync::Arc;

use quorus_proto::v1;
use quorus_sdk::Output;
use tokio::sync::Semaphore;

use super::{User, doc, exec, has, workflow};
use crate::{harness::*, security::http_port::ask};

async fn secure_with(settings: &[(&str, &str)]) -> Cluster {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    cluster.stop(1);
    settings.iter().for_each(|(name, value)| cluster.set(name, value));
    cluster.restart(1);
    cluster.ready().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_team_can_neither_open_the_breaker_nor_spend_the_budget_of_another() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = User::admin(&cluster);
    let (shop, bank, _worker) = (admin.member("owner", "shop"), admin.member("owner", "bank"), admin.worker("--concurrency 4"));
    has(&admin.ok("cluster status"), &["strict"]);
    let parts = "breaker: {failures: 1, open_for: 10m}, budget: {unit: usd, limit: 5, per: month}";
    has(&admin.apply(&doc("Limit", "db", parts)), &["no step can name it"]);
    let greedy = exec("echo usd=1000 >>$QUORUS_USAGE_FILE; exit 1");
    shop.apply(&workflow("w", &format!("{{id: a, limits: [db], {greedy}}}")));
    has(&shop.fails("start w --wait"), &["QuorusLimitNotAllowed", "names no `namespaces`"]);

    admin.apply(&doc("Limit", "db", &format!("namespaces: [bank], {parts}")));
    admin.apply(&doc("Limit", "commands", &format!("namespaces: [bank], task_type: exec, {parts}")));
    has(&shop.fails("start w --wait"), &["is not for runs of namespace `shop`"]);
    shop.apply(&workflow("w", &format!("{{id: a, {greedy}}}")));
    has(&shop.fails("start w --wait"), &["ExitCode"]);
    bank.apply(&workflow("w", &format!("{{id: a, limits: [db], {}}}", exec("true"))));
    bank.ok("start w --wait --timeout 30s");
    has(&admin.ok("limits delete db"), &["still named by workflow `w` of namespace bank"]);

    admin.ok("cluster set rules lenient --reason test");
    has(&admin.apply(&doc("Limit", "db", "concurrency: 1")), &["quorus cluster set rules strict"]);
    bank.ok("start w --wait --timeout 30s");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_trigger_uses_only_the_secrets_of_its_namespace() {
    let cluster = secure_with(&[("QUORUS_SECRET_HOOK", "s3cret")]).await;
    let admin = User::admin(&cluster);
    let shop = admin.member("owner", "shop");
    shop.apply(&workflow("w", "{id: a, set: 1}"));
    let trigger = doc("Trigger", "t", "auth: {bearer: {env: QUORUS_SECRET_HOOK}}, start: {workflow: w}");
    admin.apply(&doc("Secret", "hook", "namespaces: [bank]"));
    has(&shop.ends(false, "apply -f -", &trigger), &["QUORUS_SECRET_HOOK", "namespace `shop`"]);
    admin.apply(&doc("Secret", "hook", "namespaces: [shop]"));
    shop.apply(&trigger);
    let post = async |token| ask(&cluster, "POST /hooks/shop/t", Some(token), "{}").await;
    assert_eq!(post("s3cret").await.0, 202);
    admin.apply(&doc("Secret", "hook", "namespaces: [bank]"));
    assert_eq!(post("s3cret").await, post("guess").await, "the answer confirms no guess");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn waiting_gates_of_one_team_leave_slots_to_another() {
    let cluster = secure_with(&[("QUORUS_BUILTIN_CONCURRENCY", "4"), ("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8")]).await;
    let admin = User::admin(&cluster);
    let (shop, bank) = (admin.member("owner", "shop"), admin.member("owner", "bank"));
    let url = crate::examples::git_sync::serve(axum::Router::new().fallback(async || ([("content-type", "application/json")], "1"))).await;
    let gate = format!(
        "gate: {{http: {{url: '{url}', value: response.body, allow_private: true}}, condition: value > 1, interval: 1s}}, timeout: 1h"
    );
    shop.apply(&workflow("w", &format!("{{id: all, for_each: {{in: '${{range(8)}}', max_parallel: 8, steps: [{{id: g, {gate}}}]}}}}")));
    shop.ok("start w --id gates");
    eventually("the gates hold their share", || async {
        (admin.json("limits usage")["namespaces"][0]["running_tasks"].to_string().contains(['3', '4'])).then_some(())
    })
    .await;
    bank.apply(&workflow("w", &format!("{{id: a, http: {{url: '{url}', allow_private: true}}}}")));
    bank.ok("start w --wait --timeout 30s");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn quotas_count_child_runs_bytes_and_definitions() {
    let quotas = [("QUORUS_LIMITS_OPEN_RUNS", "3"), ("QUORUS_LIMITS_STORED_MIB", "1"), ("QUORUS_LIMITS_DEFINITIONS", "3")];
    let cluster = secure_with(&quotas).await;
    let admin = User::admin(&cluster);
    let (shop, bank) = (admin.member("owner", "shop"), admin.member("owner", "bank"));
    shop.apply(&workflow("child", "{id: a, wait: {for: 1s}}"));
    shop.apply(&workflow("parent", "{id: all, for_each: {in: '${range(7)}', max_parallel: 7, steps: [{id: c, workflow: {name: child}}]}}"));
    shop.ok("start parent --id p --wait");
    let children = shop.json("runs list --parent p")["runs"].as_array().unwrap().clone();
    let time = |run: &serde_json::Value, field: &str| {
        run[field].as_str().unwrap().parse::<prost_types::Timestamp>().map(|at| (at.seconds, at.nanos)).unwrap()
    };
    let open_at = |at| children.iter().filter(|run| time(run, "started_at") <= at && at < time(run, "ended_at")).count();
    assert_eq!((children.len(), children.iter().map(|run| open_at(time(run, "started_at"))).max().unwrap().max(3)), (7, 3));

    let plain = |name| workflow(name, "{id: a, set: 1}");
    has(&shop.ends(false, "apply -f - --yes", &[plain("third"), plain("fourth")].concat()), &["would have 4 definitions"]);
    shop.apply(&plain("third"));
    let nightly = doc("Schedule", "s", "every: 1h, run: {workflow: third}");
    has(&shop.ends(false, "schedules apply -f -", &nightly), &["QUOTA_EXCEEDED"]);

    shop.ends(true, "start third --id large --wait --input -", &format!("{{\"text\": \"{}\"}}", "x".repeat(1_100_000)));
    shop.until("start third --wait", "limits.stored_mib").await;
    bank.apply(&plain("third"));
    bank.ok("start third --wait");
    has(&admin.ok("limits usage"), &["shop", "1.1 of 1.0", "3 of 3", "bank", "1 of 3"]);
    shop.ok("runs purge large --yes");
    shop.until("start third --wait", "succeeded").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_holder_of_a_key_gets_its_child_although_those_who_wait_for_the_key_fill_the_quota() {
    let cluster = secure_with(&[("QUORUS_LIMITS_OPEN_RUNS", "3")]).await;
    let shop = User::admin(&cluster).member("owner", "shop");
    let steps = "steps: [{id: go, if: run.depth == 0, signal: {name: go}}, {id: a, needs: [go], workflow: {name: helper}}]";
    let batch = workflow("batch", "{id: all, for_each: {in: [1, 2, 3, 4], steps: [{id: a, workflow: {name: deploy}}]}}");
    shop.apply(
        &[workflow("helper", "{id: a, set: 1}"), doc("Workflow", "deploy", &format!("concurrency: {{key: prod}}, {steps}")), batch]
            .concat(),
    );
    shop.ok("start deploy --id holder");
    shop.until_run("holder", "running").await;
    shop.ok("start batch --id batch");
    eventually("the quota is full", || async { (shop.json("runs list --parent batch")["runs"].as_array()?.len() == 2).then_some(()) })
        .await;
    shop.ok("runs signal holder go");
    shop.until_run("holder", "succeeded").await;
    shop.until_run("batch", "succeeded").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn beside_ten_thousand_waiting_tasks_another_namespace_gets_the_next_slot() {
    let cluster = Cluster::start(1).await;
    let (user, client) = (User::admin(&cluster), cluster.client());
    let task = "{id: a, task: {type: work}}";
    user.apply(&workflow("many", &format!("{{id: all, for_each: {{in: '${{range(1000)}}', max_parallel: 1000, steps: [{task}]}}}}")));
    user.within("quiet").apply(&workflow("one", task));
    let (record, ends) = (Record::default(), Arc::new(Semaphore::new(0)));
    let may_end = ends.clone();
    let _worker = work(&cluster, "w", 1, &record, move |_| {
        let may_end = may_end.clone();
        async move {
            may_end.acquire().await.unwrap().forget();
            Ok(Output::json(&1).unwrap())
        }
    });
    let waiting = async |count: u64| {
        eventually(&format!("{count} tasks wait"), || async {
            let usage = client.list_limits(v1::ListLimitsRequest { usage: true, ..Default::default() }).await.ok()?;
            (usage.namespaces.iter().map(|used| used.waiting_tasks).sum::<u64>() == count).then_some(())
        })
        .await;
    };
    for _ in 0..11 {
        user.ok("start many");
    }
    waiting(10_999).await;
    user.within("quiet").ok("start one --id quiet");
    waiting(11_000).await;
    ends.add_permits(1);
    let second = eventually("the next task begins", || async { record.attempts().get(1).cloned() }).await;
    assert_eq!(second.run_id, "quiet");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_learns_about_the_runs_of_its_own_namespaces_alone() {
    let (cluster, _) = Cluster::start_secure(1).await;
    let admin = User::admin(&cluster);
    let (shop, _worker) = (admin.member("owner", "shop"), admin.worker("--concurrency 1"));
    shop.apply(&workflow("w", &format!("{{id: a, {}}}", exec("sleep 600"))));
    shop.ok("start w --id r");
    let client = cluster.secure_client_with(cluster.secure_endpoints(), Some(admin.new_key("pods --queue pods --steps-of shop")));
    let check = async |namespace: &str, run_id: &str| {
        client
            .check_run(v1::CheckRunRequest { namespace: namespace.into(), run_id: run_id.into(), step: "a".into(), ..Default::default() })
            .await
    };
    eventually("the step has a lease", || async { check("shop", "r").await.ok().filter(|run| run.token > 0 && run.ended_ago.is_none()) })
        .await;
    shop.ok("runs terminate r");
    let ended = check("shop", "r").await.unwrap();
    assert_eq!((ended.status(), ended.token, ended.ended_ago.is_some()), (v1::RunStatus::Terminated, 0, true));
    assert_eq!(check("shop", "missing").await.unwrap().status(), v1::RunStatus::Unspecified);
    assert_eq!(check("bank", "r").await.unwrap_err().reason(), "PERMISSION_DENIED");
}
