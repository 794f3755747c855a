//! The kinds of steps, each with its own fields.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde_json::Value;

use super::StepDefinition;
use crate::Millis;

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
    /// Template of the queue in which the task waits. Empty means `default`.
    pub queue: String,
    /// Priority from 1 to 5. 0 means 3.
    pub priority: i32,
    /// Labels that a worker must have to get the task. The values are templates.
    pub selectors: BTreeMap<String, String>,
    /// Worker pools that are tried one after another.
    pub pools: Vec<PoolDefinition>,
    /// How many of a worker's slots the task takes. `None` means 1.
    pub slots: Option<u32>,
    /// How long an attempt may take to stop. `None` means the default.
    pub cancel_grace: Option<Millis>,
    /// The workflows that a durable function may start as child runs.
    pub children: Vec<String>,
    /// True for `on_crash: fail`.
    pub fail_on_crash: bool,
}

/// A worker pool: one of the queues in which a task is tried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolDefinition {
    /// Template of the pool's queue.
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
    /// A charset, `base64` or `json`, as which the response body is read. Empty: as the response says.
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
    /// How the request proves who sends it.
    pub auth: Option<AuthDefinition>,
    /// Labels that the node must have. The values are templates.
    pub selectors: BTreeMap<String, String>,
}

/// The credentials of a request. Their fields are the same in the definition and in the request document.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuthDefinition {
    /// `basic`, `oauth2` or `aws`. Empty if the message had no method.
    pub method: &'static str,
    /// A mapping with the fields that are set. Its texts are templates.
    pub fields: Value,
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
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ApprovalDefinition {
    /// Roles that may approve. A person needs one of them.
    pub approvers: Vec<String>,
    /// Number of different people who must approve. 0 means 1.
    pub required: u32,
    /// Whether the person who started the run is excluded.
    pub exclude_starter: bool,
    /// Set if the step asks for values.
    pub values: Option<Arc<AskedValues>>,
}

/// The values that an approval asks for.
#[derive(Debug, PartialEq)]
pub struct AskedValues {
    /// Their JSON Schema.
    pub schema: Value,
    /// The JSON Schema of the step's output.
    pub output_schema: Value,
    /// Fills in the defaults, or says what does not fit.
    pub check: ParameterCheck,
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
    /// Labels that the node must have. The values are templates.
    pub selectors: BTreeMap<String, String>,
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
    /// True if the first step that succeeds ends the group.
    pub race: bool,
    /// Set if the steps are those of a template.
    pub used: Option<UsedTemplate>,
}

/// The template whose steps a group has.
///
/// The id of such a step is that of the group, [`TEMPLATE_SEPARATOR`], and its id in the template. Its expressions name other steps
/// by their ids in the template, and read the group's `with` as `input`. They read nothing else of the workflow.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UsedTemplate {
    /// The name of the template.
    pub name: String,
    /// JSON Schema of the parameters.
    pub input_schema: Option<Value>,
    /// Applies that schema to the evaluated `with`.
    pub check: Option<ParameterCheck>,
}

/// Stands between the id of a use and the id of a step in its template. No written id has it.
pub const TEMPLATE_SEPARATOR: char = '-';

/// Fills in the defaults of parameters, or says why they don't fit their schema. The engine has no validator of its own.
#[derive(Clone)]
pub struct ParameterCheck(pub Arc<dyn Fn(Value) -> Result<Value, String> + Send + Sync>);

impl fmt::Debug for ParameterCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ParameterCheck")
    }
}

/// A check follows from the schema beside it, so only that is compared.
impl PartialEq for ParameterCheck {
    fn eq(&self, _: &Self) -> bool {
        true
    }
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
    /// Template of the value that the first iteration reads as `carried`.
    pub initial: Option<Value>,
    /// Template of `carried` after an iteration.
    pub next: Option<Value>,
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
    /// Labels that the node must have. The values are templates.
    pub selectors: BTreeMap<String, String>,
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
