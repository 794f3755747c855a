//! Helpers that read a run or wait for its state.

use quorus_proto::v1::{self, RunStatus, StepStatus};
use quorus_sdk::{Client, Error};
use tonic::Code;

use crate::harness::*;

pub async fn get(client: &Client, run_id: &str) -> v1::Run {
    client.get_run(v1::GetRunRequest { run_id: run_id.into(), ..Default::default() }).await.unwrap()
}

pub fn step<'r>(run: &'r v1::Run, id: &str) -> &'r v1::StepState {
    run.steps.iter().find(|step| step.step == id).unwrap_or_else(|| panic!("no step {id} in {run:#?}"))
}

/// Waits until a step has this status, and returns the run.
pub async fn until_step(client: &Client, run_id: &str, id: &str, status: StepStatus) -> v1::Run {
    let what = format!("step {id} is {}", status.as_str_name());
    eventually(&what, || async {
        let run = client.get_run(v1::GetRunRequest { run_id: run_id.into(), ..Default::default() }).await.ok()?;
        let stands = run.steps.iter().any(|step| step.step == id && step.status() == status);
        stands.then_some(run)
    })
    .await
}

pub async fn until_status(client: &Client, run_id: &str, status: RunStatus) -> v1::Run {
    eventually(&format!("run {run_id} is {}", status.as_str_name()), || async {
        let run = client.get_run(v1::GetRunRequest { run_id: run_id.into(), ..Default::default() }).await.ok()?;
        (run.status() == status).then_some(run)
    })
    .await
}

/// Checks that a command was refused with this code and reason, and that the run has no new event.
pub async fn refused<T: std::fmt::Debug>(client: &Client, run_id: &str, answer: Result<T, Error>, code: Code, reason: &str, before: u64) {
    let Err(Error::Api(error)) = answer else { panic!("not refused: {answer:?}") };
    assert_eq!((error.code, error.reason.as_str()), (code, reason), "{error:?}");
    assert_eq!(get(client, run_id).await.sequence, before, "a refusal changes nothing");
}

/// The step of every attempt, in the order of their execution.
pub fn names(record: &Record) -> Vec<String> {
    record.attempts().into_iter().map(|attempt| attempt.step).collect()
}
