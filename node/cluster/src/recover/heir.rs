//! Groups that continue with a replica that does not exist yet, because the keeper of their shards has not applied their split.
//!
//! The split may give that replica the voters from before the loss. So the folder notes that it has to become the only one.

use quorus_node_base::folder::identity;
use quorus_raft::{
    Error, GroupId, NodeId, ReplicaId,
    disk::{Batch, Disk, Durability, Table},
    recover::{lead_alone, stored},
};

fn key(group: GroupId) -> Vec<u8> {
    identity::key(&format!("heir-{group}"))
}

/// Notes whether the replica of a group has to become the only voter once a split has stored it.
pub(super) fn note(group: GroupId, is_heir: bool, batch: &mut Batch) {
    if is_heir {
        batch.put(Table::Meta, key(group), "yes");
    } else {
        batch.delete(Table::Meta, key(group));
    }
}

/// Makes the replica of a group its only voter, if a recovery has planned that. Call it before the replica is opened or deleted.
/// `recorded` is the replica that group 0 has for this node. Returns false if both have to wait: for the split, or until group 0
/// has recorded the recovery.
///
/// # Errors
/// If the disk fails, or the replica is damaged.
pub fn take_over(disk: &dyn Disk, group: GroupId, node: NodeId, recorded: Option<ReplicaId>) -> Result<bool, Error> {
    let failed = |source| Error::Disk { group, source };
    if disk.get(Table::Meta, &key(group)).map_err(failed)?.is_none() {
        return Ok(true);
    }
    let Some(replica) = stored(disk, group)?.filter(|stored| Some(stored.replica) == recorded) else { return Ok(false) };
    let mut batch = Batch::new();
    // No replica that is left has an entry after the split.
    lead_alone(disk, group, node, replica.term + 1, &mut batch)?;
    note(group, false, &mut batch);
    disk.write(batch, Durability::Synced).map_err(failed)?;
    Ok(true)
}
