//! Makes a new cluster from the backup of another one: `quorusd serve --init --restore URL`.
//!
//! 1. [`choose`] finds the mark for the wanted time, the groups that had the shards then, and what each of them needs.
//! 2. [`read`] reads all of these files once, and checks them. Until then nothing is written.
//! 3. [`load`] writes each group: a copy of its state, and the records after it, applied by the same state
//!    machines as in a cluster. This node gets the only replica of each group; other nodes join afterwards.
//! 4. [`doubt`] notes what may have happened after the mark.
//! 5. [`protection`] makes the certificates, and keeps what was revoked after the mark, which [`latest`] has read.
//!
//! [`mod@verify`] does the first three, to check whether a backup can be restored.
//!
//! Then [`superseded`] makes the old cluster stop, if it still runs. With `RestoreService`,
//! operators see what is in doubt, and release the new cluster.
//!
//! The new cluster has its own id, so nodes and workers of the old one are refused, and it begins held: see
//! [`quorus_node_state::system::HoldChange`].
//!
//! Invariant: the data folder has no identity before everything is written, and the record [`RESTORING`] until then.
//! So an interrupted restore starts from the beginning, and is never taken for a cluster.
//!
//! Invariant: the new cluster executes nothing until an operator releases it.
//!
//! Invariant: from its first request on, the new cluster lets nobody in whom the old one refused, at the mark or at the end
//! of the backup.

mod choose;
mod doubt;
mod latest;
mod load;
mod protection;
mod read;
mod superseded;
mod verify;

use std::sync::Arc;

use bytes::Bytes;
use quorus_node_base::{
    clock::Clock,
    config::{Config, Restore},
    folder::{
        identity,
        identity::{Identity, IdentityError},
    },
    observe::Readiness,
    trust::{self, Trust},
};
use quorus_node_request::definitions::timing::rfc3339;
use quorus_node_state::{
    archive::{ArchiveError, Damaged, Storages, SupersededFile, layout, layout::time_of},
    codec::CodecError,
    store::StoreError,
};
use quorus_raft::{
    GroupId, Index,
    disk::{Batch, Disk, DiskError, Durability, Table},
};

use self::load::Loading;
pub use self::{
    superseded::follow,
    verify::{Verified, verify},
};

/// The key of a record that the data folder has while it is being restored.
const RESTORING: &str = "restoring";

