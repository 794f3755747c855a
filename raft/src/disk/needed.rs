//! Finds the rows of a disk that its replicas need, so that nothing has to read the others.
//!
//! A database can't read single rows of a damaged block, only whole blocks. And whoever reads all rows also reads
//! the blocks of rows that were deleted or overwritten. So [`NeededRows`] leaves out what replicas have deleted, and lists
//! rows that are often overwritten one by one.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;

use super::{Disk, DiskError, Order, Table};
use crate::{
    GroupId,
    store::{
        codec,
        keys::{self, GROUP_MAX, Meta},
    },
};

/// A key after all keys of a table.
const END: [u8; 32] = [0xff; 32];

/// The rows of a table that the replicas on a disk need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NeededRows {
    /// Keys of single rows. Some of these rows may not exist.
    pub keys: Vec<Bytes>,
    /// Ranges of keys, each from the first key (included) to the second one (excluded).
    pub ranges: Vec<(Bytes, Bytes)>,
}

impl NeededRows {
    /// Finds the rows of a table that the replicas on a disk need now.
    ///
    /// # Errors
    /// If the table `Meta`, which lists the replicas, can't be read.
    pub fn on(disk: &dyn Disk, table: Table) -> Result<Self, DiskError> {
        let mut meta = BTreeMap::new();
        disk.scan(Table::Meta, &[], &END, Order::Forward, &mut |key, value| {
            meta.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            ControlFlow::Continue(())
        })?;
        Ok(Self::of(table, &meta))
    }

    /// Finds the rows of a table that replicas need. `meta` has all rows of the table `Meta`.
    pub(super) fn of(table: Table, meta: &BTreeMap<Bytes, Bytes>) -> Self {
        let mut needed = Self::default();
        if table == Table::Meta {
            needed.ranges.push((Bytes::new(), Bytes::from_static(&END)));
            return needed;
        }
        for (group, replica) in meta.iter().filter_map(|(key, value)| Some((group_of_replica(key)?, value))) {
            if table == Table::Log {
                let purged = meta.get(&keys::meta(group, Meta::Purged)).and_then(|purged| codec::decode_log_id(purged).ok());
                needed.ranges.push((keys::log(group, purged.map_or(0, |purged| purged.index + 1)), keys::state_end(group)));
                continue;
            }
            let shards = meta.get(&keys::meta(group, Meta::Shards)).and_then(|shards| codec::decode_shards(shards).ok());
            needed.ranges.push((state_rows(group).0, keys::state(shards.map_or(group + 1, |shards| shards.end))));
            needed.keys.push(keys::unlogged_applied(group, replica));
            if meta.contains_key(&keys::meta(group, Meta::Installing)) {
                needed.ranges.push(state_rows(keys::staging(group)));
            }
        }
        needed
    }
}

/// The group of the replica whose id has this key.
fn group_of_replica(key: &[u8]) -> Option<GroupId> {
    let (group, kind) = key.split_first_chunk()?;
    let group = GroupId::from_be_bytes(*group);
    (kind == [Meta::Replica as u8] && group <= GROUP_MAX).then_some(group)
}

/// All rows with one prefix in the table `State`. The range does not begin with the bare id of the group, because RocksDB would
/// then read a block that ends with rows of the group before: its index has shortened keys for the ends of blocks.
fn state_rows(group: GroupId) -> (Bytes, Bytes) {
    ([&group.to_be_bytes()[..], &[0]].concat().into(), keys::state_end(group))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        disk::{Batch, Durability, MemoryDisk},
        types::log_id,
    };

    #[test]
    fn replicas_need_their_state_and_the_log_that_was_not_purged() {
        let disk = MemoryDisk::new();
        let mut batch = Batch::new();
        let replica = 70_u64.to_be_bytes();
        batch.put(Table::Meta, keys::meta(7, Meta::Replica), replica.to_vec());
        batch.put(Table::Meta, keys::meta(7, Meta::Purged), codec::encode_log_id(log_id(2, 99)));
        // A record of the node itself, whose name has one letter.
        batch.put(Table::Meta, vec![0xff, 0xff, 0xff, 0xff, Meta::Replica as u8], "x");
        disk.write(batch, Durability::Synced).unwrap();

        let needed = |table| NeededRows::on(&disk, table).unwrap();
        assert_eq!(needed(Table::Log), NeededRows { keys: vec![], ranges: vec![(keys::log(7, 100), keys::state(8))] });
        let state = NeededRows { keys: vec![keys::unlogged_applied(7, &replica)], ranges: vec![state_rows(7)] };
        assert_eq!(needed(Table::State), state);
        assert_eq!(needed(Table::Meta).ranges.len(), 1);

        let mut batch = Batch::new();
        batch.put(Table::Meta, keys::meta(7, Meta::Installing), "");
        disk.write(batch, Durability::Synced).unwrap();
        assert_eq!(needed(Table::State).ranges, [state_rows(7), state_rows(keys::staging(7))]);
    }
}
