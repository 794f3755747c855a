//! Connects an entry of a run with the plan. The path of an entry names both the planned step and
//! the items that the entry is in.

use std::collections::BTreeSet;

use crate::{Plan, PlannedKind, PlannedStep, Role, StepId};

/// A scope of a run. `None` is the run itself; else the id of a group, of a container of items, or
/// of an item.
pub(crate) type ScopeId = Option<StepId>;

/// Bit in a position that marks the compensation of a child run. The plan has no step for it, so it
/// uses the position of the child's step.
const CHILD_COMPENSATION: u32 = 1 << 31;

/// An entry of a run, together with its step in the plan.
#[derive(Clone, Debug)]
pub(crate) struct Instance<'p> {
    pub(crate) id: StepId,
    /// The planned step. For an item this is its container, for the compensation of a child run the
    /// step that started the child.
    pub(crate) step: &'p PlannedStep,
    /// Number of the item in its container, if this is an item.
    pub(crate) item: Option<u32>,
    /// True if this is a compensation.
    pub(crate) undoes: bool,
    /// The scope that directly contains this entry.
    pub(crate) scope: ScopeId,
}

impl<'p> Instance<'p> {
    /// Finds the planned step for the path of an entry. `None` if the plan has no such step.
    pub(crate) fn of(plan: &'p Plan, id: &StepId) -> Option<Self> {
        let undoes = id.undoes();
        let step = match (plan.planned(id), &undoes) {
            (Some(step), _) => step,
            // A child run undoes its own work, so the plan has no compensation step for it.
            (None, Some(child)) => plan.planned(child).filter(|step| step.compensates_child())?,
            (None, None) => return None,
        };
        if let Some((container, position)) = id.as_item() {
            return Some(Self { id: id.clone(), step, item: Some(position), undoes: false, scope: Some(container) });
        }
        let within = id.within();
        let owner = match step.role {
            Role::Guard { of } => Some(&plan.steps[of]),
            Role::Body | Role::Finally | Role::OnAttention | Role::Compensation { .. } | Role::Undoing => {
                step.parent.map(|parent| &plan.steps[parent])
            }
        };
        let scope = match owner {
            None => None,
            Some(owner) if has_items(owner) => Some(within?),
            Some(owner) => Some(below(within.as_ref(), owner)),
        };
        Some(Self { id: id.clone(), step, item: None, undoes: undoes.is_some(), scope })
    }

    /// Position in the scope: the item's number, or the step's index in the plan.
    pub(crate) fn position(&self) -> u32 {
        match self.item {
            Some(item) => item,
            None if self.is_child_compensation() => position(self.step) | CHILD_COMPENSATION,
            None => position(self.step),
        }
    }

    /// True for the compensation of a child run that the child carries out itself
    /// (`compensate_child`).
    pub(crate) fn is_child_compensation(&self) -> bool {
        self.undoes && !matches!(self.step.role, Role::Compensation { .. })
    }

    /// True for a `for_each` or a `repeat`, false for a single item of one.
    pub(crate) fn has_items(&self) -> bool {
        self.item.is_none() && !self.undoes && has_items(self.step)
    }

    /// True if the scope can only complete after this step has ended. Guards and compensations
    /// don't count.
    pub(crate) fn is_body(&self) -> bool {
        match self.step.role {
            _ if self.undoes => false,
            Role::Body | Role::Undoing => true,
            Role::Finally | Role::OnAttention => self.scope.is_some(),
            Role::Compensation { .. } | Role::Guard { .. } => false,
        }
    }

    /// True for ordinary work. False for compensations and for the steps of `on_attention`.
    pub(crate) fn goes_forward(&self) -> bool {
        !self.undoes && !matches!(self.step.role, Role::OnAttention | Role::Undoing)
    }

    /// Path of the innermost item that contains this entry.
    pub(crate) fn within(&self) -> Option<StepId> {
        self.id.within()
    }
}

