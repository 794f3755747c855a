//! The content of an archive's files, with their checksums.

use bytes::{BufMut, Bytes, BytesMut};
use quorus_raft::{Entry, Index, Term};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Mark;

/// Length of a SHA-256 digest, in bytes.
const DIGEST: usize = 32;
/// Length of the header of a record: its index, term and length.
const HEADER: usize = 20;

/// A file of an archive whose content is not what was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Damaged(pub String);

fn damaged(reason: &str) -> Damaged {
    Damaged(reason.to_owned())
}

/// `cluster.json`: the cluster that the archive belongs to. This file is written first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFile {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The format of stored data that was active.
    pub format: u32,
    /// The number of shards.
    pub shards: u32,
    /// When the archive was begun, in milliseconds since 1970.
    pub began: i64,
}

/// `superseded.json`: exists once another cluster was restored from the archive. From then on the old
/// cluster must not execute runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupersededFile {
    /// The id of the new cluster.
    pub by: String,
    /// When the cluster was restored, in milliseconds since 1970.
    pub time_ms: i64,
}

/// `done.json`: what a backup copy consists of. This file is written last, so a copy without it is not complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyFile {
    /// The term of the last log entry that the state includes.
    pub term: Term,
    /// The index of the last log entry that the state includes.
    pub index: Index,
    /// The highest backup mark that the state includes.
    pub mark: Mark,
    /// When the backup copy was begun, in milliseconds since 1970.
    pub time_ms: i64,
    /// The parts of the backup copy, in order.
    pub parts: Vec<PartFile>,
    /// SHA-256 of all parts of the backup copy, one after the other, in hex.
    pub rows_sha256: String,
}

impl CopyFile {
    /// Checks that all parts together are the backup copy that was written. `parts` is their hash, one after the other.
    ///
    /// # Errors
    /// If the hash differs from that of the written copy.
    pub fn check_all(&self, parts: Sha256) -> Result<(), Damaged> {
        if hex(&parts.finalize()) == self.rows_sha256 { Ok(()) } else { Err(damaged("the checksum of all parts is wrong")) }
    }
}

/// A part of a copy of a Raft group's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartFile {
    /// Length of this part of the backup copy, in bytes.
    pub bytes: u64,
    /// SHA-256 of this part of the backup copy, in hex.
    pub sha256: String,
}

impl PartFile {
    /// Describes a part of a backup copy: its length and its hash.
    pub fn of(part: &[u8]) -> Self {
        Self { bytes: part.len() as u64, sha256: hex(&Sha256::digest(part)) }
    }

    /// Checks a part of a backup copy against its checksum.
    ///
    /// # Errors
    /// If the part is damaged.
    pub fn check(&self, part: &[u8]) -> Result<(), Damaged> {
        if Self::of(part) == *self { Ok(()) } else { Err(damaged("its length or checksum differs from done.json")) }
    }
}

/// Writes bytes as hex.
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Encodes one of the JSON files.
pub fn encode_json(file: &impl Serialize) -> Bytes {
    #[expect(clippy::unwrap_used, reason = "these types have only texts and numbers")]
    serde_json::to_vec(file).unwrap().into()
}

/// Decodes one of the JSON files.
///
/// # Errors
/// If the content is not such a file.
pub fn decode_json<T: for<'a> Deserialize<'a>>(content: &[u8]) -> Result<T, Damaged> {
    serde_json::from_slice(content).map_err(|error| Damaged(error.to_string()))
}

/// Encodes log records.
pub fn encode_log(entries: &[Entry]) -> Bytes {
    let length = entries.iter().map(|entry| HEADER + entry.record.len()).sum::<usize>() + DIGEST;
    let mut file = BytesMut::with_capacity(length);
    for Entry { index, term, record } in entries {
        file.put_u64(*index);
        file.put_u64(*term);
        #[expect(clippy::cast_possible_truncation, reason = "a record is far below 4 GiB")]
        file.put_u32(record.len() as u32);
        file.put_slice(record);
    }
    let digest = Sha256::digest(&file);
    file.put_slice(&digest);
    file.freeze()
}

