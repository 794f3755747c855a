//! Budgets: the usage that attempts report is added up. Once the budget is used up, no more
//! attempts start, except those of compensations.
//!
//! Attempts that are executing continue, so a run can exceed its budget by what they still use. A
//! run that has nothing more to start ends as if it had no budget. With `on_exceeded: pause` the
//! run is held until somebody resumes it. With `fail` the run fails, even if an attempt reports in
//! the middle of its work that the budget is used up. The usage of compensations is counted, but
//! never stops them.

use super::{Decider, Justification, reserved};
use crate::run::Instance;
use crate::{
    AttemptRef, BudgetPer, EventKind, Failure, Phase, Rejection, RunStatus, Spent, StepUsage, UNITS_MAX, Usage, failure_type, is_unit,
};

/// Records the usage that an attempt reports. Invalid amounts are ignored, and so are those that
/// are no higher than what is recorded already.
pub(super) fn report_usage(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, usage: &Usage, ended: bool) -> Result<(), Rejection> {
    let (instance, state) = decider.live(attempt)?;
    let known = state.usage.as_deref().cloned().unwrap_or_default();
    let news = decider.news(attempt.attempt, &known, usage);
    if news.is_empty() {
        return Ok(());
    }
    decider.push(EventKind::UsageReported { step: instance.id.clone(), attempt: attempt.attempt, usage: news });
    // Don't fail the run if the attempt has ended: it may have been the last one, and its outcome
    // follows.
    let fails = decider.draft.run.plan().budget.as_ref().is_some_and(|budget| budget.fail);
    if let Some(spent) = decider.spent(&instance).filter(|_| fails && !ended) {
        decider.hold_for_budget(spent);
        decider.settle();
    }
    Ok(())
}

impl Decider<'_, '_, '_> {
    /// The reported amounts that are higher than the recorded ones. Leaves out new units if the run
    /// counts too many already, but never the unit of a budget or a price: invented units must not hide a cost.
    fn news(&self, attempt: u32, known: &StepUsage, usage: &Usage) -> Usage {
        let counted = &self.draft.head().usage;
        let of_budget = self.draft.run.plan().budget.as_ref().map(|budget| &budget.unit);
        let mut room = UNITS_MAX.saturating_sub(counted.len());
        let mut news = Usage::new();
        for (unit, amount) in usage {
            if !is_unit(unit) || !amount.is_finite() || *amount <= known.of(attempt, unit) {
                continue;
            }
            if !counted.contains_key(unit) && Some(unit) != of_budget {
                if room == 0 && !(self.context.is_cost)(unit) {
                    continue;
                }
                room = room.saturating_sub(1);
            }
            news.insert(unit.clone(), *amount);
        }
        news
    }

    /// The budget, if it is used up and therefore this step may not start an attempt.
    pub(super) fn spent(&self, instance: &Instance<'_>) -> Option<Spent> {
        let head = self.draft.head();
        if !instance.goes_forward() || head.status != RunStatus::Running || head.phase() != Phase::Forward {
            return None;
        }
        head.spent.clone().or_else(|| self.budget_with(0.0))
    }

    /// The budget, if it would be used up even after raising it by `more`.
    pub(super) fn budget_with(&self, more: f64) -> Option<Spent> {
        let head = self.draft.head();
        let budget = self.draft.run.plan().budget.as_ref()?;
        let used = match budget.per {
            BudgetPer::Run => head.usage.get(&budget.unit).copied().unwrap_or(0.0),
            BudgetPer::Hour | BudgetPer::Day | BudgetPer::Month => self.context.used_by_all,
        };
        let limit = budget.limit + head.budget_raised + more;
        (used >= limit).then(|| Spent { unit: budget.unit.clone(), used, limit, since: self.context.now })
    }

    /// Fails the run or holds it until it is resumed, as the budget's `on_exceeded` says. Does
    /// nothing if the run is held for its budget already.
    pub(super) fn hold_for_budget(&mut self, spent: Spent) {
        if self.draft.head().spent.is_some() {
            return;
        }
        if self.draft.run.plan().budget.as_ref().is_some_and(|budget| budget.fail) {
            let failure = reserved(failure_type::BUDGET_EXCEEDED, format!("the budget is used up: {spent}"));
            return self.fail_run(Failure { non_retryable: true, ..failure });
        }
        let Spent { unit, used, limit, .. } = spent;
        self.push(EventKind::BudgetExceeded { unit, used, limit });
    }

    /// Rejects if the workflow has no budget, or if the raised budget would still be used up.
    pub(super) fn may_raise_budget(&self, by: f64) -> Result<(), Rejection> {
        if by > 0.0 && self.draft.run.plan().budget.is_none() {
            return Err(Rejection::NoBudget);
        }
        self.budget_with(by).map_or(Ok(()), |spent| Err(Rejection::BudgetSpent(spent)))
    }

    pub(super) fn raise_budget(&mut self, by: f64, why: Justification<'_>) {
        if by > 0.0 {
            self.push(EventKind::BudgetRaised { by, principal: why.principal.clone(), reason: why.reason.to_owned() });
        }
    }
}
