//! The shards of a replica, and the keys of their rows in snapshots.
//!
//! A group has the shards from its own number up to an end. Each replica stores that end for itself. The end never rises:
//! a split lowers it ([`crate::group::split`]), and so does a snapshot that was made after one.
//!
//! Invariants:
//! - On one disk, no two replicas have the same shard.
//! - The end is in the write-ahead log. So no crash gives a shard back to a replica after another one has changed it.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use crate::{
    GroupId, ShardId,
    disk::{Batch, DiskError, Table, View},
    store::{
        codec,
        keys::{self, Meta},
    },
    types::LogId,
};

/// In a snapshot, this byte and the number of the shard precede the keys of all shards except the first one.
const LATER_SHARD: u8 = 0xff;

/// What a replica stores about its shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shards {
    /// The number after that of the last shard.
    pub(crate) end: ShardId,
    /// The last split that has lowered the end. A repetition does not count: the log of a replica may have only the first entry.
    pub(crate) split: Option<LogId>,
}

impl Shards {
    /// The shards of a group that has only the one with its own number.
    pub(crate) fn single(group: GroupId) -> Self {
        Self { end: group + 1, split: None }
    }

    pub(crate) fn read(view: &dyn View, group: GroupId) -> Result<Self, DiskError> {
        let Some(stored) = view.get(Table::Meta, &keys::meta(group, Meta::Shards))? else { return Ok(Self::single(group)) };
        codec::decode_shards(&stored)
            .map_err(|error| DiskError::Damaged { operation: "read a replica's shards", reason: error.to_string() })
    }

    /// Adds the row to a batch, which must be logged.
    pub(crate) fn write(self, group: GroupId, batch: &mut Batch) {
        if self == Self::single(group) {
            batch.delete(Table::Meta, keys::meta(group, Meta::Shards));
        } else {
            batch.put(Table::Meta, keys::meta(group, Meta::Shards), codec::encode_shards(self));
        }
    }
}

/// The shards that the replica of a group has on this disk. Without a replica, only the shard with the number of the group.
///
/// # Errors
/// If the disk can't be read.
pub fn stored_shards(view: &dyn View, group: GroupId) -> Result<Range<ShardId>, DiskError> {
    Ok(group..Shards::read(view, group)?.end)
}

/// The group whose replica on this disk has a shard; `None` if there is none.
///
/// # Errors
/// If the disk can't be read.
pub fn stored_group(view: &dyn View, shard: ShardId) -> Result<Option<GroupId>, DiskError> {
    for group in (0..=shard).rev() {
        if view.get(Table::Meta, &keys::meta(group, Meta::Replica))?.is_some() {
            return Ok(stored_shards(view, group)?.contains(&shard).then_some(group));
        }
    }
    Ok(None)
}

/// A group whose replica on this disk has one of these shards.
pub(crate) fn overlapping(view: &dyn View, shards: Range<ShardId>) -> Result<Option<GroupId>, DiskError> {
    for group in shards.clone() {
        if view.get(Table::Meta, &keys::meta(group, Meta::Replica))?.is_some() {
            return Ok(Some(group));
        }
    }
    stored_group(view, shards.start)
}

/// The key of a row in a snapshot of a group, in two parts. Keys keep their order.
pub(crate) fn snapshot_key(group: GroupId, key: &[u8]) -> [&[u8]; 2] {
    match key.strip_prefix(&group.to_be_bytes()) {
        Some(rest) => [&[], rest],
        None => [&[LATER_SHARD], key],
    }
}

/// The key on disk of a row in a snapshot. `None` if the row is not of one of these shards.
pub(crate) fn stored_key(shards: &Range<ShardId>, key: &[u8]) -> Option<Bytes> {
    let (shard, rest) = match key.strip_prefix(&[LATER_SHARD]).and_then(<[u8]>::split_first_chunk) {
        Some((shard, rest)) => (ShardId::from_be_bytes(*shard), rest),
        None => (shards.start, key),
    };
    shards.contains(&shard).then(|| {
        let mut whole = BytesMut::with_capacity(4 + rest.len());
        whole.put_u32(shard);
        whole.put_slice(rest);
        whole.freeze()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        disk::{Disk, Durability, MemoryDisk},
        types::log_id,
    };

    #[test]
    fn keys_of_a_snapshot_keep_their_order_and_the_first_shard_has_no_prefix() {
        let stored = [(3_u32, b"a"), (3, b"z"), (4, b"a"), (9, b"a")].map(|(shard, rest)| [&shard.to_be_bytes()[..], rest].concat());
        let sent = stored.clone().map(|key| snapshot_key(3, &key).concat());
        assert!(sent.is_sorted());
        assert_eq!(sent[0], b"a", "as in the snapshots of earlier releases");
        assert_eq!(sent[2], b"\xff\0\0\0\x04a");
        let received: Vec<_> = sent.iter().filter_map(|key| stored_key(&(3..9), key)).collect();
        assert_eq!(received, stored[..3], "shard 9 belongs to another group");
    }

    #[test]
    fn a_shard_belongs_to_the_replica_whose_shards_include_it() {
        let (disk, mut batch) = (MemoryDisk::new(), Batch::new());
        for (group, shards) in [(0, Shards::single(0)), (1, Shards { end: 5, split: Some(log_id(2, 7)) }), (9, Shards::single(9))] {
            batch.put(Table::Meta, keys::meta(group, Meta::Replica), 1_u64.to_be_bytes().to_vec());
            shards.write(group, &mut batch);
        }
        disk.write(batch, Durability::Synced).unwrap();
        let view = disk.view();
        let groups = [0, 1, 4, 5, 9, 10].map(|shard| stored_group(&*view, shard).unwrap());
        assert_eq!(groups, [Some(0), Some(1), Some(1), None, Some(9), None]);
        assert_eq!([3..7, 5..9, 5..10].map(|shards| overlapping(&*view, shards).unwrap()), [Some(1), None, Some(9)]);
        let stored = view.get(Table::Meta, &keys::meta(1, Meta::Shards)).unwrap().unwrap();
        assert_eq!(stored, b"\0\0\0\x05\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x07"[..], "these bytes never change");
    }
}
