//! The state of one run while records change it: its head, and the steps that the events touch.
//! Each is read once, folded in memory and written once.
//!
//! Between apply calls the run stays in the cache, together with the steps that will probably
//! change next. Outside of an apply call its state always equals the state on disk.

mod purge;
mod values;

use std::collections::{BTreeMap, HashMap, HashSet, btree_map, hash_map::Entry};

use bytes::Bytes;
use quorus_engine::{Payload, RunHead, RunInfo, RunUid, SignalKey, SignalState, StateMut, StepId, StepState};
use quorus_proto::log;
use quorus_raft::{
    GroupId,
    disk::{Batch, Table},
};

pub(super) use self::purge::{PurgedRun, delete_rows, read_neighbours};
use super::index::{ChangingListFields, Deletes, FixedListFields, HeadIndex, RunEntries, StepIndex, update_key};
use crate::{
    codec,
    codec::{HeadNotes, StepValues, ValueAt},
    store::{ShardStore, StoreError, head, index::open, info, payload, payload::PayloadKind, signal, step},
};

/// A step with more bytes of payload than this is not cached. The cache counts steps, not bytes, so
/// large steps would make it too large.
const KEPT_PAYLOAD_BYTES_MAX: usize = 4096;

/// For how many steps of a run the cache remembers that they have a key on disk. Enough for most
/// runs, and little memory.
const KNOWN_STEPS_MAX: usize = 64;

/// The state of one run while records change it.
pub(super) struct CachedRun {
    pub(super) uid: RunUid,
    pub(super) head: RunHead,
    /// The stored head of the run and its index entries, as they are on disk.
    stored: StoredHead,
    head_touched: bool,
    /// The part of the list entry that never changes; `None` until it is needed. Boxed, since most
    /// cached runs don't need it.
    listing: Option<Box<FixedListFields>>,
    /// Boxed, since a hash map allocates more places than it has entries, and a step is large.
    steps: HashMap<StepId, Box<CachedStep>>,
    /// Ids of the steps that differ from the disk, each once.
    touched: Vec<StepId>,
    /// Signals that differ from the disk. They are not cached, since a signal changes at most
    /// twice.
    signals: BTreeMap<SignalKey, SignalState>,
    /// True if an item of this run was discarded in this apply call.
    discarded: bool,
    /// The ids of all steps that have a key on disk; `None` if they are not known. If a step is not
    /// among them, it need not be read.
    known: Option<HashSet<StepId>>,
}

#[derive(Default)]
struct StoredHead {
    /// The changing part of the list entry; `None` before the start.
    list: Option<ChangingListFields>,
    index: HeadIndex,
    notes: HeadNotes,
    deletes: Deletes,
    /// True if a scan has shown that the outbox index has no entry of the run. Only for runs that are about to be removed.
    owes_nothing: bool,
}

struct CachedStep {
    /// It has placeholders for the data of `values`.
    state: StepState,
    values: StepValues,
    /// The index entries that the step has on disk.
    stored: StepIndex,
    touched: bool,
}

impl CachedRun {
    /// Creates the state of a run that is being started.
    pub(super) fn new(info: &RunInfo, counts_bytes: bool) -> Self {
        Self {
            uid: info.uid,
            head: RunHead::default(),
            stored: StoredHead {
                notes: HeadNotes { steps_open: Some(0), history_bytes: counts_bytes.then_some(0), ..HeadNotes::default() },
                deletes: Deletes::of_new(info),
                ..StoredHead::default()
            },
            head_touched: false,
            listing: Some(Box::new(FixedListFields::of(info))),
            steps: HashMap::new(),
            touched: Vec::new(),
            signals: BTreeMap::new(),
            discarded: false,
            known: Some(HashSet::new()),
        }
    }

    /// Reads the head of a run; `None` if there is no such run.
    pub(super) fn load(store: &ShardStore, uid: RunUid) -> Result<Option<Self>, StoreError> {
        Ok(head::get(store.disk(), store.group(), uid)?.map(|(head, notes)| Self::of_head(uid, head, notes)))
    }

    pub(super) fn of_head(uid: RunUid, head: RunHead, notes: HeadNotes) -> Self {
        let (list, index) = (Some(ChangingListFields::of(&head, notes.indexed)), HeadIndex::of(&head));
        let stored = StoredHead { list, index, notes, ..StoredHead::default() };
        Self {
            uid,
            head,
            stored,
            head_touched: false,
            listing: None,
            steps: HashMap::new(),
            touched: Vec::new(),
            signals: BTreeMap::new(),
            discarded: false,
            known: None,
        }
    }

    /// Returns the weight of the run in the cache: 1 for the head and for each step, 1/8 for each
    /// remembered step id.
    pub(super) fn weight(&self) -> usize {
        1 + self.steps.len() + self.known.as_ref().map_or(0, HashSet::len) / 8
    }

    /// What the run counts for among the stored bytes of its namespace.
    pub(super) fn counted_bytes(&self) -> u64 {
        crate::store::stored_bytes::counted(self.stored.notes.history_bytes.unwrap_or(0), self.head.status.is_final())
    }