/// Why a backup can't be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The archive can't be read or written.
    #[error("can't restore the backup")]
    Archive(#[from] ArchiveError),
    /// The archive has no backup.
    #[error("can't restore the backup: {0} has none. A backup has the file cluster.json")]
    NoBackup(String),
    /// The backup has a newer format.
    #[error("can't restore the backup: it was {0}. Start the release that made it, or a newer one")]
    Format(CodecError),
    /// The wanted time can't be restored.
    #[error("can't restore the state of {wanted}: {possible}")]
    Time {
        /// The time that the operator wants to restore.
        wanted: String,
        /// Which times can be restored.
        possible: String,
    },
    /// Log records are missing, so later ones can't be restored.
    #[error(
        "can't restore the latest time: the backup of group {group} lacks the log records from {first} to {last}, and has later ones. {until} is the latest time that can be restored. If all later changes may be lost, name it with `quorusd serve --restore-at`; `quorusd backup verify --at` checks it"
    )]
    Gap {
        /// The Raft group that lacks the records.
        group: GroupId,
        /// The index of the first missing record.
        first: Index,
        /// The index of the last missing record.
        last: Index,
        /// The latest time that can be restored.
        until: String,
    },
    /// A part of a backup copy can't be read.
    #[error("can't restore the backup: a part of a copy is damaged")]
    Rows(#[from] Damaged),
    /// The backup of a group has a gap, or can't be applied.
    #[error("can't restore group {group}: {reason}")]
    Group {
        /// The Raft group that can't be restored.
        group: GroupId,
        /// Why the group can't be restored.
        reason: String,
    },
    /// A restored group can't be written.
    #[error("can't write the restored groups")]
    Raft(#[from] quorus_raft::Error),
    /// The restored state can't be read.
    #[error("can't read the restored state")]
    Store(#[from] StoreError),
    /// The data folder can't be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The key of the old root can't be used, or the certificates of the new cluster can't be made.
    #[error("can't make the certificates of the restored cluster")]
    Trust(#[from] trust::Error),
    /// The data folder can't be written.
    #[error("can't write to the data folder")]
    Disk(#[from] DiskError),
    /// An earlier restore into the data folder was interrupted.
    #[error("a restore of {0} into this data folder was interrupted: start again with --init and --restore, or delete the folder")]
    Interrupted(String),
}

/// True if a restore into this data folder has begun, and has not ended.
///
/// # Errors
/// If the folder can't be read.
pub fn is_interrupted(disk: &dyn Disk) -> Result<bool, IdentityError> {
    Ok(identity::text(disk, &identity::key(RESTORING))?.is_some())
}

/// Restores the backup that the configuration names, if the data folder is new. Otherwise does nothing.
///
/// # Errors
/// Why the backup can't be restored. Then the folder has no cluster.
pub async fn into_new_folder(
    disk: &Arc<dyn Disk>,
    clock: &dyn Clock,
    trust: &Trust,
    storages: &Storages,
    config: &Config,
    readiness: &Readiness,
) -> Result<(), RestoreError> {
    let interrupted = identity::text(&**disk, &identity::key(RESTORING))?;
    let Some(restore) = &config.restore else { return interrupted.map_or(Ok(()), |url| Err(RestoreError::Interrupted(url))) };
    if interrupted.is_none() && !identity::is_empty(&**disk)? {
        tracing::warn!(
            backup = restore.url,
            "--restore has no effect: the data folder belongs to a cluster already. To restore the backup, start with an empty data folder"
        );
        return Ok(());
    }
    let ready = readiness.check("restore");
    let archive = storages.open(&restore.url)?;
    let tell = |text: String| {
        tracing::info!(backup = restore.url, "{text}");
        ready.wait_for(text);
    };
    let loading = Loading { archive: &archive, disk, at: restore.at, tell: &tell };
    Restoring { loading, clock, trust, config, restore }.run().await?;
    ready.pass();
    Ok(())
}

struct Restoring<'a> {
    loading: Loading<'a>,
    clock: &'a dyn Clock,
    trust: &'a Trust,
    config: &'a Config,
    restore: &'a Restore,
}

impl Restoring<'_> {
    async fn run(&self) -> Result<(), RestoreError> {
        let Loading { archive, disk, tell, .. } = self.loading;
        let (mark, sources) = self.loading.check().await?;
        let time = rfc3339(time_of(mark));
        let mut batch = Batch::new();
        for table in Table::ALL {
            batch.delete_range(table, Bytes::new(), Bytes::from_static(&[0xff; 16]));
        }
        batch.put(Table::Meta, identity::key(RESTORING), archive.url().to_owned());
        disk.write(batch, Durability::Synced)?;

        let identity = Identity {
            node_id: self.config.node.id,
            incarnation: format!("{:032x}", self.clock.unique()),
            cluster_id: Some(format!("{:032x}", self.clock.unique())),
        };
        let mut batch = self.load(mark, &sources, &identity).await?;
        identity.put(&mut batch);
        batch.delete(Table::Meta, identity::key(RESTORING));
        // The old cluster must stop working once this one exists.
        self.supersede(&identity).await?;
        disk.write(batch, Durability::Synced)?;
        let security = self.trust.security();
        tell(format!("the cluster is restored as it was at {time}, in the mode `{security}`, and held until `quorus restore release`"));
        Ok(())
    }

    /// Tells the old cluster to hold all runs, unless this is only a test.
    async fn supersede(&self, identity: &Identity) -> Result<(), RestoreError> {
        if self.restore.rehearsal {
            return Ok(());
        }
        let by = identity.cluster_id.clone().unwrap_or_default();
        let file = SupersededFile { by, time_ms: self.clock.now().0 };
        let archive = self.loading.archive;
        if !archive.supersede(&file).await? {
            tracing::warn!(
                backup = archive.url(),
                "this backup was restored before: make sure that the cluster of that time is stopped, see {}",
                layout::SUPERSEDED
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
