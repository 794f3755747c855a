//! A revision of group 0: the log index of one of its commands.
//!
//! Group 0 stores the last one that it has applied. A shard stores the highest one that its leaders have confirmed.

use bytes::Bytes;
use quorus_raft::{GroupId, Index};

use crate::store::{
    StoreError,
    key::{Family, KeyWriter},
    reader::Reader,
};

pub(crate) fn key(group: GroupId) -> Bytes {
    KeyWriter::new(group, Family::Revision, 0).finish()
}

pub(crate) fn encode(revision: Index) -> Bytes {
    super::encode(revision)
}

pub(crate) fn get(reader: &(impl Reader + ?Sized), group: GroupId) -> Result<Index, StoreError> {
    super::get(reader, &key(group), "revision")
}
