//! Changes of one apply call that are not on disk yet. Later records of the call read them as if
//! they were.
//!
//! Each run and step is read at most once in a call, folded in memory and written once, however
//! many records change it. The history is written in the encoding of the record.

use std::collections::{HashMap, hash_map::Entry};

use bytes::Bytes;
use quorus_engine::{Event, EventKind, RunInfo, RunUid, Timestamp, fold};
use quorus_proto::log;
use quorus_raft::disk::{Batch, Table};

use super::{
    BatchAnswer, RunChange,
    cache::RunCache,
    definitions::Definitions,
    requests::{NewRequest, Requests},
    run::{CachedRun, FoldTarget, PurgedRun, delete_rows, read_neighbours, write_info},
};
use crate::store::{stored_bytes::Sums, unless_damaged};
use crate::{
    codec::decode_event_of,
    limits::Meter,
    store::{NoticeKey, RequestDigest, ShardStore, StoreError, history, id, meter, notice, overlay::Overlay as RowOverlay, removed},
};

/// The changes of one shard in one apply call.
pub(super) struct Overlay<'a> {
    store: &'a ShardStore,
    cache: &'a mut RunCache,
    requests: &'a mut Requests,
    stored_bytes: &'a mut Sums,
    batch: &'a mut Batch,
    /// Runs that were read or started in this call; `None` if there is no such run.
    runs: HashMap<RunUid, Option<Box<CachedRun>>>,
    /// Keys of `runs` in the order in which they were added. Runs are written in this order, so
    /// that every replica writes the same batch.
    order: Vec<RunUid>,
    /// Entries that map a run id to a uid and were changed or read ahead, by their key; `None` if there is no entry.
    ids: HashMap<Bytes, Option<RunUid>>,
    definitions: &'a mut Definitions,
    /// Changed meters: usage of budgets that runs share.
    meters: RowOverlay<'a>,
    /// Changed starts of removed runs.
    removed: RowOverlay<'a>,
    /// Removed runs whose rows are not deleted yet.
    purged: Vec<PurgedRun>,
    /// Gets the runs that have new events.
    changes: &'a mut Vec<RunChange>,
}

impl<'a> Overlay<'a> {
    pub(super) fn new(
        store: &'a ShardStore,
        cache: &'a mut RunCache,
        requests: &'a mut Requests,
        stored_bytes: &'a mut Sums,
        definitions: &'a mut Definitions,
        batch: &'a mut Batch,
        changes: &'a mut Vec<RunChange>,
    ) -> Self {
        Self {
            store,
            cache,
            requests,
            stored_bytes,
            batch,
            runs: HashMap::new(),
            order: Vec::new(),
            ids: HashMap::new(),
            definitions,
            meters: RowOverlay::new(store.disk()),
            removed: RowOverlay::new(store.disk()),
            purged: Vec::new(),
            changes,
        }
    }

    /// Stores a workflow definition, unless the shard has it already.
    pub(super) fn define(&mut self, definition: log::StoredDefinition) -> Result<(), StoreError> {
        self.definitions.define(self.store, definition, self.batch)
    }

    pub(super) fn sweep(&mut self, step: log::DefinitionSweep) -> Result<(), StoreError> {
        self.definitions.sweep(self.store, step, self.batch)
    }

    /// Folds a decision, if the run still has the sequence that the decision was made on. `is_new` is true for a start of
    /// which the disk is known to have nothing, see [`super::starts`].
    pub(super) fn fold(&mut self, decision: log::RunBatch, counts_bytes: bool, is_new: bool) -> Result<BatchAnswer, StoreError> {
        let Some(uid) = RunUid::from_bytes(&decision.run_uid) else { return Ok(BatchAnswer::Malformed) };
        if decision.expected_seq == 0 { self.start(uid, decision, counts_bytes, is_new) } else { self.go_on(uid, decision) }
    }

