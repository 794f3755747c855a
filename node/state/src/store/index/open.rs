//! An index of runs with queued or leased steps, which a new leader hands to its dispatcher.
//!
//! `[group]'O'[uid]` -> nothing. Written when the run gets its first queued or leased step, deleted
//! when it has none left. While a run goes from one task to the next, the index does not change.
//! Which steps are queued or leased is read from the states of the steps.
//!
//! Older versions did not count open steps. They wrote `[group]'O'[uid][step]` for each of them;
//! the next change of the run replaces these entries.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{RunStatus, RunUid, StepId, StepState, StepStatus, Timestamp};
use quorus_raft::GroupId;

use crate::store::{
    StoreError, digest, head, info,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
    step, unless_damaged,
};

/// A queued or leased step, and what a leader needs to know about its run.
#[derive(Clone, Debug, PartialEq)]
pub struct OpenStep {
    /// Uid of the run.
    pub uid: RunUid,
    /// Namespace of the run.
    pub namespace: String,
    /// Id of the run.
    pub run_id: String,
    /// Digest of the workflow definition that the run's plan is compiled from.
    pub digest: [u8; 32],
    /// True if the run is paused: no step may begin a new attempt.
    pub paused: bool,
    /// True if the run needs attention or has used up its budget: only compensations and
    /// `on_attention` steps may begin new attempts.
    pub held: bool,
    /// When the run started.
    pub started_at: Timestamp,
    /// Number of its steps that have ended.
    pub steps_ended: u32,
    /// Id of the queued or leased step.
    pub step: StepId,
    /// State of the queued or leased step. A damaged value is empty here. The run's actor meets the damage before it builds a task.
    pub state: StepState,
}

/// Returns true for queued and leased steps, which a new leader hands to its dispatcher.
pub(crate) fn is_open(step: &StepState) -> bool {
    matches!(step.status, StepStatus::Queued | StepStatus::Leased)
}

pub(crate) fn key(group: GroupId, uid: RunUid) -> Bytes {
    KeyWriter::new(group, Family::Open, 16).uid(uid).finish()
}

/// Returns the keys that older versions wrote for single steps of a run.
pub(crate) fn entries_of_steps(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Vec<Bytes>, StoreError> {
    let own = key(group, uid);
    let mut keys = Vec::new();
    reader.visit(&KeyWriter::new(group, Family::Open, 16).uid(uid).range(), |key, _| {
        if key != own {
            keys.push(Bytes::copy_from_slice(key));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(keys)
}

/// Visits the queued and leased steps of the runs following `after`, run by run. With `skips_damaged`, a damaged row ends
/// only the visit of its run.
pub(crate) fn visit(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    after: Option<RunUid>,
    skips_damaged: bool,
    mut visit: impl FnMut(OpenStep) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let (first, end) = KeyWriter::new(group, Family::Open, 0).range();
    let from = after.map_or(first, |after| KeyWriter::new(group, Family::Open, 16).uid(after).range().1);
    if from >= end {
        return Ok(());
    }
    let mut visit_run = |uid: RunUid| -> Result<ControlFlow<()>, StoreError> {
        let info = info::get(reader, group, uid)?.ok_or(StoreError::Missing { what: "info", uid })?;
        let (head, _) = head::get(reader, group, uid)?.ok_or(StoreError::Missing { what: "head", uid })?;
        let digest = *digest(&info, &head);
        let paused = head.paused_by.is_some();
        let held = head.status == RunStatus::NeedsAttention || head.spent.is_some();
        let mut flow = ControlFlow::Continue(());
        step::visit(reader, group, uid, |step, row| {
            if is_open(&row.0) {
                let state = match unless_damaged(step::with_values(reader, group, uid, row))? {
                    Some(state) => state,
                    None => step::row(reader, group, uid, &step)?.ok_or(StoreError::Missing { what: "step", uid })?.0,
                };
                let (namespace, run_id) = (info.namespace.clone(), info.run_id.clone());
                flow = visit(OpenStep {
                    uid,
                    namespace,
                    run_id,
                    digest,
                    paused,
                    held,
                    started_at: head.started_at,
                    steps_ended: head.steps_ended,
                    step,
                    state,
                });
            }
            Ok(flow)
        })?;
        Ok(flow)
    };
    let mut last = None;
    reader.visit(&(from, end), |key, _| {
        let uid = KeyReader::new(key)?.uid()?;
        if last.replace(uid) == Some(uid) {
            return Ok(ControlFlow::Continue(()));
        }
        match visit_run(uid) {
            Err(error) if skips_damaged && error.is_damage() => {
                tracing::error!(shard = group, %uid, ?error, "the tasks of a damaged run wait until a good replica leads");
                Ok(ControlFlow::Continue(()))
            }
            flow => flow,
        }
    })
}
