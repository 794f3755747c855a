//! The definition of a workflow in the form that the engine reads. It has the fields of the
//! protobuf message, but does not depend on protobuf. Nothing is checked here; [`crate::plan()`]
//! does that.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::Millis;

/// The definition of a workflow: what its runs do.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Definition {
    /// Namespace of the workflow.
    pub namespace: String,
    /// Name of the workflow, unique in its namespace.
    pub name: String,
    /// Labels that are copied to each run.
    pub labels: BTreeMap<String, String>,
    /// Time limit of the run, without `finally` and compensations.
    pub timeout: Option<Millis>,
    /// Time limit of all compensations together.
    pub compensation_timeout: Option<Millis>,
    /// How long a run is kept after its end.
    pub retention: Option<Millis>,
    /// What happens after a failure that nothing handles.
    pub on_failure: OnFailure,
    /// Limits how many runs with the same key are active.
    pub concurrency: Option<ConcurrencyDefinition>,
    /// Limits what all attempts together may use.
    pub budget: Option<Budget>,
    /// The time by which a run should be done.
    pub expect: Option<ExpectDefinition>,
    /// JSON Schema of the run's input.
    pub input_schema: Option<Value>,
    /// JSON Schemas of the signals that a run takes, by signal name.
    pub signals: BTreeMap<String, Value>,
    /// Values that expressions read as `constants.<name>`.
    pub constants: BTreeMap<String, Value>,
    /// Steps of the run, in plan order.
    pub steps: Vec<StepDefinition>,
    /// Steps that are executed at the end of the run, however it ends.
    pub finally: Vec<StepDefinition>,
    /// Steps that are executed when the run begins to need attention.
    pub on_attention: Vec<StepDefinition>,
    /// Template of the run's output.
    pub output: Option<Value>,
}

/// What a run does after a failure that nothing handles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// The run undoes its work.
    #[default]
    Compensate,
    /// The run keeps its work and needs attention.
    Hold,
}

/// The `concurrency` section of a definition: limits how many runs with the same key are active.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConcurrencyDefinition {
    /// Template of the key.
    pub key: String,
    /// Number of active runs per key. 0 means 1.
    pub limit: u32,
    /// What a new run does if the limit is reached.
    pub on_conflict: OnConflict,
    /// The longest that a run waits for a free slot.
    pub max_wait: Option<Millis>,
}

/// What a new run does if all slots of its concurrency key are taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnConflict {
    /// The new run waits for a free slot.
    #[default]
    Queue,
    /// The new run fails.
    Reject,
    /// The new run cancels the oldest run that holds a slot.
    Replace,
}

/// The `expect` section of a definition: the time by which a run should be done. The earliest time counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExpectDefinition {
    /// Time from the start of the run.
    pub within: Option<Millis>,
    /// A time of the day with an IANA time zone, such as `06:00 Europe/Berlin`. Empty for none.
    pub done_by: String,
    /// A factor for the usual duration of the runs.
    pub times_usual: Option<f64>,
}

/// The `budget` section of a definition: limits what attempts may use.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Budget {
    /// Name of the unit that is counted. Attempts report their usage under this name.
    pub unit: String,
    /// Amount that may be used.
    pub limit: f64,
    /// Whether the amount is counted per run, or for all runs per period.
    pub per: BudgetPer,
    /// True if the run fails when the budget is used up. Otherwise it is held until it is resumed.
    pub fail: bool,
}

/// The period for which a budget adds up usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BudgetPer {
    /// Each run has its own budget.
    #[default]
    Run,
    /// All runs of the workflow together, per hour.
    Hour,
    /// All runs of the workflow together, per day.
    Day,
    /// All runs of the workflow together, per month.
    Month,
}

