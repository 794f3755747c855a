//! Tells what a change will do to a run: which steps are stopped, undone and executed again.
//!
//! The engine decides that when the change is made. This module follows its rules with what the API shows: the
//! definition and the states of the steps. A loop counts as one step.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorus_engine::StepId;
use quorus_proto::v1::{self, CompensationState, StepState, StepStatus, step::Kind};

/// A step of the definition with its state in the run.
#[derive(Clone, Copy)]
struct Step<'r> {
    defined: &'r v1::Step,
    state: &'r StepState,
}

/// The steps of a run that are not inside of a loop.
pub(super) struct Outline<'r> {
    steps: Vec<Step<'r>>,
    by_id: BTreeMap<&'r str, Step<'r>>,
}

/// What happens when a run continues after a retry or a restart.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Continuation {
    /// The steps that are undone first, in this order.
    pub(super) undone: Vec<String>,
    /// The steps that had begun, and are executed again.
    pub(super) again: Vec<String>,
    /// The steps that had not begun.
    pub(super) then: Vec<String>,
    /// The steps that keep their results.
    pub(super) kept: Vec<String>,
}

impl<'r> Outline<'r> {
    pub(super) fn new(spec: &'r v1::WorkflowSpec, run: &'r v1::Run) -> Self {
        let states: BTreeMap<&str, &StepState> = run.steps.iter().map(|state| (state.step.as_str(), state)).collect();
        let (mut steps, mut next) = (Vec::new(), spec.steps.iter().rev().collect::<Vec<_>>());
        while let Some(defined) = next.pop() {
            steps.extend(states.get(defined.id.as_str()).map(|&state| Step { defined, state }));
            if let Some(Kind::Group(group)) = &defined.kind {
                next.extend(group.steps.iter().rev());
            }
        }
        Self { by_id: steps.iter().map(|step| (step.id(), *step)).collect(), steps }
    }

    /// The step and the groups around it.
    fn around(&self, id: &str) -> impl Iterator<Item = Step<'r>> {
        std::iter::successors(self.by_id.get(id).copied(), |step| self.by_id.get(step.state.parent.as_str()).copied())
    }

    /// The steps that do work. A group is left out, because its steps are listed.
    fn working(&self) -> impl Iterator<Item = Step<'r>> {
        self.steps.iter().copied().filter(|step| !step.is_group())
    }

    /// The steps that have begun and not ended.
    pub(super) fn active(&self) -> Vec<String> {
        names(self.working().filter(|step| step.has_begun() && step.state.ended_at.is_none()))
    }

    /// The point of no return that the run has passed.
    pub(super) fn no_return(&self) -> Option<&'r str> {
        self.steps.iter().find(|step| step.defined.point_of_no_return && step.has_acted()).map(|step| step.id())
    }

    /// The steps that a compensation of the whole run undoes, in this order.
    pub(super) fn undoable(&self) -> Vec<String> {
        self.to_undo(|_| true)
    }

    /// The steps that may have changed something, and have no compensation.
    pub(super) fn lasting(&self) -> Vec<String> {
        let is_covered = |step: &Step<'_>| step.can_be_undone() || self.around(step.id()).any(|step| step.defined.compensate.is_some());
        names(self.working().filter(|step| step.has_acted() && any_within(step.defined, &changes_something) && !is_covered(step)))
    }

    fn to_undo(&self, is_wanted: impl Fn(&Step<'r>) -> bool) -> Vec<String> {
        // The compensation of a group replaces those of the steps in it.
        let is_replaced = |step: &Step<'_>| self.around(step.id()).skip(1).any(|group| group.defined.compensate.is_some());
        let steps = self.steps.iter().rev().copied().filter(|step| is_wanted(step) && !is_replaced(step));
        let mut steps: Vec<_> = steps.filter(|step| step.can_be_undone() && step.has_acted() && !step.is_undone()).collect();
        steps.sort_by_key(|step| Reverse(step.state.ended_at.map_or((i64::MAX, 0), |time| (time.seconds, time.nanos))));
        names(steps.into_iter())
    }

    /// What a retry does, or a restart from a step or an item.
    pub(super) fn continuation(&self, from: Option<&str>) -> Continuation {
        // The loop around an item continues. Only the item begins again.
        let in_loop = from.and_then(|from| Some((from.split_once('[')?.0, from)));
        let is_handled = |step: &Step<'_>| self.around(step.id()).any(|step| step.is_handled());
        let retried = self.steps.iter().filter(|step| step.stopped_short() && !is_handled(step)).map(|step| step.id());
        let retried: BTreeSet<&str> = retried.chain(in_loop.map(|(container, _)| container)).collect();
        let undone = self.steps.iter().filter(|step| step.is_undone() && !is_handled(step)).map(|step| step.id());
        let anew = self.following(&retried, undone.chain(from.filter(|_| in_loop.is_none())).collect());

        let is_bound = self.no_return().is_some() && from.is_none();
        let mut plan = Continuation {
            undone: self.to_undo(|step| anew.contains(step.id()) && !(is_bound && step.defined.point_of_no_return)),
            ..Continuation::default()
        };
        for step in self.working() {
            let id = step.id();
            match in_loop {
                Some((container, item)) if container == id && !anew.contains(id) => {
                    let is_item = StepId::from(item).as_item().is_some();
                    let name = if is_item { item.to_owned() } else { format!("{item} and the steps after it in its item") };
                    plan.undone.extend(step.can_be_undone().then(|| name.clone()));
                    plan.again.push(name);
                }
                // Its condition is evaluated again, and most likely has the same result.
                _ if step.state.skip_cause == "if" => {}
                _ if !step.has_begun() && (step.stopped_short() || step.state.ended_at.is_none() || anew.contains(id)) => {
                    plan.then.push(id.to_owned());
                }
                _ if anew.contains(id) => plan.again.push(id.to_owned()),
                _ if retried.contains(id) && step.is_loop() => plan.again.push(format!("{id} (items that did not succeed)")),
                _ if retried.contains(id) => plan.again.push(id.to_owned()),
                _ => plan.kept.extend((step.state.status() == StepStatus::Succeeded).then(|| id.to_owned())),
            }
        }
        plan
    }

    /// The steps that start from the beginning: those of `anew`, and all that depend on them or on those of `retried`.
    fn following<'a>(&'a self, retried: &BTreeSet<&'a str>, mut anew: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
        let (mut dependents, mut members) = (BTreeMap::<&str, Vec<&str>>::new(), BTreeMap::<&str, Vec<&str>>::new());
        for step in &self.steps {
            step.defined.needs.iter().for_each(|need| dependents.entry(&need.step).or_default().push(step.id()));
            members.entry(&step.state.parent).or_default().push(step.id());
        }
        let mut next: Vec<&str> = retried.iter().chain(&anew).copied().collect();
        while let Some(id) = next.pop() {
            let after = self.around(id).filter_map(|step| dependents.get(step.id())).flatten();
            let inside = members.get(id).filter(|_| anew.contains(id)).into_iter().flatten();
            for &later in after.chain(inside) {
                if anew.insert(later) {
                    next.push(later);
                }
            }
        }
        anew
    }

    /// The steps that need this one directly.
    pub(super) fn after(&self, id: &str) -> Vec<String> {
        names(self.steps.iter().copied().filter(|step| step.defined.needs.iter().any(|need| need.step == id)))
    }

    /// True if `continue_on_error` has handled the failure of this step, or of a group around it.
    pub(super) fn is_handled(&self, id: &str) -> bool {
        self.around(id).any(|step| step.is_handled())
    }
}

