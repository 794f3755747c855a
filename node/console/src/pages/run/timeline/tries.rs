//! Turns the events of a run, or the states of its steps, into rows with bars.

use std::collections::HashMap;

use prost_types::Timestamp;
use quorus_engine::{KindName, OutcomeKind, StepId};
use quorus_proto::v1::{CompensationState, EventType, HistoryEvent, Run, StepState, StepStatus};
use quorus_text as text;
use quorus_views::states::{self, Settled, scope_compensation};

use super::calls::Calls;
use crate::{
    chart::ms,
    graph::{Look, Rollback, compensation_inside},
    pages::run::rollback::Rollbacks,
};

/// Longest description of a bar, in characters.
pub(super) const WORDS_MAX: usize = 160;

/// What a step did during a bar. Where bars overlap, later kinds are drawn on top.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// The steps or items of a container were active.
    Inside,
    /// It waited for a time, a retry, a signal or a concurrency slot.
    Waiting,
    Queued,
    Approval,
    Succeeded,
    /// It succeeded, and was compensated later.
    Undone,
    /// It succeeded, and its compensation has failed.
    NotUndone,
    /// A compensation that succeeded.
    Undo,
    Running,
    /// An attempt that was cancelled, or lost its worker.
    Stopped,
    /// It failed, and a redrive of its item has succeeded.
    Redriven,
    /// It failed, and its item was discarded, or is settled in a way that the node does not know.
    Settled,
    Failed,
}

impl Kind {
    /// True if an attempt or a child run was executed.
    pub(super) fn works(self) -> bool {
        self >= Self::Succeeded
    }

    fn of(status: StepStatus) -> Self {
        match status {
            StepStatus::Succeeded => Self::Succeeded,
            StepStatus::Failed => Self::Failed,
            StepStatus::Cancelled | StepStatus::Skipped => Self::Stopped,
            _ => Self::Running,
        }
    }
}

/// A period in which a step was in one state.
#[derive(Debug, PartialEq)]
pub(super) struct Bar {
    pub(super) from_ms: i64,
    /// `None` if the period has not ended.
    pub(super) to_ms: Option<i64>,
    pub(super) kind: Kind,
    pub(super) words: String,
}

/// A step, an item or a compensation. The row with an empty path has the waits of the run itself.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) step: String,
    pub(super) item_name: String,
    pub(super) status: StepStatus,
    pub(super) attempts: u32,
    /// How many of these went on after a wait or a round of a durable function. They are no retries.
    pub(super) resumed: u32,
    is_suspended: bool,
    pub(super) calls: Calls,
    pub(super) rollback: Rollback,
    /// The look of a failed item that is settled, of the failed steps in it, and of a loop whose failures are all redriven.
    pub(super) repaired: Option<(Settled, Look)>,
    /// How far the steps in a container or an item are undone.
    pub(super) inside: CompensationState,
    /// The sequence of the event that ended it. It orders steps that ended in the same millisecond.
    pub(super) end_sequence: u64,
    /// Never empty.
    pub(super) bars: Vec<Bar>,
}

impl Row {
    /// Begin and end. `end_ms` is the end of the try.
    pub(super) fn period(&self, end_ms: i64) -> (i64, i64) {
        (self.bars.first().map_or(end_ms, |bar| bar.from_ms), self.bars.last().and_then(|bar| bar.to_ms).unwrap_or(end_ms))
    }

    /// True if it has failed, and is not settled.
    pub(super) fn has_failed(&self) -> bool {
        self.status == StepStatus::Failed && self.repaired.is_none()
    }

    /// The periods in which it was executed, or a child run that it has got the result of.
    pub(super) fn busy(&self, end_ms: i64) -> impl Iterator<Item = (i64, i64)> {
        let calls = self.calls.lanes.iter().flat_map(|lane| &lane.bars).filter(|bar| bar.to_ms.is_some() && bar.kind != Kind::Stopped);
        self.bars.iter().chain(calls).filter(|bar| bar.kind.works()).map(move |bar| (bar.from_ms, bar.to_ms.unwrap_or(end_ms)))
    }

    fn roll_back(&mut self, rollback: Rollback) {
        self.rollback = rollback;
        let kind = match rollback {
            Rollback::Complete | Rollback::Ended => Kind::Undone,
            Rollback::Failed => Kind::NotUndone,
            Rollback::None | Rollback::Running | Rollback::Partial | Rollback::Incomplete => return,
        };
        self.bars.iter_mut().filter(|bar| matches!(bar.kind, Kind::Succeeded | Kind::NotUndone)).for_each(|bar| bar.kind = kind);
    }

