//! Converts the steps of a run to messages for clients: the steps of the plan, and their instances
//! in items and iterations.
//!
//! A `for_each` may have 10,000 items. They are counted in the entry of their step. Only items that
//! were neither successful nor skipped get entries of their own, up to a limit.

use std::collections::BTreeMap;

use quorus_engine::{Plan, PlannedKind, PlannedStep, Role, RunStatus, SkipCause, StepId, StepState, StepStatus};
use quorus_node_request::wire::to_proto::{failure, payload, principal, step_status, time};
use quorus_node_state::store::LoadedRun;
use quorus_proto::v1;
use quorus_views::states::scope_compensation;

use super::captions;

/// Maximum number of entries for items and for steps in them in one response.
const INSTANCES_MAX: usize = 1_000;

/// Returns the steps of a run in plan order, followed by the instances in items and iterations. Also returns how many
/// instances are left out.
pub(crate) fn steps(plan: &Plan, run: &LoadedRun) -> (Vec<v1::StepState>, u32) {
    let view = StepsView { plan, run, items: count_items(run) };
    let of_plan = plan.steps.iter().filter(|step| !view.is_repeated(step)).map(|step| view.step(&step.id, step));
    let mut steps: Vec<_> = of_plan.collect();
    let shown = |id: &StepId, state: &StepState| {
        let in_items = id.within().is_some() || id.as_item().is_some() || id.undoes().is_some_and(|of| of.as_item().is_some());
        in_items && !matches!(state.status, StepStatus::Succeeded | StepStatus::Skipped) && belongs(run, id)
    };
    let mut instances: Vec<_> = run.steps.iter().filter(|(id, state)| shown(id, state)).map(|(id, _)| id).collect();
    instances.sort_by_cached_key(|id| natural(id));
    let left_out = u32::try_from(instances.len().saturating_sub(INSTANCES_MAX)).unwrap_or(u32::MAX);
    instances.truncate(INSTANCES_MAX);
    steps.extend(instances.into_iter().filter_map(|id| view.instance(id)));
    captions::add_to_steps(plan, run, &mut steps);
    (steps, left_out)
}

/// Returns the steps after `shown`, the last step of an earlier page. That step may be missing now,
/// because instances are no longer listed once they have succeeded.
pub(crate) fn after(mut steps: Vec<v1::StepState>, shown: &str) -> Vec<v1::StepState> {
    let place = natural(&shown.into());
    let is_instance = |step: &v1::StepState| step.step.contains('[');
    let begin = match steps.iter().position(|step| step.step == shown) {
        Some(position) => position + 1,
        None => steps.iter().position(|step| is_instance(step) && natural(&step.step.as_str().into()) > place).unwrap_or(steps.len()),
    };
    steps.split_off(begin)
}

/// Converts items, in the order of their positions. `run` needs no other entries than those of the
/// items.
pub(crate) fn items(plan: &Plan, run: &LoadedRun) -> Vec<v1::StepState> {
    let view = StepsView { plan, run, items: BTreeMap::new() };
    let mut items: Vec<_> = run.steps.keys().filter_map(|id| Some((id.as_item()?.1, id))).collect();
    items.sort_unstable();
    items.into_iter().filter_map(|(_, id)| view.instance(id)).collect()
}

/// Steps of an unsuccessful run whose effects remain: they have succeeded, or may have, and were
/// not compensated.
pub(crate) fn undone(plan: &Plan, run: &LoadedRun) -> Vec<String> {
    if run.head.status == RunStatus::Succeeded || !(run.head.status.is_final() || run.head.status == RunStatus::NeedsAttention) {
        return Vec::new();
    }
    let is_left = |id: &StepId, state: &StepState| {
        let Some(step) = plan.planned(id).filter(|step| step.role == Role::Body && id.undoes().is_none()) else { return false };
        let only_reads = step.compensation.is_none() && step.kind.task().is_some_and(|task| task.only_reads);
        let did = (state.in_doubt && !only_reads) || (state.end_seq > 0 && state.status == StepStatus::Succeeded);
        let is_undone = compensation_of(run, id, state).is_some_and(|undo| undo.status == StepStatus::Succeeded);
        // A container is left out, because the steps in it are listed. A container with a compensation of its own is
        // listed.
        did && !is_undone && !(step.kind.is_container() && step.compensation.is_none())
    };
    run.steps.iter().filter(|(id, state)| is_left(id, state)).map(|(id, _)| id.to_string()).collect()
}

