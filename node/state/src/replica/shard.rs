//! The state machine of a group with shards, which Raft calls with the committed entries.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use quorus_engine::{Event, EventKind, RunUid};
use quorus_proto::log;
use quorus_raft::{
    ApplyError, Entry, GroupId, Index, StateMachine,
    disk::{Batch, Disk},
};

use super::{AppliedSink, RecordAnswer, RunChange, folding::Folding};
use crate::codec::{self, CodecError};

/// The state machine of a group: folds records into the state of its shards on disk.
pub struct ShardReplica {
    disk: Arc<dyn Disk>,
    group: GroupId,
    sink: Box<dyn AppliedSink>,
    /// `None` if nothing was read from disk yet.
    folding: Option<Folding>,
    /// Runs with new events that were not passed to the sink yet.
    changes: Vec<RunChange>,
    /// Records that are already decoded but not applied, each with its index, in the order of the log. They were
    /// decoded to find out whether a request waits for them.
    decoded: VecDeque<(Index, log::Record)>,
}

impl ShardReplica {
    /// Creates the state machine of a group. Reads nothing from the disk yet.
    pub fn new(disk: Arc<dyn Disk>, group: GroupId, sink: Box<dyn AppliedSink>) -> Self {
        Self { disk, group, sink, folding: None, changes: Vec::new(), decoded: VecDeque::new() }
    }

    /// True if a watcher on this node waits for the events of a decision.
    fn is_awaited(&self, decision: &log::RunBatch) -> bool {
        let Some(first) = RunUid::from_bytes(&decision.run_uid).and_then(|uid| self.sink.awaited(uid)) else { return false };
        let last = decision.expected_seq.saturating_add(decision.events.len() as u64);
        // Only the last event is checked for the end of the run, because that is where it nearly always is. If it is
        // elsewhere, its watchers are notified slightly later.
        last >= first || ends_run(decision)
    }

    fn fold_entries(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        let group = self.group;
        let folding = match &mut self.folding {
            Some(folding) => folding,
            none => none.insert(Folding::new(&self.disk, group)?),
        };
        for entry in entries {
            let record = take_record(&mut self.decoded, entry)
                .map_err(|error| ApplyError::with_source(format!("group {group}: record {} can't be read", entry.index), error))?;
            folding.add(entry.index, record, batch)?;
        }
        let (answers, changes) = folding.finish(batch)?;
        self.changes.extend(changes);
        Ok(answers.iter().map(RecordAnswer::encode).collect())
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
                self.folding = None;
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
        true
    }

    fn applied(&mut self, index: Index) {
        self.sink.applied(self.group, index, std::mem::take(&mut self.changes));
    }

    fn restored(&mut self) -> Result<(), ApplyError> {
        self.folding = None;
        self.changes.clear();
        self.decoded.clear();
        self.sink.restored(self.group);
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

fn ends_run(decision: &log::RunBatch) -> bool {
    let last = decision.events.last().map(|event| codec::decode_event_of(event.clone(), &decision.values));
    matches!(last, Some(Ok(Event { kind: EventKind::RunEnded { .. }, .. })))
}
