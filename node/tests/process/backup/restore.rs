//! Tests of restores: a new cluster goes on from an earlier moment of an old one.

use std::{
    collections::BTreeMap,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use quorus_node_state::{archive::files::hex, replica::state_digest};
use quorus_proto::{
    CLUSTER_METADATA,
    v1::{self, RunStatus, task_outcome::Result as Ending, worker_service_client::WorkerServiceClient},
};
use quorus_raft::disk::{RocksDisk, RocksOptions};
use quorus_sdk::{Client, Output};
use tonic::{Code, Request, transport::Endpoint};

use crate::{
    automation::schedules::firings,
    cluster::members::whole,
    harness::{runs::until_step, *},
    workers::foreign_worker::Foreign,
};

const PARENT: &str = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: parent}\nspec:\n  steps:\n    - {id: a, workflow: {name: chain}}\n    - {id: b, workflow: {name: chain}, needs: [a]}\n";

/// Waits until everything that was done until now can be restored. Returns a time at which it was done.
pub(super) async fn archived(client: &Client) -> String {
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap();
    eventually("the last runs can be restored", || async {
        let until = client.backup_status().await.ok()?.restorable_until?;
        (until.seconds > now).then(|| until.to_string())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_goes_on_from_an_earlier_moment_once_it_is_released() {
    let backup = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backup.path().display());
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    client.start_backup(v1::StartBackupRequest { to: url.clone(), ..Default::default() }).await.unwrap();
    apply(&client, &chain("chain", 1)).await;
    let revision = apply(&client, PARENT).await;
    let before = Record::default();
    let leased = Arc::<Mutex<v1::Task>>::default();
    let seen = leased.clone();
    let _worker = work(&cluster, "before", 1, &before, move |context| {
        let seen = seen.clone();
        async move {
            if context.task().run_id == "waiting" {
                *seen.lock() = context.task().clone();
                std::future::pending::<()>().await;
            }
            Ok(Output::from(serde_json::json!(1)))
        }
    });
    start(&client, "parent", "ended", revision).await;
    assert_eq!(end(&client, "ended").await.status(), RunStatus::Succeeded);
    start(&client, "chain", "waiting", revision).await;
    let of_waiting = |record: &Record| record.attempts().into_iter().find(|attempt| attempt.run_id == "waiting");
    let lost = eventually("the step is executed", || async { of_waiting(&before) }).await;
    // The only worker is busy, so this step waits in the queue.
    start(&client, "chain", "queued", revision).await;
    until_step(&client, "queued", "s0", v1::StepStatus::Queued).await;
    let at = archived(&client).await;
    let _second = work(&cluster, "second", 4, &before, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "parent", "later", revision).await;
    assert_eq!(end(&client, "later").await.status(), RunStatus::Succeeded);
    archived(&client).await;

    let mut restored = Cluster::start_restored(&url, &at, &[]).await;
    let new = restored.client_of(1);
    let runs = new.list_runs(v1::ListRunsRequest::default()).await.unwrap().runs;
    assert_eq!(runs.len(), 5, "a parent with two children, and two runs that wait: {runs:#?}");
    assert!(runs.iter().all(|run| run.run_id != "later"));
    assert_eq!(end(&new, "ended").await.status(), RunStatus::Succeeded);
    let report = new.restore_report().await.unwrap();
    assert!(report.held.is_some() && report.leased_count == 1 && report.leased[0].run_id == "waiting", "{report:#?}");
    let mut open: Vec<_> = report.open_runs.iter().map(|run| run.run_id.as_str()).collect();
    open.sort_unstable();
    assert_eq!(open, ["queued", "waiting"], "the old cluster has executed the queued step, too");
    let beat = "api_version: quorus/v1\nkind: Schedule\nmetadata: {name: beat}\nspec: {every: 1s, run: {workflow: chain}}\n";
    let schedule = Some(quorus_language::read_resource(beat, "beat.yaml", "Schedule").unwrap());
    new.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() }).await.unwrap();
    eventually("a time of the schedule has come", || async { (new.restore_report().await.ok()?.schedules_count > 0).then_some(()) }).await;
    new.pause_schedule(v1::PauseScheduleRequest { name: "beat".to_owned(), ..Default::default() }).await.unwrap();
    let early = v1::StartRunRequest { workflow: "chain".to_owned(), run_id: "early".to_owned(), ..Default::default() };
    assert_eq!(new.start_run(early).await.unwrap_err().reason(), "CLUSTER_HELD");
    let after = Record::default();
    let (is_released, too_early) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (seen, early) = (is_released.clone(), too_early.clone());
    let _new_worker = work(&restored, "after", 4, &after, move |_| {
        early.fetch_or(!seen.load(Ordering::SeqCst), Ordering::SeqCst);
        async { Ok(Output::from(serde_json::json!(2))) }
    });
    eventually("the worker is there", || async { new.cluster_status().await.ok().filter(|status| !status.workers.is_empty()) }).await;

    // A worker that names the old cluster is refused.
    let channel = Endpoint::from_shared(restored.endpoint_of(1)).unwrap().connect_lazy();
    let mut register = Request::new(tokio_stream::empty::<v1::WorkRequest>());
    let old_id = client.cluster_status().await.unwrap().cluster_id;
    register.metadata_mut().insert(CLUSTER_METADATA, old_id.parse().unwrap());
    let refused = WorkerServiceClient::new(channel.clone()).work(register).await.unwrap_err();
    assert!(refused.message().contains(&old_id), "{refused:?}");

    // A worker that names no cluster is accepted, but outcomes of old attempts are not. Its queue is empty, so that
    // it gets no new tasks.
    let register = v1::RegisterWorker { queues: vec!["none".into()], ..Foreign::named("before") };
    let mut late = Foreign::register(channel, register, None).await;
    let (task, done) = (leased.lock().clone(), Ending::Succeeded(v1::Payload { data: "1".into(), ..Default::default() }));
    assert_eq!(after.attempts(), [], "nothing is executed before the release");
    is_released.store(true, Ordering::SeqCst);
    let (ended, released) = tokio::join!(late.ends(&task, done), new.release_cluster(v1::ReleaseClusterRequest::default()));
    assert!(released.unwrap().changed && !ended.accepted, "{ended:?}");
    assert!(!too_early.load(Ordering::SeqCst), "nothing was executed before the release");
    let beats = firings(&new, "beat").await.unwrap();
    assert!(!beats.is_empty() && beats.iter().all(|firing| firing.reason == "paused"), "a paused schedule does not catch up: {beats:?}");
    assert!(!new.release_cluster(v1::ReleaseClusterRequest::default()).await.unwrap().changed);
    assert_eq!(end(&new, "waiting").await.status(), RunStatus::Succeeded);
    let repeated = of_waiting(&after).unwrap();
    assert!(repeated.attempt > lost.attempt && repeated.token > lost.token, "{repeated:?} after {lost:?}");
    assert_eq!(end(&new, "queued").await.status(), RunStatus::Succeeded);
    start(&new, "parent", "new", 0).await;
    assert_eq!(end(&new, "new").await.status(), RunStatus::Succeeded);

    restored.join(2).await;
    assert_eq!(end(&restored.client_of(2), "waiting").await.status(), RunStatus::Succeeded);
    eventually("the old cluster is held", || async { client.cluster_status().await.ok()?.held }).await;
    let release = async || client.release_cluster(v1::ReleaseClusterRequest::default()).await;
    assert_eq!(release().await.unwrap_err().reason(), "CLUSTER_REPLACED", "both would execute the same runs");
    let elsewhere = tempfile::tempdir().unwrap();
    let to = format!("file://{}", elsewhere.path().display());
    client.start_backup(v1::StartBackupRequest { to, ..Default::default() }).await.unwrap();
    assert!(release().await.unwrap().changed);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_secure_cluster_comes_back_with_its_root_and_lets_neither_strangers_nor_revoked_keys_in() {
    let backup = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backup.path().display());
    let (mut old, _) = Cluster::start_secure(1).await;
    let admin = old.secure_client();
    let leaked = key(&admin, "00000000000000a1", |key| key.roles = vec!["owner".to_owned()]).await;
    let viewer = key(&admin, "00000000000000a2", |key| key.roles = vec!["cluster-viewer".to_owned()]).await;
    let operator = key(&admin, "00000000000000a3", |key| key.roles = vec!["cluster-admin".to_owned()]).await;
    admin.start_backup(v1::StartBackupRequest { to: url.clone(), ..Default::default() }).await.unwrap();
    let at = archived(&admin).await;
    admin.revoke_credential(v1::RevokeCredentialRequest { credential: "00000000000000a1".to_owned(), ..Default::default() }).await.unwrap();
    archived(&admin).await;
    old.kill(1);

    let root_key = old.data(1).join("trust/ca.key").display().to_string();
    let mut restored = Cluster::start_restored(&url, &at, &[("QUORUS_RESTORE_ROOT_KEY", root_key.as_str())]).await;
    // These clients have the file `ca.pem` of the old cluster.
    let endpoints = restored.secure_endpoints();
    let with = |key: Option<String>| old.secure_client_with(endpoints.clone(), key);
    let runs = v1::ListRunsRequest::default;
    assert_eq!(restored.client().list_runs(runs()).await.unwrap_err().reason(), "TLS_REQUIRED");
    for key in [None, Some(leaked)] {
        assert_eq!(with(key).list_runs(runs()).await.unwrap_err().api().unwrap().code, Code::Unauthenticated);
    }
    let operator = with(Some(operator));
    let report = operator.restore_report().await.unwrap();
    assert!(report.warnings.is_empty() && report.withdrawn[0].name == "key/00000000000000a1", "{report:#?}");
    let report = with(Some(viewer)).restore_report().await.unwrap();
    assert_eq!((report.withdrawn_count, report.withdrawn.len()), (1, 0), "only administrators see access rules");

    assert!(operator.release_cluster(v1::ReleaseClusterRequest::default()).await.unwrap().changed);
    let token = operator.create_join_token(v1::CreateJoinTokenRequest::default()).await.unwrap().token;
    restored.set("QUORUS_JOIN_TOKEN", &token);
    restored.join(2).await;
    assert_eq!(operator.trust().await.unwrap().issuers, [2], "the nodes of the old cluster have certificates of issuer 1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn times_before_and_after_splits_are_restored() {
    let backup = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backup.path().display());
    // An empty variable is not set.
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "")]).await;
    let client = cluster.client();
    client.start_backup(v1::StartBackupRequest { to: url.clone(), ..Default::default() }).await.unwrap();
    let revision = apply(&client, &chain("chain", 1)).await;
    let runs: Vec<String> = (0..32).map(|run| format!("r{run}")).collect();
    for run in &runs[..16] {
        start(&client, "chain", run, revision).await;
    }
    let before = archived(&client).await;
    let since = client.backup_status().await.unwrap().restorable_since;
    cluster.join(4).await;
    whole(&cluster).await;
    for run in &runs[16..] {
        start(&client, "chain", run, revision).await;
    }
    let after = archived(&client).await;
    let status =
        eventually("all leaders answer", || async { client.backup_status().await.ok().filter(|status| status.restorable_since.is_some()) })
            .await;
    assert_eq!((status.restorable_since, status.shards.len()), (since, 65), "{status:#?}");
    assert_eq!(client.list_backups(String::new()).await.unwrap().restorable[0].first, since);
    let leader = status.shards[64].node_id;
    assert!(cluster.metrics(leader).await.contains(r#"quorus_backup_lag_seconds{shard="64"}"#));
    drop(cluster);

    for (at, runs, groups) in [(before, &runs[..16], 1), (after, &runs[..], 4)] {
        assert_eq!(digests(&url, &at).len(), 64);
        let restored = Cluster::start_restored(&url, &at, &[("QUORUS_SHARDS", "")]).await;
        let client = restored.client();
        let shards = client.cluster_status().await.unwrap().shards;
        assert_eq!(shards.iter().filter(|shard| shard.shard > 0 && shard.shard == shard.group()).count(), groups);
        assert_eq!(client.restore_report().await.unwrap().open_runs.len(), runs.len(), "no worker has executed them");
        let _worker = work(&restored, "w", 8, &Record::default(), |_| async { Ok(Output::from(serde_json::json!(1))) });
        client.release_cluster(v1::ReleaseClusterRequest::default()).await.unwrap();
        for run in runs {
            assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded, "{run} at {at}");
        }
    }
}

