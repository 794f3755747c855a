//! A repairable function waits for child runs, signals and a time at once, in two rounds. Some of its attempts have code that does
//! not fit the journal. It checks what it gets, so a wrong, lost or doubled value fails its run.

use std::time::{Duration, SystemTime};

use quorus_check::record::Shape;
use quorus_sdk::{First, TaskContext, TaskError};
use serde_json::{Value, json};

use super::functions::CHILD;
use crate::activities::{Caller, shape, step, workflow};

pub(super) const WORKFLOW: &str = "function-several";
const SLOW_CHILD: &str = "slow";
const CHILDREN: u64 = 3;
const SIGNALS: u64 = 2;
const WAIT: Duration = Duration::from_secs(3);

pub(super) fn definitions(retention: &str) -> [String; 2] {
    let task = format!("task: {{type: {WORKFLOW}, children: [{CHILD}, {SLOW_CHILD}]}}, with: '${{input}}'");
    [
        workflow(SLOW_CHILD, &format!("{retention}steps: [{{id: rest, wait: {{for: 1h}}}}]")),
        workflow(WORKFLOW, &format!("{retention}steps: [{{id: main, {task}}}]")),
    ]
}

pub(super) fn shapes() -> [Shape; 2] {
    [
        shape(SLOW_CHILD, vec![step("rest", "wait", &[])], "RUN_STATUS_CANCELLED"),
        shape(WORKFLOW, vec![step("main", "task", &[])], "RUN_STATUS_SUCCEEDED"),
    ]
}

/// Each round takes one signal, and leaves a child run open.
pub(super) async fn function(context: TaskContext) -> Result<Value, TaskError> {
    context.make_repairable();
    let round: u64 = context.input()?;
    let task = context.task();
    let is_bad_deploy = task.attempt.is_multiple_of(4) && !task.journal.is_empty();
    // The clock of the simulation is not that of the system, so the time comes from an entry that a node has stamped.
    context.wait(Duration::ZERO).await?;
    let began = task.journal.first().and_then(|entry| SystemTime::try_from(entry.ended_at?).ok());
    context.step(if is_bad_deploy { "other" } else { "begin" }, async { Ok(()) }).await?;
    context.start_child(SLOW_CHILD, &json!({})).await?;
    let mut children = Vec::new();
    for n in 0..CHILDREN {
        children.push((context.start_child(CHILD, &json!({"n": n})).await?, json!(2 * n)));
    }
    let (mut until, mut signals) = (began.map(|began| began + WAIT), vec!["next"]);
    while until.is_some() || !signals.is_empty() || !children.is_empty() {
        let open: Vec<_> = children.iter().map(|(child, _)| *child).collect();
        let first = context.first(&open, &signals, until).await?;
        let is_right = match &first {
            First::Child(ended, result) => {
                children.extract_if(.., |(child, _)| child == ended).any(|(_, expected)| result.as_ref() == Ok(&expected))
            }
            First::Signal(signal) => signals.pop().is_some() && signal.value == round,
            First::Time => until.take().is_some(),
        };
        if !is_right {
            return Err(TaskError::failed("WrongValue", format!("round {round} got {first:?}")).non_retryable());
        }
    }
    if round + 1 < SIGNALS { Err(context.continue_with(&(round + 1))) } else { Ok(Value::Null) }
}

/// Starts a run, and sends its signals. The second one may come during the first round.
pub(super) async fn start(caller: &Caller, number: usize) {
    let run_id = format!("{WORKFLOW}-{number}");
    caller.start(WORKFLOW, &run_id, json!(0)).await;
    for signal in 0..SIGNALS {
        caller.pause(1_500).await;
        caller.signal(&run_id, "next", &format!("{signal}-{run_id}"), Some(json!(signal))).await;
    }
}
