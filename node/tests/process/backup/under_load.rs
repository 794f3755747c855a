//! Tests backups that are made while runs are executed and a node is replaced. The restored shards must be consistent
//! with each other.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output};

use crate::{
    backup::archive::{start_request, text, verify},
    cluster::members::whole,
    harness::*,
};

/// A workflow whose child runs can belong to other shards than their parent.
const PARENT: &str = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: parent}\nspec:\n  steps:\n    - {id: a, workflow: {name: chain}}\n    - {id: b, workflow: {name: chain}}\n";

/// The parent runs that clients have started one after the other, and the results that they got.
#[derive(Default)]
struct Load {
    is_over: AtomicBool,
    /// The parents, in the order of their requests.
    asked: Mutex<Vec<String>>,
    /// The parents whose end was reported, and when, in milliseconds since 1970.
    ended: Mutex<Vec<(String, i64)>>,
}

/// A time to which the backup can be restored.
struct Moment {
    at: String,
    ms: i64,
    /// The number of parents that were requested until all shards had certainly passed this time.
    asked: usize,
}

fn now_ms() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

async fn start_parents(load: Arc<Load>, client: Client, name: &'static str, revision: u64) {
    for number in 0.. {
        if load.is_over.load(Ordering::Relaxed) {
            return;
        }
        let run_id = format!("{name}-{number}");
        load.asked.lock().push(run_id.clone());
        start(&client, "parent", &run_id, revision).await;
        assert_eq!(end(&client, &run_id).await.status(), RunStatus::Succeeded);
        load.ended.lock().push((run_id, now_ms()));
    }
}

/// Waits until the backup can be restored to a time after this call.
async fn next_moment(client: &Client, load: &Load) -> Moment {
    let now = now_ms();
    eventually("a later moment can be restored", || async {
        let until = client.backup_status().await.ok()?.restorable_until?;
        let ms = quorus_proto::time::millis(until);
        (ms > now).then(|| Moment { at: until.to_string(), ms, asked: load.asked.lock().len() })
    })
    .await
}

/// All runs of a cluster, by their uids.
async fn all_runs(client: &Client) -> BTreeMap<String, v1::Run> {
    let (mut runs, mut page_token) = (BTreeMap::new(), String::new());
    loop {
        let page = client.list_runs(v1::ListRunsRequest { page_size: 1_000, page_token, ..Default::default() }).await.unwrap();
        runs.extend(page.runs.into_iter().map(|run| (run.run_uid.clone(), run)));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return runs;
        }
    }
}

/// Compares the restored runs with what the clients knew at that time.
fn check(runs: &BTreeMap<String, v1::Run>, load: &Load, moment: &Moment) {
    for child in runs.values() {
        assert!(child.parent.as_ref().is_none_or(|parent| runs.contains_key(&parent.run_uid)), "there is no parent of {child:?}");
    }
    let parents: BTreeMap<&str, RunStatus> =
        runs.values().filter(|run| run.parent.is_none()).map(|run| (run.run_id.as_str(), run.status())).collect();
    for later in &load.asked.lock()[moment.asked..] {
        assert!(!parents.contains_key(later.as_str()), "{later} began after {}", moment.at);
    }
    let ended = load.ended.lock();
    let before: Vec<_> = ended.iter().filter(|(_, ended)| *ended < moment.ms).collect();
    assert!(!before.is_empty());
    for (run_id, _) in before {
        assert_eq!(parents.get(run_id.as_str()), Some(&RunStatus::Succeeded), "{run_id} had ended before {}", moment.at);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backup_that_is_made_under_load_while_a_node_is_replaced_is_whole() {
    let backup = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backup.path().display());
    let mut cluster = Cluster::start_with(3, &[("QUORUS_GROUPS", "3")]).await;
    let client = cluster.client();
    apply(&client, &chain("chain", 1)).await;
    let revision = apply(&client, PARENT).await;
    let _worker = work(&cluster, "w", 8, &Record::default(), |_| async { Ok(Output::from(serde_json::json!(1))) });
    client.start_backup(start_request(backup.path())).await.unwrap();
    let load = Arc::new(Load::default());
    let clients = ["x", "y"].map(|name| tokio::spawn(start_parents(load.clone(), client.clone(), name, revision)));

    next_moment(&client, &load).await;
    cluster.kill(2);
    cluster.wipe(2);
    cluster.rejoin(2, 4).await;
    let (meanwhile, _) = tokio::join!(next_moment(&client, &load), whole(&cluster));
    load.is_over.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.unwrap();
    }
    let after = next_moment(&client, &load).await;
    let found = verify(backup.path());
    assert!(found.status.success() && text(&found).contains("the backup is fine"), "{}", text(&found));

    let restored = Cluster::start_restored(&url, &after.at, &[]).await;
    let runs = all_runs(&restored.client_of(1)).await;
    check(&runs, &load, &after);
    assert_eq!(runs.len(), 3 * load.asked.lock().len(), "each parent has two children");
    drop(restored);

    // Runs that were active at this time continue in the new cluster.
    let restored = Cluster::start_restored(&url, &meanwhile.at, &[]).await;
    let client = restored.client_of(1);
    let runs = all_runs(&client).await;
    check(&runs, &load, &meanwhile);
    let _worker = work(&restored, "w", 8, &Record::default(), |_| async { Ok(Output::from(serde_json::json!(1))) });
    client.release_cluster(v1::ReleaseClusterRequest::default()).await.unwrap();
    for run in runs.values().filter(|run| run.ended_at.is_none()) {
        assert_eq!(end(&client, &run.run_id).await.status(), RunStatus::Succeeded);
    }
    let parents = runs.values().filter(|run| run.parent.is_none()).count();
    assert_eq!(all_runs(&client).await.len(), 3 * parents, "each parent has two children");
}