impl<'r> Step<'r> {
    fn id(self) -> &'r str {
        &self.defined.id
    }

    fn is_group(self) -> bool {
        matches!(self.defined.kind, Some(Kind::Group(_)))
    }

    fn is_loop(self) -> bool {
        matches!(self.defined.kind, Some(Kind::ForEach(_) | Kind::Repeat(_)))
    }

    fn has_begun(self) -> bool {
        has_begun(self.state)
    }

    fn has_acted(self) -> bool {
        matches!(self.state.status(), StepStatus::Succeeded | StepStatus::Leased | StepStatus::Running)
            || self.state.in_doubt
            || self.state.scope.is_some()
    }

    fn is_undone(self) -> bool {
        self.state.compensation() == CompensationState::Completed
    }

    fn can_be_undone(self) -> bool {
        self.defined.compensate.is_some() || !self.is_group() && any_within(self.defined, &has_compensation)
    }

    fn is_handled(self) -> bool {
        let (Some(handled), Some(failure)) = (&self.defined.continue_on_error, &self.state.failure) else { return false };
        self.state.status() == StepStatus::Failed && (handled.any || handled.types.contains(&failure.r#type))
    }

    /// True if the step did not reach its planned end because it or a step before it failed or was stopped.
    fn stopped_short(self) -> bool {
        matches!(self.state.status(), StepStatus::Failed | StepStatus::Cancelled)
    }
}

/// True if the step was executed, or waits or works now.
pub(super) fn has_begun(state: &StepState) -> bool {
    match state.status() {
        StepStatus::Pending | StepStatus::Unspecified | StepStatus::Skipped => false,
        StepStatus::Cancelled => state.ready_at.is_some(),
        _ => true,
    }
}

/// True if the step or item with this path is in a container that can be restarted only as a whole: a `repeat`, or one
/// with a compensation of its own.
pub(super) fn is_in_indivisible(spec: &v1::WorkflowSpec, path: &str) -> bool {
    let last = path.rsplit('.').next().unwrap_or_default();
    // An item is in the loop whose id it has.
    let (id, is_item) = last.split_once('[').map_or((last, false), |(id, _)| (id, true));
    let holds_it = |step: &v1::Step| {
        let is_indivisible = step.compensate.is_some() || matches!(step.kind, Some(Kind::Repeat(_)));
        is_indivisible && (is_item || step.id != id) && any_within(step, &|inner| inner.id == id)
    };
    spec.steps.iter().any(|step| any_within(step, &holds_it))
}

/// True if a test holds for a step, or for a step inside of it.
fn any_within(step: &v1::Step, test: &dyn Fn(&v1::Step) -> bool) -> bool {
    let inside: &[v1::Step] = match &step.kind {
        Some(Kind::Group(group)) => &group.steps,
        Some(Kind::ForEach(each)) => &each.steps,
        Some(Kind::Repeat(repeat)) => &repeat.steps,
        _ => &[],
    };
    test(step) || inside.iter().any(|step| any_within(step, test))
}

fn has_compensation(step: &v1::Step) -> bool {
    step.compensate.is_some() || matches!(&step.kind, Some(Kind::Workflow(child)) if child.compensate_child)
}

fn changes_something(step: &v1::Step) -> bool {
    match &step.kind {
        Some(Kind::Http(http)) => !step.read_only && !matches!(http.method.to_uppercase().as_str(), "" | "GET" | "HEAD"),
        Some(Kind::Task(_) | Kind::Workflow(_) | Kind::Emit(_)) => !step.read_only,
        _ => false,
    }
}

fn names<'r>(steps: impl Iterator<Item = Step<'r>>) -> Vec<String> {
    steps.map(|step| step.id().to_owned()).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use prost_types::Timestamp;

    use super::*;

    const RELEASE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: lint, task: {type: t}, continue_on_error: true}
    - {id: build, task: {type: t}}
    - {id: migrate, needs: [build], task: {type: t}, compensate: {task: {type: t}}}
    - id: hosts
      needs: [migrate]
      for_each: {in: [1], steps: [{id: copy, task: {type: t}, compensate: {task: {type: t}}}]}
    - id: switch
      needs: [hosts]
      group: {steps: [{id: deploy, task: {type: t}, compensate: {task: {type: t}}}]}
    - {id: announce, needs: [switch], task: {type: t}}
  finally: [{id: tidy, task: {type: t}}]
