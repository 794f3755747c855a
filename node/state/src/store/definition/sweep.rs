//! The search for definitions that no run uses, which is part of an erasure.
//!
//! `[group]'4'` -> `log.DefinitionSweep`. Written by each step, lives as long as the shard. Since format 6.
//!
//! The first step of a round names candidates. The leader then reads all runs, a page for each step, and takes out the
//! candidates that they use. The last step deletes the rest. Replicas take out those that get a run meanwhile: see
//! `replica::definitions`. A run uses the definition of its start, and that of its last migration.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorus_engine::{RunUid, Timestamp};
use quorus_proto::log::DefinitionSweep;
use quorus_raft::GroupId;

use crate::{
    codec,
    store::{
        ShardStore, StoreError, head, info,
        key::{Family, KeyWriter},
        reader::Reader,
    },
};

/// The candidates of one round. Each step writes those that are left.
const CANDIDATES_MAX: usize = if cfg!(test) { 4 } else { 4_096 };
/// The runs that are read for one step.
const RUNS_MAX: usize = if cfg!(test) { 1 } else { 1_000 };

pub(crate) fn key(group: GroupId) -> Bytes {
    KeyWriter::new(group, Family::DefinitionSweep, 0).finish()
}

/// Returns the state of the last sweep. Its step is 0 if there was none.
pub fn get(store: &ShardStore) -> Result<DefinitionSweep, StoreError> {
    let Some(row) = store.disk().read(&key(store.group()))? else { return Ok(DefinitionSweep::default()) };
    Ok(codec::decode("sweep of definitions", row)?)
}

/// True if the sweep for the erasure of this time has ended.
pub fn is_done(state: &DefinitionSweep, erasure: Timestamp) -> bool {
    state.erasure_ms == erasure.0 && state.candidates.is_empty() && state.next_digest.is_empty()
}

/// Returns the step that the leader proposes next; `None` if the sweep has ended.
pub fn next(store: &ShardStore, erasure: Timestamp) -> Result<Option<DefinitionSweep>, StoreError> {
    // This is read before the runs. So they include all that were started before the round began.
    let state = get(store)?;
    if is_done(&state, erasure) {
        return Ok(None);
    }
    let (disk, group) = (store.disk(), store.group());
    let step = DefinitionSweep { step: state.step + 1, erasure_ms: erasure.0, ..DefinitionSweep::default() };
    let is_new = state.erasure_ms != erasure.0;
    if is_new || state.candidates.is_empty() {
        let from = if is_new { Bytes::new() } else { state.next_digest };
        let digests = super::digests_from(disk, group, &from, CANDIDATES_MAX + 1)?;
        let mut digests = digests.iter().map(|digest| Bytes::copy_from_slice(digest));
        let candidates = digests.by_ref().take(CANDIDATES_MAX).collect();
        return Ok(Some(DefinitionSweep { begins: true, candidates, next_digest: digests.next().unwrap_or_default(), ..step }));
    }
    let uids = head::uids_after(disk, group, RunUid::from_bytes(&state.last_run), RUNS_MAX)?;
    let mut unused: BTreeSet<Bytes> = state.candidates.into_iter().collect();
    for &uid in &uids {
        let first = info::get(disk, group, uid)?.map(|info| info.digest);
        let last = head::get(disk, group, uid)?.and_then(|(head, _)| head.migrated).map(|migrated| migrated.digest);
        for digest in first.into_iter().chain(last) {
            unused.remove(digest.as_slice());
        }
    }
    Ok(Some(DefinitionSweep {
        candidates: unused.into_iter().collect(),
        next_digest: state.next_digest,
        last_run: uids.last().map(|uid| Bytes::copy_from_slice(&uid.to_bytes())).unwrap_or_default(),
        deletes: uids.len() < RUNS_MAX,
        ..step
    }))
}
