//! Converts the nested definition to a flat list in plan order. Adds the compensations and guards
//! as steps of their own.

use std::collections::BTreeMap;

use super::{Problem, RetryPolicy, types::Role};
use crate::{CompensationDefinition, Definition, GuardDefinition, Kind, RetryDefinition, StepDefinition};

/// Maximum number of steps. Each node that executes runs of a plan keeps it in memory.
pub const STEPS_MAX: usize = 10_000;
/// Maximum depth of nested containers.
const NESTING_MAX: usize = 16;

/// A step of the future plan: a step of the definition, a compensation or a guard.
pub(super) struct Vertex<'d> {
    /// Id of the step. Derived steps have the id `<step>:compensate` or `<step>:guard`.
    pub(super) id: String,
    /// Path of the step, the compensation or the guard in the definition.
    pub(super) path: String,
    pub(super) parent: Option<usize>,
    pub(super) role: Role,
    pub(super) source: Source<'d>,
    pub(super) body: Vec<usize>,
    pub(super) compensation: Option<usize>,
    pub(super) guard: Option<usize>,
}

/// The part of the definition that a planned step comes from.
#[derive(Clone, Copy)]
pub(super) enum Source<'d> {
    Step(&'d StepDefinition),
    Compensation(&'d CompensationDefinition, &'d StepDefinition),
    Guard(&'d GuardDefinition),
}

impl<'d> Vertex<'d> {
    /// The step of the definition. `None` for a compensation or a guard.
    pub(super) fn step(&self) -> Option<&'d StepDefinition> {
        match self.source {
            Source::Step(step) => Some(step),
            Source::Compensation(..) | Source::Guard(_) => None,
        }
    }

    /// The template that the step uses.
    pub(super) fn used(&self) -> Option<&'d crate::UsedTemplate> {
        if let Some(Kind::Group(group)) = self.kind() { group.used.as_ref() } else { None }
    }

    /// The definition of the compensation, if this is one.
    pub(super) fn undo(&self) -> Option<&'d CompensationDefinition> {
        match self.source {
            Source::Compensation(undo, _) => Some(undo),
            Source::Step(_) | Source::Guard(_) => None,
        }
    }

    /// The kind of the step. `None` if the definition has none, and for a guard.
    pub(super) fn kind(&self) -> Option<&'d Kind> {
        match self.source {
            Source::Step(step) => step.kind.as_ref(),
            Source::Compensation(undo, _) => undo.kind.as_ref(),
            Source::Guard(_) => None,
        }
    }
}

/// All steps in plan order, and the scopes that they belong to.
#[derive(Default)]
pub(super) struct Flat<'d> {
    pub(super) vertices: Vec<Vertex<'d>>,
    pub(super) body: Vec<usize>,
    pub(super) finally: Vec<usize>,
    pub(super) on_attention: Vec<usize>,
    /// Index of each step by its id. For a duplicate id, that of the first step.
    pub(super) by_id: BTreeMap<&'d str, usize>,
}

/// Converts a definition to a flat list.
pub(super) fn flatten<'d>(definition: &'d Definition, problems: &mut Vec<Problem>) -> Flat<'d> {
    let mut flat = Flat::default();
    let mut written = 0;
    let mut count = |problems: &mut Vec<Problem>, path: &str| {
        written += 1;
        if written == STEPS_MAX + 1 {
            let message = format!("there are more than {STEPS_MAX} steps");
            problems.push(Problem::error(path, "too-many-steps", message).with_hint("for many items of one kind use `for_each`"));
        }
        written <= STEPS_MAX
    };
    flat.body = flat.scope("spec.steps", &definition.steps, None, Role::Body, 0, &mut count, problems);
    flat.finally = flat.scope("spec.finally", &definition.finally, None, Role::Finally, 0, &mut count, problems);
    flat.on_attention = flat.scope("spec.on_attention", &definition.on_attention, None, Role::OnAttention, 0, &mut count, problems);
    flat
}

type Count<'c> = dyn FnMut(&mut Vec<Problem>, &str) -> bool + 'c;