    /// Reads runs that will be removed in this call, which is quicker than one by one. Must be called before anything is folded.
    pub(super) fn prepare_purges(&mut self, uids: Vec<RunUid>) -> Result<(), StoreError> {
        let mut id_keys = Vec::new();
        for mut run in read_neighbours(self.store, uids)? {
            let listing = run.listing(self.store)?;
            id_keys.push(id::key(self.store.group(), &listing.namespace, listing.run_id()));
            // The cache must not keep a state that this call changes.
            self.cache.take(self.store.group(), run.uid);
            self.order.push(run.uid);
            self.runs.insert(run.uid, Some(Box::new(run)));
        }
        if !id_keys.is_empty() {
            let holders = id::get_many(self.store.disk(), &id_keys)?;
            self.ids.extend(id_keys.into_iter().zip(holders));
        }
        Ok(())
    }

    /// Removes an ended run, if it still has the sequence that the leader saw. The stored requests
    /// of the run stay. Its run id becomes free, unless a newer run has it. With `remember`, its start is recorded.
    pub(super) fn purge(&mut self, purge: &log::PurgeRun, remember: bool) -> Result<BatchAnswer, StoreError> {
        let Some(uid) = RunUid::from_bytes(&purge.run_uid) else { return Ok(BatchAnswer::Malformed) };
        let store = self.store;
        let is_due = |run: &CachedRun| Ok::<_, StoreError>(run.head.seq == purge.expected_seq && run.may_be_purged(store)?);
        let mut run = match self.run(uid) {
            Ok(Some(run)) if is_due(run)? => self.runs.remove(&uid).flatten().ok_or(StoreError::Missing { what: "head", uid })?,
            Ok(_) => return Ok(BatchAnswer::StaleSequence),
            Err(error) if error.is_damage() && purge.counted_bytes.is_some() => match CachedRun::rebuild(store, uid)? {
                Some(run) if is_due(&run)? => {
                    self.order.push(uid);
                    Box::new(run)
                }
                _ => return Ok(BatchAnswer::StaleSequence),
            },
            Err(error) => return Err(error),
        };
        self.runs.insert(uid, None);
        self.purged.push(run.purge(self.store, self.batch)?);
        let (started_at, bytes) = (run.head.started_at, purge.counted_bytes.unwrap_or(run.counted_bytes()));
        let listing = run.listing(self.store)?;
        if bytes > 0 {
            self.stored_bytes.replace(self.store, &listing.namespace, bytes, 0)?;
            self.batch.frees(bytes);
        }
        if remember {
            removed::add(&mut self.removed, self.store.group(), &listing.namespace, listing.workflow(), started_at)?;
        }
        let key = id::key(self.store.group(), &listing.namespace, listing.run_id());
        if self.holder(&key, &listing.namespace, listing.run_id())? == Some(uid) {
            self.batch.delete(Table::State, key.clone());
            self.ids.insert(key, None);
        }
        Ok(BatchAnswer::Applied)
    }

    /// Records that an operator discarded a failed item, so that it no longer counts as a dead
    /// letter.
    pub(super) fn discard(&mut self, discard: &log::DiscardDeadLetter) -> Result<BatchAnswer, StoreError> {
        let Some(uid) = RunUid::from_bytes(&discard.run_uid) else { return Ok(BatchAnswer::Malformed) };
        self.run(uid)?;
        let Some(Some(run)) = self.runs.get_mut(&uid) else { return Ok(BatchAnswer::StaleSequence) };
        run.discard(self.store, &discard.step.as_str().into(), discard.generation, self.batch);
        Ok(BatchAnswer::Applied)
    }

    /// Adds a run to the search index, if there is such a run.
    pub(super) fn index(&mut self, uid: &[u8]) -> Result<(), StoreError> {
        let Some(uid) = RunUid::from_bytes(uid) else { return Ok(()) };
        self.run(uid)?;
        if let Some(Some(run)) = self.runs.get_mut(&uid) {
            run.index();
        }
        Ok(())
    }

    pub(super) fn expire_meters(&mut self, time: Timestamp) -> Result<(), StoreError> {
        meter::expire(&mut self.meters, self.store.group(), time)
    }

    /// Removes a notice that was sent.
    pub(super) fn sent(&mut self, sent: &log::SentNotice) {
        if let Some(notice) = NoticeKey::of_sent(sent) {
            self.batch.delete(Table::State, notice::key(self.store.group(), notice));
        }
    }

