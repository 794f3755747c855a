//! A repairable function fails by its child run, and goes on from its journal. Then it takes signals until none comes, with polls whose
//! answers are lost. It ends while a signal with a start arrives, or it is cancelled and tidies up.
//! A later run with its id does not take the repeated signal.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorus_check::record::{Call, Prediction, Shape};
use quorus_sdk::{
    TaskContext, TaskError,
    v1::{self, RunStatus, StepStatus},
};
use serde_json::{Value, json};

use super::functions::CHILD;
use crate::{
    activities::{
        Caller,
        repairs::{Repair, comes_to, done},
        shape, start_request, step, workflow,
    },
    plan::Target,
};

pub(super) const WORKFLOW: &str = "function-ending";
const REFUSING_CHILD: &str = "refusing";
const LATER: &str = "after-function";
const QUIET: Duration = Duration::from_secs(2);

pub(super) fn definitions() -> [String; 3] {
    let task = format!("task: {{type: {WORKFLOW}, children: [{CHILD}, {REFUSING_CHILD}]}}");
    [
        workflow(REFUSING_CHILD, "steps: [{id: refuse, fail: {type: Planned}}]"),
        // The second step keeps the run open, so that a signal with a start never starts another one.
        workflow(WORKFLOW, &format!("sequential: true, steps: [{{id: main, {task}}}, {{id: close, signal: {{name: close}}}}]")),
        workflow(LATER, "steps: [{id: take, signal: {name: add}}]"),
    ]
}

pub(super) fn shapes() -> [Shape; 3] {
    [
        shape(REFUSING_CHILD, vec![step("refuse", "fail", &[])], "RUN_STATUS_FAILED"),
        shape(WORKFLOW, vec![step("main", "task", &[]), step("close", "signal", &["main"])], "RUN_STATUS_FAILED"),
        shape(LATER, vec![step("take", "signal", &[])], "RUN_STATUS_SUCCEEDED"),
    ]
}

/// Returns how many signals it has taken.
pub(super) async fn function(context: TaskContext) -> Result<Value, TaskError> {
    context.make_repairable();
    context.tidy_up();
    context.poll_in_vain();
    let is_retried = context.task().journal.iter().any(|entry| entry.kind() == v1::JournalKind::Retry);
    let work = async {
        context.step("begin", async { Ok(()) }).await?;
        let child = context.child::<Value>(if is_retried { CHILD } else { REFUSING_CHILD }, &json!({"n": 1})).await?;
        child.map_err(|_| TaskError::failed("Planned", "the child has failed").non_retryable())?;
        let mut taken = 0;
        while context.receive(&["add"], Some(QUIET)).await?.is_some() {
            taken += 1;
        }
        // Signals come between the last wait and the end.
        tokio::time::sleep(QUIET).await;
        Ok(json!(taken))
    };
    let result = work.await;
    if matches!(result, Err(TaskError::Cancelled { .. })) {
        context.publish("tidied", &true).await?;
    }
    result
}

pub(super) async fn play(caller: &Caller, number: usize) -> anyhow::Result<()> {
    let id = format!("{WORKFLOW}-{number}");
    done(caller.start(WORKFLOW, &id, json!({})).await, "start", &id)?;
    if comes_to(caller, &id, RunStatus::Failed).await?.is_none() {
        return Ok(());
    }
    Repair::RetryWithJournal.send(caller, &id, 0, &Prediction::of(RunStatus::Succeeded)).await?;
    let mut in_time = 0;
    for signal_id in ["first", "second"] {
        caller.pause(3_000).await;
        in_time += u64::from(is_open(&signal_with_start(caller, &id, signal_id).await?));
    }
    if number.is_multiple_of(2) {
        caller.signal(&id, "close", &format!("close-{id}"), None).await;
        let Some(run) = comes_to(caller, &id, RunStatus::Succeeded).await? else { return Ok(()) };
        let taken: u64 = serde_json::from_slice(&main(&run)?.output.as_ref().context("no output")?.data)?;
        ensure!(taken >= in_time, "{id} has taken {taken} of {in_time} signals that came before its function ended");
    } else {
        done(caller.cancel(&id).await, "cancel", &id)?;
        let Some(run) = comes_to(caller, &id, RunStatus::Cancelled).await? else { return Ok(()) };
        let (main, tidied) = (main(&run)?, "tidied".to_owned());
        let has_tidied = main.journal.as_ref().is_some_and(|journal| journal.published.contains(&tidied));
        ensure!(has_tidied || main.status() == StepStatus::Succeeded, "{id} has not tidied up: {main:?}");
    }
    let start = v1::StartRunRequest { request_id: format!("later-{id}"), ..start_request(LATER, &id, &json!({})) };
    let later = done(caller.start_with(start).await, "start again", &id)?;
    caller.cue(Target::Leader(later.shard));
    signal_with_start(caller, &id, "first").await?;
    caller.signal(&id, "add", &format!("later-{id}"), Some(json!(7))).await;
    let Some(run) = comes_to(caller, &id, RunStatus::Succeeded).await? else { return Ok(()) };
    let taken = run.steps.iter().find_map(|step| step.output.as_ref()).map(|output| String::from_utf8_lossy(&output.data));
    ensure!(taken.as_ref().is_some_and(|taken| taken.contains('7')), "the later run {id} has taken {taken:?}");
    Ok(())
}

async fn signal_with_start(caller: &Caller, id: &str, signal_id: &str) -> anyhow::Result<v1::Run> {
    let (name, signal_id) = ("add".to_owned(), format!("{signal_id}-{id}"));
    let call = Call::Signal { run_id: id.to_owned(), signal: name.clone(), signal_id: signal_id.clone() };
    let request = v1::SignalWithStartRunRequest { start: Some(start_request(WORKFLOW, id, &json!({}))), name, signal_id, payload: None };
    let send = || async { caller.client.signal_with_start_run(request.clone()).await.map(|answer| answer.run.unwrap_or_default()) };
    done(caller.ask_until_known(call, send).await, "signal", id)
}

fn main(run: &v1::Run) -> anyhow::Result<&v1::StepState> {
    run.steps.iter().find(|state| state.step == "main").with_context(|| format!("{} has no function", run.run_id))
}

fn is_open(run: &v1::Run) -> bool {
    main(run).is_ok_and(|state| state.ended_at.is_none())
}
