//! Committed entries that a replica applies later, many in one call.
//!
//! On a follower, most entries are not needed at once. If a state machine gets many entries in one call, it reads,
//! encodes and writes each changed row only once. So [`super::StateStore`] defers entries that were not proposed on
//! this node. It applies them when one of these happens:
//! - A second has passed, or the deferred entries have reached a limit. A run has many entries in this time.
//! - Something waits for one of them: a reader ([`Demand`]), or something that the state machine knows of
//!   ([`crate::StateMachine::is_urgent`]). Each read of the state by a client is such a reader, also one that promises no
//!   freshness ([`crate::Group::apply_known`]).
//! - An entry follows that is applied at once: one that was proposed here, the first one of a new
//!   leader, or a change of the membership. So a new leader has applied all earlier entries as soon as
//!   its own first one is committed.
//! - openraft asks for the state or for a snapshot.
//!
//! openraft counts deferred entries as applied. It allows this, because it also supports state
//! machines that lose their state with the process. It reads the state only through the store, and
//! in the same task that applies.
//!
//! Invariants:
//! - A deferred entry is committed and written to this replica's log. Neither the state nor the
//!   applied index includes it. So it may be forgotten at any time: the next start applies it from the
//!   log.
//! - Log entries are purged only up to a snapshot, and a snapshot is made after the deferred entries
//!   were applied. So no deferred entry is purged.
//! - While entries are deferred, their [`DeferralTimer`] runs.
//!
//! An entry is deferred only while nothing waits for it. So code that waits for an entry must say so first.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{
        Notify,
        mpsc::{self, error::TrySendError},
    },
    time::timeout,
};

use super::StateShared;
use crate::{
    Entry, Index,
    types::{LogId, log_id},
};

/// The longest time for which an entry is deferred.
const TIME_MAX: Duration = Duration::from_secs(1);

/// The largest number of deferred entries. A run with quick tasks has a decision every few entries, so these cover all of a short run.
/// More would save few writes, and applying them would keep a core busy for long even at a moderate load.
const ENTRIES_MAX: usize = 128;

/// Approximate limit for the bytes of the deferred records.
const BYTES_MAX: usize = 4 << 20;

/// The deferred records, in the order of the log.
#[derive(Default)]
pub(super) struct Deferred {
    records: Vec<Entry>,
    bytes: usize,
}

impl Deferred {
    /// Adds a record. Returns its position.
    pub(super) fn push(&mut self, entry: Entry) -> usize {
        self.bytes += entry.record.len();
        self.records.push(entry);
        self.records.len() - 1
    }

    pub(super) fn records(&self) -> &[Entry] {
        &self.records
    }

    /// The last deferred entry. It is always a record, because other entries are applied at once.
    pub(super) fn last(&self) -> Option<LogId> {
        self.records.last().map(|entry| log_id(entry.term, entry.index))
    }

    /// Returns true if no further entry may be deferred.
    pub(super) fn is_full(&self) -> bool {
        self.records.len() >= ENTRIES_MAX || self.bytes >= BYTES_MAX
    }
}

/// The entries that readers wait for, and the entries that are deferred. One lock protects both. So either the reader
/// sees that its entry is deferred, or the store sees that a reader waits for it.
#[derive(Default)]
pub(super) struct Demand {
    state: Mutex<DemandState>,
    /// Wakes the timer early.
    noticed: Notify,
}

#[derive(Default)]
struct DemandState {
    /// Entries up to this index are applied at once, because a reader waits or has waited for them.
    wanted: Index,
    /// Indexes of the first and the last deferred entry.
    deferred: Option<(Index, Index)>,
}

impl Demand {
    /// Must be called before waiting for an entry to be applied.
    pub(super) fn want(&self, index: Index) {
        let mut state = self.state.lock();
        state.wanted = state.wanted.max(index);
        if state.deferred.is_some_and(|(first, _)| first <= index) {
            self.noticed.notify_one();
        }
    }

    /// Records that the entries from `first` to `last` are deferred. Returns false if a reader waits for one of them.
    /// Then they must be applied now.
    pub(super) fn defer(&self, first: Index, last: Index) -> bool {
        let mut state = self.state.lock();
        let is_wanted = state.wanted >= first;
        if !is_wanted {
            state.deferred = Some((first, last));
        }
        !is_wanted
    }

    /// Records that nothing is deferred.
    pub(super) fn nothing_deferred(&self) {
        self.state.lock().deferred = None;
    }

    /// Index of the last deferred entry.
    pub(super) fn last_deferred(&self) -> Option<Index> {
        self.state.lock().deferred.map(|(_, last)| last)
    }
}

/// Starts the [`DeferralTimer`] of a store.
pub(super) struct TimerStarter(mpsc::Sender<()>);

impl TimerStarter {
    /// Must be called when the first entry is deferred. Returns false if the timer was dropped. Then nothing may be
    /// deferred.
    pub(super) fn start(&self) -> bool {
        // If a start is queued already, the timer ends after this call, too.
        !matches!(self.0.try_send(()), Err(TrySendError::Closed(())))
    }
}

/// Tells when the deferred entries of a store have to be applied.
pub(crate) struct DeferralTimer {
    started: mpsc::Receiver<()>,
    shared: Arc<StateShared>,
}

impl DeferralTimer {
    pub(super) fn new(shared: Arc<StateShared>) -> (TimerStarter, Self) {
        let (starter, started) = mpsc::channel(1);
        (TimerStarter(starter), Self { started, shared })
    }

    /// Waits until [`super::StateStore::apply_deferred`] has to be called. Returns false when the store is
    /// gone.
    pub(crate) async fn ended(&mut self) -> bool {
        if self.started.recv().await.is_none() {
            return false;
        }
        let _noticed = timeout(TIME_MAX, self.shared.demand.noticed.notified()).await;
        true
    }
}
