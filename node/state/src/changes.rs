//! Wakes the watch streams of the API when a run on this node's replica has new events.
//!
//! A watcher receives only the newest sequence and reads the events from the history. So a slow
//! watcher misses no event and takes no memory, and a watcher that only waits for the end of a run
//! reads nothing earlier.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorus_engine::RunUid;
use quorus_raft::{GroupId, Index};
use tokio::sync::watch;

use crate::replica::{AppliedSink, RunChange};

/// This value is sent in place of a sequence when the run has ended, or when the whole state of its shard was replaced,
/// for example by a snapshot. Every watcher has to read the run then.
const READ_AGAIN: u64 = u64::MAX;

/// All watched runs of this node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Changes {
    watched: Arc<Mutex<BTreeMap<RunUid, Watched>>>,
}

struct Watched {
    newest: watch::Sender<u64>,
    /// The lowest number of an event that a watcher of the run waits for.
    first: u64,
}

impl Changes {
    /// Returns a receiver for the number of the run's newest event. The watcher waits for events from `first` on, and
    /// for the end of the run. `u64::MAX` means that the watcher has to read the run again.
    pub fn watch(&self, uid: RunUid, first: u64) -> watch::Receiver<u64> {
        let mut watched = self.watched.lock();
        let run = watched.entry(uid).or_insert_with(|| Watched { newest: watch::Sender::new(0), first });
        run.first = run.first.min(first);
        run.newest.subscribe()
    }

    /// True if a run has a watcher on this node.
    pub fn is_watched(&self, uid: RunUid) -> bool {
        self.watched.lock().contains_key(&uid)
    }

    /// Removes a run that has no watchers left.
    pub fn unwatch(&self, uid: RunUid) {
        let mut watched = self.watched.lock();
        if watched.get(&uid).is_some_and(|run| run.newest.receiver_count() == 0) {
            watched.remove(&uid);
        }
    }
}

impl AppliedSink for Changes {
    fn applied(&mut self, _group: GroupId, _index: Index, changes: Vec<RunChange>) {
        let watched = self.watched.lock();
        for change in changes {
            if let Some(run) = watched.get(&change.uid).filter(|run| change.final_status.is_some() || change.last_seq >= run.first) {
                run.newest.send_replace(if change.final_status.is_some() { READ_AGAIN } else { change.last_seq });
            }
        }
    }

    fn restored(&mut self, _group: GroupId) {
        for run in self.watched.lock().values() {
            run.newest.send_replace(READ_AGAIN);
        }
    }

    fn awaited(&self, uid: RunUid) -> Option<u64> {
        self.watched.lock().get(&uid).map(|run| run.first)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorus_engine::{Event, EventKind, RunStatus, Timestamp};
    use quorus_proto::log;
    use quorus_raft::{Entry, StateMachine as _, disk::MemoryDisk};

    use super::*;
    use crate::{codec, formats::Format, replica::ShardReplica};

    fn entry(record: &log::Record) -> Entry {
        Entry { index: 1, term: 1, record: codec::encode_record(record, Format::NEWEST) }
    }

    fn decision(uid: u128, expected_seq: u64, kinds: Vec<EventKind>) -> Entry {
        let events = kinds.into_iter().map(|kind| codec::encode_event(&Event { time: Timestamp(5), kind })).collect();
        let run_uid = Bytes::copy_from_slice(&RunUid(uid).to_bytes());
        let batch = log::RunBatch { run_uid, expected_seq, events, ..log::RunBatch::default() };
        entry(&log::Record { term: 1, batches: vec![batch], ..log::Record::default() })
    }

    #[test]
    fn a_record_is_urgent_if_it_has_what_a_watcher_waits_for() {
        let changes = Changes::default();
        let mut replica = ShardReplica::new(Arc::new(MemoryDisk::new()), 1, Box::new(changes.clone()));
        let started = || vec![EventKind::RunStarted(Box::default())];
        let ended = || {
            vec![EventKind::RunEnded {
                status: RunStatus::Succeeded,
                output: None,
                failure: None,
                principal: None,
                reason: String::new(),
                unknown_result: false,
            }]
        };
        assert!(!replica.is_urgent(&decision(7, 0, started())), "nobody watches the run");
        assert!(!replica.is_urgent(&decision(7, 4, ended())));

        let waits_for_end = changes.watch(RunUid(7), u64::MAX);
        assert!(!replica.is_urgent(&decision(7, 0, started())));
        assert!(replica.is_urgent(&decision(7, 4, ended())));
        assert!(!replica.is_urgent(&decision(8, 4, ended())), "another run");

        let follows = changes.watch(RunUid(7), 3);
        assert!(!replica.is_urgent(&decision(7, 1, started())));
        assert!(replica.is_urgent(&decision(7, 2, started())));
        drop((waits_for_end, follows));
        changes.unwatch(RunUid(7));
        assert!(!replica.is_urgent(&decision(7, 4, ended())));

        let epoch = log::Record { term: 1, open_epoch: Some(log::OpenEpoch::default()), ..log::Record::default() };
        assert!(replica.is_urgent(&entry(&epoch)), "a new leader");
    }
}
