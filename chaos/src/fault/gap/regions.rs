//! Measures for how long shards can't complete a start when the region of all leaders is lost.
//!
//! Leaders are in the first region, and the probes' clients stand in the second one. Each event waits
//! until the first region leads all shards, starts a probe on every group, and takes the region away.
//! Its gap is the longest time in which any of the groups completed no start. Then the region comes
//! back. The clients know no node of that region, so only the cluster's own pause is measured.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::{probe, probe::Probe, view::View};
use quorus_sdk::Client;
use serde_json::json;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use super::{Args, READY_PATIENCE, STILL, Summary, count_lost};
use crate::{
    fault::{FaultController, Order, catalogue::FOR_MAX_MS, name::FaultName},
    stage::{
        DiskKind, Plan, Stage, TargetCluster,
        network::Network,
        regions::{Places, Regions},
    },
};

/// How long leaders may take to return to their region.
const RETURN_PATIENCE: Duration = Duration::from_secs(180);
/// How long the probes run before the region is lost.
const BEFORE: Duration = Duration::from_secs(1);
/// How long they run afterwards. A longer outage is measured up to this time.
const AFTER: Duration = Duration::from_secs(10);
/// Pause between two checks of the leaders.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// The measurement of one event.
#[derive(Clone, Copy, Debug, Default)]
struct Loss {
    /// The shard with the longest gap.
    shard: u32,
    gap: Duration,
    refused: u64,
    /// How many acknowledged starts were lost.
    lost: u64,
}

/// A cluster of the test tool in which the loss of a region is measured.
struct Setting {
    controller: Arc<FaultController>,
    /// The region that is lost.
    lost: String,
    /// All regions in the order in which they shall have the leaders.
    order: String,
    /// Addresses for clients, none of them in the region that is lost.
    endpoints: Vec<String>,
    /// The client program.
    quorus: PathBuf,
}

