//! Before another definition replaces the current one, the current one decides about every nominal
//! time that has come.
//!
//! Group 0 counts all times before the change as decided. Without this step, times that are due but
//! not recorded, or that wait for their jitter, would be lost: without a run, and without a reason
//! in the history.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quorus_engine::Timestamp;
use quorus_node_request::wire::errors;
use quorus_node_service::ServiceContext;
use quorus_node_state::system::ScheduleKey;
use quorus_raft::{Group, ProposeError};
use tonic::{Code, Status};

use super::{
    decide::{self, DecisionInput},
    driver, firing,
};

/// Decides about all firings that are due by the current definition of a schedule, before a new definition replaces
/// it. Does nothing if the current definition already has the digest `digest`. Returns the time from which the new
/// definition applies; `None` if this node does not lead group 0.
pub async fn settle(context: &Arc<ServiceContext>, group: &Group, key: &ScheduleKey, digest: &[u8]) -> Option<Result<Timestamp, Status>> {
    let leadership = *group.leadership().borrow();
    // This replica must have everything that earlier leaders recorded, and the clock must be right,
    // so that no firing is early.
    if !leadership.here || context.clock_bound.is_outside() || group.read_barrier().await.is_err() {
        return None;
    }
    let now = context.clock.now();
    loop {
        let state = match context.system.schedule(key) {
            Ok(Some(state)) if state.digest != digest => state,
            Ok(_) => return Some(Ok(now)),
            Err(error) => return Some(Err(errors::internal(&error))),
        };
        // If this version can't read the definition, it knows none of its times, either.
        let Ok((_, definition)) = context.system.schedule_definition(state.definition.clone()) else { return Some(Ok(now)) };
        if definition.timing.after(Timestamp(state.decided_until_ms)).is_none_or(|next| next > now) {
            return Some(Ok(now));
        }
        let (starting, waiting) = match firing::on_their_way(&context.system, key, &state) {
            Ok(firings) => firings,
            Err(error) => return Some(Err(errors::internal(&error))),
        };
        let ended = if decide::asks_for_runs(&definition, &state, now) {
            // A guess could skip a time for a run that has ended.
            let Some(ended) = firing::ended(context, key, &state.active_runs).await else { return Some(Err(runs_unknown(key))) };
            ended
        } else {
            BTreeSet::new()
        };
        let refusal = firing::owned(key, &state).decide(context).err();
        let (name, waiting) = (&key.name, waiting.as_ref());
        let input = DecisionInput {
            name,
            definition: &definition,
            state: &state,
            starting: &starting,
            waiting,
            ended: &ended,
            now,
            replaced: true,
            refusal: refusal.as_ref().map(Status::message),
        };
        let Some(record) = decide::decide(&input).record else { return Some(Ok(now)) };
        driver::count(&record);
        firing::report_refusals(context, key, &state, &record);
        let command = driver::recorded(key, record).encode(now, context.system.format());
        // If the schedule was changed in the meantime, nothing was recorded. The next round reads
        // the new state.
        match group.propose(leadership.term, command).await {
            Ok(_) => {}
            Err(ProposeError::NotLeader { .. }) => return None,
            Err(_) => return Some(Err(errors::outcome_unknown())),
        }
    }
}

fn runs_unknown(key: &ScheduleKey) -> Status {
    let message = format!(
        "schedule {} was not changed: a time is due, and the shard of its last run does not answer; see `quorus cluster status`",
        key.name
    );
    errors::retry_later(Code::Unavailable, errors::reason::NO_LEADER, message, Duration::from_millis(200))
}