/// The definition of a step.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StepDefinition {
    /// Id of the step, unique in the workflow.
    pub id: String,
    /// Text for people. That of an approval is a template.
    pub description: String,
    /// Steps of the same scope that must end before this one starts.
    pub needs: Vec<NeedDefinition>,
    /// CEL source of `if`.
    pub condition: Option<String>,
    /// Template of the input for the worker or the child run.
    pub with: Option<Value>,
    /// What the step does. `None` if the message had no kind.
    pub kind: Option<Kind>,
    /// Retry policy as written. The plan fills in the defaults.
    pub retry: Option<RetryDefinition>,
    /// Time limit from when the step is ready until it ends.
    pub timeout: Option<Millis>,
    /// Time limit of one attempt, from its lease to its end.
    pub attempt_timeout: Option<Millis>,
    /// How long the task may wait for a worker.
    pub schedule_timeout: Option<Millis>,
    /// The longest time between two signs of life from the worker's code.
    pub heartbeat_timeout: Option<Millis>,
    /// Free labels of the step, which the worker receives.
    pub labels: BTreeMap<String, String>,
    /// For which outcomes of its dependencies the step runs.
    pub run_on: RunOn,
    /// Failures of this step after which the workflow continues.
    pub continue_on_error: ErrorMatch,
    /// The compensation that undoes this step.
    pub compensate: Option<Box<CompensationDefinition>>,
    /// True if the run can't undo its work once this step has started.
    pub point_of_no_return: bool,
    /// True if the step changes nothing, so that a dry run executes it.
    pub read_only: bool,
    /// Names of the limits that each attempt needs a permit from.
    pub limits: Vec<String>,
    /// JSON Schema of the step's output.
    pub output_schema: Option<Value>,
}

/// A dependency: a step that must end first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NeedDefinition {
    /// Id of the step that must end first.
    pub step: String,
    /// Accepted outcomes of that step. Empty means the default.
    pub accept: Vec<AcceptedEnd>,
}

impl From<&str> for NeedDefinition {
    fn from(step: &str) -> Self {
        Self { step: step.to_owned(), accept: Vec::new() }
    }
}

impl From<String> for NeedDefinition {
    fn from(step: String) -> Self {
        Self { step, accept: Vec::new() }
    }
}

/// An outcome of a dependency, as `accept` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AcceptedEnd {
    /// The dependency succeeded.
    Succeeded,
    /// The dependency failed, and its failure was handled.
    Failed,
    /// The dependency was skipped, for whatever cause.
    Skipped,
}

/// For which outcomes of its dependencies a step runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunOn {
    /// The step runs if all dependencies ended with an accepted outcome.
    #[default]
    Success,
    /// The step runs if a direct dependency failed, timed out, or was blocked by a failure.
    Failure,
    /// The step runs once all dependencies have ended, whatever the outcome.
    Always,
}

/// Selects failures by type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorMatch {
    /// True to select every failure.
    pub any: bool,
    /// Selects failures of these types.
    pub types: Vec<String>,
}

impl ErrorMatch {
    /// True if a failure of this type is selected.
    pub fn matches(&self, failure_type: &str) -> bool {
        self.any || self.types.iter().any(|kind| kind == failure_type)
    }
}

/// The compensation of a step: the work that undoes it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CompensationDefinition {
    /// CEL source of `if`.
    pub condition: Option<String>,
    /// Template of the input for the worker.
    pub with: Option<Value>,
    /// `Task`, `Http`, `Gate` or `Emit`. `None` if the message had no kind.
    pub kind: Option<Kind>,
    /// Retry policy of the compensation. That of the step does not apply.
    pub retry: Option<RetryDefinition>,
    /// Time limit from the start of the compensation to its end.
    pub timeout: Option<Millis>,
    /// Time limit of one attempt, from its lease to its end.
    pub attempt_timeout: Option<Millis>,
    /// How long the task may wait for a worker.
    pub schedule_timeout: Option<Millis>,
    /// The longest time between two signs of life from the worker's code.
    pub heartbeat_timeout: Option<Millis>,
    /// Free labels for the worker. Empty means the labels of the step.
    pub labels: BTreeMap<String, String>,
    /// Names of the limits that each attempt needs a permit from.
    pub limits: Vec<String>,
}

/// The kinds of steps.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// Executes a task on a worker.
    Task(TaskDefinition),
    /// Sleeps for a time.
    Wait(Wait),
    /// Computes a value from a template.
    Set(Value),
    /// Sends an HTTP request.
    Http(HttpDefinition),
    /// Waits for a signal.
    Signal(SignalDefinition),
    /// Waits for people to approve.
    Approval(ApprovalDefinition),
    /// Watches metrics until a condition holds.
    Gate(GateDefinition),
    /// Executes the steps of a group.
    Group(GroupDefinition),
    /// Executes its steps for each item of a list.
    ForEach(ForEachDefinition),
    /// Repeats its steps until a condition holds.
    Repeat(RepeatDefinition),
    /// Starts a child run and waits for it.
    Workflow(ChildDefinition),
    /// Sends a CloudEvent.
    Emit(EmitDefinition),
    /// Fails with a type and message from the definition.
    Fail(FailDefinition),
}

