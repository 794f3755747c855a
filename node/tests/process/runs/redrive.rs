//! Tests of redriving a dead letter, which is an item that failed for good. A new run executes the
//! item after the end of the first run. The test compares the result with what the workers
//! received.

use std::{
    collections::BTreeSet,
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output, TaskError};
use serde_json::{Value, json};

use crate::harness::*;

/// Each item uses its value, its number, the output of a step before the `for_each`, and the output
/// of a step in its own scope.
const SCAN: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: scan}
spec:
  steps:
    - {id: rules, task: {type: work}, with: rules}
    - id: hosts
      needs: [rules]
      for_each:
        in: \"${input}\"
        max_failures: 5
        steps:
          - {id: enter, task: {type: work}, with: \"${item}\", compensate: {task: {type: work}, with: \"leave ${self.item}\"}}
          - id: scan
            needs: [enter]
            task: {type: work}
            with: {host: \"${item}\", number: \"${index}\", rules: \"${steps.rules.output}\"}
            retry: {max_attempts: 1}
    - {id: go, needs: [hosts], signal: {name: go}, timeout: 1h}
  output: \"${steps.hosts.output}\"
";

async fn letters(client: &Client) -> BTreeSet<(String, String)> {
    let page = client.list_dead_letters(v1::ListDeadLettersRequest::default()).await.unwrap();
    page.dead_letters.into_iter().map(|letter| (letter.run_id, letter.step)).collect()
}

/// Runs `quorus deadletters`, and returns its output.
fn deadletters(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = quorus(cluster).arg("deadletters").args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn output(run: &v1::Run) -> Value {
    serde_json::from_slice(&run.output.as_ref().unwrap().data).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_item_is_done_again_by_a_run_of_its_own_and_the_outcome_of_the_first_stays() {
    let mut cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    apply(&client, SCAN).await;
    let record = Record::default();
    let (repaired, heard) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::<(String, Value)>::new())));
    let (is_repaired, hears) = (repaired.clone(), heard.clone());
    let _worker = work(&cluster, "w", 8, &record, move |context| {
        let input: Value = context.input().unwrap();
        hears.lock().unwrap().push((context.task().run_id.clone(), input.clone()));
        let fails = input["host"] == "b" && !is_repaired.load(Ordering::SeqCst);
        async move {
            if fails {
                Err(TaskError::failed("Unreachable", "b is down").non_retryable().nothing_done())
            } else {
                Ok(Output::from(json!({"of": input})))
            }
        }
    });
    let input = Some(v1::Payload { data: r#"["a", "b", "c"]"#.into(), encoding: String::new() });
    let request = v1::StartRunRequest { workflow: "scan".to_owned(), run_id: "scan-1".to_owned(), input, ..Default::default() };
    client.start_run(request).await.unwrap();
    let item = ("scan-1".to_owned(), "hosts[1]".to_owned());
    eventually("the item is listed while its run goes on", || async { letters(&client).await.contains(&item).then_some(()) }).await;
    let redrive = |client: Client, step: &str| {
        let (run_id, step, reason) = ("scan-1".to_owned(), step.to_owned(), "b is up again".to_owned());
        async move { client.redrive_dead_letter(v1::RedriveDeadLetterRequest { run_id, step, reason, ..Default::default() }).await }
    };
    assert_eq!(redrive(client.clone(), "hosts[1]").await.unwrap_err().reason(), "RUN_NOT_ENDED");
    client.signal_run(v1::SignalRunRequest { run_id: "scan-1".into(), name: "go".into(), ..Default::default() }).await.unwrap();
    let first = end(&client, "scan-1").await;
    assert_eq!((first.status(), output(&first)), (RunStatus::Succeeded, json!({"total": 3, "succeeded": 2, "failed": 1})));
    assert_eq!(redrive(client.clone(), "hosts[0]").await.unwrap_err().reason(), "NO_DEAD_LETTER");

    // The cause is not repaired yet. So the item fails again, its completed steps are undone, and
    // it stays a dead letter.
    let said = eventually("the item of the ended run is listed", || async {
        let said = deadletters(&cluster, &["redrive", "--workflow", "scan", "--items", "--dry-run"]);
        said.contains("hosts[1]").then_some(said)
    })
    .await;
    assert!(said.contains("Unreachable"), "{said}");
    assert_eq!(deadletters(&cluster, &["redrive", "--workflow", "scan", "--items", "--yes"]), "1 item redriven\n");
    let children = v1::ListRunsRequest { filter: "parent=scan-1".to_owned(), ..Default::default() };
    let again = eventually("its run is listed", || async { client.list_runs(children.clone()).await.ok()?.runs.pop() }).await;
    let failed = end(&client, &again.run_id).await;
    assert_eq!((failed.status(), failed.failure.unwrap().r#type.as_str()), (RunStatus::Failed, "Unreachable"));
    assert!(letters(&client).await.contains(&item));
    assert_eq!(deadletters(&cluster, &["redrive", "scan-1", "--item", "hosts[1]", "-q"]), format!("{}\n", again.run_id));
    assert_eq!(end(&client, &again.run_id).await.status(), RunStatus::Failed);

    // A repeated redrive continues the same run, whichever node receives it, and even if a node
    // dies meanwhile.
    repaired.store(true, Ordering::SeqCst);
    let leader = cluster.leader_of(first.shard).await;
    cluster.kill(leader);
    let other = cluster.client_of(1 + leader % 3);
    let once_more = eventually("the item is redriven", || async { redrive(other.clone(), "hosts[1]").await.ok() }).await;
    assert_eq!((once_more.run_id.as_str(), &once_more.run_uid), (again.run_id.as_str(), &again.run_uid));
    let done = end(&other, &again.run_id).await;
    assert_eq!((done.status(), output(&done)), (RunStatus::Succeeded, json!({"total": 1, "succeeded": 1, "failed": 0})));
    let parent = done.parent.clone().unwrap();
    assert_eq!((parent.run_id.as_str(), parent.step.as_str(), &parent.run_uid), ("scan-1", "hosts[1]", &first.run_uid));
    cluster.restart(leader);
    cluster.ready().await;
    eventually("the item is settled", || async { letters(&client).await.is_empty().then_some(()) }).await;
    let late = redrive(client.clone(), "hosts[1]").await.unwrap();
    assert_eq!((&late.run_uid, late.status()), (&again.run_uid, RunStatus::Succeeded), "who asks too late learns who did it");
    assert_eq!(output(&end(&client, "scan-1").await), output(&first), "the outcome of the first run stays");

    // The steps of the new run got the same inputs as in the first run, and no other item was
    // executed again.
    let heard = heard.lock().unwrap().clone();
    let by = |run_id: &str| heard.iter().filter(|(run, _)| run == run_id).map(|(_, input)| input.clone()).collect::<Vec<_>>();
    let scanned = json!({"host": "b", "number": 1, "rules": {"of": "rules"}});
    let failed = [json!("b"), scanned.clone(), json!("leave b")];
    assert_eq!(by(&again.run_id), [failed.as_slice(), &failed, &failed[..2]].concat());
    assert_eq!(by("scan-1").iter().filter(|input| **input == scanned).count(), 1);
}

/// The sum of a metric over all shards of one node.
fn figure(metrics: &str, name: &str) -> f64 {
    let values = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.split_once("} "));
    values.map(|(_, value)| value.trim().parse::<f64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn items_that_are_to_be_dropped_are_no_dead_letters_and_the_others_are_counted_with_their_age() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let yaml = "api_version: quorus/v1
kind: Workflow
metadata: {name: both}
spec:
  steps:
    - {id: kept, for_each: {in: [1, 2, 3], max_failures: 3, steps: [{id: a, if: item != 2, fail: {type: Bad, message: kept}}]}}
    - {id: dropped, for_each: {in: [1, 2], max_failures: 2, on_item_failure: drop, steps: [{id: b, fail: {type: Bad, message: dropped}}]}}
";
    let revision = apply(&client, yaml).await;
    start(&client, "both", "r", revision).await;
    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    let output: Value = serde_json::from_slice(&ended.steps[1].output.as_ref().unwrap().data).unwrap();
    assert_eq!(output, json!({"total": 2, "succeeded": 0, "failed": 2}));
    assert_eq!(letters(&client).await, ["kept[0]", "kept[2]"].map(|item| ("r".to_owned(), item.to_owned())).into());
    eventually("the metrics tell how many there are, and since when", || async {
        let metrics = cluster.metrics(1).await;
        let (count, oldest) = (figure(&metrics, "quorus_dead_letters"), figure(&metrics, "quorus_dead_letters_oldest_seconds"));
        (count == 2.0 && oldest > 0.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_item_does_not_read_cut_output_either() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let workflow = "api_version: quorus/v1
kind: Workflow
metadata: {name: cut}
spec:
  steps:
    - {id: list, task: {type: exec}}
    - {id: hosts, needs: [list], for_each: {in: [a], max_failures: 1, steps: [{id: read, set: '${steps.list.output.stdout}'}]}}
  output: '${steps.hosts.output}'
";
    let cut = |_| async { Ok(json!({"stdout": "1", "stdout_truncated": true, "stdout_bytes": 3_000_000, "incomplete": ["stdout"]})) };
    let worker = quorus_sdk::Worker::builder(cluster.endpoints()).register("exec", cut).build().unwrap();
    let worker = tokio::spawn(worker.run(std::future::pending()));
    start(&client, "cut", "r", apply(&client, workflow).await).await;
    assert_eq!(output(&end(&client, "r").await)["failed"], 1);
    let redrive = v1::RedriveDeadLetterRequest { run_id: "r".into(), step: "hosts[0]".into(), ..Default::default() };
    let again = eventually("the item is redriven", || async { client.redrive_dead_letter(redrive.clone()).await.ok() }).await;
    let failure = end(&client, &again.run_id).await.failure.unwrap();
    assert!(failure.message.contains("`stdout` was cut"), "{failure:?}");
    worker.abort();
}