    /// Writes all changes to the batch.
    pub(super) fn finish(mut self) -> Result<(), StoreError> {
        self.delete_purged()?;
        for uid in self.order {
            let Some(Some(mut run)) = self.runs.remove(&uid) else { continue };
            run.write(self.store, self.batch)?;
            if run.is_hot() {
                self.cache.put(self.store.group(), run);
            }
        }
        self.requests.write(self.batch);
        self.stored_bytes.write(self.store.group(), self.batch);
        self.definitions.write(self.store, self.batch);
        self.meters.write(self.batch);
        self.removed.write(self.batch);
        Ok(())
    }

    fn delete_purged(&mut self) -> Result<(), StoreError> {
        let unwritten = self.runs.iter().filter(|(_, run)| run.is_some()).map(|(uid, _)| *uid);
        delete_rows(self.store, std::mem::take(&mut self.purged), unwritten, self.batch)
    }

    fn go_on(&mut self, uid: RunUid, decision: log::RunBatch) -> Result<BatchAnswer, StoreError> {
        if let Some(bytes) = decision.history_bytes {
            if unless_damaged(self.run(uid))?.is_none() {
                let rebuilt = self.store.exact_head(uid)?.filter(|(head, _)| head.seq == decision.expected_seq);
                let Some((head, notes)) = rebuilt else { return Ok(BatchAnswer::StaleSequence) };
                self.order.push(uid);
                self.runs.insert(uid, Some(Box::new(CachedRun::of_head(uid, head, notes))));
            }
            if let Some(Some(run)) = self.runs.get_mut(&uid)
                && run.head.seq == decision.expected_seq
            {
                run.set_history_bytes(bytes);
            }
        }
        if self.run(uid)?.is_none_or(|run| run.head.seq != decision.expected_seq) {
            return Ok(BatchAnswer::StaleSequence);
        }
        let events = decode(&decision)?;
        if events.iter().any(|event| matches!(event.kind, EventKind::RunStarted(_))) {
            return Ok(BatchAnswer::Malformed);
        }
        if !self.definitions.keep_for(self.store, &events)? {
            return Ok(BatchAnswer::StaleSequence);
        }
        self.fold_events(uid, decision, &events)?;
        Ok(BatchAnswer::Applied)
    }

    fn start(&mut self, uid: RunUid, decision: log::RunBatch, counts_bytes: bool, is_new: bool) -> Result<BatchAnswer, StoreError> {
        let events = decode(&decision)?;
        let Some(info) = started(uid, &decision, &events) else { return Ok(BatchAnswer::Malformed) };
        let key = id::key(self.store.group(), &info.namespace, &info.run_id);
        if is_new {
            // Earlier records of this call may have written these rows, so existing entries are kept.
            self.ids.entry(key.clone()).or_default();
            if let Entry::Vacant(entry) = self.runs.entry(uid) {
                entry.insert(None);
                self.order.push(uid);
            }
        }
        if !self.id_is_free(&key, &decision)? {
            return Ok(BatchAnswer::IdTaken);
        }
        if self.run(uid)?.is_some() {
            return Ok(BatchAnswer::StaleSequence);
        }
        if !self.definitions.keep_for(self.store, &events)? {
            return Ok(BatchAnswer::StaleSequence);
        }
        // A removed run may have had this uid.
        self.delete_purged()?;
        self.batch.put(Table::State, key.clone(), id::encode(uid));
        self.ids.insert(key, Some(uid));
        write_info(self.store.group(), info, &decision, self.batch);
        let RunInfo { namespace, run_id, request_id, .. } = info;
        let time = events[0].time;
        self.requests.remember(self.store, &NewRequest { namespace, run_id, request_id, uid, time, digest: None, is_new })?;
        self.runs.insert(uid, Some(Box::new(CachedRun::new(info, counts_bytes))));
        self.fold_events(uid, decision, &events)?;
        Ok(BatchAnswer::Applied)
    }

