//! Reviews a container or an item after something in it changed: it may complete, fail, be retried,
//! or continue to undo its work.

mod late_failure;
mod race;

use std::ops::Bound;

use super::{Decider, End, activate::output, reserved, task::backoff};
use crate::{
    EventKind, Failure, Millis, Payload, Phase, PlannedKind, PlannedRepeat, RetryPolicy, RunOn, ScopeState, StepId, StepStatus,
    failure_type,
    run::{Instance, ScopeId, States},
};

/// What happens after a scope failed.
enum Handling {
    /// The scope is retried after this delay.
    Retry(Millis),
    /// The failure is handled: steps that depend on the scope continue, or the other items do.
    Tolerate,
    /// The failure is not handled, so the scope around this one fails, too.
    Nothing,
}

impl<'d> Decider<'_, 'd, '_> {
    pub(super) fn review_scope(&mut self, id: &StepId) {
        let Some(instance) = Instance::of(self.draft.run.plan(), id) else { return };
        let Some((status, ScopeState { phase, failure, .. })) =
            self.draft.current(&instance).and_then(|state| Some((state.status, state.scope.clone()?)))
        else {
            return;
        };
        let scope = Some(id.clone());
        if status.is_final() {
            match phase {
                Phase::Compensating => self.unwind(&scope),
                // A part of this container was undone because the run is rewinding. The run now
                // continues to rewind.
                _ if self.draft.head().phase() == Phase::Rewinding => self.draft.touch(None),
                _ => {}
            }
            return;
        }
        if status != StepStatus::Running {
            return;
        }
        let is_still = !self.draft.index.has_open(&scope);
        match phase {
            Phase::Forward if self.fails_late(&scope) => {}
            Phase::Forward => self.review_forward(&instance),
            Phase::Closing if is_still && !self.undoes_losers(&instance) => self.complete(&instance),
            Phase::Stopping if is_still && failure.is_some() && self.is_observed(&instance) => self.enter(&instance, Phase::Observing),
            Phase::Stopping if is_still => self.conclude(&instance, failure),
            Phase::Observing if is_still && !self.draft.index.has_ready(&scope) => self.conclude(&instance, failure),
            Phase::Compensating => self.unwind(&scope),
            Phase::Compensated => self.handle(&instance, failure.unwrap_or_default()),
            Phase::Closing | Phase::Stopping | Phase::Observing | Phase::Finally | Phase::Rewinding => {}
        }
    }

    fn enter(&mut self, instance: &Instance<'d>, phase: Phase) {
        self.push(EventKind::PhaseChanged { scope: Some(instance.id.clone()), phase, failure: None, deadline: None });
    }

    fn is_observed(&self, instance: &Instance<'d>) -> bool {
        !instance.has_items() && instance.step.body.iter().any(|&index| self.draft.run.plan().steps[index].run_on != RunOn::Success)
    }

    fn review_forward(&mut self, instance: &Instance<'d>) {
        let scope = Some(instance.id.clone());
        let Some(tally) = self.draft.index.tallies.get(&scope).copied() else { return };
        match &instance.step.kind {
            PlannedKind::ForEach(_) if instance.item.is_none() => {
                let total = self.draft.current(instance).and_then(|state| state.scope.as_ref()).map_or(0, |scope| scope.total);
                if tally.succeeded + tally.failed == total && tally.open == 0 {
                    self.complete(instance);
                } else if tally.next < total && self.is_full_for(instance) {
                    self.fail_scope(&scope, self.run_too_large("next item"));
                }
            }
            PlannedKind::Repeat(repeat) if instance.item.is_none() => {
                if tally.open == 0 {
                    self.review_repeat(instance, repeat, tally.next);
                }
            }
            _ if self.winner(instance).is_some() => {
                self.enter(instance, Phase::Closing);
                self.stop_steps(&scope, "another step of the race has won");
            }
            _ if (tally.ended as usize) < instance.step.body.len() => {}
            // All steps of the body have ended. What is still open are guards, which only watch, so
            // they are stopped.
            _ if self.draft.index.has_open(&scope) => {
                self.enter(instance, Phase::Closing);
                self.stop_steps(&scope, "the steps of the group have ended");
            }
            _ => self.complete(instance),
        }
    }