";

    /// A release that is held because `deploy` has failed.
    pub(in super::super) fn held() -> (v1::WorkflowSpec, v1::Run) {
        use StepStatus::{Failed, Pending, Succeeded};
        let ends = [("lint", Failed), ("build", Succeeded), ("migrate", Succeeded), ("hosts", Succeeded)];
        let ends = ends.into_iter().chain([("switch", Failed), ("deploy", Failed), ("announce", Pending)]);
        let state = |((id, status), seconds): ((&str, StepStatus), i64)| StepState {
            step: id.into(),
            status: status.into(),
            parent: if id == "deploy" { "switch".into() } else { String::new() },
            ended_at: (status != Pending).then_some(Timestamp { seconds, nanos: 0 }),
            failure: (status == Failed).then(v1::Failure::default),
            in_doubt: id == "deploy",
            ..StepState::default()
        };
        let steps = ends.zip(1..).map(state).collect();
        let run = v1::Run { run_id: "r".into(), status: v1::RunStatus::NeedsAttention.into(), steps, ..v1::Run::default() };
        (quorus_spec::load(RELEASE, "release.yaml").unwrap().workflow.spec.unwrap(), run)
    }

    #[test]
    fn iterations_are_not_restarted_by_themselves() {
        let (mut spec, _) = held();
        let of = |spec: &v1::WorkflowSpec| ["hosts", "hosts[1]", "hosts[1].copy", "deploy"].map(|path| is_in_indivisible(spec, path));
        assert_eq!(of(&spec), [false; 4]);
        let Some(Kind::ForEach(each)) = spec.steps[3].kind.take() else { panic!("`hosts` is no loop") };
        let repeat = v1::RepeatStep { steps: each.steps, ..Default::default() };
        spec.steps[3].kind = Some(Kind::Repeat(repeat));
        assert_eq!(of(&spec), [false, true, true, false]);
    }

    fn told(plan: &Continuation) -> [String; 4] {
        [&plan.undone, &plan.again, &plan.then, &plan.kept].map(|steps| steps.join(" "))
    }

    #[test]
    fn a_retry_repeats_only_what_failed_or_was_undone() {
        let (spec, mut run) = held();
        assert_eq!(told(&Outline::new(&spec, &run).continuation(None)), ["", "deploy", "announce", "build migrate hosts"]);
        for step in run.steps.iter_mut().filter(|step| ["migrate", "hosts", "deploy"].contains(&step.step.as_str())) {
            step.set_compensation(CompensationState::Completed);
        }
        assert_eq!(told(&Outline::new(&spec, &run).continuation(None)), ["", "migrate hosts deploy", "announce", "build"]);
    }

    #[test]
    fn a_restart_undoes_the_later_steps_first() {
        let (spec, run) = held();
        let from = |step| told(&Outline::new(&spec, &run).continuation(Some(step)));
        assert_eq!(from("migrate"), ["deploy hosts migrate", "migrate hosts deploy", "announce", "build"]);
        assert_eq!(from("hosts[0]"), ["deploy hosts[0]", "hosts[0] deploy", "announce", "build migrate"]);
    }

    #[test]
    fn a_compensation_leaves_the_steps_that_have_none() {
        let (spec, run) = held();
        let outline = Outline::new(&spec, &run);
        assert_eq!((outline.undoable().join(" "), outline.lasting().join(" ")), ("deploy hosts migrate".into(), "build".into()));
    }
}