    /// Counts the events and values that a decision adds to the history.
    pub(super) fn count_bytes(&mut self, decision: &log::RunBatch) {
        if let Some(bytes) = &mut self.stored.notes.history_bytes {
            *bytes += decision.events.iter().chain(&decision.values).map(|part| part.len() as u64).sum::<u64>();
        }
    }

    pub(super) fn set_history_bytes(&mut self, bytes: u64) {
        (self.stored.notes.history_bytes, self.head_touched) = (Some(bytes), true);
    }

    /// Adds the run to the search index.
    pub(super) fn index(&mut self) {
        self.head_touched |= !std::mem::replace(&mut self.stored.notes.indexed, true);
    }

    /// Drops the cached steps, to reduce the weight of the run.
    pub(super) fn forget_steps(&mut self) {
        self.steps.clear();
    }

    /// Deletes the output of a run that was reopened after its end.
    pub(super) fn reopened(&mut self, group: GroupId, batch: &mut Batch) {
        if std::mem::take(&mut self.stored.notes.has_output) {
            batch.delete(Table::State, payload::key(group, self.uid, PayloadKind::Output));
        }
    }

    /// Returns true if the run should be cached: a step is queued or leased, so an event will
    /// follow soon. Runs that wait for a signal, a time or a person take no memory.
    pub(super) fn is_hot(&self) -> bool {
        let at_work = self.stored.notes.steps_open.is_some_and(|open| open > 0);
        at_work && !self.head.status.is_final() && self.head.failure.is_none()
    }

    /// Writes all changes and the index entries. Afterwards the state equals the disk again.
    pub(super) fn write(&mut self, store: &ShardStore, batch: &mut Batch) -> Result<(), StoreError> {
        let group = store.group();
        self.discarded = false;
        // Every folded event changes the head. So if the head is unchanged, the run was only read
        // in this apply call, and there is nothing to write.
        if !self.head_touched {
            return Ok(());
        }
        self.stored.owes_nothing = false;
        let had_open = self.stored.notes.steps_open.is_some_and(|open| open > 0);
        let mut open = self.steps_open(store, batch)?;
        for (key, state) in std::mem::take(&mut self.signals) {
            let key = signal::key(group, self.uid, &key);
            if state == SignalState::default() {
                batch.delete(Table::State, key);
            } else {
                batch.put(Table::State, key, codec::encode_signal(&state));
            }
        }
        let adds_timer = |id: &StepId| self.steps.get(id).is_some_and(|step| step.stored.adds_timer(StepIndex::of(id, &step.state)));
        let entries = self.entries(store, self.touched.iter().any(adds_timer))?;
        for id in std::mem::take(&mut self.touched) {
            let Some(cached) = self.steps.get_mut(&id) else { continue };
            let after = StepIndex::of(&id, &cached.state);
            values::before_writing(&mut cached.state, &mut cached.values);
            let is_kept = !cached.state.status.is_final() && detach(&mut cached.state);
            let (state, values) = (&mut cached.state, cached.values);
            let encoded = if is_kept { codec::encode_kept_step(state, values) } else { codec::encode_step(std::mem::take(state), values) };
            batch.put(Table::State, step::key(group, self.uid, &id), encoded);
            cached.stored.write(after, &entries, &id, batch);
            open = (open + u32::from(after.open)).saturating_sub(u32::from(cached.stored.open));
            cached.stored = after;
            cached.touched = false;
            if !is_kept {
                self.steps.remove(&id);
            }
        }
        update_key(|| open::key(group, self.uid), had_open, open > 0, self.stored.deletes, batch);
        self.stored.notes.steps_open = Some(open);
        self.head_touched = false;
        self.write_head(store, batch)
    }

    /// The value of timers may take a read, so it is only there if one is added.
    fn entries(&mut self, store: &ShardStore, adds_timer: bool) -> Result<RunEntries, StoreError> {
        let timer_value = if adds_timer { self.listing(store)?.timer_value() } else { bytes::Bytes::new() };
        Ok(RunEntries { group: store.group(), uid: self.uid, deletes: self.stored.deletes, timer_value })
    }

    /// Returns how many steps are queued or leased on disk. Deletes the index entries that an older
    /// version wrote for single steps.
    fn steps_open(&self, store: &ShardStore, batch: &mut Batch) -> Result<u32, StoreError> {
        if let Some(open) = self.stored.notes.steps_open {
            return Ok(open);
        }
        let entries = open::entries_of_steps(store.disk(), store.group(), self.uid)?;
        let open = u32::try_from(entries.len()).unwrap_or(u32::MAX);
        entries.into_iter().for_each(|key| batch.delete(Table::State, key));
        Ok(open)
    }

