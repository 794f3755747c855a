//! The state of one replica: the node's state machine, and the index that it has reached.
//!
//! Applied state is not synced, because the log is. Each batch contains the changes together with
//! the applied index. So after a crash the state is that of some earlier entry, and the entries
//! after it are applied again.
//!
//! Invariant: an entry is applied only after it was written to this replica's log, even if other
//! replicas have committed it. So no crash can keep the state without the log entries that led to
//! it.
//!
//! If the machine allows it, the state is not even in the write-ahead log: what is there already are
//! the entries that it follows from. A replica changes over to this with one logged batch. Installing a
//! snapshot ends it, and the next batch changes over again.
//!
//! Invariants of unlogged state:
//! - Only [`StateStore`] writes it, and always in one batch with the applied entry.
//! - Nothing else changes single rows of a group. After a crash, logged changes would meet an older state.
//! - Log entries are deleted on disk only up to the durable applied entry, see [`LogStore`].
//!
//! Entries that are not needed at once are applied slightly later, see [`super::deferred`].

mod pause;
mod splitting;

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use tokio::task::yield_now;

use self::pause::Pause;
use super::{
    LogStore, StateShared, StoreError,
    deferred::{DeferralTimer, Deferred, TimerStarter},
    installation::Installation,
    snapshot::{SnapshotBuilder, SnapshotData, SnapshotView},
};
use crate::{
    ApplyError, Entry, StateMachine,
    disk::{Batch, Durability, Table},
    metric_handles::STATE_BYTES,
    runtime::blocking,
    store::{
        applied::{stored_applied, unlogged_key},
        codec,
        keys::{self, Meta},
    },
    types::{LogId, Snapshot, SnapshotMeta, StoredMembership, Types},
};

/// Maximum number of entries that are applied in one batch.
const BATCH_ENTRIES_MAX: usize = 512;

/// Approximate limit for the bytes of the records that are applied in one batch.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// While more records than this are applied, the other tasks of the thread move to another one. Such a batch can take a
/// second, and would delay the heartbeats and appends of all groups. A leader usually applies fewer records at a time.
const FOLDED_IN_TURN_MAX: usize = 8;

/// The state of one replica, for one run of its Raft core.
pub(crate) struct StateStore {
    shared: Arc<StateShared>,
    log: LogStore,
    generation: u64,
    /// The last entry that the state includes.
    last: Option<LogId>,
    membership: StoredMembership,
    /// The encoded `membership`, because it is stored with each applied index.
    encoded_membership: Bytes,
    /// True if the state on disk is written without the write-ahead log.
    is_unlogged: bool,
    /// The key of the last applied entry while the state is unlogged.
    unlogged_key: Bytes,
    deferred: Deferred,
    /// `None` if nothing may be deferred.
    timer: Option<TimerStarter>,
    pause: Pause,
    /// True if an entry could not be applied. Then no later one may be applied either, until the group
    /// is opened again.
    failed: bool,
}

impl StateStore {
    /// Reads which entry was applied last, and adapts the log to it, see
    /// [`LogStore::continue_after`]. Any store that was opened earlier stops working.
    pub(crate) async fn open(shared: &Arc<StateShared>, log: LogStore) -> Result<Self, StoreError> {
        let generation = {
            // An abandoned core can hold the lock for as long as it installs a file of rows.
            let _machine = blocking(|| shared.machine.lock());
            shared.generation.fetch_add(1, Ordering::SeqCst) + 1
        };
        shared.outbox.clear();
        // The previous Raft core may have queued the first or the last write of an installation. From now on it can't
        // queue another one.
        log.settled().await?;
        Installation { state: shared, log: &log, generation }.recover().await?;
        let store = Self::read(shared, log, generation)?;
        store.log.continue_after(store.last).await?;
        Ok(store)
    }

    fn read(shared: &Arc<StateShared>, log: LogStore, generation: u64) -> Result<Self, StoreError> {
        let mut machine = shared.lock(generation)?;
        let view = shared.disk.view();
        let unlogged_key = unlogged_key(&*view, shared.group)?;
        let is_unlogged = view.get(Table::State, &unlogged_key)?.is_some();
        let (last, membership) = match stored_applied(&*view, shared.group)? {
            Some(applied) => codec::decode_applied(&applied)?,
            None => (None, StoredMembership::default()),
        };
        drop(view);
        restore(machine.as_mut())?;
        shared.demand.nothing_deferred();
        shared.applied.send_replace(last.map_or(0, |last| last.index));
        drop(machine);
        let (shared, deferred) = (Arc::clone(shared), Deferred::default());
        let encoded_membership = codec::encode_membership(&membership);
        Ok(Self {
            shared,
            log,
            generation,
            last,
            membership,
            encoded_membership,
            is_unlogged,
            unlogged_key,
            deferred,
            timer: None,
            pause: Pause::default(),
            failed: false,
        })
    }

