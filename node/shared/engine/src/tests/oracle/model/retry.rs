//! Models a retry: which steps of an ended or held run are executed again, and what is undone
//! before that.

use std::cmp::Reverse;

use super::super::node::{Node, NodeKind, Verdict};
use super::Model;
use super::scope::{Phase, Scope};
use super::shared::Shared;
use super::step::{Status, Step};

/// What happens to a step when its scope goes forward again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Continuation {
    Stays,
    /// The container is reopened, because something in it runs again.
    GoesOn,
    /// The step is tried again.
    Retried,
    /// The step is undone and starts from the beginning.
    Anew,
}

impl Model<'_> {
    /// True if the run failed, was cancelled, or is held after a failure.
    pub(in super::super) fn may_be_retried(&self) -> bool {
        match self.verdict() {
            Some(Verdict::Failed | Verdict::Cancelled) => true,
            Some(Verdict::NeedsAttention) => self.root.phase == Phase::Failed,
            Some(Verdict::Succeeded) | None => false,
        }
    }

    pub(in super::super) fn retry(&mut self) {
        (self.cancelled, self.shared.verdict) = (None, None);
        self.root.phase = Phase::Rewinding;
        self.settle();
    }
}

impl Scope {
    /// True if this scope is reopened with its container: it failed and has not undone its work.
    fn goes_on(&self) -> bool {
        self.phase == Phase::Failed && !self.tolerated && !self.undone
    }

    /// Steps that failed, were stopped or were undone run again, and so do all steps that depend on
    /// them.
    fn continuations(&self, nodes: &[Node]) -> Vec<Continuation> {
        let mut continuations: Vec<Continuation> = Vec::new();
        for (step, node) in self.steps.iter().zip(nodes) {
            let follows = node.needs.iter().any(|need| continuations[*need] != Continuation::Stays);
            continuations.push(if follows { Continuation::Anew } else { step.continuation(node) });
        }
        continuations
    }

    /// Starts to undo the next step that starts from the beginning. The step that ended last comes
    /// first. False if none is left.
    pub(super) fn take_back(&mut self, nodes: &[Node], shared: &mut Shared) -> bool {
        let continuations = self.continuations(nodes);
        let mut order: Vec<usize> = (0..nodes.len()).collect();
        order.sort_by_key(|index| Reverse(self.steps[*index].ended));
        order.into_iter().any(|index| {
            let (step, node) = (&mut self.steps[index], &nodes[index]);
            let instance = format!("{}{}", self.prefix, node.id);
            match continuations[index] {
                // A run can't go back past a point of no return.
                Continuation::Anew if shared.no_return.get(&instance) == Some(&true) => false,
                Continuation::Anew => step.undo_next(node, &instance, shared),
                // A container with its own compensation can only be undone as a whole.
                Continuation::GoesOn if node.undo.is_some() => step.repeats(node) && step.undo_next(node, &instance, shared),
                Continuation::GoesOn => step.take_back(node, shared),
                Continuation::Stays | Continuation::Retried => false,
            }
        })
    }

    pub(super) fn run_again(&mut self, nodes: &[Node], shared: &Shared) {
        (self.phase, self.failed, self.fatal) = (Phase::Running, false, false);
        let continuations = self.continuations(nodes);
        for ((step, node), continuation) in self.steps.iter_mut().zip(nodes).zip(continuations) {
            let binds = shared.no_return.get(&format!("{}{}", self.prefix, node.id)) == Some(&true);
            match continuation {
                Continuation::Stays => {}
                Continuation::GoesOn => step.go_on(node, shared),
                // Earlier work that was not undone may still have to be.
                Continuation::Retried | Continuation::Anew => {
                    let doubt = !step.undone && !node.is_container() && (step.doubt || binds);
                    *step = Step { doubt, acted: step.acted && doubt, ended: step.ended, ..Step::new() };
                }
            }
        }
    }

    /// True if a step in this scope did its work and would do it a second time.
    fn repeats(&self, nodes: &[Node]) -> bool {
        let continuations = self.continuations(nodes);
        self.steps.iter().zip(nodes).zip(continuations).any(|((step, node), continuation)| match continuation {
            Continuation::Anew => step.has_acted() && !step.undone,
            Continuation::GoesOn => step.repeats(node),
            Continuation::Stays | Continuation::Retried => false,
        })
    }
}

impl Step {
    fn continuation(&self, node: &Node) -> Continuation {
        match self.status {
            Status::Failed { handled: true } | Status::Skipped { .. } | Status::Pending | Status::Open => Continuation::Stays,
            _ if self.undone => Continuation::Anew,
            Status::Succeeded => Continuation::Stays,
            Status::Cancelled | Status::Failed { handled: false } if !node.is_container() => Continuation::Retried,
            Status::Cancelled | Status::Failed { handled: false } => {
                let is_used_up = match &node.kind {
                    NodeKind::Repeat { most, .. } => {
                        self.scopes.len() == *most && self.scopes.last().is_some_and(|last| last.phase == Phase::Succeeded)
                    }
                    _ => false,
                };
                if self.rounds == 0 || is_used_up { Continuation::Anew } else { Continuation::GoesOn }
            }
        }
    }

    fn take_back(&mut self, node: &Node, shared: &mut Shared) -> bool {
        let mut scopes: Vec<&mut Scope> = self.scopes.iter_mut().filter(|scope| scope.goes_on()).collect();
        scopes.sort_by_key(|scope| Reverse(scope.ended));
        scopes.into_iter().any(|scope| scope.take_back(node.body(), shared))
    }

    fn go_on(&mut self, node: &Node, shared: &Shared) {
        self.status = Status::Open;
        (self.failing, self.stopped, self.fatal) = (false, false, false);
        for scope in &mut self.scopes {
            if scope.goes_on() {
                scope.run_again(node.body(), shared);
            } else if scope.phase == Phase::Failed && !scope.tolerated {
                *scope = Scope { phase: Phase::Waiting, ..Scope::new(scope.id.clone(), scope.prefix.clone(), node.body()) };
            }
        }
        self.failed_items = self.scopes.iter().filter(|scope| scope.tolerated).count();
    }

    fn repeats(&self, node: &Node) -> bool {
        self.scopes.iter().any(|scope| scope.goes_on() && scope.repeats(node.body()))
    }
}
