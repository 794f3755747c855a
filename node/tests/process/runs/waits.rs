//! Tests of steps that wait for a time while their leader dies: they continue when they are due,
//! once and never earlier.

use std::time::SystemTime;

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::{Output, TaskError};

use crate::harness::*;

/// A workflow whose waits are long enough to kill a node meanwhile.
const PATIENT: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: patient}
spec:
  steps:
    - {id: nap, wait: {for: 8s}}
    - {id: flaky, task: {type: work}, retry: {max_attempts: 2, initial_interval: 8s, jitter: none}}
    - {id: last, needs: [nap, flaky], task: {type: work}}
";

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_and_a_back_off_go_on_under_another_leader_when_they_are_due() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    let revision = apply(&client, PATIENT).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 2, &record, |context| async move {
        let fails = context.task().step == "flaky" && context.task().attempt == 1;
        if fails { Err(TaskError::failed("Busy", "come back later")) } else { Ok(Output::from(serde_json::json!(1))) }
    });
    let run = start(&client, "patient", "r", revision).await;
    let get = || client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() });
    let due = |run: &v1::Run, id: &str, status: StepStatus| {
        let step = run.steps.iter().find(|step| step.step == id && step.status() == status)?;
        SystemTime::try_from(step.due_at?).ok()
    };
    let both = |run: &v1::Run| Some([due(run, "nap", StepStatus::Waiting)?, due(run, "flaky", StepStatus::BackingOff)?]);
    let (waits, [nap, flaky]) = eventually("both wait", || async {
        let run = get().await.ok()?;
        both(&run).map(|due| (run, due))
    })
    .await;
    let leader = cluster.leader_of(run.shard).await;
    cluster.kill(leader);
    assert!(SystemTime::now() < nap.min(flaky), "this machine took longer to kill a node than the steps wait");

    let ended = end(&client, "r").await;
    assert_eq!(ended.status(), RunStatus::Succeeded, "{ended:#?}");
    let counts: Vec<_> = record.counts().into_iter().map(|((_, step), count)| (step, count)).collect();
    assert_eq!(counts, [("flaky".to_owned(), 2), ("last".to_owned(), 1)]);
    let history = client.run_history(v1::GetRunHistoryRequest { run_id: "r".into(), ..Default::default() }).await.unwrap().events;
    for (id, due) in [("nap", nap), ("flaky", flaky)] {
        let next = history.iter().find(|event| event.step == id && event.sequence > waits.sequence).unwrap();
        assert!(SystemTime::try_from(next.time.unwrap()).unwrap() >= due, "{id} went on before it was due: {next:?}");
    }
}