    /// Checks the run id of a start. It must belong to the ended run that the start replaces, or to
    /// no run if the start replaces none.
    fn id_is_free(&mut self, key: &Bytes, decision: &log::RunBatch) -> Result<bool, StoreError> {
        match self.holder(key, &decision.namespace, &decision.run_id)? {
            None => Ok(decision.replaces_uid.is_empty()),
            Some(holder) if RunUid::from_bytes(&decision.replaces_uid) == Some(holder) => {
                Ok(self.run(holder)?.is_none_or(|run| run.head.status.is_final()))
            }
            Some(_) => Ok(false),
        }
    }

    /// Returns the run that has a run id after the records folded so far.
    fn holder(&self, key: &Bytes, namespace: &str, run_id: &str) -> Result<Option<RunUid>, StoreError> {
        match self.ids.get(key) {
            Some(holder) => Ok(*holder),
            None => id::get(self.store.disk(), self.store.group(), namespace, run_id),
        }
    }

    fn fold_events(&mut self, uid: RunUid, decision: log::RunBatch, events: &[Event]) -> Result<(), StoreError> {
        let Some(Some(run)) = self.runs.get_mut(&uid) else { return Err(StoreError::Missing { what: "head", uid }) };
        let before = run.counted_bytes();
        for event in events {
            if matches!(event.kind, EventKind::RunReopened { .. }) {
                run.reopened(self.store.group(), self.batch);
            }
            fold(&mut FoldTarget { store: self.store, run }, event)?;
        }
        let values_before = run.add_values(self.store.group(), &decision, events, self.batch);
        run.count_bytes(&decision);
        let after = run.counted_bytes();
        if after != before {
            self.stored_bytes.replace(self.store, &run.listing(self.store)?.namespace, before, after)?;
        }
        let log::RunBatch { namespace, run_id, request_ids, request_digests, usage, notices, .. } = &decision;
        for (number, notice) in (0..).zip(notices) {
            let key = notice::key(self.store.group(), NoticeKey { uid, seq: decision.expected_seq, number });
            self.batch.put(Table::State, key, notice::encode(notice));
        }
        if let Some(time) = events.first().map(|event| event.time).or(decision.request_time_ms.map(Timestamp)) {
            for (meter, amount) in usage.iter().cloned().filter_map(Meter::from_proto) {
                meter::add(&mut self.meters, self.store.group(), time, &meter, amount)?;
            }
            for request_id in request_ids {
                let digest = request_digests.get(request_id).and_then(|digest| RequestDigest::try_from(&digest[..]).ok());
                self.requests.remember(self.store, &NewRequest { namespace, run_id, request_id, uid, time, digest, is_new: false })?;
            }
        }
        if run.head.seq > decision.expected_seq {
            let key = history::key(self.store.group(), uid, run.head.seq);
            self.changes.push(RunChange {
                uid,
                first_seq: decision.expected_seq + 1,
                last_seq: run.head.seq,
                final_status: Some(run.head.status).filter(|status| status.is_final()),
            });
            self.batch.put(Table::State, key, history::encode(decision, values_before));
        }
        Ok(())
    }

    /// Returns a run as it is after the records folded so far.
    fn run(&mut self, uid: RunUid) -> Result<Option<&CachedRun>, StoreError> {
        let run = match self.runs.entry(uid) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let run = match self.cache.take(self.store.group(), uid) {
                    Some(run) => Some(run),
                    None => CachedRun::load(self.store, uid)?.map(Box::new),
                };
                self.order.push(uid);
                entry.insert(run)
            }
        };
        Ok(run.as_deref())
    }
}

fn decode(decision: &log::RunBatch) -> Result<Vec<Event>, StoreError> {
    decision.events.iter().map(|bytes| Ok(decode_event_of(bytes.clone(), &decision.values)?)).collect()
}

/// Returns the info of the run that a batch starts. `None` if the batch is no start, or if its
/// first event contradicts the rest.
fn started<'e>(uid: RunUid, decision: &log::RunBatch, events: &'e [Event]) -> Option<&'e RunInfo> {
    let (first, rest) = events.split_first()?;
    let EventKind::RunStarted(info) = &first.kind else { return None };
    let agrees = info.uid == uid && info.namespace == decision.namespace && info.run_id == decision.run_id;
    let once = rest.iter().all(|event| !matches!(event.kind, EventKind::RunStarted(_)));
    (agrees && once).then_some(&**info)
}
