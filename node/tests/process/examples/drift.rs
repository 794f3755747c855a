//! Tests `examples/drift-reconciler` against a service that keeps a DNS entry, and the bound on fixes.

use std::{fs, sync::Arc};

use axum::{Router, extract::State, http::header::CONTENT_TYPE, routing::get};
use parking_lot::Mutex;
use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Output;
use serde_json::{Value, json};

use super::git_sync::{serve, slack, stdout_of};
use crate::{examples::scenarios::examples, harness::*, workers::flow::until_limit_is_known};

/// A DNS service with one entry.
#[derive(Default)]
struct Dns {
    address: String,
    writes: u32,
    /// True if another program undoes each write.
    is_contested: bool,
}

type Shared = Arc<Mutex<Dns>>;

async fn serve_dns(dns: Shared) -> String {
    let read = |State(dns): State<Shared>| async move {
        let address = dns.lock().address.clone();
        ([(CONTENT_TYPE, "application/json")], json!({"id": 7, "type": "A", "address": address, "ttl": 300}).to_string())
    };
    let write = |State(dns): State<Shared>, body: String| async move {
        let entry: Value = serde_json::from_str(&body).unwrap();
        let mut dns = dns.lock();
        dns.writes += 1;
        if !dns.is_contested {
            entry["address"].as_str().unwrap().clone_into(&mut dns.address);
        }
    };
    serve(Router::new().route("/dns/{name}", get(read).put(write)).with_state(dns)).await
}

/// The sum of the checks with this result on all nodes.
async fn checks(cluster: &Cluster, result: &str) -> u32 {
    let mut sum = 0;
    for node in 1..=3 {
        let metrics = cluster.metrics(node).await;
        let series =
            metrics.lines().filter(|line| line.starts_with("quorus_drift_checks_total{") && line.contains(&format!("\"{result}\"")));
        sum += series.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).sum::<u32>();
    }
    sum
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn drift_is_fixed_once_and_a_useless_fix_three_times_also_across_an_election() {
    let dns = Arc::new(Mutex::new(Dns { address: "192.0.2.99".into(), ..Dns::default() }));
    let service = serve_dns(dns.clone()).await;
    let (slack, messages) = slack().await;
    let settings = [("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8"), ("QUORUS_SECRET_SLACK_WEBHOOK", slack.as_str()), ("QUORUS_SHARDS", "1")];
    let mut cluster = Cluster::start_with(3, &settings).await;
    let client = cluster.client();
    // No hour may end, and the schedule may not fire by itself, while the test counts.
    let dir = tempfile::tempdir().unwrap();
    let install = |cluster: &Cluster, entry: &str| {
        for file in ["workflow.yaml", "limit.yaml", "schedule.yaml", "notifier.yaml"] {
            let text = fs::read_to_string(examples().join("drift-reconciler").join(file)).unwrap();
            let text = text.replace("http://127.0.0.1:8099/dns/shop", &format!("{service}/dns/{entry}"));
            fs::write(dir.path().join(file), text.replace("per: hour", "per: month").replace("every: 5m", "every: 365d")).unwrap();
        }
        stdout_of(quorus(cluster).args(["apply", "-f"]).arg(dir.path()), 0);
    };
    let check = async |id: &str| {
        let request = v1::TriggerScheduleRequest { name: "shop-dns".into(), request_id: id.into(), ..Default::default() };
        let run_id = client.trigger_schedule(request).await.unwrap().run_id;
        let request = v1::GetRunRequest { run_id, ..Default::default() };
        let rests = |run: &v1::Run| run.ended_at.is_some() || run.status() == RunStatus::NeedsAttention;
        eventually(&format!("check {id} comes to rest"), || async { client.get_run(request.clone()).await.ok().filter(rests) }).await
    };
    let output = |run: v1::Run| serde_json::from_slice::<Value>(&run.output.unwrap().data).unwrap();
    install(&cluster, "shop");
    until_limit_is_known(&cluster).await;

    assert_eq!(output(check("changed").await), json!([{"path": "address", "desired": "192.0.2.10", "actual": "192.0.2.99"}]));
    assert_eq!(output(check("fixed").await), json!([]));
    assert_eq!(dns.lock().writes, 1);
    let counted = || async { (checks(&cluster, "drift").await == 1 && checks(&cluster, "in_sync").await == 1).then_some(()) };
    eventually("both checks are counted", counted).await;

    // Another entry has a budget of its own.
    *dns.lock() = Dns { address: "192.0.2.99".into(), writes: 0, is_contested: true };
    install(&cluster, "contested");
    for (id, shard) in [("first", 1), ("second", 0)] {
        assert_eq!(check(id).await.status(), RunStatus::Succeeded);
        let leader = cluster.leader_of(shard).await;
        cluster.kill(leader);
        cluster.leader_of(shard).await;
        cluster.restart(leader);
        cluster.ready().await;
    }
    assert_eq!(check("third").await.status(), RunStatus::Succeeded);
    let held = check("fourth").await;
    assert_eq!(held.status(), RunStatus::NeedsAttention, "{held:#?}");
    assert_eq!(runs::step(&held, "fix").failure.as_ref().unwrap().r#type, "QuorusLimitExceeded");
    let message = eventually("Slack is told", || async { messages.lock().first().cloned() }).await;
    assert!(message.contains("drift-fixes"), "{message}");

    let request = v1::TriggerScheduleRequest { name: "shop-dns".into(), request_id: "fifth".into(), ..Default::default() };
    client.trigger_schedule(request).await.unwrap();
    let request = v1::ListFiringsRequest { name: "shop-dns".into(), ..Default::default() };
    let skipped =
        || async { client.list_firings(request.clone()).await.ok()?.firings.into_iter().find(|firing| firing.reason == "overlap") };
    eventually("the schedule skips", skipped).await;
    assert_eq!(dns.lock().writes, 3);
}

const FIXES: &str = "api_version: quorus/v1
kind: Limit
metadata: {name: fixes}
spec: {task_type: work, budget: {unit: quorus.attempts, limit: 3, per: month, on_exceeded: fail}}
";

#[tokio::test(flavor = "multi_thread")]
async fn tasks_that_are_ready_together_do_not_exceed_a_budget_of_attempts() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let limit = Some(quorus_language::read_resource(FIXES, "limit.yaml", "Limit").unwrap());
    client.apply_limit(v1::ApplyLimitRequest { limit, ..Default::default() }).await.unwrap();
    let revision = apply(&client, &chain("fix", 1)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 8, &record, |_| async { Ok(Output::from(json!(1))) });
    let ids: Vec<_> = (0..8).map(|number| format!("r-{number}")).collect();
    futures::future::join_all(ids.iter().map(|id| start(&client, "fix", id, revision))).await;
    let mut succeeded = 0;
    for id in &ids {
        succeeded += usize::from(end(&client, id).await.status() == RunStatus::Succeeded);
    }
    assert_eq!((succeeded, record.attempts().len()), (3, 3));
}
