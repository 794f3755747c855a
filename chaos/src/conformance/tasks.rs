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
    calls: Vec<Value>,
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
        .register("durable", durable)
        .register("rounds", rounds)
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

async fn durable(context: TaskContext) -> Result<Value, TaskError> {
    let input: Input = context.input()?;
    let note = |line: &str| if input.notes.as_os_str().is_empty() { Ok(()) } else { input.note(line) };
    let file = |path: &str| Input { until: path.into(), ..Input::default() };
    let mut results = Vec::new();
    for call in &input.calls {
        let mut result = Value::Null;
        if let Some(name) = call["step"].as_str() {
            let step = async {
                note(name)?;
                if let Some(until) = call["until"].as_str() {
                    file(until).wait().await;
                }
                Ok(call["bytes"].as_u64().map_or_else(|| name.to_owned(), |length| random_text(length, results.len() as u64)))
            };
            let text = context.step(name, step).await?;
            result = if call["bytes"].is_null() { json!(text) } else { Value::Null };
        } else if let Some(ms) = call["wait"].as_u64() {
            context.wait(Duration::from_millis(ms)).await?;
        } else if let Some(names) = call["receive"].as_array() {
            let names: Vec<_> = names.iter().filter_map(Value::as_str).collect();
            let signal = context.receive(&names, call["ms"].as_u64().map(Duration::from_millis)).await?;
            result = signal.map_or(Value::Null, |signal| json!({"name": signal.name, "value": signal.value}));
        } else if let Some(workflow) = call["child"].as_str() {
            result = context.child(workflow, &call["input"]).await?.unwrap_or_else(|failure| json!({"failed": failure.r#type}));
        } else if let Some(name) = call["publish"].as_str() {
            context.publish(name, &call["value"]).await?;
        } else if let Some(until) = call["hold"].as_str() {
            note(&format!("holding {}", context.task().attempt))?;
            file(until).wait().await;
        }
        results.push(result);
    }
    Ok(json!(results))
}

/// For the golden data: continues once, starts the child run that its input names, and waits for that or a signal.
async fn rounds(context: TaskContext) -> Result<Value, TaskError> {
    context.make_repairable();
    let workflow: String = context.input()?;
    if context.task().round == 0 {
        return Err(context.continue_with(&workflow));
    }
    let child = context.start_child(&workflow, &json!({})).await?;
    context.first(&[child], &["go"], None).await?;
    Ok(Value::Null)
}

/// A text that can be compressed no more than base64.
fn random_text(length: u64, seed: u64) -> String {
    use std::hash::{BuildHasher, RandomState};
    let random = RandomState::new();
    (0..length).map(|position| char::from(b'0' + (random.hash_one((seed, position)) % 64) as u8)).collect()
}
