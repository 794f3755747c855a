//! Races: groups whose first successful step wins.
//!
//! Once there is a winner, the group is in the phase `Closing`. Its other steps are stopped, and what they have done is undone. Then
//! the group succeeds. The winner is not recorded: it follows from the ends of the steps.

use serde_json::json;

use crate::decide::{Decider, activate::output, permanent, reserved};
use crate::{
    Failure, Payload, PlannedGroup, StepState, StepStatus, TEMPLATE_SEPARATOR,
    expr::NOT_IN_DRY_RUN,
    failure_type,
    run::{Instance, States, entry_at, in_scope},
};

impl<'d> Decider<'_, 'd, '_> {
    /// The step of a race that has succeeded first. `None` if none has, or if this is no race.
    pub(super) fn winner(&self, race: &Instance<'d>) -> Option<(Instance<'d>, &StepState)> {
        let succeeded = self.branches(race).filter(|(_, state)| state.status == StepStatus::Succeeded);
        succeeded.min_by_key(|(_, state)| state.ended_at)
    }

    /// True for a step of a race that another step has won. It does not start, and its failure does not count.
    pub(in crate::decide) fn has_lost(&self, step: &Instance<'d>) -> bool {
        let plan = self.draft.run.plan();
        let is_branch = step.is_body() && step.item.is_none() && step.step.parent.is_some_and(|parent| plan.steps[parent].is_race());
        let race = step.scope.as_ref().filter(|_| is_branch).and_then(|scope| Instance::of(plan, scope));
        race.is_some_and(|race| self.winner(&race).is_some())
    }

    /// True for a task that changes nothing, in a race that is won. The race does not wait for its attempt to stop.
    pub(in crate::decide) fn only_reads_in_vain(&self, step: &Instance<'d>) -> bool {
        let plan = self.draft.run.plan();
        let outer = |inner: &Instance<'d>| Instance::of(plan, inner.scope.as_ref()?);
        let only_reads = step.step.kind.task().is_some_and(|task| task.only_reads && task.builtin != Some(crate::BuiltIn::Gate));
        only_reads && step.step.compensation.is_none() && std::iter::successors(outer(step), outer).any(|race| self.winner(&race).is_some())
    }

    /// Continues to undo the steps that have lost, the one that ended last first. False if nothing is left.
    pub(super) fn undoes_losers(&mut self, race: &Instance<'d>) -> bool {
        let (plan, scope) = (self.draft.run.plan(), Some(race.id.clone()));
        let Some((winner, _)) = self.winner(race) else { return false };
        let position = self.draft.index.undo_in(&scope).find(|position| *position != winner.position());
        let Some(loser) = position.and_then(|position| entry_at(plan, &scope, position)).and_then(|id| Instance::of(plan, &id)) else {
            return false;
        };
        self.undo_if_idle(&loser);
        true
    }

    pub(super) fn race_output(&self, race: &Instance<'d>, group: &PlannedGroup) -> Result<Payload, Failure> {
        let Some((winner, state)) = self.winner(race) else { return Err(self.no_winner(race)) };
        if let Some(template) = &group.output {
            return self.render(race, template, "group.output");
        }
        let value =
            self.draft.parse(state.output.as_ref(), "the output of the winner").map_err(|why| permanent(failure_type::EXPRESSION, &why))?;
        output(Ok(json!({"winner": winner.step.id.as_str().rsplit(TEMPLATE_SEPARATOR).next(), "output": *value})), "group")
    }

    fn no_winner(&self, race: &Instance<'d>) -> Failure {
        if self.branches(race).any(|(_, state)| state.skip == Some(crate::SkipCause::DryRun)) {
            return permanent(failure_type::DRY_RUN_STOPPED, NOT_IN_DRY_RUN);
        }
        let failed = self.branches(race).filter_map(|(branch, state)| Some((branch, state.failure.as_ref()?, state.ended_at)));
        let last = failed
            .max_by_key(|(.., ended_at)| *ended_at)
            .map(|(branch, failure, _)| format!("; {} failed last: {}", branch.id, failure.message));
        reserved(failure_type::NO_WINNER, format!("no step of the race has succeeded{}", last.unwrap_or_default()))
    }

    /// The steps of a race that have an entry.
    fn branches(&self, race: &Instance<'d>) -> impl Iterator<Item = (Instance<'d>, &StepState)> {
        let (plan, scope) = (self.draft.run.plan(), Some(race.id.clone()));
        let body = if race.step.is_race() { race.step.body.as_slice() } else { &[] };
        body.iter().filter_map(move |index| {
            let branch = Instance::of(plan, &in_scope(&scope, &plan.steps[*index]))?;
            self.draft.current(&branch).map(|state| (branch, state))
        })
    }
}
