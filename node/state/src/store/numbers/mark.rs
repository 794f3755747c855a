//! The highest mark of a backup that the state of a group includes.
//!
//! `[group]'M'` -> the mark, u64. Written when an applied record has a higher one, so it is missing in
//! clusters that never had a backup.

use bytes::Bytes;
use quorus_raft::GroupId;

use crate::archive::Mark;
use crate::store::{
    StoreError,
    key::{Family, KeyWriter},
    reader::Reader,
};

pub fn key(group: GroupId) -> Bytes {
    KeyWriter::new(group, Family::Mark, 0).finish()
}

pub(crate) fn encode(mark: Mark) -> Bytes {
    super::encode(mark)
}

/// The highest backup mark that the state includes; 0 if it includes none.
pub fn get(reader: &(impl Reader + ?Sized), group: GroupId) -> Result<Mark, StoreError> {
    super::get(reader, &key(group), "mark")
}
