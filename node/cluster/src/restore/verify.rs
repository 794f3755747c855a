//! Checks whether a backup can be restored, by restoring it into a disk that is thrown away.

use std::{ops::Range, sync::Arc};

use quorus_engine::Timestamp;
use quorus_node_state::{
    archive::{Archive, Mark},
    store::ShardStore,
    system::{SYSTEM_GROUP, SystemStore},
};
use quorus_raft::{ShardId, disk::Disk};

use super::{RestoreError, load::Loading};

/// The result of a successful check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The backup mark that a restore would take.
    pub mark: Mark,
    /// The shards of each group, and how many log records were applied to them.
    pub groups: Vec<(Range<ShardId>, u64)>,
    /// How many log records were applied to group 0.
    pub system_records: u64,
}

/// Checks whether the cluster can be restored as it was at a time; `None` for the latest possible time. `disk` must
/// be empty, and contains the restored state afterwards. `tell` is called with a description of each step.
///
/// # Errors
/// Why it can't be restored.
pub async fn verify(
    archive: &Archive,
    at: Option<Timestamp>,
    disk: &Arc<dyn Disk>,
    tell: &(dyn Fn(String) + Sync),
) -> Result<Verified, RestoreError> {
    let loading = Loading { archive, disk, at, tell };
    let (mark, mut sources) = loading.check().await?;
    loading.load(&sources).await?;
    SystemStore::open(disk.clone())?;
    let system_records = sources.remove(&SYSTEM_GROUP).map_or(0, |source| source.records);
    let groups: Vec<_> = sources.into_values().map(|source| (source.shards, source.records)).collect();
    for shard in groups.iter().flat_map(|(shards, _)| shards.clone()) {
        tell(format!("reads all runs of shard {shard}"));
        let store = ShardStore::new(disk.clone(), shard);
        store.read_indexes()?;
        let mut after = None;
        while let Some(last) = store.read_runs_after(after)? {
            after = Some(last);
        }
    }
    Ok(Verified { mark, groups, system_records })
}
