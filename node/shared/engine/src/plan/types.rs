//! The types of a plan.

use std::collections::{BTreeMap, BTreeSet};

use crate::expr::{Expression, Root, Template};
use crate::plan::Problem;
use crate::{Budget, ErrorMatch, Expect, KindName, Millis, OnConflict, OnFailure, OnItemFailure, OnParentClose, RoleName, RunOn, StepId};

use super::{PlannedTask, RetryPolicy};

/// A checked definition, with defaults filled in and expressions compiled. It never changes and is
/// shared in an `Arc`.
///
/// `steps` is a flat list in plan order. Each step is followed by what belongs to it: the guard of
/// a group, the steps of a container, the compensation. The scopes are given by `parent`, `body`
/// and the lists of the plan itself.
#[derive(Debug)]
pub struct Plan {
    /// Namespace of the workflow.
    pub namespace: String,
    /// Name of the workflow.
    pub name: String,
    /// Labels that are copied to each run.
    pub labels: BTreeMap<String, String>,
    /// Time limit of a run, without `finally` and compensations.
    pub timeout: Option<Millis>,
    /// Time limit of all compensations of a run together.
    pub compensation_timeout: Option<Millis>,
    /// True if the workflow has a compensation or `finally`.
    pub cleans_up: bool,
    /// How long a run is kept after its end. `None` means the setting of the cluster.
    pub retention: Option<Millis>,
    /// What happens after a failure that nothing handles.
    pub on_failure: OnFailure,
    /// What becomes of the steps beside one that fails.
    pub on_step_failure: crate::OnStepFailure,
    /// Limits how many runs with the same key are active.
    pub concurrency: Option<PlannedConcurrency>,
    /// Limits what all attempts together may use.
    pub budget: Option<Budget>,
    /// The time by which a run should be done. After that time the run is marked as late, and continues.
    pub expect: Option<Expect>,
    /// JSON Schema of the run's input.
    pub input_schema: Option<serde_json::Value>,
    /// The signals that a run takes, with the schemas of their payloads. If it is empty, the run
    /// takes any signal.
    pub signals: BTreeMap<String, serde_json::Value>,
    /// All steps in plan order. The index of each is its position in this list.
    pub steps: Vec<PlannedStep>,
    /// Indices of the run's own steps, in plan order.
    pub body: Vec<usize>,
    /// Indices of the steps that are executed at the end, in plan order.
    pub finally: Vec<usize>,
    /// Indices of the steps that are executed when the run begins to need attention, in plan order.
    pub on_attention: Vec<usize>,
    /// Warnings about the definition.
    pub warnings: Vec<Problem>,
    pub(crate) output: Option<Template>,
    pub(crate) search: Vec<super::SearchValue>,
    /// The outputs of commands that may be read although they were cut, each with the flag that an expression reads.
    pub(crate) allowed_cuts: BTreeSet<(Root, &'static str)>,
    pub(super) by_id: BTreeMap<String, usize>,
}

impl Plan {
    /// The step with this id. Derived steps have the ids `<step>:compensate` and `<group>:guard`.
    pub fn step(&self, id: &StepId) -> Option<&PlannedStep> {
        self.index(id).map(|index| &self.steps[index])
    }

    /// The step that an entry of a run is an instance of. For an item, this is its container. `None` for
    /// the compensation of a child run, because the plan has no step for it.
    pub fn planned(&self, id: &StepId) -> Option<&PlannedStep> {
        self.by_id.get(id.planned()).map(|index| &self.steps[*index])
    }

