//! Computes damaged rows of a run again from its history.
//!
//! The failed read has reported the damage, so the replica is still replaced if a good one exists.
//!
//! Invariant: an info, a step or a signal equals the stored row, so records may be applied to it. For a head, the record must
//! bring the bytes of the history, because nothing else tells whether the run counts for a quota.

use std::{collections::BTreeMap, convert::Infallible, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::{EventKind, Payload, RunHead, RunInfo, RunUid, SignalKey, SignalState, StateMut, StepId, StepState, fold};
use quorus_raft::GroupId;

use crate::{
    codec::{StepValues, ValueAt},
    store::{StoreError, history, reader::Reader},
};

/// The rows of a run, without the data of their values.
#[derive(Default)]
pub(crate) struct Rebuilt {
    /// Its sequence is 0 if there is no such run.
    pub(crate) head: RunHead,
    pub(crate) steps: BTreeMap<StepId, (StepState, StepValues)>,
    pub(crate) signals: BTreeMap<SignalKey, SignalState>,
    /// The bytes of the history's chunks.
    pub(crate) bytes: u64,
    /// The number of rows with values.
    pub(crate) values: u32,
}

/// Folds the history of a run.
pub(crate) fn run(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Rebuilt, StoreError> {
    note(group, uid);
    let mut run = Rebuilt::default();
    // One byte stands for each value, and its address tells which. The map keeps the byte, so no other data gets that address.
    let mut places: BTreeMap<*const u8, (ValueAt, Bytes)> = BTreeMap::new();
    let placeholder = |at: ValueAt| {
        let data = Bytes::copy_from_slice(&[0]);
        places.insert(data.as_ptr(), (at, data.clone()));
        data
    };
    let bytes = history::visit_without_values(reader, group, uid, placeholder, |event| {
        let Ok(()) = fold(&mut run, &event);
        ControlFlow::Continue(())
    })?;
    let take_place = |payload: &mut Option<Payload>| -> Option<ValueAt> {
        let payload = payload.as_mut().filter(|payload| !payload.data.is_empty())?;
        let (at, _) = places.get(&payload.data.as_ptr())?;
        payload.data = Bytes::new();
        Some(*at)
    };
    for (state, values) in run.steps.values_mut() {
        *values = StepValues { input: take_place(&mut state.input), output: take_place(&mut state.output) };
    }
    run.values = places.values().map(|(at, _)| if let ValueAt::Row(number) = at { *number } else { 0 }).max().unwrap_or(0);
    (run.head.output, run.bytes) = (None, bytes);
    Ok(run)
}

/// The info in the first event of a run, without its input.
pub(crate) fn info(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<RunInfo>, StoreError> {
    note(group, uid);
    let (mut info, empty) = (None, |_: ValueAt| Bytes::new());
    history::visit_without_values(reader, group, uid, empty, |event| {
        if let EventKind::RunStarted(started) = event.kind {
            info = Some(RunInfo { input: Payload::default(), ..*started });
        }
        ControlFlow::Break(())
    })?;
    Ok(info)
}

fn note(shard: GroupId, uid: RunUid) {
    tracing::warn!(shard, %uid, "a row of a run is damaged; its history is read instead");
}

impl StateMut for Rebuilt {
    type Error = Infallible;

    fn head(&mut self) -> Result<&mut RunHead, Infallible> {
        Ok(&mut self.head)
    }

    fn step(&mut self, id: &StepId) -> Result<&mut StepState, Infallible> {
        Ok(&mut self.steps.entry(id.clone()).or_default().0)
    }

    fn signal(&mut self, key: &SignalKey) -> Result<&mut SignalState, Infallible> {
        Ok(self.signals.entry(key.clone()).or_default())
    }
}