/// Runs the measurements and prints them.
pub(super) async fn run(args: &Args, regions: &Regions) -> anyhow::Result<ExitCode> {
    let folder = tempfile::Builder::new().prefix("quorus-gap-").tempdir().context("making a folder")?;
    let setting = set_up(args, regions, folder.path()).await?;
    let result = tokio::select! {
        result = measure(args, &setting) => result,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    let healed = setting.controller.heal_all().await;
    setting.controller.down().await;
    if result.is_err() {
        anstream::eprintln!("kept {}", folder.keep().display());
    }
    let losses = result?;
    healed.context("bringing the region back")?;
    let summary = Summary::of(losses.iter().map(|loss| loss.gap).collect(), losses.iter().map(|loss| loss.lost).sum());
    let one = |loss: &Loss| json!({ "shard": loss.shard, "gap_ms": loss.gap.as_millis(), "refused": loss.refused });
    let figures = json!({
        "event": "region-lost", "how": args.how, "events": losses.len(), "regions": regions, "rtt": args.rtt, "flags": args.flags,
        "gap_ms": summary.gap_ms(), "lost": summary.lost, "all": losses.iter().map(one).collect::<Vec<_>>(),
    });
    summary.tell(args, &format!("loss of region {} ({})", setting.lost, args.how), &figures)
}

async fn set_up(args: &Args, regions: &Regions, folder: &Path) -> anyhow::Result<Setting> {
    let names: Vec<&str> = regions.names().collect();
    let [lost, clients, ..] = names.as_slice() else {
        bail!("one region is lost, and clients stand in another one: name two at least, and better three");
    };
    let nodes = regions.count();
    let plan = Plan {
        folder: folder.to_owned(),
        nodes,
        workers: 0,
        concurrency: 1,
        worker_command: Vec::new(),
        flags: args.flags.clone(),
        disks: DiskKind::Plain,
        programs: args.bin_dir.clone(),
        first_programs: BTreeMap::new(),
        network: Network::Loopback,
        places: Places::new(regions.clone(), args.rtt.clone().unwrap_or_default(), clients, nodes)?,
        seed: 1,
    };
    let stage = Stage::up(&plan, READY_PATIENCE).await?;
    let (endpoints, quorus) = (stage.endpoints_outside(lost), stage.folder().join("quorus"));
    let controller = FaultController::new(TargetCluster::Stage(Box::new(stage)))?;
    Ok(Setting { controller, lost: (*lost).to_owned(), order: names.join(","), endpoints, quorus })
}

async fn measure(args: &Args, setting: &Setting) -> anyhow::Result<Vec<Loss>> {
    let client = Client::with_endpoints(setting.endpoints.clone())?;
    let ids = probe::ids_by_group(&client).await.context("preparing the probes")?;
    setting.prefer_leaders().await?;
    let mut losses = Vec::new();
    for number in 1..=args.events {
        setting.leaders_are_home().await?;
        let mut probes = Vec::new();
        for (shard, id) in &ids {
            probes.push((*shard, Probe::start(&setting.endpoints, id)?));
        }
        sleep(BEFORE).await;
        let order = Order {
            kind: FaultName::RegionLost.to_string(),
            target: Some(setting.lost.clone()),
            parameters: BTreeMap::from([("how".to_owned(), args.how.clone())]),
            // The region comes back when the probes have ended.
            for_ms: Some(FOR_MAX_MS),
            ..Order::default()
        };
        let made = setting.controller.make(&order).await.context("losing the region")?;
        sleep(AFTER).await;
        let mut loss = Loss::default();
        for (shard, probe) in probes {
            let report = probe.finish().await?;
            loss.refused += report.refused;
            loss.lost += count_lost(&client, &report).await?;
            if report.gap > loss.gap {
                (loss.shard, loss.gap) = (shard, report.gap);
            }
        }
        setting.controller.heal(made.fault).await?;
        anstream::eprintln!("{number:>4}/{}  {} ms, the longest of {} groups", args.events, loss.gap.as_millis(), ids.len());
        losses.push(loss);
        let died = setting.controller.report().await?.ended_by_themselves;
        if !died.is_empty() {
            bail!("{}; see the nodes' logs", died.join(", "));
        }
    }
    Ok(losses)
}

impl Setting {
    /// Asks the cluster to have its leaders in the region that will be lost.
    async fn prefer_leaders(&self) -> anyhow::Result<()> {
        let mut command = Command::new(&self.quorus);
        command.args(["cluster", "set", "leader-regions", &self.order, "--endpoints", &self.endpoints.join(",")]);
        let output = command.kill_on_drop(true).output().await.context("starting quorus")?;
        if !output.status.success() {
            bail!("quorus cluster set leader-regions {}: {}", self.order, String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
    }

    /// Waits until all nodes answer, and leaders of all shards have been in their region for a while.
    async fn leaders_are_home(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + RETURN_PATIENCE;
        let mut home_since: Option<Instant> = None;
        loop {
            let nodes = self.controller.lock().await.cluster.nodes()?;
            let home: Vec<u64> = nodes.iter().filter(|node| node.region == self.lost).map(|node| node.id).collect();
            let view = View::take(nodes.into_iter().map(|node| (node.id, node.grpc))).await;
            let silent: Vec<u64> = view.answers.iter().filter(|(_, answer)| answer.is_none()).map(|(node, _)| *node).collect();
            let (mut away, leaderless) = (view.group_leaders(), view.leaderless());
            away.retain(|_, leader| !home.contains(leader));
            if silent.is_empty() && leaderless.is_empty() && away.is_empty() {
                if home_since.get_or_insert_with(Instant::now).elapsed() >= STILL {
                    return Ok(());
                }
            } else {
                home_since = None;
            }
            if Instant::now() > deadline {
                let region = &self.lost;
                bail!(
                    "region {region} does not lead all shards after {} s: nodes {silent:?} are silent, shards {leaderless:?} \
                     have no leader, and these groups have one elsewhere (group: node): {away:?}",
                    RETURN_PATIENCE.as_secs()
                );
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}
