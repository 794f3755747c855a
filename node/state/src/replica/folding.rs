//! Sorts the parts of records by shard, and folds them shard by shard.
//!
//! Shards are independent of each other. So only the order within a shard matters, and a replica can leave out the parts
//! of shards that it does not have.

use quorus_engine::{RunUid, Timestamp};
use std::sync::Arc;

use quorus_proto::log;
use quorus_raft::{
    ApplyError, GroupId, Index, Term,
    disk::{Batch, Disk, Table},
    stored_shards,
};

use super::{
    BatchAnswer, RecordAnswer, RunChange, cache::RunCache, definitions::Definitions, overlay::Overlay, requests::Requests, starts,
};
use crate::{
    archive::Mark,
    store::{Coverage, Epoch, ShardStore, StoreError, epoch, index::search, mark, revision, stored_bytes::Sums},
};

/// Folds the records of a group. Between apply calls it only has caches, which equal the disk. It must be dropped after an
/// error, and when something else has changed the disk.
pub(super) struct Folding {
    /// The first one has the number of the group.
    shards: Vec<Shard>,
    runs: RunCache,
    /// The highest backup mark that the state includes.
    mark: Mark,
    /// The revision of group 0 that leaders must know.
    needed_revision: Index,
    /// One answer for each record of this apply call. Those of its parts are set when they are folded.
    answers: Vec<RecordAnswer>,
}

struct Shard {
    store: ShardStore,
    /// Term of the open epoch; `None` if it was not read from disk yet.
    term: Option<Term>,
    /// `None` if it was not read from disk yet.
    coverage: Option<Coverage>,
    requests: Requests,
    stored_bytes: Sums,
    definitions: Definitions,
    /// The parts that are not folded yet, in the order of the log.
    parts: Vec<(Place, Part)>,
}

/// Where a part is in the log, and where its answer belongs.
#[derive(Clone, Copy)]
struct Place {
    index: Index,
    record: usize,
    answer: usize,
}

#[expect(clippy::large_enum_variant, reason = "nearly all parts are decisions, and a box would cost an allocation for each")]
enum Part {
    Definition(log::StoredDefinition),
    Decision { decision: log::RunBatch, counts_bytes: bool },
    Purge { purge: log::PurgeRun, remember: bool },
    Discard(log::DiscardDeadLetter),
    Sent(log::SentNotice),
    Index(log::IndexRuns),
    ExpireMeters(Timestamp),
    Sweep(Box<log::DefinitionSweep>),
}

impl Part {
    fn purged_run(&self) -> Option<RunUid> {
        if let Self::Purge { purge, .. } = self { RunUid::from_bytes(&purge.run_uid) } else { None }
    }

    fn start(&self) -> Option<&log::RunBatch> {
        if let Self::Decision { decision, .. } = self { Some(decision).filter(|decision| decision.expected_seq == 0) } else { None }
    }

    /// True if its result depends on which runs the search index has.
    fn needs_coverage(&self) -> bool {
        matches!(self, Self::Index(_)) || self.start().is_some()
    }
}

impl Folding {
    pub(super) fn new(disk: &Arc<dyn Disk>, group: GroupId) -> Result<Self, ApplyError> {
        let shard = |shard| Shard {
            store: ShardStore::new(disk.clone(), shard),
            term: None,
            coverage: None,
            requests: Requests::default(),
            stored_bytes: Sums::default(),
            definitions: Definitions::default(),
            parts: Vec::new(),
        };
        let shards: Vec<Shard> = stored_shards(&*disk.view(), group)?.map(shard).collect();
        let (mark, needed_revision) = (mark::get(&**disk, group)?, revision::get(&**disk, group)?);
        Ok(Self { runs: RunCache::of_shards(shards.len()), shards, mark, needed_revision, answers: Vec::new() })
    }

    /// Takes the next record of the log.
    pub(super) fn add(&mut self, index: Index, record: log::Record, batch: &mut Batch) -> Result<(), StoreError> {
        if record.mark > self.mark {
            self.mark = record.mark;
            // Each shard has the row, because it may become the first one of a group.
            self.shards.iter().for_each(|shard| batch.put(Table::State, mark::key(shard.store.group()), mark::encode(record.mark)));
        }
        if record.needed_revision > self.needed_revision {
            self.needed_revision = record.needed_revision;
            let revision = revision::encode(record.needed_revision);
            self.shards.iter().for_each(|shard| batch.put(Table::State, revision::key(shard.store.group()), revision.clone()));
        }
        let log::Record { term, shard_offset, remembers_purges: remember, counts_bytes, .. } = record;
        if let Some(epoch) = record.open_epoch {
            let epoch = Epoch { term, node: epoch.node_id, boot_id: epoch.boot_id, time: Timestamp(epoch.time_ms), index };
            let opened = self.shards.get_mut(shard_offset as usize).map_or(Ok(false), |shard| shard.open(&epoch, batch))?;
            self.answers.push(RecordAnswer::Epoch { opened });
            return Ok(());
        }
        let answered = record.batches.len() + record.purges.len() + record.discards.len();
        let definitions = record.definitions.into_iter().map(|definition| (definition.shard_offset, Part::Definition(definition)));
        let parts = (record.batches.into_iter().map(|decision| (decision.shard_offset, Part::Decision { decision, counts_bytes })))
            .chain(record.purges.into_iter().map(|purge| (0, Part::Purge { purge, remember })))
            .chain(record.discards.into_iter().map(|discard| (0, Part::Discard(discard))))
            .chain(record.sent_notices.into_iter().map(|sent| (0, Part::Sent(sent))))
            .chain(record.index_runs.map(|runs| (0, Part::Index(runs))))
            .chain(record.sweep.map(|step| (0, Part::Sweep(Box::new(step)))))
            .chain((record.expire_meters_at_ms != 0).then_some((0, Part::ExpireMeters(Timestamp(record.expire_meters_at_ms)))));
        for (answer, (offset, part)) in definitions.map(|definition| (0, definition)).chain(parts.enumerate()) {
            if let Some(shard) = self.shards.get_mut(shard_offset.saturating_add(offset) as usize)
                && shard.open_term()? == term
            {
                shard.parts.push((Place { index, record: self.answers.len(), answer }, part));
            }
        }
        self.answers.push(RecordAnswer::Batches(vec![BatchAnswer::StaleTerm; answered]));
        Ok(())
    }

