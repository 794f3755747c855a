//! Tests of clusters with encrypted connections.

use std::{
    path::Path,
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use quorus_proto::v1::{self, Security};
use quorus_sdk::{Client, Options, Output, TaskContext, Tls, Worker, exit_code};
use tonic::transport::Endpoint;

use crate::{cluster::members::replace, examples::scenarios::Running, harness::*, security::matrix::lets_in};

/// Makes a key for workers.
async fn worker_key(cluster: &Cluster) -> String {
    let describe = |key: &mut v1::AccessKey| (key.owner, key.queues) = ("worker".to_owned(), vec!["default".to_owned()]);
    key(&cluster.secure_client(), "00000000000000fe", describe).await
}

/// Starts a worker with encrypted connections. It goes on until the test ends.
fn work_encrypted(cluster: &Cluster, key: &str) {
    let worker = Worker::builder(cluster.secure_endpoints())
        .connector(cluster.tls().connector().unwrap())
        .credential(key)
        .concurrency(4)
        .register("work", |_: TaskContext| async { Ok(Output::from(serde_json::json!(1))) })
        .build()
        .unwrap();
    tokio::spawn(worker.run(std::future::pending()));
}

/// Waits for the end of a run. Each of its steps must have succeeded at once.
async fn succeeds(client: &Client, run_id: &str) {
    let ended = end(client, run_id).await;
    assert_eq!(ended.status(), v1::RunStatus::Succeeded, "{ended:#?}");
    assert!(ended.steps.iter().all(|step| step.attempt == 1), "{ended:#?}");
}

async fn run(client: &Client, run_id: &str, revision: u64) {
    start(client, "chain", run_id, revision).await;
    succeeds(client, run_id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secure_cluster_works_and_goes_on_while_nodes_restart() {
    let (mut cluster, _) = Cluster::start_secure(3).await;
    let client = cluster.secure_client();
    let trust = client.trust().await.unwrap();
    assert_eq!((trust.security(), trust.nodes.len()), (Security::Secure, 3));
    let key = worker_key(&cluster).await;
    // Followers learn of a commit later than its client, but refuse no key for that.
    for endpoint in cluster.secure_endpoints() {
        cluster.secure_client_with(vec![endpoint], Some(key.clone())).who_am_i().await.unwrap();
    }
    work_encrypted(&cluster, &key);
    let revision = apply(&client, &chain("chain", 2)).await;
    run(&client, "first", revision).await;
    for node in 1..=3 {
        cluster.kill(node);
        run(&client, &format!("without-{node}"), revision).await;
        cluster.restart(node);
        cluster.ready().await;
    }
    run(&client, "last", revision).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_secure_cluster_refuses_plaintext_strangers_and_used_tokens() {
    let (mut cluster, token) = Cluster::start_secure(3).await;
    let refused = cluster.client().cluster_status().await.unwrap_err();
    assert_eq!(refused.reason(), "TLS_REQUIRED", "{refused}");
    let http = cluster.http_address(1).rsplit_once(':').unwrap().1.parse().unwrap();
    assert!(http_get(http, "/metrics").await.unwrap().starts_with("HTTP/1.1 403"));
    assert!(http_get(http, "/livez").await.unwrap().starts_with("HTTP/1.1 200"));

    let root = cluster.secure_client().trust().await.unwrap().root_key_hash;
    let pinned = |hash: &str| {
        let connector = Tls { ca_hash: Some(hash.to_owned()), ..Tls::default() }.connector().unwrap();
        let timeout = std::time::Duration::from_secs(5);
        Client::new(Options { endpoints: cluster.secure_endpoints(), connector: Some(connector), timeout, ..Options::default() }).unwrap()
    };
    // `login_issuers` answers everybody.
    assert!(pinned(&root).login_issuers().await.is_ok());
    let error = pinned(&"ab".repeat(32)).login_issuers().await.unwrap_err();
    assert!(error.to_string().contains("after 3 tries: the node's certificate is not trusted"), "each node is asked once: {error}");

    let folder = tempfile::tempdir().unwrap();
    let other_root = folder.path().join("ca.pem");
    std::fs::write(&other_root, rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap().cert.pem()).unwrap();
    for arguments in [&["auth", "whoami"][..], &["worker", "exec", "--queue", "build"]] {
        let mut command = quorus(&cluster);
        let output = command.env("QUORUS_CA_FILE", &other_root).args(arguments).stderr(Stdio::piped()).output().unwrap();
        let told = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(i32::from(exit_code::UNAVAILABLE)), "{told}");
        assert!(told.contains("after 3 tries: ") && told.contains("--ca-file or --ca-hash is that of another cluster"), "{told}");
    }

    cluster.begin_to_join(4);
    assert_eq!(cluster.ended(4), Some(2), "nobody should start it again");
    let log = cluster.log(4);
    assert!(log.contains("the join token was used already"), "{log}");
    cluster.forget(4);

    // The first half of a token is the hash of the root's key.
    let (_, secret) = token.split_at(token.len() - 40);
    let stranger = format!("quorus-join-{}{secret}", "A".repeat(token.len() - "quorus-join-".len() - 40));
    cluster.set("QUORUS_JOIN_TOKEN", &stranger);
    cluster.begin_to_join(5);
    let log = cluster.gave_up(5).await;
    assert!(log.contains("it is not trusted"), "{log}");
    cluster.forget(5);

    // This process becomes node 4, and is replaced before it has any state. Its certificate and its token don't add it again.
    let client = cluster.secure_client();
    let token = client.create_join_token(v1::CreateJoinTokenRequest { uses: 2, ..Default::default() }).await.unwrap().token;
    cluster.set("QUORUS_JOIN_TOKEN", &token);
    cluster.set("QUORUS_CRASH_AT", &format!("joined@{}", folder.path().join("died").display()));
    cluster.begin_to_join(6);
    assert_eq!(cluster.crashed().await, 6);
    replace(&client, 4).await;
    cluster.restart(6);
    assert_eq!(cluster.ended(6), Some(3), "{}", cluster.log(6));
    assert!(cluster.log(6).contains("the cluster has removed node 4"), "{}", cluster.log(6));
    eventually("the cluster has three nodes", || async { (client.cluster_status().await.ok()?.nodes.len() == 3).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_starts_before_its_cluster_takes_a_name_that_its_key_allows() {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    let key = worker_key(&cluster).await;
    cluster.kill(1);
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = quorus(&cluster);
    command.env("QUORUS_KEY", &key).args(["worker", "exec", "--timeout", "1s"]).stderr(log.reopen().unwrap());
    let _worker = Running(command.spawn().unwrap());
    let told = || std::fs::read_to_string(log.path()).unwrap();
    eventually("the worker says that it waits", || async { told().contains("no node answers").then_some(()) }).await;
    cluster.restart(1);
    cluster.ready().await;
    let client = cluster.secure_client();
    eventually("the worker is connected", || async {
        let workers = client.list_workers(v1::ListWorkersRequest::default()).await.ok()?.workers;
        workers.iter().any(|worker| worker.name.starts_with("worker-")).then_some(())
    })
    .await;
    assert_eq!(told().matches("no node answers").count(), 1, "{}", told());

    let wrong = key.replace('5', "6");
    let refused = quorus(&cluster).env("QUORUS_KEY", wrong).args(["worker", "exec"]).stderr(Stdio::piped()).output().unwrap();
    let told = String::from_utf8(refused.stderr).unwrap();
    assert!(refused.status.code() == Some(i32::from(exit_code::DENIED)) && told.contains("the node refused the worker: "), "{told}");
}

pub fn adopt(data: &Path, token: Option<&str>) {
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorusd"));
    program.args(["trust", "adopt", "--data-dir"]).arg(data);
    if let Some(token) = token {
        program.env("QUORUS_JOIN_TOKEN", token);
    }
    assert!(program.status().unwrap().success());
}

pub async fn certified(client: &Client, count: usize) {
    eventually("nodes have their certificates", || async {
        let nodes = client.trust().await.ok()?.nodes;
        (nodes.iter().filter(|node| node.certified).count() == count).then_some(())
    })
    .await;
}

/// Waits until a worker has a stream, or has none any more.
async fn connected(client: &Client, name: &str, is_there: bool) {
    eventually("the worker has come or gone", || async {
        let workers = client.list_workers(v1::ListWorkersRequest::default()).await.ok()?.workers;
        (workers.iter().any(|worker| worker.name == name) == is_there).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_open_cluster_becomes_secure_without_a_stop() {
    let mut cluster = Cluster::start_joining(2).await;
    let client = cluster.client_of(1);
    cluster.make_key(&client).await;
    let set = |security: Security| v1::SetSecurityRequest { security: security.into(), principal: None };
    adopt(&cluster.data(1), None);
    certified(&client, 1).await;
    let refused = client.set_security(set(Security::Mixed)).await.unwrap_err();
    assert_eq!(refused.reason(), "NODES_WITHOUT_CERTIFICATE", "{refused}");

    let token = client.create_join_token(v1::CreateJoinTokenRequest::default()).await.unwrap().token;
    adopt(&cluster.data(2), Some(&token));
    certified(&client, 2).await;
    assert!(client.set_security(set(Security::Mixed)).await.unwrap().changed);
    assert!(cluster.secure_client().cluster_status().await.is_ok(), "both work");
    let stranger = Endpoint::from_shared(cluster.endpoints().remove(0)).unwrap().connect_lazy();
    eventually("calls between nodes need a certificate", || async {
        (!lets_in(&stranger, "quorus.peer.v1.CourierService/StartChild", None).await).then_some(())
    })
    .await;
    let revision = apply(&client, &chain("chain", 5)).await;
    work_encrypted(&cluster, &worker_key(&cluster).await);
    run(&client, "mixed", revision).await;
    let stranger = Worker::builder(cluster.endpoints())
        .name("stranger")
        .queue("other")
        .register("work", |_: TaskContext| async { Ok(Output::from(serde_json::json!(1))) })
        .build()
        .unwrap();
    tokio::spawn(stranger.run(std::future::pending()));
    connected(&client, "stranger", true).await;
    // These runs go on while the cluster becomes secure.
    let across: Vec<String> = (0..10).map(|number| format!("across-{number}")).collect();
    for run_id in &across {
        start(&client, "chain", run_id, revision).await;
    }
    assert!(client.set_security(set(Security::Secure)).await.unwrap().changed);
    let client = cluster.secure_client();
    connected(&client, "stranger", false).await;
    for run_id in &across {
        succeeds(&client, run_id).await;
    }

    // Only the first node has the key of the root.
    let first = cluster.local_admin();
    let issuer = first.rotate_issuer(v1::RotateIssuerRequest::default()).await.unwrap().issuer;
    // No call fails meanwhile.
    let runs = AtomicU32::new(0);
    eventually("all nodes have certificates of the new issuer", || async {
        run(&client, &format!("meanwhile-{}", runs.fetch_add(1, Ordering::SeqCst)), revision).await;
        let trust = client.trust().await.ok()?;
        (trust.issuers == [issuer] && trust.nodes.iter().all(|node| node.issuer == issuer)).then_some(())
    })
    .await;
    run(&client, "second", revision).await;

    // It connects later, and knows only the old root.
    let late = cluster.secure_client();
    let request = v1::RotateIssuerRequest { root: true, ..Default::default() };
    let issuer = first.rotate_issuer(request).await.unwrap().issuer;
    eventually("all nodes have certificates of the new root", || async {
        let trust = client.trust().await.ok()?;
        (trust.issuers == [issuer] && trust.nodes.iter().all(|node| node.root == issuer)).then_some(())
    })
    .await;
    assert!(late.cluster_status().await.is_ok());
    run(&client, "third", revision).await;
    assert!(first.drop_root(v1::DropRootRequest::default()).await.unwrap().changed);
    eventually("the new root is enough", || async {
        let trust = cluster.secure_client().trust().await.ok()?;
        (trust.roots.len() == 1).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_issuer_waits_for_a_node_that_has_joined_and_has_no_state_yet() {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    let (markers, admin, client) = (tempfile::tempdir().unwrap(), cluster.local_admin(), cluster.secure_client());
    let dies_once_joined = |cluster: &mut Cluster, marker: &str| {
        cluster.set("QUORUS_CRASH_AT", &format!("joined@{}", markers.path().join(marker).display()));
    };
    dies_once_joined(&mut cluster, "first");
    cluster.begin_to_join(2);
    assert_eq!(cluster.crashed().await, 2);
    let issuer = admin.rotate_issuer(v1::RotateIssuerRequest::default()).await.unwrap().issuer;
    dies_once_joined(&mut cluster, "second");
    cluster.restart(2);
    assert_eq!(cluster.crashed().await, 2);
    let nodes = client.trust().await.unwrap().nodes;
    assert!(nodes.len() == 2 && nodes.iter().all(|node| node.issuer < issuer), "{nodes:?}");

    cluster.restart(2);
    cluster.ready().await;
    eventually("both nodes use the new issuer", || async { (client.trust().await.ok()?.issuers == [issuer]).then_some(()) }).await;
}
