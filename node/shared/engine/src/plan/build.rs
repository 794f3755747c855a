//! Builds a plan from a definition.

use std::collections::BTreeMap;

use super::check_graph::{self, Ancestors};
use super::expressions::{Compiler, ExpressionPosition};
use super::flatten::{self, Flat, Source, Vertex};
use super::kinds::{AttemptFields, default_timeout};
use super::reads::{self, Reader};
use super::task::RetryPolicy;
use super::types::{PlannedConcurrency, PlannedNeed, PlannedTemplate, Role};
use super::{BuiltIn, Plan, PlannedKind, PlannedStep, Problem, check_approvals, check_constants, check_fields, check_names, recursion};
use crate::expr::{Expression, Reading, Root, SELF_FIELDS, SecretReferences};
use crate::{Definition, ErrorMatch, Expect, Kind, Millis, RunOn, StepId};

/// Time limit of a guard, and of the attempts of a gate whose `timeout` is computed. It must exceed that of any step.
const GUARD: Millis = Millis(365 * 24 * 60 * 60 * 1_000);

/// Checks a definition and builds its plan. On failure, returns all errors and warnings in the
/// order of the definition. The warnings of a valid definition are in [`Plan::warnings`].
pub fn plan(definition: &Definition) -> Result<Plan, Vec<Problem>> {
    plan_within(definition, usize::MAX)
}

/// Like [`plan`]. Stops when the expressions together have more than `expression_bytes`.
pub fn plan_within(definition: &Definition, expression_bytes: usize) -> Result<Plan, Vec<Problem>> {
    let mut problems = Vec::new();
    let flat = flatten::flatten(definition, &mut problems);
    check_names::check(definition, &flat, &mut problems);
    let needs = check_names::needs(&flat, &mut problems);
    let edges: Vec<Vec<usize>> = needs.iter().map(|needs| needs.iter().map(|need| need.index).collect()).collect();
    check_fields::check(definition, &flat, &mut problems);
    check_constants::check(&definition.constants, &mut problems);
    check_graph::cycles(&flat, &edges, &mut problems);
    let graph = check_graph::order(&edges);

    let mut compiler = Compiler::new(definition, &flat, problems, expression_bytes);
    let mut descriptions = compiler.descriptions();
    let compiled: Vec<_> = (0..flat.vertices.len()).map(|index| compiler.vertex(index)).collect();
    let end = ExpressionPosition { path: "spec".to_owned(), reader: Reader::End, reading: Reading::RUN };
    let output = definition.output.as_ref().map(|output| compiler.template(&end, ".output", output));
    let search = compiler.search_values();
    let concurrency = compiler.concurrency();
    if compiler.is_full() {
        let message = format!("with its templates and defaults, the workflow has more than {expression_bytes} bytes of expressions");
        let hint = "write repeated steps once, in a `for_each`, or raise `limits.scale` (QUORUS_LIMITS_SCALE)";
        return Err(vec![Problem::error("spec.steps", "too-large", message).with_hint(hint)]);
    }
    let allowed_cuts = compiler.allowed_cuts();
    let Compiler { mut problems, reads, .. } = compiler;
    // In a cycle no step precedes another, so this check would only repeat the error.
    if graph.order.len() == edges.len() {
        reads::check(&flat, reads, &mut Ancestors::new(&edges, &graph.order), &mut problems);
    }
    for (index, kind) in compiled.iter().enumerate().filter_map(|(index, compiled)| Some((index, compiled.kind.as_ref()?))) {
        check_approvals::check(&flat, index, kind, &mut problems);
    }
    descriptions.tolerate_mistakes(&mut problems);
    problems.sort_by_cached_key(|problem| place(&problem.path));
    if problems.iter().any(|problem| !problem.warning) {
        return Err(problems);
    }

    let ids = flat.vertices.iter().enumerate().map(|(index, vertex)| (vertex.id.clone(), index)).collect();
    let rest = needs.into_iter().zip(graph.dependents).zip(graph.levels);
    let mut steps = Vec::with_capacity(compiled.len());
    for (index, ((vertex, compiled), ((needs, dependents), level))) in flat.vertices.iter().zip(compiled).zip(rest).enumerate() {
        // Without errors, every step has a kind.
        let Some(kind) = compiled.kind else { continue };
        let step = assemble(index, vertex, compiled.condition, kind, Edges { needs, dependents, level });
        steps.push(PlannedStep {
            description: descriptions.take(vertex),
            computed_timeout: compiled.timeout,
            errors: compiled.errors,
            ..step
        });
    }
    problems.extend(recursion::own_successors(&definition.name, &steps));
    problems.extend(steps.iter().filter_map(super::check_fields::useless_times_usual));
    Ok(Plan {
        namespace: definition.namespace.clone(),
        name: definition.name.clone(),
        labels: definition.labels.clone(),
        timeout: definition.timeout,
        compensation_timeout: definition.compensation_timeout,
        cleans_up: !flat.finally.is_empty() || steps.iter().any(|step| step.compensation.is_some() || step.compensates_child()),
        retention: definition.retention,
        on_failure: definition.on_failure,
        on_step_failure: definition.on_step_failure,
        concurrency,
        budget: definition.budget.clone(),
        expect: definition.expect.as_ref().and_then(|expect| Expect::new(expect).ok()),
        input_schema: definition.input_schema.clone(),
        signals: definition.signals.clone(),
        steps,
        body: flat.body.clone(),
        finally: flat.finally.clone(),
        on_attention: flat.on_attention.clone(),
        warnings: problems,
        output,
        search,
        allowed_cuts,
        by_id: ids,
    })
}

