//! Pauses and resumes workflows. Runs of a paused workflow that have not begun are parked. After the pause, they are
//! unparked in the order in which they were started: each gets a concurrency slot, a place in a queue, or a refusal.
//! Changes are parked in the same way while an objective holds them back.
//!
//! Pauses are decided here, in the order of group 0's log, not where runs are started. A leader that may not know of a
//! pause has its new runs ask group 0. An unnecessary request costs two commits. `actors::pauses` makes sure that no
//! run begins without asking if it may have to wait.
//!
//! - While a workflow is paused, none of its runs that have not begun is in a queue for a slot: the pause takes them
//!   out.
//! - An unparked run gets the answer that its request would have got without the pause. One command unparks [`AT_ONCE`]
//!   runs. While there are more, a new run is parked behind them. Any command of a parked run unparks the next ones, so
//!   the client that resumed the workflow need not repeat its command. The end of a pause tells all leaders to look for
//!   runs that are still parked.
//! - One command looks only at the first parked runs. If all of them were changes that an objective holds back, the runs
//!   after them would stay parked, too. So changes are parked behind all other runs ([`start_behind_others`]).
//! - There is no command that ends the hold of an objective, because it can end by the passing of time alone. So the
//!   leaders of parked changes check regularly, and ask again.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{RunUid, Timestamp};

use super::{
    SlotKey, SlotStatus, Switch,
    news::SlotGranted,
    slots::{self, Claim},
    switches,
};
use crate::{
    codec::CodecError,
    store::{
        StoreError,
        key::{Family, KeyWriter},
        reader::Reader,
    },
    system::{SYSTEM_GROUP, objectives, overlay::Overlay},
};

/// Maximum number of runs that one command unparks. The limit bounds the time that the command
/// takes.
pub(super) const AT_ONCE: usize = 1_000;
/// How far [`start_behind_others`] moves a start, in milliseconds: further than any two starts are apart.
const BEHIND_OTHERS: i64 = 1 << 62;

/// The time that a change has to name as its start when it asks for a concurrency slot, if an objective can hold it
/// back. It puts the change behind all parked runs that are no changes, and keeps the order of the changes.
///
/// The leader of the run's shard decides this, not group 0, because replicas with older programs would decide otherwise.
pub fn start_behind_others(started_at: Timestamp) -> Timestamp {
    Timestamp(started_at.0.saturating_add(BEHIND_OTHERS))
}

/// Pauses a workflow, and parks its runs that have not begun. Returns false if the workflow was
/// already paused.
pub(super) fn pause(
    overlay: &mut Overlay<'_>,
    time: Timestamp,
    namespace: &str,
    workflow: &str,
    switch: Switch,
    granted: &mut Vec<SlotGranted>,
) -> Result<bool, StoreError> {
    if !switches::set(overlay, switches::paused_workflow_key(namespace, workflow), true, switch)? {
        return Ok(false);
    }
    for uid in slots::waiters(overlay, namespace, workflow)? {
        if let Some(claim) = slots::claim(overlay, uid)?.filter(|claim| claim.begins.is_some()) {
            slots::leave(overlay, &claim, time, granted)?;
            park(overlay, time, claim);
        }
    }
    Ok(true)
}

/// Resumes a workflow, and unparks the first of its parked runs. Returns whether the workflow was
/// paused, and whether more runs are parked.
pub(super) fn resume(
    overlay: &mut Overlay<'_>,
    time: Timestamp,
    namespace: &str,
    workflow: &str,
    granted: &mut Vec<SlotGranted>,
) -> Result<(bool, bool), StoreError> {
    let changed = end(overlay, namespace, workflow)?;
    Ok((changed, let_in(overlay, time, namespace, workflow, granted)?))
}

/// Ends the pause of a workflow, but unparks no runs: they ask again by themselves. Returns false
/// if the workflow was not paused.
pub(super) fn end(overlay: &mut Overlay<'_>, namespace: &str, workflow: &str) -> Result<bool, StoreError> {
    switches::set(overlay, switches::paused_workflow_key(namespace, workflow), false, Switch::default())
}

