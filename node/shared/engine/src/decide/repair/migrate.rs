//! Migrate: continues a run with another version of its workflow. All steps that were started must
//! be the same in both versions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{super::Decider, Justification};
use crate::{
    Accept, EventKind, Plan, PlannedKind, PlannedStep, PlannedTemplate, PolicySubject, PolicyViolation, Rejection, Repair, Role, Run,
    SkipCause, StepId, StepStatus,
    expr::Template,
    run::{Instance, States, ancestors, steps_total},
};

/// Maximum number of differences that a rejection lists.
const NAMED_MAX: usize = 10;

pub(in super::super) fn migrate(
    decider: &mut Decider<'_, '_, '_>,
    version: u64,
    digest: [u8; 32],
    plan: &Arc<Plan>,
    why: Justification<'_>,
) -> Result<(), Rejection> {
    decider.alive()?;
    if decider.draft.digest() == digest {
        return Ok(());
    }
    let differences = decider.differences(plan);
    if !differences.is_empty() {
        return Err(Rejection::CantMigrate(differences));
    }
    let overrides = decider.overrides_approval(plan, why)?;
    let violations = decider.judge_moved_tasks(plan)?;
    decider.repaired(Repair::Migrate, None, why, overrides);
    for (step, violations) in violations {
        decider.record_violations(Some(&step), violations);
    }
    if decider.draft.head().blocked > 0
        && decider.draft.head().paused_by.is_none()
        && decider.draft.head().status == crate::RunStatus::Running
    {
        // This decision still has the old plan. So a task that the new one sends elsewhere keeps its pause.
        let is_queued_alike = |before: &PlannedStep, after: &PlannedStep| {
            written_route(before) == written_route(after) && !has_other_slots(StepStatus::Queued, before, after)
        };
        decider.try_blocked(|before| plan.step(&before.id).is_some_and(|after| is_queued_alike(before, after)));
    }
    decider.push(EventKind::RunMigrated { version, digest, steps_total: steps_total(plan) });
    Ok(())
}

impl Decider<'_, '_, '_> {
    /// The steps that were started and that are missing or different in the new version.
    fn differences(&self, to: &Plan) -> Vec<String> {
        let from = self.draft.run.plan();
        let mut found = Vec::new();
        for id in self.draft.run.steps().keys() {
            let Some(instance) = Instance::of(from, id) else { continue };
            let status = self.draft.current(&instance).map_or(StepStatus::Pending, |state| state.status);
            if status == StepStatus::Pending {
                continue;
            }
            // A withheld task has its input already.
            let status = if self.is_withheld(&instance) { StepStatus::Queued } else { status };
            let before = instance.step;
            let is_open_function = status.is_open() && self.journal_of(&instance).is_some();
            let difference = match to.step(&before.id) {
                None => Some(format!("step {id} was started, and is missing")),
                Some(after) => difference(from, before, to, after)
                    // A function may get its first undo. Its end records whether there is something to undo.
                    .filter(|what| !(*what == "compensation" && after.compensation.is_some() && is_open_function))
                    .map(|what| format!("step {id} was started, and its {what} differs"))
                    .or_else(|| {
                        has_other_input(status, before, after).then(|| format!("step {id} was given its input, and its `with` differs"))
                    })
                    .or_else(|| has_other_slots(status, before, after).then(|| format!("step {id} has a task, and its `slots` differ")))
                    .or_else(|| {
                        has_other_route(status, before, after)
                            .then(|| format!("step {id} has a task, and its computed queues or selectors differ"))
                    }),
            };
            found.extend(difference.filter(|difference| !found.contains(difference)));
            if found.len() == NAMED_MAX {
                break;
            }
        }
        found
    }

    /// Judges the open tasks that look different to policies in the new version. Their further attempts follow that version,
    /// and are not judged. Returns the violations that deny nothing.
    fn judge_moved_tasks(&self, to: &Arc<Plan>) -> Result<Vec<(StepId, Vec<PolicyViolation>)>, Rejection> {
        let from = self.draft.run.plan();
        let moved = Run::new(self.draft.run.info().clone(), to.clone());
        let mut found = Vec::new();
        for id in self.draft.run.steps().keys() {
            let Some(instance) = Instance::of(from, id) else { continue };
            let Some((state, after)) = self.draft.current(&instance).zip(to.step(&instance.step.id)) else { continue };
            let is_open = matches!(state.status, StepStatus::Queued | StepStatus::Leased | StepStatus::BackingOff);
            if !is_open || after.kind.task().is_none() {
                continue;
            }
            if from.labels == to.labels && instance.step.labels == after.labels && written_route(instance.step) == written_route(after) {
                continue;
            }
            let subject = PolicySubject::Step { run: &moved, step: id, input: state.input.as_ref(), route: state.route.as_deref() };
            let verdicts = self.context.policies.judge(&subject, self.context.now);
            if let Some(denial) = verdicts.denial(&subject) {
                return Err(Rejection::CantMigrate(vec![format!("step {id} has a task, which would be {denial}")]));
            }
            found.push((id.clone(), verdicts.violations));
        }
        Ok(found)
    }

    /// Checks that the migration does not bypass an approval. An approval is given for one version.
    /// If the new version does not ask for it in the same way, or it no longer holds up the same
    /// steps, the person who migrates must be allowed to give it. Returns true if the migration
    /// overrides an approval.
    fn overrides_approval(&self, to: &Plan, why: Justification<'_>) -> Result<bool, Rejection> {
        let from = self.draft.run.plan();
        // A step inside of items has several entries. One passed entry is enough.
        let passed: BTreeSet<&str> = self.draft.run.steps().keys().filter(|id| self.is_passed(id)).map(StepId::planned).collect();
        let freed = freed(from, to);
        let mut overrides = false;
        for step in &from.steps {
            let mut around = std::iter::once(step).chain(ancestors(from, step));
            let is_evaded = around.any(|step| {
                passed.contains(step.id.as_str())
                    || freed.contains(&step.index)
                    || !to.step(&step.id).is_some_and(|after| is_answered_alike(from, step, to, after))
            });
            if is_evaded {
                overrides |= self.may_pass(&step.id, step, why.principal)?;
            }
        }
        Ok(overrides)
    }

    /// True for an approval that was given, and for a step that an operator skipped.
    fn is_passed(&self, id: &StepId) -> bool {
        let Some(instance) = Instance::of(self.draft.run.plan(), id) else { return false };
        self.draft.current(&instance).is_some_and(|state| {
            let is_given = matches!(instance.step.kind, PlannedKind::Approval(_)) && state.status == StepStatus::Succeeded;
            is_given || state.skip == Some(SkipCause::Operator)
        })
    }
}