/// The compiled parts of a step, a compensation or a guard.
struct Compiled {
    condition: Option<Expression>,
    timeout: Option<Expression>,
    errors: Vec<super::kinds::ErrorRule>,
    kind: Option<PlannedKind>,
}

impl Compiler<'_> {
    fn vertex(&mut self, index: usize) -> Compiled {
        let vertex = &self.flat.vertices[index];
        self.secrets = SecretReferences::default();
        self.output_guarded = false;
        let mut at = ExpressionPosition { path: vertex.path.clone(), reader: Reader::Ready(index), reading: reading(self.flat, index) };
        match vertex.source {
            Source::Step(step) => {
                let condition = step.condition.as_ref().and_then(|source| self.expression(&at, ".if", source));
                let timeout = step.timeout_expression.as_ref().and_then(|source| self.expression(&at, ".timeout", source));
                let around = AttemptFields {
                    with: step.with.as_ref(),
                    retry: step.retry.as_ref().map(flatten::retry).unwrap_or_default(),
                    timeout: step.timeout.or(step.timeout_expression.as_ref().map(|_| GUARD)),
                    attempt_timeout: step.attempt_timeout,
                    schedule_timeout: step.schedule_timeout,
                    heartbeat_timeout: step.heartbeat_timeout,
                };
                Compiled {
                    condition,
                    timeout,
                    errors: self.error_rules(&at, &step.errors),
                    kind: step.kind.as_ref().and_then(|kind| self.kind(&at, index, kind, &around)),
                }
            }
            Source::Compensation(undo, _) => {
                if let Role::Compensation { of } = vertex.role {
                    at.reader = Reader::Undo(of);
                }
                at.reading.this = SELF_FIELDS;
                let condition = undo.condition.as_ref().and_then(|source| self.expression(&at, ".if", source));
                let around = AttemptFields {
                    with: undo.with.as_ref(),
                    retry: undo.retry.as_ref().map(flatten::retry).unwrap_or_default(),
                    timeout: undo.timeout,
                    attempt_timeout: undo.attempt_timeout,
                    schedule_timeout: undo.schedule_timeout,
                    heartbeat_timeout: undo.heartbeat_timeout,
                };
                Compiled {
                    condition,
                    timeout: None,
                    errors: self.error_rules(&at, &undo.errors),
                    kind: undo.kind.as_ref().and_then(|kind| self.kind(&at, index, kind, &around)),
                }
            }
            Source::Guard(guard) => {
                if let Role::Guard { of } = vertex.role {
                    at.reader = Reader::Ready(of);
                }
                let Some(gate) = &guard.gate else {
                    let message = "the guard has no gate";
                    self.error(at.path, "missing-gate", message, "give it `gate: {prometheus: ..., condition: ...}`");
                    return Compiled { condition: None, timeout: None, errors: Vec::new(), kind: None };
                };
                if !gate.selectors.is_empty() {
                    let message = "a guard takes no `selectors`: without such a node, the steps would go on unguarded";
                    self.error(format!("{}.gate.selectors", at.path), "field-not-allowed", message, "remove them");
                }
                let with = self.gate(&at, "gate", gate, Some(guard.breach_for));
                let around = AttemptFields { timeout: Some(GUARD), ..AttemptFields::default() };
                Compiled {
                    condition: None,
                    timeout: None,
                    errors: Vec::new(),
                    kind: Some(PlannedKind::Task(Box::new(self.builtin(&at, BuiltIn::Gate, with, &gate.selectors, &around)))),
                }
            }
        }
    }

    fn concurrency(&mut self) -> Option<PlannedConcurrency> {
        let written = self.definition.concurrency.as_ref()?;
        let reading = Reading { steps: false, ..Reading::RUN };
        let at = ExpressionPosition { path: "spec.concurrency".to_owned(), reader: Reader::End, reading };
        let key = PlannedTemplate(self.text(&at, ".key", &written.key));
        Some(PlannedConcurrency { key, limit: written.limit.max(1), on_conflict: written.on_conflict, max_wait: written.max_wait })
    }
}