/// Id of the entry at this position of a scope.
pub(crate) fn entry_at(plan: &Plan, scope: &ScopeId, position: u32) -> Option<StepId> {
    if let Some(container) = scope
        && !is_item(container)
        && plan.planned(container).is_some_and(has_items)
    {
        return Some(container.item(position));
    }
    let step = plan.steps.get((position & !CHILD_COMPENSATION) as usize)?;
    let id = in_scope(scope, step);
    Some(if position & CHILD_COMPENSATION == 0 { id } else { id.compensation() })
}

/// Id that a planned step has in this scope.
pub(crate) fn in_scope(scope: &ScopeId, step: &PlannedStep) -> StepId {
    match scope {
        None => step.id.clone(),
        Some(item) if is_item(item) => below(Some(item), step),
        Some(group) => below(group.within().as_ref(), step),
    }
}

/// Id of the instance of `step` that an expression reads from inside the items `within`. Where both
/// are in the same container, it is the instance in the same item.
pub(crate) fn seen_from(plan: &Plan, within: Option<&StepId>, step: &PlannedStep) -> StepId {
    let around = ancestors(plan, step).filter(|container| has_items(container)).count();
    below(within.and_then(|within| outer(within, around)).as_ref(), step)
}

/// The item of `container` that surrounds a reader inside the items `within`.
pub(crate) fn item_around(plan: &Plan, within: Option<&StepId>, container: &PlannedStep) -> Option<(StepId, u32)> {
    let around = ancestors(plan, container).filter(|container| has_items(container)).count();
    outer(within?, around + 1)?.as_item()
}

/// True for ordinary work, which does not start while the run needs attention. False for
/// compensations and for the steps of `on_attention`.
pub fn goes_forward(plan: &Plan, id: &StepId) -> bool {
    Instance::of(plan, id).is_none_or(|instance| instance.goes_forward())
}

/// Number of planned steps outside of items. Each has at most one entry in a run, so progress can
/// be counted against this total.
pub(crate) fn steps_total(plan: &Plan) -> u32 {
    let is_plain = |step: &&PlannedStep| step.id.is_plain() && !ancestors(plan, step).any(has_items);
    u32::try_from(plan.steps.iter().filter(is_plain).count()).unwrap_or(u32::MAX)
}

pub(crate) fn position(step: &PlannedStep) -> u32 {
    // The conversion can't fail: a plan has at most 10,000 steps.
    u32::try_from(step.index).unwrap_or(u32::MAX)
}

pub(crate) fn has_items(step: &PlannedStep) -> bool {
    matches!(step.kind, PlannedKind::ForEach(_) | PlannedKind::Repeat(_))
}

pub(crate) fn is_item(scope: &StepId) -> bool {
    scope.as_str().ends_with(']')
}

/// The containers around a planned step, innermost first.
pub(crate) fn ancestors<'p>(plan: &'p Plan, step: &PlannedStep) -> impl Iterator<Item = &'p PlannedStep> {
    let parent = |step: &PlannedStep| step.parent.map(|parent| &plan.steps[parent]);
    std::iter::successors(parent(step), move |step| parent(step))
}

/// Positions of all steps that depend on one of these steps, directly or indirectly. Dependencies
/// never cross scopes, so all are in the same scope.
pub(crate) fn downstream<'p>(plan: &'p Plan, steps: impl IntoIterator<Item = &'p PlannedStep>) -> BTreeSet<u32> {
    let mut found = BTreeSet::new();
    let mut next: Vec<&PlannedStep> = steps.into_iter().collect();
    while let Some(step) = next.pop() {
        let dependents = step.dependents.iter().map(|&index| &plan.steps[index]);
        next.extend(dependents.filter(|dependent| found.insert(position(dependent))));
    }
    found
}

fn below(within: Option<&StepId>, step: &PlannedStep) -> StepId {
    match within {
        None => step.id.clone(),
        Some(item) => StepId(format!("{item}.{}", step.id).into()),
    }
}

/// The first `parts` segments of a path of items. `None` for zero segments.
fn outer(within: &StepId, parts: usize) -> Option<StepId> {
    let end = within.as_str().match_indices('.').map(|(at, _)| at).chain([within.as_str().len()]).nth(parts.checked_sub(1)?)?;
    Some(StepId::from(&within.as_str()[..end]))
}
