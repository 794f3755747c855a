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

/// A run and its plan. Of the two items of the loop `hosts`, the second one was undone.
pub(crate) fn partly_undone() -> (v1::Run, Vec<v1::PlannedStep>) {
    let planned =
        |step: &str, kind: &str| v1::PlannedStep { step: step.into(), kind: kind.into(), role: "body".into(), ..Default::default() };
    let patch = v1::PlannedStep { parent: "hosts".into(), compensation: "patch:compensate".into(), ..planned("patch", "task") };
    let scope = Some(v1::ScopeCounts { total: 2, started: 2, succeeded: 2, ..Default::default() });
    let run = v1::Run {
        status: RunStatus::NeedsAttention.into(),
        compensation: v1::CompensationState::Incomplete.into(),
        undone: vec!["hosts[0].patch".into()],
        steps: vec![StepState { kind: "for_each".into(), scope, ..step("hosts", StepStatus::Succeeded) }],
        ..v1::Run::default()
    };
    (run, vec![planned("hosts", "for_each"), patch])
}

pub(super) fn json(value: &serde_json::Value) -> v1::Payload {
    v1::Payload { data: value.to_string().into(), encoding: String::new() }
}

/// The text of some HTML, without its tags.
pub(super) fn words(markup: &Markup) -> String {
    markup.0.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect()
}