/// Decides whether a run that has not begun must be parked when it asks for a concurrency slot. If nothing holds it
/// back, earlier parked runs of the workflow are unparked first.
pub(super) fn holds_back(
    overlay: &mut Overlay<'_>,
    time: Timestamp,
    wanted: &Claim,
    granted: &mut Vec<SlotGranted>,
) -> Result<bool, StoreError> {
    let SlotKey { namespace, workflow, .. } = &wanted.key;
    let paused = overlay.get(&switches::paused_workflow_key(namespace, workflow))?.is_some();
    let waits = paused || wanted.change && objectives::holding_changes(overlay, namespace, time)?.is_some();
    Ok(waits || let_in(overlay, time, namespace, workflow, granted)?)
}

/// Parks a run that neither has a concurrency slot nor waits for one.
pub(super) fn park(overlay: &mut Overlay<'_>, time: Timestamp, mut claim: Claim) {
    claim.status = SlotStatus::Parked;
    claim.run.since = time;
    claim.place = 0;
    overlay.put(place_key(&claim), Bytes::new());
    slots::put_claim(overlay, &claim);
}

/// Removes a run from the parked runs.
pub(super) fn leave(overlay: &mut Overlay<'_>, claim: &Claim) {
    overlay.delete(place_key(claim));
}

/// Unparks the oldest parked runs, except for changes that an objective holds back. Returns true if more runs are
/// parked, and some of them may begin.
fn let_in(
    overlay: &mut Overlay<'_>,
    time: Timestamp,
    namespace: &str,
    workflow: &str,
    granted: &mut Vec<SlotGranted>,
) -> Result<bool, StoreError> {
    let mut first = line(overlay, namespace, workflow, AT_ONCE + 1)?;
    let more = first.len() > AT_ONCE;
    first.truncate(AT_ONCE);
    let (mut changes_wait, mut held) = (None, 0);
    for uid in first {
        let Some(claim) = slots::claim(overlay, uid)? else { continue };
        if claim.change {
            let waits = match changes_wait {
                Some(known) => known,
                None => objectives::holding_changes(overlay, namespace, time)?.is_some(),
            };
            changes_wait = Some(waits);
            if waits {
                held += 1;
                continue;
            }
        }
        leave(overlay, &claim);
        let claim = slots::enter(overlay, time, claim, granted)?;
        // The run may have a concurrency slot, a refusal, or runs to replace, so its leader is notified. If the run
        // only waits in the queue now, the notice has no effect.
        granted.push(SlotGranted { key: claim.key, run: claim.run });
    }
    // If an objective holds back all of these runs, a new run that is no change need not wait behind them.
    Ok(more && held < AT_ONCE)
}

/// How many runs of a workflow are parked, counted up to `most`.
pub(in crate::system) fn count(reader: &(impl Reader + ?Sized), namespace: &str, workflow: &str, most: usize) -> Result<usize, StoreError> {
    Ok(line(reader, namespace, workflow, most)?.len())
}

/// The parked runs of a workflow, in the order of their start; at most `limit`.
fn line(reader: &(impl Reader + ?Sized), namespace: &str, workflow: &str, limit: usize) -> Result<Vec<RunUid>, StoreError> {
    let range = prefix(namespace, workflow).range();
    let parts = range.0.len() + 8;
    let mut uids = Vec::new();
    if limit == 0 {
        return Ok(uids);
    }
    reader.visit(&range, |key, _| {
        let uid = key.get(parts..).and_then(RunUid::from_bytes);
        uids.push(uid.ok_or(CodecError::Length { what: "place of a parked run", expected: parts + 16, actual: key.len() })?);
        Ok(if uids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(uids)
}

fn prefix(namespace: &str, workflow: &str) -> KeyWriter {
    KeyWriter::new(SYSTEM_GROUP, Family::ParkedRun, 64).text(namespace).text(workflow)
}

fn place_key(claim: &Claim) -> Bytes {
    prefix(&claim.key.namespace, &claim.key.workflow).time(claim.begins.unwrap_or_default()).uid(claim.run.uid).finish()
}
