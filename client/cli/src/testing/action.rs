//! The format of the actions in a test: what people and other systems do to the run.

use serde::Deserialize;
use serde_json::Value;
use serde_saphyr::Spanned;

use super::file::{Delay, present};

/// An action on the run, and when it happens.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Action {
    /// The time of the action, counted from the start of the run. If `during` or `after` is given,
    /// it is counted from that moment.
    #[serde(default)]
    pub(crate) at: Option<Delay>,
    /// The action happens as soon as this step has started and not ended.
    #[serde(default)]
    pub(crate) during: Option<String>,
    /// The action happens as soon as this step has ended.
    #[serde(default)]
    pub(crate) after: Option<String>,
    /// The action happens as soon as the run has this status.
    #[serde(default)]
    pub(crate) when: Option<String>,
    /// The action must be refused, and the reason must contain this text.
    #[serde(default)]
    pub(crate) refused: Option<Spanned<String>>,
    #[serde(default)]
    pub(crate) signal: Option<SignalAction>,
    #[serde(default)]
    pub(crate) approve: Option<ApproveAction>,
    #[serde(default)]
    pub(crate) reject: Option<ApproveAction>,
    #[serde(default)]
    pub(crate) cancel: Option<CancelAction>,
    #[serde(default)]
    pub(crate) terminate: Option<ReasonAction>,
    #[serde(default)]
    pub(crate) pause: Option<ReasonAction>,
    #[serde(default)]
    pub(crate) resume: Option<GoOnAction>,
    #[serde(default)]
    pub(crate) retry: Option<GoOnAction>,
    #[serde(default)]
    pub(crate) compensate: Option<ReasonAction>,
    #[serde(default)]
    pub(crate) restart: Option<StepAction>,
    #[serde(default)]
    pub(crate) skip: Option<StepAction>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SignalAction {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) id: Option<String>,
    #[serde(default, deserialize_with = "present")]
    pub(crate) payload: Option<Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ApproveAction {
    pub(crate) step: String,
    #[serde(default)]
    pub(crate) by: Option<String>,
    #[serde(default)]
    pub(crate) roles: Vec<String>,
    #[serde(default)]
    pub(crate) values: Option<serde_json::Value>,
    #[serde(default)]
    pub(crate) reason: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CancelAction {
    #[serde(default)]
    pub(crate) reason: String,
    #[serde(default = "default_true")]
    pub(crate) compensate: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReasonAction {
    #[serde(default)]
    pub(crate) reason: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GoOnAction {
    #[serde(default)]
    pub(crate) reason: String,
    #[serde(default)]
    pub(crate) raise_budget: f64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StepAction {
    pub(crate) step: String,
    #[serde(default)]
    pub(crate) reason: String,
    #[serde(default, deserialize_with = "present")]
    pub(crate) output: Option<Value>,
    #[serde(default)]
    pub(crate) roles: Vec<String>,
}

fn default_true() -> bool {
    true
}
