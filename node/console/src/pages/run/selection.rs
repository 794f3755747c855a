//! Decides which step the panel shows, and reads it.

use quorus_engine::{KindName, RoleName, StepId};
use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};
use quorus_views::states::asks_people;
use tonic::{Code, Status};

use super::{
    Subject,
    story::{active, cause},
    trace::{Trace, order},
};
use crate::visitor::Visitor;

/// The step that a visitor most likely wants to see: one that has failed, else one that waits or is executed, else the
/// last one.
pub(super) fn default(run: &v1::Run) -> Option<&StepState> {
    let is_stuck = |step: &&StepState| step.role == RoleName::Compensation && step.status() == StepStatus::Failed;
    let stuck = run.steps.iter().filter(|_| run.status() == RunStatus::NeedsAttention).find(is_stuck);
    let urgency = |step: &&StepState| match step.status() {
        _ if asks_people(step) => 0,
        StepStatus::BackingOff => 1,
        StepStatus::Leased => 2,
        _ => 3,
    };
    let last = |is_wanted: fn(&StepState) -> bool| {
        let own = run.steps.iter().filter(|step| step.role.is_empty() && step.kind != KindName::Group && !step.step.contains('['));
        own.filter(|step| is_wanted(step)).max_by_key(|step| order(step.ended_at))
    };
    stuck
        .or_else(|| cause(run))
        .or_else(|| active(run).min_by_key(urgency))
        .or_else(|| quorus_views::states::tolerant_loops(run).next())
        .or_else(|| last(|step| step.status() == StepStatus::Failed))
        // The steps that have lost a race end after its winner.
        .or_else(|| last(|step| step.status() == StepStatus::Succeeded).filter(|_| run.status() == RunStatus::Succeeded))
        .or_else(|| last(|step| step.ready_at.is_some() && step.status() != StepStatus::Skipped))
        .or(run.steps.first())
}

/// The step of the panel.
#[derive(Debug, Default)]
pub(super) struct Selected {
    pub(super) step: StepState,
    /// Empty unless the panel needs it.
    pub(super) trace: Trace,
    /// The steps of the item that the step is, or is in.
    pub(super) in_item: Vec<StepState>,
    /// That item, and the items around it.
    pub(super) items: Vec<StepState>,
}

impl Selected {
    /// Reads a step. `needs_trace` says whether the events of a step that the run lists are needed. Returns `None` if the
    /// run has no such step.
    pub(super) async fn read(
        visitor: &Visitor,
        subject: &Subject<'_>,
        run: &v1::Run,
        id: &str,
        needs_trace: impl FnOnce(&StepState) -> bool,
    ) -> Result<Option<Self>, Status> {
        let listed = |id: &str| run.steps.iter().find(|step| step.step == id).cloned();
        let path = StepId::from(id);
        let Some(item) = path.as_item().map(|_| path.clone()).or_else(|| path.within()) else {
            let Some(step) = listed(id) else { return Ok(None) };
            let trace = if needs_trace(&step) { Trace::read(visitor, subject, run, &step).await? } else { Trace::default() };
            return Ok(Some(Self { step, trace, ..Self::default() }));
        };
        let mut items = Vec::new();
        for outer in std::iter::successors(Some(item), StepId::within) {
            let known = listed(outer.as_str());
            let Some(state) = (if known.is_some() { known } else { read_item(visitor, subject, &outer).await? }) else { return Ok(None) };
            items.push(state);
        }
        let item = &items[0];
        // A compensation can begin long after the end of its item. A tolerated failure is undone before that end.
        let may_be_undone = path.undoes().is_some()
            || run.compensation() != CompensationState::Unspecified
            || (item.compensation() != CompensationState::Unspecified && item.status() != StepStatus::Failed)
            || matches!(run.status(), RunStatus::Compensating | RunStatus::NeedsAttention);
        let ended_at = item.ended_at.filter(|_| !may_be_undone);
        let trace = Trace::read(visitor, subject, run, &StepState { ended_at, ..item.clone() }).await?;
        let in_item: Vec<_> = trace.steps_in(item).into_iter().map(|step| listed(&step.step).unwrap_or(step)).collect();
        let step = listed(id).or_else(|| in_item.iter().chain([item]).find(|step| step.step == id).cloned());
        Ok(step.map(|step| Self { step, trace, in_item, items }))
    }

    /// The items and steps that were read for the panel. The run lists only those that have not succeeded.
    pub(super) fn unlisted(&self) -> Vec<StepState> {
        self.items.iter().chain(&self.in_item).map(|step| StepState { output: None, ..step.clone() }).collect()
    }

    /// The step whose command, attempts and log are shown. An item has none itself, so one of its steps stands for it.
    pub(super) fn worker_step(&self) -> &StepState {
        let executed = || self.in_item.iter().rev().filter(|step| self.step.kind == KindName::Item && step.attempt > 0);
        executed().find(|step| step.status() != StepStatus::Succeeded).or(executed().next()).unwrap_or(&self.step)
    }
}

/// Reads an item that the run does not list, for example because it has succeeded.
async fn read_item(visitor: &Visitor, subject: &Subject<'_>, id: &StepId) -> Result<Option<StepState>, Status> {
    let Some((container, position)) = id.as_item() else { return Ok(None) };
    match subject.items(visitor, container.as_str(), &position.to_string(), 1).await {
        Ok(answer) => Ok(answer.items.into_iter().find(|item| item.step == id.as_str())),
        Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => Ok(None),
        Err(status) => Err(status),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::testing::{failed_at, step},
        *,
    };

    fn chosen(run: &v1::Run) -> &str {
        &default(run).unwrap().step
    }

    #[test]
    fn the_cause_of_a_failure_is_selected_and_not_a_tolerated_failure() {
        let steps = vec![step("lint", StepStatus::Failed), step("healthy", StepStatus::Failed), step("notify", StepStatus::Leased)];
        assert_eq!(chosen(&failed_at("healthy", steps)), "healthy");
        assert_eq!(chosen(&failed_at("hosts[5000].scan", vec![step("a", StepStatus::Failed), step("hosts", StepStatus::Failed)])), "hosts");
    }

    #[test]
    fn a_failed_compensation_is_selected_while_it_needs_attention() {
        let undo = StepState { role: "compensation".into(), ..step("migrate:compensate", StepStatus::Failed) };
        let run = failed_at("healthy", vec![step("healthy", StepStatus::Failed), undo]);
        assert_eq!(chosen(&v1::Run { status: RunStatus::NeedsAttention.into(), ..run }), "migrate:compensate");
    }

    #[test]
    fn an_active_run_selects_what_is_executed() {
        let steps = vec![step("a", StepStatus::Succeeded), step("b", StepStatus::Queued), step("c", StepStatus::Leased)];
        assert_eq!(chosen(&v1::Run { steps, ..v1::Run::default() }), "c");
    }
}
