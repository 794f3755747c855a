//! Injects and heals faults of disks.
//!
//! A node whose disk is full or fails may stop itself. That is correct behaviour and not reported
//! as an error. The node stays down until the fault is over.

use anyhow::{Context as _, anyhow, bail};
use quorus_chaos_base::random::Rng;

use super::{
    controller::{ResolvedFault, State, Undo},
    name::FaultName,
};
use crate::{
    disk::lossy::{
        control::{Answer, Order},
        faults::Faults,
        keep::Keep,
    },
    stage::disks::Disks,
};

impl State {
    /// All disks of the targets lose power at the same time, and the nodes are killed with them. If
    /// one disk fails to do so, all nodes are started again.
    pub(super) async fn lose_power(&mut self, resolved: &ResolvedFault) -> anyhow::Result<String> {
        self.must_live(&resolved.chosen)?;
        let keep: Keep = resolved.settled.text("keep").parse().map_err(|error: String| anyhow!(error))?;
        let (torn, mut dice) = (resolved.settled.is_yes("torn"), Rng::new(resolved.seed));
        let mut orders = Vec::new();
        for node in &resolved.chosen {
            let kill = self.cluster.pid_of(*node)?;
            orders.push((*node, Order::PowerLoss { keep, torn, seed: dice.draw(), kill }));
        }
        let answers = self.cluster.disks()?.tell(orders).await;
        let lost: anyhow::Result<Vec<Answer>> = answers.into_iter().collect();
        for node in &resolved.chosen {
            // The disk has killed the process already, and this removes it from the list. If the
            // disk failed to kill it, this does.
            let _ = self.cluster.kill(*node).await;
        }
        match lost {
            Ok(lost) => {
                let sum = |of: fn(&Answer) -> u64| lost.iter().map(of).sum::<u64>();
                let (changes, files, names) =
                    (sum(|answer| answer.changes_lost), sum(|answer| answer.files_lost), sum(|answer| answer.names_lost));
                Ok(format!("lost {changes} writes in {files} files and {names} names"))
            }
            Err(error) => {
                for node in &resolved.chosen {
                    // Errors are ignored here, since the first error is returned below.
                    let _ = self.cluster.disks()?.tell_one(*node, Order::PowerOn).await;
                    let _ = self.cluster.start(*node).await;
                }
                Err(error)
            }
        }
    }

    /// Adds a fault to the disks of the targets.
    pub(super) async fn break_disks(&mut self, resolved: &ResolvedFault) -> anyhow::Result<Undo> {
        self.must_live(&resolved.chosen)?;
        let settled = &resolved.settled;
        for node in &resolved.chosen {
            let disks = self.cluster.disks()?;
            let faults = match resolved.kind.name {
                FaultName::DiskFull if settled.number("free-percent") > 0 => {
                    Faults { free_percent: Some(settled.number("free-percent")), ..Faults::default() }
                }
                FaultName::DiskFull => {
                    let used = disks.tell_one(*node, Order::Show).await?.used;
                    Faults { full_at: Some(used + settled.number("room-bytes")), ..Faults::default() }
                }
                FaultName::DiskFails => Faults { eio_on_fsync: true, ..Faults::default() },
                FaultName::DiskSlow => {
                    let (slow_fsync_ms, slow_write_ms) = (settled.number("fsync-ms"), settled.number("write-ms"));
                    Faults { slow_fsync_ms, slow_write_ms, slow_read_ms: settled.number("read-ms"), ..Faults::default() }
                }
                other => bail!("`{other}` does not act on disks"),
            };
            disks.impose(resolved.fault, *node, faults).await?;
        }
        let power = (resolved.kind.name == FaultName::DiskFails).then_some(resolved.seed);
        Ok(Undo::MendDisks { nodes: resolved.chosen.clone(), power, may_stop: resolved.kind.may_stop })
    }

    /// Removes a fault from the disks, and starts nodes that stopped themselves. With `power`, the
    /// seed of a loss of power, the disks lose power first: then the changes that a failed sync
    /// should have covered are lost, as on a real disk.
    pub(super) async fn mend_disks(&mut self, fault: u64, nodes: &[u64], power: Option<u64>) -> anyhow::Result<String> {
        // Notices the nodes that have stopped themselves.
        self.look_after().await?;
        self.cluster.disks()?.lift(fault).await?;
        let mut seen = Vec::new();
        let mut dice = Rng::new(power.unwrap_or_default());
        for node in nodes {
            let pid = self.cluster.pid_of(*node)?;
            if pid.is_none() && !self.is_kept_down(*node) {
                seen.push(format!("node {node} had stopped itself"));
            }
            if power.is_some() {
                let loss = Order::PowerLoss { keep: Keep::Nothing, torn: false, seed: dice.draw(), kill: pid };
                lose_and_have_power(self.cluster.disks()?, *node, loss).await?;
                if pid.is_some() {
                    // The loss of power killed the process; this removes it from the list.
                    let _ = self.cluster.kill(*node).await;
                }
            }
            if !self.is_kept_down(*node) {
                self.cluster.start(*node).await?;
            }
        }
        Ok(seen.join(", "))
    }
}

async fn lose_and_have_power(disks: &Disks, node: u64, loss: Order) -> anyhow::Result<()> {
    let lost = disks.tell_one(node, loss).await;
    // The disk gets its power back even after an error, or nothing could be tried again.
    disks.tell_one(node, Order::PowerOn).await?;
    lost.map(drop).with_context(|| format!("taking the power of node {node}'s disk"))
}
