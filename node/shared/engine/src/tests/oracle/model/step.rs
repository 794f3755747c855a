//! Models a step: how it starts, ends, stops and is undone.

use super::super::node::{Activity, Node, NodeKind};
use super::scope::{Phase, Scope, stops_slowly};
use super::shared::Shared;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Status {
    Pending,
    Open,
    Succeeded,
    /// With `handled`, the steps that depend on this one continue.
    Failed {
        handled: bool,
    },
    /// With `by_failure`, an earlier step failed.
    Skipped {
        upstream: bool,
        by_failure: bool,
    },
    Cancelled,
}

impl Status {
    pub(super) fn has_ended(self) -> bool {
        !matches!(self, Self::Pending | Self::Open)
    }
}

#[derive(Debug, Hash)]
pub(super) struct Step {
    pub(super) status: Status,
    /// Position of the step's end in the order of all ends.
    pub(super) ended: u64,
    pub(super) failures: u32,
    pub(super) preemptions: u32,
    pub(super) doubt: bool,
    /// True unless every attempt reported that it did nothing.
    pub(super) acted: bool,
    /// True if the failure can't be repaired by another try.
    pub(super) fatal: bool,
    /// True if the step is undone. A container without its own compensation counts as undone once
    /// something in it was.
    pub(super) undone: bool,
    /// True if the compensation of the step failed for good.
    pub(super) undo_failed: bool,
    /// The people who approved.
    pub(super) approvals: Vec<u8>,
    /// For a child run: the step's timeout has expired.
    pub(super) timed_out: bool,
    /// For a container: number of tries so far.
    pub(super) rounds: u32,
    /// A group has one scope, and other containers one for each started item or iteration.
    pub(super) scopes: Vec<Scope>,
    pub(super) failed_items: usize,
    /// True if a scope in the container failed and the failure is not tolerated.
    pub(super) failing: bool,
    /// True if the scope around the step asked it to stop.
    pub(super) stopped: bool,
    /// True while the container undoes all its scopes, because its failure is handled.
    pub(super) unwinding: bool,
    /// True if the container will be tried again, once nothing else follows.
    pub(super) again: bool,
}

impl Step {
    pub(super) fn new() -> Self {
        Self {
            status: Status::Pending,
            ended: 0,
            failures: 0,
            preemptions: 0,
            doubt: false,
            acted: false,
            fatal: false,
            undone: false,
            undo_failed: false,
            approvals: Vec::new(),
            timed_out: false,
            rounds: 0,
            scopes: Vec::new(),
            failed_items: 0,
            failing: false,
            stopped: false,
            unwinding: false,
            again: false,
        }
    }

    pub(super) fn end(&mut self, status: Status, shared: &mut Shared) {
        self.status = status;
        self.ended = shared.tick();
    }

    pub(super) fn start(&mut self, node: &Node, instance: &str, shared: &mut Shared) {
        self.status = Status::Open;
        match &node.kind {
            NodeKind::Task(_) => {
                if node.no_return {
                    shared.no_return.insert(instance.to_owned(), true);
                }
                shared.begin(instance, Activity::Attempt);
            }
            NodeKind::Set => self.end(Status::Succeeded, shared),
            NodeKind::Fail => {
                self.fatal = true;
                self.end(Status::Failed { handled: node.continue_on_error }, shared);
            }
            NodeKind::Wait => shared.begin(instance, Activity::Sleep),
            NodeKind::Signal { name, only, buffered } => {
                if *buffered && shared.take(name, *only) {
                    self.end(Status::Succeeded, shared);
                } else {
                    shared.begin(instance, Activity::Signal);
                }
            }
            NodeKind::Approval { .. } => shared.begin(instance, Activity::Approval),
            NodeKind::Child { .. } => shared.begin(instance, Activity::Child),
            NodeKind::Group(_) | NodeKind::Each { .. } | NodeKind::Repeat { .. } => self.run_scopes(node, instance),
        }
    }

    /// Stops the step, because the scope around it stops.
    pub(super) fn stop(&mut self, node: &Node, instance: &str, shared: &mut Shared) {
        self.stopped = true;
        let stays = matches!(node.kind, NodeKind::Child { stays: true, .. });
        match shared.live.get_mut(instance) {
            Some(live) if stops_slowly(live.doing) && !stays => live.stopping = true,
            Some(_) => {
                shared.live.remove(instance);
                self.end(Status::Cancelled, shared);
            }
            None if shared.held.remove(instance) || self.again => {
                // The next try has not started yet.
                self.rounds = 0;
                self.end(Status::Cancelled, shared);
            }
            None => self.scopes.iter_mut().for_each(|scope| scope.stop(node.body(), shared)),
        }
    }

    /// True if the step's timeout is running: the step is open, and was not asked to stop.
    pub(super) fn is_timed(&self, node: &Node, instance: &str, shared: &Shared) -> bool {
        match shared.live.get(instance) {
            Some(live) => !live.stopping,
            None if shared.held.contains(instance) => true,
            None => {
                let is_failing = matches!(node.kind, NodeKind::Group(_)) && self.scopes.iter().any(|scope| scope.phase != Phase::Running);
                self.goes_on() && node.is_container() && !is_failing
            }
        }
    }

    /// Starts the next compensation for this step. False if none is left.
    pub(super) fn undo_next(&mut self, node: &Node, instance: &str, shared: &mut Shared) -> bool {
        let compensation = format!("{instance}:compensate");
        if let NodeKind::Child { undoes: true, .. } = node.kind {
            let is_due = !self.undone && self.status == Status::Succeeded;
            if is_due {
                shared.begin(&compensation, Activity::Child);
            }
            return is_due;
        }
        if node.undo.is_some() {
            let is_due = !self.undone && (self.status == Status::Succeeded || self.doubt || self.has_begun(node));
            if is_due {
                shared.undo.remove(&compensation);
                shared.begin(&compensation, Activity::Attempt);
            }
            return is_due;
        }
        let is_due = self.undo_scopes(node, shared);
        self.undone |= is_due;
        is_due
    }

    /// True if any work of the step was executed. For a container it is enough that it was started.
    pub(super) fn has_acted(&self) -> bool {
        self.status == Status::Succeeded || self.doubt || self.rounds > 0
    }

    /// True if any work in the container was executed. A started item or iteration is enough.
    fn has_begun(&self, node: &Node) -> bool {
        !self.scopes.is_empty() && (!matches!(node.kind, NodeKind::Group(_)) || self.scopes[0].has_begun())
    }

    pub(super) fn undo_scopes(&mut self, node: &Node, shared: &mut Shared) -> bool {
        let mut order: Vec<usize> = (0..self.scopes.len()).collect();
        order.sort_by_key(|index| std::cmp::Reverse(self.scopes[*index].ended));
        order.into_iter().any(|index| self.scopes[index].undo_next(node.body(), shared))
    }

    pub(super) fn has_live(&self, node: &Node, shared: &Shared) -> bool {
        self.scopes.iter().any(|scope| scope.has_live(node.body(), shared))
    }
}
