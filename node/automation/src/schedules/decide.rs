//! Decides which firings of a schedule start, wait or are skipped now. Depends only on the
//! schedule's state, the time, and which of its runs have ended.
//!
//! Nominal times are decided in order, and each exactly once. A firing starts its run, waits for an
//! earlier run, or is skipped for a reason. Times that were missed, or that fall into a pause, are
//! recorded as ranges. So a long pause is one entry in the history.
//!
//! Backfills never hold other firings up: those ignore the runs of backfills, and always find room. The firings of a
//! backfill apply their overlap policy to all runs of the schedule.

use std::collections::BTreeSet;

use quorus_engine::Timestamp;
use quorus_node_request::{
    definitions::{resource::short_hash, schedule::Definition, timing::stamp},
    wire::{
        errors,
        to_proto::{stored_principal, time},
    },
};
use quorus_proto::{
    log::{DecideFirings, Firing, FiringCause, FiringStatus, OverlapPolicy, ScheduleRange, StoredPause, StoredSchedule},
    v1::Principal,
};
use quorus_text::cut;

use super::backfill;

/// How many firings may be `starting` at a time. Further ones are decided later.
const STARTING_MAX: usize = 100;
/// How many of those places backfills leave to other firings.
const ROOM_KEPT: usize = 20;
/// How many nominal times one decision handles at most. The next decision handles the rest.
const TIMES_MAX: u64 = 5000;

/// A longer message is cut before it is recorded with a firing, in characters.
pub(crate) const MESSAGE_CHARS_MAX: usize = 500;

/// Why a firing was skipped. These texts are recorded.
pub(crate) mod reason {
    /// An earlier run had not ended.
    pub(crate) const OVERLAP: &str = "overlap";
    /// An earlier run had not ended, and another firing was already waiting for its end.
    pub(crate) const BUFFER_FULL: &str = "buffer_full";
    /// The firing was waiting, and a newer one has replaced it.
    pub(crate) const SUPERSEDED: &str = "superseded";
    /// The schedule was paused at the nominal time.
    pub(crate) const PAUSED: &str = "paused";
    /// The firing was late by more than the catch-up window.
    pub(crate) const MISSED: &str = "missed";
    /// The definition was replaced while too many firings were `starting`.
    pub(crate) const REPLACED: &str = "replaced";
    /// The backfill was cancelled before this time had its turn.
    pub(crate) const CANCELLED: &str = "cancelled";
}

/// All data that a decision about a schedule depends on.
pub struct DecisionInput<'a> {
    pub name: &'a str,
    pub definition: &'a Definition,
    pub state: &'a StoredSchedule,
    /// The firings with the status `starting`.
    pub(crate) starting: &'a [Firing],
    /// The firing with the status `waiting`.
    pub waiting: Option<&'a Firing>,
    /// The ids of the active runs that have ended.
    pub ended: &'a BTreeSet<String>,
    pub now: Timestamp,
    /// True if another definition is about to replace this one, or if a held cluster is about to be released. Then every
    /// time that has come is decided now, without waiting for its jitter, for the end of a pause, or until fewer firings
    /// are `starting`.
    pub(crate) replaced: bool,
    /// Why the owner of the schedule may not start runs. `None` if nothing forbids it.
    pub refusal: Option<&'a str>,
}

/// The result of a decision about a schedule.
#[derive(Debug, Default, PartialEq)]
pub struct Decision {
    /// The command that records the decision. `None` if nothing changes.
    pub record: Option<DecideFirings>,
    /// When the next nominal time is due. `None` if there is no such time, or if something else
    /// must happen first.
    pub(crate) wake: Option<Timestamp>,
    /// True if a firing waits for the end of a run.
    pub(crate) blocked: bool,
}

/// True if the decision depends on which runs have ended. To find that out, each run must be read.
pub(crate) fn asks_for_runs(definition: &Definition, state: &StoredSchedule, now: Timestamp) -> bool {
    let due = || definition.timing.after(Timestamp(state.decided_until_ms)).is_some_and(|next| next <= now);
    let waits = state.waiting > 0 || !state.asked.is_empty() || !state.backfills.is_empty();
    !state.active_runs.is_empty() && (waits || due())
}