    /// The index of the step with this id.
    pub fn index(&self, id: &StepId) -> Option<usize> {
        self.by_id.get(id.as_str()).copied()
    }
}

/// Limits how many runs with the same key are active.
#[derive(Debug)]
pub struct PlannedConcurrency {
    /// Template of the key. It renders to a text and reads only `input` and `run`.
    pub key: PlannedTemplate,
    /// Number of active runs per key. At least 1.
    pub limit: u32,
    /// What a new run does if the limit is reached.
    pub on_conflict: OnConflict,
    /// The longest that a run waits for a free slot.
    pub max_wait: Option<Millis>,
}

/// A step of a plan. Compensations and guards are steps, too.
#[derive(Debug)]
pub struct PlannedStep {
    /// Id of the step, unique in the plan.
    pub id: StepId,
    /// Position of the step in [`Plan::steps`].
    pub index: usize,
    /// Path of the step in the definition, such as `spec.steps[2].group.steps[0]`.
    pub path: String,
    /// Index of the container whose scope has the step. `None` for the run's own steps. A derived
    /// step has the same parent as the step that it belongs to.
    pub parent: Option<usize>,
    /// Purpose of the step in its scope.
    pub role: Role,
    /// Indices of the steps inside, in plan order. Empty if the step is not a container.
    pub body: Vec<usize>,
    /// Steps of the same scope that must end before this one starts.
    pub needs: Vec<PlannedNeed>,
    /// Indices of the steps that depend on this one, in plan order.
    pub dependents: Vec<usize>,
    /// Length of the longest chain of dependencies before the step, within its scope.
    pub level: u32,
    /// What the step does.
    pub kind: PlannedKind,
    /// Retry policy of a container or a child run. That of a task is in [`PlannedTask::retry`].
    pub retry: Option<RetryPolicy>,
    /// Time limit from when the step is ready until it ends.
    pub timeout: Option<Millis>,
    /// A factor for the usual duration of an attempt, which shortens its time limit.
    pub attempt_timeout_times_usual: Option<f64>,
    /// For which outcomes of its dependencies the step runs.
    pub run_on: RunOn,
    /// Failures of this step after which the scope continues.
    pub continue_on_error: ErrorMatch,
    /// True if the run can't undo its work once this step has started.
    pub point_of_no_return: bool,
    /// True if the definition says that the step changes nothing, so that a dry run executes it.
    pub read_only: bool,
    /// Index of the compensation that undoes this step.
    pub compensation: Option<usize>,
    /// Names of the limits that each attempt needs a permit from.
    pub limits: Vec<String>,
    /// Free labels of the step, which the worker receives.
    pub labels: BTreeMap<String, String>,
    pub(crate) condition: Option<Expression>,
    pub(crate) errors: Vec<super::kinds::ErrorRule>,
    /// Computes the time limit, in place of `timeout`.
    pub(crate) computed_timeout: Option<Expression>,
    pub(crate) description: Option<Box<PlannedDescription>>,
}

/// The description of an approval.
#[derive(Debug)]
pub(crate) struct PlannedDescription {
    /// The text as it is written.
    pub(crate) text: String,
    /// `None` if the text has a mistake.
    pub(crate) template: Option<Template>,
}

impl PlannedStep {
    /// The CEL source of the step's `if`.
    pub fn condition(&self) -> Option<&str> {
        self.condition.as_ref().map(Expression::source)
    }

    /// The parameters, if the step uses a template.
    pub fn parameters(&self) -> Option<&PlannedParameters> {
        if let PlannedKind::Group(group) = &self.kind { group.parameters.as_deref() } else { None }
    }

    /// True for a step whose child run undoes its own work when the parent asks (`compensate_child`).
    pub fn compensates_child(&self) -> bool {
        matches!(&self.kind, PlannedKind::Workflow(child) if child.compensate_child)
    }

    /// True for a group whose first successful step wins.
    pub fn is_race(&self) -> bool {
        matches!(&self.kind, PlannedKind::Group(group) if group.race)
    }

    /// True if both steps have the same `if`, with the same values of the constants in it.
    pub fn has_same_condition(&self, other: &Self) -> bool {
        match (&self.condition, &other.condition) {
            (Some(own), Some(other)) => own.is_same_as(other),
            (own, other) => own.is_none() && other.is_none(),
        }
    }
}

/// The purpose of a step in its scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The step is part of the regular work.
    Body,
    /// The step is executed at the end of the run, or is inside of such a step.
    Finally,
    /// The step is executed when the run begins to need attention, or is inside of such a step.
    OnAttention,
    /// The step undoes another step. It has no dependencies, and starts when the scope undoes its
    /// work.
    Compensation {
        /// Index of the step that is undone.
        of: usize,
    },
    /// The step is inside of a compensation that uses a template.
    Undoing,
    /// The step watches a group. It starts with the group, never succeeds, and is stopped when the
    /// group's steps have ended.
    Guard {
        /// Index of the group.
        of: usize,
    },
}

impl Role {
    /// The name of the role that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Body => RoleName::Body.name(),
            Self::Finally => RoleName::Finally.name(),
            Self::OnAttention => RoleName::OnAttention.name(),
            Self::Compensation { .. } | Self::Undoing => RoleName::Compensation.name(),
            Self::Guard { .. } => RoleName::Guard.name(),
        }
    }
}

/// A dependency: a step that must end first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedNeed {
    /// Index of that step, which is in the same scope.
    pub index: usize,
    /// Outcomes of that step that are accepted.
    pub accept: Accept,
}

