//! Inputs and outputs of runs. They have keys of their own, since they may be large and are seldom
//! read.
//!
//! `[group]'P'[uid][0 input, 1 output]` -> `log.Payload`. Written once, lives as long as the run is
//! kept. An empty input has no key.

use bytes::Bytes;
use quorus_engine::{Payload, RunUid};
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyWriter},
    reader::Reader,
};
use crate::codec;

/// Distinguishes the payloads of a run. The numbers are on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum PayloadKind {
    Input = 0,
    Output = 1,
}

pub(crate) fn key(group: GroupId, uid: RunUid, kind: PayloadKind) -> Bytes {
    KeyWriter::new(group, Family::Payload, 17).uid(uid).byte(kind as u8).finish()
}

pub(crate) fn get(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid, kind: PayloadKind) -> Result<Option<Payload>, StoreError> {
    Ok(reader.read(&key(group, uid, kind))?.map(codec::decode_payload).transpose()?)
}
