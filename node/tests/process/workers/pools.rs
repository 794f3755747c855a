//! Tests of tasks on machines that can be taken away. A task continues from its checkpoint on
//! another machine, and finally on one that stays.

use std::process::Command;

use quorus_proto::v1::{self, RunStatus};
use serde_json::{Value, json};

use crate::{examples::scenarios::Running, harness::*};

/// A training of three epochs. During each of the first two, the test stops the worker's machine.
const TRAINING: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: training}
spec:
  steps:
    - id: train
      task: {type: exec, pools: [{queue: spot, max_preemptions: 1}, {queue: on_demand}]}
      with:
        command: |
          done=$(tail -n 1 "$QUORUS_CHECKPOINT_FILE")
          epoch=$((done + 1))
          echo $epoch >>"$QUORUS_CHECKPOINT_FILE"
          [ $epoch = 3 ] || exec sleep 1000
          echo "$done"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_task_whose_machines_are_taken_away_goes_on_from_its_checkpoint_in_the_next_pool() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let revision = apply(&client, TRAINING).await;
    let worker = |queue: &str, name: &str| {
        let mut command = quorus(&cluster);
        command.args(["worker", "exec", "--shutdown-grace", "0s", "--queue", queue, "--name", name]);
        Running(command.spawn().unwrap())
    };
    let train = || async {
        let run = client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap();
        run.steps.into_iter().next().unwrap()
    };
    start(&client, "training", "r", revision).await;
    let _stays = worker("on_demand", "stays");
    for epoch in ["1", "2"] {
        let mut spot = worker("spot", &format!("spot-{epoch}"));
        eventually(&format!("epoch {epoch} is kept"), || async { (train().await.checkpoint?.data == epoch).then_some(()) }).await;
        assert!(Command::new("kill").arg(spot.0.id().to_string()).status().unwrap().success());
        assert!(spot.0.wait().unwrap().success(), "it gives back what it has and leaves");
    }
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
    let train = train().await;
    assert_eq!((train.attempt, train.preemptions, train.worker.as_str()), (3, 2, "stays"), "{train:#?}");
    let output: Value = serde_json::from_slice(&train.output.unwrap().data).unwrap();
    assert_eq!(output["json"], json!(2), "it went on after the second epoch");
}
