//! Tests of workers that share a queue, and know different types of tasks.

use quorus_proto::v1::{self, task_outcome::Result as Ending};
use quorus_sdk::Client;
use tonic::transport::Endpoint;

use super::foreign_worker::Foreign;
use crate::harness::*;

/// Applies a workflow of one task. Both have this name.
async fn define(client: &Client, name: &str, priority: u8) -> u64 {
    let step = format!("{{id: s, task: {{type: {name}, priority: {priority}}}}}");
    apply(client, &format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{step}]}}\n")).await
}

async fn connect(cluster: &Cluster, node: u64, name: &str, task_types: &[&str]) -> Foreign {
    let channel = Endpoint::from_shared(cluster.endpoint_of(node)).unwrap().connect().await.unwrap();
    let task_types = task_types.iter().map(|known| (*known).to_owned()).collect();
    Foreign::register(channel, v1::RegisterWorker { task_types, ..Foreign::named(name) }, None).await
}

async fn execute(worker: &mut Foreign) -> String {
    let task = worker.task().await;
    assert!(worker.ends(&task, Ending::Succeeded(Default::default())).await.accepted);
    task.r#type
}

async fn until_reason_is(client: &Client, run_id: &str, reason: &str) {
    eventually(reason, || async {
        let why = client.explain_run(v1::ExplainRunRequest { run_id: run_id.into(), ..Default::default() }).await.ok()?;
        (why.waiting.first()?.reason == reason).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_goes_only_to_a_worker_that_knows_its_type_and_lets_others_pass() {
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    define(&client, "charge", 3).await;
    define(&client, "ship", 3).await;
    let revision = define(&client, "refund", 1).await;
    let mut charging = connect(&cluster, 1, "charging", &["charge"]).await;
    let mut shipping = connect(&cluster, 2, "shipping", &["ship"]).await;

    start(&client, "refund", "refund", revision).await;
    for run in 0..10 {
        start(&client, "ship", &format!("ship-{run}"), revision).await;
        assert_eq!(execute(&mut shipping).await, "ship");
        start(&client, "charge", &format!("charge-{run}"), revision).await;
        assert_eq!(execute(&mut charging).await, "charge");
    }
    let reason = r#"a worker for queue "default" that knows the type "refund": its workers know only "charge", "ship""#;
    until_reason_is(&client, "refund", reason).await;

    // A run that is resumed offers its tasks anew.
    client.pause_run(v1::PauseRunRequest { run_id: "refund".into(), ..Default::default() }).await.unwrap();
    client.resume_run(v1::ResumeRunRequest { run_id: "refund".into(), ..Default::default() }).await.unwrap();
    until_reason_is(&client, "refund", reason).await;

    assert_eq!(execute(&mut connect(&cluster, 3, "any", &[]).await).await, "refund");
}

#[tokio::test(flavor = "multi_thread")]
async fn priorities_hold_across_types_when_a_queue_is_resumed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    define(&client, "archive", 5).await;
    let revision = define(&client, "page", 1).await;
    client.pause_queue(v1::PauseQueueRequest { queue: "default".into(), ..Default::default() }).await.unwrap();
    start(&client, "archive", "archive", revision).await;
    start(&client, "page", "page", revision).await;
    let mut worker = connect(&cluster, 1, "both", &["archive", "page"]).await;
    client.resume_queue(v1::ResumeQueueRequest { queue: "default".into(), ..Default::default() }).await.unwrap();
    assert_eq!(worker.task().await.r#type, "page");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reasons_of_a_loop_count_only_the_steps_of_each_item() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let steps = "[{id: each, for_each: {in: [1, 2, 3], steps: [{id: s, task: {type: ship}}]}}]";
    let revision =
        apply(&client, &format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: many}}\nspec: {{steps: {steps}}}\n")).await;
    start(&client, "many", "r", revision).await;
    eventually("each item waits for its own step", || async {
        let why = client.explain_run(v1::ExplainRunRequest { run_id: "r".into(), ..Default::default() }).await.ok()?;
        (why.waiting.iter().filter(|waiting| waiting.reason == "the end of 1 step in it").count() == 3).then_some(())
    })
    .await;
}
