//! Tests of backups: what the leaders archive can be restored, also if one of them died meanwhile.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output as Exit},
    time::{SystemTime, UNIX_EPOCH},
};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Output;

use crate::harness::*;

const CHILD: &str =
    "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: child}\nspec:\n  steps:\n    - {id: work, task: {type: work}}\n";

const PARENT: &str = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: parent}\nspec:\n  steps:\n    - {id: a, workflow: {name: child}}\n    - {id: b, workflow: {name: child}}\n    - {id: c, workflow: {name: child}, needs: [a, b]}\n";

pub fn start_request(folder: &Path) -> v1::StartBackupRequest {
    v1::StartBackupRequest { to: format!("file://{}", folder.display()), ..v1::StartBackupRequest::default() }
}

pub fn verify(folder: &Path) -> Exit {
    let url = format!("file://{}", folder.display());
    Command::new(env!("CARGO_BIN_EXE_quorusd")).args(["backup", "verify", &url]).output().unwrap()
}

pub fn text(exit: &Exit) -> String {
    format!("{}{}", String::from_utf8_lossy(&exit.stdout), String::from_utf8_lossy(&exit.stderr))
}

/// A part of a copy of group 0.
fn part_of_copy(folder: &Path) -> PathBuf {
    let copy = fs::read_dir(folder.join("0/copy")).unwrap().next().unwrap().unwrap();
    copy.path().join("part-0")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backup_can_be_restored_although_a_leader_died_meanwhile() {
    let backup = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    assert_eq!(client.backup_status().await.unwrap(), v1::GetBackupStatusResponse::default());
    assert!(client.start_backup(start_request(backup.path())).await.unwrap().changed);
    assert!(!client.start_backup(start_request(backup.path())).await.unwrap().changed);
    apply(&client, CHILD).await;
    let revision = apply(&client, PARENT).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    eventually("the first times can be restored", || async { client.backup_status().await.ok()?.restorable_until }).await;

    for run in ["before", "meanwhile"] {
        start(&client, "parent", run, revision).await;
    }
    let leader = cluster.leader_of(1).await;
    cluster.kill(leader);
    start(&client, "parent", "after", revision).await;
    for run in ["before", "meanwhile", "after"] {
        assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded);
    }
    cluster.restart(leader);
    cluster.ready().await;

    let ended = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap();
    let status = eventually("the ends of the runs can be restored", || async {
        let status = client.backup_status().await.ok()?;
        (status.restorable_until?.seconds > ended).then_some(status)
    })
    .await;
    assert!(status.shards.iter().all(|shard| shard.error.is_empty()), "{status:#?}");
    let listed = client.list_backups(String::new()).await.unwrap();
    assert_eq!(listed.restorable.len(), 1, "there is no gap: {listed:#?}");
    assert!(listed.copies.len() >= status.shards.len());

    let found = verify(backup.path());
    assert!(found.status.success() && text(&found).contains("the backup is fine"), "{}", text(&found));
    let part = part_of_copy(backup.path());
    let mut damaged = fs::read(&part).unwrap();
    damaged[0] ^= 1;
    fs::write(&part, damaged).unwrap();
    let found = verify(backup.path());
    assert_eq!(found.status.code(), Some(1));
    assert!(text(&found).contains("part-0") && text(&found).contains("is damaged"), "{}", text(&found));

    assert!(client.stop_backup(v1::StopBackupRequest::default()).await.unwrap().changed);
    assert!(!client.stop_backup(v1::StopBackupRequest::default()).await.unwrap().changed);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_copy_of_several_parts_can_be_restored() {
    let backup = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let min_revision = apply(&client, CHILD).await;
    for letter in ["a", "b", "c", "d", "e", "f"] {
        let input = Some(v1::Payload { data: format!("\"{}\"", letter.repeat(1_800_000)).into(), encoding: String::new() });
        let request = v1::StartRunRequest { workflow: "child".into(), run_id: letter.into(), input, min_revision, ..Default::default() };
        client.start_run(request).await.unwrap();
    }
    client.start_backup(start_request(backup.path())).await.unwrap();
    eventually("the first times can be restored", || async { client.backup_status().await.ok()?.restorable_until }).await;

    let copy = fs::read_dir(backup.path().join("1/copy")).unwrap().next().unwrap().unwrap();
    assert!(copy.path().join("part-1").exists());
    let found = verify(backup.path());
    assert!(found.status.success() && text(&found).contains("the backup is fine"), "{}", text(&found));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_writes_nothing_into_a_folder_that_is_not_mounted() {
    let backup = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client();
    client.start_backup(start_request(backup.path())).await.unwrap();
    cluster.stop(1);
    let unmounted = tempfile::tempdir().unwrap();
    let away = unmounted.path().join("away");
    fs::rename(backup.path(), &away).unwrap();
    fs::create_dir(backup.path()).unwrap();
    cluster.restart(1);
    cluster.ready().await;
    let errors =
        async || client.backup_status().await.ok().map(|status| status.shards.into_iter().map(|shard| shard.error).collect::<Vec<_>>());
    eventually("the node reports an error", || async {
        errors().await?.iter().any(|error| error.contains("is empty on this node")).then_some(())
    })
    .await;
    assert_eq!(fs::read_dir(backup.path()).unwrap().count(), 0);
    fs::remove_dir(backup.path()).unwrap();
    fs::rename(&away, backup.path()).unwrap();
    eventually("the backup goes on", || async { errors().await?.iter().all(String::is_empty).then_some(()) }).await;

    // On a storage that ignores conditions, an older version of another cluster replaces this file while the backup runs.
    fs::write(backup.path().join("cluster.json"), r#"{"cluster_id":"another","format":3,"shards":16,"began":1}"#).unwrap();
    eventually("the node notices it", || async {
        let status = client.backup_status().await.ok()?;
        (status.restorable_until.is_none() && status.shards.iter().any(|shard| shard.error.contains("cluster another"))).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_that_can_not_be_used_is_refused() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let refused = async |request| client.start_backup(request).await.unwrap_err().reason().to_owned();
    assert_eq!(refused(start_request(Path::new("/no/such/folder"))).await, "BACKUP_UNUSABLE");
    assert_eq!(refused(start_request(&cluster.data(1))).await, "BACKUP_UNUSABLE", "it is the node's data folder");
    assert!(!cluster.data(1).join("cluster.json").exists());
    let other = tempfile::tempdir().unwrap();
    let cluster_file = r#"{"cluster_id":"another","format":3,"shards":16,"began":1}"#;
    fs::write(other.path().join("cluster.json"), cluster_file).unwrap();
    assert_eq!(refused(start_request(other.path())).await, "BACKUP_OF_ANOTHER");
    assert_eq!(client.list_backups(start_request(other.path()).to).await.unwrap().cluster_id, "another");
}
