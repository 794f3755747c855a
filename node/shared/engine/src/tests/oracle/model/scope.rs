//! Models scopes: steps that start, stop and are undone together.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::super::node::{Activity, Node, Run};
use super::join::{Join, join};
use super::shared::Shared;
use super::step::{Status, Step};

#[derive(Debug, Hash)]
pub(super) struct Scope {
    /// Id of the container or item. `None` for the run.
    pub(super) id: Option<String>,
    /// Prefix of the ids of its steps.
    pub(super) prefix: String,
    pub(super) phase: Phase,
    pub(super) steps: Vec<Step>,
    pub(super) ended: u64,
    /// For an item: its failure is tolerated.
    pub(super) tolerated: bool,
    /// For an item: part of it was undone, because its failure is tolerated.
    pub(super) undone: bool,
    /// True if something in the scope failed. If the scope was stopped from outside, no step
    /// observes a failure.
    pub(super) failed: bool,
    /// True if the failure can't be repaired by another try.
    pub(super) fatal: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Running,
    /// The scope waits until its live entries have ended.
    Stopping,
    /// The scope executes the steps that observe failures.
    Observing,
    /// The scope undoes its work.
    Unwinding,
    /// The run undoes the steps that will run again.
    Rewinding,
    /// The item waits to start again.
    Waiting,
    Succeeded,
    Failed,
}

/// Key of a step: its scope, and its position in that scope.
pub(super) type StepKey = (Option<String>, usize);

impl Scope {
    pub(super) fn new(id: Option<String>, prefix: String, nodes: &[Node]) -> Self {
        Self {
            id,
            prefix,
            phase: Phase::Running,
            steps: nodes.iter().map(|_| Step::new()).collect(),
            ended: 0,
            tolerated: false,
            undone: false,
            failed: false,
            fatal: false,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Succeeded | Phase::Failed)
    }

    /// Finds the step of an instance in this scope or below.
    pub(super) fn find<'s, 'n>(&'s mut self, nodes: &'n [Node], instance: &str) -> Option<(&'s mut Step, &'n Node)> {
        for (step, node) in self.steps.iter_mut().zip(nodes) {
            if format!("{}{}", self.prefix, node.id) == instance {
                return Some((step, node));
            }
            for scope in &mut step.scopes {
                if let Some(found) = scope.find(node.body(), instance) {
                    return Some(found);
                }
            }
        }
        None
    }

    /// Collects the steps whose timeout is running, in this scope and below.
    pub(super) fn timed(&self, nodes: &[Node], shared: &Shared, found: &mut BTreeSet<String>) {
        for (step, node) in self.steps.iter().zip(nodes) {
            let instance = format!("{}{}", self.prefix, node.id);
            if node.timeout && step.is_timed(node, &instance, shared) {
                found.insert(instance);
            }
            step.scopes.iter().for_each(|scope| scope.timed(node.body(), shared, found));
        }
    }

    /// Stops the scopes in which a step failed, in this scope and below.
    pub(super) fn stop_failed(&mut self, nodes: &[Node], shared: &mut Shared) {
        for (step, node) in self.steps.iter_mut().zip(nodes) {
            for scope in &mut step.scopes {
                scope.stop_failed(node.body(), shared);
            }
        }
        let waits = self.id.is_none() && shared.waits_for_people();
        if self.phase == Phase::Running && !waits {
            let failed = self.steps.iter().filter(|step| step.status == Status::Failed { handled: false });
            if let Some(first) = failed.min_by_key(|step| step.ended) {
                let fatal = first.fatal;
                self.fail(nodes, fatal, shared);
            }
        }
    }

    /// Fails the scope, because something in it failed or its timeout expired.
    pub(super) fn fail(&mut self, nodes: &[Node], fatal: bool, shared: &mut Shared) {
        if self.phase == Phase::Running {
            (self.failed, self.fatal) = (true, fatal);
            self.stop(nodes, shared);
        }
    }

    /// Key of the next step that may start. Inner scopes come first, so that work in progress is
    /// finished before new work starts. Within a scope the plan order counts.
    pub(super) fn first_ready(&self, nodes: &[Node]) -> Option<StepKey> {
        let own = (0..nodes.len()).find(|index| self.is_ready(nodes, *index)).map(|index| (self.id.clone(), index));
        let inner =
            self.steps.iter().zip(nodes).flat_map(|(step, node)| step.scopes.iter().filter_map(|scope| scope.first_ready(node.body())));
        let items = self.steps.iter().zip(nodes).filter(|(step, node)| step.has_room(node));
        let items = items.map(|(step, node)| (Some(format!("{}{}", self.prefix, node.id)), step.next_item()));
        own.into_iter().chain(inner).chain(items).min_by_key(|(scope, index)| (Reverse(scope.clone()), *index))
    }

    fn is_ready(&self, nodes: &[Node], index: usize) -> bool {
        matches!(self.phase, Phase::Running | Phase::Observing)
            && self.steps[index].status == Status::Pending
            && nodes[index].needs.iter().all(|need| self.steps[*need].status.has_ended())
    }

