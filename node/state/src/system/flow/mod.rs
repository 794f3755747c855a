//! Flow control in group 0: concurrency slots of workflows, limits, and pauses by operators.
//!
//! Reading order: [`slot`] (which runs hold a concurrency key or wait for it), [`slots`] (the rules), [`switches`]
//! (limits, paused queues, drained workers and paused workflows; there are few, so every node keeps all of them in
//! memory), [`parked`] (runs that wait for the end of their workflow's pause, or for an objective), [`meters`] (usage
//! of shared budgets), [`buckets`] (used tokens of rates), [`breakers`], [`news`] (how a node learns of changes), [`command`], [`codec`].
//!
//! | family | key | value |
//! |---|---|---|
//! | `slot key` | `[0]'k'[namespace 0][workflow 0][key]` | `log.StoredSlotKey`, while anybody holds it or waits |
//! | `slot place` | `[0]'e'[namespace 0][workflow 0][key 0][0 holds, 1 waits][place u64]` | run uid |
//! | `slot claim` | `[0]'c'[uid]` | `log.StoredSlotClaim`, until an hour after its end; since format 6, without its key after the end |
//! | `slot ended` | `[0]'z'[time][uid]` | empty |
//! | `limit` | `[0]'l'[name]` | `log.StoredLimit` |
//! | `paused queue` | `[0]'p'[queue]` | `log.StoredSwitch` |
//! | `drained worker` | `[0]'w'[name]` | `log.StoredSwitch` |
//! | `paused workflow` | `[0]'o'[namespace 0][workflow]` | `log.StoredSwitch` |
//! | `meter` | `[0]'U'` and the meter, as in the shards | `log.StoredMeter`, until two days after its end |
//! | `rate bucket` | `[0]'t'[limit 0][key]` | `log.RateBucket`, until the bucket is full |
//! | `breaker` | `[0]'9'[limit 0][key]` | `log.StoredBreaker`, until it closes; since format 6 |
//! | `parked run` | `[0]'f'[namespace 0][workflow 0][time of its start][uid]` | empty |

mod breakers;
mod buckets;
mod codec;
mod command;
mod meters;
mod news;
mod parked;
mod slot;
mod slots;
mod switches;

#[cfg(test)]
mod tests;

pub(super) use breakers::all as open_breakers;
pub(super) use buckets::{all as rate_buckets, empty_all as empty_rate_buckets};
pub(super) use codec::{answer_from_proto, answer_to_proto, command_from_proto, command_to_proto};
pub use command::{FlowAnswer, FlowCommand};
pub(super) use meters::{of_limit as used_of_limit, used};
pub(super) use news::FlowFeed;
pub use news::SlotNews;
pub(super) use parked::count as parked_runs;
pub use parked::start_behind_others;
use quorus_engine::Timestamp;
use quorus_raft::Index;
pub use slot::{SlotAnswer, SlotConflict, SlotKey, SlotRun, SlotStanding, SlotStatus, SlotUse};
pub(super) use slots::{clear_ended_keys, keys, line, replaced, standing, status};
pub use switches::{FlowState, StoredLimit, Switch};

use self::slots::Claim;
use super::overlay::Overlay;
use crate::{formats::Format, store::StoreError};

/// What the commands of one apply call have changed, for [`FlowFeed::publish`].
#[derive(Default)]
pub(super) struct Changes {
    granted: Vec<news::SlotGranted>,
    /// True if a part of [`FlowState`] has changed.
    pub(super) switched: bool,
    /// True if a pause has ended, but runs of the workflow are still parked.
    left_parked: bool,
}

impl Changes {
    /// Notes that a pause has ended. The leaders of runs that the pause took out of a queue don't know that these are
    /// parked. So if some still are, all leaders are told to look.
    fn pause_ended(&mut self, overlay: &Overlay<'_>, namespace: &str, workflow: &str) -> Result<(), StoreError> {
        self.switched = true;
        self.left_parked |= parked::count(overlay, namespace, workflow, 1)? > 0;
        Ok(())
    }
}

/// Ends the pause of a workflow that is deleted. Its parked runs ask again, and get their concurrency slots.
pub(super) fn end_pause(overlay: &mut Overlay<'_>, namespace: &str, workflow: &str, changes: &mut Changes) -> Result<(), StoreError> {
    if parked::end(overlay, namespace, workflow)? {
        changes.pause_ended(overlay, namespace, workflow)?;
    }
    Ok(())
}

