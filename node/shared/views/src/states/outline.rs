//! The steps of a plan, arranged by the containers that hold them.

use std::collections::BTreeMap;

use quorus_engine::{KindName, RoleName, StepId};
use quorus_proto::v1::{PlannedStep, Run, Workflow};

/// The part of its workflow that a run executes. The run of a redrive executes only the loop of its item.
pub fn workflow_of_run(run: &Run, workflow: Workflow) -> Workflow {
    let redriven = run.parent.as_ref().and_then(|parent| StepId::from(parent.step.as_str()).as_item());
    let of_item = redriven.and_then(|(container, _)| quorus_language::item_workflow(&workflow, container.planned(), "any"));
    of_item.map_or(workflow, |item| item.workflow)
}

/// True for the kinds of steps that have items or iterations.
pub fn is_loop(kind: &str) -> bool {
    matches!(KindName::from_name(kind), Some(KindName::ForEach | KindName::Repeat))
}

/// The compensations of a step, and of the steps in it.
#[derive(Clone, Copy, Default)]
pub(super) struct Compensations {
    /// True if one of them has an `if`.
    pub(super) are_conditional: bool,
}

/// The steps of a plan by their containers.
pub struct Outline<'p> {
    by_id: BTreeMap<&'p str, &'p PlannedStep>,
    /// The steps directly in each container, with its guard and without compensations. The run itself has the id "".
    members: BTreeMap<&'p str, Vec<&'p PlannedStep>>,
    compensations: BTreeMap<&'p str, Compensations>,
}

impl<'p> Outline<'p> {
    /// Arranges the steps of a plan.
    pub fn new(steps: &'p [PlannedStep]) -> Self {
        let mut members: BTreeMap<&str, Vec<&PlannedStep>> = BTreeMap::new();
        for step in steps.iter().filter(|step| step.role != RoleName::Compensation) {
            members.entry(container_of(step)).or_default().push(step);
        }
        let by_id: BTreeMap<&str, &PlannedStep> = steps.iter().map(|step| (step.step.as_str(), step)).collect();
        let mut compensations: BTreeMap<&str, Compensations> = BTreeMap::new();
        for step in steps.iter().filter(|step| !step.compensation.is_empty()) {
            let is_conditional = by_id.get(step.compensation.as_str()).is_some_and(|undo| !undo.condition.is_empty());
            for outer in std::iter::successors(Some(step), |step| by_id.get(step.parent.as_str()).copied()) {
                compensations.entry(&outer.step).or_default().are_conditional |= is_conditional;
            }
        }
        Self { by_id, members, compensations }
    }

    /// `None` if neither the step or item with this path, nor a step in it, has a compensation.
    pub(super) fn compensations(&self, path: &str) -> Option<Compensations> {
        self.compensations.get(StepId::from(path).planned()).copied()
    }

    /// The number of steps, without compensations.
    pub fn count(&self) -> usize {
        self.members.values().map(Vec::len).sum()
    }

    /// The step of the plan that a path such as `hosts[7].scan` is an instance of. `None` for an item.
    fn planned(&self, path: &str) -> Option<&'p PlannedStep> {
        self.by_id.get(path.rsplit('.').next()?).copied()
    }

    /// The steps directly in a container. The run itself has the id "".
    pub fn members(&self, container: &str) -> &[&'p PlannedStep] {
        self.members.get(container).map(Vec::as_slice).unwrap_or_default()
    }

    /// The steps in a container, at any depth.
    pub fn descendants(&self, container: &str) -> Vec<&'p PlannedStep> {
        self.members(container).iter().flat_map(|&step| [step].into_iter().chain(self.descendants(&step.step))).collect()
    }

    /// The paths of the containers and items around a step of a run, innermost first.
    pub fn around(&self, path: &str) -> Vec<String> {
        std::iter::successors(self.above(path), |path| self.above(path)).collect()
    }

    fn above(&self, path: &str) -> Option<String> {
        let path = path.strip_suffix(":compensate").unwrap_or(path);
        if path.ends_with(']') {
            return path.rsplit_once('[').map(|(container, _)| container.to_owned());
        }
        let container = self.by_id.get(container_of(self.planned(path)?))?;
        Some(match path.rsplit_once('.') {
            Some((item, _)) if is_loop(&container.kind) => item.to_owned(),
            Some((item, _)) => format!("{item}.{}", container.step),
            None => container.step.clone(),
        })
    }
}

fn container_of(step: &PlannedStep) -> &str {
    if step.role == RoleName::Guard { &step.of } else { &step.parent }
}