/// Decides which firings of a schedule start, wait or are skipped.
pub fn decide(input: &DecisionInput<'_>) -> Decision {
    let DecisionInput { state, starting, ended, now, .. } = *input;
    let mut builder = DecisionBuilder {
        input,
        room: STARTING_MAX.saturating_sub(starting.len()),
        waiting: input.waiting.map(|firing| Waiting::Stored(Box::new(firing.clone()))),
        firings: Vec::new(),
        updates: Vec::new(),
    };
    builder.wake_waiting();
    builder.asked();
    let (decided_until, wake) = builder.due();
    let backfills = builder.backfills();
    let crowded = builder.room == 0;
    let blocked = (builder.waiting.is_some() && !builder.held()) || (backfills.in_the_way && !crowded);
    let DecisionBuilder { firings, updates, .. } = builder;
    // Ended runs alone are not worth a record, because they can be looked up again.
    let nothing = firings.is_empty() && updates.is_empty() && backfills.changed.is_empty();
    let record = (!nothing).then(|| DecideFirings {
        expected_version: state.version,
        decided_until_ms: decided_until.0,
        firings,
        updates,
        ended_runs: state.active_runs.iter().filter(|run| ended.contains(*run)).cloned().collect(),
        backfills: backfills.changed,
    });
    let wake = if crowded { None } else { wake };
    Decision { record, wake: wake.map(|wake| wake.max(now)), blocked }
}

/// Skips the nominal times before the pause, if the schedule was paused while the cluster was held, that is, since `held`.
/// `None` if there is nothing to skip.
pub(crate) fn skip_held(name: &str, definition: &Definition, state: &StoredSchedule, held: Timestamp) -> Option<DecideFirings> {
    let pause = state.pause.clone().filter(|pause| pause.since_ms >= held.0)?;
    // The clock of the node that releases the cluster may be wrong. With it, times could be skipped that have not come yet.
    let now = Timestamp(pause.since_ms);
    // The decision is made as if the pause had begun earlier. What users have requested is decided after the release.
    let pause = Some(StoredPause { since_ms: state.decided_until_ms, ..pause });
    let state = StoredSchedule { pause, asked: Vec::new(), backfills: Vec::new(), ..state.clone() };
    let ended = BTreeSet::new();
    let input =
        DecisionInput { name, definition, state: &state, starting: &[], waiting: None, ended: &ended, now, replaced: true, refusal: None };
    decide(&input).record
}

enum Waiting {
    /// The firing was recorded as `waiting` by an earlier decision.
    Stored(Box<Firing>),
    /// The firing is new in this decision. This is its position in `firings`.
    New(usize),
}

#[derive(Default)]
struct Backfills {
    changed: Vec<ScheduleRange>,
    /// True if some times wait for the end of a run.
    in_the_way: bool,
}

struct DecisionBuilder<'a> {
    input: &'a DecisionInput<'a>,
    /// How many further firings this decision may start or let fail.
    room: usize,
    waiting: Option<Waiting>,
    firings: Vec<Firing>,
    updates: Vec<Firing>,
}

