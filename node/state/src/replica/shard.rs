//! The state machine of a shard, which Raft calls with the committed entries.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use quorus_engine::{Event, EventKind, RunUid, Timestamp};
use quorus_proto::log;
use quorus_raft::{
    ApplyError, Entry, GroupId, Index, StateMachine, Term,
    disk::{Batch, Disk, Table},
};

use super::{
    AppliedSink, BatchAnswer, RecordAnswer, RunChange,
    cache::{RunCache, WEIGHT_MAX},
    overlay::Overlay,
    requests::Requests,
};
use crate::{
    archive::Mark,
    codec::{self, CodecError},
    formats::Format,
    store::{Epoch, ShardStore, epoch, mark},
};

/// The state machine of a shard: folds records into the state on disk.
pub struct ShardReplica {
    store: ShardStore,
    sink: Box<dyn AppliedSink>,
    cache: ReplicaCache,
    /// Runs with new events that were not passed to the sink yet.
    changes: Vec<RunChange>,
    /// Records that are already decoded but not applied, each with its index, in the order of the log. They were
    /// decoded to find out whether a request waits for them.
    decoded: VecDeque<(Index, log::Record)>,
    /// Returns the active format of stored data.
    format: Box<dyn Fn() -> Format + Send>,
}

/// State that is cached between apply calls. It always equals the disk, so it can be dropped at any
/// time. It must be dropped after a failed apply call, and when something else has changed the
/// disk.
struct ReplicaCache {
    /// Term of the open epoch; `None` if it was not read from disk yet.
    term: Option<Term>,
    runs: RunCache,
    requests: Requests,
    /// The highest backup mark that the state includes; `None` if it was not read from disk yet.
    mark: Option<Mark>,
}

impl ReplicaCache {
    fn empty() -> Self {
        Self { term: None, runs: RunCache::new(WEIGHT_MAX), requests: Requests::default(), mark: None }
    }
}

impl ShardReplica {
    /// Creates the state machine of a group, whose state is written as in the first format. Reads nothing from the
    /// disk yet.
    pub fn new(disk: Arc<dyn Disk>, group: GroupId, sink: Box<dyn AppliedSink>) -> Self {
        let (store, cache, format) = (ShardStore::new(disk, group), ReplicaCache::empty(), Box::new(Format::default));
        Self { store, sink, cache, changes: Vec::new(), decoded: VecDeque::new(), format }
    }

    /// Lets the state be written as the active format allows. `format` returns that format.
    #[must_use]
    pub fn in_format(self, format: impl Fn() -> Format + Send + 'static) -> Self {
        Self { format: Box::new(format), ..self }
    }

    /// True if a watcher on this node waits for the events of a decision.
    fn is_awaited(&self, decision: &log::RunBatch) -> bool {
        let Some(first) = RunUid::from_bytes(&decision.run_uid).and_then(|uid| self.sink.awaited(uid)) else { return false };
        let last = decision.expected_seq.saturating_add(decision.events.len() as u64);
        // Only the last event is checked for the end of the run, because that is where it nearly always is. If it is
        // elsewhere, its watchers are notified slightly later.
        last >= first || decision.events.last().is_some_and(ends_run)
    }

