//! Watches damaged files of the database that could not be removed when it was opened
//! ([`quorus_raft::disk::DamagedFile`]), and stops the node once its next start can remove them.
//!
//! Such a file has rows that are still needed. So the replicas that can't be read are reported to
//! [`crate::fitness`], and the cluster replaces them. Meanwhile the node goes on with the others, because it may have
//! the only current copy of a shard.
//!
//! If this node gets the new replica of such a shard, too, a scan of the new rows may still read the damaged block. Then the
//! replica is opened after the start that removes the file (`local_replicas`).
//!
//! Invariant: nothing is deleted here. The cluster deletes a replica only after another one was read completely.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorus_node_base::{
    observe::{Check, Readiness},
    tasks::Vital,
};
use quorus_node_state::system::SYSTEM_GROUP;
use quorus_raft::{
    Host,
    disk::{DamagedFile, Disk, DiskError, NeededRows, Obstacle, Table},
};
use tokio_util::sync::CancellationToken;

use crate::{fitness, fitness::Fitness};

/// Name of the readiness check that warns of damaged files.
const CHECK: &str = "database";
/// Pause between two checks whether the unreadable replicas were replaced.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Pause before the tables are read again after a row could not be read although no replica needs it. Entries of a log,
/// for example, are deleted after some time.
const READ_AGAIN: Duration = Duration::from_secs(600);
/// What to do if rows can't be read that no other node replaces.
const OWN_ROWS: &str = "It has rows of the node itself, which the cluster does not replace. Let this machine join as a new node: start it with an \
                        empty data folder and --join. If it is the only node, restore a backup instead";

/// The error of a node that has stopped because only its next start can remove a damaged file.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a file of the database is damaged, but its rows are not needed any more: {0}. The next start of this node removes the file")]
pub struct Removable(String);

/// The damaged files of this node's database. Cheap to clone.
#[derive(Clone)]
pub struct DamagedFiles {
    files: Arc<[DamagedFile]>,
    /// True once nothing needs the rows that can't be read.
    removable: Arc<AtomicBool>,
}

impl DamagedFiles {
    /// Warns of the damaged files, if there are any, and watches them until `stop` is cancelled. Cancels `shutdown` when
    /// the next start can remove them. If files were found to be damaged only since the start, it does so when
    /// `needs_restart` is cancelled.
    pub fn watch(
        disk: &Arc<dyn Disk>,
        host: &Host,
        fitness: &Fitness,
        readiness: &Readiness,
        needs_restart: CancellationToken,
        shutdown: &CancellationToken,
        stop: &CancellationToken,
    ) -> Self {
        let watched = Self { files: disk.damaged().into(), removable: Arc::default() };
        let (removable, shutdown, stop) = (watched.removable.clone(), shutdown.clone(), stop.child_token());
        let (tasks, done) = (host.tasks(), stop.clone());
        let restart = move || {
            removable.store(true, Ordering::Relaxed);
            shutdown.cancel();
            done.cancel();
        };
        if watched.files.is_empty() {
            let wait = async move {
                needs_restart.cancelled().await;
                restart();
            };
            tasks.vital(Vital::DamagedFiles, &stop, wait);
            return watched;
        }
        let warnings: Vec<_> = watched.files.iter().map(warning).collect();
        warnings.iter().for_each(|warning| tracing::error!("{warning}"));
        let check = readiness.check(CHECK);
        check.warn(warnings.join("; "));
        if watched.files.iter().all(|file| file.obstacle == Obstacle::Needed) {
            let (files, disk, host, fitness) = (watched.clone(), disk.clone(), host.clone(), fitness.clone());
            let wait = async move {
                files.not_needed(&*disk, &host, &fitness, &check).await;
                restart();
            };
            tasks.vital(Vital::DamagedFiles, &stop, wait);
        }
        watched
    }

    /// Fails if the node has stopped because its next start can remove the files.
    ///
    /// # Errors
    /// The reason for the node's stop.
    pub fn check(&self) -> Result<(), Removable> {
        if !self.removable.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(Removable(if self.files.is_empty() { "the log names it".to_owned() } else { paths(&self.files) }))
    }

    /// Reports the replicas that can't be read. Returns when everything can be read that the other replicas need.
    async fn not_needed(&self, disk: &dyn Disk, host: &Host, fitness: &Fitness, check: &Check) {
        let shards = || host.groups().into_iter().map(|group| group.id()).filter(|shard| *shard != SYSTEM_GROUP);
        let at_start: Vec<_> = shards().collect();
        for &shard in &at_start {
            if let Err(error) = fitness::read_state(disk, shard).await {
                fitness.lost(shard, error.to_string(), None);
            }
        }
        loop {
            // The host drops a group before it deletes the replica. Until then, its rows still count as needed.
            while shards().chain(at_start.iter().copied()).any(|shard| fitness.is_unreadable(shard)) {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            let mut unreadable = None;
            for file in &*self.files {
                unreadable = unreadable.or(read_needed(disk, file.table).await.err());
            }
            let Some(error) = unreadable else { return };
            tracing::warn!(%error, "the damaged files can't be removed yet");
            if self.files.iter().any(|file| file.table == Table::Meta) || fitness::read_state(disk, SYSTEM_GROUP).await.is_err() {
                let warning = format!("the database file {} is damaged. {OWN_ROWS}", paths(&self.files));
                tracing::error!("{warning}");
                fitness.set_own_data_damaged(true);
                check.warn(warning);
            }
            tokio::time::sleep(READ_AGAIN).await;
        }
    }
}

/// Reads the rows of a table that the next start copies to remove a damaged file.
async fn read_needed(disk: &dyn Disk, table: Table) -> Result<(), DiskError> {
    let needed = NeededRows::on(disk, table)?;
    for key in &needed.keys {
        disk.get(table, key)?;
    }
    for (from, to) in &needed.ranges {
        fitness::read_rows(disk, table, from, to).await?;
    }
    Ok(())
}

fn paths(files: &[DamagedFile]) -> String {
    files.iter().map(|file| file.path.as_str()).collect::<Vec<_>>().join(", ")
}

fn warning(file: &DamagedFile) -> String {
    let next = match file.obstacle {
        Obstacle::Needed => {
            "The cluster replaces the replicas that this node can't read. Then the node stops, and its next start removes the file. \
             If no other node has a copy, restore a backup"
                .to_owned()
        }
        Obstacle::NoRoom { bytes } => {
            format!("To remove it, the node needs {} MiB of free space when it starts: make room, and start it again", (bytes >> 19) + 1)
        }
    };
    format!("the database file {} is damaged. {next}", file.path)
}
