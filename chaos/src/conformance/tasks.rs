//! The tasks of the scenarios, and that of `quorus bench`.

use std::{fs::OpenOptions, io::Write as _, path::PathBuf, time::Duration};

use quorus_sdk::{Output, TaskContext, TaskError, WorkerBuilder};
use serde::Deserialize;
use serde_json::{Value, json};

const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The fields of all inputs. Each task reads those that it needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Input {
    notes: PathBuf,
    until: PathBuf,
    secret: String,
    fail: bool,
    r#type: String,
    message: String,
    retryable: bool,
    ms: u64,
}

impl Input {
    fn note(&self, line: &str) -> Result<(), TaskError> {
        let file = OpenOptions::new().create(true).append(true).open(&self.notes);
        let written = file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes()));
        written.map_err(|error| TaskError::failed("NotesUnavailable", error.to_string()))
    }

    async fn wait(&self) {
        while !self.until.exists() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}

pub(super) fn register(worker: WorkerBuilder) -> WorkerBuilder {
    worker
        .register("bench", bench)
        .register("echo", echo)
        .register("fail", fail)
        .register("reveal", reveal)
        .register("hold", hold)
        .register("block", block)
        .register("steps", steps)
}

async fn bench(context: TaskContext) -> Result<Output, TaskError> {
    Ok(context.task().input.clone().map_or_else(|| Output::from(()), Output::from))
}

async fn echo(context: TaskContext) -> Result<Value, TaskError> {
    context.input()
}

async fn fail(context: TaskContext) -> Result<Value, TaskError> {
    let input: Input = context.input()?;
    let error = TaskError::failed(input.r#type, input.message);
    Err(if input.retryable { error } else { error.non_retryable() })
}

async fn reveal(context: TaskContext) -> Result<Value, TaskError> {
    let input: Input = context.input()?;
    let (line, value) = (format!("the secret is {}", input.secret), json!({"secret": input.secret}));
    input.note(&input.secret)?;
    context.log(&line);
    context.try_checkpoint(value.clone()).await?;
    if input.fail { Err(TaskError::failed("Revealed", line)) } else { Ok(value) }
}

async fn hold(context: TaskContext) -> Result<Value, TaskError> {
    let input: Input = context.input()?;
    let attempt = context.task().attempt;
    input.note(&format!("begin {attempt}"))?;
    tokio::select! {
        () = input.wait() => Ok(json!(attempt)),
        _ = context.cancelled() => {
            input.note(&format!("stopped {attempt}"))?;
            Err(TaskError::Cancelled { nothing_done: false })
        }
    }
}

async fn block(context: TaskContext) -> Result<Value, TaskError> {
    let input: Input = context.input()?;
    tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(input.ms)));
    Ok(json!(context.task().attempt))
}

async fn steps(context: TaskContext) -> Result<Value, TaskError> {
    let input: Input = context.input()?;
    let mut results: Vec<String> = context.last_checkpoint().unwrap_or_default();
    for name in ["one", "two", "three"].into_iter().skip(results.len()) {
        if name == "three" {
            input.note(&format!("waiting {}", context.task().attempt))?;
            input.wait().await;
        }
        input.note(name)?;
        results.push(name.to_owned());
        context.try_checkpoint(json!(results)).await?;
    }
    Ok(json!(results))
}
