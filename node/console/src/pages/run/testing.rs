//! Runs and steps for the tests of this page.

use maud::Markup;
use quorus_proto::v1::{self, RunStatus, StepState, StepStatus};

pub(super) fn step(id: &str, status: StepStatus) -> StepState {
    StepState { step: id.into(), kind: "task".into(), status: status.into(), ..StepState::default() }
}

pub(super) fn failed_at(id: &str, steps: Vec<StepState>) -> v1::Run {
    let failure = v1::Failure { r#type: "ExitCode".into(), message: format!("step {id} failed: exit code 1"), ..Default::default() };
    v1::Run { status: RunStatus::Failed.into(), failure: Some(failure), steps, ..v1::Run::default() }
}

pub(super) fn json(value: &serde_json::Value) -> v1::Payload {
    v1::Payload { data: value.to_string().into(), encoding: String::new() }
}

/// The text of some HTML, without its tags.
pub(super) fn words(markup: &Markup) -> String {
    markup.0.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect()
}
