//! Tests of the comparison of whole runs.

use prost_types::Timestamp;
use quorus_proto::v1::{
    CompensationState, Payload, ScopeCounts,
    StepStatus::{Cancelled, Failed, Succeeded},
};

use super::*;

/// A step that was executed from second 0 until `seconds`.
fn ended(path: &str, status: StepStatus, seconds: i64) -> StepState {
    let (ready_at, ended_at) = (Some(Timestamp::default()), Some(Timestamp { seconds, nanos: 0 }));
    StepState { step: path.into(), status: status.into(), ready_at, ended_at, ..StepState::default() }
}

fn compared(run: Vec<StepState>, other: Vec<StepState>) -> Comparison {
    let [run, other] = [run, other].map(|steps| Run { steps, ..Run::default() });
    Comparison::of((&run, &[]), (&other, &[]))
}

fn told(comparison: &Comparison) -> Vec<String> {
    comparison.findings().iter().map(|(_, step, how)| format!("{}: {how}", step.step)).collect()
}

#[test]
fn a_rollback_and_a_duration_are_no_differences() {
    let build = |image: &str| StepState {
        output: Some(Payload { data: image.to_owned().into(), ..Payload::default() }),
        ..ended("build", Succeeded, 2)
    };
    let migrate = StepState { compensation: CompensationState::Completed.into(), ..ended("migrate", Succeeded, 1) };
    let run = vec![migrate, build("8"), ended("watch", Cancelled, 9), ended("check", Failed, 9)];
    let other = vec![ended("migrate", Succeeded, 0), build("7"), ended("watch", Succeeded, 9), ended("check", Succeeded, 9)];
    let comparison = compared(run, other);
    assert_eq!(told(&comparison), ["build: it has another output", "check: failed here, succeeded in the other run"]);
    let migrate = &comparison.steps[0];
    assert_eq!((migrate.run.state.as_str(), migrate.differs_in, migrate.slower), ("undone", None, true));
}

#[test]
fn the_step_in_a_failed_item_comes_before_its_loop() {
    let hosts = |status, started| {
        let scope = Some(ScopeCounts { total: started, started, ..ScopeCounts::default() });
        StepState { kind: "for_each".into(), scope, ..ended("hosts", status, 5) }
    };
    let inner = |path: &str, parent: &str| StepState { parent: parent.into(), ..ended(path, Failed, 5) };
    let run = || vec![hosts(Failed, 4), inner("hosts[3]", "hosts"), inner("hosts[3].patch", "hosts[3]")];
    assert_eq!(told(&compared(run(), vec![hosts(Succeeded, 4)])), ["hosts[3].patch: failed here, no failure in the other run"]);
    assert_eq!(told(&compared(run(), vec![hosts(Succeeded, 3)])), ["hosts[3].patch: failed here, not executed in the other run"]);
}

#[test]
fn failures_that_begin_alike_differ() {
    let failed = |end: &str| {
        let failure = quorus_proto::v1::Failure { message: format!("{} {end}", "x".repeat(FAILURE_MAX)), ..Default::default() };
        vec![StepState { failure: Some(failure), ..ended("a", Failed, 1) }]
    };
    assert_eq!(told(&compared(failed("disk"), failed("network"))), ["a: its failure begins alike, and ends otherwise"]);
    assert_eq!(told(&compared(failed("disk"), failed("disk"))), [""; 0]);
}

#[test]
fn a_step_of_only_one_version_differs() {
    let comparison = compared(vec![ended("a", Succeeded, 1)], vec![ended("a", Succeeded, 1), ended("b", Succeeded, 2)]);
    assert_eq!(told(&comparison), ["b: not in this version here, succeeded in the other run"]);
}

#[test]
fn the_hash_of_a_folder_is_no_difference_but_that_of_a_file_is() {
    let stored = |hash: &str, folder: bool| Payload {
        data: serde_json::json!({"url": hash, "bytes": 2048, "sha256": hash, "folder": folder}).to_string().into(),
        ..Payload::default()
    };
    let of = |folder| Values::of(Some(&stored("a", folder)), Some(&stored("b", folder)));
    assert_eq!((of(true).differ(), of(true).not_compared), (false, [Obstacle::Folder].into()));
    assert!(of(false).differ());
}
