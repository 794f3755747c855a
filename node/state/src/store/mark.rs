//! The highest mark of a backup that the state of a group includes.
//!
//! `[group]'M'` -> the mark, u64. Written when an applied record has a higher one, so it is missing in
//! clusters that never had a backup.

use bytes::Bytes;
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyWriter},
    reader::Reader,
};
use crate::{archive::Mark, codec::CodecError};

pub fn key(group: GroupId) -> Bytes {
    KeyWriter::new(group, Family::Mark, 0).finish()
}

pub(crate) fn encode(mark: Mark) -> Bytes {
    Bytes::copy_from_slice(&mark.to_be_bytes())
}

/// The highest backup mark that the state includes; 0 if it includes none.
pub fn get(reader: &(impl Reader + ?Sized), group: GroupId) -> Result<Mark, StoreError> {
    let Some(bytes) = reader.read(&key(group))? else { return Ok(0) };
    let bytes = bytes.as_ref().try_into().map_err(|_| CodecError::Length { what: "mark", expected: 8, actual: bytes.len() })?;
    Ok(Mark::from_be_bytes(bytes))
}
