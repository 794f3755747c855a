//! Tests of tasks that take several slots, with a worker that knows nothing of slots.

use quorus_proto::v1::{self, RunStatus, task_outcome::Result as Ending, work_request::Message};
use quorus_sdk::Client;
use tonic::transport::Endpoint;

use super::foreign_worker::Foreign;
use crate::harness::*;

const RUNS: u64 = 6;

fn taking(name: &str, slots: u32) -> String {
    format!(
        "api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{{id: s, task: {{type: work, slots: {slots}}}}}]}}\n"
    )
}

/// Connects a worker with eight slots to a node.
async fn connect(cluster: &Cluster, node: u64, held: &[v1::Task]) -> Foreign {
    let channel = Endpoint::from_shared(cluster.endpoint_of(node)).unwrap().connect().await.unwrap();
    let held = held.iter().map(|task| task.lease.clone()).collect();
    Foreign::register(channel, v1::RegisterWorker { capacity: 8, session: node, held, ..Foreign::named("w") }, None).await
}

async fn until_queue_has(client: &Client, waiting: u64, in_use: u32) {
    eventually(&format!("{waiting} tasks wait, and {in_use} slots are in use"), || async {
        let queue = client.list_queues(v1::ListQueuesRequest { queue: "default".into() }).await.ok()?.queues.pop()?;
        ((queue.waiting, queue.in_use, queue.capacity) == (waiting, in_use, 8)).then_some(())
    })
    .await;
}

async fn until_metric_is(cluster: &Cluster, node: u64, line: &str) {
    eventually(line, || async { cluster.metrics(node).await.lines().any(|known| known == line).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_with_eight_slots_never_holds_three_tasks_of_four() {
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    apply(&client, &taking("huge", 9)).await;
    let revision = apply(&client, &taking("large", 4)).await;
    let mut worker = connect(&cluster, 1, &[]).await;
    start(&client, "huge", "huge", revision).await;
    for run in 0..RUNS {
        start(&client, "large", &format!("large-{run}"), revision).await;
    }
    let mut held = vec![worker.task().await, worker.task().await];
    until_queue_has(&client, RUNS - 1, 8).await;
    for line in ["quorus_worker_slots_used{queue=\"default\"} 8", "quorus_worker_slots_offered{queue=\"default\"} 8"] {
        until_metric_is(&cluster, 1, line).await;
    }
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "huge".into(), ..Default::default() }).await.unwrap();
    assert!(why.waiting[0].reason.contains("with 9 slots: the largest has 8"), "{why:?}");

    // Another node learns from the names of the leases that the worker is full.
    drop(worker);
    let mut worker = connect(&cluster, 2, &held).await;
    until_metric_is(&cluster, 1, "quorus_worker_slots_offered{queue=\"default\"} 0").await;
    for left in (0..RUNS).rev() {
        let waiting = left.saturating_sub(1);
        until_queue_has(&client, waiting + 1, 4 * u32::try_from(held.len()).unwrap()).await;
        let task = held.remove(0);
        let result = Some(Ending::Succeeded(v1::Payload { data: "1".into(), encoding: String::new() }));
        worker.say(Message::Outcome(v1::TaskOutcome { lease: task.lease, result, ..Default::default() })).await;
        assert_eq!(end(&client, &task.run_id).await.status(), RunStatus::Succeeded);
        if waiting > 0 {
            held.push(worker.task().await);
        }
    }

    eventually("each step counts with one attempt", || async {
        let metrics = [cluster.metrics(1).await, cluster.metrics(2).await, cluster.metrics(3).await].concat();
        let counts = metrics.lines().filter_map(|line| line.strip_prefix("quorus_step_attempts_bucket{le=\"1\"} ")?.parse::<u64>().ok());
        (counts.sum::<u64>() == RUNS).then_some(())
    })
    .await;
}
