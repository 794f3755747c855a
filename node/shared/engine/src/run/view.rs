//! What the expressions of one step can read. Names are resolved from the position of that step,
//! for example to the current item.

use std::sync::Arc;

use serde_json::Value;

use super::Draft;
use super::documents::{self, Document, Part};
use super::instance::{self, Instance};
use super::states::States;
use crate::expr::{NOT_IN_DRY_RUN, Root, Scope, format_timestamp};
use crate::{PlannedKind, PlannedStep, RunInfo, SkipCause, StepId, StepState, StepStatus, Timestamp};

/// Read access for the expressions of one step. "The reader" is that step.
pub(crate) struct View<'v, 'd> {
    pub(crate) draft: &'v Draft<'d>,
    /// Path of the innermost item that contains the reader.
    pub(crate) within: Option<StepId>,
    /// The step that the reader undoes, if the reader is a compensation.
    pub(crate) undoes: Option<StepId>,
    /// A document that exists only for this evaluation: the signal or the failure that is being matched, or the
    /// output of a child run.
    pub(crate) given: Option<Arc<Value>>,
    /// The value of `now`. What is evaluated again later has the time of its first evaluation.
    pub(crate) now: Timestamp,
}

impl View<'_, '_> {
    fn step(&self, index: usize) -> Option<(StepId, &StepState)> {
        let plan = self.draft.run.plan();
        let id = instance::seen_from(plan, self.within.as_ref(), &plan.steps[index]);
        let instance = Instance::of(plan, &id)?;
        let state = self.draft.current(&instance)?;
        Some((id, state))
    }

    fn output(&self, index: usize) -> Document {
        let Some((id, state)) = self.step(index) else { return Ok(Arc::new(Value::Null)) };
        if !state.status.is_final() {
            return Ok(Arc::new(Value::Null));
        }
        if matches!(state.skip, Some(SkipCause::DryRun | SkipCause::DryRunStop)) {
            return Err(NOT_IN_DRY_RUN.to_owned());
        }
        self.draft.document(&id, Part::Output, state)
    }

    /// A dry run assumes that the steps which it skips would succeed.
    fn status(&self, index: usize) -> Document {
        let status = match self.step(index).map(|(_, state)| (state.status, state.skip)) {
            None => StepStatus::Pending,
            Some((_, Some(SkipCause::DryRun))) => StepStatus::Succeeded,
            Some((_, Some(SkipCause::DryRunStop))) => return Err(NOT_IN_DRY_RUN.to_owned()),
            Some((status, _)) => status,
        };
        Ok(Arc::new(status.name().into()))
    }

    /// A group has the details of the step in it that has failed first.
    fn detailed_error(&self, index: usize) -> Document {
        let failed = |index: usize| self.step(index).map(|(_, state)| state).filter(|state| state.status == StepStatus::Failed);
        let Some(failure) = failed(index).and_then(|state| state.failure.as_ref()) else { return Ok(Arc::new(Value::Null)) };
        let steps = &self.draft.run.plan().steps;
        let cause_in = |group: &usize| {
            let inner = steps[*group].body.iter().filter(|_| matches!(steps[*group].kind, PlannedKind::Group(_)));
            inner.filter_map(|inner| Some((failed(*inner).filter(|state| !state.handled)?.ended_at, *inner))).min().map(|(_, inner)| inner)
        };
        let cause = std::iter::successors(Some(index), cause_in).last().and_then(failed);
        let details = cause.and_then(|state| state.failure.as_ref()?.details.as_ref());
        let details = self.draft.parse(details, "the details of the failure")?;
        Ok(Arc::new(serde_json::json!({"type": failure.kind, "message": failure.message, "details": *details})))
    }

    /// The item of the container that the reader is in.
    fn item(&self, container: usize) -> Document {
        let plan = self.draft.run.plan();
        let Some((id, position)) = instance::item_around(plan, self.within.as_ref(), &plan.steps[container]) else {
            return Err("there is no item here".to_owned());
        };
        let Some(state) = self.draft.entry(&id) else { return Ok(Arc::new(Value::Null)) };
        let items = self.draft.document(&id, Part::Items, state)?;
        Ok(Arc::new(items.get(position as usize).cloned().unwrap_or_default()))
    }

    fn parameters(&self, group: usize) -> Document {
        let plan = self.draft.run.plan();
        let group = Instance::of(plan, &instance::seen_from(plan, self.within.as_ref(), &plan.steps[group]));
        let group = group.ok_or("there is no template here")?;
        self.draft.parameters(&group).map_err(|error| error.reason_in("with"))
    }