    fn review_repeat(&mut self, instance: &Instance<'d>, repeat: &PlannedRepeat, begun: u32) {
        let plan = self.draft.run.plan();
        let item = |position: u32| Instance::of(plan, &instance.id.item(position));
        // After a repair several iterations may have to run again. They start one after another.
        if let Some(again) = self.draft.index.first_again(&Some(instance.id.clone())).and_then(item) {
            if !self.is_held_back(&again) {
                self.start_or_postpone(&again);
            }
            return;
        }
        if let Some(last) = begun.checked_sub(1).and_then(item) {
            if self.end_incomplete(instance) {
                return;
            }
            self.draft.begin_step();
            let lacks_carried = self.draft.current(&last).is_some_and(|state| state.status == StepStatus::Skipped);
            match repeat.until.0.evaluate_bool(&self.draft.view(&last)).map_err(|error| error.into_failure("repeat.until")) {
                Ok(true) if !lacks_carried => return self.complete(instance),
                Err(failure) if !self.is_unknown(&failure) => return self.fail_scope(&Some(instance.id.clone()), failure),
                // The condition may wait for the effect of a skipped step, so a dry run has only one iteration.
                _ if self.is_dry_run() => {
                    let would = serde_json::json!({"kind": "repeat", "with": {"until": repeat.until.source()}});
                    return self.skip_in_dry_run(instance, Some(would));
                }
                _ => {}
            }
        }
        if begun >= repeat.max_iterations {
            let message = format!("the condition did not hold after {begun} iterations");
            return self.fail_scope(&Some(instance.id.clone()), reserved(failure_type::ITERATION_LIMIT, message));
        }
        if self.is_full_for(instance) {
            return self.fail_scope(&Some(instance.id.clone()), self.run_too_large("next iteration"));
        }
        if let Some(next) = item(begun).filter(|next| !self.is_held_back(next)) {
            self.start_or_postpone(&next);
        }
    }

    /// Ends a scope as succeeded: all its steps ended, without an unhandled failure.
    fn complete(&mut self, instance: &Instance<'d>) {
        if self.end_incomplete(instance) {
            return;
        }
        self.draft.begin_step();
        match self.scope_output(instance) {
            Ok(output) => self.succeed(instance, output),
            Err(failure) if self.is_unknown(&failure) => self.skip_in_dry_run(instance, None),
            Err(failure) if self.phase(&Some(instance.id.clone())) == Phase::Stopping => self.conclude(instance, Some(failure)),
            Err(failure) => self.fail_scope(&Some(instance.id.clone()), failure),
        }
    }

