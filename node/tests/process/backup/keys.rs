//! Tests of the idempotency keys of runs that a restore has lost.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output, TaskError};
use serde_json::{Value, json};

use super::restore::archived;
use crate::harness::*;

const FAMILY: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: family}
spec:
  steps:
    - {id: go, signal: {name: go}}
    - {id: child, needs: [go], workflow: {name: chain}}
    - {id: function, needs: [child], task: {type: work, children: [chain]}}
";
const FOLLOWER: &str =
    "api_version: quorus/v1\nkind: Trigger\nmetadata: {name: next}\nspec: {after: {workflows: [family]}, start: {workflow: chain}}\n";
const BEAT: &str = "api_version: quorus/v1\nkind: Schedule\nmetadata: {name: beat}\nspec: {every: 3s, overlap: allow, catch_up_window: 1h, run: {workflow: chain}}\n";

/// The run id and the key of each task.
type Keys = Arc<Mutex<BTreeSet<(String, String)>>>;

fn worker(cluster: &Cluster, keys: &Keys) -> Working {
    let keys = keys.clone();
    work(cluster, "w", 4, &Record::default(), move |context| {
        keys.lock().insert((context.task().run_id.clone(), context.task().idempotency_key.clone()));
        async move {
            if context.task().step == "function" {
                for _ in 0..2 {
                    let _: Value = context.child("chain", &json!({})).await?.map_err(TaskError::Failed)?;
                }
            }
            Ok(Output::from(json!(1)))
        }
    })
}

/// Starts or finds a run, and returns the keys of its function, its three child runs and the run that follows it.
async fn family(client: &Client, keys: &Keys, run_id: &str, request_id: &str) -> BTreeSet<String> {
    let before = keys.lock().clone();
    let start =
        v1::StartRunRequest { workflow: "family".into(), run_id: run_id.into(), request_id: request_id.into(), ..Default::default() };
    client.start_run(start).await.unwrap();
    client.signal_run(v1::SignalRunRequest { run_id: run_id.into(), name: "go".into(), ..Default::default() }).await.unwrap();
    assert_eq!(end(client, run_id).await.status(), RunStatus::Succeeded);
    eventually("five tasks have different keys", || async {
        let new: BTreeSet<_> =
            keys.lock().difference(&before).filter(|(run, _)| !run.starts_with("beat")).map(|(_, key)| key.clone()).collect();
        (new.len() == 5).then_some(new)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_lost_start_that_is_repeated_has_the_same_keys() {
    let backup = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backup.path().display());
    let mut cluster = Cluster::start(1).await;
    let (client, before, after) = (cluster.client(), Keys::default(), Keys::default());
    let _worker = worker(&cluster, &before);
    client.start_backup(v1::StartBackupRequest { to: url.clone(), ..Default::default() }).await.unwrap();
    apply(&client, &chain("chain", 1)).await;
    start(&client, "family", "kept", apply(&client, FAMILY).await).await;
    let trigger = Some(quorus_language::read_resource(FOLLOWER, "next.yaml", "Trigger").unwrap());
    client.apply_trigger(v1::ApplyTriggerRequest { trigger, ..Default::default() }).await.unwrap();
    let schedule = Some(quorus_language::read_resource(BEAT, "beat.yaml", "Schedule").unwrap());
    client.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() }).await.unwrap();
    let at = archived(&client).await;

    let kept = family(&client, &before, "kept", "request-kept").await;
    let lost = family(&client, &before, "lost", "first").await;
    // The id of a scheduled run ends with its time.
    let restored_beat = format!("beat-{}Z", &at.replace(['-', ':'], "")[..15]);
    let is_lost_beat = |(run, _): &&(String, String)| run.starts_with("beat") && *run > restored_beat;
    let beat = eventually("a later time has fired", || async { before.lock().iter().find(is_lost_beat).cloned() }).await;
    cluster.kill(1);

    let restored = Cluster::start_restored(&url, &at, &[]).await;
    let (client, _worker) = (restored.client_of(1), worker(&restored, &after));
    client.release_cluster(v1::ReleaseClusterRequest::default()).await.unwrap();
    let again = eventually("the schedule catches up", || async { after.lock().iter().find(|(run, _)| *run == beat.0).cloned() }).await;
    assert_eq!(again, beat);
    assert_eq!(family(&client, &after, "kept", "request-kept").await, kept);
    assert_eq!(family(&client, &after, "lost", "first").await, lost);
    assert!(family(&client, &after, "lost", "second").await.is_disjoint(&lost));
}
