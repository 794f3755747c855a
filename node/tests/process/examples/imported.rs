//! Executes scientific workflows with the steps of real executions, while two nodes die.
//!
//! The six files (WfFormat 1.5, WfCommons) are not part of this project. `QUORUS_WFINSTANCES` names
//! their folder.

use std::{collections::BTreeMap, process::Stdio, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Output, Worker};
use tokio::sync::Semaphore;

use crate::harness::*;

/// The begin and the end of each execution of a step, by run and step, measured with one clock.
type Times = Arc<Mutex<BTreeMap<(String, String), Vec<(std::time::Instant, std::time::Instant)>>>>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs wfinstances"]
async fn imported_workflows_execute_each_step_once_in_order_while_two_nodes_die() {
    let folder = std::env::var_os("QUORUS_WFINSTANCES").expect("QUORUS_WFINSTANCES names the folder with the recorded instances");
    let mut cluster = Cluster::start_three_leaders().await;
    let client = cluster.client();
    let times = Times::default();
    // Steps wait for a permit, so that enough of them are left when a node dies.
    let permits = Arc::new(Semaphore::new(0));
    let workers: Vec<_> = (1..=2)
        .map(|number| {
            let (seen, permits) = (times.clone(), permits.clone());
            let worker = Worker::builder(cluster.endpoints()).name(format!("replay-{number}")).queue("replay").concurrency(16);
            let worker = worker.register("replay", move |context| {
                let (seen, permits) = (seen.clone(), permits.clone());
                async move {
                    let began = std::time::Instant::now();
                    permits.acquire().await.unwrap().forget();
                    let input: serde_json::Value = context.input()?;
                    let seconds = input["runtime_seconds"].as_f64().unwrap_or(0.0).min(20.0);
                    tokio::time::sleep(Duration::from_secs_f64(seconds * 0.01)).await;
                    let task = context.task();
                    let key = (task.run_id.clone(), task.step.clone());
                    seen.lock().entry(key).or_default().push((began, std::time::Instant::now()));
                    Ok(Output::from(serde_json::json!({"slept": seconds})))
                }
            });
            tokio::spawn(worker.build().unwrap().run(std::future::pending()))
        })
        .collect();

    let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    assert_eq!(files.len(), 6, "all recorded workflows are there");
    let mut runs = Vec::new();
    for (number, path) in files.iter().enumerate() {
        let imported =
            quorus(&cluster).args(["import", "wfformat"]).arg(path).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
        assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
        let workflow = quorus_language::read(&String::from_utf8(imported.stdout).unwrap(), "imported").workflow.unwrap();
        let name = workflow.metadata.as_ref().unwrap().name.clone();
        let definition = Some(v1::apply_workflow_request::Definition::Workflow(workflow.clone()));
        let applied = client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await.unwrap();
        let run_id = format!("imported-{number}");
        start(&client, &name, &run_id, applied.revision).await;
        runs.push((run_id, workflow));
    }
    for node in [1, 2] {
        let before = times.lock().len();
        permits.add_permits(40);
        eventually("steps are executed", || async { (times.lock().len() > before + 20).then_some(()) }).await;
        cluster.kill(node);
        permits.add_permits(40);
        eventually("the others go on", || async { (times.lock().len() >= before + 80).then_some(()) }).await;
        cluster.restart(node);
        cluster.ready().await;
    }
    permits.add_permits(Semaphore::MAX_PERMITS);
    for (run_id, workflow) in &runs {
        let ended = end(&client, run_id).await;
        assert_eq!(ended.status(), RunStatus::Succeeded, "{run_id}");
        assert!(ended.steps.iter().all(|step| step.attempt == 1), "{run_id}");
        let times = times.lock();
        for step in &workflow.spec.as_ref().unwrap().steps {
            let of = |id: &str| &times[&(run_id.clone(), id.to_owned())];
            assert_eq!(of(&step.id).len(), 1, "{run_id}: {} was executed once", step.id);
            for need in &step.needs {
                assert!(of(&need.step)[0].1 <= of(&step.id)[0].0, "{run_id}: {} began before {} had ended", step.id, need.step);
            }
        }
    }
    workers.iter().for_each(tokio::task::JoinHandle::abort);
}
