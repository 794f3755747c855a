//! What policies judge, and the variables that their conditions read.
//!
//! A variable is built once for a subject, when the first condition reads it. It has only the members that some policy
//! reads.

use std::{cell::OnceCell, sync::Arc};

use serde_json::{Map, Value, json};

use super::{PolicyPoint, called_hosts, foreseen_hosts};
use crate::expr::{Type, Variables, with_secrets_named};
use crate::plan::is_computed;
use crate::{
    Payload, Plan, PlannedKind, PlannedNeed, PlannedStep, Principal, Role, Route, Run, RunOn, StepId, Timestamp, with_values_in_place,
};

/// The number of steps that the estimate of a condition's cost assumes.
const STEPS_ASSUMED: f64 = 100.0;
/// The largest number of variables at one point, without `now`.
const VARIABLES_MAX: usize = 5;

const KINDS: &[&str] =
    &["task", "http", "emit", "gate", "approval", "fail", "for_each", "group", "repeat", "set", "signal", "wait", "workflow"];
/// The kinds that are judged at `step`.
const TASK_KINDS: &[&str] = &["task", "http", "emit", "gate"];
const ROLES: &[&str] = &["body", "compensation", "finally", "guard", "on_attention"];

/// A workflow that is about to be applied.
#[derive(Clone, Debug)]
pub struct AppliedWorkflow<'a> {
    /// The plan of the workflow.
    pub plan: &'a Plan,
    /// The whole definition as people write it, with its defaults copied into the steps.
    pub written: Value,
}

/// What policies judge.
#[derive(Clone, Copy, Debug)]
pub enum PolicySubject<'a> {
    /// A workflow is applied.
    Apply {
        /// The new definition.
        workflow: &'a AppliedWorkflow<'a>,
        /// Who applies it.
        caller: &'a Principal,
    },
    /// A run is started.
    Start {
        /// The run. Only its info and its plan are read.
        run: &'a Run,
    },
    /// A task begins.
    Step {
        /// The run of the step. Only its info and its plan are read.
        run: &'a Run,
        /// The path of the step, such as `hosts[2].deploy`.
        step: &'a StepId,
        /// The evaluated `with`, as the first event of the step records it.
        input: Option<&'a Payload>,
        /// The computed queues and selectors, if the task has any.
        route: Option<&'a Route>,
    },
}

impl<'a> PolicySubject<'a> {
    pub(super) fn point(&self) -> PolicyPoint {
        match self {
            Self::Apply { .. } => PolicyPoint::Apply,
            Self::Start { .. } => PolicyPoint::Start,
            Self::Step { .. } => PolicyPoint::Step,
        }
    }

    /// The namespace, the workflow and the run id. The last is empty at `apply`.
    pub(super) fn names(&self) -> (&'a str, &'a str, &'a str) {
        match *self {
            Self::Apply { workflow, .. } => (&workflow.plan.namespace, &workflow.plan.name, ""),
            Self::Start { run } | Self::Step { run, .. } => (&run.info().namespace, &run.info().workflow, &run.info().run_id),
        }
    }

    /// The run. `None` at `apply`.
    pub(super) fn info(&self) -> Option<&'a crate::RunInfo> {
        match *self {
            Self::Apply { .. } => None,
            Self::Start { run } | Self::Step { run, .. } => Some(run.info()),
        }
    }

    pub(super) fn is_compensation(&self) -> bool {
        matches!(self, Self::Step { step, .. } if step.is_undoing())
    }
}

