//! Clusters with encrypted connections, and their keys.

use std::process::{Command, Stdio};

use quorus_proto::v1;
use quorus_sdk::Client;

use super::{Cluster, eventually, key};

impl Cluster {
    /// Starts a cluster of nodes that accept only encrypted connections from those whom they know, and waits until
    /// every node is ready. Returns the token with which the nodes have joined.
    pub async fn start_secure(count: usize) -> (Self, String) {
        // Each node leads a group, so that requests also pass the encrypted connections between nodes.
        let mut cluster = Self::init(count, &[("QUORUS_SECURE", "true"), ("QUORUS_GROUPS", &count.to_string())]);
        let token = eventually("the first node prints a token", || async {
            cluster.log(1).split_whitespace().find(|word| word.starts_with("quorus-join-")).map(str::to_owned)
        })
        .await;
        // They are only about a new cluster.
        cluster.settings.clear();
        cluster.set("QUORUS_JOIN_TOKEN", &token);
        cluster.make_key(&cluster.local_admin()).await;
        for id in 2..=count as u64 {
            cluster.begin_to_join(id);
            let first = cluster.secure_client();
            eventually("the node has joined", || async {
                let status = first.cluster_status().await.ok()?;
                status.nodes.iter().any(|node| node.node_id == id).then_some(())
            })
            .await;
        }
        cluster.ready().await;
        (cluster, token)
    }

    /// A client of node 1 with the key that `quorusd trust admin` prints. That key may give roles and
    /// create other keys. It may not use workflows and runs.
    pub fn local_admin(&self) -> Client {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorusd"));
        let made = command.args(["trust", "admin", "--data-dir"]).arg(self.data(1)).stderr(Stdio::inherit()).output().unwrap();
        assert!(made.status.success());
        let key = String::from_utf8(made.stdout).unwrap().trim().to_owned();
        self.secure_client_with(self.secure_endpoints()[..1].to_vec(), Some(key))
    }

    /// Makes the key of [`Self::secure_client`]. An open cluster needs it before it becomes secure.
    pub async fn make_key(&mut self, admin: &Client) {
        let describe = |key: &mut v1::AccessKey| key.roles = vec!["cluster-admin".to_owned(), "owner".to_owned()];
        self.key = Some(key(admin, "00000000000000ff", describe).await);
    }

    /// Waits until every node knows a key.
    pub async fn knows(&self, key: &str) {
        for endpoint in self.secure_endpoints() {
            let client = self.secure_client_with(vec![endpoint], Some(key.to_owned()));
            eventually("the node knows the key", || async { client.who_am_i().await.ok().filter(|answer| !answer.who.is_empty()) }).await;
        }
    }

    /// The addresses of all nodes, for encrypted connections.
    pub fn secure_endpoints(&self) -> Vec<String> {
        self.endpoints().into_iter().map(|endpoint| endpoint.replace("http://", "https://")).collect()
    }

    /// Trusts the root of the cluster, which the first node has made.
    pub fn tls(&self) -> quorus_sdk::Tls {
        quorus_sdk::Tls { ca_file: Some(self.data(self.nodes.ids()[0]).join("trust/ca.pem")), ..Default::default() }
    }

    /// A client of all nodes, with encrypted connections. It may do everything but execute tasks.
    pub fn secure_client(&self) -> Client {
        self.secure_client_with(self.secure_endpoints(), self.key.clone())
    }

    /// A client with encrypted connections and a credential.
    pub fn secure_client_with(&self, endpoints: Vec<String>, credential: Option<String>) -> Client {
        let connector = Some(self.tls().connector().unwrap());
        Client::new(quorus_sdk::Options { endpoints, connector, credential, ..Default::default() }).unwrap()
    }
}
