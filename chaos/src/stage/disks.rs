//! Simulated disks for the nodes of a stage, which can lose power, be full, be slow and fail. Each
//! is mounted as a node's data folder and served by a process of its own.
//!
//! **Invariant:** no mount is left behind. Disks are unmounted when the stage stops or fails to
//! start. If the stage is killed, a watchdog process for each disk unmounts it.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail};
use quorus_chaos_base::process::Process;

use crate::disk::{
    lossy::{
        control::{Answer, Order, order},
        faults::Faults,
        mount::unavailable,
        served::{mount, place_of, socket_of},
    },
    mounts::detach,
};

/// How long a disk may take to unmount.
const QUIT_PATIENCE: Duration = Duration::from_secs(10);

/// The disks of a stage, by node id.
#[derive(Debug)]
pub struct Disks {
    folder: PathBuf,
    served: BTreeMap<u64, Process>,
    /// The faults in force on each disk: by node id, then by fault id.
    imposed: BTreeMap<u64, BTreeMap<u64, Faults>>,
}

impl Disks {
    /// Mounts a disk for each node. Fails with the reason if this machine can't do so.
    pub async fn mount(folder: &Path, nodes: u64) -> anyhow::Result<Self> {
        if let Some(reason) = unavailable() {
            bail!("disks that lose power can't be had here: {reason}");
        }
        let mut disks = Self { folder: folder.to_owned(), served: BTreeMap::new(), imposed: BTreeMap::new() };
        for id in 1..=nodes {
            // If a mount fails, dropping `disks` unmounts the previous ones.
            disks.add(id).await?;
        }
        Ok(disks)
    }

    /// Mounts a disk for one more node.
    pub async fn add(&mut self, id: u64) -> anyhow::Result<()> {
        let disk = mount(&self.folder, id).await.with_context(|| format!("mounting a disk for node {id}"))?;
        self.served.insert(id, disk);
        Ok(())
    }

    /// Sends one order to each of several disks at the same time; returns the answers in the order
    /// of the list.
    pub async fn tell(&self, orders: Vec<(u64, Order)>) -> Vec<anyhow::Result<Answer>> {
        let told: Vec<_> = orders
            .into_iter()
            .map(|(id, what)| {
                let socket = socket_of(&self.folder, id);
                tokio::task::spawn_blocking(move || order(&socket, &what).with_context(|| format!("the disk of node {id}")))
            })
            .collect();
        let mut answers = Vec::new();
        for answer in told {
            answers.push(answer.await.map_err(anyhow::Error::from).and_then(|answer| answer));
        }
        answers
    }

    /// Sends an order to one disk.
    pub async fn tell_one(&self, id: u64, what: Order) -> anyhow::Result<Answer> {
        self.tell(vec![(id, what)]).await.pop().context("a disk answers each order")?
    }

    /// Adds a fault to a disk. Other faults stay in force.
    pub async fn impose(&mut self, fault: u64, id: u64, faults: Faults) -> anyhow::Result<()> {
        self.imposed.entry(id).or_default().insert(fault, faults);
        self.renew(id).await
    }

    /// Removes a fault from all disks. Tries every disk, and returns the first error.
    pub async fn lift(&mut self, fault: u64) -> anyhow::Result<()> {
        let touched: Vec<u64> = self.imposed.iter_mut().filter_map(|(id, faults)| faults.remove(&fault).map(|_| *id)).collect();
        let mut failed = None;
        for id in touched {
            if let Err(error) = self.renew(id).await {
                failed = failed.or(Some(error));
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Sends a disk its combined faults, since it does not distinguish several of them.
    async fn renew(&self, id: u64) -> anyhow::Result<()> {
        let all = self.imposed.get(&id).into_iter().flat_map(BTreeMap::values).copied();
        self.tell_one(id, Order::Faults(all.fold(Faults::default(), together))).await.map(drop)
    }

    /// Forgets disks whose processes ended by themselves; returns their exit statuses by node id.
    /// Normally there are none.
    pub fn bury(&mut self) -> BTreeMap<u64, String> {
        let dead: BTreeMap<u64, String> = self.served.iter_mut().filter_map(|(id, process)| Some((*id, process.ended()?))).collect();
        self.served.retain(|id, _| !dead.contains_key(id));
        dead
    }

    /// Unmounts all disks. The nodes must have stopped before.
    pub async fn quit(&mut self) {
        for (id, process) in std::mem::take(&mut self.served) {
            // A disk process that does not stop in time is killed, and its mount removed.
            let _ = process.stop(QUIT_PATIENCE).await;
            let _ = detach(&place_of(&self.folder, id));
        }
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for id in self.served.keys() {
            // If this fails, the disk's watchdog unmounts it when the process is killed, which
            // comes next.
            let _ = detach(&place_of(&self.folder, *id));
        }
    }
}

/// Combines two faults of a disk: for each property the worse value counts.
fn together(one: Faults, other: Faults) -> Faults {
    Faults {
        slow_fsync_ms: one.slow_fsync_ms.max(other.slow_fsync_ms),
        slow_write_ms: one.slow_write_ms.max(other.slow_write_ms),
        slow_read_ms: one.slow_read_ms.max(other.slow_read_ms),
        full_at: one.full_at.into_iter().chain(other.full_at).min(),
        free_percent: one.free_percent.into_iter().chain(other.free_percent).min(),
        eio_on_fsync: one.eio_on_fsync || other.eio_on_fsync,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_of_a_disk_that_are_in_force_at_once_are_as_bad_as_the_worst_of_each() {
        let slow = Faults { slow_fsync_ms: 200, full_at: Some(9), ..Faults::default() };
        let full =
            Faults { slow_fsync_ms: 20, slow_write_ms: 3, slow_read_ms: 4, full_at: Some(7), free_percent: Some(8), eio_on_fsync: true };
        let both =
            Faults { slow_fsync_ms: 200, slow_write_ms: 3, slow_read_ms: 4, full_at: Some(7), free_percent: Some(8), eio_on_fsync: true };
        assert_eq!((together(slow, full), together(full, slow)), (both, both));
        assert_eq!(together(slow, Faults::default()), slow);
    }
}
