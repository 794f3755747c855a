//! The tasks of a workload, as a worker executes them.
//!
//! A task does what its input says, so its outcome can be predicted from the definition: it takes
//! its time, fails if it is told to, and records each effect in the ledger before it continues. Its
//! output depends only on its input.

use std::{sync::Arc, time::Duration};

use quorus_sdk::{
    CancelReason, Ledger, LedgerEntry, LedgerEvent, Output, TaskContext, TaskError, WorkerBuilder, content_digest,
    v1::{Failure, Payload, Task},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::site::Clock;

/// The task type.
pub const TASK_TYPE: &str = "chaos.work";
/// The type of planned failures.
pub const PLANNED: &str = "Planned";
/// The default queue of the workload's tasks.
pub const QUEUE: &str = "chaos";

/// The input of a task. Unknown fields are allowed; they only make inputs differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Input {
    /// Duration of an attempt, in milliseconds.
    pub ms: u64,
    /// Number of attempts that fail first, with a failure that allows a retry.
    pub fail_attempts: u32,
    /// True if the attempt after those fails without allowing a retry.
    pub fail_for_good: bool,
    /// True if failing attempts report that they changed nothing.
    pub nothing_done: bool,
    /// True if the worker releases the task in the first attempt.
    pub release: bool,
    /// True if the worker saves a checkpoint half-way.
    pub checkpoint: bool,
    /// Number of effects, spread over the duration.
    pub effects: u32,
}

/// The planned outcome of an attempt.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The attempt succeeds.
    Succeed,
    /// The attempt fails with this failure.
    Fail(Failure),
    /// The worker releases the task.
    Release,
}

impl Input {
    /// Reads the input of a task.
    pub fn read(payload: Option<&Payload>) -> Result<Self, serde_json::Error> {
        payload.map_or(Ok(Self::default()), |payload| serde_json::from_slice(&payload.data))
    }

    /// The planned outcome of an attempt, by its number.
    pub fn verdict(&self, attempt: u32) -> Verdict {
        let failure = |message: &str, non_retryable| {
            Verdict::Fail(Failure {
                r#type: PLANNED.to_owned(),
                message: message.to_owned(),
                non_retryable,
                nothing_done: self.nothing_done,
                ..Failure::default()
            })
        };
        if self.release && attempt == 1 {
            Verdict::Release
        } else if attempt <= self.fail_attempts {
            failure("this attempt fails as planned", false)
        } else if self.fail_for_good {
            failure("this task fails for good as planned", true)
        } else {
            Verdict::Succeed
        }
    }
}

/// The output of a task with this input.
pub fn output(input: Option<&Payload>) -> Payload {
    Payload { data: json!({"of": content_digest(input)}).to_string().into(), encoding: "json".to_owned() }
}

/// Writes the ledger of one worker.
#[derive(Clone)]
pub struct LedgerWriter {
    /// The ledger.
    pub ledger: Ledger,
    /// The clock that stamps the lines.
    pub clock: Clock,
    /// Name of the worker.
    pub worker: Arc<str>,
}

impl LedgerWriter {
    /// Builds a ledger line about an attempt.
    pub fn entry(&self, event: LedgerEvent, task: &Task) -> LedgerEntry {
        LedgerEntry { time_ms: self.clock.wall_ms(), mono_us: self.clock.now_us(), ..LedgerEntry::about(task, event, &self.worker) }
    }

    async fn effect(&self, task: &Task) -> Result<(), TaskError> {
        let written = self.ledger.write(self.entry(LedgerEvent::Effect, task)).await;
        written.map_err(|error| TaskError::failed("LedgerUnavailable", error.to_string()))
    }
}

/// Registers the tasks of a workload at a worker.
pub fn register(worker: WorkerBuilder, ledger_writer: &LedgerWriter) -> WorkerBuilder {
    let ledger_writer = ledger_writer.clone();
    worker.ledger(ledger_writer.ledger.clone()).register(TASK_TYPE, move |context: TaskContext| work(context, ledger_writer.clone()))
}

/// Executes an attempt of a task.
pub async fn work(context: TaskContext, ledger_writer: LedgerWriter) -> Result<Output, TaskError> {
    let input: Input = context.input()?;
    let parts = u64::from(input.effects) + 1;
    let mut done = false;
    for part in 0..parts {
        // There must be no effect after the lease is lost or the task was asked to stop.
        if part > 0 {
            if context.cancellation().is_some() {
                return Err(TaskError::Cancelled { nothing_done: !done });
            }
            ledger_writer.effect(context.task()).await?;
            done = true;
        }
        if input.checkpoint && part == parts / 2 {
            checkpoint(&context, part, done).await?;
        }
        context.progress();
        let pause = Duration::from_millis(input.ms / parts);
        tokio::select! {
            biased;
            stop = context.cancelled() => {
                // After a lost lease another worker may have taken over, so this one can't be sure
                // that nothing was done.
                let nothing_done = !done && stop.reason != CancelReason::LeaseLost;
                return Err(TaskError::Cancelled { nothing_done });
            }
            () = tokio::time::sleep(pause) => {}
        }
    }
    match input.verdict(context.task().attempt) {
        Verdict::Succeed => Ok(output(context.task().input.as_ref()).into()),
        Verdict::Fail(failure) => Err(TaskError::Failed(failure)),
        Verdict::Release => Err(TaskError::Released),
    }
}

async fn checkpoint(context: &TaskContext, part: u64, done: bool) -> Result<(), TaskError> {
    tokio::select! {
        biased;
        _ = context.cancelled() => Err(TaskError::Cancelled { nothing_done: !done }),
        kept = context.checkpoint(json!({"part": part})) => kept.map_err(|_| TaskError::Cancelled { nothing_done: false }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> Option<Payload> {
        Some(Payload { data: text.to_owned().into(), encoding: "json".to_owned() })
    }

    #[test]
    fn the_input_says_how_an_attempt_ends() {
        let input = Input::read(json(r#"{"ms": 5, "fail_attempts": 2, "fail_for_good": true, "from": "x"}"#).as_ref()).unwrap();
        let retryable = |attempt| match input.verdict(attempt) {
            Verdict::Fail(failure) => Some(!failure.non_retryable),
            _ => None,
        };
        assert_eq!([1, 2, 3].map(retryable), [Some(true), Some(true), Some(false)]);
        let released = Input { release: true, ..Input::default() };
        assert_eq!([released.verdict(1), released.verdict(2)], [Verdict::Release, Verdict::Succeed]);
        assert_eq!(Input::read(None).unwrap(), Input::default());
    }

    #[test]
    fn the_output_depends_on_what_the_input_says_and_on_nothing_else() {
        assert_eq!(output(json(r#"{"a": 1, "b": 2}"#).as_ref()), output(json(r#"{"b":2,"a":1}"#).as_ref()));
        assert_ne!(output(json(r#"{"a": 1}"#).as_ref()), output(json(r#"{"a": 2}"#).as_ref()));
    }
}
