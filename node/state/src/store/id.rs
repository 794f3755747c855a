//! Maps run ids to the uids of runs.
//!
//! `[group]'N'[namespace 0][run id]` -> uid, 16 bytes. Written by each start. If a run id is used
//! again, it leads to the newest run; older runs can still be read by their uid.

use bytes::Bytes;
use quorus_engine::RunUid;
use quorus_raft::{
    GroupId,
    disk::{Disk, Table},
};

use super::{
    StoreError,
    key::{Family, KeyWriter},
    reader::Reader,
};
use crate::codec::CodecError;
pub(crate) use crate::codec::uid_to_proto as encode;

pub(crate) fn key(group: GroupId, namespace: &str, run_id: &str) -> Bytes {
    KeyWriter::new(group, Family::Id, namespace.len() + 1 + run_id.len()).text(namespace).last(run_id.as_bytes()).finish()
}

pub(crate) fn decode(bytes: &[u8]) -> Result<RunUid, StoreError> {
    RunUid::from_bytes(bytes).ok_or(CodecError::Length { what: "run uid", expected: 16, actual: bytes.len() }).map_err(StoreError::from)
}

pub(crate) fn get(reader: &(impl Reader + ?Sized), group: GroupId, namespace: &str, run_id: &str) -> Result<Option<RunUid>, StoreError> {
    reader.read(&key(group, namespace, run_id))?.map(|bytes| decode(&bytes)).transpose()
}

/// Reads the entries with these keys at once.
pub(crate) fn get_many(disk: &dyn Disk, keys: &[Bytes]) -> Result<Vec<Option<RunUid>>, StoreError> {
    disk.get_many(Table::State, keys)?.iter().map(|row| row.as_deref().map(decode).transpose()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_and_id_never_run_into_each_other() {
        assert_ne!(key(1, "a", "bc"), key(1, "ab", "c"));
        assert_ne!(key(1, "a", "b"), key(2, "a", "b"));
    }

    #[test]
    fn uid_comes_back() {
        let uid = RunUid(0x1234 << 100 | 5);
        assert_eq!(decode(&encode(uid)).unwrap(), uid);
        assert!(decode(b"short").is_err());
    }
}
