//! The structure and the predicted outcome of a workflow, in terms that a checker can compare with
//! the evidence.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The structure of a workflow, as its generator intended it. The checkers never read definitions,
/// so that they can't share a mistake with the parser.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    /// Name of the workflow.
    pub workflow: String,
    /// The steps. Steps inside of items or iterations have paths such as `fan[].a`, where `[]`
    /// stands for any number.
    pub steps: Vec<StepShape>,
    /// The predicted outcomes, by the digest of the run's input. The key "" is for any input.
    pub predictions: BTreeMap<String, Prediction>,
    /// True if a run that needs attention may be left so. I8 judges whether it should have come to that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_stay_held: bool,
    /// How many of its runs may hold a concurrency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<super::Concurrency>,
}

/// The structure of a step, as its generator intended it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepShape {
    /// Path of the step.
    pub step: String,
    /// Kind of the step: `task`, `wait`, `signal`, `workflow`, ...
    pub kind: String,
    /// Path of the group that contains the step; empty if there is none. It is stored here because
    /// groups, unlike items, do not appear in paths.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub within: String,
    /// Paths of the steps in the same scope that must end before this step begins.
    pub needs: Vec<String>,
    /// True if the step has a compensation.
    pub compensated: bool,
    /// The largest number of attempts in a generation; 0 if it is not limited.
    pub attempts_max: u32,
    /// The shortest allowed pause before another attempt, in milliseconds.
    pub retry_after_ms: u64,
    /// That pause doubles with each further failure, up to this many milliseconds. 0 if its growth is not judged.
    #[serde(default)]
    pub retry_after_max_ms: u64,
    /// Duration of a `wait` step, in milliseconds; 0 for other kinds.
    pub wait_ms: u64,
    /// True if a policy denies the step whenever it is ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub denied: bool,
    /// True if a policy may deny the step after it has had attempts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub denied_later: bool,
    /// True if the step has `on_crash: fail`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_most_once: bool,
    /// The `timeout` of the step in milliseconds; 0 if it is not known.
    #[serde(default)]
    pub timeout_ms: u64,
    /// True if the task reports progress all the time, and its `heartbeat_timeout` is longer than a lease can last.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reports_progress: bool,
}

/// What a run that nobody stops comes to: its first end, or its first request for attention.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prediction {
    /// Status of the run, as `RUN_STATUS_…`; empty if it can't be predicted. A run may stay open only in this
    /// status, and its steps may go on waiting only if they are predicted as awaiting or waiting.
    pub status: String,
    /// Statuses of the predictable steps, as `STEP_STATUS_…`, by full path.
    pub steps: BTreeMap<String, String>,
    /// How many attempts the worker fails on purpose, by the full path of the step.
    pub failures: BTreeMap<String, u32>,
}

impl Prediction {
    /// Predicts only the status of the run.
    pub fn of(status: quorus_proto::v1::RunStatus) -> Self {
        Self { status: status.as_str_name().to_owned(), ..Self::default() }
    }
}