impl DecisionBuilder<'_> {
    /// Starts the waiting firing if no run is active and the schedule is not paused. If the owner may not start runs,
    /// the firing fails at once.
    fn wake_waiting(&mut self) {
        let is_refused = self.input.refusal.is_some();
        let is_busy = self.waiting_cause().is_some_and(|cause| self.active_run(cause).is_some());
        if (is_busy && !is_refused) || self.room == 0 || self.held() {
            return;
        }
        if let Some(Waiting::Stored(mut firing)) = self.waiting.take() {
            if self.refuse(&mut firing) {
                self.updates.push(*firing);
                return;
            }
            self.updates.push(Firing { status: FiringStatus::Starting.into(), ..*firing });
            self.room -= 1;
        }
    }

    /// What caused the waiting firing. `None` if no firing waits.
    fn waiting_cause(&self) -> Option<FiringCause> {
        match self.waiting.as_ref()? {
            Waiting::Stored(firing) => Some(firing.cause()),
            Waiting::New(place) => self.firings.get(*place).map(Firing::cause),
        }
    }

    /// True if the waiting firing was caused by the clock and the schedule is paused. Then it waits
    /// for the end of the pause.
    fn held(&self) -> bool {
        let by_itself = self.input.waiting.is_some_and(|firing| firing.cause() == FiringCause::Time);
        by_itself && self.input.state.pause.is_some() && matches!(self.waiting, Some(Waiting::Stored(_)))
    }

    /// Decides about firings that people have requested. They come first, because a person waits
    /// for them.
    fn asked(&mut self) {
        for asked in &self.input.state.asked {
            if self.room == 0 {
                return;
            }
            self.offer(Firing { decided_at: Some(time(self.input.now)), ..asked.clone() });
        }
    }

    /// Decides about the nominal times that are due. Returns the time up to which all are decided,
    /// and when the next one is due.
    fn due(&mut self) -> (Timestamp, Option<Timestamp>) {
        let DecisionInput { definition, state, now, replaced, .. } = *self.input;
        let mut until = Timestamp(state.decided_until_ms);
        let mut looked_at = 0;
        loop {
            let Some(next) = definition.timing.after(until) else { return (until, None) };
            if looked_at >= TIMES_MAX {
                return (until, Some(now));
            }
            let due = self.due_at(next);
            let due = if replaced && next <= now { due.min(now) } else { due };
            if due > now {
                return (until, Some(due));
            }
            let over = state.pauses.iter().find(|pause| pause.after_ms < next.0 && next.0 <= pause.until_ms);
            let going_on = state.pause.as_ref().is_some_and(|pause| next.0 > pause.since_ms);
            if over.is_none() && going_on && !replaced {
                // A pause is recorded when it has ended. Only then is the number of its nominal
                // times known.
                return (until, None);
            }
            if let Some(end) = over.map(|pause| pause.until_ms).or(going_on.then_some(now.0)) {
                let span = definition.timing.span(until, Timestamp(end), TIMES_MAX);
                until = self.skip_span(next, span, reason::PAUSED, "the schedule was paused");
                looked_at += TIMES_MAX / 10;
                continue;
            }
            let late = now.0.saturating_sub(due.0);
            if late > definition.catch_up_window {
                // Skip all times that are too late, but stop where the next pause begins.
                let stop = now.0 - definition.catch_up_window - definition.jitter - 1;
                let pauses = state.pauses.iter().map(|pause| pause.after_ms).chain(state.pause.as_ref().map(|pause| pause.since_ms));
                let stop = pauses.filter(|after| *after >= next.0).fold(stop, i64::min).max(next.0);
                let span = definition.timing.span(until, Timestamp(stop), TIMES_MAX);
                until = self.skip_span(next, span, reason::MISSED, "it was late by more than the catch-up window");
                looked_at += TIMES_MAX / 10;
                continue;
            }
            if self.room == 0 && replaced {
                let span = definition.timing.span(until, now, TIMES_MAX);
                until = self.skip_span(next, span, reason::REPLACED, "the definition was changed before there was room to start it");
                looked_at += TIMES_MAX / 10;
                continue;
            }
            if self.room == 0 {
                return (until, None);
            }
            let run_id = format!("{}-{}", self.input.name, stamp(next));
            self.offer(self.firing(next, due, run_id, definition.overlap, FiringCause::Time));
            until = next;
            looked_at += 1;
        }
    }

    /// Decides about the ranges for which users have requested a backfill, until too many firings
    /// are `starting` or a run must end first.
    fn backfills(&mut self) -> Backfills {
        let DecisionInput { definition, state, .. } = *self.input;
        let mut result = Backfills::default();
        for range in &state.backfills {
            let mut range = range.clone();
            let begun_at = range.done_until_ms;
            loop {
                let next = definition.timing.after(Timestamp(range.done_until_ms)).filter(|next| next.0 <= range.until_ms);
                let Some(next) = next else {
                    range.done_until_ms = range.until_ms;
                    break;
                };
                let in_the_way = match range.overlap() {
                    // The firings run one after another. None is skipped because another one is waiting.
                    OverlapPolicy::BufferOne => self.waiting.is_some() || self.active_run(FiringCause::Backfill).is_some(),
                    // These would take the place of the waiting firing.
                    OverlapPolicy::CancelOther | OverlapPolicy::TerminateOther => {
                        self.waiting_cause().is_some_and(|cause| cause != FiringCause::Backfill)
                    }
                    OverlapPolicy::Unspecified | OverlapPolicy::Skip | OverlapPolicy::Allow => false,
                };
                if self.room <= ROOM_KEPT || in_the_way {
                    result.in_the_way |= in_the_way;
                    break;
                }
                let run_id = backfill::run_id(self.input.name, next, &range.id);
                let firing = self.firing(next, self.input.now, run_id, range.overlap(), FiringCause::Backfill);
                self.offer(Firing { requested_by: range.principal.clone(), ..firing });
                range.done_until_ms = next.0;
            }
            if range.done_until_ms != begun_at {
                result.changed.push(range);
            }
        }
        result
    }

    fn firing(&self, nominal: Timestamp, due: Timestamp, run_id: String, overlap: OverlapPolicy, cause: FiringCause) -> Firing {
        Firing {
            scheduled_at: Some(time(nominal)),
            due_at: Some(time(due)),
            decided_at: Some(time(self.input.now)),
            count: 1,
            run_id,
            overlap: overlap.into(),
            cause: cause.into(),
            ..Firing::default()
        }
    }

    fn due_at(&self, nominal: Timestamp) -> Timestamp {
        Timestamp(nominal.0 + self.input.definition.jitter_of(self.input.state.uid, nominal))
    }

    /// Lets a firing fail if the owner of the schedule may not start runs. Returns true in this case.
    fn refuse(&mut self, firing: &mut Firing) -> bool {
        let Some(refusal) = self.input.refusal else { return false };
        firing.status = FiringStatus::Failed.into();
        firing.reason = errors::reason::PERMISSION_DENIED.to_owned();
        firing.message = cut(refusal, MESSAGE_CHARS_MAX);
        self.room = self.room.saturating_sub(1);
        true
    }

    /// Decides about one firing: first by the permissions of the schedule's owner, then by its overlap policy.
    fn offer(&mut self, mut firing: Firing) {
        if self.refuse(&mut firing) {
            self.firings.push(firing);
            return;
        }
        if firing.overlap() == OverlapPolicy::Allow {
            self.start(firing);
            return;
        }
        let active = self.active_run(firing.cause()).map(|run| format!("run {run} is active"));
        let other_waits = self.waiting_cause().is_some_and(|other| other != FiringCause::Backfill || firing.cause() == other);
        match firing.overlap() {
            _ if active.is_none() && !other_waits => self.start(firing),
            OverlapPolicy::BufferOne if other_waits => {
                self.skip(firing, reason::BUFFER_FULL, "another firing waits for the end of the run");
            }
            OverlapPolicy::BufferOne | OverlapPolicy::CancelOther | OverlapPolicy::TerminateOther => {
                self.supersede();
                self.wait(firing);
            }
            _ => self.skip(firing, reason::OVERLAP, &active.unwrap_or_default()),
        }
    }

    /// A run that is in the way of a firing with this cause: one that has not ended, or one that is being started.
    fn active_run(&self, cause: FiringCause) -> Option<&str> {
        let DecisionInput { name, state, starting, ended, .. } = *self.input;
        let active = state.active_runs.iter().filter(|run| !ended.contains(*run));
        let is_begun = |firing: &&Firing| firing.status() == FiringStatus::Starting && firing.overlap() != OverlapPolicy::Allow;
        let begun = starting.iter().chain(&self.updates).chain(&self.firings).filter(is_begun).map(|firing| &firing.run_id);
        active.chain(begun).map(String::as_str).find(|run| overlaps(name, cause, run))
    }

    fn start(&mut self, mut firing: Firing) {
        firing.status = FiringStatus::Starting.into();
        self.room = self.room.saturating_sub(1);
        self.firings.push(firing);
    }

    fn wait(&mut self, mut firing: Firing) {
        firing.status = FiringStatus::Waiting.into();
        self.firings.push(firing);
        self.waiting = Some(Waiting::New(self.firings.len() - 1));
    }

    /// Skips the waiting firing, because a newer one replaces it.
    fn supersede(&mut self) {
        let skipped = |firing: &mut Firing| {
            firing.status = FiringStatus::Skipped.into();
            firing.reason = reason::SUPERSEDED.to_owned();
            firing.message = "a newer firing took its place".to_owned();
        };
        match self.waiting.take() {
            Some(Waiting::Stored(mut firing)) => {
                skipped(&mut firing);
                self.updates.push(*firing);
            }
            Some(Waiting::New(place)) => {
                if let Some(firing) = self.firings.get_mut(place) {
                    skipped(firing);
                }
            }
            None => {}
        }
    }

    fn skip(&mut self, mut firing: Firing, reason: &str, message: &str) {
        firing.status = FiringStatus::Skipped.into();
        firing.reason = reason.to_owned();
        firing.message = message.to_owned();
        self.firings.push(firing);
    }

    /// Skips a range of nominal times as one entry in the history. Returns the last of them.
    fn skip_span(&mut self, first: Timestamp, span: Option<(Timestamp, u64)>, reason: &str, message: &str) -> Timestamp {
        let (last, count) = span.unwrap_or((first, 1));
        let due = self.due_at(first);
        let mut firing = self.firing(first, due, String::new(), self.input.definition.overlap, FiringCause::Time);
        if last > first {
            firing.skipped_until = Some(time(last));
        }
        firing.count = count;
        self.skip(firing, reason, message);
        last
    }
}

/// True if the overlap policy of a firing with this cause applies to a run of the schedule.
pub(super) fn overlaps(name: &str, cause: FiringCause, run_id: &str) -> bool {
    cause == FiringCause::Backfill || backfill::of_run(name, run_id).is_none()
}

/// Who counts as the starter of a firing's run: the person who requested the firing, otherwise the
/// one who applied the schedule.
pub(crate) fn starter(state: &StoredSchedule, firing: &Firing) -> Option<Principal> {
    firing.requested_by.clone().or_else(|| state.applied_by.clone()).map(stored_principal)
}

/// The run id of a requested firing. It is the same if the request is repeated.
pub fn manual_run_id(name: &str, request_id: &str) -> String {
    format!("{name}-now-{:.12}", short_hash(&[name, request_id]))
}
