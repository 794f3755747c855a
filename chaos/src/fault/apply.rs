//! Injects and heals each kind of fault in the catalogue.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use quorus_chaos_base::process::Signal;
use quorus_check::record::FaultPhase;
use tokio_util::task::AbortOnDropHandle;

use super::{
    controller::{AFTERMATH, DOWN, FaultController, ResolvedFault, State, Undo},
    cuts,
    members::MemberChange,
    name::FaultName,
    overload,
    rolling::Roll,
};
use crate::stage::{network::Pull, versions::Change};

impl State {
    /// Injects a fault. Returns how it is healed, and an observation as text.
    pub(super) async fn apply(&mut self, controller: &Arc<FaultController>, resolved: &ResolvedFault) -> anyhow::Result<(Undo, String)> {
        let nodes = resolved.chosen.clone();
        let mut more = String::new();
        let undo = match resolved.kind.name {
            FaultName::Kill | FaultName::KillAll => {
                self.must_live(&nodes)?;
                for node in &nodes {
                    self.cluster.kill(*node).await?;
                }
                Undo::Start(nodes)
            }
            FaultName::PowerLoss => {
                more = self.lose_power(resolved).await?;
                Undo::Start(nodes)
            }
            FaultName::DiskFull | FaultName::DiskSlow | FaultName::DiskFails => self.break_disks(resolved).await?,
            FaultName::BitFlip => {
                let (undo, note) = self.flip(resolved).await?;
                more = note;
                undo
            }
            FaultName::ClockOffset => {
                let by = i64::try_from(resolved.settled.number("by-ms"))?;
                let by = if resolved.settled.text("direction") == "behind" { -by } else { by };
                let clocks = &mut self.cluster.stage()?.clocks;
                nodes.iter().try_for_each(|node| clocks.impose(resolved.fault, *node, by))?;
                Undo::SetClocks
            }
            FaultName::Stop => {
                self.must_live(&nodes)?;
                for node in &nodes {
                    self.cluster.ask_to_stop(*node)?;
                }
                Undo::Start(nodes)
            }
            FaultName::Pause => {
                let mut paused = Vec::new();
                for node in nodes {
                    let pid = self.cluster.pid_of(node)?.with_context(|| format!("node {node} is not alive"))?;
                    self.cluster.signal(node, Signal::Pause)?;
                    paused.push((node, pid));
                }
                Undo::Resume(paused)
            }
            FaultName::Resume => {
                for fault in self.active_of(&[FaultName::Pause], &nodes) {
                    self.heal_early(fault).await?;
                    more = format!("{more} fault {fault} is over");
                }
                Undo::Nothing
            }
            FaultName::Start => {
                for fault in self.active_of(DOWN, &nodes) {
                    self.heal_early(fault).await?;
                    more = format!("{more} fault {fault} is over");
                }
                // Nodes that ended by themselves are started, too.
                for node in nodes {
                    self.cluster.start(node).await?;
                }
                Undo::Nothing
            }
            FaultName::Restart => {
                self.must_live(&nodes)?;
                for node in nodes {
                    self.end(node, resolved.settled.is_yes("graceful")).await?;
                    more = format!("{more} {}", self.cluster.start(node).await?);
                }
                Undo::Nothing
            }
            FaultName::RollingRestart | FaultName::Upgrade | FaultName::Downgrade => {
                self.must_live(&nodes)?;
                let roll = Roll {
                    fault: resolved.fault,
                    nodes: nodes.clone(),
                    gracefully: resolved.settled.is_yes("graceful"),
                    between: Duration::from_millis(resolved.settled.number("between-ms")),
                    change: match resolved.kind.name {
                        FaultName::Upgrade => Some(Change::Upgrade),
                        FaultName::Downgrade => Some(Change::Downgrade),
                        _ => None,
                    },
                };
                Undo::Stop(AbortOnDropHandle::new(tokio::spawn(roll.run(Arc::downgrade(controller)))), nodes)
            }
            FaultName::Join | FaultName::Drain | FaultName::Remove | FaultName::Replace | FaultName::Wipe => {
                self.begin_change(resolved).await?;
                let tells = resolved.settled.is_yes("tell");
                let change = MemberChange { fault: resolved.fault, kind: resolved.kind.name, nodes, tells };
                Undo::Stop(AbortOnDropHandle::new(tokio::spawn(change.run(Arc::downgrade(controller)))), Vec::new())
            }
            FaultName::Unplug => {
                let how = if resolved.settled.text("how") == "carrier" { Pull::Carrier } else { Pull::Silent };
                let cables = self.cluster.stage()?.cables.as_ref().context("there are no cables")?;
                nodes.iter().try_for_each(|node| cables.pull(*node, how))?;
                Undo::Plug(nodes)
            }
            FaultName::RegionLost | FaultName::RegionSlow => self.hit_region(resolved).await?,
            FaultName::Reset => {
                for link in self.links(resolved)? {
                    self.cluster.stage()?.links.get(&link).context("no such link")?.reset();
                }
                Undo::Nothing
            }
            FaultName::HalfClose => {
                self.half_close(resolved)?;
                Undo::Nothing
            }
            FaultName::WorkerKill => {
                for worker in &nodes {
                    self.cluster.stage()?.workers.kill(*worker).await?;
                }
                Undo::StartWorkers(nodes)
            }
            FaultName::WorkerPause => {
                let mut paused = Vec::new();
                for worker in nodes {
                    let workers = &self.cluster.stage()?.workers;
                    let pid = workers.pid_of(worker).with_context(|| format!("worker {worker} is not alive"))?;
                    workers.signal(worker, Signal::Pause)?;
                    paused.push((worker, pid));
                }
                Undo::ResumeWorkers(paused)
            }
            // The fault only marks the time of the load. Its end has nothing to lift.
            FaultName::Overload if resolved.settled.number("count") == 0 => Undo::Lift,
            FaultName::Overload => {
                let burst = overload::Burst {
                    endpoints: self.cluster.endpoints()?,
                    count: resolved.settled.number("count"),
                    clients: resolved.settled.number("clients"),
                    name: format!("overload-{}-{}", resolved.fault, resolved.seed),
                    record: self.cluster.folder().join(overload::RECORD),
                };
                let (controller, fault) = (Arc::downgrade(controller), resolved.fault);
                let task = async move {
                    let what = match burst.run().await {
                        Ok(told) => told.to_string(),
                        Err(error) => format!("{error:#}"),
                    };
                    if let Some(controller) = controller.upgrade() {
                        controller.finish(fault, FaultPhase::Healed, &what).await;
                    }
                };
                Undo::Stop(AbortOnDropHandle::new(tokio::spawn(task)), Vec::new())
            }
            FaultName::Partition
            | FaultName::PartitionOneWay
            | FaultName::PartitionRing
            | FaultName::PartitionBridge
            | FaultName::IsolateLeader
            | FaultName::Latency
            | FaultName::Bandwidth
            | FaultName::Stall
            | FaultName::Refuse
            | FaultName::WorkerCut => {
                let all: Vec<u64> = self.cluster.nodes()?.iter().map(|node| node.id).collect();
                let cuts = cuts::rules(resolved, &all)?;
                let stage = self.cluster.stage()?;
                let refuses = resolved.settled.text("how") == "refuse";
                for (name, rules) in cuts {
                    let link = stage.links.get_mut(&name).with_context(|| format!("there is no {name}"))?;
                    link.impose(resolved.fault, rules);
                    if refuses {
                        link.reset();
                    }
                }
                Undo::Lift
            }
        };
        Ok((undo, more.split_whitespace().collect::<Vec<_>>().join(" ")))
    }

