//! Reads what the removal of a run has to know, even if a part of the run is damaged.
//!
//! The keys of a run's index entries follow from its head and its info. Both also follow from its history, which replaces a damaged row.
//!
//! Invariant: a leader proposes no removal for which it can't read these, or the entry of the run id. Such a record would stop its
//! replica, which may be the only one.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::{Parent, RunHead, RunInfo, RunUid, Timestamp};
use quorus_proto::log;

use super::{
    place::{self, PlaceIndex},
    rebuilt,
};
use crate::{
    codec::{self, HeadNotes},
    store::{ShardStore, StoreError, head, id, info, key::Family, neighbours::first_rows, payload, reader::Reader, unless_damaged},
};

/// What a leader knows of a run that it wants to remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovableRun {
    /// Uid of the run.
    pub uid: RunUid,
    /// Sequence of its last event.
    pub seq: u64,
    /// `None` if the run is open.
    pub ended_at: Option<Timestamp>,
    /// The parent, if this is a child run.
    pub parent: Option<Parent>,
    /// What it counts for among the stored bytes of its namespace.
    pub counted_bytes: u64,
    /// True if its head is damaged, so that all this comes from its history.
    pub is_rebuilt: bool,
}

impl RemovableRun {
    /// The part of a record that removes the run.
    pub fn removal(&self) -> log::PurgeRun {
        let run_uid = Bytes::copy_from_slice(&self.uid.to_bytes());
        log::PurgeRun { run_uid, expected_seq: self.seq, counted_bytes: Some(self.counted_bytes) }
    }

    fn of(uid: RunUid, (head, notes): (RunHead, HeadNotes), is_rebuilt: bool) -> Self {
        let ended_at = head.ended_at.filter(|_| head.status.is_final());
        Self { uid, seq: head.seq, ended_at, parent: head.parent, counted_bytes: notes.history_bytes.unwrap_or(0), is_rebuilt }
    }
}

impl ShardStore {
    /// Reads what the removal of a run needs. `None` if there is no such run.
    ///
    /// # Errors
    /// If this replica could not apply the removal.
    pub fn removable(&self, uid: RunUid) -> Result<Option<RemovableRun>, StoreError> {
        let run = match unless_damaged(head::get(self.disk(), self.group(), uid))? {
            Some(stored) => stored.map(|head| RemovableRun::of(uid, head, false)),
            None => self.rebuild_head(uid)?.map(|head| RemovableRun::of(uid, head, true)),
        };
        if let Some(info) = self.info_without_input(uid)? {
            self.current_uid(&info.namespace, &info.run_id)?;
        }
        self.has_outbox_entry(uid)?;
        Ok(run)
    }

    /// Returns those of the runs that have nothing left to deliver, ordered by uid. A run that is too damaged to be removed is logged and
    /// left out.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn without_deliveries(&self, mut uids: Vec<RunUid>) -> Result<Vec<RemovableRun>, StoreError> {
        uids.sort_unstable();
        let mut scanned = unless_damaged(self.scan_without_deliveries(&uids))?.unwrap_or_default();
        let read = |uid| -> Result<_, StoreError> {
            let run = self.removable(uid)?;
            Ok(if self.has_outbox_entry(uid)? || self.is_followed(uid)? { None } else { run })
        };
        let mut runs = Vec::with_capacity(uids.len());
        for uid in uids {
            match scanned.remove(&uid).map_or_else(|| read(uid), |run| Ok(Some(run))) {
                Err(error) if error.is_damage() => {
                    tracing::error!(shard = self.group(), %uid, ?error, "an expired run is kept until a good replica leads");
                }
                run => runs.extend(run?),
            }
        }
        Ok(runs)
    }

    /// The same with a few scans, for those of the runs that are neighbours.
    fn scan_without_deliveries(&self, uids: &[RunUid]) -> Result<BTreeMap<RunUid, RemovableRun>, StoreError> {
        let read = |family| first_rows(self.disk(), self.group(), family, uids);
        // A delivery that is added after the head was read changes the sequence.
        let (heads, mut infos, owed, notices) = (read(Family::Head)?, read(Family::Info)?, read(Family::Owed)?, read(Family::Notice)?);
        let (mut runs, mut ids) = (BTreeMap::new(), Vec::new());
        for (uid, head) in heads.into_iter().filter(|(uid, _)| owed.get(uid) == Some(&None) && notices.get(uid) == Some(&None)) {
            let Some((head, info)) = head.zip(infos.remove(&uid).flatten()) else { continue };
            let info = codec::decode_info(info)?;
            ids.push(id::key(self.group(), &info.namespace, &info.run_id));
            runs.insert(uid, RemovableRun::of(uid, codec::decode_head(head)?, false));
        }
        id::get_many(self.disk(), &ids)?;
        Ok(runs)
    }

    fn has_outbox_entry(&self, uid: RunUid) -> Result<bool, StoreError> {
        let mut has_entry = false;
        self.disk().visit(&place::range_of_run(self.group(), PlaceIndex::Owed, uid), |_, _| {
            has_entry = true;
            Ok(ControlFlow::Break(()))
        })?;
        Ok(has_entry)
    }

    /// Returns the part of a run that never changes. Its input is not read.
    ///
    /// # Errors
    /// If neither its row nor the first event can be read.
    pub fn info_without_input(&self, uid: RunUid) -> Result<Option<RunInfo>, StoreError> {
        info::get(self.disk(), self.group(), uid)
    }

    /// Folds the history of a run. The notes are only good for a removal: they claim each row that the run could have.
    pub(crate) fn rebuild_head(&self, uid: RunUid) -> Result<Option<(RunHead, HeadNotes)>, StoreError> {
        let run = rebuilt::run(self.disk(), self.group(), uid)?;
        let mut bytes = run.bytes;
        let values = (payload::value_key(self.group(), uid, 0), payload::value_key(self.group(), uid, u32::MAX));
        // Only the leader uses the sum, so replicas agree even if it lacks a damaged value.
        unless_damaged(self.disk().visit(&values, |_, value| {
            bytes += value.len() as u64;
            Ok(ControlFlow::Continue(()))
        }))?;
        let notes = HeadNotes { history_bytes: Some(bytes), indexed: true, values: u32::MAX, ..HeadNotes::default() };
        Ok((run.head.seq > 0).then_some((run.head, notes)))
    }
}
