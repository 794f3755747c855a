//! Tests of clusters in several regions: which losses they survive, where tasks go, and how a region is left.

use std::{process::Stdio, sync::Arc};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output, Worker};
use tokio::sync::Semaphore;

use super::recover::recover;
use crate::harness::*;

/// What the command line prints on both streams. An error if it fails.
async fn says(cluster: &Cluster, command: &str) -> Result<String, String> {
    let mut program = quorus(cluster);
    program.args(command.split(' ')).args(["--timeout", "100s"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::process::Command::from(program).output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Waits until nothing moves, and the status has this answer.
async fn survives(client: &Client, answer: &str) {
    eventually(&format!("the cluster survives the loss of: {answer}"), || async {
        let status = client.cluster_status().await.ok()?;
        let rests = status.splits_pending == 0 && status.moves.iter().all(|moved| moved.begins_in.is_some() || !moved.waits_for.is_empty());
        (rests && quorus_text::survival(&status) == answer).then_some(())
    })
    .await;
}

/// Starts a worker in a region, whose tasks end when `ends` has permits. Waits until the cluster knows it.
async fn worker_in(cluster: &Cluster, region: &str, name: &str, slots: usize, ends: &Arc<Semaphore>) -> (Working, Record) {
    let (record, ends, client) = (Record::default(), ends.clone(), cluster.client());
    let working = work_as(Worker::builder(cluster.endpoints()).name(name).region(region), slots, &record, move |_| {
        let ends = ends.clone();
        async move {
            drop(ends.acquire().await);
            Ok(Output::from(serde_json::json!(1)))
        }
    });
    eventually("the worker is connected", || async {
        let workers = client.list_workers(v1::ListWorkersRequest::default()).await.ok()?.workers;
        workers.iter().any(|worker| worker.name == name && worker.region == region).then_some(())
    })
    .await;
    (working, record)
}

fn open() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(100))
}

/// Applies a workflow, and lets a run of it succeed in most shards.
async fn works(client: &Client, name: &str) {
    let revision = apply(client, &chain(name, 2)).await;
    for run in (0..8).map(|run| format!("{name}-{run}")) {
        start(client, name, &run, revision).await;
        assert_eq!(end(client, &run).await.status(), RunStatus::Succeeded);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn three_regions_survive_the_loss_of_the_one_with_most_nodes_and_a_restart_without_it() {
    let mut cluster = Cluster::start_in_regions(&["eu", "eu", "eu", "us", "ap"], &[]).await;
    let client = cluster.client_of(4);
    survives(&client, "ap, eu, us").await;
    assert!(
        says(&cluster, "nodes remove 5 --dry-run")
            .await
            .unwrap()
            .contains("without node 5, the cluster would not survive the loss of: eu\n")
    );
    assert!(
        says(&cluster, "nodes drain 4 --dry-run")
            .await
            .unwrap()
            .contains("while node 4 is stopped, the cluster would not survive the loss of: ap, eu\n")
    );
    assert!(!says(&cluster, "nodes remove 1 --dry-run").await.unwrap().contains("warning"));

    let _worker = worker_in(&cluster, "us", "w", 4, &open()).await;
    (1..=3).for_each(|node| cluster.kill(node));
    works(&client, "without-eu").await;
    survives(&client, "eu. Not ap: all work would stop. Not us: all work would stop").await;
    eventually("the metric says so, too", || async {
        let metrics = cluster.metrics(4).await;
        let has = |region, value| metrics.contains(&format!("quorus_cluster_survives_loss{{region=\"{region}\",zone=\"\"}} {value}"));
        (has("eu", 1) && has("us", 0)).then_some(())
    })
    .await;
    for node in [4, 5] {
        cluster.kill(node);
    }
    [4, 5].into_iter().for_each(|node| cluster.restart(node));
    cluster.ready().await;
    works(&client, "restarted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_regions_survive_the_loss_of_the_second_and_are_switched_by_one_command() {
    let mut cluster = Cluster::start_in_regions(&["eu", "eu", "us", "us"], &[]).await;
    assert!(says(&cluster, "cluster status").await.unwrap().contains("none is chosen for its majorities"));
    assert!(says(&cluster, "regions switch ue").await.unwrap_err().contains("its regions are eu, us"));
    let (_worker, record) = worker_in(&cluster, "eu", "w", 4, &open()).await;
    let said = says(&cluster, "regions switch eu").await.unwrap();
    assert!(said.contains("survives the loss of: us. Not eu: all work would stop"), "{said}");
    assert!(says(&cluster, "regions drain eu").await.unwrap_err().contains("`quorus regions switch us`"));
    let client = cluster.client_of(3);
    eventually("us has caught up", || async {
        (quorus_text::region_lag(&client.cluster_status().await.ok()?) == "us has all changes").then_some(())
    })
    .await;

    let (said, ()) = tokio::join!(says(&cluster, "regions switch us"), works(&client, "during"));
    assert!(said.as_ref().unwrap().contains("survives the loss of: eu. Not us: all work would stop"), "{said:?}");
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    works(&client, "without-eu").await;
    assert!(record.counts().values().all(|attempts| *attempts == 1), "{:?}", record.attempts());
    assert!(quorus_text::region_lag(&client.cluster_status().await.unwrap()).starts_with("eu lacks "));

    cluster.kill(4);
    cluster.restart(4);
    cluster.ready().await;
    works(&client, "restarted").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_second_region_is_recovered_with_a_hold_and_the_first_does_not_come_back() {
    let cluster = Cluster::start_in_regions(&["eu", "eu", "us", "us"], &[]).await;
    recover_nodes_3_and_4(cluster, &[1, 2], "waits for a majority of the 4 nodes").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_first_region_with_most_of_the_nodes_does_not_come_back_if_it_needs_the_other_one() {
    let cluster = Cluster::start_in_regions(&["eu", "eu", "us", "us", "eu"], &[("QUORUS_START_NEEDS_OTHER_REGION", "true")]).await;
    recover_nodes_3_and_4(cluster, &[1, 2, 5], "waits for one of the nodes {3, 4}").await;
}

/// Follows the procedure of the manual. The `old` nodes of the first region must log `waiting` when they start again.
async fn recover_nodes_3_and_4(mut cluster: Cluster, old: &[u64], waiting: &str) {
    says(&cluster, "regions switch eu").await.unwrap();
    let client = cluster.client_of(3);
    let revision = apply(&client, &chain("chain", 2)).await;
    start(&client, "chain", "open", revision).await;
    eventually("us has caught up", || async {
        (quorus_text::region_lag(&client.cluster_status().await.ok()?) == "us has all changes").then_some(())
    })
    .await;
    let (_worker, record) = {
        says(&cluster, "workers drain w").await.unwrap();
        worker_in(&cluster, "us", "w", 4, &open()).await
    };
    old.iter().chain(&[3, 4]).for_each(|node| cluster.kill(*node));

    let folder = tempfile::tempdir().unwrap();
    let data = |node: u64| cluster.data(node).to_str().unwrap().to_owned();
    for node in [3, 4] {
        let found = recover(&["inspect", "--data-dir", &data(node), "-o", "json"], folder.path()).unwrap();
        std::fs::write(folder.path().join(format!("{node}.json")), found).unwrap();
    }
    let lost = old.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let said = recover(&["plan", "3.json", "4.json", "--lost", &lost, "--hold", "--out", "plan.json"], folder.path()).unwrap();
    assert!(said.contains("The cluster will be held"), "{said}");
    for node in [3, 4] {
        recover(&["apply", "--data-dir", &data(node), "plan.json"], folder.path()).unwrap();
    }

    // While no recovered node answers, the old ones wait.
    old.iter().for_each(|node| cluster.restart(*node));
    eventually("the old region waits", || async { cluster.log(1).contains(waiting).then_some(()) }).await;
    [3, 4].into_iter().for_each(|node| cluster.restart(node));
    for &node in old {
        assert_eq!(cluster.ended(node), Some(3), "{}", cluster.log(node));
        let log = cluster.log(node);
        assert!(!log.rsplit("\"starts\"").next().unwrap().contains("leadership"), "it has opened no replica: {log}");
    }
    eventually("the worker may get tasks", || async { says(&cluster, "workers undrain w").await.ok() }).await;
    let report = says(&cluster, "restore report").await.unwrap();
    assert!(
        report.contains("it was recovered without its lost nodes") && report.contains("`quorus restore release` ends that"),
        "{report}"
    );
    assert!(client.cluster_status().await.unwrap().held.is_some() && record.attempts().is_empty());
    says(&cluster, "restore release").await.unwrap();
    assert_eq!(end(&client, "open").await.status(), RunStatus::Succeeded);

    cluster.kill(4);
    cluster.restart(4);
    cluster.ready().await;
    works(&client, "released").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn computed_queues_and_selectors_bind_tasks_and_calls_to_a_region_also_under_a_new_leader() {
    let mut cluster = Cluster::start_in_regions(&["eu", "us", "ap"], &[("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8")]).await;
    says(&cluster, "regions switch eu").await.unwrap();
    let client = cluster.client_of(2);
    let (_near, near) = worker_in(&cluster, "eu", "near", 4, &open()).await;
    let workflow = format!(
        "
api_version: quorus/v1
kind: Workflow
metadata: {{name: bound}}
spec:
  steps:
    - {{id: call, http: {{url: 'http://{}/readyz', allow_private: true, selectors: {{region: '${{input.region}}'}}}}}}
    - {{id: work, needs: [call], task: {{type: work, queue: '${{input.queue}}', selectors: {{region: '${{input.region}}'}}}}}}",
        cluster.http_address(3)
    );
    let min_revision = apply(&client, &workflow).await;
    for region in ["us", "mars"] {
        let input = Some(v1::Payload { data: format!(r#"{{"region": "{region}", "queue": "default"}}"#).into(), encoding: "json".into() });
        let request = v1::StartRunRequest { workflow: "bound".into(), run_id: region.into(), input, min_revision, ..Default::default() };
        client.start_run(request).await.unwrap();
    }
    let waits_for = async |cluster: &Cluster, run: &str, what: &str| {
        eventually(what, || async { says(cluster, &format!("runs why {run}")).await.ok().filter(|why| why.contains(what)) }).await;
    };
    waits_for(&cluster, "mars", "a node with the labels region=mars").await;
    waits_for(&cluster, "us", "a worker for queue \"default\" with the labels region=us").await;

    cluster.kill(1);
    let (_far, _) = worker_in(&cluster, "us", "far", 4, &open()).await;
    assert_eq!(end(&client, "us").await.status(), RunStatus::Succeeded);
    let events = client.run_history(v1::GetRunHistoryRequest { run_id: "us".into(), ..Default::default() }).await.unwrap().events;
    let workers: Vec<_> = events.iter().filter(|event| event.r#type() == v1::EventType::StepLeased).map(|event| &event.worker).collect();
    assert_eq!(workers, ["node-2/builtin", "far"]);
    let routes = events.iter().filter(|event| !event.selectors.is_empty());
    let routes: Vec<_> = routes.map(|event| format!("{:?} {:?}", event.queues, event.selectors)).collect();
    assert_eq!(routes, [r#"[] {"region": "us"}"#, r#"["default"] {"region": "us"}"#]);
    assert!(near.attempts().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_attempts_of_a_worker_behind_a_dead_node_keep_a_drain_waiting() {
    let mut cluster = Cluster::start_in_regions(&["eu", "us", "ap"], &[]).await;
    says(&cluster, "regions switch us").await.unwrap();
    let (client, record, ends) = (cluster.client_of(2), Record::default(), Arc::new(Semaphore::new(0)));
    let waits = ends.clone();
    let _working = work_as(Worker::builder(cluster.endpoints()[..1].to_vec()).name("alone"), 1, &record, move |_| {
        let waits = waits.clone();
        async move {
            drop(waits.acquire().await);
            Ok(Output::from(serde_json::json!(1)))
        }
    });
    start(&client, "one", "long", apply(&client, &chain("one", 1)).await).await;
    eventually("the task has begun", || async { record.attempts().first().map(drop) }).await;
    assert_eq!(client.list_workers(v1::ListWorkersRequest::default()).await.unwrap().absent, []);

    cluster.kill(1);
    let mut drain = quorus(&cluster);
    drain.args(["regions", "drain", "eu", "--timeout", "8s"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::process::Command::from(drain).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("1 busy slot left"), "{said}");

    cluster.restart(1);
    ends.add_permits(1);
    assert!(says(&cluster, "regions drain eu").await.unwrap().contains("eu is drained"));
    assert_eq!(end(&client, "long").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn tasks_stay_in_the_region_of_their_leader_while_it_has_room_and_leave_a_drained_one() {
    let mut cluster = Cluster::start_in_regions(&["eu", "us", "ap"], &[]).await;
    says(&cluster, "regions switch eu").await.unwrap();
    let (client, ends) = (cluster.client_of(2), open());
    let (_far, far) = worker_in(&cluster, "us", "far", 4, &open()).await;
    let (_near, near) = worker_in(&cluster, "eu", "near", 1, &ends).await;
    works(&client, "first").await;
    let before = far.attempts().len();
    works(&client, "near").await;
    assert_eq!(far.attempts().len(), before, "{:?}", far.attempts());

    let permits = ends.acquire_many(100).await.unwrap();
    let revision = apply(&client, &chain("one", 1)).await;
    start(&client, "one", "long", revision).await;
    eventually("eu is full", || async { near.attempts().iter().any(|attempt| attempt.run_id == "long").then_some(()) }).await;
    works(&client, "full").await;

    let release = async {
        eventually("eu is drained", || async { client.cluster_status().await.ok()?.drained_regions.contains_key("eu").then_some(()) })
            .await;
        works(&client, "draining").await;
        drop(permits);
    };
    let (said, ()) = tokio::join!(says(&cluster, "regions drain eu --reason moving"), release);
    assert!(said.as_ref().unwrap().ends_with("eu is drained. Its nodes and workers may be stopped.\n"), "{said:?}");
    assert!(near.attempts().iter().all(|attempt| attempt.ended));
    assert!(says(&cluster, "regions drain us").await.unwrap_err().contains("`quorus regions undrain eu`"));

    let executed = near.attempts().len();
    cluster.kill(1);
    cluster.restart(1);
    cluster.ready().await;
    let (_later, later) = worker_in(&cluster, "eu", "later", 4, &open()).await;
    works(&client, "drained").await;
    let pinned = "{api_version: quorus/v1, kind: Workflow, metadata: {name: pinned}, spec: {steps: [{id: s, task: {type: work, selectors: {region: eu}}}]}}";
    start(&client, "pinned", "pinned", apply(&client, pinned).await).await;
    eventually("the run says why it waits", || async {
        says(&cluster, "runs why pinned").await.ok().filter(|why| why.contains("drained region (eu)"))
    })
    .await;
    assert_eq!((near.attempts().len(), later.attempts().len()), (executed, 0));
    let listed = says(&cluster, "regions list").await.unwrap();
    assert!(listed.lines().any(|line| line.starts_with("eu") && line.contains("drained") && line.contains("moving")), "{listed}");
    assert_eq!(client.cluster_status().await.unwrap().nodes[0].shards_led, 0);

    says(&cluster, "regions undrain eu").await.unwrap();
    assert_eq!(end(&client, "pinned").await.status(), RunStatus::Succeeded);
    eventually("eu leads again", || async { (client.cluster_status().await.ok()?.nodes[0].shards_led > 0).then_some(()) }).await;
}
