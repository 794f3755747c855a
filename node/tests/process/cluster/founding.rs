//! Nodes that all have the same command line, as the pods of a StatefulSet do.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use quorus_proto::v1;
use quorus_sdk::Client;

use crate::harness::{runs::get, *};

/// What a node logs when it decides to make a cluster.
const FOUNDS: &str = "makes a new cluster";

/// Three nodes that differ only in their ports and folders.
struct Pods {
    ports: [(u16, u16); 3],
    children: [Option<Child>; 3],
    settings: Vec<(&'static str, String)>,
    dir: tempfile::TempDir,
}

impl Pods {
    fn open() -> Self {
        let ports = [(); 3].map(|()| (reserved_port(), reserved_port()));
        Self { ports, children: [None, None, None], settings: Vec::new(), dir: tempfile::tempdir().unwrap() }
    }

    fn secure() -> Self {
        let mut pods = Self::open();
        pods.write_credentials();
        let folder = pods.path("credentials").display().to_string();
        pods.settings.push(("QUORUS_CREDENTIALS_DIR", folder));
        pods
    }

    fn write_credentials(&self) {
        let made = Command::new(env!("CARGO_BIN_EXE_quorusd")).args(["trust", "new"]).arg(self.path("credentials")).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn address(&self, pod: usize) -> String {
        format!("127.0.0.1:{}", self.ports[pod].0)
    }

    fn start(&mut self, pod: usize) {
        let log = fs::File::options().create(true).append(true).open(self.path(&format!("log-{pod}"))).unwrap();
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorusd"));
        program
            .args(["serve", "--init", "--shards", "2", "--join"])
            .arg([0, 1, 2].map(|pod| self.address(pod)).join(","))
            .env("QUORUS_DATA_DIR", self.path(&format!("data-{pod}")))
            .env("QUORUS_LISTEN", self.address(pod))
            .env("QUORUS_HTTP_LISTEN", format!("127.0.0.1:{}", self.ports[pod].1))
            .envs(self.settings.clone())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        assert!(self.children[pod].replace(program.spawn().unwrap()).is_none());
    }

    async fn start_all(&mut self) {
        for pod in [2, 1, 0] {
            self.start(pod);
        }
        self.all_ready().await;
    }

    fn kill(&mut self, pod: usize) {
        if let Some(mut child) = self.children[pod].take() {
            child.kill().ok();
            child.wait().ok();
        }
    }

    fn lose_volume(&mut self, pod: usize) {
        self.kill(pod);
        fs::remove_dir_all(self.path(&format!("data-{pod}"))).unwrap();
    }

    /// Waits until a node ends by itself, and returns its exit code.
    async fn ended(&mut self, pod: usize) -> Option<i32> {
        let child = self.children[pod].as_mut().unwrap();
        let status = eventually("the node ends", || std::future::ready(child.try_wait().unwrap())).await;
        self.children[pod] = None;
        status.code()
    }

    async fn probe(&self, pod: usize) -> String {
        http_get(self.ports[pod].1, "/readyz?replicas").await.unwrap_or_default()
    }

    async fn ready(&self, pod: usize) {
        eventually("the node has its replicas", || async { self.probe(pod).await.starts_with("HTTP/1.1 200").then_some(()) }).await;
    }

    async fn all_ready(&self) {
        for pod in 0..3 {
            self.ready(pod).await;
        }
    }

    fn log(&self, pod: usize) -> String {
        fs::read_to_string(self.path(&format!("log-{pod}"))).unwrap_or_default()
    }

    async fn until_logged(&self, pod: usize, text: &str) {
        eventually(&format!("the log has `{text}`"), || async { self.log(pod).contains(text).then_some(()) }).await;
    }

    /// How many times a node has decided to make a cluster.
    fn foundings(&self) -> usize {
        (0..3).map(|pod| self.log(pod).matches(FOUNDS).count()).sum()
    }

    fn client(&self) -> Client {
        Client::with_endpoints([0, 1, 2].map(|pod| format!("http://{}", self.address(pod)))).unwrap()
    }

    /// A client with the key that the folder of credentials has now for this owner.
    fn client_as(&self, owner: &str) -> Client {
        let tls = quorus_sdk::Tls { ca_file: Some(self.path("credentials/ca.pem")), ..Default::default() };
        let key = fs::read_to_string(self.path(&format!("credentials/{owner}.key"))).unwrap().trim().to_owned();
        let endpoints = (0..3).map(|pod| format!("https://{}", self.address(pod))).collect();
        let connector = Some(tls.connector().unwrap());
        Client::new(quorus_sdk::Options { endpoints, connector, credential: Some(key), ..Default::default() }).unwrap()
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        for pod in 0..3 {
            self.kill(pod);
            if std::thread::panicking() {
                let log = self.log(pod);
                let lines: Vec<_> = log.lines().collect();
                eprintln!("--- log of pod {pod}\n{}", lines[lines.len().saturating_sub(30)..].join("\n"));
            }
        }
    }
}

/// True if the cluster accepts the key of a client as that of workers.
async fn is_worker(client: &Client) -> bool {
    client.who_am_i().await.unwrap().who == "key:worker"
}

fn numbers(status: &v1::GetClusterStatusResponse) -> Vec<u64> {
    status.nodes.iter().map(|node| node.node_id).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_secure_cluster_stays_the_same_while_each_node_loses_its_volume_in_turn() {
    let mut pods = Pods::secure();
    pods.settings.push(("QUORUS_TLS_NAMES", "quorus.test,192.0.2.7".to_owned()));
    pods.start_all().await;
    let client = pods.client_as("admin");
    let cluster_id = client.cluster_status().await.unwrap().cluster_id;
    let revision = apply(&client, &chain("job", 1)).await;
    for pod in 0..3 {
        start(&client, "job", &format!("run-{pod}"), revision).await;
        // Only readiness says when the next volume may go. If it came too early, a shard would lose its majority.
        pods.lose_volume(pod);
        pods.start(pod);
        pods.ready(pod).await;
    }
    let status = client.cluster_status().await.unwrap();
    assert_eq!((numbers(&status), status.cluster_id, pods.foundings()), (vec![4, 5, 6], cluster_id, 1));
    for pod in 0..3 {
        assert_eq!(get(&client, &format!("run-{pod}")).await.status(), v1::RunStatus::Running);
        let chain = quorus_tls::certificates(&fs::read(pods.path(&format!("data-{pod}/trust/node.pem"))).unwrap()).unwrap();
        assert!(quorus_tls::names(&chain[0]).unwrap().contains(&"quorus.test".to_owned()));
        assert!(!pods.log(pod).contains("quorus-join-"), "no secret is in a log");
    }
    assert!(pods.client().cluster_status().await.is_err(), "it accepts only encrypted connections");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_first_node_makes_no_second_cluster_while_a_node_that_may_have_one_is_silent() {
    let mut pods = Pods::open();
    pods.start_all().await;
    let cluster_id = pods.client().cluster_status().await.unwrap().cluster_id;
    pods.kill(1);
    pods.kill(2);
    pods.lose_volume(0);

    // Two of three nodes are empty. That is a majority, and not enough.
    let (second, hidden) = (pods.path("data-1"), pods.path("hidden"));
    fs::rename(&second, &hidden).unwrap();
    pods.start(0);
    pods.start(1);
    let silent = format!("confirm that they have none ({}: ", pods.address(2));
    eventually("it waits only for the silent node", || async { pods.probe(0).await.contains(&silent).then_some(()) }).await;
    let waits = || pods.log(0).matches(&silent).count();
    let before = waits();
    eventually("it still waits", || async { (waits() > before).then_some(()) }).await;

    pods.lose_volume(1);
    fs::rename(&hidden, &second).unwrap();
    pods.start(1);
    pods.start(2);
    pods.all_ready().await;
    let status = pods.client().cluster_status().await.unwrap();
    assert_eq!((numbers(&status), status.cluster_id), (vec![2, 3, 4], cluster_id));
    assert_eq!(pods.foundings(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_first_node_that_crashes_while_it_makes_the_cluster_goes_on_with_the_same_one() {
    let mut pods = Pods::secure();
    let marker = pods.path("crashed");
    pods.settings.push(("QUORUS_CRASH_AT", format!("cluster-named@{}", marker.display())));
    for pod in 0..3 {
        pods.start(pod);
    }
    assert_eq!(pods.ended(0).await, None);
    pods.start(0);
    pods.all_ready().await;
    assert_eq!((numbers(&pods.client_as("admin").cluster_status().await.unwrap()), pods.foundings()), (vec![1, 2, 3], 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_wrong_credentials_make_no_cluster_and_say_why() {
    let mut pods = Pods::secure();
    let secret = pods.path("credentials/join.secret");
    fs::write(&secret, "password").unwrap();
    pods.start(0);
    assert_eq!(pods.ended(0).await, Some(2));
    assert!(pods.log(0).contains("join.secret needs at least 32 random characters"), "{}", pods.log(0));

    fs::write(&secret, "a".repeat(32)).unwrap();
    for pod in [1, 2] {
        pods.start(pod);
        pods.until_logged(pod, "waits for a node with a cluster").await;
    }
    fs::write(&secret, "b".repeat(32)).unwrap();
    pods.start(0);
    pods.until_logged(0, "it has other credentials than this node").await;
    assert_eq!(pods.foundings(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_revoked_key_of_the_credentials_stays_refused_and_a_new_file_gives_a_new_one() {
    let mut pods = Pods::secure();
    pods.start_all().await;
    let (admin, worker) = (pods.client_as("admin"), pods.client_as("worker"));
    let who = worker.who_am_i().await.unwrap();
    assert_eq!((who.who.as_str(), who.name_prefix.as_str()), ("key:worker", "worker"));
    assert!(worker.cluster_status().await.is_err() && pods.client_as("metrics").cluster_status().await.is_ok());

    admin.revoke_credential(v1::RevokeCredentialRequest { credential: who.credential, ..Default::default() }).await.unwrap();
    for pod in 0..3 {
        pods.until_logged(pod, "in worker.key was revoked").await;
    }
    assert!(!is_worker(&worker).await);

    fs::remove_file(pods.path("credentials/worker.key")).unwrap();
    pods.write_credentials();
    let replaced = pods.client_as("worker");
    eventually("the new key works", || async { is_worker(&replaced).await.then_some(()) }).await;
    assert!(!is_worker(&worker).await);
}