    /// Folds the records that were added. Returns an answer for each, and the runs that have new events.
    pub(super) fn finish(&mut self, batch: &mut Batch) -> Result<(Vec<RecordAnswer>, Vec<RunChange>), ApplyError> {
        let (mut answers, mut changes) = (std::mem::take(&mut self.answers), Vec::new());
        let mut are_new = self.are_starts_new()?.into_iter();
        for Shard { store, requests, stored_bytes, definitions, parts, coverage, .. } in
            self.shards.iter_mut().filter(|shard| !shard.parts.is_empty())
        {
            if coverage.is_none() && parts.iter().any(|(_, part)| part.needs_coverage()) {
                *coverage = Some(store.search_coverage()?);
            }
            let before = *coverage;
            let mut overlay = Overlay::new(store, &mut self.runs, requests, stored_bytes, definitions, batch, &mut changes);
            overlay.prepare_purges(parts.iter().filter_map(|(_, part)| part.purged_run()).collect())?;
            for (place, part) in parts.drain(..) {
                let failed =
                    |error| ApplyError::with_source(format!("shard {}: record {} can't be applied", store.group(), place.index), error);
                let is_new = part.start().is_some() && are_new.next() == Some(true);
                if let Some(answer) = fold(&mut overlay, coverage, part, is_new).map_err(failed)?
                    && let RecordAnswer::Batches(of_record) = &mut answers[place.record]
                {
                    of_record[place.answer] = answer;
                }
            }
            overlay.finish()?;
            if let Some(changed) = coverage.filter(|_| *coverage != before) {
                batch.put(Table::State, search::coverage_key(store.group()), search::encode(changed));
            }
        }
        Ok((answers, changes))
    }

    /// See [`starts::are_new`]. The starts are in the order in which they are folded.
    fn are_starts_new(&self) -> Result<Vec<bool>, StoreError> {
        let Some(first) = self.shards.first() else { return Ok(Vec::new()) };
        let parts = self.shards.iter().flat_map(|shard| shard.parts.iter().map(|(_, part)| (shard.store.group(), part)));
        starts::are_new(first.store.disk(), parts.filter_map(|(shard, part)| Some((shard, part.start()?))))
    }
}

impl Shard {
    fn open_term(&mut self) -> Result<Term, StoreError> {
        match self.term {
            Some(term) => Ok(term),
            None => Ok(*self.term.insert(epoch::get(self.store.disk(), self.store.group())?.map_or(0, |epoch| epoch.term))),
        }
    }

    /// Opens an epoch. Returns false if a newer one is open.
    fn open(&mut self, epoch: &Epoch, batch: &mut Batch) -> Result<bool, StoreError> {
        // Two leaders never have the same term. If the terms are equal, the same leader repeats its request to be certain.
        if epoch.term > self.open_term()? {
            self.term = Some(epoch.term);
            batch.put(Table::State, epoch::key(self.store.group()), epoch::encode(epoch));
        }
        Ok(self.term == Some(epoch.term))
    }
}

/// Folds a part of a record that has the term of the open epoch. Returns its answer, if it gets one.
fn fold(overlay: &mut Overlay<'_>, coverage: &mut Option<Coverage>, part: Part, is_new: bool) -> Result<Option<BatchAnswer>, StoreError> {
    match part {
        Part::Definition(definition) => overlay.define(definition).map(|()| None),
        Part::Decision { decision, counts_bytes } => {
            let new_run = (decision.expected_seq == 0 && *coverage > Some(Coverage::NoRuns)).then(|| decision.run_uid.clone());
            let answer = overlay.fold(decision, counts_bytes, is_new)?;
            if let Some(uid) = new_run.filter(|_| answer == BatchAnswer::Applied) {
                overlay.index(&uid)?;
            }
            Ok(Some(answer))
        }
        Part::Index(runs) => {
            *coverage = (*coverage).max(Some(if runs.is_last { Coverage::AllRuns } else { Coverage::NewRuns }));
            runs.run_uids.iter().try_for_each(|uid| overlay.index(uid)).map(|()| None)
        }
        Part::Purge { purge, remember } => overlay.purge(&purge, remember).map(Some),
        Part::ExpireMeters(time) => overlay.expire_meters(time).map(|()| None),
        Part::Sweep(step) => overlay.sweep(*step).map(|()| None),
        Part::Discard(discard) => overlay.discard(&discard).map(Some),
        // The task that sends messages finds out by itself which notices are left.
        Part::Sent(sent) => {
            overlay.sent(&sent);
            Ok(None)
        }
    }
}