    fn set_membership(&mut self, membership: StoredMembership) {
        self.encoded_membership = codec::encode_membership(&membership);
        self.membership = membership;
    }

    /// Allows the store to defer entries. The caller must call [`StateStore::apply_deferred`] whenever
    /// the timer ends.
    pub(crate) fn allow_deferral(&mut self) -> DeferralTimer {
        let (starter, timer) = DeferralTimer::new(Arc::clone(&self.shared));
        self.timer = Some(starter);
        timer
    }

    /// Applies the deferred entries, if there are any. After an error the group must be opened again.
    pub(crate) fn apply_deferred(&mut self) -> Result<(), StoreError> {
        match self.deferred.last() {
            Some(last) => self.fold(last).map(drop),
            None => Ok(()),
        }
    }

    /// Applies consecutive entries, and sends the answers. Defers the entries if they are not needed at once.
    async fn apply_batch(&mut self, entries: &mut Vec<EntryResponder<Types>>) -> Result<(), StoreError> {
        let Some(last) = entries.last().map(|(entry, _)| entry.log_id) else { return Ok(()) };
        self.pause.wait().await;
        // Other replicas may have committed these entries while this replica's writer has not
        // written them yet.
        self.log.written(last.index).await?;
        let first_new = self.deferred.records().len();
        // The senders for the answers, each with the position of its record among the deferred ones.
        let mut answering: Vec<(Option<usize>, ApplyResponder<Types>)> = Vec::new();
        let mut is_urgent = false;
        for (entry, responder) in entries.drain(..) {
            let id = entry.log_id;
            let position = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(record) => {
                    Some(self.deferred.push(Entry { index: id.index, term: id.leader_id.term, record: record.record() }))
                }
                EntryPayload::Membership(membership) => {
                    self.set_membership(StoredMembership::new(Some(id), membership));
                    None
                }
            };
            is_urgent |= position.is_none() || responder.is_some();
            if let Some(responder) = responder {
                answering.push((position, responder));
            }
        }
        if !is_urgent && self.may_defer(first_new)? {
            return Ok(());
        }
        let answers = self.fold(last)?;
        for (position, responder) in answering {
            responder.send(position.and_then(|position| answers.get(position)).cloned().unwrap_or_default());
        }
        Ok(())
    }

    /// True if the deferred records are not needed at once. Those from `first_new` on are new.
    fn may_defer(&self, first_new: usize) -> Result<bool, StoreError> {
        let (Some(timer), [first, ..], Some(last)) = (&self.timer, self.deferred.records(), self.deferred.last()) else { return Ok(false) };
        if self.deferred.is_full() {
            return Ok(false);
        }
        let mut machine = self.shared.lock(self.generation)?;
        // This comes before the machine is asked. So what begins to wait is known to the machine, or it sees that the
        // entries are deferred.
        if !self.shared.demand.defer(first.index, last.index) {
            return Ok(false);
        }
        let mut new = self.deferred.records()[first_new..].iter();
        // Panics are caught for the same reason as in `fold`.
        let is_urgent = catch_unwind(AssertUnwindSafe(|| new.any(|entry| machine.is_urgent(entry))));
        let is_urgent = is_urgent.map_err(|_| StoreError::Corrupt("the state machine panicked".to_owned()))?;
        Ok(!is_urgent && (first_new > 0 || timer.start()))
    }

    /// Passes the deferred records to the state machine, and writes the state that follows. `last` is the
    /// last entry that the state includes then.
    fn fold(&mut self, last: LogId) -> Result<Vec<Bytes>, StoreError> {
        if self.deferred.records().len() > FOLDED_IN_TURN_MAX { blocking(|| self.fold_here(last)) } else { self.fold_here(last) }
    }

    fn fold_here(&mut self, last: LogId) -> Result<Vec<Bytes>, StoreError> {
        if std::mem::replace(&mut self.failed, true) {
            return Err(StoreError::Corrupt("an earlier entry could not be applied".to_owned()));
        }
        let shared = &self.shared;
        let mut machine = shared.lock(self.generation)?;
        let deferred = std::mem::take(&mut self.deferred);
        let records = deferred.records();
        let mut batch = Batch::new();
        let answers = if records.is_empty() {
            Vec::new()
        } else {
            // Catch a panic, because openraft would wait forever for the task that panicked. The
            // state machine's memory may be inconsistent afterwards. That is harmless, because the
            // machine drops it when the group is opened again.
            let applied = catch_unwind(AssertUnwindSafe(|| machine.apply(records, &mut batch)));
            applied.unwrap_or_else(|_| Err(ApplyError::new("the state machine panicked"))).map_err(|error| {
                tracing::error!(group = shared.group, %last, %error, source = ?std::error::Error::source(&error), "cannot apply");
                StoreError::Corrupt(error.to_string())
            })?
        };
        if answers.len() != records.len() {
            return Err(StoreError::Corrupt(format!("{} answers to {} records", answers.len(), records.len())));
        }
        let applied = codec::encode_applied_with(Some(last), &self.encoded_membership);
        let (durability, is_unlogged) = if self.is_unlogged {
            batch.put(Table::State, self.unlogged_key.clone(), applied);
            (Durability::Unlogged, true)
        } else if machine.is_unlogged() {
            // This batch needs no sync, because the disk makes no later unlogged one durable without it.
            batch.put(Table::State, self.unlogged_key.clone(), applied);
            batch.delete(Table::Meta, keys::meta(shared.group, Meta::Applied));
            (Durability::Buffered, true)
        } else {
            batch.put(Table::Meta, keys::meta(shared.group, Meta::Applied), applied);
            (Durability::Buffered, false)
        };
        let bytes = batch.len_bytes();
        STATE_BYTES.increment(bytes as u64);
        shared.check(shared.disk.write(batch, durability).map_err(StoreError::from))?;
        self.pause.add(shared.disk.pause_after(bytes));
        machine.applied(last.index);
        shared.demand.nothing_deferred();
        drop(machine);
        shared.applied.send_replace(last.index);
        (self.last, self.failed, self.is_unlogged) = (Some(last), false, is_unlogged);
        Ok(answers)
    }

    async fn install(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let arrival = match data {
            SnapshotData::Staged(arrival) => arrival,
            SnapshotData::View(outgoing) => {
                let busy = || StoreError::Corrupt("another snapshot is arriving".to_owned());
                let mut arrival = shared.receive(0)?.ok_or_else(busy)?;
                arrival.shards = Some(outgoing.shards());
                let mut position = outgoing.start();
                while let Some(chunk) = position.next_chunk()? {
                    shared.stage(&mut arrival, chunk).await?;
                }
                arrival
            }
        };
        let applied = codec::encode_applied(meta.last_log_id, &meta.last_membership);
        Installation { state: &shared, log: &self.log, generation: self.generation }.install(arrival, applied).await?;
        (self.last, self.is_unlogged) = (meta.last_log_id, false);
        self.set_membership(meta.last_membership.clone());
        let mut machine = shared.lock(self.generation)?;
        // The snapshot includes the deferred entries.
        self.deferred = Deferred::default();
        shared.demand.nothing_deferred();
        restore(machine.as_mut())
    }
}