/// The variables at a point, with their types.
pub(super) fn types(at: PolicyPoint) -> Vec<(&'static str, Type)> {
    use Type::{Any, Bool, Number, Object, Text, Word};
    let (texts, labels) = (|| Type::list(Text), || Type::Map(Box::new(Text)));
    let caller = ("caller", Object(vec![("subject", Text), ("issuer", Text), ("roles", texts()), ("verified", Bool)]));
    let mut workflow = vec![("name", Text), ("namespace", Text), ("labels", labels())];
    let mut step = vec![
        ("id", Text),
        ("kind", Word(if at == PolicyPoint::Apply { KINDS } else { TASK_KINDS })),
        ("role", Word(ROLES)),
        ("type", Text),
        ("queue", Text),
        ("queues", texts()),
        ("labels", labels()),
        ("hosts", texts()),
        ("with", Any),
        ("selectors", labels()),
    ];
    if at == PolicyPoint::Apply {
        workflow.extend([("owner", Text), ("runbook", Text), ("description", Text), ("timeout", Text), ("spec", Any)]);
        step.extend([("parent", Text), ("needs", texts()), ("timeout", Text), ("after_approval", Bool), ("spec", Any)]);
        return vec![caller, ("workflow", Object(workflow)), ("steps", Type::List(Box::new(Object(step)), STEPS_ASSUMED))];
    }
    let run = vec![("id", Text), ("namespace", Text), ("workflow", Text), ("labels", labels()), ("depth", Number), ("dry_run", Bool)];
    let mut all = vec![caller, ("workflow", Object(workflow)), ("run", Object(run)), ("input", Any)];
    all.extend((at == PolicyPoint::Step).then_some(("step", Object(step))));
    all
}

/// The variables of a point in the order of [`types`]. Each has its members, and with each member whether it is read.
#[derive(Clone, Debug)]
pub(super) struct Reads(Vec<(&'static str, Vec<(&'static str, bool)>)>);

impl Reads {
    pub(super) fn nothing(at: PolicyPoint) -> Self {
        Self(types(at).into_iter().map(|(name, kind)| (name, unread_members(kind))).collect())
    }

    pub(super) fn add<'r>(&mut self, reads: impl Iterator<Item = (usize, Option<&'r str>)>) {
        for (position, read) in reads {
            for (member, is_read) in &mut self.0[position].1 {
                *is_read |= read.is_none_or(|read| read == *member);
            }
        }
    }
}

/// The members of an object, or of the objects in a list.
fn unread_members(kind: Type) -> Vec<(&'static str, bool)> {
    match kind {
        Type::Object(members) => members.into_iter().map(|(member, _)| (member, false)).collect(),
        Type::List(element, _) => unread_members(*element),
        _ => Vec::new(),
    }
}

/// The variables of one subject.
pub(super) struct SubjectVariables<'a> {
    subject: PolicySubject<'a>,
    reads: &'a Reads,
    now: Timestamp,
    built: [OnceCell<Result<Arc<Value>, String>>; VARIABLES_MAX],
}

impl<'a> SubjectVariables<'a> {
    pub(super) fn new(subject: &PolicySubject<'a>, reads: &'a Reads, now: Timestamp) -> Self {
        Self { subject: *subject, reads, now, built: Default::default() }
    }

