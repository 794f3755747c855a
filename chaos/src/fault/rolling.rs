//! Restarts nodes one after another, with the same program or with another one.
//!
//! Invariant: the fault controller is not locked while this module waits, except for a node's end by
//! SIGKILL.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{cluster::serves, view::View};
use quorus_check::record::FaultPhase;
use quorus_node_cluster::recover::{self, End};
use quorus_raft::{
    GroupId,
    disk::{Disk, RocksDisk, RocksOptions},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use super::controller::FaultController;
use crate::stage::versions::Change;

/// How long a node may take to be ready again. If it takes longer, the remaining nodes are not
/// restarted.
const READY_PATIENCE: Duration = Duration::from_secs(60);
/// How long a program may take to refuse data that it can't read.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(30);
/// How often the state of a node is checked.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// What a node logs that can't read its data, and how it ends. `docs/operate/upgrade.md` promises this.
const REFUSAL: &str = "reads only format";
const REFUSAL_STATUS: &str = "exit status: 2";

/// A restart of several nodes, one after another.
#[derive(Debug)]
pub(super) struct Roll {
    /// Id of the fault.
    pub(super) fault: u64,
    /// The nodes in their order.
    pub(super) nodes: Vec<u64>,
    /// True if nodes are asked to stop, false if they are killed.
    pub(super) gracefully: bool,
    /// Pause after each node.
    pub(super) between: Duration,
    /// The program with which the nodes start again; None for the one that they had.
    pub(super) change: Option<Change>,
}

impl Roll {
    /// Restarts the nodes, and then ends the fault. Stops at the first node that fails.
    pub(super) async fn run(self, controller: Weak<FaultController>) {
        let (mut told, mut phase) = (Vec::new(), FaultPhase::Healed);
        for node in &self.nodes {
            // The fault controller is gone, and the cluster with it.
            let Some(controller) = controller.upgrade() else { return };
            let begin = Instant::now();
            match self.one(&controller, *node).await {
                Ok(what) => {
                    told.push(format!("node {node} was ready after {} ms {what}", begin.elapsed().as_millis()).trim_end().to_owned())
                }
                Err(error) => {
                    told.push(format!("GAVE UP at node {node}: {error:#}"));
                    phase = FaultPhase::Indeterminate;
                    break;
                }
            }
            sleep(self.between).await;
        }
        if let Some(controller) = controller.upgrade() {
            controller.finish(self.fault, phase, &told.join(", ")).await;
        }
    }

    /// Restarts one node. Returns an observation as text.
    async fn one(&self, controller: &FaultController, node: u64) -> anyhow::Result<String> {
        let Some(change) = self.change else { return self.restart(controller, node).await };
        let (present, program) = {
            let mut state = controller.lock().await;
            let stage = state.cluster.stage()?;
            (stage.cluster.program_of(node).to_owned(), stage.versions.program(node, change)?.to_owned())
        };
        if program == present {
            return Ok(format!("and ran {} already", program.display()));
        }
        if change == Change::Downgrade && must_refuse(controller).await? {
            return self.refused(controller, node, &program).await;
        }
        controller.lock().await.cluster.stage()?.cluster.equip(node, &program);
        let what = self.restart(controller, node).await?;
        Ok(format!("with {} {what}", program.display()))
    }

    async fn restart(&self, controller: &FaultController, node: u64) -> anyhow::Result<String> {
        let old = self.end(controller, node).await?;
        start(controller, node, old).await
    }

    /// Lets a program try to start on a node's data, which it must refuse. Then the node goes on with
    /// the program that it had.
    async fn refused(&self, controller: &FaultController, node: u64, program: &Path) -> anyhow::Result<String> {
        let old = self.end(controller, node).await?;
        let refusal = refusal(controller, node, program).await;
        // The node starts again even if the program did not refuse.
        let what = start(controller, node, old).await?;
        Ok(format!("after {} {what}", refusal?))
    }

    /// Ends a node, and returns the id that its process had.
    async fn end(&self, controller: &FaultController, node: u64) -> anyhow::Result<Option<u32>> {
        let old = {
            let mut state = controller.lock().await;
            let old = state.cluster.pid_of(node)?;
            state.end(node, self.gracefully).await?;
            old
        };
        while controller.lock().await.cluster.is_leaving(node) {
            sleep(LOOK_AGAIN).await;
        }
        Ok(old)
    }
}

/// Starts a node that has ended, and waits until it is ready. `old` is the id that its process had.
async fn start(controller: &FaultController, node: u64, old: Option<u32>) -> anyhow::Result<String> {
    let what = controller.lock().await.cluster.start(node).await?;
    let deadline = Instant::now() + READY_PATIENCE;
    loop {
        let (pid, address) = {
            let state = controller.lock().await;
            let found = state.cluster.nodes()?.into_iter().find(|one| one.id == node).context("the node is not in the cluster")?;
            (found.pid, found.grpc)
        };
        if pid.is_some() && pid != old && serves(&format!("http://{address}")).await {
            return Ok(what);
        }
        if Instant::now() > deadline {
            bail!("node {node} is not ready after {} s", READY_PATIENCE.as_secs());
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// True if a format of stored data is active that the older programs can't read.
async fn must_refuse(controller: &FaultController) -> anyhow::Result<bool> {
    let nodes = controller.lock().await.cluster.nodes()?;
    let view = View::take(nodes.into_iter().map(|node| (node.id, node.grpc))).await;
    let active = view.format().context("no node says which format of stored data is active")?;
    Ok(controller.lock().await.cluster.stage()?.versions.must_refuse(active))
}

/// Reads from the data folder of a node that has ended where its logs end, and the term in which each replica last
/// voted.
async fn ends_of_logs(data: &Path) -> anyhow::Result<BTreeMap<GroupId, End>> {
    let data = data.to_owned();
    let read = move || -> anyhow::Result<_> {
        let disk: Arc<dyn Disk> = Arc::new(RocksDisk::open(data.join("db"), &RocksOptions::default())?);
        let found = recover::inspect(&disk).with_context(|| format!("reading {}", data.display()))?;
        Ok(found.groups.into_iter().map(|(group, replica)| (group, replica.end)).collect())
    };
    // The links of the stage must go on meanwhile.
    spawn_blocking(read).await?
}

/// Starts a program on the data of a node that has ended. Fails unless the program ends because it
/// can't read them, before it has voted or written to a log.
async fn refusal(controller: &FaultController, node: u64, program: &Path) -> anyhow::Result<String> {
    let data = controller.lock().await.cluster.stage()?.cluster.data_of(node);
    let before = ends_of_logs(&data).await?;
    let (mut process, log, known) = {
        let mut state = controller.lock().await;
        let cluster = &state.cluster.stage()?.cluster;
        let log = cluster.log_of(node);
        let known = fs::metadata(&log).map_or(0, |data| data.len());
        (cluster.start_with(node, program)?, log, known)
    };
    let ended = timeout(REFUSAL_PATIENCE, async {
        loop {
            if let Some(status) = process.ended() {
                return status;
            }
            sleep(LOOK_AGAIN).await;
        }
    });
    let Ok(status) = ended.await else {
        process.kill().await?;
        bail!("{} runs on data of a format that it can't know", program.display());
    };
    let said = fs::read(&log).with_context(|| format!("reading {}", log.display()))?;
    let said = String::from_utf8_lossy(said.get(usize::try_from(known)?..).unwrap_or_default());
    if !said.contains(REFUSAL) || status != REFUSAL_STATUS {
        let last = said.lines().next_back().unwrap_or_default();
        bail!("{} ended with {status}, but not because of the format of the data: {last}", program.display());
    }
    if ends_of_logs(&data).await? != before {
        bail!("{} voted or wrote to a log before it refused the data", program.display());
    }
    Ok(format!("{} refused its data ({status})", program.display()))
}