    /// Heals a fault, and returns an observation as text. Tries every action, and returns the first
    /// error.
    pub(super) async fn undo(&mut self, fault: u64, undo: Undo) -> anyhow::Result<String> {
        let mut seen = Vec::new();
        let mut failed = None;
        match undo {
            Undo::Nothing => {}
            Undo::Lift => self.lift(fault).await,
            Undo::Plug(nodes) => {
                let cables = self.cluster.stage()?.cables.as_ref().context("there are no cables")?;
                for node in nodes {
                    if let Err(error) = cables.plug(node) {
                        failed = failed.or(Some(error));
                    }
                }
            }
            Undo::Unflip(flipped) => seen.push(self.unflip(&flipped).await?),
            Undo::SetClocks => self.cluster.stage()?.clocks.lift(fault)?,
            Undo::MendDisks { nodes, power, may_stop } => {
                seen.push(self.mend_disks(fault, &nodes, power).await?);
                if may_stop {
                    nodes.iter().for_each(|node| self.excuse(*node, AFTERMATH));
                }
            }
            Undo::Start(nodes) => {
                for node in nodes {
                    match self.cluster.start(node).await {
                        Ok(what) => seen.push(what),
                        Err(error) => failed = failed.or(Some(error)),
                    }
                }
            }
            Undo::StartRegion { nodes, workers } => (seen, failed) = self.start_region(nodes, workers).await,
            Undo::Resume(paused) => {
                for (node, pid) in paused {
                    // A node that was killed in the meantime has nothing to resume.
                    if self.cluster.pid_of(node)? == Some(pid)
                        && let Err(error) = self.cluster.signal(node, Signal::Continue)
                    {
                        failed = failed.or(Some(error));
                    }
                }
            }
            Undo::StartWorkers(workers) => {
                for worker in workers {
                    if let Err(error) = self.cluster.stage()?.workers.start_worker(worker) {
                        failed = failed.or(Some(error));
                    }
                }
            }
            Undo::ResumeWorkers(paused) => {
                let workers = &self.cluster.stage()?.workers;
                for (worker, pid) in paused {
                    if workers.pid_of(worker) == Some(pid)
                        && let Err(error) = workers.signal(worker, Signal::Continue)
                    {
                        failed = failed.or(Some(error));
                    }
                }
            }
            Undo::Stop(task, nodes) => {
                drop(task);
                for node in nodes {
                    match self.cluster.start(node).await {
                        Ok(what) => seen.push(what),
                        Err(error) => failed = failed.or(Some(error)),
                    }
                }
            }
        }
        seen.retain(|what| !what.is_empty());
        failed.map_or(Ok(seen.join(", ")), Err)
    }

