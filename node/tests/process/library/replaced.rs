//! Tests stored workflows with copies of the templates that `quorus/sql` has replaced.
//!
//! `replaced.tar.gz` is the data folder of a single node of 0.5.0, and never changes. That node has applied `replaced.yaml`.
//! Each workflow has an open run with its name, which waits for the signal `go`.

use std::fs::File;

use quorus_proto::v1::{RunStatus, StepStatus};
use quorus_sdk::{Output, TaskContext, TaskError, Worker};
use serde_json::json;

use crate::{
    examples::scenarios::{Running, output_of, rests, sql, stdout, worker},
    harness::{runs::*, *},
};

async fn open() -> Cluster {
    let data = tempfile::tempdir().unwrap();
    let archive = File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/library/replaced.tar.gz")).unwrap();
    tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(data.path()).unwrap();
    Cluster::start_in(data, 1, &[("QUORUS_SHARDS", "1"), ("QUORUS_LEASE", "6s")]).await
}

/// A worker whose commands never end.
fn hanging_worker(cluster: &Cluster, name: &str) -> Working {
    let hang = |_: TaskContext| std::future::pending::<Result<Output, TaskError>>();
    work_as(Worker::builder(cluster.endpoints()).name(name).register("exec", hang), 8, &Record::default(), hang)
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_copies_that_change_data_are_executed_at_most_once() {
    let cluster = open().await;
    let client = cluster.client();
    start(&client, "sqlite", "new", 0).await;
    let once = [("sqlite", "it-sqlite3"), ("new", "it-sqlite3"), ("postgres-execute", "it-psql")];
    let query = ("postgres-query", "it-psql");

    let lost = hanging_worker(&cluster, "lost");
    for (run, id) in once.into_iter().chain([query]) {
        stdout(quorus(&cluster).args(["runs", "signal", run, "go", "--payload", r#"{"database": "unused"}"#]));
        until_step(&client, run, id, StepStatus::Leased).await;
    }
    drop(lost);

    let _next = hanging_worker(&cluster, "next");
    eventually("the query is repeated", || async { (step(&get(&client, query.0).await, query.1).attempt > 1).then_some(()) }).await;
    for (run, id) in once {
        let ended = end(&client, run).await;
        let step = step(&ended, id);
        assert!(step.in_doubt && step.attempt == 1, "{step:?}");
        assert_eq!(step.failure.as_ref().unwrap().r#type, "QuorusInterrupted");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sqlite"]
async fn an_open_run_executes_its_stored_copy() {
    let cluster = open().await;
    let _worker = Running(worker(&cluster, "default").spawn().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let database = folder.path().join("notes.db");
    stdout(quorus(&cluster).args(["runs", "signal", "sqlite", "go", "--payload", &json!({"database": database}).to_string()]));
    let run = rests(&cluster.client(), "sqlite", RunStatus::Succeeded).await;
    assert_eq!(output_of(&run), json!({"rows": [{"text": "stored"}]}));
    assert_eq!(sql(&database, "select text from notes"), "stored\n");
}
