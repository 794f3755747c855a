//! Says what the rollback of a run has undone, and what remains.

use quorus_engine::{Compensation, Phase, Plan, PlannedStep, Role, RunStatus, StepId, StepState, StepStatus};
use quorus_language::has_effect;
use quorus_node_state::store::LoadedRun;
use quorus_text::{Reason, RollbackLine};

use super::steps::{belongs, compensation_of};

/// Maximum number of steps that a line names. The others are counted.
const NAMED_MAX: usize = 10;

/// What has become of the effect of a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Undone,
    BeingUndone,
    /// The compensation has failed, or was stopped.
    NotUndone,
    /// The step has a compensation, which has not begun.
    Undoable,
    /// The `if` of the compensation was false.
    Kept,
    /// The step has succeeded, and has no compensation.
    Done,
    /// The step may have had an effect, and has no compensation.
    InDoubt,
}

/// The lines about the rollback of a run that has failed or was stopped. Empty if it has nothing that can be undone.
pub(super) fn lines(plan: &Plan, run: &LoadedRun, name: &dyn Fn(&StepId) -> String) -> Vec<Reason> {
    let head = &run.head;
    let has_stopped = head.status.is_final() || head.status == RunStatus::NeedsAttention;
    if head.status == RunStatus::Succeeded || head.phase == Phase::Rewinding || !has_stopped && head.compensation == Compensation::None {
        return Vec::new();
    }
    let mut steps: Vec<_> = run.steps.iter().filter_map(|(id, state)| Some((id, state.ended_at, effect(plan, run, id, state)?))).collect();
    // Steps are undone in this order.
    steps.sort_by_key(|(id, ended_at, _)| std::cmp::Reverse((*ended_at, plan.planned(id).map(|step| step.index))));
    let has = |wanted: &[Effect]| steps.iter().any(|(_, _, effect)| wanted.contains(effect));
    if !has(&[Effect::Undone, Effect::BeingUndone, Effect::NotUndone, Effect::Undoable, Effect::Kept]) {
        return Vec::new();
    }
    let is_under_way = head.compensation == Compensation::Running && !head.status.is_final();
    let is_complete = head.compensation == Compensation::Completed;
    let lines = [
        (Effect::Undone, if is_complete { RollbackLine::RolledBack } else { RollbackLine::UndoneSoFar }),
        (Effect::BeingUndone, RollbackLine::BeingUndone),
        (Effect::NotUndone, RollbackLine::NotUndone),
        (Effect::Undoable, if is_under_way { RollbackLine::Due } else { RollbackLine::NotRolledBack }),
        (Effect::Kept, RollbackLine::Kept),
        (Effect::Done, RollbackLine::Done),
        (Effect::InDoubt, RollbackLine::InDoubt),
    ];
    let line = |(wanted, line): (Effect, RollbackLine)| {
        let mut ids = steps.iter().filter(|(_, _, effect)| *effect == wanted).map(|(id, _, _)| *id);
        let named = ids.by_ref().take(NAMED_MAX).map(name).collect::<Vec<_>>().join(", ");
        let more = match ids.count() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        (!named.is_empty()).then(|| line.with(&format!("{named}{more}")))
    };
    lines.into_iter().filter_map(line).collect()
}

/// `None` for a step without an effect of its own.
fn effect(plan: &Plan, run: &LoadedRun, id: &StepId, state: &StepState) -> Option<Effect> {
    let is_own_work = id.undoes().is_none() && id.as_item().is_none() && belongs(run, id);
    let step = plan.planned(id).filter(|step| is_own_work && step.role == Role::Body)?;
    // A container with a compensation of its own stands for the steps in it.
    let outer = |step: &PlannedStep| step.parent.map(|index| &plan.steps[index]);
    if std::iter::successors(outer(step), |step| outer(step)).any(|around| around.compensation.is_some() || around.role != Role::Body) {
        return None;
    }
    if let Some(undo) = compensation_of(run, id, state) {
        return Some(match undo.status {
            StepStatus::Succeeded => Effect::Undone,
            StepStatus::Skipped => Effect::Kept,
            StepStatus::Failed | StepStatus::Cancelled => Effect::NotUndone,
            _ => Effect::BeingUndone,
        });
    }
    if state.end_seq > 0 && (step.compensation.is_some() || !step.kind.is_container()) {
        return Some(Effect::Undoable);
    }
    let acts = has_effect(step);
    match state.status {
        StepStatus::Succeeded if acts => Some(Effect::Done),
        _ => (acts && state.in_doubt).then_some(Effect::InDoubt),
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::{
        CompensationDefinition, Definition, HttpDefinition, Kind, RunHead, RunInfo, StepDefinition, TaskDefinition, Timestamp, plan,
    };

    use super::*;

    /// The lines for a release whose last step has failed. `undoing` has the status of each compensation that has begun.
    fn told(status: RunStatus, compensation: Compensation, undoing: &[(&str, StepStatus)]) -> Vec<String> {
        let task = || Some(Kind::Task(TaskDefinition { task_type: "t".into(), ..TaskDefinition::default() }));
        let ids = [("look", false), ("build", false), ("migrate", true), ("canary", true), ("check", false)];
        let step = |(id, undoes): (&str, bool)| {
            let compensate = undoes.then(|| Box::new(CompensationDefinition { kind: task(), ..CompensationDefinition::default() }));
            let get = Kind::Http(HttpDefinition { url: "http://localhost/version".into(), ..HttpDefinition::default() });
            StepDefinition { id: id.into(), kind: if id == "look" { Some(get) } else { task() }, compensate, ..StepDefinition::default() }
        };
        let plan = plan(&Definition { name: "release".into(), steps: ids.map(step).into(), ..Definition::default() }).unwrap();
        let head = RunHead { status, compensation, ..RunHead::default() };
        let mut run = LoadedRun { info: RunInfo::default(), head, steps: Default::default(), signals: Default::default() };
        for ((id, undoes), time) in ids.into_iter().zip(1..) {
            let (status, in_doubt) = if id == "check" { (StepStatus::Failed, true) } else { (StepStatus::Succeeded, false) };
            let state = StepState { status, in_doubt, end_seq: undoes.into(), ended_at: Some(Timestamp(time)), ..StepState::default() };
            run.steps.insert(id.into(), Box::new(state));
        }
        for (id, status) in undoing {
            run.steps.insert(StepId::from(*id).compensation(), Box::new(StepState { status: *status, ..StepState::default() }));
        }
        lines(&plan, &run, &StepId::to_string).into_iter().map(|line| line.sentence).collect()
    }

    #[test]
    fn a_rollback_names_what_was_undone_and_what_remains() {
        let undone = [("canary", StepStatus::Succeeded), ("migrate", StepStatus::Succeeded)];
        let expected = [
            "rolled back; undone: canary, migrate",
            "remains, has no compensation: build",
            "may have had an effect, has no compensation: check",
        ];
        assert_eq!(told(RunStatus::Failed, Compensation::Completed, &undone), expected);
        let stuck = told(RunStatus::NeedsAttention, Compensation::Running, &[("canary", StepStatus::Failed)]);
        assert_eq!(stuck[..2], ["remains, because the compensation did not succeed: canary", "still to be undone: migrate"]);
        assert_eq!(told(RunStatus::Terminated, Compensation::None, &[])[0], "remains, not rolled back: canary, migrate");
        assert!(told(RunStatus::Running, Compensation::None, &[]).is_empty());
    }
}
