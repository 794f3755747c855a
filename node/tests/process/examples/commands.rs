//! Tests the scenarios that execute commands, by what these leave in databases and files.

use std::{fs, process::Command};

use quorus_proto::v1::{self, RunStatus};
use serde_json::{Value, json};

use crate::{
    examples::scenarios::{Running, Scenario, examples, failure_of, node, output_of, rests, sql, stdout, worker},
    harness::{eventually, runs},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sqlite"]
async fn a_release_migrates_the_schema_and_undoes_only_its_own_migration() {
    const ORDERS: &str = "SELECT * FROM orders; SELECT version FROM migrations";
    const MIGRATED: &str = "1|DE|1250|EUR\n2|US|990|USD\n1.4.0\n";
    let cluster = node().await;
    let client = cluster.client();
    let _worker = Running(worker(&cluster, "deploy").spawn().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let database = dir.path().join("shop.db");
    sql(&database, ".read release/database.sql");
    let input = json!({"database": database});

    let bad = Scenario::apply(&cluster, "release", Some("bad.stub.yaml"));
    bad.start(&cluster, "bad", &input);
    rests(&client, "bad", RunStatus::Failed).await;
    bad.assert_changes(&[
        r#"POST /services/accounts/deploy {"version":"1.4.0"}"#,
        r#"POST /services/orders/deploy {"version":"1.4.0"}"#,
        r#"POST /services/orders/deploy {"version":"1.3.0"}"#,
        r#"POST /services/accounts/deploy {"version":"1.3.0"}"#,
        r#"POST /notifications {"status":"failed","version":"1.4.0"}"#,
    ])
    .await;
    assert_eq!(sql(&database, ORDERS), "1|DE|1250\n2|US|990\n");

    let good = Scenario::apply(&cluster, "release", Some("stub.yaml"));
    good.start(&cluster, "good", &input);
    assert_eq!(output_of(&rests(&client, "good", RunStatus::Succeeded).await), json!({"version": "1.4.0", "deployed": 3}));
    good.assert_changes(&[
        r#"POST /services/accounts/deploy {"version":"1.4.0"}"#,
        r#"POST /services/orders/deploy {"version":"1.4.0"}"#,
        r#"POST /services/payments/deploy {"version":"1.4.0"}"#,
        r#"POST /notifications {"status":"succeeded","version":"1.4.0"}"#,
    ])
    .await;
    assert_eq!(sql(&database, ORDERS), MIGRATED);

    bad.start(&cluster, "again", &input);
    assert_eq!(failure_of(&rests(&client, "again", RunStatus::Failed).await), "QuorusHttpStatus");
    assert_eq!(sql(&database, ORDERS), MIGRATED, "the services of the good release need the column");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sqlite"]
async fn partitions_are_published_together_and_a_repaired_one_is_added() {
    const ROWS: &str = "SELECT * FROM sales ORDER BY region, product; SELECT count(*) FROM staging";
    const PUBLISHED: &str = "2026-01-31|north|coffee|900\n2026-01-31|north|tea|1350\n2026-01-31|south|coffee|2700\n\
                             2026-01-31|west|cocoa|1200\n2026-01-31|west|tea|450\n0\n";
    let cluster = node().await;
    let client = cluster.client();
    let (dir, storage) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let _workers = ["etl", "compute"].map(|queue| Running(worker(&cluster, queue).arg("--files").arg(storage.path()).spawn().unwrap()));
    let database = dir.path().join("sales.db");
    let etl = Scenario::apply(&cluster, "etl-partitions", None);

    etl.start(&cluster, "first", &json!({"database": database}));
    assert_eq!(output_of(&rests(&client, "first", RunStatus::Succeeded).await), json!({"loaded": 3, "failed": 1, "rows": 5}));
    assert_eq!(sql(&database, ROWS), PUBLISHED);

    let two_bad = json!({"database": database, "day": "2026-02-01", "partitions": ["north", "east", "south", "missing"]});
    etl.start(&cluster, "two-bad", &two_bad);
    assert_eq!(failure_of(&rests(&client, "two-bad", RunStatus::Failed).await), "ExitCode");
    assert_eq!(sql(&database, ROWS), PUBLISHED, "nothing of the second day is published or staged");

    let read = |name: &str| fs::read_to_string(examples().join("etl-partitions/orders").join(name)).unwrap();
    fs::write(dir.path().join("east.csv"), read("east.csv").replace("two", "2")).unwrap();
    // This is more than the output of a step may have.
    fs::write(dir.path().join("north.csv"), read("north.csv") + "tea,0,450\n".repeat(300_000).as_str()).unwrap();
    etl.start(&cluster, "repaired", &json!({"database": database, "source": dir.path(), "partitions": ["east", "north"]}));
    rests(&client, "repaired", RunStatus::Succeeded).await;
    assert_eq!(sql(&database, ROWS), format!("2026-01-31|east|coffee|1800\n2026-01-31|east|tea|450\n{PUBLISHED}"), "north is there once");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_training_that_loses_four_machines_ends_on_demand_with_the_same_model() {
    let cluster = node().await;
    let client = cluster.client();
    let machine = |queue: &str, epoch_seconds: &str| {
        let mut command = worker(&cluster, queue);
        command.args(["--label", "gpu=a100", "--shutdown-grace", "0s"]).env("EPOCH_SECONDS", epoch_seconds);
        Running(command.spawn().unwrap())
    };
    let _on_demand = machine("on_demand", "0");
    let dir = tempfile::tempdir().unwrap();
    let input = |model: &str, accuracy: f64| json!({"epochs": 6, "accuracy": accuracy, "model": dir.path().join(model)});
    let training = Scenario::apply(&cluster, "spot-training", None);

    training.start(&cluster, "preempted", &input("preempted.json", 0.9));
    let request = v1::GetRunLogsRequest { run_uid: runs::get(&client, "preempted").await.run_uid, ..Default::default() };
    // Each epoch with the attempt that did it.
    let epochs = async || -> Vec<(u32, String)> {
        let lines = client.get_run_logs(request.clone()).await.unwrap().lines;
        lines.into_iter().filter(|line| line.text.starts_with("epoch ")).map(|line| (line.attempt, line.text)).collect()
    };
    for epoch in 1..=4 {
        let mut spot = machine("spot", "600");
        eventually("the spot machine completes an epoch", || async { (epochs().await.len() == epoch).then_some(()) }).await;
        stdout(Command::new("kill").arg(spot.0.id().to_string()));
        spot.0.wait().unwrap();
    }
    assert_eq!(output_of(&rests(&client, "preempted", RunStatus::Succeeded).await), json!({"accuracy": 0.97}));
    let logged = eventually("all epochs are logged", || async { Some(epochs().await).filter(|epochs| epochs.len() >= 6) }).await;
    assert_eq!(logged, (1..=6_u32).map(|epoch| (epoch.min(5), format!("epoch {epoch} is done"))).collect::<Vec<_>>());

    let _spot = machine("spot", "0");
    training.start(&cluster, "undisturbed", &input("undisturbed.json", 0.9));
    training.start(&cluster, "demanding", &input("demanding.json", 0.99));
    rests(&client, "undisturbed", RunStatus::Succeeded).await;
    let model = |name: &str| serde_json::from_str::<Value>(&fs::read_to_string(dir.path().join(name)).unwrap()).unwrap();
    assert_eq!(model("preempted.json")["weights"].as_array().unwrap().len(), 3);
    assert_eq!(model("preempted.json"), model("undisturbed.json"));
    assert_eq!(failure_of(&rests(&client, "demanding", RunStatus::Failed).await), "NotGoodEnough");
    assert!(!dir.path().join("demanding.json").exists());
}
