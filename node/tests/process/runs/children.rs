//! Tests of runs that start child runs on any shard. Each child starts once, even if nodes die
//! meanwhile. Ends and cancellations reach runs on other shards, and all shards share the slots of
//! a concurrency key.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Output, TaskError};
use tokio::sync::Semaphore;

use crate::harness::{runs::get, *};

const CHILD: &str = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: child}\nspec:\n  steps:\n    - {id: work, task: {type: work}}\n  output: \"${steps.work.output}\"\n";

const ONE_AT_A_TIME: &str = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: one}\nspec:\n  concurrency: {key: deploy, limit: 1, on_conflict: queue}\n  steps:\n    - {id: work, task: {type: work}, compensate: {task: {type: work}}}\n";

fn parent(children: usize) -> String {
    let steps: String =
        (0..children).map(|child| format!("    - {{id: c{child}, workflow: {{name: child}}, with: {{n: {child}}}}}\n")).collect();
    format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: parent}}\nspec:\n  steps:\n{steps}")
}

/// Starts a parent with eight children. The node that leads the parent or a child dies at the crash
/// point `place`.
async fn dies_at(place: &str) {
    let marker = tempfile::tempdir().unwrap();
    let marker_file = marker.path().join("died");
    let wanted = format!("{place}@{}", marker_file.display());
    let cluster = Cluster::start_with(3, &[THREE_GROUPS, ("QUORUS_CRASH_AT", &wanted)]).await;
    let client = cluster.client();
    apply(&client, CHILD).await;
    let revision = apply(&client, &parent(8)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |context| async move { Ok(Output::from(context.input::<serde_json::Value>()?)) });
    start(&client, "parent", "p", revision).await;
    let ended = end(&client, "p").await;
    assert!(marker_file.exists(), "no node died");
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    let counts = record.counts();
    assert_eq!(counts.values().copied().collect::<Vec<_>>(), [1; 8], "each child was started once: {:?}", record.attempts());
    let mut shards = BTreeSet::new();
    for (run_id, _) in counts.keys() {
        let child = end(&client, run_id).await;
        assert_eq!(child.status(), RunStatus::Succeeded);
        assert_eq!(child.parent.as_ref().map(|parent| parent.run_id.as_str()), Some("p"));
        shards.insert(child.shard);
    }
    assert!(shards.len() > 1, "children are on other shards: {shards:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_dies_after_a_child_was_accepted_starts_no_second_one() {
    dies_at("child-accepted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_dies_after_a_parent_was_told_of_an_end_changes_nothing() {
    dies_at("parent-told").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn children_are_cancelled_with_their_parent_and_carry_its_trace() {
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    apply(&client, CHILD).await;
    let revision = apply(&client, &parent(3)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |context| async move {
        context.cancelled().await;
        Err(TaskError::Cancelled { nothing_done: true })
    });
    let traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let request = v1::StartRunRequest {
        workflow: "parent".into(),
        run_id: "p".into(),
        min_revision: revision,
        traceparent: traceparent.into(),
        ..Default::default()
    };
    client.start_run(request).await.unwrap();
    eventually("all children are at work", || async { (record.attempts().len() == 3).then_some(()) }).await;
    client.cancel_run(v1::CancelRunRequest { run_id: "p".into(), reason: "enough".into(), ..Default::default() }).await.unwrap();
    assert_eq!(end(&client, "p").await.status(), RunStatus::Cancelled);
    for (run_id, _) in record.counts().keys() {
        let child = get(&client, run_id).await;
        assert_eq!(child.status(), RunStatus::Cancelled, "a parent ends after its children");
        assert_eq!(child.traceparent, traceparent);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn children_undo_what_they_did_unless_the_cancel_of_their_parent_says_otherwise() {
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let did = "{id: did, task: {type: work}, compensate: {task: {type: work}}}";
    let works = "{id: works, needs: [did], task: {type: work}}";
    let leaf = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: leaf}}\nspec: {{steps: [{did}, {works}]}}\n");
    apply(&client, &leaf).await;
    // A workflow between the parent and the leaf passes the cancellation on.
    apply(&client, &CHILD.replace("task: {type: work}", "workflow: {name: leaf}")).await;
    let revision = apply(&client, &parent(1)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |context| async move {
        if context.task().step == "works" {
            context.cancelled().await;
            return Err(TaskError::Cancelled { nothing_done: true });
        }
        Ok(Output::from(serde_json::Value::Null))
    });
    let steps = || record.attempts().into_iter().map(|attempt| attempt.step).collect::<Vec<_>>();
    let mut expected = Vec::new();
    for (run_id, no_compensate) in [("kept", true), ("undone", false)] {
        start(&client, "parent", run_id, revision).await;
        expected.extend(["did", "works"]);
        eventually("the leaf is at work", || async { (steps() == expected).then_some(()) }).await;
        client.cancel_run(v1::CancelRunRequest { run_id: run_id.into(), no_compensate, ..Default::default() }).await.unwrap();
        assert_eq!(end(&client, run_id).await.status(), RunStatus::Cancelled);
        expected.extend((!no_compensate).then_some("did:compensate"));
        assert_eq!(steps(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_expired_child_stays_while_an_open_run_above_it_may_compensate_it() {
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let workflow = |name, spec: &str| format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n");
    apply(&client, &workflow("leaf", "retention: 1s, steps: [{id: did, task: {type: work}, compensate: {task: {type: work}}}]")).await;
    let middle = "retention: 1s, steps: [{id: leaf, workflow: {name: leaf, compensate_child: true}}]";
    apply(&client, &workflow("middle", middle)).await;
    let top = "steps: [{id: undone, workflow: {name: middle, compensate_child: true}}, {id: kept, needs: [undone], workflow: {name: middle}}, \
               {id: waits, needs: [kept], wait: {for: 1h}}]";
    let revision = apply(&client, &workflow("top", top)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::Value::Null)) });
    start(&client, "top", "top", revision).await;
    eventually("both leaves have worked", || async { (record.attempts().len() == 2).then_some(()) }).await;
    let [needed, unneeded] = [0, 1].map(|index| record.attempts()[index].run_id.clone());
    let is_removed = async |run_id: &str| {
        let answer = client.get_run(v1::GetRunRequest { run_id: run_id.into(), ..Default::default() }).await;
        answer.err().filter(|error| error.reason() == "RUN_NOT_FOUND").map(drop)
    };
    eventually("the leaf that no run can compensate is removed", || is_removed(&unneeded)).await;
    // The shard of the other leaf has looked at that leaf when a later run is gone from it.
    let shard = get(&client, &needed).await.shard;
    for run_id in (0..).map(|number| format!("later-{number}")) {
        if start(&client, "leaf", &run_id, revision).await.shard == shard {
            eventually("a later run is removed", || is_removed(&run_id)).await;
            break;
        }
    }

    client.cancel_run(v1::CancelRunRequest { run_id: "top".into(), ..Default::default() }).await.unwrap();
    assert_eq!(end(&client, "top").await.status(), RunStatus::Cancelled);
    let undone: Vec<_> = record.attempts().into_iter().filter(|attempt| attempt.step != "did").map(|attempt| attempt.run_id).collect();
    assert_eq!(undone, std::slice::from_ref(&needed));
    eventually("the compensated leaf is removed", || is_removed(&needed)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_that_can_not_be_started_fails_its_step_with_the_reason() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, &parent(1)).await;
    start(&client, "parent", "p", revision).await;
    let ended = end(&client, "p").await;
    assert_eq!(ended.status(), RunStatus::Failed);
    let failure = ended.steps[0].failure.clone().unwrap();
    assert!(failure.r#type == "QuorusChildRefused" && failure.message.contains("\"child\""), "{failure:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_with_one_concurrency_key_go_one_after_another_through_the_death_of_a_node() {
    let mut cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let revision = apply(&client, ONE_AT_A_TIME).await;
    let record = Record::default();
    let (now, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let counters = (now.clone(), most.clone());
    let _worker = work(&cluster, "w", 8, &record, move |_| {
        let (now, most) = counters.clone();
        async move {
            most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(50)).await;
            now.fetch_sub(1, Ordering::SeqCst);
            Ok(Output::from(serde_json::Value::Null))
        }
    });
    for run in 0..6 {
        start(&client, "one", &format!("r{run}"), revision).await;
    }
    eventually("the first one ended", || async { (!record.attempts().is_empty()).then_some(()) }).await;
    cluster.kill(1);
    cluster.restart(1);
    for run in 0..6 {
        assert_eq!(end(&client, &format!("r{run}")).await.status(), RunStatus::Succeeded);
    }
    assert_eq!(most.load(Ordering::SeqCst), 1);
    assert!(record.counts().values().all(|count| *count == 1), "{:?}", record.attempts());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_takes_the_concurrency_key_of_an_older_one_when_that_has_undone_itself() {
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let revision = apply(&client, &ONE_AT_A_TIME.replace("on_conflict: queue", "on_conflict: replace")).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 8, &record, |context| async move {
        let task = context.task();
        if task.run_id == "old" && task.step == "work" {
            context.cancelled().await;
            return Err(TaskError::Cancelled { nothing_done: false });
        }
        Ok(Output::from(serde_json::Value::Null))
    });
    start(&client, "one", "old", revision).await;
    eventually("the old one works", || async { (record.attempts().len() == 1).then_some(()) }).await;
    start(&client, "one", "new", revision).await;
    assert_eq!(end(&client, "new").await.status(), RunStatus::Succeeded);
    let old = end(&client, "old").await;
    assert_eq!((old.status(), old.stopped_by.unwrap().reason.as_str()), (RunStatus::Cancelled, "replaced by run new"));
    let order: Vec<_> = record.attempts().into_iter().map(|attempt| (attempt.run_id, attempt.step)).collect();
    let expected = [("old", "work"), ("old", "work:compensate"), ("new", "work")];
    assert_eq!(order, expected.map(|(run, step)| (run.to_owned(), step.to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_run_replaces_a_long_queue_and_no_run_of_it_begins() {
    // Group 0 names at most 100 runs in an answer.
    const WAITING: u64 = 120;
    let cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let revision = apply(&client, ONE_AT_A_TIME).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 8, &record, |context| async move {
        let task = context.task();
        if task.run_id != "new" && task.step == "work" {
            context.cancelled().await;
            return Err(TaskError::Cancelled { nothing_done: true });
        }
        Ok(Output::from(serde_json::Value::Null))
    });
    start(&client, "one", "old", revision).await;
    eventually("the old one works", || async { (record.attempts().len() == 1).then_some(()) }).await;
    for run in 0..WAITING {
        start(&client, "one", &format!("r{run}"), revision).await;
    }
    eventually("the others wait", || async {
        let answer = client.list_concurrency(v1::ListConcurrencyRequest::default()).await.ok()?;
        (answer.keys.first()?.waiting == WAITING).then_some(())
    })
    .await;
    let revision = apply(&client, &ONE_AT_A_TIME.replace("on_conflict: queue", "on_conflict: replace")).await;
    start(&client, "one", "new", revision).await;
    assert_eq!(end(&client, "new").await.status(), RunStatus::Succeeded);
    for run in 0..WAITING {
        assert_eq!(end(&client, &format!("r{run}")).await.status(), RunStatus::Cancelled);
    }
    let begun: BTreeSet<_> = record.attempts().into_iter().map(|attempt| attempt.run_id).collect();
    assert_eq!(begun.into_iter().collect::<Vec<_>>(), ["new", "old"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_run_that_is_repaired_after_its_end_waits_for_its_concurrency_key_again() {
    let mut cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let revision = apply(&client, ONE_AT_A_TIME).await;
    let record = Record::default();
    let gates: BTreeMap<&str, Semaphore> = ["first", "second", "third"].map(|run| (run, Semaphore::new(0))).into();
    let gates = Arc::new(gates);
    let of_worker = gates.clone();
    let _worker = work(&cluster, "w", 8, &record, move |context| {
        let gates = of_worker.clone();
        async move {
            let gate = &gates[context.task().run_id.as_str()];
            tokio::select! {
                permit = gate.acquire() => permit.unwrap().forget(),
                _ = context.cancelled() => return Err(TaskError::Cancelled { nothing_done: false }),
            }
            Ok(Output::from(serde_json::Value::Null))
        }
    });
    let begun = |run: &'static str, attempts: usize| {
        let record = record.clone();
        move || {
            let record = record.clone();
            async move { (record.attempts().iter().filter(|attempt| attempt.run_id == run).count() == attempts).then_some(()) }
        }
    };
    start(&client, "one", "first", revision).await;
    eventually("the first one works", begun("first", 1)).await;
    let terminate = v1::TerminateRunRequest { run_id: "first".into(), ..Default::default() };
    client.terminate_run(terminate).await.unwrap();
    start(&client, "one", "second", revision).await;
    eventually("the second one works", begun("second", 1)).await;

    // The second run holds the concurrency key. The first run waits for it, even if the leader of
    // group 0 dies, which keeps the keys.
    client.retry_run(v1::RetryRunRequest { run_id: "first".into(), ..Default::default() }).await.unwrap();
    let keeper = cluster.leader_of(0).await;
    cluster.kill(keeper);
    cluster.restart(keeper);
    let explained = client.explain_run(v1::ExplainRunRequest { run_id: "first".into(), ..Default::default() }).await.unwrap();
    assert!(explained.run_reasons.iter().any(|reason| reason.contains("concurrency key \"deploy\"")), "{explained:?}");
    assert_eq!(get(&client, "first").await.status(), RunStatus::Queued);
    assert_eq!(record.attempts().iter().filter(|attempt| attempt.run_id == "first").count(), 1, "nothing begins");
    gates["second"].add_permits(1);
    assert_eq!(end(&client, "second").await.status(), RunStatus::Succeeded);
    eventually("the first one works again", begun("first", 2)).await;
    gates["first"].add_permits(1);
    assert_eq!(end(&client, "first").await.status(), RunStatus::Succeeded);

    // The compensation of a run waits for the concurrency key, too.
    start(&client, "one", "third", revision).await;
    eventually("the third one works", begun("third", 1)).await;
    client.compensate_run(v1::CompensateRunRequest { run_id: "first".into(), ..Default::default() }).await.unwrap();
    assert_eq!(get(&client, "first").await.status(), RunStatus::Queued);
    gates["third"].add_permits(1);
    gates["first"].add_permits(1);
    assert_eq!(end(&client, "third").await.status(), RunStatus::Succeeded);
    assert_eq!(end(&client, "first").await.status(), RunStatus::Cancelled);
    assert!(begun("first", 3)().await.is_some(), "it was undone: {:?}", record.attempts());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retry_of_a_parent_takes_the_result_of_its_repaired_child() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &CHILD.replace("task: {type: work}", "task: {type: work}, retry: {max_attempts: 1}")).await;
    let revision = apply(&client, &parent(1)).await;
    let record = Record::default();
    let calls = Arc::new(AtomicUsize::new(0));
    let _worker = work(&cluster, "w", 1, &record, move |_| {
        let call = calls.fetch_add(1, Ordering::SeqCst);
        async move { if call < 2 { Err(TaskError::Cancelled { nothing_done: true }) } else { Ok(Output::from(serde_json::json!(call))) } }
    });
    let retry = async |run_id: &str| {
        client.retry_run(v1::RetryRunRequest { run_id: run_id.into(), ..Default::default() }).await.unwrap();
        end(&client, run_id).await
    };
    let child_of = |run: &v1::Run| run.steps[0].child.clone().unwrap().run_id;
    start(&client, "parent", "p", revision).await;
    let first = child_of(&end(&client, "p").await);
    let second = child_of(&retry("p").await);
    assert_ne!(first, second, "nobody has repaired the first child");
    assert_eq!(retry(&second).await.status(), RunStatus::Succeeded);
    let parent = retry("p").await;
    assert_eq!((parent.status(), child_of(&parent), record.attempts().len()), (RunStatus::Succeeded, second, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recursion_ends_at_its_depth_and_does_not_outrun_a_terminate() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let itself = |depth: u32| {
        let step = format!("{{id: next, workflow: {{name: itself, max_depth: {depth}}}}}");
        format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: itself}}\nspec: {{steps: [{step}]}}\n")
    };
    let count = async |filter: &str| {
        let request = v1::ListRunsRequest { filter: filter.into(), page_size: 1_000, ..Default::default() };
        client.list_runs(request).await.unwrap().runs.len()
    };
    let revision = apply(&client, &itself(5)).await;
    start(&client, "itself", "bounded", revision).await;
    let failure = end(&client, "bounded").await.failure.unwrap();
    assert!(failure.message.contains("`max_depth` of 5"), "{failure:?}");
    assert_eq!(count("").await, 6);

    let revision = apply(&client, &itself(1_000_000)).await;
    start(&client, "itself", "endless", revision).await;
    eventually("the recursion is deep", || async { (count("status=open").await > 20).then_some(()) }).await;
    client.terminate_run(v1::TerminateRunRequest { run_id: "endless".into(), ..Default::default() }).await.unwrap();
    eventually("all its runs have ended", || async { (count("status=open").await == 0).then_some(()) }).await;
    // A child that was cancelled before its start is recorded as terminated. It must not request a child of its own.
    let request = v1::ListRunsRequest { filter: "status=terminated".into(), ..Default::default() };
    let terminated = client.list_runs(request).await.unwrap().runs;
    assert!(terminated.iter().all(|run| run.run_id == "endless" || run.steps_ended == 0), "{terminated:?}");
}