    fn build(&self, name: &str, members: &[(&'static str, bool)]) -> Result<Arc<Value>, String> {
        let value = match (name, self.subject) {
            ("caller", PolicySubject::Apply { caller, .. }) => object(members, |member| of_caller(caller, member)),
            ("workflow", PolicySubject::Apply { workflow, .. }) => object(members, |member| of_applied(workflow, member)),
            (_, PolicySubject::Apply { workflow, .. }) => written_steps(workflow, members),
            ("step", PolicySubject::Step { run, step, input, route }) => {
                let planned = run.plan().planned(step).ok_or_else(|| format!("the workflow has no step {step}"))?;
                begun_step(planned, input, route, members)?
            }
            (_, PolicySubject::Start { run } | PolicySubject::Step { run, .. }) => match name {
                "input" => return run.parsed_input(),
                "caller" => object(members, |member| of_caller(run.info().starter(), member)),
                "workflow" => object(members, |member| of_workflow(run, member)),
                _ => object(members, |member| of_run(run, member)),
            },
        };
        Ok(Arc::new(value))
    }
}

impl Variables for SubjectVariables<'_> {
    fn get(&self, position: usize) -> &Result<Arc<Value>, String> {
        let (name, members) = &self.reads.0[position];
        self.built[position].get_or_init(|| self.build(name, members))
    }

    fn now(&self) -> Timestamp {
        self.now
    }
}

/// An object with the members that are read.
fn object(members: &[(&'static str, bool)], mut value_of: impl FnMut(&str) -> Value) -> Value {
    let read = members.iter().filter(|(_, is_read)| *is_read);
    Value::Object(read.map(|(member, _)| ((*member).to_owned(), value_of(member))).collect())
}

fn of_caller(caller: &Principal, member: &str) -> Value {
    match member {
        "subject" => json!(caller.subject),
        "issuer" => json!(caller.issuer),
        "roles" => json!(caller.roles),
        "verified" => json!(caller.verified),
        _ => Value::Null,
    }
}

fn of_workflow(run: &Run, member: &str) -> Value {
    match member {
        "name" => json!(run.info().workflow),
        "namespace" => json!(run.info().namespace),
        "labels" => json!(run.plan().labels),
        _ => Value::Null,
    }
}

fn of_run(run: &Run, member: &str) -> Value {
    let info = run.info();
    match member {
        "id" => json!(info.run_id),
        "namespace" => json!(info.namespace),
        "workflow" => json!(info.workflow),
        "labels" => json!(info.labels),
        "depth" => json!(info.depth()),
        "dry_run" => json!(info.dry_run),
        _ => Value::Null,
    }
}

fn of_applied(AppliedWorkflow { plan, written }: &AppliedWorkflow<'_>, member: &str) -> Value {
    match member {
        "name" => json!(plan.name),
        "namespace" => json!(plan.namespace),
        "labels" => json!(plan.labels),
        "timeout" => written["spec"]["timeout"].clone(),
        "spec" => written["spec"].clone(),
        text => json!(written["metadata"][text].as_str().unwrap_or_default()),
    }
}

/// The members that a step has at `apply` and at `step`.
fn of_step(step: &PlannedStep, route: Option<&Route>, member: &str) -> Value {
    let task = step.kind.task().filter(|task| task.builtin.is_none());
    match (member, task) {
        ("id", _) => json!(step.id.as_str()),
        ("kind", _) => json!(step.kind.name()),
        ("role", _) => json!(step.role.name()),
        ("labels", _) => json!(step.labels),
        ("type", Some(task)) => json!(task.task_type),
        ("queue", Some(task)) => json!(task.queue_of_pool(0, route)),
        ("queues", Some(task)) => task.queues(route).collect(),
        ("queues", None) => json!([]),
        ("selectors", _) => step.kind.task().map_or_else(|| json!({}), |task| json!(task.selectors(route))),
        _ => json!(""),
    }
}

fn is_builtin(step: &PlannedStep) -> bool {
    step.kind.task().is_some_and(|task| task.builtin.is_some())
}

/// The value of `step`.
fn begun_step(
    step: &PlannedStep,
    input: Option<&Payload>,
    route: Option<&Route>,
    members: &[(&'static str, bool)],
) -> Result<Value, String> {
    let needs_input = members.contains(&("with", true)) || (is_builtin(step) && members.contains(&("hosts", true)));
    let mut with = match input.filter(|_| needs_input) {
        Some(input) => serde_json::from_str(&with_secrets_named(&String::from_utf8_lossy(&input.data)))
            .map_err(|error| format!("the input of the step is not JSON: {error}"))?,
        None => Value::Null,
    };
    // `hosts` comes before `with` in the members.
    Ok(object(members, |member| match member {
        "hosts" if is_builtin(step) => json!(called_hosts(&with)),
        "hosts" => json!([]),
        "with" if step.kind.is_command() => or_empty(with_values_in_place(with.take())),
        "with" => or_empty(with.take()),
        other => of_step(step, route, other),
    }))
}

fn or_empty(with: Value) -> Value {
    if with.is_null() { Value::Object(Map::new()) } else { with }
}

/// The value of `steps`.
fn written_steps(AppliedWorkflow { plan, written }: &AppliedWorkflow<'_>, members: &[(&'static str, bool)]) -> Value {
    let approved = after_approval(plan);
    let id = |index: usize| plan.steps[index].id.as_str();
    let document = |step: &PlannedStep| {
        let pointer = format!("/{}", step.path.replace(['.', '['], "/").replace(']', ""));
        let spec = written.pointer(&pointer).unwrap_or(&Value::Null);
        let with = &spec[if is_builtin(step) { step.kind.name() } else { "with" }];
        // A condition that reads a missing member is violated. So no expression gets a step past a policy about its queue.
        let known: Vec<_> = members.iter().map(|&(member, is_read)| (member, is_read && !is_computed_later(step, member))).collect();
        object(&known, |member| match member {
            "hosts" if is_builtin(step) => json!(foreseen_hosts(with, &written["spec"]["constants"])),
            "hosts" => json!([]),
            "with" => or_empty(with.clone()),
            "parent" => json!(step.parent.map_or("", id)),
            "needs" => step.needs.iter().map(|need| json!(id(need.index))).collect(),
            "timeout" => spec["timeout"].clone(),
            // A dry run passes approvals, and executes the steps that claim to be read-only.
            "after_approval" => json!(approved[step.index] && !step.read_only),
            "spec" => without_inner_steps(spec, step),
            other => of_step(step, None, other),
        })
    };
    plan.steps.iter().map(document).collect()
}

/// True if a member of a step has no value before the step begins.
fn is_computed_later(step: &PlannedStep, member: &str) -> bool {
    step.kind.task().is_some_and(|task| match member {
        "queue" => is_computed(&task.queue),
        "queues" => task.queues(None).any(is_computed),
        "selectors" => task.selectors.values().any(|value| is_computed(value)),
        _ => false,
    })
}

/// A step as it is written. The steps inside of a container are left out, because they have entries of their own.
fn without_inner_steps(spec: &Value, step: &PlannedStep) -> Value {
    let mut spec = spec.clone();
    if let Some(container) = spec.get_mut(step.kind.name()).and_then(Value::as_object_mut).filter(|_| step.kind.is_container()) {
        container.remove("steps");
    }
    spec
}

/// For each step of a plan: true if it can't begin before people have approved.
pub fn after_approval(plan: &Plan) -> Vec<bool> {
    // In this order, a step comes after its container, after its dependencies, and after the step that it belongs to.
    let mut order: Vec<&PlannedStep> = plan.steps.iter().collect();
    order.sort_by_key(|step| (step.parent, matches!(step.role, Role::Compensation { .. } | Role::Guard { .. }), step.level));
    let mut approved = vec![false; plan.steps.len()];
    for step in order {
        let proves_approval = |need: &PlannedNeed| {
            let before = &plan.steps[need.index];
            let may_be_skipped = before.condition().is_some() && need.accept.skipped;
            let may_fail = (before.continue_on_error.any || !before.continue_on_error.types.is_empty()) && need.accept.failed;
            let is_given = matches!(before.kind, PlannedKind::Approval(_)) && !may_be_skipped && !may_fail;
            !need.accept.skipped_upstream && (is_given || approved[need.index])
        };
        let is_approved = match step.role {
            Role::Compensation { of } | Role::Guard { of } => approved[of],
            Role::Body | Role::Finally | Role::OnAttention | Role::Undoing => {
                step.parent.is_some_and(|parent| approved[parent])
                    || (step.run_on == RunOn::Success && step.needs.iter().any(proves_approval))
            }
        };
        approved[step.index] = is_approved;
    }
    approved
}