/// The first steps whose compensations were skipped, and how many more there are.
pub(crate) fn skipped_compensations(run: &LoadedRun) -> (Vec<String>, u32) {
    let skipped = run.steps.iter().filter(|(_, undo)| undo.status == StepStatus::Skipped);
    let mut steps = skipped.filter_map(|(id, undo)| {
        id.undoes().filter(|step| belongs(run, step) && run.steps.get(step).is_some_and(|state| state.generation == undo.epoch))
    });
    let first = steps.by_ref().take(INSTANCES_MAX).map(|step| step.to_string()).collect();
    (first, u32::try_from(steps.count()).unwrap_or(u32::MAX))
}

/// Converts one step of a run. `None` if the plan has no such step.
pub(crate) fn step(plan: &Plan, run: &LoadedRun, id: &StepId) -> Option<v1::StepState> {
    let view = StepsView { plan, run, items: BTreeMap::new() };
    let mut step = view.step(id, plan.planned(id)?);
    captions::add_to_steps(plan, run, std::slice::from_mut(&mut step));
    Some(step)
}

/// How many items of a container have started, succeeded and failed.
#[derive(Clone, Copy, Default)]
struct Items {
    started: u32,
    succeeded: u32,
    failed: u32,
}

struct StepsView<'a> {
    plan: &'a Plan,
    run: &'a LoadedRun,
    items: BTreeMap<StepId, Items>,
}

