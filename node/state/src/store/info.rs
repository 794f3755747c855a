//! The info of a run: the part that never changes after the start.
//!
//! `[group]'R'[uid]` -> `log.RunInfo` without its input. Written by the start, lives as long as the
//! run is kept.

use bytes::Bytes;
use quorus_engine::{RunInfo, RunUid};
use quorus_raft::GroupId;

use super::{
    StoreError,
    index::rebuilt,
    key::{Family, KeyWriter},
    reader::Reader,
    unless_damaged,
};
use crate::codec;

pub fn key(group: GroupId, uid: RunUid) -> Bytes {
    KeyWriter::new(group, Family::Info, 16).uid(uid).finish()
}

/// Returns the info of a run without its input.
pub fn get(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<RunInfo>, StoreError> {
    let Some(row) = unless_damaged(reader.read(&key(group, uid)))? else { return rebuilt::info(reader, group, uid) };
    Ok(row.map(codec::decode_info).transpose()?)
}