/// Tells the state machine that its state was replaced. Panics are caught for the same reason as in
/// [`StateStore::fold`].
fn restore(machine: &mut dyn StateMachine) -> Result<(), StoreError> {
    let restored = catch_unwind(AssertUnwindSafe(|| machine.restored()));
    restored.unwrap_or_else(|_| Err(ApplyError::new("the state machine panicked"))).map_err(|error| StoreError::Corrupt(error.to_string()))
}

impl RaftStateMachine<Types> for StateStore {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.apply_deferred()?;
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(item) = entries.next().await {
            let item = item?;
            if let EntryPayload::Normal(record) = &item.0.payload {
                if let Some(at) = record.splits_at() {
                    self.apply_batch(&mut batch).await?;
                    bytes = 0;
                    let (entry, responder) = item;
                    self.split(entry.log_id, at).await?;
                    if let Some(responder) = responder {
                        responder.send(Bytes::new());
                    }
                    continue;
                }
                bytes += record.encoded().len();
            }
            let index = item.0.log_id.index;
            batch.push(item);
            let reader = self.shared.wanted_view.lock().take_if(|(wanted, _)| *wanted == index);
            if let Some((_, reader)) = reader {
                self.apply_batch(&mut batch).await?;
                self.apply_deferred()?;
                // It fails if the reader has given up.
                reader.send(self.shared.disk.view()).ok();
            }
            if batch.len() >= BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES_MAX {
                self.apply_batch(&mut batch).await?;
                bytes = 0;
                // Nothing else in this loop waits, and there may be many entries.
                yield_now().await;
            }
        }
        self.apply_batch(&mut batch).await?;
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        // This function can't fail, so the builder returns the error.
        SnapshotBuilder::new(self.apply_deferred().and_then(|()| Ok(SnapshotView::new(self.shared.group, self.shared.disk.view())?)))
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        // Wait until earlier truncations of the log are written. Otherwise a crash could bring
        // truncated entries back beside the new state.
        self.log.settled().await?;
        self.install(meta, data).await?;
        self.shared.applied.send_replace(self.last.map_or(0, |last| last.index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.apply_deferred()?;
        if self.last.is_none() {
            return Ok(None);
        }
        Ok(Some(self.shared.outbox.snapshot(self.shared.group, self.shared.disk.as_ref(), self.log.first())?))
    }
}