    fn write_head(&mut self, store: &ShardStore, batch: &mut Batch) -> Result<(), StoreError> {
        let group = store.group();
        self.write_output(group, None, batch);
        batch.put(Table::State, head::key(group, self.uid), codec::encode_head(&self.head, self.stored.notes));
        let index = HeadIndex::of(&self.head);
        let entries = self.entries(store, self.stored.index.adds_timer(index))?;
        self.stored.index.write(index, &entries, batch);
        self.stored.index = index;
        let list = ChangingListFields::of(&self.head, self.stored.notes.indexed);
        if self.stored.list.as_ref() != Some(&list) {
            let before = self.stored.list.take();
            let started_at = self.head.started_at;
            ChangingListFields::write(before.as_ref(), Some(&list), self.stored.deletes, self.listing(store)?, started_at, group, batch);
            self.stored.list = Some(list);
        }
        Ok(())
    }

    /// Moves the output, if there is one, from the head to its row. `value` has its data, unless the row gets that.
    fn write_output(&mut self, group: GroupId, value: Option<ValueAt>, batch: &mut Batch) {
        if let Some(output) = self.head.output.take() {
            batch.put(Table::State, payload::key(group, self.uid, PayloadKind::Output), codec::encode_payload(&output, value));
            self.stored.notes.has_output = true;
        }
    }

    /// Returns the part of the run's list entry that never changes.
    pub(super) fn listing(&mut self, store: &ShardStore) -> Result<&FixedListFields, StoreError> {
        let listing = match self.listing.take() {
            Some(listing) => listing,
            None => {
                let info = store.info_without_input(self.uid)?;
                Box::new(FixedListFields::of(&info.ok_or(StoreError::Missing { what: "info", uid: self.uid })?))
            }
        };
        Ok(self.listing.insert(listing))
    }
}

/// Gives the engine access to the state of a run. Steps and signals are read from the store when an
/// event first touches them.
pub(super) struct FoldTarget<'a> {
    pub(super) store: &'a ShardStore,
    pub(super) run: &'a mut CachedRun,
}

impl StateMut for FoldTarget<'_> {
    type Error = StoreError;

    fn head(&mut self) -> Result<&mut RunHead, StoreError> {
        self.run.head_touched = true;
        Ok(&mut self.run.head)
    }

    fn step(&mut self, id: &StepId) -> Result<&mut StepState, StoreError> {
        let CachedRun { uid, steps, touched, known, .. } = &mut *self.run;
        let cached = match steps.entry(id.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let is_new = known.as_mut().is_some_and(|known| known.insert(id.clone()));
                if known.as_ref().is_some_and(|known| known.len() > KNOWN_STEPS_MAX) {
                    *known = None;
                }
                let stored = if is_new { None } else { step::row(self.store.disk(), self.store.group(), *uid, id)? };
                let (mut state, mut values) = stored.unwrap_or_default();
                values::after_reading(&mut state, &mut values);
                entry.insert(Box::new(CachedStep { stored: StepIndex::of(id, &state), state, values, touched: false }))
            }
        };
        if !cached.touched {
            cached.touched = true;
            touched.push(id.clone());
        }
        Ok(&mut cached.state)
    }

    fn signal(&mut self, key: &SignalKey) -> Result<&mut SignalState, StoreError> {
        let CachedRun { uid, signals, .. } = &mut *self.run;
        Ok(match signals.entry(key.clone()) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => {
                let stored = signal::get(self.store.disk(), self.store.group(), *uid, key)?;
                entry.insert(stored.unwrap_or_default())
            }
        })
    }
}

/// Writes the info and the input of a run that is being started. `decision` is its first one.
pub(super) fn write_info(group: GroupId, run: &RunInfo, decision: &log::RunBatch, batch: &mut Batch) {
    batch.put(Table::State, info::key(group, run.uid), codec::encode_info_without_input(run));
    if run.input != Payload::default() {
        let value = values::Values::of(decision, 0).find(&run.input);
        batch.put(Table::State, payload::key(group, run.uid, PayloadKind::Input), codec::encode_payload(&run.input, value));
    }
}

/// Copies the payloads of a step. Until then they are slices of the record, and a small cached step
/// would keep a large record in memory. Returns false if the payloads are too large to be cached.
fn detach(step: &mut StepState) -> bool {
    let details = step.failure.as_mut().and_then(|failure| failure.details.as_mut());
    let of_scope = step.scope.as_mut().and_then(|scope| scope.failure.as_mut()).and_then(|failure| failure.details.as_mut());
    if step.journal.as_ref().is_some_and(|journal| journal.wait.is_some() || !journal.children.is_empty()) {
        return false;
    }
    let of_round = step.journal.as_mut().and_then(|journal| journal.input.as_mut());
    let payloads = [step.input.as_mut(), step.checkpoint.as_mut(), step.output.as_mut(), details, of_scope, of_round];
    let mut bytes = 0;
    for payload in payloads.into_iter().flatten() {
        bytes += payload.data.len();
        if bytes > KEPT_PAYLOAD_BYTES_MAX {
            return false;
        }
        if !payload.data.is_empty() && !payload.data.is_unique() {
            payload.data = Bytes::copy_from_slice(&payload.data);
        }
    }
    true
}
