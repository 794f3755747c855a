//! Snapshots: the state of a group in a form that can be sent to another replica.
//!
//! Sending needs no copy of the state. A snapshot is a view of the disk, and its chunks are made
//! while they are sent, see [`super::outgoing`]. For arriving snapshots see [`super::staging`].
//!
//! A chunk is a sequence of `[key length u32 BE][value length u32 BE][key][value]`. The keys of the
//! group's first shard are without its number, see [`snapshot_key`].

use std::{
    io,
    ops::{ControlFlow, Range},
    sync::{Arc, Weak},
};

use bytes::{BufMut, Bytes, BytesMut};
use openraft::RaftSnapshotBuilder;
use parking_lot::Mutex;

use super::{Arrival, Outgoing, StoreError};
use crate::{
    GroupId, ShardId,
    disk::{DiskError, Order, Table, View},
    store::{
        applied::stored_applied,
        codec, keys,
        shards::{Shards, snapshot_key},
    },
    types::{Snapshot, SnapshotMeta, StoredMembership, Types},
};

/// A chunk is complete once it has at least this many bytes.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// The data of a snapshot, as openraft passes them around.
pub(crate) enum SnapshotData {
    /// A snapshot of this replica, to be sent.
    View(Arc<Outgoing>),
    /// A snapshot that has arrived and is staged, to be installed.
    Staged(Arrival),
}

/// A view of a group's state at one moment, read chunk by chunk. A clone continues at the same
/// chunk.
#[derive(Clone)]
pub(crate) struct SnapshotView {
    group: GroupId,
    shards: Shards,
    view: Arc<dyn View>,
    /// First key of the next chunk. `None` after the last chunk.
    next: Option<Bytes>,
}

impl SnapshotView {
    /// The state of the replica of a group.
    pub(crate) fn new(group: GroupId, view: Box<dyn View>) -> Result<Self, DiskError> {
        Ok(Self { group, shards: Shards::read(&*view, group)?, view: Arc::from(view), next: Some(keys::state(group)) })
    }

    /// The snapshot that is staged for a group.
    pub(super) fn staged(group: GroupId, view: Box<dyn View>) -> Self {
        let staging = keys::staging(group);
        Self { group: staging, shards: Shards::single(staging), view: Arc::from(view), next: Some(keys::state(staging)) }
    }

    pub(crate) fn shards(&self) -> Shards {
        self.shards
    }

    pub(crate) fn shard_range(&self) -> Range<ShardId> {
        self.group..self.shards.end
    }

    pub(crate) fn view(&self) -> &dyn View {
        &*self.view
    }

    /// The last entry that the viewed state includes, and the membership as of it.
    pub(super) fn meta(&self) -> Result<SnapshotMeta, StoreError> {
        let (last_log_id, last_membership) = match stored_applied(&*self.view, self.group)? {
            Some(applied) => codec::decode_applied(&applied)?,
            None => (None, StoredMembership::default()),
        };
        Ok(SnapshotMeta { last_log_id, last_membership })
    }

    /// Returns the next chunk, or `None` after the last one.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Bytes>, DiskError> {
        let Some(next) = &self.next else { return Ok(None) };
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 4);
        let mut rest = None;
        self.view.scan(Table::State, next, &keys::state(self.shards.end), Order::Forward, &mut |key, value| {
            if chunk.len() >= CHUNK_BYTES {
                rest = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            put_row(&mut chunk, snapshot_key(self.group, key), value);
            ControlFlow::Continue(())
        })?;
        self.next = rest;
        Ok(if chunk.is_empty() { None } else { Some(chunk.freeze()) })
    }
}

#[expect(clippy::cast_possible_truncation, reason = "keys and values are far below 4 GiB; RocksDB refuses larger ones")]
fn put_row(chunk: &mut BytesMut, [prefix, key]: [&[u8]; 2], value: &[u8]) {
    chunk.put_u32((prefix.len() + key.len()) as u32);
    chunk.put_u32(value.len() as u32);
    chunk.put_slice(prefix);
    chunk.put_slice(key);
    chunk.put_slice(value);
}

/// Calls `row` with each key and value of a chunk.
pub(crate) fn read_chunk(mut chunk: Bytes, mut row: impl FnMut(Bytes, Bytes)) -> Result<(), StoreError> {
    let truncated = || StoreError::Corrupt("a chunk of a snapshot is cut off".to_owned());
    while !chunk.is_empty() {
        let head = chunk.first_chunk::<8>().ok_or_else(truncated)?;
        let [key_len, value_len] = [0, 4].map(|at| u32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize);
        if chunk.len() < 8 + key_len + value_len {
            return Err(truncated());
        }
        let mut body = chunk.split_off(8);
        chunk = body.split_off(key_len + value_len);
        let value = body.split_off(key_len);
        row(body, value);
    }
    Ok(())
}

/// Makes a snapshot of the state as it was when the builder was created.
pub(crate) struct SnapshotBuilder {
    view: Mutex<Option<Result<SnapshotView, StoreError>>>,
}

impl SnapshotBuilder {
    pub(crate) fn new(view: Result<SnapshotView, StoreError>) -> Self {
        Self { view: Mutex::new(Some(view)) }
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let view = self.view.get_mut().take().ok_or_else(|| StoreError::Corrupt("a snapshot was built twice".to_owned()))??;
        // openraft only uses the last entry and the membership of this snapshot. It sends the one
        // that the store returns later.
        Ok(Outgoing::new(view, Weak::new())?.into_snapshot())
    }
}