    /// Removes a fault from all links, clocks and disks.
    pub(super) async fn lift(&mut self, fault: u64) {
        if let Ok(stage) = self.cluster.stage() {
            for link in stage.links.values_mut() {
                link.lift(fault);
            }
            // Errors are ignored: there is nothing else to try.
            let _ = stage.clocks.lift(fault);
            if let Some(disks) = &mut stage.disks {
                let _ = disks.lift(fault).await;
            }
        }
    }

    pub(super) fn must_live(&self, nodes: &[u64]) -> anyhow::Result<()> {
        for node in nodes {
            self.cluster.pid_of(*node)?.with_context(|| format!("node {node} is not alive"))?;
        }
        Ok(())
    }

    pub(super) async fn end(&mut self, node: u64, gracefully: bool) -> anyhow::Result<()> {
        if gracefully { self.cluster.ask_to_stop(node) } else { self.cluster.kill(node).await }
    }

    fn links(&self, resolved: &ResolvedFault) -> anyhow::Result<Vec<crate::stage::play::LinkName>> {
        let all: Vec<u64> = self.cluster.nodes()?.iter().map(|node| node.id).collect();
        Ok(cuts::links(resolved, &all))
    }

    fn half_close(&mut self, resolved: &ResolvedFault) -> anyhow::Result<()> {
        use crate::stage::play::{LinkName, LinkSource};
        let all: Vec<u64> = self.cluster.nodes()?.iter().map(|node| node.id).collect();
        let direction = resolved.settled.text("direction");
        let links = &self.cluster.stage()?.links;
        for (here, there) in cuts::touched(resolved, &all) {
            let link = |from, to| links.get(&LinkName { from: LinkSource::Node(from), to }).context("no such link");
            if direction != "in" {
                link(here, there)?.half_close(true);
                link(there, here)?.half_close(false);
            }
            if direction != "out" {
                link(here, there)?.half_close(false);
                link(there, here)?.half_close(true);
            }
        }
        Ok(())
    }
}