/// The accepted outcomes of a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accept {
    /// Accept success.
    pub succeeded: bool,
    /// Accept a failure that `continue_on_error` handled.
    pub failed: bool,
    /// Accept a step that was skipped by its own condition or by an operator.
    pub skipped: bool,
    /// Accept a step that was skipped because of `run_on` or because of earlier steps.
    pub skipped_upstream: bool,
}

impl Default for Accept {
    /// The outcomes that apply if `accept` is left out.
    fn default() -> Self {
        Self { succeeded: true, failed: true, skipped: true, skipped_upstream: false }
    }
}

/// The kinds of planned steps, each with its own fields.
#[derive(Debug)]
pub enum PlannedKind {
    /// Executes a task on a worker or on a node.
    Task(Box<PlannedTask>),
    /// Sleeps for a time.
    Wait(PlannedWait),
    /// Computes a value from a template.
    Set(PlannedSet),
    /// Waits for a signal.
    Signal(PlannedSignal),
    /// Waits for people to approve.
    Approval(PlannedApproval),
    /// Executes the steps of a group.
    Group(PlannedGroup),
    /// Executes its steps for each item of a list.
    ForEach(Box<PlannedForEach>),
    /// Repeats its steps until a condition holds.
    Repeat(Box<PlannedRepeat>),
    /// Starts a child run and waits for it.
    Workflow(PlannedChild),
    /// Fails with a type and message from the definition.
    Fail(PlannedFail),
}

impl PlannedKind {
    /// True for a task that runs a command, on its worker's machine or in a container.
    pub fn is_command(&self) -> bool {
        matches!(self, Self::Task(task) if [super::task::COMMAND_TASK, super::task::CONTAINER_TASK].contains(&task.task_type.as_str()))
    }

    /// The name of the kind in definitions.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Task(task) => task.builtin.map_or(KindName::Task.name(), super::BuiltIn::kind),
            Self::Wait(_) => KindName::Wait.name(),
            Self::Set(_) => KindName::Set.name(),
            Self::Signal(_) => KindName::Signal.name(),
            Self::Approval(_) => KindName::Approval.name(),
            Self::Group(_) => KindName::Group.name(),
            Self::ForEach(_) => KindName::ForEach.name(),
            Self::Repeat(_) => KindName::Repeat.name(),
            Self::Workflow(_) => KindName::Workflow.name(),
            Self::Fail(_) => KindName::Fail.name(),
        }
    }

    /// The task, if the step executes one.
    pub fn task(&self) -> Option<&PlannedTask> {
        match self {
            Self::Task(task) => Some(task),
            Self::Wait(_)
            | Self::Set(_)
            | Self::Signal(_)
            | Self::Approval(_)
            | Self::Group(_)
            | Self::ForEach(_)
            | Self::Repeat(_)
            | Self::Workflow(_)
            | Self::Fail(_) => None,
        }
    }

    /// True if the step has a scope with other steps in it.
    pub fn is_container(&self) -> bool {
        matches!(self, Self::Group(_) | Self::ForEach(_) | Self::Repeat(_))
    }
}

/// How long a `wait` step sleeps.
#[derive(Debug)]
pub enum PlannedWait {
    /// Sleep for a fixed time.
    For(Millis),
    /// Sleep for the duration that the expression returns.
    ForExpression(PlannedExpression),
    /// Sleep until the RFC 3339 time that the template renders.
    Until(PlannedTemplate),
}

/// A step that waits for a signal. Its output is the payload of the signal.
#[derive(Debug)]
pub struct PlannedSignal {
    /// Name of the signal.
    pub name: String,
    /// Condition on `signal`. The step takes only a signal for which it is true.
    pub matches: Option<PlannedExpression>,
    /// False to ignore signals that arrived before the step was ready.
    pub buffered: bool,
}

/// A step that waits for people to approve.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedApproval {
    /// Roles that may approve. A person needs one of them.
    pub approvers: Vec<String>,
    /// Number of different people who must approve. At least 1.
    pub required: u32,
    /// Whether the person who started the root run is excluded.
    pub exclude_starter: bool,
    /// Set if the step asks for values.
    pub values: Option<std::sync::Arc<crate::AskedValues>>,
}

/// A step that executes a group of steps.
#[derive(Debug)]
pub struct PlannedGroup {
    /// Template of the output. It is evaluated at the end of the group, so it can read the steps
    /// inside.
    pub output: Option<PlannedTemplate>,
    /// Index of the guard, if the group has one.
    pub guard: Option<usize>,
    /// True if the first step that succeeds ends the group.
    pub race: bool,
    /// Set if the steps are those of a template.
    pub parameters: Option<Box<PlannedParameters>>,
}