/// Indices of the steps that some other step no longer depends on in the new version, or depends on
/// in another way. For an approval this means that it no longer holds up the same steps. A step
/// that is missing in the new version may exist there under another name, so its dependencies are
/// included.
fn freed(from: &Plan, to: &Plan) -> BTreeSet<usize> {
    let is_derived = |step: &PlannedStep| matches!(step.role, Role::Compensation { .. } | Role::Undoing | Role::Guard { .. });
    let mut next = Vec::new();
    for before in from.steps.iter().filter(|step| !is_derived(step)) {
        match to.step(&before.id).filter(|after| parent(from, before) == parent(to, after)) {
            // The missing step was also held up by the dependencies of its containers.
            None => next.extend(std::iter::once(before).chain(ancestors(from, before))),
            Some(after) => {
                let now = needs(to, after);
                if before.run_on != after.run_on || needs(from, before).iter().any(|need| !now.contains(need)) {
                    next.push(before);
                }
            }
        }
    }
    let mut freed = BTreeSet::new();
    while let Some(step) = next.pop() {
        let needed = step.needs.iter().filter(|need| freed.insert(need.index));
        next.extend(needed.map(|need| &from.steps[need.index]));
    }
    freed
}

/// True if both versions treat this approval, or this container or workflow with approvals inside,
/// in the same way: it starts under the same conditions, and later steps continue under the same
/// conditions.
fn is_answered_alike(from: &Plan, before: &PlannedStep, to: &Plan, after: &PlannedStep) -> bool {
    let is_same_kind = match (&before.kind, &after.kind) {
        (PlannedKind::Approval(before), PlannedKind::Approval(after)) => {
            before.approvers == after.approvers && before.required <= after.required && (after.exclude_starter || !before.exclude_starter)
        }
        // The input of a workflow may decide whom it asks for approval.
        (PlannedKind::Workflow(before), PlannedKind::Workflow(after)) => {
            before.name == after.name
                && before.version == after.version
                && has_same(before.input.as_ref().map(|with| &with.0), after.input.as_ref().map(|with| &with.0))
        }
        // The parameters of a template may decide whether it asks, and another branch of a race may win before the answer.
        (PlannedKind::Group(one), PlannedKind::Group(two)) => {
            has_same(before.parameters().map(|given| &given.with), after.parameters().map(|given| &given.with)) && !one.race && !two.race
        }
        (PlannedKind::ForEach(before), PlannedKind::ForEach(after)) => {
            before.items.0.is_same_as(&after.items.0) && before.tolerance == after.tolerance
        }
        (PlannedKind::Repeat(before), PlannedKind::Repeat(after)) => {
            let is_same = |one: &Option<PlannedTemplate>, two: &Option<PlannedTemplate>| {
                has_same(one.as_ref().map(|one| &one.0), two.as_ref().map(|two| &two.0))
            };
            before.until.0.is_same_as(&after.until.0) && is_same(&before.initial, &after.initial) && is_same(&before.next, &after.next)
        }
        _ => false,
    };
    is_same_kind
        && parent(from, before) == parent(to, after)
        && needs(from, before) == needs(to, after)
        && before.has_same_condition(after)
        && before.run_on == after.run_on
        && before.continue_on_error == after.continue_on_error
        // With a shorter timeout, steps that handle the timeout could continue before anybody
        // answered.
        && after.timeout.is_none_or(|now| before.timeout.is_some_and(|was| was <= now))
 && after.computed_timeout.as_ref().is_none_or(|now| before.computed_timeout.as_ref().is_some_and(|was| was.is_same_as(now)))
}

