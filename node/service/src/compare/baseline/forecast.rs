//! Estimates how long an active run still takes: the longest path through the steps that have not ended.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{Millis, Plan, PlannedKind, PlannedStep, PlannedWait, RunStatus, StepStatus, Timestamp};
use quorus_node_state::store::LoadedRun;

use super::{Usual, UsualDurations, between, elapsed};

/// Milliseconds that are left, if each step takes its median, and if each takes its p95.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimeLeft {
    pub(super) median: u64,
    pub(super) p95: u64,
}

impl TimeLeft {
    /// What is left of a usual duration after `elapsed`.
    fn of(usual: Usual, elapsed: Millis) -> Self {
        Self { median: usual.median.0.saturating_sub(elapsed.0), p95: usual.p95.0.saturating_sub(elapsed.0) }
    }

    fn plus(self, other: Self) -> Self {
        Self { median: self.median.saturating_add(other.median), p95: self.p95.saturating_add(other.p95) }
    }

    fn longest(self, other: Self) -> Self {
        Self { median: self.median.max(other.median), p95: self.p95.max(other.p95) }
    }
}

/// How long the run still takes, or why earlier runs can't tell.
pub(super) fn time_left(usual: &UsualDurations, plan: &Plan, run: &LoadedRun, now: Timestamp) -> Result<TimeLeft, String> {
    let head = &run.head;
    match head.status {
        RunStatus::Running if head.paused_by.is_some() => return Err("the run is paused".to_owned()),
        RunStatus::Running if head.spent.is_some() => return Err("the budget of the run is used up".to_owned()),
        RunStatus::Running => {}
        RunStatus::NeedsAttention => return Err("the run needs attention".to_owned()),
        status => return Err(format!("the run is {}", status.name())),
    }
    if let Some((id, _)) = run.steps.iter().find(|(_, state)| state.status == StepStatus::Awaiting) {
        let is_approval = plan.planned(id).is_some_and(|step| matches!(step.kind, PlannedKind::Approval(_)));
        return Err(format!("step {id} waits for {}", if is_approval { "people" } else { "a signal" }));
    }
    let forecast = Forecast { usual, plan, run, now, certain: None };
    Ok(forecast.of_scope(&plan.body)?.plus(forecast.of_scope(&plan.finally)?))
}

/// How long the steps that the run's timeout counts take at least. Steps that may be skipped, or that earlier runs
/// can't tell about, count as zero.
pub(super) fn least_time_left(usual: &UsualDurations, plan: &Plan, run: &LoadedRun, now: Timestamp) -> TimeLeft {
    let certain = Some(crate::compare::ahead::steps_ahead(plan, run).iter().map(|step| step.index).collect());
    Forecast { usual, plan, run, now, certain }.of_scope(&plan.body).unwrap_or_default()
}

struct Forecast<'a> {
    usual: &'a UsualDurations,
    plan: &'a Plan,
    run: &'a LoadedRun,
    now: Timestamp,
    /// For a lower bound: the indices of the steps that count.
    certain: Option<BTreeSet<usize>>,
}

impl Forecast<'_> {
    fn of_scope(&self, indices: &[usize]) -> Result<TimeLeft, String> {
        let mut steps: Vec<&PlannedStep> = indices.iter().map(|index| &self.plan.steps[*index]).collect();
        // A step has a higher level than all that it needs.
        steps.sort_by_key(|step| step.level);
        let mut ends: BTreeMap<usize, TimeLeft> = BTreeMap::new();
        for step in steps {
            let begin = step.needs.iter().filter_map(|need| ends.get(&need.index).copied()).fold(TimeLeft::default(), TimeLeft::longest);
            let left = match &self.certain {
                None => self.of_step(step)?,
                Some(certain) if certain.contains(&step.index) => self.at_least(step),
                Some(_) => TimeLeft::default(),
            };
            ends.insert(step.index, begin.plus(left));
        }
        Ok(ends.into_values().fold(TimeLeft::default(), TimeLeft::longest))
    }

    fn at_least(&self, step: &PlannedStep) -> TimeLeft {
        let has_begun = self.run.steps.get(&step.id).is_some_and(|state| state.status != StepStatus::Pending);
        match &step.kind {
            PlannedKind::Wait(PlannedWait::For(time)) if !has_begun => TimeLeft { median: time.0, p95: time.0 },
            PlannedKind::Wait(_) if !has_begun => TimeLeft::default(),
            PlannedKind::Group(_) if !has_begun => self.of_scope(&step.body).unwrap_or_default(),
            _ => self.of_step(step).unwrap_or_default(),
        }
    }

    fn of_step(&self, step: &PlannedStep) -> Result<TimeLeft, String> {
        let usual = self.usual.steps.get(&step.id);
        let unknown = || format!("step {} has no usual duration", step.id);
        let Some(state) = self.run.steps.get(&step.id).filter(|state| state.status != StepStatus::Pending) else {
            return Ok(TimeLeft::of(usual.and_then(|usual| usual.planned).ok_or_else(unknown)?, Millis(0)));
        };
        let until_due = between(Some(self.now), state.due).unwrap_or_default().0;
        let until_due = TimeLeft { median: until_due, p95: until_due };
        match (&step.kind, state.status) {
            (_, status) if status.is_final() => return Ok(TimeLeft::default()),
            (PlannedKind::Wait(_), StepStatus::Waiting) => return Ok(until_due),
            // In a later generation, the entries of the steps inside may be those of an earlier try.
            (PlannedKind::Group(_), StepStatus::Running) if state.generation == 0 => return self.of_scope(&step.body),
            _ => {}
        }
        let usual = usual.and_then(|usual| usual.executed).ok_or_else(unknown)?;
        let elapsed = elapsed(state, self.now).unwrap_or_default();
        if usual.is_exceeded_by(elapsed) {
            Err(format!("step {} takes unusually long", step.id))
        } else if state.status == StepStatus::BackingOff {
            Ok(until_due.plus(TimeLeft::of(usual, Millis(0))))
        } else {
            Ok(TimeLeft::of(usual, elapsed))
        }
    }
}
