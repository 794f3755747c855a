//! Runs and steps for the tests of this page.

use maud::Html;
use prost_types::Timestamp;
use quorus_proto::v1::{self, RunStatus, StepState, StepStatus};

use super::definition::Definition;
use crate::parts::Fragment as _;

pub(crate) const RELEASE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: lint, task: {type: t}, continue_on_error: true}
    - {id: build, task: {type: t}}
    - {id: migrate, needs: [build], task: {type: t}, compensate: {task: {type: unmigrate}}}
    - id: hosts
      needs: [migrate]
      for_each: {in: [1], steps: [{id: copy, task: {type: t}, compensate: {task: {type: t}}}]}
    - id: switch
      needs: [hosts]
      group: {steps: [{id: deploy, task: {type: t}, compensate: {task: {type: t}}}]}
    - {id: announce, needs: [switch], task: {type: t}}
  finally: [{id: tidy, task: {type: t}}]
";

pub(crate) fn definition(workflow: &str) -> Definition {
    Definition::of(quorus_language::load(workflow, "workflow.yaml").unwrap().workflow).unwrap()
}

/// A run of [`RELEASE`] that is held because `deploy` has failed.
pub(crate) fn held() -> v1::Run {
    use StepStatus::{Failed, Pending, Succeeded};
    let ends = [("lint", Failed), ("build", Succeeded), ("migrate", Succeeded), ("hosts", Succeeded)];
    let ends = ends.into_iter().chain([("switch", Failed), ("deploy", Failed), ("announce", Pending)]);
    let state = |((id, status), seconds): ((&str, StepStatus), i64)| StepState {
        parent: if id == "deploy" { "switch".into() } else { String::new() },
        ended_at: (status != Pending).then_some(Timestamp { seconds, nanos: 0 }),
        failure: (status == Failed).then(v1::Failure::default),
        in_doubt: id == "deploy",
        ..step(id, status)
    };
    v1::Run { run_id: "r".into(), status: RunStatus::NeedsAttention.into(), ..failed_at("deploy", ends.zip(1..).map(state).collect()) }
}

/// Changes the steps with these ids.
pub(crate) fn change(run: &mut v1::Run, ids: &[&str], change: impl Fn(&mut StepState)) {
    run.steps.iter_mut().filter(|step| ids.contains(&step.step.as_str())).for_each(change);
}

pub(crate) fn phase(phase: &str) -> Option<v1::ScopeCounts> {
    Some(v1::ScopeCounts { phase: phase.into(), ..Default::default() })
}

pub(crate) fn step(id: &str, status: StepStatus) -> StepState {
    StepState { step: id.into(), kind: "task".into(), status: status.into(), ..StepState::default() }
}

pub(super) fn failed_at(id: &str, steps: Vec<StepState>) -> v1::Run {
    let failure = v1::Failure { r#type: "ExitCode".into(), message: format!("step {id} failed: exit code 1"), ..Default::default() };
    v1::Run { status: RunStatus::Failed.into(), failure: Some(failure), steps, ..v1::Run::default() }
}

/// A run and its plan. Of the two items of the loop `hosts`, the second one was undone, and the compensation in the
/// first one has failed.
pub(crate) fn partly_undone() -> (v1::Run, Vec<v1::PlannedStep>) {
    let planned =
        |step: &str, kind: &str| v1::PlannedStep { step: step.into(), kind: kind.into(), role: "body".into(), ..Default::default() };
    let patch = v1::PlannedStep { parent: "hosts".into(), compensation: "patch:compensate".into(), ..planned("patch", "task") };
    let scope = Some(v1::ScopeCounts { total: 2, started: 2, succeeded: 2, phase: "compensating".into(), ..Default::default() });
    let run = v1::Run {
        status: RunStatus::NeedsAttention.into(),
        compensation: v1::CompensationState::Running.into(),
        undone: vec!["hosts[0].patch".into()],
        steps: vec![
            StepState { kind: "for_each".into(), scope, ..step("hosts", StepStatus::Succeeded) },
            step("hosts[0].patch:compensate", StepStatus::Failed),
        ],
        ..v1::Run::default()
    };
    (run, vec![planned("hosts", "for_each"), patch])
}

pub(super) fn json(value: &serde_json::Value) -> v1::Payload {
    v1::Payload { data: value.to_string().into(), encoding: String::new() }
}

/// The text of some HTML, without its tags.
pub(super) fn words(markup: &Html) -> String {
    markup.source().split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect()
}
