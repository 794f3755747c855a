//! Finds out for all starts of an apply call at once whether the disk knows their run id, uid or request.
//!
//! It hardly ever does. But a read that finds nothing has to ask every file that is not merged, and reading the keys together costs a
//! fraction of reading each one.

use bytes::Bytes;
use quorus_engine::{EventKind, RunUid};
use quorus_proto::log;
use quorus_raft::{
    ShardId,
    disk::{Disk, Table},
};

use crate::{
    codec::decode_event_of,
    store::{StoreError, head, id, request},
};

/// Returns true for each start if the disk has none of these rows. False means that this is not known.
pub(super) fn are_new<'a>(disk: &dyn Disk, starts: impl Iterator<Item = (ShardId, &'a log::RunBatch)>) -> Result<Vec<bool>, StoreError> {
    let keys: Vec<Option<[Bytes; 3]>> = starts.map(|(shard, start)| keys_of(shard, start)).collect();
    let all: Vec<Bytes> = keys.iter().flatten().flatten().cloned().collect();
    if all.is_empty() {
        return Ok(vec![false; keys.len()]);
    }
    let rows = disk.get_unlikely(Table::State, &all)?;
    let mut are_absent = rows.chunks(3).map(|rows| rows.iter().all(Option::is_none));
    Ok(keys.iter().map(|keys| keys.is_some() && are_absent.next() == Some(true)).collect())
}

/// `None` if the start is malformed, which folding reports.
fn keys_of(shard: ShardId, start: &log::RunBatch) -> Option<[Bytes; 3]> {
    let EventKind::RunStarted(info) = decode_event_of(start.events.first()?.clone(), &start.values).ok()?.kind else { return None };
    Some([
        id::key(shard, &start.namespace, &start.run_id),
        head::key(shard, RunUid::from_bytes(&start.run_uid)?),
        request::key(shard, &start.namespace, &start.run_id, &info.request_id),
    ])
}
