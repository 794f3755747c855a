//! Reads the state of a shard, for the API, the leader and tests.
//!
//! The answers contain what this node has applied. A caller that needs the latest state calls
//! `Group::read_barrier` first. If a call reads several keys, it reads them from one view, so its
//! answer is consistent.

use std::{
    collections::BTreeMap,
    ops::{ControlFlow, RangeInclusive},
    sync::Arc,
};

use bytes::Bytes;
use quorus_engine::{Event, Millis, RunHead, RunInfo, RunUid, SignalKey, SignalState, StepEntries, StepId, StepState, Timestamp};
use quorus_proto::log;
use quorus_raft::{
    GroupId,
    disk::{Disk, Table, View},
};

use super::{
    Coverage, Epoch, Expired, ExpiryPage, ItemPage, NoticeKey, OpenStep, PlaceEntry, RemovedRuns, Request, RunCount, RunCursor, RunPage,
    RunPlace, RunSummary, StoreError, Timer, TimerEntry, Unindexed, definition, discarded, epoch, head, history, id,
    index::{expiry, list, listed, open, place, place::PlaceIndex, search, timer},
    info,
    key::Family,
    mark, meter, notice, payload,
    payload::PayloadKind,
    reader::Reader,
    removed, request, signal, step, unless_damaged,
};
use crate::{archive::Mark, limits::Meter, query::RunFilter};

/// Maximum number of index entries that are read at a time by functions that read a whole index.
const READ_AT_ONCE: usize = 100;

/// Reads the state of one shard. Cheap to clone.
#[derive(Clone)]
pub struct ShardStore {
    disk: Arc<dyn Disk>,
    group: GroupId,
}

/// The complete state of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadedRun {
    /// The part that never changes, with the input.
    pub info: RunInfo,
    /// The part that decisions change, with the output.
    pub head: RunHead,
    /// The states of all steps that have begun or ended.
    pub steps: StepEntries,
    /// The signals that the run received.
    pub signals: BTreeMap<SignalKey, SignalState>,
}

impl LoadedRun {
    /// Returns the digest of the definition that the run's plan is compiled from.
    pub fn digest(&self) -> &[u8; 32] {
        digest(&self.info, &self.head)
    }
}

/// Returns the digest of the definition that a run's plan is compiled from. It is the definition
/// that the run was started with, unless the run has migrated to another version.
pub fn digest<'a>(info: &'a RunInfo, head: &'a RunHead) -> &'a [u8; 32] {
    head.migrated.as_ref().map_or(&info.digest, |migrated| &migrated.digest)
}

impl ShardStore {
    /// Creates a reader for the state of a group.
    pub fn new(disk: Arc<dyn Disk>, group: GroupId) -> Self {
        Self { disk, group }
    }