    pub(super) fn start(&mut self, nodes: &[Node], place: &StepKey, shared: &mut Shared) {
        if self.id == place.0 {
            return self.start_step(&nodes[place.1], place.1, shared);
        }
        for (step, node) in self.steps.iter_mut().zip(nodes) {
            let instance = format!("{}{}", self.prefix, node.id);
            if place.0.as_ref() == Some(&instance) && step.has_room(node) {
                return step.begin_item(node, &instance);
            }
            for scope in &mut step.scopes {
                scope.start(node.body(), place, shared);
            }
        }
    }

    /// Starts or skips a step that is ready.
    fn start_step(&mut self, node: &Node, index: usize, shared: &mut Shared) {
        let needs: Vec<Status> = node.needs.iter().map(|need| self.steps[*need].status).collect();
        let instance = format!("{}{}", self.prefix, node.id);
        let step = &mut self.steps[index];
        match join(node.run_on, &needs) {
            // After a failure only steps that observe it are executed.
            Join::Start if self.phase == Phase::Observing && node.run_on == Run::Success => step.end(Status::Cancelled, shared),
            Join::Start if node.off => step.end(Status::Skipped { upstream: false, by_failure: false }, shared),
            Join::Start => step.start(node, &instance, shared),
            Join::Skip { upstream, by_failure } => step.end(Status::Skipped { upstream, by_failure }, shared),
        }
    }

    /// Collects the open containers and items below this scope.
    pub(super) fn collect_open(&self, nodes: &[Node], found: &mut Vec<String>) {
        for (step, node) in self.steps.iter().zip(nodes).filter(|(step, _)| step.status == Status::Open) {
            let instance = format!("{}{}", self.prefix, node.id);
            found.extend(step.scopes.iter().filter_map(|scope| scope.id.clone()).filter(|id| *id != instance));
            step.scopes.iter().for_each(|scope| scope.collect_open(node.body(), found));
            if node.is_container() {
                found.push(instance);
            }
        }
    }

    /// Reviews the scope when no step in it can start. False if nothing follows.
    pub(super) fn review(&mut self, nodes: &[Node], shared: &mut Shared) -> bool {
        let is_still = self.steps.iter().all(|step| step.status != Status::Open);
        let is_idle = is_still && !(0..nodes.len()).any(|index| self.is_ready(nodes, index));
        let has_failed = self.steps.iter().any(|step| step.status == Status::Failed { handled: false });
        match self.phase {
            Phase::Running if has_failed => return false,
            Phase::Running if self.steps.iter().all(|step| step.status.has_ended()) => self.close(Phase::Succeeded, shared),
            Phase::Stopping if is_still && self.failed && nodes.iter().any(|node| node.run_on != Run::Success) => {
                self.phase = Phase::Observing;
            }
            Phase::Stopping | Phase::Observing if is_idle => self.close(Phase::Failed, shared),
            _ => return false,
        }
        true
    }

    pub(super) fn close(&mut self, phase: Phase, shared: &mut Shared) {
        self.phase = phase;
        self.ended = shared.tick();
    }

    /// Stops all open steps of the scope.
    pub(super) fn stop(&mut self, nodes: &[Node], shared: &mut Shared) {
        match self.phase {
            Phase::Running => self.phase = Phase::Stopping,
            // Steps that observe a failure are stopped only by the scope around them.
            Phase::Observing => self.phase = Phase::Stopping,
            // The scope is stopping already. But scopes inside of it may still execute steps that
            // observe a failure.
            Phase::Stopping => {}
            Phase::Unwinding | Phase::Rewinding | Phase::Waiting | Phase::Succeeded | Phase::Failed => return,
        }
        for (step, node) in self.steps.iter_mut().zip(nodes) {
            if step.status == Status::Open {
                step.stop(node, &format!("{}{}", self.prefix, node.id), shared);
            }
        }
    }

    /// Starts the next compensation in this scope. The step that ended last comes first. False if
    /// none is left.
    pub(super) fn undo_next(&mut self, nodes: &[Node], shared: &mut Shared) -> bool {
        // A step that was reset to start again may have earlier work to undo.
        let acted = |step: &Step| step.status.has_ended() || step.doubt;
        let mut order: Vec<usize> = (0..self.steps.len()).filter(|index| acted(&self.steps[*index])).collect();
        order.sort_by_key(|index| std::cmp::Reverse(self.steps[*index].ended));
        let Self { steps, prefix, .. } = self;
        order.into_iter().any(|index| steps[index].undo_next(&nodes[index], &format!("{prefix}{}", nodes[index].id), shared))
    }

    /// True if any work in the scope was executed.
    pub(super) fn has_begun(&self) -> bool {
        self.steps.iter().any(|step| step.has_acted())
    }

    pub(super) fn has_live(&self, nodes: &[Node], shared: &Shared) -> bool {
        self.steps.iter().zip(nodes).any(|(step, node)| {
            let instance = format!("{}{}", self.prefix, node.id);
            shared.live.contains_key(&instance)
                || shared.live.contains_key(&format!("{instance}:compensate"))
                || step.undo_failed
                || step.has_live(node, shared)
        })
    }
}

/// True if this activity continues for a while after it was asked to stop.
pub(super) fn stops_slowly(doing: Activity) -> bool {
    matches!(doing, Activity::Attempt | Activity::Child)
}