/// Decodes log records. They are slices of `file`.
///
/// # Errors
/// If the checksum differs, or the records are not in order.
pub fn decode_log(mut file: Bytes) -> Result<Vec<Entry>, Damaged> {
    let Some(length) = file.len().checked_sub(DIGEST) else { return Err(damaged("it is cut off")) };
    let digest = file.split_off(length);
    if Sha256::digest(&file)[..] != digest[..] {
        return Err(damaged("its checksum is wrong"));
    }
    let mut entries: Vec<Entry> = Vec::new();
    while !file.is_empty() {
        let Some((index, term, length)) = header(&file) else { return Err(damaged("a record is cut off")) };
        if entries.last().is_some_and(|last| last.index >= index) {
            return Err(damaged("its records are not in order"));
        }
        let mut record = file.split_off(HEADER);
        file = record.split_off(length);
        entries.push(Entry { index, term, record });
    }
    Ok(entries)
}

/// The header of the first record. `None` if the record is not complete.
fn header(file: &[u8]) -> Option<(Index, Term, usize)> {
    let (index, rest) = file.split_first_chunk()?;
    let (term, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let length = u32::from_be_bytes(*length) as usize;
    (rest.len() >= length).then(|| (u64::from_be_bytes(*index), u64::from_be_bytes(*term), length))
}

/// Calls `row` with each key and value of a part of a backup copy. The keys are without the group's id, as in a
/// snapshot.
///
/// # Errors
/// If the part is cut off, or `row` fails.
pub fn read_rows<E: From<Damaged>>(mut part: Bytes, mut row: impl FnMut(Bytes, Bytes) -> Result<(), E>) -> Result<(), E> {
    while !part.is_empty() {
        let Some((key, value)) = row_lengths(&part) else { return Err(damaged("a row is cut off").into()) };
        let mut body = part.split_off(8);
        part = body.split_off(key + value);
        let value = body.split_off(key);
        row(body, value)?;
    }
    Ok(())
}

/// The lengths of the first key and value. `None` if they are not complete.
fn row_lengths(part: &[u8]) -> Option<(usize, usize)> {
    let (key, rest) = part.split_first_chunk()?;
    let (value, rest) = rest.split_first_chunk()?;
    let (key, value) = (u32::from_be_bytes(*key) as usize, u32::from_be_bytes(*value) as usize);
    (rest.len() >= key + value).then_some((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries() -> Vec<Entry> {
        let entry = |index, record: &'static [u8]| Entry { index, term: 2, record: Bytes::from_static(record) };
        vec![entry(3, b"first"), entry(5, b""), entry(6, b"last")]
    }

    #[test]
    fn records_come_back() {
        assert_eq!(decode_log(encode_log(&entries())), Ok(entries()));
        assert_eq!(decode_log(encode_log(&[])), Ok(Vec::new()));
    }

    #[test]
    fn damage_is_found() {
        let file = encode_log(&entries());
        for at in 0..file.len() {
            let mut other = file.to_vec();
            other[at] ^= 1;
            assert!(decode_log(other.into()).is_err(), "byte {at}");
            assert!(decode_log(file.slice(..at)).is_err(), "{at} bytes");
        }
        let reversed: Vec<Entry> = entries().into_iter().rev().collect();
        assert_eq!(decode_log(encode_log(&reversed)), Err(damaged("its records are not in order")));
        let part = PartFile::of(b"rows");
        assert_eq!(part.check(b"rows"), Ok(()));
        assert!(part.check(b"rowz").is_err());
    }

    #[test]
    fn rows_come_back() {
        let part = Bytes::from_static(b"\0\0\0\x01\0\0\0\x02kvv\0\0\0\x02\0\0\0\0kk");
        let mut rows = Vec::new();
        let mut row = |key: Bytes, value: Bytes| {
            rows.push((key.to_vec(), value.to_vec()));
            Ok::<(), Damaged>(())
        };
        read_rows(part.clone(), &mut row).unwrap();
        assert!(read_rows(part.slice(..part.len() - 1), &mut row).is_err());
        assert_eq!(rows[..2], [(b"k".to_vec(), b"vv".to_vec()), (b"kk".to_vec(), Vec::new())]);
    }
}