    /// Ends the open bar. A wait keeps its kind.
    fn close(&mut self, at_ms: i64, kind: Kind) {
        if let Some(bar) = self.bars.last_mut().filter(|bar| bar.to_ms.is_none()) {
            bar.to_ms = Some(at_ms);
            if bar.kind == Kind::Running {
                bar.kind = if kind == Kind::Succeeded && StepId::from(self.step.as_str()).is_undoing() { Kind::Undo } else { kind };
            }
        }
    }

    /// Ends the step. If no attempt shows how it ended, a bar without length does.
    fn end(&mut self, at_ms: i64, status: StepStatus, words: String) {
        self.status = status;
        self.close(at_ms, Kind::of(status));
        let last = self.bars.last().map(|bar| bar.kind);
        if last.is_none() || (status == StepStatus::Failed && !matches!(last, Some(Kind::Failed | Kind::Inside))) {
            self.bars.push(Bar { from_ms: at_ms, to_ms: Some(at_ms), kind: Kind::of(status), words });
        }
    }
}

/// One try of a run: from its start or reopening until it ends or needs attention.
#[derive(Debug, Default)]
pub(super) struct Try {
    pub(super) from_ms: i64,
    /// The repair that began this try. Empty for the first one.
    pub(super) cause: String,
    /// In the order in which they began.
    pub(super) rows: Vec<Row>,
    pub(super) places: HashMap<String, usize>,
    last_ms: i64,
}

impl Try {
    /// The items, and the steps in them, that have succeeded or were skipped. A run does not list these.
    pub(super) fn unlisted(&self) -> Vec<StepState> {
        let state = |row: &Row| {
            let state = StepState { step: row.step.clone(), status: row.status.into(), ..StepState::default() };
            if row.step.ends_with(']') { StepState { kind: "item".to_owned(), compensation: row.inside.into(), ..state } } else { state }
        };
        // After a restart, a step ends later than the compensation of its earlier generation.
        let is_outdated = |row: &Row| {
            let step = row.step.strip_suffix(":compensate").and_then(|step| self.places.get(step));
            step.is_some_and(|step| self.rows[*step].end_sequence > row.end_sequence)
        };
        let is_unlisted = |row: &&Row| matches!(row.status, StepStatus::Succeeded | StepStatus::Skipped) && row.step.contains('[');
        self.rows.iter().filter(is_unlisted).filter(|row| !is_outdated(row)).map(state).collect()
    }

    /// Marks the rows whose failures are settled, and their failed attempts.
    pub(super) fn mark_repairs(&mut self, run: &Run) {
        for (state, settled) in run.steps.iter().filter_map(|state| Some((state, Settled::of(state)?))) {
            if let Some(row) = self.places.get(&state.step).and_then(|place| self.rows.get_mut(*place)) {
                row.repaired = Some((settled, Look::of(state, Rollback::None)));
                let kind = if settled == Settled::Redriven { Kind::Redriven } else { Kind::Settled };
                row.bars.iter_mut().filter(|bar| bar.kind == Kind::Failed).for_each(|bar| bar.kind = kind);
            }
        }
    }

    /// Marks the rows whose success a rollback has changed. The events tell that only of a step's own compensation.
    pub(super) fn roll_back(&mut self, rollbacks: &Rollbacks) {
        for row in self.rows.iter_mut().filter(|row| row.status == StepStatus::Succeeded && row.rollback == Rollback::None) {
            row.roll_back(rollbacks.of(&row.step));
        }
    }
}

/// The tries of a run, from the first to the last. A repair, such as a retry, begins the next try.
pub(super) fn of_history(events: &[HistoryEvent], is_approval: impl Fn(&str) -> bool) -> Vec<Try> {
    let (mut tries, mut repair) = (Vec::<Try>::new(), String::new());
    for event in events {
        let at_ms = event.time.as_ref().map_or(0, ms);
        if event.r#type() == EventType::Repaired {
            repair = text::event(event);
        } else if tries.is_empty() || event.r#type() == EventType::RunReopened {
            if let Some(last) = tries.last_mut() {
                last.close_all(last.last_ms);
            }
            tries.push(Try { from_ms: at_ms, last_ms: at_ms, cause: std::mem::take(&mut repair), ..Try::default() });
        }
        if let Some(last) = tries.last_mut() {
            last.add(event, at_ms, &is_approval);
        }
    }
    // The numbers of attempts go on from one try to the next.
    let mut resumed = HashMap::<String, u32>::new();
    for row in tries.iter_mut().flat_map(|one| &mut one.rows) {
        row.resumed += resumed.get(&row.step).unwrap_or(&0);
        resumed.extend((row.resumed > 0).then(|| (row.step.clone(), row.resumed)));
    }
    tries
}

