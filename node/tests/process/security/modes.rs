//! Tests that runs continue while a cluster changes its security mode, or while a node with stolen keys is removed.

use std::{
    collections::BTreeMap,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use quorus_proto::v1::{self, RunStatus, Security};
use quorus_sdk::{Client, Output, TaskContext, Worker};
use serde_json::json;
use tokio::{
    sync::{RwLock, oneshot},
    task::JoinHandle,
};

use crate::{
    harness::*,
    security::secure::{adopt, certified},
};

/// The number of runs that are active at the same time.
const AT_A_TIME: usize = 4;

/// Tasks that start runs one after the other until they are stopped.
struct Load {
    client: Arc<RwLock<Client>>,
    stops: Arc<AtomicBool>,
    ended: Arc<AtomicUsize>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(client: Client, revision: u64) -> Self {
        let (client, stops, ended) = (Arc::new(RwLock::new(client)), Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let one = |lane: usize| {
            let (client, stops, ended) = (client.clone(), stops.clone(), ended.clone());
            tokio::spawn(async move {
                for number in 0.. {
                    if stops.load(Ordering::Relaxed) {
                        return;
                    }
                    // The lock is held during a run, so the client is only replaced between two runs.
                    let client = client.read().await;
                    let run_id = format!("load-{lane}-{number}");
                    start(&client, "chain", &run_id, revision).await;
                    let run = end(&client, &run_id).await;
                    assert!(run.status() == RunStatus::Succeeded && run.steps.iter().all(|step| step.attempt == 1), "{run:#?}");
                    ended.fetch_add(1, Ordering::Relaxed);
                }
            })
        };
        let tasks = (0..AT_A_TIME).map(one).collect();
        Self { client, stops, ended, tasks }
    }

    /// Waits until some more runs have ended.
    async fn goes_on(&self) {
        let before = self.ended.load(Ordering::Relaxed);
        eventually("runs go on", || async {
            assert!(self.tasks.iter().all(|task| !task.is_finished()), "a run has failed");
            (self.ended.load(Ordering::Relaxed) >= before + 2 * AT_A_TIME).then_some(())
        })
        .await;
    }

    /// Stops the load, and checks that each step of its runs was executed exactly once.
    async fn stop(self, record: &Record) {
        self.stops.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        let twice: BTreeMap<_, _> = record.counts().into_iter().filter(|(_, count)| *count != 1).collect();
        assert!(twice.is_empty(), "{twice:?}");
    }
}

/// Starts a worker with a key, with or without encryption. A message to the returned sender stops it gracefully.
fn work_until_told(cluster: &Cluster, key: &str, encrypted: bool, record: &Record) -> (oneshot::Sender<()>, JoinHandle<()>) {
    let record = record.clone();
    let execute = move |context: TaskContext| {
        record.end(record.begin(&context));
        async { Ok(Output::from(json!(1))) }
    };
    let endpoints = if encrypted { cluster.secure_endpoints() } else { cluster.endpoints() };
    let mut worker = Worker::builder(endpoints).concurrency(AT_A_TIME).register("work", execute);
    if encrypted {
        worker = worker.connector(cluster.tls().connector().unwrap()).credential(key);
    }
    let (stop, stopped) = oneshot::channel::<()>();
    let running = worker.build().unwrap().run(async move { drop(stopped.await) });
    (stop, tokio::spawn(async move { running.await.unwrap() }))
}

async fn worker_key(admin: &Client) -> String {
    key(admin, "00000000000000fe", |key| (key.owner, key.queues) = ("worker".to_owned(), vec!["default".to_owned()])).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_step_is_attempted_twice_while_a_cluster_becomes_secure() {
    let mut cluster = Cluster::start_joining(3).await;
    let client = cluster.client();
    let (record, revision) = (Record::default(), apply(&client, &chain("chain", 3)).await);
    let first = work_until_told(&cluster, "", false, &record);
    let load = Load::start(client.clone(), revision);
    load.goes_on().await;

    adopt(&cluster.data(1), None);
    certified(&client, 1).await;
    let request = v1::CreateJoinTokenRequest { uses: 2, ..Default::default() };
    let token = cluster.client_of(1).create_join_token(request).await.unwrap().token;
    for node in [2, 3] {
        adopt(&cluster.data(node), Some(&token));
    }
    certified(&client, 3).await;
    let set = |security: Security| v1::SetSecurityRequest { security: security.into(), principal: None };
    assert!(client.set_security(set(Security::Mixed)).await.unwrap().changed);
    load.goes_on().await;

    // Workers and clients change to encrypted connections. The first worker is stopped between two runs, when it has
    // no task.
    cluster.make_key(&client).await;
    let worker = worker_key(&client).await;
    let second = work_until_told(&cluster, &worker, true, &record);
    let mut used = load.client.write().await;
    first.0.send(()).unwrap();
    first.1.await.unwrap();
    *used = cluster.secure_client();
    drop(used);
    load.goes_on().await;
    assert!(cluster.secure_client().set_security(set(Security::Secure)).await.unwrap().changed);
    load.goes_on().await;
    assert_eq!(client.cluster_status().await.unwrap_err().reason(), "TLS_REQUIRED");
    load.stop(&record).await;
    drop(second);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_keys_are_stolen_leaves_and_runs_go_on() {
    let (mut cluster, _) = Cluster::start_secure(4).await;
    let (client, admin) = (cluster.secure_client(), cluster.local_admin());
    let operator = key(&admin, "00000000000000fd", |key| key.roles = vec!["cluster-admin".to_owned()]).await;
    let worker = worker_key(&admin).await;
    for known in [&operator, &worker] {
        cluster.knows(known).await;
    }
    let (record, revision) = (Record::default(), apply(&client, &chain("chain", 2)).await);
    let _worker = work_until_told(&cluster, &worker, true, &record);
    let load = Load::start(client.clone(), revision);
    load.goes_on().await;

    let mut revoke = quorus(&cluster);
    // The command calls node 1, because only that node has the key of the root.
    revoke.env("QUORUS_ENDPOINTS", &cluster.secure_endpoints()[0]).env("QUORUS_KEY", &operator).stderr(Stdio::piped());
    revoke.args(["trust", "revoke", "4", "--reason", "its disk was stolen"]);
    let revoked = tokio::task::spawn_blocking(move || revoke.output().unwrap()).await.unwrap();
    assert!(revoked.status.success(), "{}", String::from_utf8_lossy(&revoked.stderr));
    assert_eq!(cluster.ended(4), Some(0));
    eventually("the keys of the node count for nothing", || async {
        let trust = client.trust().await.ok()?;
        (trust.issuers == [2] && trust.nodes.len() == 3).then_some(())
    })
    .await;
    load.goes_on().await;
    load.stop(&record).await;
}