/// The parameters of a template. They are not recorded: they follow from what had ended when the group started.
#[derive(Debug)]
pub struct PlannedParameters {
    /// The name of the template.
    pub template: String,
    pub(crate) with: Template,
    pub(crate) check: Option<crate::ParameterCheck>,
}

impl PlannedParameters {
    /// Evaluates the parameters for the group that `scope` belongs to.
    pub(crate) fn evaluate(&self, scope: &dyn crate::expr::Scope) -> Result<serde_json::Value, crate::EvaluationError> {
        let with = self.with.render(scope)?;
        let Some(check) = &self.check else { return Ok(with) };
        (check.0)(with).map_err(|why| crate::EvaluationError::new("input_schema", why))
    }
}

/// A step that executes its steps for each item of a list.
#[derive(Debug)]
pub struct PlannedForEach {
    /// Template of the list of items.
    pub items: PlannedTemplate,
    /// Template of the name that people see for an item. It reads only `item`, `index` and constants.
    pub item_name: Option<PlannedTemplate>,
    /// Number of items that may be executed at a time. At least 1.
    pub max_parallel: u32,
    /// Minimum time between the starts of two items.
    pub stagger: Option<Millis>,
    /// How many items may fail.
    pub tolerance: Tolerance,
    /// What happens to a failed item within that limit.
    pub on_item_failure: OnItemFailure,
    /// Template of the value that is collected from each item that succeeded. It can read the steps
    /// inside.
    pub collect: Option<PlannedTemplate>,
    /// Number of items that may be undone at a time. At least 1.
    pub compensate_parallel: u32,
}

/// How many items of a `for_each` may fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Tolerance {
    /// A number of items.
    Items(u32),
    /// A percentage of all items.
    Percent(f64),
}

impl Tolerance {
    /// True if a `for_each` with `total` items continues after `failed` of them have failed.
    pub fn allows(self, failed: u64, total: u64) -> bool {
        match self {
            Self::Items(items) => failed <= u64::from(items),
            Self::Percent(percent) => failed as f64 * 100.0 <= percent * total as f64,
        }
    }
}

/// A step that repeats its steps until a condition holds.
#[derive(Debug)]
pub struct PlannedRepeat {
    /// Condition that ends the loop. It is evaluated after each iteration and can read the steps
    /// inside.
    pub until: PlannedExpression,
    /// Pause between two iterations.
    pub interval: Option<Millis>,
    /// Maximum number of iterations, at least 1. The step fails if the condition does not hold by
    /// then.
    pub max_iterations: u32,
    /// Template of the output. It is evaluated after the last iteration and can read the steps
    /// inside.
    pub output: Option<PlannedTemplate>,
    /// Template of the value that the first iteration reads as `carried`. It is recorded as the input of the step.
    pub initial: Option<PlannedTemplate>,
    /// Template of `carried` after an iteration. It is recorded as the output of that iteration.
    pub next: Option<PlannedTemplate>,
}

/// A step that starts a child run.
#[derive(Debug)]
pub struct PlannedChild {
    /// Name of the child run's workflow.
    pub name: String,
    /// Which version of that workflow is started.
    pub version: ChildVersion,
    /// Template of the child run's input.
    pub input: Option<PlannedTemplate>,
    /// What happens to an active child run when its parent ends.
    pub on_parent_close: OnParentClose,
    /// True if a child run that succeeded is undone together with its parent.
    pub compensate_child: bool,
    /// How many runs may be above the child run. `None` for [`crate::DEPTH_MAX_DEFAULT`].
    pub max_depth: Option<u32>,
    /// Template of the step's output, which reads the child run's output as `self.output`. `None`
    /// to use the child run's output unchanged.
    pub output: Option<PlannedTemplate>,
}

/// Which version of a workflow a child run executes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildVersion {
    /// The version that was the latest when the parent run was started.
    Pinned,
    /// The latest version when the child run is started.
    Latest,
    /// The version with this number.
    Number(u64),
}

/// A step that fails with a failure of its own.
#[derive(Debug)]
pub struct PlannedFail {
    /// Template of the failure's type.
    pub failure_type: PlannedTemplate,
    /// Template of the failure's message.
    pub message: PlannedTemplate,
}

/// A compiled expression of a plan.
#[derive(Debug)]
pub struct PlannedExpression(pub(crate) Expression);

impl PlannedExpression {
    /// The CEL source of the expression.
    pub fn source(&self) -> &str {
        self.0.source()
    }
}

/// A compiled template of a plan.
#[derive(Debug)]
pub struct PlannedTemplate(pub(crate) Template);

/// The template of a `set` step.
pub type PlannedSet = PlannedTemplate;
