//! The cluster under load: one that this tool starts, or one that the options name.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use quorus_bench_options::Configuration;
use quorus_chaos_base::cluster::Cluster;
use quorus_sdk::Client;
use serde::Serialize;
use tempfile::TempDir;

use crate::nodes::Source;

/// The longest that nodes may take to become ready.
pub(crate) const READY_PATIENCE: Duration = Duration::from_secs(60);

/// The cluster under load.
#[derive(Debug)]
pub(crate) struct Target {
    endpoints: Vec<String>,
    http: Vec<String>,
    own: Option<Own>,
}

/// A cluster that this tool started.
#[derive(Debug)]
struct Own {
    cluster: Cluster,
    /// Deletes the folder of the nodes when it is dropped.
    _temporary: Option<TempDir>,
}

/// Facts about the cluster, for the report.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct ClusterFacts {
    pub(crate) nodes: usize,
    pub(crate) shards: usize,
    /// The versions of the nodes. More than one during an update.
    pub(crate) versions: BTreeSet<String>,
    /// Whether this tool started it.
    pub(crate) own: bool,
}

impl Target {
    /// Starts a cluster if the options ask for one, and waits until it is ready.
    pub(crate) async fn of(configuration: &Configuration) -> anyhow::Result<Self> {
        let options = &configuration.options;
        let Some(count) = options.cluster else {
            if configuration.endpoints.is_empty() {
                bail!("there is no node to talk to: name some with --endpoints, or start some with --cluster 3");
            }
            return Ok(Self { endpoints: configuration.endpoints.clone(), http: options.http.clone(), own: None });
        };
        let quorusd = match &options.quorusd {
            Some(path) => path.clone(),
            None => std::env::current_exe().context("finding this program")?.with_file_name("quorusd"),
        };
        if !quorusd.is_file() {
            bail!(
                "the node program {} is not there: install the package `quorus` beside `quorus-tools`, or say where it is with --quorusd",
                quorusd.display()
            );
        }
        let (folder, temporary) = match &options.data {
            Some(folder) => (folder.clone(), None),
            None => TempDir::new().map(|temporary| (temporary.path().to_owned(), Some(temporary)))?,
        };
        std::fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        // The nodes get an absolute path, so that their own working directory does not matter.
        let folder = folder.canonicalize().with_context(|| format!("finding {}", folder.display()))?;
        let mut flags = options.node_flags.clone();
        flags.extend(options.observed.then(|| "--log-steps=true".to_owned()));
        let mut cluster = Cluster::start(&quorusd, &folder, count, &flags)?;
        if let Err(error) = cluster.wait_ready(READY_PATIENCE).await {
            return Err(error.context(complaint(cluster.ids().into_iter().map(|id| cluster.log_of(id)).collect())));
        }
        Ok(Self { endpoints: cluster.endpoints(), http: Vec::new(), own: Some(Own { cluster, _temporary: temporary }) })
    }

    /// The gRPC addresses of the nodes.
    pub(crate) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The current sources of the nodes' figures.
    pub(crate) fn sources(&self) -> Vec<Source> {
        if let Some(Own { cluster, .. }) = &self.own {
            let pids = cluster.pids();
            let source = |(id, http): (u64, String)| {
                let pid = pids.get(&id).copied();
                Source::Process { address: cluster.address_of(id).to_string(), http, pid }
            };
            return cluster.ids().into_iter().zip(cluster.http_addresses()).map(source).collect();
        }
        if self.http.is_empty() {
            self.endpoints.iter().cloned().map(Source::Unknown).collect()
        } else {
            self.http.iter().cloned().map(Source::Metrics).collect()
        }
    }

    /// The data folders of the nodes. Empty unless this tool started them.
    pub(crate) fn folders(&self) -> Vec<PathBuf> {
        self.own.iter().flat_map(|own| own.cluster.ids().into_iter().map(|id| own.cluster.data_of(id))).collect()
    }

    /// The cluster that this tool started. Only its nodes may be stopped or killed.
    pub(crate) fn own(&mut self) -> Option<&mut Cluster> {
        self.own.as_mut().map(|own| &mut own.cluster)
    }

    /// Whether this tool started the cluster, and stops it at the end.
    pub(crate) fn is_own(&self) -> bool {
        self.own.is_some()
    }

    /// Asks the cluster for the facts in the report.
    pub(crate) async fn about(&self, client: &Client) -> anyhow::Result<ClusterFacts> {
        let status = client.cluster_status().await.context("asking for the status of the cluster")?;
        Ok(ClusterFacts {
            nodes: status.nodes.len(),
            shards: status.shards.iter().filter(|shard| shard.shard > 0).count(),
            versions: status.nodes.into_iter().map(|node| node.version).filter(|version| !version.is_empty()).collect(),
            own: self.is_own(),
        })
    }

    /// Fails if a node that this tool started has ended by itself, because the measurement is
    /// worthless then.
    pub(crate) fn must_live(&mut self) -> anyhow::Result<()> {
        self.own().map_or(Ok(()), Cluster::must_live)
    }

    /// Stops the nodes that this tool started, in order, and starts them again. Returns how many seconds it took until
    /// all of them were ready again, or `None` for other nodes, which stay as they are.
    pub(crate) async fn restart(&mut self) -> anyhow::Result<Option<f64>> {
        let Some(cluster) = self.own() else { return Ok(None) };
        cluster.stop().await;
        let began = Instant::now();
        cluster.start_all().context("starting the nodes again")?;
        cluster.wait_ready(READY_PATIENCE).await.context("starting the nodes again")?;
        Ok(Some(began.elapsed().as_secs_f64()))
    }

    /// Stops the nodes that this tool started, in order. Other nodes stay as they are.
    pub(crate) async fn stop(&mut self) {
        if let Some(cluster) = self.own() {
            cluster.stop().await;
        }
    }
}

/// The error for a cluster that does not start. It has the last line of each node's log, because
/// the folder with the logs may be deleted.
fn complaint(logs: Vec<PathBuf>) -> String {
    let last = |log: &PathBuf| {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        text.lines().last().map(|line| format!("\n  {}: {line}", log.file_name().unwrap_or_default().display()))
    };
    let lines: String = logs.iter().filter_map(last).collect();
    format!("the cluster did not start; the last lines of its logs:{lines}\nwhy")
}