    /// The value that a `repeat` has carried into the reader's iteration, or out of it.
    fn carried(&self, repeat: usize, is_out: bool) -> Document {
        let plan = self.draft.run.plan();
        let (id, position) = instance::item_around(plan, self.within.as_ref(), &plan.steps[repeat]).ok_or("there is no iteration here")?;
        let (id, part) = documents::carrier(id, position + u32::from(is_out));
        match self.draft.entry(&id) {
            Some(state) if state.skip == Some(SkipCause::DryRun) => Err(NOT_IN_DRY_RUN.to_owned()),
            Some(state) => self.draft.document(&id, part, state),
            None => Ok(Arc::new(Value::Null)),
        }
    }

    fn undone(&self) -> Document {
        if let Some(given) = &self.given {
            return Ok(given.clone());
        }
        let plan = self.draft.run.plan();
        let Some((id, state)) = self.undoes.as_ref().and_then(|id| Some((id, self.draft.entry(id)?))) else {
            return Ok(Arc::new(Value::Null));
        };
        let around = Instance::of(plan, id).and_then(|instance| {
            instance::ancestors(plan, instance.step).find(|container| instance::has_items(container)).map(|container| container.index)
        });
        self.draft.spend_parsing(state)?;
        let mut undone = documents::undone(state, around.map_or_else(|| Ok(Arc::new(Value::Null)), |container| self.item(container)))?;
        if let Some(step) = plan.planned(id).filter(|step| step.parameters().is_some()) {
            Arc::make_mut(&mut undone)["with"] = Value::clone(&*self.parameters(step.index)?);
        }
        Ok(undone)
    }
}

impl Scope for View<'_, '_> {
    fn document(&self, root: Root) -> Document {
        let plan = self.draft.run.plan();
        let value = |value: Value| Ok(Arc::new(value));
        match root {
            Root::Input => self.draft.run.documents.input(self.draft.run.info()),
            Root::Run => self.draft.run.documents.run(self.draft.run.info(), self.started_at()),
            Root::RunStatus => value(documents::run_status(self.draft.head()).into()),
            Root::RunError => value(documents::run_error(self.draft.head())),
            Root::Now => value(format_timestamp(self.now).into()),
            Root::Output(index) => self.output(index),
            Root::Status(index) => self.status(index),
            Root::Error(index) => value(self.step(index).map_or(Value::Null, |(_, state)| documents::error(state))),
            Root::DetailedError(index) => self.detailed_error(index),
            Root::Parameters(group) => self.parameters(group),
            Root::Carried(repeat) => self.carried(repeat, false),
            Root::CarriedOut(repeat) => self.carried(repeat, true),
            Root::Item(container) => self.item(container),
            Root::Index(container) => {
                let item = instance::item_around(plan, self.within.as_ref(), &plan.steps[container]);
                let first = first_index(self.draft.run.info(), &plan.steps[container]);
                item.map_or_else(|| Err("there is no item here".to_owned()), |(_, position)| value((first + position).into()))
            }
            Root::Signal => self.given.clone().ok_or_else(|| "there is no signal here".to_owned()),
            Root::This => self.undone(),
            Root::Named(_) if let Some(given) = &self.given => Ok(given.clone()),
            Root::Constant | Root::Named(_) => Err("it is not available here".to_owned()),
        }
    }

    fn now(&self) -> Timestamp {
        self.now
    }

    fn started_at(&self) -> Timestamp {
        self.draft.head().started_at
    }

    fn spend(&self, rounds: f64) -> Result<(), String> {
        self.draft.spend(rounds)
    }

    fn refuses_cut(&self, output: Root, flag: &'static str) -> bool {
        let plan = self.draft.run.plan();
        let step = match output {
            Root::Output(index) => plan.steps.get(index),
            _ => self.undoes.as_ref().and_then(|id| plan.planned(id)),
        };
        let is_allowed = |output: Root| plan.allowed_cuts.contains(&(output, flag));
        // In a run that repeats an item, `fail` steps stand for the steps around the item, and have their outputs.
        let may_be_command = |kind: &PlannedKind| kind.is_command() || matches!(kind, PlannedKind::Fail(_));
        step.is_some_and(|step| may_be_command(&step.kind) && !is_allowed(output) && !is_allowed(Root::Output(step.index)))
    }
}

/// Offset for item numbers. It is 0, except in a run that repeats a single item of its parent: that item keeps its
/// original number.
pub(super) fn first_index(info: &RunInfo, container: &PlannedStep) -> u32 {
    // The new run has the steps of a template with the ids that they have in it.
    info.redrives()
        .filter(|(of, _)| of.planned().rsplit(crate::TEMPLATE_SEPARATOR).next() == Some(container.id.as_str()))
        .map_or(0, |(_, position)| position)
}