    fn fold_entries(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        let group = self.store.group();
        let ReplicaCache { term, runs, requests, mark: known_mark } = &mut self.cache;
        let mut open = match *term {
            Some(term) => term,
            None => epoch::get(self.store.disk(), group)?.map_or(0, |epoch| epoch.term),
        };
        let mut overlay = Overlay::new(&self.store, runs, requests, batch);
        let mut answers = Vec::with_capacity(entries.len());
        let mut opened = None;
        let mut highest_mark = 0;
        for entry in entries {
            let record = take_record(&mut self.decoded, entry)
                .map_err(|error| ApplyError::with_source(format!("group {group}: record {} can't be read", entry.index), error))?;
            highest_mark = highest_mark.max(record.mark);
            let answer = match record.open_epoch {
                Some(epoch) => {
                    // Two leaders never have the same term. If the terms are equal, the same leader
                    // repeats its request to be certain.
                    let newer = record.term > open;
                    if newer {
                        open = record.term;
                        opened = Some(Epoch {
                            term: record.term,
                            node: epoch.node_id,
                            boot_id: epoch.boot_id,
                            time: Timestamp(epoch.time_ms),
                            index: entry.index,
                        });
                    }
                    RecordAnswer::Epoch { opened: record.term == open }
                }
                None if record.term != open => RecordAnswer::Batches(vec![BatchAnswer::StaleTerm; parts_of(&record)]),
                None => RecordAnswer::Batches(fold_record(&mut overlay, record).map_err(|error| in_record(group, entry.index, error))?),
            };
            answers.push(answer.encode());
        }
        let changes = overlay.finish()?;
        if let Some(opened) = opened {
            batch.put(Table::State, epoch::key(group), epoch::encode(&opened));
        }
        if highest_mark > 0 {
            let known = match *known_mark {
                Some(known) => known,
                None => mark::get(self.store.disk(), group)?,
            };
            if highest_mark > known {
                batch.put(Table::State, mark::key(group), mark::encode(highest_mark));
            }
            *known_mark = Some(highest_mark.max(known));
        }
        *term = Some(open);
        self.changes.extend(changes);
        Ok(answers)
    }
}

impl StateMachine for ShardReplica {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        // Collect the changes in a batch of their own, so that a failed call leaves nothing in the
        // caller's batch.
        let mut changed = Batch::new();
        let result = self.fold_entries(entries, &mut changed);
        match &result {
            Ok(_) => batch.extend(changed),
            Err(_) => {
                self.cache = ReplicaCache::empty();
                self.decoded.clear();
            }
        }
        result
    }

    fn is_urgent(&mut self, entry: &Entry) -> bool {
        // An unreadable record counts as urgent, so that the error is reported soon: applying it stops the replica.
        let Ok(record) = codec::decode_record(entry.record.clone()) else { return true };
        let is_urgent = record.open_epoch.is_some() || record.batches.iter().any(|decision| self.is_awaited(decision));
        self.decoded.push_back((entry.index, record));
        is_urgent
    }

    fn is_unlogged(&self) -> bool {
        (self.format)() >= Format::V3
    }

    fn applied(&mut self, index: Index) {
        self.sink.applied(self.store.group(), index, std::mem::take(&mut self.changes));
    }

    fn restored(&mut self) -> Result<(), ApplyError> {
        self.cache = ReplicaCache::empty();
        self.changes.clear();
        self.decoded.clear();
        self.sink.restored(self.store.group());
        Ok(())
    }
}

/// Returns the record of a log entry, which [`ShardReplica::is_urgent`] may already have decoded.
fn take_record(decoded: &mut VecDeque<(Index, log::Record)>, entry: &Entry) -> Result<log::Record, CodecError> {
    match decoded.pop_front() {
        Some((index, record)) if index == entry.index => Ok(record),
        _ => codec::decode_record(entry.record.clone()),
    }
}

fn ends_run(event: &Bytes) -> bool {
    matches!(codec::decode_event(event.clone()), Ok(Event { kind: EventKind::RunEnded { .. }, .. }))
}

/// Returns how many answers a record gets.
fn parts_of(record: &log::Record) -> usize {
    record.batches.len() + record.purges.len() + record.discards.len()
}

/// Folds a record that has the term of the open epoch.
fn fold_record(overlay: &mut Overlay<'_>, record: log::Record) -> Result<Vec<BatchAnswer>, crate::store::StoreError> {
    let parts = parts_of(&record);
    for definition in record.definitions {
        overlay.define(definition)?;
    }
    let mut answers = Vec::with_capacity(parts);
    for decision in record.batches {
        answers.push(overlay.fold(decision)?);
    }
    for purge in &record.purges {
        answers.push(overlay.purge(purge, record.remembers_purges)?);
    }
    for discard in &record.discards {
        answers.push(overlay.discard(discard)?);
    }
    // Removed notices get no answer. The task that sends messages finds out by itself which notices are left.
    record.sent_notices.iter().for_each(|sent| overlay.sent(sent));
    Ok(answers)
}

fn in_record(group: GroupId, index: Index, error: crate::store::StoreError) -> ApplyError {
    ApplyError::with_source(format!("group {group}: record {index} can't be applied"), error)
}
