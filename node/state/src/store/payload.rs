//! Inputs and outputs of runs. They have keys of their own, since they may be large and are seldom
//! read.
//!
//! `[group]'P'[uid][0 input, 1 output]` -> `log.RunPayload`. Written once, lives as long as the run is
//! kept. An empty input has no key.
//!
//! `[group]'P'[uid][2][number u64]` -> the data of a value, since format 5. A value is a large input or output that events,
//! steps and the two rows above refer to, so that it is stored once. These rows are numbered from 1, without gaps. The only value of a
//! small decision has no such row: it is in the decision's chunk of the history.

use bytes::Bytes;
use quorus_engine::{Payload, RunUid};
use quorus_raft::GroupId;

use super::{
    StoreError, history,
    key::{Family, KeyWriter},
    reader::Reader,
};
use crate::codec::{self, ValueAt};

/// Follows the uid in the key of a value. The number is on disk.
const VALUE: u8 = 2;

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

/// The reader must be a view, or the run could be removed meanwhile.
pub(crate) fn get(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid, kind: PayloadKind) -> Result<Option<Payload>, StoreError> {
    let Some((mut payload, at)) = reader.read(&key(group, uid, kind))?.map(codec::decode_payload).transpose()? else { return Ok(None) };
    if let Some(at) = at {
        payload.data = value(reader, group, uid, at)?;
    }
    Ok(Some(payload))
}

pub(crate) fn value_key(group: GroupId, uid: RunUid, number: u32) -> Bytes {
    KeyWriter::new(group, Family::Payload, 25).uid(uid).byte(VALUE).number(number.into()).finish()
}

/// Returns the data of a value. The reader must be a view, or the run could be removed meanwhile.
pub(crate) fn value(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid, at: ValueAt) -> Result<Bytes, StoreError> {
    let data = match at {
        ValueAt::Row(number) => reader.read(&value_key(group, uid, number))?,
        ValueAt::Chunk(sequence) => history::value(reader, group, uid, sequence)?,
    };
    data.ok_or(StoreError::Missing { what: "value", uid })
}