/// The whole run as one try, from the states of its steps and items. All attempts of a step are one bar.
pub(super) fn of_states(run: &Run, states: &[StepState]) -> Try {
    let time = |time: &Option<Timestamp>| time.as_ref().map(ms);
    let from_ms = time(&run.started_at).unwrap_or_default();
    let mut whole = Try { from_ms, last_ms: from_ms, ..Try::default() };
    let mut begun: Vec<_> = states.iter().filter_map(|state| Some((time(&state.ready_at)?, state))).collect();
    begun.sort_by_key(|(ready_ms, _)| *ready_ms);
    for (ready_ms, state) in begun {
        if whole.places.contains_key(&state.step) {
            continue;
        }
        let (started_ms, ended_ms) = (time(&state.started_at), time(&state.ended_at).or(time(&run.ended_at)));
        let words = text::brief(
            &format!("{} {}", states::step_status(state.status(), &state.kind), text::failure(state.failure.as_ref())),
            WORDS_MAX,
        );
        let mut open = |at_ms, kind, words: &str| whole.open(&state.step, at_ms, kind, words.to_owned());
        match KindName::from_name(&state.kind) {
            Some(KindName::Group | KindName::ForEach | KindName::Repeat) => open(ready_ms, Kind::Inside, INSIDE),
            Some(KindName::Approval) => open(ready_ms, Kind::Approval, APPROVAL),
            Some(KindName::Signal) => open(ready_ms, Kind::Waiting, SIGNAL),
            Some(KindName::Wait) => open(ready_ms, Kind::Waiting, TIME),
            Some(KindName::Item | KindName::Workflow | KindName::Set | KindName::Fail) => open(ready_ms, Kind::Running, &words),
            _ => {
                open(ready_ms, Kind::Queued, WORKER);
                started_ms.into_iter().for_each(|at_ms| open(at_ms, Kind::Running, &words));
            }
        }
        let row = whole.row(&state.step);
        (row.item_name, row.attempts, row.status) = (state.item_name.clone(), text::tries(state), state.status());
        if let Some(at_ms) = ended_ms {
            row.end(at_ms, state.status(), words);
        }
        row.inside = compensation_inside(state);
        whole.last_ms = whole.last_ms.max(ended_ms.unwrap_or(ready_ms));
    }
    whole
}

const INSIDE: &str = "steps inside";
const WORKER: &str = "waiting for a worker";
const TIME: &str = "waiting for its time";
const SIGNAL: &str = "waiting for a signal";
const CHILDREN: &str = "waiting for child runs";
const APPROVAL: &str = "waiting for approval";
const RETRY: &str = "waiting for the next attempt";

impl Try {
    /// The time of the last event, or `now_ms` if a bar has not ended.
    pub(super) fn end_ms(&self, now_ms: i64) -> i64 {
        let is_open = self.rows.iter().flat_map(|row| &row.bars).any(|bar| bar.to_ms.is_none());
        if is_open { now_ms.max(self.last_ms) } else { self.last_ms }
    }