impl StepsView<'_> {
    /// True if the step is inside of a `for_each` or `repeat`, so that only its instances are
    /// listed.
    fn is_repeated(&self, step: &PlannedStep) -> bool {
        let mut above = step.parent;
        while let Some(container) = above.map(|index| &self.plan.steps[index]) {
            if matches!(container.kind, PlannedKind::ForEach(_) | PlannedKind::Repeat(_)) {
                return true;
            }
            above = container.parent;
        }
        false
    }

    fn instance(&self, id: &StepId) -> Option<v1::StepState> {
        if let Some((container, _)) = id.as_item() {
            let state = self.run.steps.get(id)?;
            // An item has no compensation of its own. The steps in it have.
            let phase = state.scope.as_ref().map_or("", |scope| scope.phase.name());
            let compensation = scope_compensation(step_status(state.status), phase).into();
            return Some(v1::StepState { parent: container.to_string(), compensation, ..self.entry(id, "item", Some(state)) });
        }
        Some(self.step(id, self.plan.planned(id)?))
    }

    fn step(&self, id: &StepId, step: &PlannedStep) -> v1::StepState {
        let state = self.run.steps.get(id).filter(|state| self.counts(id, state)).map(|state| &**state);
        let mut wire = self.entry(id, step.kind.name(), state);
        wire.parent = self.parent(id, step);
        wire.role = if step.role == Role::Body { String::new() } else { step.role.name().to_owned() };
        match &step.kind {
            PlannedKind::Approval(approval) => {
                wire.approval = Some(v1::ApprovalState {
                    approvers: approval.approvers.clone(),
                    required: approval.required,
                    exclude_starter: approval.exclude_starter,
                    input_schema: approval.values.as_ref().map(|values| values.schema.to_string()).unwrap_or_default(),
                    decisions: state.map(decisions).unwrap_or_default(),
                    ..v1::ApprovalState::default()
                });
            }
            PlannedKind::Signal(signal) => wire.signal.clone_from(&signal.name),
            _ => {}
        }
        if let Some(scope) = state.and_then(|state| state.scope.as_ref()) {
            let items = match step.kind {
                PlannedKind::Group(_) => self.of_group(id, step),
                _ => self.items.get(id).copied().unwrap_or_default(),
            };
            let total = match step.kind {
                PlannedKind::Group(_) => u32::try_from(step.body.len()).unwrap_or(u32::MAX),
                PlannedKind::Repeat(_) => items.started,
                _ => scope.total,
            };
            wire.scope = Some(v1::ScopeCounts {
                total,
                started: items.started,
                succeeded: items.succeeded,
                failed: items.failed,
                phase: scope.phase.name().to_owned(),
            });
        }
        wire
    }

    /// Fills the fields that don't depend on the plan.
    fn entry(&self, id: &StepId, kind: &str, state: Option<&StepState>) -> v1::StepState {
        // In an ended run, a step that was reset for another generation but never began counts as
        // one without state.
        let Some(state) = state.filter(|state| state.status != StepStatus::Pending || !self.run.head.status.is_final()) else {
            let ended = self.run.head.status.is_final();
            let status = if ended { v1::StepStatus::Cancelled } else { v1::StepStatus::Pending };
            return v1::StepState { step: id.to_string(), kind: kind.to_owned(), status: status.into(), ..v1::StepState::default() };
        };
        v1::StepState {
            step: id.to_string(),
            status: step_status(state.status).into(),
            attempt: state.attempt,
            kind: kind.to_owned(),
            ready_at: state.ready_at.map(time),
            started_at: state.started_at.map(time),
            ended_at: state.ended_at.map(time),
            due_at: state.due.or(state.step_deadline.filter(|_| state.status == StepStatus::Awaiting)).map(time),
            worker: state.worker.as_ref().map(|worker| worker.name.clone()).unwrap_or_default(),
            output: state.output.as_ref().map(payload),
            failure: state.failure.as_ref().map(failure),
            skip_cause: state.skip.map(SkipCause::name).unwrap_or_default().to_owned(),
            checkpoint: state.checkpoint.as_ref().map(payload),
            preemptions: state.preemptions,
            generation: state.generation,
            child: state.child.as_deref().map(quorus_node_request::wire::to_proto::child_state),
            compensation: compensation_of(self.run, id, state).map_or(v1::CompensationState::Unspecified, undoing).into(),
            in_doubt: state.in_doubt,
            signal: state.suspension().and_then(|wait| wait.signals.first().cloned()).unwrap_or_default(),
            journal: state.journal.as_deref().map(|journal| Box::new(quorus_node_request::wire::journal::state(journal))),
            usage: state.usage.as_ref().map(|usage| usage.total.clone()).unwrap_or_default(),
            ..v1::StepState::default()
        }
    }

    /// False for a compensation that belongs to an earlier generation of the step that it undoes.
    fn counts(&self, id: &StepId, state: &StepState) -> bool {
        id.undoes().and_then(|of| self.run.steps.get(&of)).is_none_or(|of| of.generation == state.epoch)
    }

    /// The id of the container instance that a step is in. Empty for a step of the run itself.
    fn parent(&self, id: &StepId, step: &PlannedStep) -> String {
        let Some(container) = step.parent.map(|index| &self.plan.steps[index]) else { return String::new() };
        match (&container.kind, id.within()) {
            (PlannedKind::Group(_), Some(item)) => format!("{item}.{}", container.id),
            (PlannedKind::Group(_), None) | (_, None) => container.id.to_string(),
            (_, Some(item)) => item.to_string(),
        }
    }

    fn of_group(&self, id: &StepId, group: &PlannedStep) -> Items {
        let mut items = Items::default();
        for step in group.body.iter().map(|index| &self.plan.steps[*index]) {
            let instance = match id.within() {
                Some(item) => StepId::from(format!("{item}.{}", step.id).as_str()),
                None => step.id.clone(),
            };
            if let Some(state) = self.run.steps.get(&instance) {
                items.add(state);
            }
        }
        items
    }
}

impl Items {
    fn add(&mut self, state: &StepState) {
        self.started += 1;
        self.succeeded += u32::from(matches!(state.status, StepStatus::Succeeded | StepStatus::Skipped));
        self.failed += u32::from(state.status == StepStatus::Failed);
    }
}

fn count_items(run: &LoadedRun) -> BTreeMap<StepId, Items> {
    let mut counts: BTreeMap<StepId, Items> = BTreeMap::new();
    for (id, state) in &run.steps {
        if let Some((container, _)) = id.as_item().filter(|_| belongs(run, id)) {
            counts.entry(container).or_default().add(state);
        }
    }
    counts
}

