//! How many bytes the histories of a namespace's runs have, for its quota.
//!
//! `[group]'y'[namespace]` -> the bytes, u64. Since format 5. Runs that were started before don't count.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quorus_raft::{
    GroupId,
    disk::{Batch, Table},
};

use super::{
    ShardStore, StoreError,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
};
use crate::codec::CodecError;

/// An open run counts in multiples of this size, so that few decisions change the row.
const GRAIN: u64 = 64 * 1024;

/// The number of namespaces whose sums stay in memory, for each shard.
const SUMS_KEPT_MAX: usize = 16;

/// What a run with a history of this size counts for.
pub(crate) fn counted(history_bytes: u64, has_ended: bool) -> u64 {
    if has_ended { history_bytes } else { history_bytes / GRAIN * GRAIN }
}

fn key(group: GroupId, namespace: &str) -> Bytes {
    KeyWriter::new(group, Family::StoredBytes, namespace.len()).last(namespace.as_bytes()).finish()
}

/// The sums of a shard that were used lately. Each run that ends changes one, so they are not read again.
#[derive(Default)]
pub(crate) struct Sums(BTreeMap<String, Sum>);

struct Sum {
    bytes: u64,
    is_written: bool,
}

impl Sums {
    /// Replaces what one run counts for.
    pub(crate) fn replace(&mut self, store: &ShardStore, namespace: &str, before: u64, after: u64) -> Result<(), StoreError> {
        let changed = |bytes: u64| Sum { bytes: (bytes + after).saturating_sub(before), is_written: false };
        match self.0.get_mut(namespace) {
            Some(sum) => *sum = changed(sum.bytes),
            None => drop(self.0.insert(namespace.to_owned(), changed(get(store.disk(), store.group(), namespace)?))),
        }
        Ok(())
    }

    /// Writes the changes to the batch.
    pub(crate) fn write(&mut self, group: GroupId, batch: &mut Batch) {
        for (namespace, sum) in self.0.iter_mut().filter(|(_, sum)| !sum.is_written) {
            sum.is_written = true;
            match sum.bytes {
                0 => batch.delete(Table::State, key(group, namespace)),
                bytes => batch.put(Table::State, key(group, namespace), Bytes::copy_from_slice(&bytes.to_be_bytes())),
            }
        }
        if self.0.len() > SUMS_KEPT_MAX {
            self.0.clear();
        }
    }
}

pub(crate) fn get(reader: &(impl Reader + ?Sized), group: GroupId, namespace: &str) -> Result<u64, StoreError> {
    reader.read(&key(group, namespace))?.map_or(Ok(0), |bytes| decode(&bytes))
}

pub(crate) fn all(reader: &(impl Reader + ?Sized), group: GroupId) -> Result<BTreeMap<String, u64>, StoreError> {
    let mut all = BTreeMap::new();
    reader.visit(&KeyWriter::new(group, Family::StoredBytes, 0).range(), |key, value| {
        all.insert(KeyReader::new(key)?.last_text()?.to_owned(), decode(value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(all)
}

fn decode(bytes: &[u8]) -> Result<u64, StoreError> {
    let sum = bytes.try_into().map_err(|_| CodecError::Length { what: "stored bytes", expected: 8, actual: bytes.len() })?;
    Ok(u64::from_be_bytes(sum))
}