/// A step that executes a task on a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskDefinition {
    /// Name under which workers register the function that is executed.
    pub task_type: String,
    /// Queue in which the task waits. Empty means `default`.
    pub queue: String,
    /// Priority from 1 to 5. 0 means 3.
    pub priority: i32,
    /// Labels that a worker must have to get the task.
    pub selectors: BTreeMap<String, String>,
    /// Worker pools that are tried one after another.
    pub pools: Vec<PoolDefinition>,
    /// How many of a worker's slots the task takes. `None` means 1.
    pub slots: Option<u32>,
}

/// A worker pool: one of the queues in which a task is tried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolDefinition {
    /// Queue of the pool.
    pub queue: String,
    /// Number of preemptions after which the task moves to the next pool. 0 means the default.
    pub max_preemptions: u32,
    /// How long the task waits for a worker of this pool.
    pub max_wait: Option<Millis>,
    /// The task moves to the next pool when no more than this is left of the step's timeout.
    pub move_when_remaining: Option<Millis>,
}

/// How long a `wait` step sleeps.
#[derive(Clone, Debug, PartialEq)]
pub enum Wait {
    /// Sleep for a fixed time.
    For(Millis),
    /// Sleep for the value of this CEL source, such as `90s`.
    ForExpression(String),
    /// Sleep until an RFC 3339 time. The text may be a template `${...}`.
    Until(String),
    /// The message had neither a duration nor a time.
    Missing,
}

/// A step that sends an HTTP request. Texts are templates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HttpDefinition {
    /// HTTP method. Empty means GET, or POST if there is a body.
    pub method: String,
    /// URL of the request.
    pub url: String,
    /// HTTP headers of the request.
    pub headers: BTreeMap<String, String>,
    /// Template of a mapping that is added to the query of the URL.
    pub query: Option<Value>,
    /// Template of the request body.
    pub body: Option<Value>,
    /// Template of a mapping that is sent as a form.
    pub form: Option<Value>,
    /// A charset or `base64`, as which the response body is read. Empty: as the response says.
    pub answer_encoding: String,
    /// True if the output also has the response headers that carry credentials.
    pub keep_credentials: bool,
    /// Response statuses that mean success, such as `200` or `2xx`.
    pub expect: Vec<String>,
    /// Maximum size of the response body. 0 means the default.
    pub max_body_bytes: u64,
    /// Whether the URL may lead to private addresses.
    pub allow_private: bool,
    /// True if a request is not repeated after its answer was lost.
    pub fail_on_crash: bool,
}

/// A step that waits for a signal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SignalDefinition {
    /// Name of the signal.
    pub name: String,
    /// CEL source of `match`, which selects among the signals of this name.
    pub matches: Option<String>,
    /// True to ignore signals that arrived before the step was ready.
    pub unbuffered: bool,
}

/// A step that waits for people to approve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApprovalDefinition {
    /// Roles that may approve. A person needs one of them.
    pub approvers: Vec<String>,
    /// Number of different people who must approve. 0 means 1.
    pub required: u32,
    /// Whether the person who started the run is excluded.
    pub exclude_starter: bool,
}

/// A step that watches metrics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GateDefinition {
    /// The query without a name, if there is only one.
    pub query: Option<MetricQuery>,
    /// Queries by name. A value is `None` if its message had no source.
    pub queries: BTreeMap<String, Option<MetricQuery>>,
    /// CEL source of the condition that must hold.
    pub condition: String,
    /// CEL source of the condition that fails the gate at once.
    pub fail_if: Option<String>,
    /// Time between two measurements.
    pub interval: Option<Millis>,
    /// How long the condition must hold.
    pub hold_for: Option<Millis>,
    /// True if a measurement without data fails the gate.
    pub fail_on_no_data: bool,
}

/// A query of a gate. Texts are templates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetricQuery {
    /// Queries a Prometheus server.
    Prometheus {
        /// Base URL of the Prometheus server.
        url: String,
        /// PromQL expression.
        query: String,
        /// HTTP headers of the request.
        headers: BTreeMap<String, String>,
        /// Whether the URL may lead to private addresses.
        allow_private: bool,
    },
    /// Queries any HTTP URL.
    Http {
        /// URL of the request.
        url: String,
        /// HTTP headers of the request.
        headers: BTreeMap<String, String>,
        /// CEL source that reads `response` and returns a number.
        value: String,
        /// Whether the URL may lead to private addresses.
        allow_private: bool,
    },
}

/// A step that executes a group of steps.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupDefinition {
    /// Steps of the group, in plan order.
    pub steps: Vec<StepDefinition>,
    /// Template of the group's output.
    pub output: Option<Value>,
    /// A guard that watches metrics while the steps are executed.
    pub guard: Option<GuardDefinition>,
}