    fn scope_output(&self, instance: &Instance<'d>) -> Result<Option<Payload>, Failure> {
        let tally = self.draft.index.tallies.get(&Some(instance.id.clone())).copied().unwrap_or_default();
        match (&instance.step.kind, instance.item) {
            (PlannedKind::Group(group), _) if group.race => self.race_output(instance, group).map(Some),
            (PlannedKind::Repeat(repeat), Some(_)) => {
                repeat.next.as_ref().map(|next| self.render(instance, next, "repeat.next")).transpose()
            }
            (PlannedKind::Group(group), _) => group.output.as_ref().map(|output| self.render(instance, output, "group.output")).transpose(),
            (PlannedKind::ForEach(items), Some(_)) => {
                items.collect.as_ref().map(|collect| self.render(instance, collect, "for_each.collect")).transpose()
            }
            (PlannedKind::ForEach(items), None) => {
                let mut text = format!(r#"{{"total":{},"succeeded":{},"failed":{}"#, tally.next, tally.succeeded, tally.failed);
                if items.collect.is_some() {
                    self.append_items(instance, tally.next, &mut text);
                }
                text.push('}');
                Ok(Some(Payload { data: text.into(), encoding: String::new() }))
            }
            (PlannedKind::Repeat(repeat), None) => match (&repeat.output, tally.next.checked_sub(1)) {
                (Some(template), Some(last)) => match Instance::of(self.draft.run.plan(), &instance.id.item(last)) {
                    Some(last) => output(template.0.render(&self.draft.view(&last)), "repeat.output").map(Some),
                    None => Ok(None),
                },
                (None, Some(last)) if repeat.next.is_some() => {
                    let carried = self.draft.entry(&instance.id.item(last)).and_then(|state| state.output.as_ref());
                    let carried = self.draft.parse(carried, "the carried value").unwrap_or_default();
                    output(Ok(serde_json::json!({"iterations": tally.next, "carried": *carried})), "repeat").map(Some)
                }
                _ => Ok(Some(Payload::json(&serde_json::json!({"iterations": tally.next})))),
            },
            _ => Ok(None),
        }
    }

    /// Adds the collected outputs of all items in order, with null for failed items. If they don't
    /// fit into a payload, the whole list is left out, and clients read it item by item.
    fn append_items(&self, instance: &Instance<'d>, total: u32, text: &mut String) {
        let before = text.len();
        text.push_str(r#","items":["#);
        for position in 0..total {
            let output = self.draft.entry(&instance.id.item(position)).and_then(|state| state.output.as_ref());
            let value = output.and_then(|output| std::str::from_utf8(&output.data).ok()).unwrap_or("null");
            if text.len() + value.len() + 16 > Payload::BYTES_MAX {
                return text.truncate(before);
            }
            if position > 0 {
                text.push(',');
            }
            text.push_str(value);
        }
        text.push(']');
    }

    /// Ends a scope that was stopped and has no open entries, or lets it undo its work first.
    /// `failure` is `None` if the scope was cancelled from outside.
    fn conclude(&mut self, instance: &Instance<'d>, failure: Option<Failure>) {
        let Some(failure) = failure else { return self.end(instance, End::of(StepStatus::Cancelled)) };
        let scope = Some(instance.id.clone());
        let failure = self.with_unknown_result(instance, failure);
        if matches!(self.handling(instance, &failure), Handling::Nothing) {
            self.end(instance, End { failure: Some(failure.clone()), ..End::of(StepStatus::Failed) });
            return self.failed(instance, failure);
        }
        let own = instance.item.is_none() && instance.step.compensation.is_some() && self.has_begun(instance) && !self.is_dry_run();
        match own || self.draft.index.undo_in(&scope).next().is_some() {
            true if self.is_bound(&scope) => self.point_of_no_return(&scope),
            true => self.enter(instance, Phase::Compensating),
            false => self.handle(instance, failure),
        }
    }

    /// Decides what happens to a failed scope after its work is undone, or if there was nothing to
    /// undo.
    fn handle(&mut self, instance: &Instance<'d>, failure: Failure) {
        match self.handling(instance, &failure) {
            Handling::Retry(delay) => {
                let retry_at = self.context.now.plus(delay);
                self.push(EventKind::ScopeRetried { step: instance.id.clone(), failure, retry_at });
            }
            Handling::Tolerate => self.end(instance, End { failure: Some(failure), handled: true, ..End::of(StepStatus::Failed) }),
            Handling::Nothing => {
                self.end(instance, End { failure: Some(failure.clone()), ..End::of(StepStatus::Failed) });
                self.failed(instance, failure);
            }
        }
    }

    fn handling(&self, instance: &Instance<'d>, failure: &Failure) -> Handling {
        if !instance.undoes && !matches!(self.phase(&instance.scope), Phase::Forward | Phase::Observing) {
            return Handling::Nothing;
        }
        if instance.item.is_some() {
            let PlannedKind::ForEach(items) = &instance.step.kind else { return Handling::Nothing };
            let container = instance.scope.as_ref().and_then(|id| self.draft.entry(id)).and_then(|state| state.scope.as_ref());
            // An item that undoes its work is already counted as failed.
            let counted = matches!(self.phase(&Some(instance.id.clone())), Phase::Compensating | Phase::Compensated);
            let failed = self.draft.index.tallies.get(&instance.scope).map_or(0, |tally| tally.failed) + u32::from(!counted);
            let total = container.map_or(0, |scope| scope.total);
            return if items.tolerance.allows(failed.into(), total.into()) { Handling::Tolerate } else { Handling::Nothing };
        }
        if let Some(delay) = self.next_try(instance, failure) {
            return Handling::Retry(delay);
        }
        if instance.step.continue_on_error.matches(&failure.kind) { Handling::Tolerate } else { Handling::Nothing }
    }

    /// The delay before a failed container or child run is tried again. `None` if it is not.
    pub(super) fn next_try(&self, instance: &Instance<'d>, failure: &Failure) -> Option<Millis> {
        let policy: &RetryPolicy = instance.step.retry.as_ref()?;
        let failures = self.draft.current(instance)?.failures + 1;
        let may_retry = super::task::attempt::is_retryable(policy, failure) && failures < policy.max_attempts;
        (may_retry && !self.has_unknown_result(instance)).then(|| {
            let delay = backoff::delay(policy, failures, self.context.seed, super::task::attempt::salt(instance, failures));
            failure.retry_after.map_or(delay, |after| delay.max(after))
        })
    }

    /// True if a step inside of this scope is past a point of no return, in this try or an earlier
    /// one.
    pub(super) fn is_bound(&self, scope: &ScopeId) -> bool {
        let plan = self.draft.run.plan();
        let outer = |scope: &ScopeId| scope.as_ref().and_then(|id| Instance::of(plan, id)).map(|instance| instance.scope);
        // The ids of entries inside of an item start with the item's id, so a range of the index is
        // enough. The ids of groups are not part of the ids in them, so there all entries are
        // searched.
        let item = scope.as_ref().filter(|id| id.as_item().is_some());
        let bound = self.draft.index.bound.from(item.map_or(Bound::Unbounded, Bound::Included));
        let mut bound = bound.take_while(|(id, ())| item.is_none_or(|item| id.as_str().starts_with(item.as_str())));
        bound.any(|(id, ())| std::iter::successors(outer(&Some(id.clone())), outer).any(|around| around == *scope))
    }
}