/// The names that the expressions of a step may read.
pub(super) fn reading(flat: &Flat<'_>, index: usize) -> Reading<'static> {
    let is = |container: usize, each: bool| match flat.vertices[container].kind() {
        Some(Kind::ForEach(_)) => true,
        Some(Kind::Repeat(_)) => !each,
        _ => false,
    };
    let role = match flat.vertices[index].role {
        Role::Guard { of } | Role::Compensation { of } => flat.vertices[of].role,
        role => role,
    };
    let template = flat.template_around(index);
    // A template reads nothing of the workflow around it.
    let around = || flat.containers(index).take_while(|container| Some(*container) != template);
    let carries = |container: &usize| matches!(flat.vertices[*container].kind(), Some(Kind::Repeat(repeat)) if repeat.next.is_some());
    Reading {
        item: around().find(|&container| is(container, true)),
        index: around().find(|&container| is(container, false)),
        carried: around().find(carries).map(Root::Carried),
        template,
        run_end: template.is_none() && matches!(role, Role::Finally | Role::OnAttention),
        ..Reading::RUN
    }
}

/// The position of a step in the dependency graph.
struct Edges {
    needs: Vec<PlannedNeed>,
    dependents: Vec<usize>,
    level: u32,
}

fn assemble(index: usize, vertex: &Vertex<'_>, condition: Option<Expression>, mut kind: PlannedKind, edges: Edges) -> PlannedStep {
    let step = vertex.step();
    let undo = vertex.undo();
    let read_only = step.is_some_and(|step| step.read_only);
    if let PlannedKind::Task(task) = &mut kind {
        task.only_reads |= read_only;
    }
    let default = vertex.kind().and_then(default_timeout).filter(|_| step.is_none_or(|step| step.timeout_expression.is_none()));
    let labels = match vertex.source {
        Source::Step(step) => &step.labels,
        Source::Compensation(undo, step) if undo.labels.is_empty() => &step.labels,
        Source::Compensation(undo, _) => &undo.labels,
        Source::Guard(_) => &BTreeMap::new(),
    };
    // A task has its own retry policy.
    let retry: Option<RetryPolicy> = match kind {
        PlannedKind::Task(_) => None,
        _ => step.and_then(|step| step.retry.as_ref()).or(undo.and_then(|undo| undo.retry.as_ref())).map(flatten::retry),
    };
    PlannedStep {
        id: StepId::from(vertex.id.as_str()),
        index,
        path: vertex.path.clone(),
        parent: vertex.parent,
        role: vertex.role,
        body: vertex.body.clone(),
        needs: edges.needs,
        dependents: edges.dependents,
        level: edges.level,
        kind,
        retry,
        timeout: step.and_then(|step| step.timeout).or(undo.and_then(|undo| undo.timeout)).or(default),
        attempt_timeout_times_usual: step.and_then(|step| step.attempt_timeout_times_usual),
        run_on: step.map_or(RunOn::Success, |step| step.run_on),
        continue_on_error: step.map_or_else(ErrorMatch::default, |step| step.continue_on_error.clone()),
        point_of_no_return: step.is_some_and(|step| step.point_of_no_return),
        read_only,
        compensation: vertex.compensation,
        limits: step.map(|step| &step.limits).or(undo.map(|undo| &undo.limits)).cloned().unwrap_or_default(),
        labels: labels.clone(),
        condition,
        errors: Vec::new(),
        computed_timeout: None,
        description: None,
    }
}

/// Sort key that puts problems in the order of the definition.
fn place(path: &str) -> (u8, Vec<usize>) {
    let mut area = 0;
    let mut positions = Vec::new();
    for segment in path.split('.') {
        let Some((name, rest)) = segment.split_once('[') else { continue };
        let rank = match name {
            "steps" => 1,
            "finally" => 2,
            "on_attention" => 3,
            _ => continue,
        };
        if positions.is_empty() {
            area = rank;
        }
        positions.extend(rest.trim_end_matches(']').parse::<usize>().ok());
    }
    if path.starts_with("spec.output") { (4, positions) } else { (area, positions) }
}