/// Applies a command for flow control.
pub(super) fn apply(
    overlay: &mut Overlay<'_>,
    index: Index,
    time: Timestamp,
    format: Format,
    command: FlowCommand,
    changes: &mut Changes,
) -> Result<FlowAnswer, StoreError> {
    if format < Format::V6 {
        return carry_out(overlay, index, time, command, changes);
    }
    if matches!(&command, FlowCommand::ReportMeters { totals, .. } if totals.is_empty()) {
        crate::store::meter::expire(overlay, super::SYSTEM_GROUP, time)?;
    }
    let asking = match &command {
        FlowCommand::AcquireSlot { run, .. } => Some(run.uid),
        FlowCommand::ReleaseSlot { uid, .. } => Some(*uid),
        _ => None,
    };
    let earlier = changes.granted.len();
    let answer = carry_out(overlay, index, time, command, changes)?;
    // The news also name the parked runs that were refused.
    for uid in asking.into_iter().chain(changes.granted[earlier..].iter().map(|news| news.run.uid)) {
        slots::clear_key_if_ended(overlay, uid)?;
    }
    Ok(answer)
}

fn carry_out(
    overlay: &mut Overlay<'_>,
    index: Index,
    time: Timestamp,
    command: FlowCommand,
    changes: &mut Changes,
) -> Result<FlowAnswer, StoreError> {
    match command {
        FlowCommand::AcquireSlot { key, limit, version, run, on_conflict, begins, change } => {
            let wanted = Claim { key, run, status: SlotStatus::Waiting, place: 0, limit, version, on_conflict, begins, change };
            Ok(FlowAnswer::Slot(slots::acquire(overlay, time, wanted, &mut changes.granted)?))
        }
        FlowCommand::ReleaseSlot { uid, claim } => Ok(FlowAnswer::Slot(slots::release(overlay, time, uid, claim, &mut changes.granted)?)),
        FlowCommand::PutLimit { limit, principal } => {
            let changed = switches::put_limit(overlay, index, time, *limit, principal)?;
            changes.switched |= changed;
            Ok(FlowAnswer::Changed { changed, revision: index, more: false })
        }
        FlowCommand::DeleteLimit { name, principal: _ } => {
            let changed = switches::delete_limit(overlay, &name)?;
            changes.switched |= changed;
            Ok(FlowAnswer::Changed { changed, revision: index, more: false })
        }
        FlowCommand::SetQueuePaused { queue, on, principal, reason } => {
            let changed = switches::set(overlay, switches::paused_key(&queue), on, Switch { since: time, by: principal, reason })?;
            changes.switched |= changed;
            Ok(FlowAnswer::Changed { changed, revision: index, more: false })
        }
        FlowCommand::SetWorkflowPaused { namespace, workflow, on: true, principal, reason } => {
            let switch = Switch { since: time, by: principal, reason };
            let changed = parked::pause(overlay, time, &namespace, &workflow, switch, &mut changes.granted)?;
            changes.switched |= changed;
            Ok(FlowAnswer::Changed { changed, revision: index, more: false })
        }
        FlowCommand::SetWorkflowPaused { namespace, workflow, on: false, .. } => {
            let (changed, more) = parked::resume(overlay, time, &namespace, &workflow, &mut changes.granted)?;
            if changed {
                changes.pause_ended(overlay, &namespace, &workflow)?;
            }
            Ok(FlowAnswer::Changed { changed, revision: index, more })
        }
        FlowCommand::ReportMeters { shard, totals } => {
            let changed = meters::report(overlay, time, shard, totals)?;
            Ok(FlowAnswer::Changed { changed, revision: index, more: false })
        }
        FlowCommand::ReserveTokens { buckets } => {
            buckets::reserve(overlay, time, buckets)?;
            Ok(FlowAnswer::Changed { changed: true, revision: index, more: false })
        }
        FlowCommand::StoreBreakers { breakers } => {
            breakers::store(overlay, breakers)?;
            Ok(FlowAnswer::Changed { changed: true, revision: index, more: false })
        }
        FlowCommand::SetWorkerDrained { worker, on, principal, reason } => {
            let changed = switches::set(overlay, switches::drained_key(&worker), on, Switch { since: time, by: principal, reason })?;
            changes.switched |= changed;
            Ok(FlowAnswer::Changed { changed, revision: index, more: false })
        }
    }
}
