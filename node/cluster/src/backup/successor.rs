//! Finds out whether another cluster was restored from the backup of this cluster, and has replaced it.

use quorus_node_state::{
    archive::{ArchiveError, Storages, SupersededFile},
    system::SystemStore,
};

/// Returns which cluster was restored from the current backup of this cluster, and when. `None` if none was, or if this
/// cluster has no backup.
///
/// # Errors
/// The archive can't be read.
pub async fn successor(system: &SystemStore, storages: &Storages) -> Result<Option<SupersededFile>, ArchiveError> {
    let Some(backup) = system.backup() else { return Ok(None) };
    let found = storages.open(&backup.to)?.superseded().await?;
    Ok(found.filter(|found| system.cluster().is_none_or(|cluster| cluster.cluster_id != found.by)))
}
