//! Tests of `on_crash: fail`: no step has two effects, whatever is lost.

use std::{collections::BTreeSet, fs, path::Path};

use quorus_chaos_base::workers::Workers;
use quorus_proto::v1::{RunStatus, StepStatus};
use quorus_sdk::Output;
use serde_json::json;

use crate::{
    examples::scenarios::stdout,
    harness::{runs::*, *},
};

const STEPS: usize = 200;
/// A fault comes after this many steps.
const BATCH: usize = 25;

fn workflow(name: &str, steps: &str) -> String {
    format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{steps}]}}\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_step_has_two_effects_while_workers_and_nodes_are_killed_and_frozen() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_LEASE", "6s")]).await;
    let (client, folder) = (cluster.client(), tempfile::tempdir().unwrap());
    let (ledger, hold) = (folder.path().join("effects"), folder.path().join("hold"));
    let effects = || fs::read_to_string(&ledger).unwrap_or_default().lines().map(str::to_owned).collect::<Vec<_>>();
    // While the file `hold` exists, commands stay between their effect and their end.
    let with = json!({"workdir": folder.path(), "command": "echo ${run.id} >>effects; while [ -e hold ]; do sleep 0.2; done"});
    let revision = apply(&client, &workflow("pay", &format!("{{id: pay, task: {{type: exec, on_crash: fail}}, with: {with}}}"))).await;
    let mut workers = Workers::start(Path::new(quorus(&cluster).get_program()), folder.path(), &cluster.endpoints(), 2, 3).unwrap();

    let ids: Vec<String> = (0..STEPS).map(|number| format!("r{number}")).collect();
    for (round, batch) in ids.chunks(BATCH).enumerate() {
        fs::write(&hold, "").unwrap();
        for id in batch {
            start(&client, "pay", id, revision).await;
        }
        let begun = || effects().iter().filter(|id| batch.contains(id)).count();
        eventually("both workers are in the middle of steps", || async { (begun() > 3).then_some(()) }).await;
        let (of_worker, of_node) = [
            (Some(Signal::Kill), None),
            (None, Some(Signal::Kill)),
            (Some(Signal::Pause), None),
            (None, Some(Signal::Pause)),
            (Some(Signal::Kill), Some(Signal::Pause)),
            (None, Some(Signal::Kill)),
            (Some(Signal::Pause), Some(Signal::Kill)),
            (None, None),
        ][round];
        let leader = cluster.leader_of(1).await;
        if of_worker == Some(Signal::Kill) {
            workers.kill(1).await.unwrap();
            workers.start_worker(1).unwrap();
        } else if let Some(signal) = of_worker {
            workers.signal(1, signal).unwrap();
        }
        if of_node == Some(Signal::Kill) {
            cluster.kill(leader);
        } else if let Some(signal) = of_node {
            cluster.signal(leader, signal);
        }
        fs::remove_file(&hold).unwrap();
        let (other, mut failed) = (cluster.client_of(leader % 3 + 1), 0);
        for id in batch {
            failed += usize::from(end(&other, id).await.status() == RunStatus::Failed);
        }
        assert!(of_worker.is_none() || failed > 0, "round {round}: the results of the lost worker are unknown");
        workers.signal(1, Signal::Continue).unwrap();
        if of_node == Some(Signal::Kill) {
            cluster.restart(leader);
        }
        cluster.signal(leader, Signal::Continue);
        cluster.ready().await;
    }
    workers.stop().await;

    let (effects, mut succeeded) = (effects(), 0);
    assert_eq!(effects.len(), BTreeSet::from_iter(&effects).len(), "a step has two effects: {effects:?}");
    for id in &ids {
        let run = get(&client, id).await;
        let pay = step(&run, "pay");
        assert_eq!(pay.attempt, 1, "{pay:?}");
        if pay.status() == StepStatus::Succeeded {
            assert!(effects.contains(id) && !pay.in_doubt, "{pay:?}");
            succeeded += 1;
        } else {
            assert!(pay.in_doubt && pay.failure.as_ref().unwrap().r#type == "QuorusInterrupted", "{pay:?}");
            assert!(stdout(quorus(&cluster).args(["runs", "describe", id])).contains("in doubt"));
        }
    }
    assert!(succeeded > STEPS / 2, "only {succeeded} steps have succeeded");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_does_not_retry_a_child_run_that_was_stopped_during_such_a_task() {
    let cluster = Cluster::start_with(1, &[]).await;
    let (client, record) = (cluster.client(), Record::default());
    apply(&client, &workflow("pay", "{id: pay, task: {type: work, on_crash: fail}}")).await;
    let revision = apply(&client, &workflow("parent", "{id: child, workflow: {name: pay}, retry: {max_attempts: 3}}")).await;
    let _worker = work(&cluster, "w", 3, &record, |_| std::future::pending());
    start(&client, "parent", "parent", revision).await;
    let child = eventually("the task has begun", || async { record.attempts().pop().map(|attempt| attempt.run_id) }).await;
    stdout(quorus(&cluster).args(["runs", "terminate", &child, "--reason", "it hangs"]));
    let failure = end(&client, "parent").await.failure.unwrap();
    assert!(failure.message.contains("not retried, because a step with `on_crash: fail`"), "{failure:?}");
    assert_eq!(record.attempts().len(), 1);
}

/// Starts runs whose step `pay` is being executed, is queued, and belongs to a child run that does not exist yet.
pub async fn start_runs_to_restore(cluster: &Cluster) -> Working {
    let client = cluster.client();
    apply(&client, &workflow("pay", "{id: pay, task: {type: work, on_crash: fail}}")).await;
    let revision =
        apply(&client, &workflow("later", "{id: go, signal: {name: go}}, {id: child, needs: [go], workflow: {name: pay}}")).await;
    let worker = work(cluster, "before", 1, &Record::default(), |_| std::future::pending());
    for (id, status) in [("leased", StepStatus::Leased), ("queued", StepStatus::Queued)] {
        start(&client, "pay", id, revision).await;
        until_step(&client, id, "pay", status).await;
    }
    start(&client, "later", "later", revision).await;
    worker
}

/// Checks that these steps wait for a person, and that the commands of `runs why` end the wait.
pub async fn restored_runs_wait_for_a_person(cluster: &Cluster) {
    let (client, record) = (cluster.client(), Record::default());
    let _worker = work(cluster, "after", 1, &record, |_| async { Ok(Output::from(())) });
    stdout(quorus(cluster).args(["runs", "signal", "later", "go"]));
    let child = eventually("the child run has started", || async {
        let run = get(&client, "later").await;
        step(&run, "child").child.as_ref().filter(|child| child.status() != RunStatus::Unspecified).map(|child| child.run_id.clone())
    })
    .await;
    for id in ["leased", "queued", &child] {
        assert!(step(&until_step(&client, id, "pay", StepStatus::Awaiting).await, "pay").in_doubt);
    }
    start(&client, "pay", "new", 0).await;
    assert_eq!(end(&client, "new").await.status(), RunStatus::Succeeded);
    for (id, verb) in [("leased", "skip"), ("queued", "restart"), (&child, "restart")] {
        let why = stdout(quorus(cluster).args(["runs", "why", id]));
        let command = why.split('`').find(|part| part.starts_with("quorus") && part.contains(verb)).unwrap_or_else(|| panic!("{why}"));
        stdout(quorus(cluster).args(command.split_whitespace().skip(1)));
        assert_eq!(end(&client, id).await.status(), RunStatus::Succeeded);
    }
    let executed: Vec<_> = record.attempts().into_iter().map(|attempt| attempt.run_id).collect();
    assert_eq!(executed, ["new", "queued", &child]);
}