    fn add(&mut self, event: &HistoryEvent, at_ms: i64, is_approval: impl Fn(&str) -> bool) {
        let step = event.step.as_str();
        let words = || text::brief(&text::event(event), WORDS_MAX);
        if let Some(&place) = self.places.get(step) {
            self.rows[place].calls.add(event, at_ms);
        }
        match event.r#type() {
            EventType::StepQueued => self.open(step, at_ms, Kind::Queued, WORKER.to_owned()),
            EventType::StepWaiting => self.open(step, at_ms, Kind::Waiting, TIME.to_owned()),
            EventType::StepAwaiting if is_approval(step) => self.open(step, at_ms, Kind::Approval, APPROVAL.to_owned()),
            EventType::StepAwaiting if !event.reason.is_empty() => self.open(step, at_ms, Kind::Waiting, "waits for a person".to_owned()),
            EventType::StepAwaiting => self.open(step, at_ms, Kind::Waiting, SIGNAL.to_owned()),
            EventType::ScopeStarted | EventType::ScopeReopened => self.open(step, at_ms, Kind::Inside, INSIDE.to_owned()),
            EventType::StepLeased => self.open(step, at_ms, Kind::Running, words()),
            // The function goes on beside this child run.
            EventType::ChildRequested if event.journal.is_some() => return,
            // The function is suspended for it.
            EventType::ChildRequested if self.places.get(step).is_some_and(|place| self.rows[*place].is_suspended) => {
                return self.row(step).bars.last_mut().into_iter().for_each(|bar| CHILDREN.clone_into(&mut bar.words));
            }
            EventType::StepClosing => self.open(step, at_ms, Kind::Waiting, CHILDREN.to_owned()),
            EventType::ChildRequested | EventType::ChildCompensationRequested => {
                self.open(step, at_ms, Kind::Running, format!("run {}", event.child_run_id));
            }
            EventType::SlotRequested | EventType::RunPaused => self.open("", at_ms, Kind::Waiting, words()),
            EventType::SlotGranted | EventType::RunResumed if self.places.contains_key("") => self.row("").close(at_ms, Kind::Waiting),
            EventType::AttemptEnded | EventType::ScopeRetried if self.places.contains_key(step) => self.end_attempt(event, at_ms),
            EventType::StepEnded => {
                let row = self.row(step);
                row.end(at_ms, event.step_status(), words());
                row.end_sequence = event.sequence;
                let rollback = match event.step_status() {
                    StepStatus::Succeeded => Rollback::Complete,
                    StepStatus::Skipped => Rollback::None,
                    _ => Rollback::Failed,
                };
                if let Some(&place) = step.strip_suffix(":compensate").and_then(|undone| self.places.get(undone)) {
                    self.rows[place].roll_back(rollback);
                }
            }
            EventType::PhaseChanged if !step.is_empty() && self.places.contains_key(step) => {
                let row = self.row(step);
                row.inside = scope_compensation(row.status, &event.phase);
                return;
            }
            EventType::RunEnded => self.close_all(at_ms),
            // Other events, such as remarks, can come long after the end of a run. They must not make the axis longer.
            _ => return,
        }
        self.last_ms = at_ms;
        if let Some(row) = self.places.get(step).filter(|_| !step.is_empty()).map(|place| &mut self.rows[*place]) {
            row.attempts = row.attempts.max(event.attempt);
            row.item_name.clone_from(&event.item_name);
            if event.r#type() != EventType::AttemptEnded {
                row.status = event.step_status();
            }
        }
    }

    fn end_attempt(&mut self, event: &HistoryEvent, at_ms: i64) {
        let kind = match OutcomeKind::from_name(&event.outcome) {
            Some(OutcomeKind::Succeeded | OutcomeKind::Suspended | OutcomeKind::Continued) => Kind::Succeeded,
            Some(OutcomeKind::Abandoned | OutcomeKind::Released | OutcomeKind::Cancelled) => Kind::Stopped,
            _ => Kind::Failed,
        };
        let row = self.row(&event.step);
        if let Some(bar) = row.bars.last_mut().filter(|bar| bar.kind == Kind::Running && kind != Kind::Succeeded) {
            let why = event.failure.as_ref().map_or_else(|| event.outcome.clone(), |failure| text::failure(Some(failure)));
            bar.words = text::brief(&format!("{}: {why}", bar.words), WORDS_MAX);
        }
        row.close(at_ms, kind);
        row.resumed += u32::from(event.outcome == OutcomeKind::Continued);
        if event.journal.is_some() {
            row.is_suspended = true;
            row.status = event.step_status();
            let words = match event.step_status() {
                _ if !event.signal.is_empty() => SIGNAL,
                StepStatus::Awaiting => CHILDREN,
                _ => TIME,
            };
            self.open(&event.step, at_ms, Kind::Waiting, words.to_owned());
        } else if event.due_at.is_some() {
            row.status = StepStatus::BackingOff;
            self.open(&event.step, at_ms, Kind::Waiting, RETRY.to_owned());
        }
    }

    /// The row of a step. It is added if the step has none.
    fn row(&mut self, step: &str) -> &mut Row {
        let place = *self.places.entry(step.to_owned()).or_insert(self.rows.len());
        if place == self.rows.len() {
            self.rows.push(Row { step: step.to_owned(), ..Row::default() });
        }
        &mut self.rows[place]
    }

    fn open(&mut self, step: &str, at_ms: i64, kind: Kind, words: String) {
        let row = self.row(step);
        row.close(at_ms, Kind::Stopped);
        (row.rollback, row.inside) = Default::default();
        if kind == Kind::Running && std::mem::take(&mut row.is_suspended) {
            row.resumed += 1;
        }
        row.bars.push(Bar { from_ms: at_ms, to_ms: None, kind, words });
    }

    fn close_all(&mut self, at_ms: i64) {
        for row in self.rows.iter_mut().filter(|row| row.bars.last().is_some_and(|bar| bar.to_ms.is_none())) {
            row.end(at_ms, StepStatus::Cancelled, String::new());
            row.calls.close(at_ms);
        }
    }
}
