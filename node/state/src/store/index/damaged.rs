//! Finds and names the runs that have damaged rows. The disk does not tell the key of a row that it can't read.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{RunHead, RunUid};

use super::{
    list::{self, RunSummary},
    listed::ListIndex,
    open, rebuilt,
    search::Field,
};
use crate::{
    codec::HeadNotes,
    store::{
        ShardStore, StoreError,
        key::{Family, KeyReader, KeyWriter},
        neighbours::between,
        payload::{self, PayloadKind},
        reader::Reader,
    },
};

/// The number of runs that one call reads.
const READ_AT_ONCE: usize = 32;

impl ShardStore {
    /// Reads all rows of some runs. Returns an error for each damaged one, and the `from` of the next call if there are more runs.
    ///
    /// # Errors
    /// If the index of the runs can't be read.
    pub fn damaged_runs(&self, from: Option<Bytes>) -> Result<(Vec<StoreError>, Option<Bytes>), StoreError> {
        // This index has all runs and no values, so it needs no blob file.
        let (first, end) = KeyWriter::new(self.group(), Family::WorkflowRun, 0).range();
        let (mut damaged, mut next, mut read) = (Vec::new(), None, 0);
        self.disk().visit(&(from.unwrap_or(first), end), |key, _| {
            if read == READ_AT_ONCE {
                next = Some(Bytes::copy_from_slice(key));
                return Ok(ControlFlow::Break(()));
            }
            read += 1;
            let mut parts = KeyReader::new(key)?;
            let (namespace, _workflow, started_at, uid) = (parts.text()?, parts.text()?, parts.time_reversed()?, parts.uid()?);
            match self.read_rows(uid, &ListIndex::List.key(self.group(), &namespace, started_at, uid)) {
                Err(error) if error.is_damage() => damaged.push(self.name_damaged(uid, error)),
                other => other?,
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((damaged, next))
    }

    fn read_rows(&self, uid: RunUid, list_key: &[u8]) -> Result<(), StoreError> {
        for family in [Family::Info, Family::Head, Family::Step, Family::Signal, Family::Payload, Family::History] {
            self.disk().visit(&between(self.group(), family, uid, uid), |_, _| Ok(ControlFlow::Continue(())))?;
        }
        Reader::read(self.disk(), list_key)?;
        Ok(())
    }

    /// Like [`Self::run_summary`], but the history replaces a damaged head. No record may follow from the result, because this
    /// replica could not apply it.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn shown_summary(&self, uid: RunUid) -> Result<Option<RunSummary>, StoreError> {
        list::shown(&*self.disk().view(), self.group(), uid).map_err(|error| self.name_damaged(uid, error))
    }

    /// The `history_bytes` that a decision must have if the head of its run is damaged; otherwise `None`.
    ///
    /// # Errors
    /// If this replica could not apply the decision.
    pub fn rebuilt_bytes(&self, uid: RunUid) -> Result<Option<u64>, StoreError> {
        let Some(run) = self.removable(uid)?.filter(|run| run.is_rebuilt) else { return Ok(None) };
        self.exact_head(uid)?;
        Ok(Some(run.counted_bytes))
    }

    /// Computes the stored head of a run and its notes, except `history_bytes`.
    pub(crate) fn exact_head(&self, uid: RunUid) -> Result<Option<(RunHead, HeadNotes)>, StoreError> {
        let (disk, group) = (self.disk(), self.group());
        let Some(info) = self.info_without_input(uid)? else { return Ok(None) };
        let run = rebuilt::run(disk, group, uid)?;
        let has = |key: Bytes| Reader::read(disk, &key).map(|row| row.is_some());
        let steps_open: u32 = run.steps.values().map(|(state, _)| u32::from(open::is_open(state))).sum();
        let notes = HeadNotes {
            has_output: has(payload::key(group, uid, PayloadKind::Output))?,
            steps_open: open::entries_of_steps(disk, group, uid)?.is_empty().then_some(steps_open),
            history_bytes: None,
            indexed: has(ListIndex::Search(Field::RunId, &info.run_id).key(group, &info.namespace, run.head.started_at, uid))?,
            values: run.values,
        };
        Ok(Some((run.head, notes)))
    }

    /// Adds the name of the run and the remedy to an error of damage.
    pub(crate) fn name_damaged(&self, uid: RunUid, error: StoreError) -> StoreError {
        if !error.is_damage() {
            return error;
        }
        let info = self.info_without_input(uid).ok().flatten();
        let run = info.map_or_else(|| uid.to_string(), |info| format!("{}/{}", info.namespace, info.run_id));
        let remedy = match self.removable(uid) {
            Ok(Some(removable)) if removable.ended_at.is_some() => "remove it with `quorus runs purge`, or restore a backup",
            Ok(_) if self.load_without_values(uid).is_ok() => {
                "remove it with `quorus runs terminate` and `quorus runs purge`, or restore a backup"
            }
            _ => "it can't be removed: leave it, or restore a backup",
        };
        StoreError::DamagedRun { run, remedy, source: Box::new(error) }
    }
}
