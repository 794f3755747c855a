//! The head of a run: the small part of its state that each decision changes.
//!
//! `[group]'h'[uid]` -> `log.RunHead` without its output. Written by each decision, lives as long
//! as the run is kept.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{RunHead, RunUid};
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
};
use crate::codec::{self, HeadNotes};

pub fn key(group: GroupId, uid: RunUid) -> Bytes {
    KeyWriter::new(group, Family::Head, 16).uid(uid).finish()
}

/// Returns the head of a run without its output.
pub fn get(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<(RunHead, HeadNotes)>, StoreError> {
    Ok(reader.read(&key(group, uid))?.map(codec::decode_head).transpose()?)
}

/// Returns the uids of at most `limit` runs following `after`, in ascending order.
pub(crate) fn uids_after(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    after: Option<RunUid>,
    limit: usize,
) -> Result<Vec<RunUid>, StoreError> {
    let (first, end) = KeyWriter::new(group, Family::Head, 0).range();
    let from = after.map_or(first, |after| KeyWriter::new(group, Family::Head, 17).uid(after).byte(0).finish());
    let mut uids = Vec::new();
    reader.visit(&(from, end), |key, _| {
        uids.push(KeyReader::new(key)?.uid()?);
        Ok(if uids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(uids)
}