fn parent<'p>(plan: &'p Plan, step: &PlannedStep) -> Option<&'p StepId> {
    step.parent.map(|parent| &plan.steps[parent].id)
}

fn needs<'p>(plan: &'p Plan, step: &PlannedStep) -> Vec<(&'p StepId, Accept)> {
    step.needs.iter().map(|need| (&plan.steps[need.index].id, need.accept)).collect()
}

/// True if the step was already given its input and its `with` differs. The input is stored from
/// the first attempt to the end of the step, and the output depends on it. A failed step may get
/// another input when it is retried: that is how a mistake in a definition is repaired.
fn has_other_input(status: StepStatus, before: &PlannedStep, after: &PlannedStep) -> bool {
    let given = matches!(status, StepStatus::Queued | StepStatus::Leased | StepStatus::BackingOff | StepStatus::Succeeded);
    given && !has_same(given_to(before), given_to(after))
}

/// True if the step's task waits or is executed, and its slots differ. The name of a lease has the slots, and must be
/// the same under every leader.
fn has_other_slots(status: StepStatus, before: &PlannedStep, after: &PlannedStep) -> bool {
    let slots = |step: &PlannedStep| step.kind.task().map(|task| task.slots);
    matches!(status, StepStatus::Queued | StepStatus::Leased) && slots(before) != slots(after)
}

/// True if the step has not ended, and would compute other queues or selectors. They are computed once in a generation.
fn has_other_route(status: StepStatus, before: &PlannedStep, after: &PlannedStep) -> bool {
    let is_same = match [before, after].map(|step| step.kind.task().and_then(|task| task.route.as_ref())) {
        [Some(before), Some(after)] => before.is_same_as(after),
        [before, after] => before.is_none() && after.is_none(),
    };
    !is_same && !status.is_final()
}

/// The queues and the selectors of a task, as they are written.
fn written_route(step: &PlannedStep) -> Option<(Vec<&str>, &BTreeMap<String, String>)> {
    step.kind.task().map(|task| (task.queues(None).collect(), &task.selectors))
}

fn has_same(before: Option<&Template>, after: Option<&Template>) -> bool {
    match (before, after) {
        (Some(before), Some(after)) => before.is_same_as(after),
        (None, None) => true,
        (None, Some(_)) | (Some(_), None) => false,
    }
}

fn given_to(step: &PlannedStep) -> Option<&Template> {
    step.kind.task()?.with.as_ref()
}

fn difference(from: &Plan, before: &PlannedStep, to: &Plan, after: &PlannedStep) -> Option<&'static str> {
    let ids =
        |plan: &Plan, step: &PlannedStep| -> Vec<StepId> { step.needs.iter().map(|need| plan.steps[need.index].id.clone()).collect() };
    let task_type = |step: &PlannedStep| step.kind.task().map(|task| task.task_type.clone());
    let carries = |step: &PlannedStep| matches!(&step.kind, PlannedKind::Repeat(repeat) if repeat.next.is_some());
    if before.kind.name() != after.kind.name() || before.is_race() != after.is_race() || carries(before) != carries(after) {
        Some("kind")
    } else if task_type(before) != task_type(after) {
        Some("task type")
    } else if parent(from, before) != parent(to, after) || before.role.name() != after.role.name() {
        Some("place")
    } else if ids(from, before) != ids(to, after) {
        Some("needs")
    } else if !before.has_same_condition(after) {
        Some("condition")
    } else if before.compensation.is_some() != after.compensation.is_some() {
        Some("compensation")
    } else {
        None
    }
}
