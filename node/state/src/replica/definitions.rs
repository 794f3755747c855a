//! Stores and deletes the workflow definitions of a shard. [`sweep`] says how the unused ones are found.
//!
//! Invariant: a sweep leaves no run without its definition. A start or a migration during a round takes the definition out of
//! the candidates. One that comes after the deletion is refused, unless its record brings the definition again.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Event, EventKind};
use quorus_proto::log;
use quorus_raft::disk::{Batch, Table};

use crate::store::{
    ShardStore, StoreError,
    definition::{self, sweep},
    unless_damaged,
};

/// The number of digests that are remembered between apply calls.
const KNOWN_MAX: usize = 1_024;

/// What is known about the definitions of a shard, with the changes of this apply call.
#[derive(Default)]
pub(super) struct Definitions {
    /// Whether the shard has the definition with a digest.
    known: HashMap<[u8; 32], bool>,
    /// `None` if it was not read from disk yet.
    sweep: Option<log::DefinitionSweep>,
    has_sweep_changed: bool,
}

impl Definitions {
    /// Stores a definition, unless the shard has a readable copy.
    pub(super) fn define(&mut self, store: &ShardStore, new: log::StoredDefinition, batch: &mut Batch) -> Result<(), StoreError> {
        let Ok(digest) = <[u8; 32]>::try_from(&new.digest[..]) else { return Ok(()) };
        if unless_damaged(self.has(store, &digest))? != Some(true) {
            batch.put(Table::State, definition::key(store.group(), &digest), new.workflow);
            self.known.insert(digest, true);
        }
        Ok(())
    }

    /// Keeps the definitions that these events begin to use. Returns false if one is missing.
    pub(super) fn keep_for(&mut self, store: &ShardStore, events: &[Event]) -> Result<bool, StoreError> {
        for event in events {
            let digest = match &event.kind {
                EventKind::RunStarted(info) => &info.digest,
                EventKind::RunMigrated { digest, .. } => digest,
                _ => continue,
            };
            let state = self.state(store)?;
            // Before the first sweep nothing is refused, because replicas of older versions refuse nothing.
            if state.step == 0 {
                break;
            }
            let before = state.candidates.len();
            state.candidates.retain(|candidate| candidate[..] != digest[..]);
            if state.candidates.len() < before {
                self.has_sweep_changed = true;
            }
            // A damaged block does not tell whether it had the key, and a guess could differ from the other replicas.
            if !self.has(store, digest).or_else(|error| if error.is_in_blob() { Ok(true) } else { Err(error) })? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Applies a step of a sweep, if it follows the last one.
    pub(super) fn sweep(&mut self, store: &ShardStore, mut next: log::DefinitionSweep, batch: &mut Batch) -> Result<(), StoreError> {
        let state = self.state(store)?;
        if next.step != state.step + 1 {
            return Ok(());
        }
        if !next.begins {
            let left: BTreeSet<Bytes> = state.candidates.iter().cloned().collect();
            next.candidates.retain(|candidate| left.contains(candidate));
            if next.deletes {
                for digest in next.candidates.drain(..).filter_map(|candidate| <[u8; 32]>::try_from(&candidate[..]).ok()) {
                    batch.delete(Table::State, definition::key(store.group(), &digest));
                    self.known.insert(digest, false);
                }
            }
        }
        (self.sweep, self.has_sweep_changed) = (Some(next), true);
        Ok(())
    }

    /// Ends an apply call.
    pub(super) fn write(&mut self, store: &ShardStore, batch: &mut Batch) {
        if std::mem::take(&mut self.has_sweep_changed)
            && let Some(state) = &self.sweep
        {
            batch.put(Table::State, sweep::key(store.group()), Bytes::from(state.encode_to_vec()));
        }
        if self.known.len() > KNOWN_MAX {
            self.known = HashMap::new();
        }
    }

    fn has(&mut self, store: &ShardStore, digest: &[u8; 32]) -> Result<bool, StoreError> {
        if let Some(is_stored) = self.known.get(digest) {
            return Ok(*is_stored);
        }
        let is_stored = definition::get(store.disk(), store.group(), digest)?.is_some();
        self.known.insert(*digest, is_stored);
        Ok(is_stored)
    }

    fn state(&mut self, store: &ShardStore) -> Result<&mut log::DefinitionSweep, StoreError> {
        if self.sweep.is_none() {
            self.sweep = Some(sweep::get(store)?);
        }
        Ok(self.sweep.get_or_insert_default())
    }
}
