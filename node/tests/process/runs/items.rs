//! Tests of steps with thousands of items. Every node can return each item and the collected
//! results.

use std::sync::Arc;

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::{Client, Output, TaskError};
use tokio::sync::Semaphore;

use crate::harness::{
    runs::{step, until_step},
    *,
};

const MANY: usize = 2_500;

async fn pages(client: &Client, run_id: &str, step: &str, page_size: u32) -> Vec<Vec<v1::StepState>> {
    let mut request = v1::ListItemsRequest { run_id: run_id.into(), step: step.into(), page_size, ..Default::default() };
    let mut pages = Vec::new();
    loop {
        let page = client.list_items(request.clone()).await.unwrap();
        pages.push(page.items);
        if page.next_page_token.is_empty() {
            return pages;
        }
        request.page_token = page.next_page_token;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_item_is_read_page_by_page_also_when_the_output_can_not_hold_them() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    // 2,500 texts of 1,000 letters are larger than a payload may be.
    let yaml = "api_version: quorus/v1
kind: Workflow
metadata: {name: many}
spec:
  steps:
    - id: all
      for_each:
        in: \"${input.items}\"
        max_parallel: 1000
        max_failures: 1
        collect: {number: \"${item}\", text: \"${input.text}\"}
        steps: [{id: odd_one, if: item == 1700, fail: {type: Odd, message: \"it is ${item}\"}}]
    - {id: names, needs: [all], set: 1}
";
    apply(&client, yaml).await;
    let input = serde_json::json!({"items": (0..MANY).collect::<Vec<_>>(), "text": "x".repeat(1000)}).to_string();
    let input = Some(v1::Payload { data: input.into(), encoding: String::new() });
    client.start_run(v1::StartRunRequest { workflow: "many".into(), run_id: "r".into(), input, ..Default::default() }).await.unwrap();
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{:?}", ended.failure);
    let output = ended.steps[0].output.clone().unwrap();
    assert_eq!(output.data, format!("{{\"total\":{MANY},\"succeeded\":{},\"failed\":1}}", MANY - 1));
    for node in 1..=3 {
        let pages = pages(&cluster.client_of(node), "r", "all", 1000).await;
        assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [1000, 1000, 500]);
        for (position, item) in pages.iter().flatten().enumerate() {
            assert_eq!(item.step, format!("all[{position}]"));
            if position == 1700 {
                assert_eq!(
                    (item.status(), item.failure.as_ref().unwrap().message.as_str()),
                    (StepStatus::Failed, "step all[1700].odd_one failed: it is 1700")
                );
                continue;
            }
            let collected: serde_json::Value = serde_json::from_slice(&item.output.as_ref().unwrap().data).unwrap();
            assert_eq!(collected["number"], position);
        }
    }
    let refused = |step: &str| client.list_items(v1::ListItemsRequest { run_id: "r".into(), step: step.into(), ..Default::default() });
    assert_eq!(refused("names").await.unwrap_err().reason(), "INVALID_ARGUMENT");
    assert_eq!(refused("nothing").await.unwrap_err().reason(), "UNKNOWN_STEP");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn workers_do_each_of_many_items_once_although_the_leader_dies_in_the_middle() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    // Nested lists: each item of the outer list has its own items.
    let yaml = "api_version: quorus/v1
kind: Workflow
metadata: {name: scan}
spec:
  steps:
    - id: zones
      for_each:
        in: \"${input}\"
        max_parallel: 4
        collect: \"${steps.hosts.output}\"
        steps:
          - id: hosts
            for_each:
              in: \"${item}\"
              max_parallel: 32
              collect: \"${steps.scan.output}\"
              steps: [{id: scan, task: {type: work}, with: \"${item}\"}]
  output: \"${steps.zones.output.items}\"
";
    apply(&client, yaml).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 64, &record, |context| async move { Ok(Output::from(context.input::<serde_json::Value>()?)) });
    let zones: Vec<Vec<usize>> = (0..8).map(|zone| (0..100).map(|host| zone * 100 + host).collect()).collect();
    let input = Some(v1::Payload { data: serde_json::json!(zones).to_string().into(), encoding: String::new() });
    let request = v1::StartRunRequest { workflow: "scan".into(), run_id: "r".into(), input, ..Default::default() };
    let run = client.start_run(request).await.unwrap().run.unwrap();
    eventually("some hosts are scanned", || async { (record.attempts().len() > 200).then_some(()) }).await;
    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{:?}", ended.failure);
    let counts = record.counts();
    assert!(counts.len() == 800 && counts.values().all(|count| *count == 1), "{} steps, some more than once", counts.len());
    let output: serde_json::Value = serde_json::from_slice(&ended.output.unwrap().data).unwrap();
    let scanned = output.as_array().unwrap().iter().flat_map(|zone| zone["items"].as_array().unwrap().clone());
    assert_eq!(scanned.map(|host| host.as_u64().unwrap()).collect::<Vec<_>>(), (0..800).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_that_is_tried_again_shows_the_items_of_this_try() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let yaml = "api_version: quorus/v1
kind: Workflow
metadata: {name: again}
spec:
  steps:
    - id: all
      for_each: {in: [1, 2, 3], max_parallel: 1, collect: \"${steps.one.output}\", steps: [{id: one, task: {type: work}, retry: {max_attempts: 1}}]}
      retry: {max_attempts: 2, initial_interval: 1ms}
";
    let revision = apply(&client, yaml).await;
    let record = Record::default();
    let go_on = Arc::new(Semaphore::new(3));
    let waits = go_on.clone();
    let seen = record.clone();
    let _worker = work(&cluster, "w", 1, &record, move |context| {
        let (waits, begun) = (waits.clone(), seen.attempts().len());
        async move {
            waits.acquire().await.unwrap().forget();
            let fails = begun == 3;
            if fails { Err(TaskError::failed("Broken", context.task().step.clone())) } else { Ok(Output::from(serde_json::json!(begun))) }
        }
    });
    start(&client, "again", "r", revision).await;
    eventually("the second try has begun", || async { (record.attempts().len() == 4).then_some(()) }).await;
    let items = || async { pages(&client, "r", "all", 2).await.concat() };
    assert_eq!(items().await.iter().map(|item| item.step.as_str()).collect::<Vec<_>>(), ["all[0]"]);
    let run = client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    let counts = run.steps[0].scope.clone().unwrap();
    assert_eq!((counts.total, counts.started, counts.succeeded, counts.failed), (3, 1, 0, 0), "{run:#?}");
    go_on.add_permits(3);
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
    let outputs: Vec<_> = items().await.into_iter().map(|item| item.output.unwrap().data).collect();
    assert_eq!(outputs, ["4", "5", "6"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_gets_its_defaults_and_people_read_names_and_questions() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let workflow = |name: &str, spec: &str| format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n{spec}");
    let child = "  input_schema: {properties: {base: {default: main}}}\n  steps: [{id: a, set: 1}]\n  output: '${input.base}'\n";
    apply(&client, &workflow("base", child)).await;
    let parent = "  constants: {bad: host-077}
  input_schema: {required: [hosts], properties: {hosts: {default: [host-076, host-077]}, pin: {writeOnly: true, default: 1234}}}
  steps:
    - {id: base, workflow: {name: base}}
    - id: hosts
      for_each: {in: '${input.hosts}', max_failures: 1, steps: [{id: scan, if: item == constants.bad, fail: {type: Down}}]}
    - {id: ask, needs: [base, hosts], description: 'Merge ${steps.base.output} with ${input.pin}?', approval: {approvers: [ops]}}
";
    apply(&client, &workflow("fleet", parent)).await;
    let start = v1::StartRunRequest { workflow: "fleet".into(), run_id: "r".into(), request_id: "q".into(), ..Default::default() };
    client.start_run(start.clone()).await.unwrap();
    let run = until_step(&client, "r", "ask", StepStatus::Awaiting).await;
    apply(&client, &workflow("fleet", &parent.replace("1234", "5678"))).await;
    client.start_run(start).await.expect("the request is recognised, although the run has defaults and these have changed");

    let question = "Merge main with [redacted]?";
    assert_eq!(step(&run, "ask").approval.as_ref().unwrap().description, question);
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    assert_eq!(why.waiting[0].description, question);
    assert_eq!(step(&run, "hosts[1].scan").item_name, "host-077");
    let items = pages(&client, "r", "hosts", 10).await.concat();
    assert_eq!(items.iter().map(|item| item.item_name.as_str()).collect::<Vec<_>>(), ["host-076", "host-077"]);
    let letters = client.list_dead_letters(v1::ListDeadLettersRequest::default()).await.unwrap().dead_letters;
    assert_eq!((letters[0].step.as_str(), letters[0].item_name.as_str()), ("hosts[1]", "host-077"));
    let history = client.run_history(v1::GetRunHistoryRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    assert!(history.events.iter().any(|event| (event.step.as_str(), event.item_name.as_str()) == ("hosts[0].scan", "host-076")));

    assert!(quorus(&cluster).args(["runs", "reject", "r", "--role", "ops", "--reason", "no"]).status().unwrap().success());
    end(&client, "r").await;
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    let causes: Vec<_> = why.run_reasons.iter().filter(|reason| reason.starts_with("step ")).collect();
    assert!(causes.len() == 1 && causes[0].starts_with("step ask failed"), "the tolerated item is no cause: {causes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_say_how_many_waiting_items_they_leave_out() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let workflow = "api_version: quorus/v1
kind: Workflow
metadata: {name: sleepers}
spec: {steps: [{id: all, for_each: {in: '${range(510)}', max_parallel: 510, steps: [{id: sleep, wait: {for: 1h}}]}}]}
";
    start(&client, "sleepers", "r", apply(&client, workflow).await).await;
    // Each item has its own entry and that of its step.
    eventually("the run counts the entries beyond 1,000", || async {
        let run = client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() }).await.ok()?;
        (run.item_steps_left_out == 20).then_some(())
    })
    .await;
    let why = client.explain_run(v1::ExplainRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
    assert_eq!((why.waiting.len(), why.waiting_left_out), (1_000, 21));
}