/// The digest of each shard's state in a backup, from `quorusd backup verify`.
fn digests(url: &str, at: &str) -> BTreeMap<u32, String> {
    let checked = Command::new(env!("CARGO_BIN_EXE_quorusd")).args(["backup", "verify", url, "--at", at, "-o", "json"]).output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
    let found: serde_json::Value = serde_json::from_slice(&checked.stdout).unwrap();
    let shard = |shard: &serde_json::Value| (shard["shard"].as_u64().unwrap() as u32, shard["sha256"].as_str().unwrap().to_owned());
    found["shards"].as_array().unwrap().iter().map(shard).collect()
}

/// The history of each run.
async fn histories(client: &Client) -> BTreeMap<String, Vec<v1::HistoryEvent>> {
    let mut histories = BTreeMap::new();
    for run in client.list_runs(v1::ListRunsRequest::default()).await.unwrap().runs {
        let request = v1::GetRunHistoryRequest { run_id: run.run_id.clone(), ..Default::default() };
        histories.insert(run.run_id, client.run_history(request).await.unwrap().events);
    }
    histories
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backup_of_three_nodes_is_restored_to_one_and_to_five() {
    let backup = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backup.path().display());
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "4")]).await;
    let client = cluster.client();
    client.start_backup(v1::StartBackupRequest { to: url.clone(), ..Default::default() }).await.unwrap();
    apply(&client, &chain("chain", 1)).await;
    let revision = apply(&client, PARENT).await;
    let _worker = work(&cluster, "w", 4, &Record::default(), |_| async { Ok(Output::from(serde_json::json!(1))) });
    eventually("the first times can be restored", || async { client.backup_status().await.ok()?.restorable_until }).await;
    for run in 0..8 {
        let run_id = format!("r{run}");
        start(&client, "parent", &run_id, revision).await;
        assert_eq!(end(&client, &run_id).await.status(), RunStatus::Succeeded);
    }
    let before = eventually("each run and its two children are listed", || async {
        let found = histories(&client).await;
        (found.len() == 24).then_some(found)
    })
    .await;
    // The runs have ended after the latest regular mark. The nodes add a last one when they stop.
    assert!(cluster.stop(1) && cluster.stop(2));
    drop(cluster);
    let at = "latest".to_owned();
    let expected = digests(&url, &at);
    assert_eq!(expected.len(), 4);

    // Numbers of nodes are never used again, so those that join get the next ones.
    for joining in [0, 4] {
        // An empty variable is not set.
        let mut restored = Cluster::start_restored(&url, &at, &[("QUORUS_SHARDS", "")]).await;
        assert!(!restored.log(1).contains("the number of shards was fixed"), "no other number was asked for");
        let nodes: Vec<u64> = [1].into_iter().chain(4..4 + joining).collect();
        for node in &nodes[1..] {
            restored.join(*node).await;
        }
        if joining > 0 {
            assert_eq!(whole(&restored).await.into_keys().collect::<Vec<_>>(), nodes);
        }
        let client = restored.client_of(1);
        eventually("every run has its history", || async { (histories(&client).await == before).then_some(()) }).await;
        let shards = client.cluster_status().await.unwrap().shards;
        nodes.iter().for_each(|node| restored.kill(*node));
        for node in nodes {
            let disk = RocksDisk::open(restored.data(node).join("db"), &RocksOptions::default()).unwrap();
            for shard in shards.iter().filter(|shard| shard.shard > 0 && shard.replica_nodes.contains(&node)) {
                let digest = hex(&state_digest(&disk, shard.shard).unwrap());
                assert_eq!(digest, expected[&shard.shard], "shard {} on node {node}", shard.shard);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn steps_with_on_crash_fail_wait_for_a_person_after_a_restore() {
    let backup = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backup.path().display());
    let cluster = Cluster::start(1).await;
    cluster.client().start_backup(v1::StartBackupRequest { to: url.clone(), ..Default::default() }).await.unwrap();
    let _worker = crate::workers::once::start_runs_to_restore(&cluster).await;
    let restored = Cluster::start_restored(&url, &archived(&cluster.client()).await, &[]).await;
    restored.client().release_cluster(v1::ReleaseClusterRequest::default()).await.unwrap();
    crate::workers::once::restored_runs_wait_for_a_person(&restored).await;
}