/// False for an item of an earlier generation of its container, and for the steps in such an item.
pub(super) fn belongs(run: &LoadedRun, id: &StepId) -> bool {
    let item = if id.as_item().is_some() { Some(id.clone()) } else { id.within() };
    let Some((item, (container, _))) = item.and_then(|item| Some((item.clone(), item.as_item()?))) else { return true };
    let generations = run.steps.get(&item).map(|item| item.epoch).zip(run.steps.get(&container).map(|container| container.generation));
    generations.is_some_and(|(of_item, of_container)| of_item == of_container) && belongs(run, &container)
}

fn decisions(state: &StepState) -> Vec<v1::Decision> {
    let decision = |approval: &quorus_engine::Approval| v1::Decision {
        principal: Some(principal(&approval.principal)),
        reason: approval.reason.clone(),
        time: Some(time(approval.time)),
        approved: approval.approve,
    };
    state.approvals.iter().map(decision).collect()
}

/// The compensation of a step, if it has begun for the step's current generation.
pub(super) fn compensation_of<'r>(run: &'r LoadedRun, id: &StepId, state: &StepState) -> Option<&'r StepState> {
    run.steps.get(&id.compensation()).filter(|undo| undo.epoch == state.generation).map(|undo| &**undo)
}

fn undoing(undo: &StepState) -> v1::CompensationState {
    match undo.status {
        StepStatus::Succeeded | StepStatus::Skipped => v1::CompensationState::Completed,
        StepStatus::Failed | StepStatus::Cancelled => v1::CompensationState::Incomplete,
        StepStatus::Pending
        | StepStatus::Queued
        | StepStatus::Leased
        | StepStatus::Waiting
        | StepStatus::BackingOff
        | StepStatus::Running
        | StepStatus::Awaiting => v1::CompensationState::Running,
    }
}

/// A sort key with padded numbers, so that item 10 comes after item 9.
fn natural(id: &StepId) -> String {
    let mut key = String::with_capacity(id.as_str().len() + 16);
    let mut digits = String::new();
    for character in id.as_str().chars().chain([' ']) {
        if character.is_ascii_digit() {
            digits.push(character);
            continue;
        }
        if !digits.is_empty() {
            key.push_str(&format!("{digits:0>10}"));
            digits.clear();
        }
        key.push(character);
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_in_the_order_of_their_positions() {
        let mut ids = ["a[10]", "a[9].b", "a[9]", "a[2].b[11].c", "a[2].b[3].c"].map(StepId::from);
        ids.sort_by_cached_key(natural);
        assert_eq!(ids.map(|id| id.to_string()), ["a[2].b[3].c", "a[2].b[11].c", "a[9]", "a[9].b", "a[10]"]);
    }

    #[test]
    fn pages_of_steps_go_on_after_the_last_one_also_if_it_is_gone() {
        let steps = || ["build", "items", "end", "items[2]", "items[10]"].map(|id| v1::StepState { step: id.into(), ..Default::default() });
        let after = |shown| after(steps().into(), shown).into_iter().map(|step| step.step).collect::<Vec<_>>();
        assert_eq!(after("items"), ["end", "items[2]", "items[10]"]);
        assert_eq!(after("items[9]"), ["items[10]"]);
        assert_eq!(after("items[2]"), ["items[10]"]);
        assert!(after("items[10]").is_empty() && after("items[11]").is_empty());
    }

    #[test]
    fn a_failed_call_that_only_reads_leaves_nothing_to_undo() {
        use quorus_engine::{Definition, HttpDefinition, Kind, RunHead, StepDefinition};
        let call = |method: &str| {
            let http = HttpDefinition { method: method.to_uppercase(), url: "http://localhost/".into(), ..HttpDefinition::default() };
            StepDefinition { id: method.into(), kind: Some(Kind::Http(http)), ..StepDefinition::default() }
        };
        let plan = quorus_engine::plan(&Definition { name: "w".into(), steps: vec![call("get"), call("post")], ..Definition::default() });
        let head = RunHead { status: RunStatus::Failed, ..RunHead::default() };
        let mut run = LoadedRun { info: Default::default(), head, steps: Default::default(), signals: Default::default() };
        for id in ["get", "post"] {
            run.steps.insert(id.into(), Box::new(StepState { status: StepStatus::Failed, in_doubt: true, ..StepState::default() }));
        }
        assert_eq!(undone(&plan.unwrap(), &run), ["post"]);
    }
}