impl<'d> Flat<'d> {
    #[expect(clippy::too_many_arguments, reason = "a walk carries where it is")]
    fn scope(
        &mut self,
        path: &str,
        steps: &'d [StepDefinition],
        parent: Option<usize>,
        role: Role,
        depth: usize,
        count: &mut Count<'_>,
        problems: &mut Vec<Problem>,
    ) -> Vec<usize> {
        let mut scope = Vec::with_capacity(steps.len());
        for (position, step) in steps.iter().enumerate() {
            if !count(problems, path) {
                break;
            }
            let path = format!("{path}[{position}]");
            let index = self.add(step.id.clone(), path.clone(), parent, role, Source::Step(step));
            self.by_id.entry(step.id.as_str()).or_insert(index);
            scope.push(index);
            let inner = match &step.kind {
                Some(Kind::Group(group)) => Some(("group", &group.steps)),
                Some(Kind::ForEach(each)) => Some(("for_each", &each.steps)),
                Some(Kind::Repeat(repeat)) => Some(("repeat", &repeat.steps)),
                _ => None,
            };
            if let Some(Kind::Group(group)) = &step.kind
                && let Some(guard) = &group.guard
            {
                let id = format!("{}:guard", step.id);
                let guard = self.add(id, format!("{path}.group.guard"), parent, Role::Guard { of: index }, Source::Guard(guard));
                self.vertices[index].guard = Some(guard);
            }
            if let Some((field, steps)) = inner {
                if depth + 1 > NESTING_MAX {
                    let message = format!("steps are nested more than {NESTING_MAX} deep");
                    problems.push(Problem::error(&path, "too-deep", message).with_hint("move the inner steps to a workflow of their own"));
                } else {
                    self.vertices[index].body =
                        self.scope(&format!("{path}.{field}.steps"), steps, Some(index), role, depth + 1, count, problems);
                }
            }
            if let Some(undo) = &step.compensate {
                let id = format!("{}:compensate", step.id);
                let source = Source::Compensation(undo, step);
                let vertex = self.add(id, format!("{path}.compensate"), parent, Role::Compensation { of: index }, source);
                self.vertices[index].compensation = Some(vertex);
                if let Some(Kind::Group(group)) = &undo.kind {
                    let path = format!("{path}.compensate.group.steps");
                    self.vertices[vertex].body = self.scope(&path, &group.steps, Some(vertex), Role::Undoing, depth + 1, count, problems);
                }
            }
        }
        scope
    }

    fn add(&mut self, id: String, path: String, parent: Option<usize>, role: Role, source: Source<'d>) -> usize {
        self.vertices.push(Vertex { id, path, parent, role, source, body: Vec::new(), compensation: None, guard: None });
        self.vertices.len() - 1
    }

    /// The group that uses the template in which a step is written.
    pub(super) fn template_around(&self, vertex: usize) -> Option<usize> {
        self.containers(vertex).find(|container| self.vertices[*container].used().is_some())
    }

    /// The id of a step as it is written.
    pub(super) fn written_id(&self, vertex: usize) -> &str {
        let prefix = self.template_around(vertex).map_or(0, |group| self.vertices[group].id.len() + 1);
        self.vertices[vertex].id.get(prefix..).unwrap_or_default()
    }

    /// The containers around a step, innermost first.
    pub(super) fn containers(&self, vertex: usize) -> impl Iterator<Item = usize> + '_ {
        std::iter::successors(self.vertices[vertex].parent, |&container| self.vertices[container].parent)
    }
}

/// Fills in the defaults of a retry policy.
pub(super) fn retry(written: &RetryDefinition) -> RetryPolicy {
    let default = RetryPolicy::default();
    RetryPolicy {
        max_attempts: u32::try_from(written.max_attempts).ok().filter(|attempts| *attempts > 0).unwrap_or(default.max_attempts),
        initial_interval: written.initial_interval.unwrap_or(default.initial_interval),
        backoff_coefficient: if written.backoff_coefficient == 0.0 { default.backoff_coefficient } else { written.backoff_coefficient },
        max_interval: written.max_interval.unwrap_or(default.max_interval),
        jitter: !written.jitter_none,
        non_retryable: written.non_retryable.clone(),
    }
}
