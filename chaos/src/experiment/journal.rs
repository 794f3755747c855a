//! The record of an experiment, in the format of the Chaos Toolkit, so that its tools can read it.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The version of the Chaos Toolkit's library whose journal format this follows.
const LIKE: &str = "1.44.0";

/// The record of an experiment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Journal {
    /// The version of the Chaos Toolkit's library whose format the journal has.
    #[serde(rename = "chaoslib-version")]
    pub chaoslib_version: String,
    /// Operating system and processor architecture.
    pub platform: String,
    /// Host name of the machine.
    pub node: String,
    /// The experiment as it was carried out, with masked secrets.
    pub experiment: Value,
    /// When the experiment began.
    pub start: String,
    /// How the experiment ended.
    pub status: Status,
    /// True if the hypothesis held before the method, but not after it or during it.
    pub deviated: bool,
    /// The results of testing the hypothesis.
    pub steady_states: SteadyStates,
    /// The activities of the method.
    pub run: Vec<Run>,
    /// The activities of the rollbacks.
    pub rollbacks: Vec<Run>,
    /// When the experiment ended.
    #[serde(default)]
    pub end: String,
    /// Duration in seconds.
    #[serde(default)]
    pub duration: f64,
}

/// How an experiment ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// All activities were carried out.
    Completed,
    /// A probe of the hypothesis could not be carried out, or a failed test ended the method.
    Failed,
    /// The runner could not continue.
    Aborted,
    /// A person or a signal stopped it.
    Interrupted,
}

/// The results of testing the hypothesis.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SteadyStates {
    /// The test before the method; None if it was not tested.
    pub before: Option<SteadyState>,
    /// The test after the method; None if it was not tested.
    pub after: Option<SteadyState>,
    /// The tests during the method.
    #[serde(default)]
    pub during: Vec<SteadyState>,
}

/// One test of the hypothesis.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SteadyState {
    /// True if all answers were allowed.
    pub steady_state_met: bool,
    /// The probes that were carried out. The last one is the first with an answer that is not
    /// allowed.
    pub probes: Vec<Run>,
}

/// The record of one activity.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// The activity as it is in the file.
    pub activity: Value,
    /// The answer of the process or request.
    pub output: Value,
    /// When the activity began.
    pub start: String,
    /// Whether the activity could be carried out.
    pub status: RunStatus,
    /// When the activity ended.
    pub end: String,
    /// Duration in seconds.
    pub duration: f64,
    /// Why the activity could not be carried out; empty if it could.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exception: Vec<String>,
    /// Only for a probe of a hypothesis: whether its answer was allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance_met: Option<bool>,
}

/// Whether an activity could be carried out. This includes a process with an exit code other than
/// 0; the code is in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunStatus {
    /// The activity was carried out.
    Succeeded,
    /// The activity could not be carried out.
    Failed,
}

impl Journal {
    /// An empty journal that begins now.
    pub fn begin(experiment: Value) -> Self {
        Self {
            chaoslib_version: LIKE.to_owned(),
            platform: format!("{}-{}", std::env::consts::OS, std::env::consts::ARCH),
            node: std::fs::read_to_string("/proc/sys/kernel/hostname").map(|name| name.trim().to_owned()).unwrap_or_default(),
            experiment,
            start: now(),
            status: Status::Completed,
            deviated: false,
            steady_states: SteadyStates::default(),
            run: Vec::new(),
            rollbacks: Vec::new(),
            end: String::new(),
            duration: 0.0,
        }
    }

    /// The actions that could not be carried out, or whose process ended with another code than 0.
    /// One line each.
    pub fn actions_that_failed(&self) -> Vec<String> {
        let failed = self.run.iter().chain(&self.rollbacks).filter(|run| !run.done() && run.activity["type"] != "probe");
        failed.map(|run| format!("{}: {}", run.name(), run.trouble())).collect()
    }
}

impl SteadyState {
    /// The probe whose answer was not allowed, with that answer. None if all were.
    pub fn trouble(&self) -> Option<String> {
        self.probes.last().filter(|_| !self.steady_state_met).map(|run| format!("{}: {}", run.name(), run.trouble()))
    }
}

impl Run {
    /// Name of the activity.
    pub fn name(&self) -> &str {
        self.activity["name"].as_str().unwrap_or_default()
    }

    /// True if the activity was carried out and, for a process, the exit code is 0.
    pub fn done(&self) -> bool {
        let process = self.activity["provider"]["type"] == "process";
        self.status == RunStatus::Succeeded && (!process || self.output.is_null() || self.output["status"] == 0)
    }

    /// The reason for a failure, in one line.
    pub fn trouble(&self) -> String {
        if let Some(exception) = self.exception.first() {
            return exception.clone();
        }
        let said = |name: &str| {
            let text = self.output[name].as_str().unwrap_or_default().trim();
            // A hint may follow the error.
            text.lines().rfind(|line| line.starts_with("error")).or(text.lines().last()).unwrap_or_default().to_owned()
        };
        let said = [said("stderr"), said("stdout")].into_iter().find(|said| !said.is_empty()).unwrap_or_default();
        format!("exit code {}{}{said}", self.output["status"], if said.is_empty() { "" } else { ": " })
    }
}

/// The present time in the format of the Chaos Toolkit.
pub fn now() -> String {
    chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Micros, false)
}