    /// Returns the Raft group of the shard.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the leadership whose records are accepted; `None` if the shard never had a leader.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn epoch(&self) -> Result<Option<Epoch>, StoreError> {
        epoch::get(self.disk(), self.group)
    }

    /// Returns the highest backup mark that the state includes; 0 if it includes none.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn mark(&self) -> Result<Mark, StoreError> {
        mark::get(self.disk(), self.group)
    }

    /// Returns the revision of group 0 that a leader must know, because an earlier one has confirmed it; 0 if there is none.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn needed_revision(&self) -> Result<u64, StoreError> {
        super::revision::get(self.disk(), self.group)
    }

    /// Returns the uid of the newest run with this run id.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn current_uid(&self, namespace: &str, run_id: &str) -> Result<Option<RunUid>, StoreError> {
        id::get(self.disk(), self.group, namespace, run_id)
    }

    /// Like [`Self::current_uid`], but quicker if the id is free, and slower otherwise.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn unlikely_uid(&self, namespace: &str, run_id: &str) -> Result<Option<RunUid>, StoreError> {
        self.unlikely_row(id::key(self.group, namespace, run_id))?.as_deref().map(id::decode).transpose()
    }

    fn unlikely_row(&self, key: Bytes) -> Result<Option<Bytes>, StoreError> {
        Ok(self.disk().get_unlikely(Table::State, &[key])?.pop().flatten())
    }

    /// Returns the part of a run that never changes, with its input.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn run_info(&self, uid: RunUid) -> Result<Option<RunInfo>, StoreError> {
        read_info(&*self.view(), self.group, uid).map_err(|error| self.name_damaged(uid, error))
    }

    /// Returns the part of a run that decisions change, with its output.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn run_head(&self, uid: RunUid) -> Result<Option<RunHead>, StoreError> {
        read_head(&*self.view(), self.group, uid).map_err(|error| self.name_damaged(uid, error))
    }

    /// Returns a run without its payloads and steps.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn run_summary(&self, uid: RunUid) -> Result<Option<RunSummary>, StoreError> {
        list::summary(&*self.view(), self.group, uid).map_err(|error| self.name_damaged(uid, error))
    }

    /// Returns the state of a step; `None` while the step is pending.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn step(&self, uid: RunUid, id: &StepId) -> Result<Option<StepState>, StoreError> {
        step::get(&*self.view(), self.group, uid, id).map_err(|error| self.name_damaged(uid, error))
    }

    /// Returns at most `limit` items of a `for_each` or `repeat`, beginning with position `from`.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn items(&self, uid: RunUid, container: &StepId, from: u32, limit: usize) -> Result<ItemPage, StoreError> {
        step::items(&*self.view(), self.group, uid, container, from, limit).map_err(|error| self.name_damaged(uid, error))
    }

    /// Returns the complete state of a run.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn load_run(&self, uid: RunUid) -> Result<Option<LoadedRun>, StoreError> {
        self.load(uid, |_| true).map_err(|error| self.name_damaged(uid, error))
    }

    /// Like [`ShardStore::load_run`], but without signals if steps have taken all of them. Clients see only signals that
    /// no step has taken, and most runs have none.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn load_shown_run(&self, uid: RunUid) -> Result<Option<LoadedRun>, StoreError> {
        self.load(uid, |head| head.signals_unread > 0).map_err(|error| self.name_damaged(uid, error))
    }

    /// Like [`ShardStore::load_run`], but the run has neither input nor output, and the large ones of its steps are empty.
    /// That is only enough to list or end a damaged run. The history replaces a damaged head: see [`Self::rebuilt_bytes`].
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn load_without_values(&self, uid: RunUid) -> Result<Option<LoadedRun>, StoreError> {
        let view = self.view();
        let Some(RunSummary { info, head }) = list::shown(&*view, self.group, uid)? else { return Ok(None) };
        let mut steps = StepEntries::new();
        step::visit(&*view, self.group, uid, |step, (state, _)| {
            steps.insert(step, Box::new(state));
            Ok(ControlFlow::Continue(()))
        })?;
        let signals = signal::all(&*view, self.group, uid)?;
        Ok(Some(LoadedRun { info, head, steps, signals }))
    }

    /// Reads the journals that the tasks of a run's open steps need, to find damage.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn check_journals(&self, run: &LoadedRun) -> Result<(), StoreError> {
        let uid = run.info.uid;
        let unfinished = run.steps.iter().filter(|(_, state)| !state.status.is_final());
        for step in unfinished.flat_map(|(step, _)| std::iter::once(step.clone()).chain(step.undoes())) {
            if let Some(journal) = run.steps.get(&step).and_then(|state| state.journal.as_ref()) {
                self.journal(uid, &step, journal.last, usize::MAX, usize::MAX)?;
            }
        }
        Ok(())
    }

    fn load(&self, uid: RunUid, needs_signals: impl FnOnce(&RunHead) -> bool) -> Result<Option<LoadedRun>, StoreError> {
        let view = self.view();
        let Some(head) = read_head(&*view, self.group, uid)? else { return Ok(None) };
        let info = read_info(&*view, self.group, uid)?.ok_or(StoreError::Missing { what: "info", uid })?;
        let steps = step::all(&*view, self.group, uid)?;
        let signals = if needs_signals(&head) { signal::all(&*view, self.group, uid)? } else { BTreeMap::new() };
        Ok(Some(LoadedRun { info, head, steps, signals }))
    }

    /// Returns at most `limit` entries of the outbox index following `after`: runs and steps that
    /// still have something to deliver.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn owed_after(&self, after: Option<&RunPlace>, limit: usize) -> Result<Vec<PlaceEntry>, StoreError> {
        place::page(&*self.view(), self.group, PlaceIndex::Owed, after, limit)
    }

    /// The first step of a run that still has something to deliver.
    pub fn first_owing_step(&self, uid: RunUid) -> Result<Option<StepId>, StoreError> {
        let first = place::places(self.disk(), self.group, PlaceIndex::Owed, Some(&RunPlace { uid, step: None }), 1)?.pop();
        Ok(first.filter(|place| place.uid == uid).and_then(|place| place.step))
    }

    /// True if a trigger has not yet had its event for an end of this run.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn is_followed(&self, uid: RunUid) -> Result<bool, StoreError> {
        notice::is_followed(self.disk(), self.group, uid)
    }

    /// Returns at most `limit` steps following `after` that wait for a signal or for an approval.
    /// Reads nothing but the index.
    pub fn awaiting_places_after(&self, after: Option<&RunPlace>, limit: usize) -> Result<Vec<RunPlace>, StoreError> {
        place::places(self.disk(), self.group, PlaceIndex::Awaiting, after, limit)
    }

    /// Returns at most `limit` steps following `after` that wait for a signal or for an approval.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn awaiting_after(&self, after: Option<&RunPlace>, limit: usize) -> Result<Vec<PlaceEntry>, StoreError> {
        place::page(&*self.view(), self.group, PlaceIndex::Awaiting, after, limit)
    }

    /// Returns at most `limit` index entries of dead letters following `after`: runs that need
    /// attention, and items that failed for good. Not every entry is a dead letter, see
    /// `node/leader/src/actors/dead_letter.rs`.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn dead_letters_after(&self, after: Option<&RunPlace>, limit: usize) -> Result<Vec<RunPlace>, StoreError> {
        place::places(self.disk(), self.group, PlaceIndex::DeadLetter, after, limit)
    }

    /// Returns the generation in which an item was discarded as a dead letter; `None` if it never
    /// was.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn discarded_generation(&self, uid: RunUid, step: &StepId) -> Result<Option<u32>, StoreError> {
        discarded::get(self.disk(), self.group, uid, step)
    }

    /// Returns a stored request by its id; `None` if it is unknown. Requests are kept for 7 days.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn request(&self, namespace: &str, run_id: &str, request_id: &str) -> Result<Option<Request>, StoreError> {
        self.unlikely_row(request::key(self.group, namespace, run_id, request_id))?.map(request::decode).transpose()
    }

    /// Returns the total of a meter: what the attempts of this shard have used of a budget that
    /// runs share.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn used(&self, meter: &Meter) -> Result<f64, StoreError> {
        meter::get(self.disk(), self.group, meter)
    }

    /// Returns all meters of the shard with their totals.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn meters(&self) -> Result<Vec<(Meter, f64)>, StoreError> {
        meter::all(&*self.view(), self.group)
    }

    /// Returns the key of the oldest meter, if it has expired. This also works for group 0.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn expired_meter(&self, now: Timestamp) -> Result<Option<Bytes>, StoreError> {
        Ok(meter::expired(self.disk(), self.group, now, 1)?.pop())
    }

    /// Returns at most `limit` notices following `after`.
    pub fn notices_after(&self, after: Option<NoticeKey>, limit: usize) -> Result<Vec<(NoticeKey, log::Notice)>, StoreError> {
        notice::page(self.disk(), self.group, after, limit)
    }

    /// Returns at most `limit` events of a run, beginning with sequence `from_sequence`. The first
    /// event has sequence 1.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn history(&self, uid: RunUid, from_sequence: u64, limit: usize) -> Result<Vec<(u64, Event)>, StoreError> {
        history::page(&*self.view(), self.group, uid, from_sequence, limit).map_err(|error| self.name_damaged(uid, error))
    }

    /// Like [`Self::history`], but with at most `bytes_max` bytes of events. Returns at least one
    /// event if there is one.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn history_within(&self, uid: RunUid, from_sequence: u64, limit: usize, bytes_max: usize) -> Result<Vec<(u64, Event)>, StoreError> {
        history::page_within(&*self.view(), self.group, uid, from_sequence, limit, bytes_max).map_err(|error| self.name_damaged(uid, error))
    }

    /// Returns events with the entries of a step's journal, newest first, beginning with the sequence `from`. The limits are
    /// those of [`Self::history_within`].
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn journal(&self, uid: RunUid, step: &StepId, from: u64, limit: usize, bytes_max: usize) -> Result<Vec<(u64, Event)>, StoreError> {
        history::journal(self.disk(), (self.group, uid, step), from, limit, bytes_max).map_err(|error| self.name_damaged(uid, error))
    }

    /// Returns at most `limit` timers following `after` that are due at `until` or earlier,
    /// earliest first.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn timers_after(&self, after: Option<&Timer>, until: Timestamp, limit: usize) -> Result<Vec<TimerEntry>, StoreError> {
        timer::entries(&*self.view(), self.group, after, until, limit)
    }

    /// The id of a timer's run. `None` if the run is damaged, or was removed since the timer was read.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn run_id_of(&self, timer: &Timer) -> Result<Option<String>, StoreError> {
        timer::run_id(self.disk(), self.group, timer)
    }

    /// Returns the first timer that is due later than `time`, and not later than `until`. The leader sleeps until then.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn next_timer_after(&self, time: Timestamp, until: Timestamp) -> Result<Option<Timer>, StoreError> {
        timer::first_after(self.disk(), self.group, time, until)
    }

    /// Visits all queued and leased steps, run by run, in a consistent view.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn open_steps(&self, visit: impl FnMut(OpenStep) -> ControlFlow<()>) -> Result<(), StoreError> {
        open::visit(&*self.view(), self.group, None, false, visit)
    }

    /// Returns the queued and leased steps of the next runs following `after`. These are at least `count` steps,
    /// unless the shard has no more.
    pub fn open_steps_after(&self, after: Option<RunUid>, count: usize, skips_damaged: bool) -> Result<Vec<OpenStep>, StoreError> {
        let mut steps: Vec<OpenStep> = Vec::new();
        open::visit(&*self.view(), self.group, after, skips_damaged, |step| {
            if steps.len() >= count && steps.last().is_some_and(|last| last.uid != step.uid) {
                return ControlFlow::Break(());
            }
            steps.push(step);
            ControlFlow::Continue(())
        })?;
        Ok(steps)
    }

    /// Reads the indexes that a new leader needs: open steps, timers and the outbox. Checks only
    /// whether they can be read.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn read_indexes(&self) -> Result<(), StoreError> {
        self.open_steps(|_| ControlFlow::Continue(()))?;
        let mut timer = None;
        while let Some(last) = self.timers_after(timer.as_ref(), Timestamp(i64::MAX), READ_AT_ONCE)?.pop() {
            timer = Some(last.timer);
        }
        let mut place = None;
        while let Some(last) = self.owed_after(place.as_ref(), READ_AT_ONCE)?.pop() {
            place = Some(last.place);
        }
        Ok(())
    }

    /// Reads the next runs following `after` and their workflow definitions, to check whether they
    /// can be read. Returns the uid of the last one; `None` if there are no more runs.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn read_runs_after(&self, after: Option<RunUid>) -> Result<Option<RunUid>, StoreError> {
        let uids = head::uids_after(self.disk(), self.group, after, READ_AT_ONCE)?;
        for uid in &uids {
            if let Some(run) = self.load_run(*uid)? {
                definition::get(self.disk(), self.group, run.digest())?;
            }
        }
        Ok(uids.last().copied())
    }

    /// Returns the workflow definition with this digest, as an encoded `v1.Workflow`. Group 0 replaces a damaged copy.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn definition(&self, digest: &[u8; 32]) -> Result<Option<Bytes>, StoreError> {
        match definition::get(self.disk(), self.group, digest) {
            Err(error) if error.is_damage() => definition::original(self.disk(), digest)?.map(Some).ok_or(error),
            copy => copy,
        }
    }

    /// True if the shard has a readable copy of a definition. Otherwise a record that needs it must bring it.
    pub fn has_definition(&self, digest: &[u8; 32]) -> Result<bool, StoreError> {
        Ok(unless_damaged(definition::get(self.disk(), self.group, digest))?.flatten().is_some())
    }

    /// Returns the digests of the workflow definitions that the runs of the shard use or have used, at most `limit`.
    pub fn definitions(&self, limit: usize) -> Result<Vec<[u8; 32]>, StoreError> {
        definition::digests(self.disk(), self.group, limit)
    }

    /// Finds at most `limit` matching runs following the cursor, newest first. To merge the pages of
    /// several shards, use [`super::ListMerge`]. Then read the runs with [`Self::run_summary`].
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn list_runs(&self, filter: &RunFilter, after: Option<RunCursor>, limit: usize) -> Result<RunPage, StoreError> {
        list::page(&*self.view(), self.group, filter, after, limit)
    }

    /// The namespaces that have runs.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn namespaces(&self) -> Result<Vec<String>, StoreError> {
        let of = |family| listed::namespaces(self.disk(), self.group, family);
        unless_damaged(of(Family::List))?.map_or_else(|| of(Family::WorkflowRun), Ok)
    }

    /// Which runs the search index has.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn search_coverage(&self) -> Result<Coverage, StoreError> {
        search::coverage(self.disk(), self.group)
    }

    /// At most `limit` runs that the search index lacks. `from` is the `next` of the call before.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn unindexed_runs(&self, from: Option<Bytes>, limit: usize) -> Result<Unindexed, StoreError> {
        search::unindexed(self.disk(), self.group, from, limit)
    }

    /// The entries of a run's items in the index of dead letters. Some may be settled.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn failed_items(&self, uid: RunUid) -> Result<Vec<RunPlace>, StoreError> {
        let mut found = Vec::new();
        self.disk().visit(&place::range_of_run(self.group, PlaceIndex::DeadLetter, uid), |key, _| {
            found.extend(Some(place::parse(key)?).filter(|place| place.step.is_some()));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }

    /// Returns the workflows of which removed runs may have started in the namespace and the time of a filter.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn removed_runs(&self, filter: &RunFilter) -> Result<Vec<(String, RemovedRuns)>, StoreError> {
        removed::within(self.disk(), self.group, filter)
    }

    /// Counts at most `max` matching runs following the cursor, by status. One call reads only a
    /// bounded part of the list; [`RunCount::next`] tells where to continue.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn count_runs(&self, filter: &RunFilter, after: Option<RunCursor>, max: u64) -> Result<RunCount, StoreError> {
        list::count(&*self.view(), self.group, filter, after, max)
    }

    /// Counts the runs of a namespace that have not ended, up to `max`.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn open_runs(&self, namespace: &str, max: u64) -> Result<u64, StoreError> {
        listed::count_open(self.disk(), self.group, namespace, max)
    }

    /// The bytes of the histories of a namespace's runs.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn stored_bytes(&self, namespace: &str) -> Result<u64, StoreError> {
        super::stored_bytes::get(self.disk(), self.group, namespace)
    }

    /// The same for each namespace.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn stored_bytes_by_namespace(&self) -> Result<std::collections::BTreeMap<String, u64>, StoreError> {
        super::stored_bytes::all(self.disk(), self.group)
    }

    /// Counts the runs that have not ended by namespace, up to `max` of each namespace.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn open_runs_by_namespace(&self, max: u64) -> Result<BTreeMap<String, u64>, StoreError> {
        listed::count_open_by_namespace(&*self.view(), self.group, max)
    }

    /// Returns at most `limit` ended runs following `after` whose retention time ends within `times`.
    /// `default` is the retention time of runs whose workflow definition sets none.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn expired_runs(
        &self,
        times: RangeInclusive<Timestamp>,
        default: Millis,
        after: Option<&Expired>,
        limit: usize,
    ) -> Result<ExpiryPage, StoreError> {
        expiry::due(self.disk(), self.group, times, default, after, limit)
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    fn view(&self) -> Box<dyn View> {
        self.disk.view()
    }
}

fn read_info(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<RunInfo>, StoreError> {
    let Some(mut info) = info::get(reader, group, uid)? else { return Ok(None) };
    info.input = payload::get(reader, group, uid, PayloadKind::Input)?.unwrap_or_default();
    Ok(Some(info))
}

fn read_head(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<RunHead>, StoreError> {
    let Some((mut head, notes)) = head::get(reader, group, uid)? else { return Ok(None) };
    if notes.has_output {
        let output = payload::get(reader, group, uid, PayloadKind::Output)?;
        head.output = Some(output.ok_or(StoreError::Missing { what: "output", uid })?);
    }
    Ok(Some(head))
}