/// A gate that fails its group if the condition is false for the whole time `breach_for`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GuardDefinition {
    /// The gate that watches. `None` if the message had none.
    pub gate: Option<GateDefinition>,
    /// How long the condition must be false.
    pub breach_for: Option<Millis>,
}

/// A step that executes its steps for each item of a list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForEachDefinition {
    /// Template of the list. `None` if the message had none.
    pub items: Option<Value>,
    /// Template of the name that people see for an item.
    pub item_name: Option<String>,
    /// Steps for each item, in plan order.
    pub steps: Vec<StepDefinition>,
    /// Number of items that may be executed at a time. 0 means the default.
    pub max_parallel: u32,
    /// Minimum time between the starts of two items.
    pub stagger: Option<Millis>,
    /// Number of items that may fail.
    pub max_failures: u32,
    /// Percentage of items that may fail.
    pub max_failures_percent: Option<f64>,
    /// What happens to a failed item within that limit.
    pub on_item_failure: OnItemFailure,
    /// Template of the value that is collected from each item.
    pub collect: Option<Value>,
    /// Number of items that may be undone at a time. 0 means 1.
    pub compensate_parallel: u32,
}

/// What happens to a failed item while the number of failures is tolerated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnItemFailure {
    /// The item is kept as a dead letter.
    #[default]
    DeadLetter,
    /// The item is only counted.
    Drop,
}

/// A step that repeats its steps until a condition holds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RepeatDefinition {
    /// Steps of each iteration, in plan order.
    pub steps: Vec<StepDefinition>,
    /// CEL source of the condition that ends the loop.
    pub until: String,
    /// Pause between two iterations.
    pub interval: Option<Millis>,
    /// Maximum number of iterations. 0 if the message had none.
    pub max_iterations: u32,
    /// Template of the step's output.
    pub output: Option<Value>,
}

/// A step that starts a child run. The step's `with` is the input of the child run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChildDefinition {
    /// Name of the child run's workflow.
    pub name: String,
    /// Version of that workflow: empty, a number, or `latest`.
    pub version: String,
    /// True if a child run that succeeded is undone together with its parent.
    pub compensate_child: bool,
    /// How many runs may be above the child run. 0 for the default.
    pub max_depth: u32,
    /// What happens to an active child run when its parent ends.
    pub on_parent_close: OnParentClose,
    /// Template of the step's output.
    pub output: Option<Value>,
}

/// What happens to an active child run when its parent is cancelled or ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnParentClose {
    /// The child run is cancelled.
    #[default]
    Cancel,
    /// The child run continues by itself.
    Abandon,
}

/// A step that sends a CloudEvent. Texts are templates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EmitDefinition {
    /// `type` of the event.
    pub event_type: String,
    /// `source` of the event. Empty means the default.
    pub source: String,
    /// `subject` of the event. Empty means the run id.
    pub subject: String,
    /// Template of the event's data.
    pub data: Option<Value>,
    /// HTTP endpoints that the event is posted to.
    pub sinks: Vec<SinkDefinition>,
    /// A run that gets the event's data as a signal.
    pub signal: Option<SignalTarget>,
}

/// An HTTP endpoint that takes events. Texts are templates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SinkDefinition {
    /// URL of the endpoint.
    pub http: String,
    /// HTTP headers of the request.
    pub headers: BTreeMap<String, String>,
    /// Whether the URL may lead to private addresses.
    pub allow_private: bool,
}

/// A run that gets a signal. Texts are templates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SignalTarget {
    /// Id of the run.
    pub run_id: String,
    /// Name of the signal.
    pub name: String,
    /// True to start the run first if it does not exist.
    pub start: bool,
    /// Workflow of the run, if it is started.
    pub workflow: String,
    /// Template of the run's input, if it is started.
    pub input: Option<Value>,
}

/// A step that fails with a failure of its own. Texts are templates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailDefinition {
    /// Type of the failure. Empty means `Failed`.
    pub failure_type: String,
    /// Message of the failure, for people.
    pub message: String,
}

/// A retry policy as written. Zero and empty values mean the default.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RetryDefinition {
    /// Maximum number of attempts, including the first.
    pub max_attempts: i32,
    /// Delay before the second attempt.
    pub initial_interval: Option<Millis>,
    /// Factor by which the delay grows with each attempt.
    pub backoff_coefficient: f64,
    /// Maximum delay between two attempts.
    pub max_interval: Option<Millis>,
    /// True if the definition says `jitter: none`.
    pub jitter_none: bool,
    /// Failure types that are not retried.
    pub non_retryable: Vec<String>,
}
