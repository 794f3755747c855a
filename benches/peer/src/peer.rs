//! The peer: three nodes with settings as in production (replication 2 of 3, synced write-ahead
//! logs), and the service that they call.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::{
    PARTITIONS,
    process::{Process, free_ports, rss_bytes, until},
};

const NODES: usize = 3;
/// How often the peer looks for expired runs within one retention. Its default is once an hour,
/// which would remove nothing during a load.
const CLEANUPS: u32 = 6;

/// A running cluster of the peer with its service.
#[derive(Debug)]
pub(crate) struct Peer {
    nodes: Vec<Process>,
    service: Process,
    /// The HTTP address for administration of the first node.
    admin: String,
    /// The data folder of each node.
    pub(crate) folders: Vec<PathBuf>,
    /// The HTTP addresses to which clients send their calls.
    pub(crate) ingresses: Vec<String>,
}

impl Peer {
    /// Starts the nodes and the service, and waits until every node can call the service.
    /// `retention` is in seconds; without it, the peer keeps ended runs for its default of a day.
    pub(crate) async fn start(server: &Path, folder: &Path, retention: Option<u32>) -> anyhow::Result<Self> {
        let ports = free_ports(NODES * 3 + 1)?;
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let (own, rest) = ports.split_at(NODES);
        let (ingress, rest) = rest.split_at(NODES);
        let (admin, rest) = rest.split_at(NODES);
        let service_port = *rest.first().context("a port for the service")?;
        let addresses = serde_json::to_string(&own.iter().map(url).collect::<Vec<_>>())?;
        let (mut nodes, mut folders) = (Vec::new(), Vec::new());
        for (index, ((own, ingress), admin)) in own.iter().zip(ingress).zip(admin).enumerate() {
            let name = format!("peer-{}", index + 1);
            let data = folder.join(&name);
            std::fs::create_dir_all(&data).with_context(|| format!("creating {}", data.display()))?;
            let mut command = Command::new(server);
            command.arg("--no-logo").stdout(Stdio::null());
            for (variable, value) in [
                ("NODE_NAME", name.as_str()),
                ("CLUSTER_NAME", "bench"),
                ("LISTEN_MODE", "tcp"),
                ("BIND_IP", "127.0.0.1"),
                ("BIND_PORT", &own.to_string()),
                ("ADVERTISED_ADDRESS", &url(own)),
                ("INGRESS__BIND_ADDRESS", &format!("127.0.0.1:{ingress}")),
                ("ADMIN__BIND_ADDRESS", &format!("127.0.0.1:{admin}")),
                // The first node creates the cluster, the others join it.
                ("AUTO_PROVISION", if index == 0 { "true" } else { "false" }),
                ("DEFAULT_NUM_PARTITIONS", &PARTITIONS.to_string()),
                ("DEFAULT_REPLICATION", "2"),
                ("METADATA_CLIENT__ADDRESSES", &addresses),
                ("LOG_FILTER", "warn"),
                ("LOG_DISABLE_ANSI_CODES", "true"),
                ("DISABLE_TELEMETRY", "true"),
            ] {
                command.env(format!("RESTATE_{variable}"), value);
            }
            if let Some(seconds) = retention {
                command.env("RESTATE_DEFAULT_JOURNAL_RETENTION", format!("{seconds}s"));
                // The status and the result of a run are kept for this time, even if the client sends no idempotency key.
                command.env("RESTATE_DEFAULT_IDEMPOTENCY_RETENTION", format!("{seconds}s"));
                command.env("RESTATE_WORKER__CLEANUP_INTERVAL", format!("{}s", seconds.div_ceil(CLEANUPS)));
            }
            command.env("RESTATE_BASE_DIR", &data);
            folders.push(data);
            nodes.push(Process::start(&name, &mut command, &folder.join(format!("{name}.log")))?);
        }
        let this = std::env::current_exe().context("finding this program")?;
        let mut command = Command::new(this);
        command.args(["service", "--listen", &format!("127.0.0.1:{service_port}")]).stdout(Stdio::null());
        let service = Process::start("the service", &mut command, &folder.join("service.log"))?;
        let admin = url(admin.first().context("a node for administration")?);
        let mut peer = Self { nodes, service, admin, folders, ingresses: ingress.iter().map(url).collect() };
        peer.register(&url(&service_port)).await?;
        Ok(peer)
    }

    /// Registers the service with the peer, and waits until every node can call it.
    async fn register(&mut self, service: &str) -> anyhow::Result<()> {
        let client = reqwest::Client::builder().no_proxy().timeout(std::time::Duration::from_secs(5)).build()?;
        let admin = &self.admin;
        let registered = || async {
            let answer = client.post(format!("{admin}/deployments")).json(&json!({ "uri": service })).send().await;
            answer.is_ok_and(|answer| answer.status().is_success())
        };
        until("registering the service with the peer", registered).await.context("see the peer's logs")?;
        for ingress in self.ingresses.clone() {
            let answers = || async {
                let answer = client.post(format!("{ingress}/Bench/call")).json(&1).send().await;
                answer.is_ok_and(|answer| answer.status().is_success())
            };
            until("a first call", answers).await.context("see the peer's logs")?;
        }
        self.must_live()
    }

    /// Fails if a node or the service has ended by itself.
    pub(crate) fn must_live(&mut self) -> anyhow::Result<()> {
        self.nodes.iter_mut().chain([&mut self.service]).try_for_each(Process::must_live)
    }

    /// The number of runs that the peer has, open or ended.
    pub(crate) async fn stored_runs(&self, client: &reqwest::Client) -> anyhow::Result<usize> {
        let query = json!({ "query": "SELECT count(*) AS runs FROM sys_invocation_status" });
        let request = client.post(format!("{}/query", self.admin)).header("accept", "application/json").json(&query);
        let answer: Value = request.send().await?.error_for_status()?.json().await?;
        Ok(answer["rows"][0]["runs"].as_u64().with_context(|| format!("the answer has no count: {answer}"))?.try_into()?)
    }

    /// The process ids of the nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(Process::pid).collect()
    }

    /// The resident memory of each node. None where the system does not tell it.
    pub(crate) fn rss_bytes(&self) -> Vec<Option<u64>> {
        self.nodes.iter().map(|node| rss_bytes(node.pid()?)).collect()
    }

    /// Kills the nodes and the service.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        for process in self.nodes.into_iter().chain([self.service]) {
            process.kill().await?;
        }
        Ok(())
    }
}
