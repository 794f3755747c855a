//! Backfills: the range of times that a user asks for, the ids of their runs, and how they are cancelled.
//!
//! A schedule stores only the ids of its active runs. So the id of a run says which backfill started it.

use quorus_engine::Timestamp;
use quorus_language::calendar_day;
use quorus_node_request::{
    definitions::{
        resource::short_hash,
        timing::{Timing, stamp},
    },
    wire::from_proto,
    wire::{RequestContext, errors, to_proto::time},
};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{ScheduleKey, SystemAnswer};
use quorus_proto::{
    log::{DecideFirings, Firing, FiringCause, FiringStatus, Principal, ScheduleRange, StoredSchedule, schedule_changed::Verdict},
    v1::{BackfillScheduleRequest, CancelBackfillRequest, CancelBackfillResponse},
};
use tonic::Status;

use super::{decide::reason, driver, firing};

/// Maximum number of firings that one backfill can make.
pub const TIMES_MAX: u64 = 10_000;

/// The id of a backfill. It is the same if the request is repeated.
pub fn id(request_id: &str) -> String {
    format!("b{:.12}", short_hash(&[request_id]))
}

/// The id of the run that a backfill starts for a nominal time.
pub(super) fn run_id(schedule: &str, nominal: Timestamp, backfill: &str) -> String {
    format!("{schedule}-{}-{backfill}", stamp(nominal))
}

/// The id of the backfill that a run of a schedule belongs to. `None` if the clock or a person fired the schedule.
pub(super) fn of_run<'a>(schedule: &str, run_id: &'a str) -> Option<&'a str> {
    let (nominal, backfill) = run_id.strip_prefix(schedule)?.strip_prefix('-')?.split_once('-')?;
    nominal.ends_with('Z').then_some(backfill)
}

/// The range that a request asks for: the times after the first timestamp, and up to the second one.
///
/// # Errors
/// The field with a mistake, and the mistake.
pub fn range(timing: &Timing, request: &BackfillScheduleRequest, now: Timestamp) -> Result<(Timestamp, Timestamp), (String, String)> {
    let wrong = |field: &str, message: &str| (field.to_owned(), message.to_owned());
    let day = |field: &str, text: &str| calendar_day(text).ok_or_else(|| wrong(field, "is not a date such as 2026-12-24"));
    let from = match (&request.from, request.from_day.as_str()) {
        (Some(from), "") => from_proto::time(from),
        (None, text) if !text.is_empty() => timing.begin_of_day(day("from_day", text)?),
        _ => return Err(wrong("from", "exactly one of `from` and `from_day` is required")),
    };
    let until = match (&request.until, request.until_day.as_str()) {
        (Some(until), "") => from_proto::time(until),
        (None, text) if !text.is_empty() => {
            let day = day("until_day", text)?;
            let end = Timestamp(timing.begin_of_day(day + 1).0 - 1);
            if timing.begin_of_day(day) <= now { end.min(now) } else { end }
        }
        _ => return Err(wrong("until", "exactly one of `until` and `until_day` is required")),
    };
    if until > now {
        return Err(wrong("until", "is in the future; what is to come fires by itself"));
    }
    if from > until {
        return Err(wrong("until", "is before `from`"));
    }
    Ok((Timestamp(from.0.saturating_sub(1)), until))
}

/// Stops the backfills that a request names. This node's replica of group 0 must be up to date.
pub async fn cancel(
    context: &ServiceContext,
    request_context: &RequestContext,
    request: &CancelBackfillRequest,
    by: Principal,
) -> Result<CancelBackfillResponse, Status> {
    let (system, key) = (&context.system, ScheduleKey::new(&request.namespace, &request.name));
    while let Some(state) = system.schedule(&key).map_err(|error| errors::internal(&error))? {
        let (_, waiting) = firing::on_their_way(system, &key, &state).map_err(|error| errors::internal(&error))?;
        // A backfill can be stopped even if this version can't read the definition. Only its times are not known then.
        let timing = system.schedule_definition(state.definition.clone()).ok().map(|(_, definition)| definition.timing);
        let cancel = Cancel { schedule: &key.name, id: &request.id, by: &by, now: context.clock.now() };
        let (record, answer) = cancel.decide(timing.as_ref(), &state, waiting);
        if request.dry_run || answer.ids.is_empty() {
            return Ok(answer);
        }
        match context.port.propose_for(request_context, &driver::recorded(&key, record.clone())).await? {
            SystemAnswer::Schedule(changed) if changed.verdict() == Verdict::Changed => {
                driver::count(&record);
                return Ok(answer);
            }
            // The schedule was changed in the meantime, and nothing was recorded.
            _ => context.port.read_barrier().await?,
        }
    }
    Ok(CancelBackfillResponse::default())
}

/// A request to stop backfills.
pub(super) struct Cancel<'a> {
    pub(super) schedule: &'a str,
    /// The id of one backfill. Empty for all.
    pub(super) id: &'a str,
    pub(super) by: &'a Principal,
    pub(super) now: Timestamp,
}

impl Cancel<'_> {
    /// The decision that ends the backfills. The remaining times of each become one skipped firing.
    pub(super) fn decide(
        &self,
        timing: Option<&Timing>,
        state: &StoredSchedule,
        waiting: Option<Firing>,
    ) -> (DecideFirings, CancelBackfillResponse) {
        let is_meant = |id: &&str| self.id.is_empty() || *id == self.id;
        let mut record = DecideFirings { expected_version: state.version, decided_until_ms: state.decided_until_ms, ..Default::default() };
        let mut ids = Vec::new();
        for range in state.backfills.iter().filter(|range| is_meant(&range.id.as_str())) {
            record.firings.extend(timing.and_then(|timing| self.remaining(timing, range)));
            record.backfills.push(ScheduleRange { done_until_ms: range.until_ms, ..range.clone() });
            ids.push(range.id.clone());
        }
        if let Some(firing) = waiting
            && let Some(id) = of_run(self.schedule, &firing.run_id).filter(is_meant).map(str::to_owned)
        {
            record.updates.push(self.skipped(firing, &id));
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        let skipped = record.firings.iter().chain(&record.updates).map(|firing| firing.count).sum();
        (record, CancelBackfillResponse { ids, skipped })
    }

    /// One firing for all times of a range that are not decided yet. `None` if there are none.
    fn remaining(&self, timing: &Timing, range: &ScheduleRange) -> Option<Firing> {
        let done = Timestamp(range.done_until_ms);
        let (first, (last, count)) = timing.after(done).zip(timing.span(done, Timestamp(range.until_ms), TIMES_MAX))?;
        let firing = Firing {
            scheduled_at: Some(time(first)),
            skipped_until: (last > first).then(|| time(last)),
            count,
            cause: FiringCause::Backfill.into(),
            decided_at: Some(time(self.now)),
            requested_by: range.principal.clone(),
            overlap: range.overlap,
            ..Firing::default()
        };
        Some(self.skipped(firing, &range.id))
    }

    fn skipped(&self, firing: Firing, id: &str) -> Firing {
        let by = if self.by.subject.is_empty() { "somebody" } else { self.by.subject.as_str() };
        let message = format!("{by} stopped backfill {id}");
        Firing { status: FiringStatus::Skipped.into(), reason: reason::CANCELLED.to_owned(), message, ..firing }
    }
}
