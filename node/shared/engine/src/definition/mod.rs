//! The definition of a workflow in the form that the engine reads. It has the fields of the
//! protobuf message, but does not depend on protobuf. Nothing is checked here; [`crate::plan()`]
//! does that.

mod kinds;

use std::collections::BTreeMap;

use serde_json::Value;

pub use self::kinds::*;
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
    /// What becomes of the steps beside one that fails.
    pub on_step_failure: OnStepFailure,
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
    /// Templates of the values that runs are found by, by name.
    pub search: BTreeMap<String, String>,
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

/// What becomes of the other steps of a scope when one of them fails. The scope fails when they have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnStepFailure {
    /// They are stopped.
    #[default]
    Cancel,
    /// Those that have begun go on. No others begin.
    Finish,
    /// All that don't depend on the failed one are executed.
    Continue,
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
    /// Template of the input for the worker, the child run, or the steps of a used template.
    pub with: Option<Value>,
    /// What the step does. `None` if the message had no kind.
    pub kind: Option<Kind>,
    /// Retry policy as written. The plan fills in the defaults.
    pub retry: Option<RetryDefinition>,
    /// Time limit from when the step is ready until it ends.
    pub timeout: Option<Millis>,
    /// CEL source that computes this time limit, in place of `timeout`.
    pub timeout_expression: Option<String>,
    /// Time limit of one attempt, from its lease to its end.
    pub attempt_timeout: Option<Millis>,
    /// A factor for the usual duration of an attempt, which shortens that limit.
    pub attempt_timeout_times_usual: Option<f64>,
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
    /// Rules for the failures of its attempts.
    pub errors: Vec<ErrorRuleDefinition>,
}

/// A rule that names the failures which match it, and says whether they are retried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorRuleDefinition {
    /// CEL source of `if`.
    pub condition: String,
    /// The new type. Empty to keep the type.
    pub failure_type: String,
    /// `None` to keep what the failure says.
    pub retryable: Option<bool>,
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
    /// `Task`, `Http`, `Gate`, `Emit`, or the `Group` of a template. `None` if the message had no kind.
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
    /// Rules for the failures of its attempts.
    pub errors: Vec<ErrorRuleDefinition>,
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
