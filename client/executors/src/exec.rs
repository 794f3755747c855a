//! Task type `exec`: runs a command, and returns its output.
//!
//! | input | meaning |
//! |---|---|
//! | `command` | a list is executed as it is, with numbers as their digits; a string is a script |
//! | `interpreter` | `bash`, `python` or `sh`, for a script. Default: `sh` |
//! | `env` | added to the worker's environment, which is inherited without its secrets; `null` removes a variable |
//! | `stdin` | what the command reads: a text as it is, any other value as JSON |
//! | `workdir` | where it runs. Default: the step's folder if it has `files`, otherwise where the worker runs |
//! | `files` | `in` names the [files](crate::files) that it needs, and `out` those that it makes |
//! | `results` | small files that it writes, by name; the output has their values in `results` |
//! | `stop_on_error` | true: the shell stops at the first command that fails. Default: true with an `interpreter` |
//! | `allow_truncated` | true: expressions may read streams that were cut |
//!
//! Output: `{exit_code, stdout, stderr, stdout_truncated, stderr_truncated, duration_ms}`, and
//! `json` if stdout is a JSON value. Integers beyond 64 bits are strings there. An exit code other
//! than 0 is a failure `ExitCode`, with the same output as its details. If a signal ended the
//! command, the failure is `Signal`.
//!
//! If a stream does not fit into a value, the output has `stdout_bytes` or `stderr_bytes`, and `incomplete` lists the
//! members that expressions must not read. `stdout_not_utf8` and `stderr_not_utf8` say that bytes were replaced.
//!
//! With `files`, the step has a temporary folder with `in/` and `out/`, which `QUORUS_IN` and `QUORUS_OUT` name. The output, or
//! the details of a failure, then have `files`. If the worker has a storage and the step's log was cut, the output has `log`.
//!
//! When the attempt is told to stop, the whole process group gets SIGTERM, and SIGKILL after the
//! grace period. When the command ends by itself, processes that it left in its group are killed.
//!
//! The environment has the run, step, attempt, token and idempotency key (`QUORUS_...`). It also
//! names files to which a command may append:
//!
//! | variable | a command appends |
//! |---|---|
//! | `QUORUS_USAGE_FILE` | what it has used, in lines such as `usd=0.25` |
//! | `QUORUS_CHECKPOINT_FILE` | how far it is, a JSON value on a line. The last line is the checkpoint; the next attempt begins with it in its file |
//! | `QUORUS_FAILURE` | before it fails, a JSON object with the `type`, `message`, `retryable` or `nothing_done` of the failure |

use std::path::Path;
use std::{collections::BTreeMap, io, path::PathBuf, process::ExitStatus, process::Stdio, time::Duration};

use quorus_engine::is_timeout;
use quorus_sdk::{CancelReason, Output, PAYLOAD_BYTES_MAX, TaskContext, TaskError};
use quorus_secrets::is_secret_variable;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::ChildStdin,
    process::Command,
    time::Instant,
};

use super::{
    capture::Lines,
    checkpoint::CheckpointFile,
    failure::{self, Named, verdict},
    library::COMMAND,
    output::{Streams, encrypt_copies},
    process::Process,
    results::{self, Before, Results},
    scratch::TempFile,
    script::{self, Interpreter},
    usage::UsageFile,
};
use crate::files::{FileError, Files, IN, Made, OUT, Origin, StepFolder, Storage, StoredFile, WholeLog, make_folders};

/// Type of the tasks that this executor handles.
pub const TASK_TYPE: &str = "exec";

/// Default of [`Exec::capture_bytes`]: the limit of a value.
pub const CAPTURE_BYTES_DEFAULT: usize = PAYLOAD_BYTES_MAX;

/// The program of the template `quorus/sql`.
const SQL_PROGRAM: &str = "quorus-sql";

/// How long to read the pipes after the command has ended. A process that it left running may keep
/// them open.
const PIPE_GRACE: Duration = Duration::from_millis(500);

/// Time between two signs of progress while files are fetched or stored.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Settings of the executor.
#[derive(Clone, Copy, Debug)]
pub struct Exec {
    /// How many bytes are kept of stdout (its beginning) and of stderr (its end). With any other number than the
    /// default, expressions may read a stream that was cut.
    pub capture_bytes: usize,
}

impl Default for Exec {
    fn default() -> Self {
        Self { capture_bytes: CAPTURE_BYTES_DEFAULT }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Input {
    command: CommandLine,
    #[serde(default)]
    env: BTreeMap<String, Value>,
    stdin: Option<Value>,
    workdir: Option<PathBuf>,
    interpreter: Option<Interpreter>,
    stop_on_error: Option<bool>,
    #[serde(default)]
    allow_truncated: bool,
    files: Option<Files>,
    #[serde(default)]
    results: Results,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "`command` must be a list of strings, or a string for the shell")]
pub(super) enum CommandLine {
    Shell(String),
    Argv(Vec<Value>),
}

/// Runs the command of a task, and returns its output. A task with `files` fails.
pub async fn exec(context: TaskContext, settings: Exec) -> Result<Output, TaskError> {
    exec_with_files(context, settings, None).await
}

/// Like [`exec`], with a storage for the files of steps, and for logs that were cut.
pub async fn exec_with_files(context: TaskContext, settings: Exec, storage: Option<Storage>) -> Result<Output, TaskError> {
    let input: Input = context.input()?;
    encrypt_copies(&context, false);
    let (mut command, program) = prepare(&input, &context)?;
    let folder = fetch_inputs(&context, input.files.as_ref(), storage.as_ref()).await?;
    if let Some(folder) = &folder {
        command.env("QUORUS_IN", folder.path().join(IN)).env("QUORUS_OUT", folder.path().join(OUT));
        if input.workdir.is_none() {
            command.current_dir(folder.path());
        }
    }
    let results_folder =
        (!input.results.is_empty()).then(StepFolder::create).transpose().map_err(|error| TaskError::from(error).nothing_done())?;
    let before = results_folder.as_ref().map(|results_folder| {
        command.env(results::VARIABLE, results_folder.path());
        Before::of(input.results.paths(results_folder.path()), command.as_std().get_current_dir().unwrap_or(Path::new(".")))
    });
    let whole_log = WholeLog::new(&context, storage.as_ref());
    let mut usage = UsageFile::create().map_err(|error| not_started(&program, &error))?;
    let mut checkpoints = CheckpointFile::create(&context).map_err(|error| not_started(&program, &error))?;
    command.env("QUORUS_USAGE_FILE", usage.path()).env("QUORUS_CHECKPOINT_FILE", checkpoints.path());
    let (failure_file, _) = TempFile::create("failure").map_err(|error| not_started(&program, &error))?;
    command.env(failure::VARIABLE, failure_file.path());
    let began = Instant::now();
    let mut process = Process::spawn(&mut command).map_err(|error| not_started(&program, &error))?;
    let (stdin, stdout, stderr) = process.pipes();
    let capture_bytes = Some(settings.capture_bytes).filter(|bytes| *bytes != CAPTURE_BYTES_DEFAULT);
    let mut streams = Streams::new(capture_bytes);
    let (mut out_lines, mut err_lines) = (Lines::default(), Lines::default());
    let log_out = |line: &str, is_cut: bool| context.log_from("stdout", line, is_cut);
    let log_err = |line: &str, is_cut: bool| context.log_from("stderr", line, is_cut);
    let (status, pipes_stay_open) = {
        let read_out = read(stdout, |data| {
            streams.stdout.push(data);
            streams.stdout_end.push(data);
            out_lines.push(data, log_out);
            whole_log.push("stdout", data);
        });
        let read_err = read(stderr, |data| {
            streams.stderr.push(data);
            err_lines.push(data, log_err);
            whole_log.push("stderr", data);
        });
        let pipes = async { tokio::join!(read_out, read_err, write_stdin(stdin, input.stdin.as_ref())) };
        // This future never ends. It only runs beside the process.
        let follow = async { tokio::join!(usage.follow(&context), checkpoints.follow(&context)) };
        let ended = end(&mut process, &context);
        tokio::pin!(pipes, follow, ended);
        let mut piping = true;
        let status = loop {
            tokio::select! {
                status = &mut ended => break status,
                _ = &mut pipes, if piping => piping = false,
                _ = &mut follow => {}
            }
        };
        (status, piping && tokio::time::timeout(PIPE_GRACE, &mut pipes).await.is_err())
    };
    process.kill();
    out_lines.flush(log_out);
    err_lines.flush(log_err);
    if pipes_stay_open {
        context
            .log("the command has ended before processes that it started; what they write from now on is not kept. `wait` waits for them");
    }
    usage.read(&context, true);
    checkpoints.finish(&context).await;
    let status = status.map_err(|error| TaskError::failed("ProcessLost", error.to_string()))?;
    let (duration, is_cancelled) = (began.elapsed(), !status.success() && is_cancelled(&context));
    let contents = before.filter(|_| !is_cancelled).map(Before::read_new);
    let results = contents.clone().filter(|_| status.success()).map(|contents| input.results.values(contents)).transpose();
    let values = results.clone().ok().flatten().or_else(|| Some(input.results.kept(&context, contents?)));
    let stored = match (&storage, &input.files, &folder) {
        (Some(storage), Some(files), Some(folder)) if status.success() => {
            store_outputs(&context, files, storage, folder, false).await.map(Some)
        }
        (Some(storage), Some(files), Some(folder)) if !is_cancelled => {
            Ok(kept_after_failure(&context, store_outputs(&context, files, storage, folder, true).await.map_err(TaskError::from)))
        }
        _ => Ok(None),
    };
    let log = with_progress(&context, whole_log.keep()).await;
    if is_cancelled {
        return Err(TaskError::Cancelled { nothing_done: false });
    }
    let files = stored.as_ref().ok().and_then(Option::as_ref);
    let added =
        [("files", json!(files)), ("log", json!(log)), ("results", json!(values))].into_iter().filter(|(_, value)| !value.is_null());
    let added: Vec<(&str, Value)> = added.collect();
    streams.reserve(added.iter().map(|(_, value)| value.to_string().len()).sum());
    let mut output = streams.output(&context, status, duration, input.allow_truncated || capture_bytes.is_some());
    for (name, value) in added {
        output[name] = value;
    }
    let named = if status.success() { Named::default() } else { Named::read(&context, failure_file.path()) };
    let is_masked = |value: &Value| Some(value.to_string()).is_some_and(|text| context.without_secrets(&text, None) != text);
    for name in ["json", "results"].into_iter().filter(|name| status.success() && output.get(name).is_some_and(is_masked)) {
        context.log(format!("the output's `{name}` has the value of a secret; later steps get `***` in its place"));
    }
    match results.and(stored.map_err(TaskError::from)) {
        Ok(_) => verdict(&context, status, &streams.stderr, named, output.into()),
        Err(error) => Err(error.details(output)),
    }
}

/// True if the attempt was told to stop, and nobody will read what it has made. After a timeout, the engine takes the details of
/// the reported failure for those of the timeout.
pub(super) fn is_cancelled(context: &TaskContext) -> bool {
    context.cancellation().is_some_and(|cancellation| !matches!(&cancellation.reason, CancelReason::Requested(why) if is_timeout(why)))
}

/// Makes the step's folder with its inputs. `None` for a step without files.
async fn fetch_inputs(context: &TaskContext, files: Option<&Files>, storage: Option<&Storage>) -> Result<Option<StepFolder>, TaskError> {
    let Some(files) = files else { return Ok(None) };
    let namespace = &context.task().namespace;
    let fetched = async {
        let storage = files.check(namespace, storage)?;
        let folder = StepFolder::create()?;
        match storage {
            Some(storage) => with_progress(context, storage.fetch_inputs(namespace, files, folder.path())).await?,
            None => make_folders(folder.path())?,
        }
        Ok::<_, FileError>(Some(folder))
    };
    tokio::select! {
        biased;
        fetched = fetched => fetched.map_err(|error| TaskError::from(error).nothing_done()),
        _ = context.cancelled() => Err(TaskError::Cancelled { nothing_done: true }),
    }
}

/// This goes on when the attempt is told to stop, because the work of the command is done.
async fn store_outputs(
    context: &TaskContext,
    files: &Files,
    storage: &Storage,
    folder: &StepFolder,
    has_failed: bool,
) -> Result<BTreeMap<String, StoredFile>, FileError> {
    let (origin, report) = (Origin::of(context), |problem| context.log(problem));
    with_progress(context, storage.store_outputs_with(&origin, files, Made::in_folder(folder.path()), has_failed, &report)).await
}

/// The files that a command has left before it failed. An error is only logged, because it must not hide that failure.
pub(super) fn kept_after_failure(
    context: &TaskContext,
    stored: Result<BTreeMap<String, StoredFile>, TaskError>,
) -> Option<BTreeMap<String, StoredFile>> {
    let stored = stored.inspect_err(|error| context.log(format!("the files of the failed command are not kept: {error}")));
    stored.ok().filter(|files| !files.is_empty())
}

/// Reports progress during a transfer, so that it does not count against the step's `heartbeat_timeout`.
pub(super) async fn with_progress<T>(context: &TaskContext, transfer: impl Future<Output = T>) -> T {
    let mut transfer = Box::pin(transfer);
    loop {
        match tokio::time::timeout(PROGRESS_EVERY, &mut transfer).await {
            Ok(result) => return result,
            Err(_) => context.progress(),
        }
    }
}

fn prepare(input: &Input, context: &TaskContext) -> Result<(Command, String), TaskError> {
    let (mut command, program) = match &input.command {
        CommandLine::Shell(line) => {
            let has_secret = context.without_secrets(line, None) != *line;
            let script = script::invocation(line, input.interpreter, input.stop_on_error, has_secret).map_err(TaskError::invalid_input)?;
            let mut command = Command::new(&script.words[0]);
            command.args(&script.words[1..]).envs(script.variable.map(|text| (script::VARIABLE, text)));
            (command, script.words[0].clone())
        }
        CommandLine::Argv(argv) => {
            let argv = argv.iter().enumerate().map(|(index, value)| argument(index, value)).collect::<Result<Vec<_>, _>>()?;
            let (program, arguments) = argv
                .split_first()
                .filter(|(program, _)| !program.is_empty())
                .ok_or_else(|| TaskError::invalid_input("`command` is empty"))?;
            let mut command = Command::new(own_program(&argv).unwrap_or_else(|| program.into()));
            command.args(arguments);
            (command, program.clone())
        }
    };
    // Remove the worker's secrets. The secrets that the command may know are in its input.
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_secret_variable(name)) {
        command.env_remove(name);
    }
    let task = context.task();
    command
        .env("QUORUS_RUN_ID", &task.run_id)
        .env("QUORUS_STEP", &task.step)
        .env("QUORUS_ATTEMPT", task.attempt.to_string())
        .env("QUORUS_TOKEN", task.token.to_string())
        .env("QUORUS_IDEMPOTENCY_KEY", &task.idempotency_key);
    if !task.traceparent.is_empty() {
        command.env("TRACEPARENT", &task.traceparent);
    }
    for (name, value) in &input.env {
        match value {
            Value::String(text) => command.env(name, text),
            Value::Number(_) | Value::Bool(_) => command.env(name, value.to_string()),
            Value::Null => command.env_remove(name),
            Value::Array(_) | Value::Object(_) => {
                return Err(TaskError::invalid_input(format!("`env.{name}` is neither text nor a number")));
            }
        };
    }
    if let Some(workdir) = &input.workdir {
        if !workdir.is_dir() {
            return Err(TaskError::invalid_input(format!("`workdir` {} is not a folder on this worker", workdir.display())));
        }
        command.current_dir(workdir);
    }
    command.stdin(if input.stdin.is_some() { Stdio::piped() } else { Stdio::null() }).stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok((command, program))
}

/// Finds a program of Quorus that a shipped template starts. The folder of a package need not be in `PATH`.
fn own_program(command: &[String]) -> Option<PathBuf> {
    let name = command.first().filter(|name| *name == SQL_PROGRAM || command.iter().take(COMMAND.len()).eq(COMMAND))?;
    std::env::current_exe().ok().map(|this| this.with_file_name(name)).filter(|path| path.is_file())
}

/// Converts an element of `command` to an argument. A number keeps the digits that it has in JSON.
pub(super) fn argument(index: usize, value: &Value) -> Result<String, TaskError> {
    let found = match value {
        Value::String(text) => return Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => return Ok(value.to_string()),
        Value::Null => "null",
        Value::Array(_) => "a list",
        Value::Object(_) => "a mapping",
    };
    Err(TaskError::invalid_input(format!("`command[{index}]` is {found}, but an argument is a text or a number")))
}

fn not_started(program: &str, error: &io::Error) -> TaskError {
    match error.kind() {
        io::ErrorKind::NotFound => {
            let remedy =
                if program == SQL_PROGRAM { "; each package of Quorus has it, and in a checkout `make build` compiles it" } else { "" };
            TaskError::failed("CommandNotFound", format!("`{program}` was not found on this worker{remedy}")).non_retryable().nothing_done()
        }
        io::ErrorKind::PermissionDenied => {
            TaskError::failed("CommandNotExecutable", format!("`{program}` can't be executed: {error}")).non_retryable().nothing_done()
        }
        io::ErrorKind::InvalidInput => TaskError::invalid_input(format!("`{program}`: {error}")),
        io::ErrorKind::ArgumentListTooLong => {
            // Linux limits each argument and each variable to 128 KiB.
            let message =
                format!("`{program}`: a part of the command, or a value in it, is longer than 128 KiB: hand it over with `stdin`");
            TaskError::invalid_input(message)
        }
        // The machine has too few free processes or too little memory. A later attempt may succeed.
        _ => TaskError::failed("CommandNotStarted", format!("`{program}`: {error}")).nothing_done(),
    }
}

/// Reads a stream to its end, so that the program never blocks on a full pipe.
pub(super) async fn read(stream: Option<impl AsyncRead + Unpin>, mut take: impl FnMut(&[u8])) {
    let Some(mut stream) = stream else { return };
    let mut buffer = vec![0; 16 * 1024];
    // An error while reading counts as the end of the stream.
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        take(&buffer[..count]);
    }
}

async fn write_stdin(stdin: Option<ChildStdin>, value: Option<&Value>) {
    if let (Some(mut stdin), Some(value)) = (stdin, value) {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        // It is no error if the program does not read all of its input.
        let _ = stdin.write_all(text.as_bytes()).await;
    }
}

/// Waits until the process has ended. If the attempt is told to stop, this waits for the whole group, because a shell ends
/// before its programs. They get SIGTERM only once: many skip their clean-up after a second one.
async fn end(process: &mut Process, context: &TaskContext) -> io::Result<ExitStatus> {
    tokio::select! {
        biased;
        status = process.wait() => return status,
        _ = context.cancelled() => {}
    }
    process.terminate();
    tokio::select! {
        biased;
        status = process.wait_for_group() => return status,
        () = context.grace_over() => {}
    }
    context.log("the command has not stopped within its grace period, and is killed");
    process.kill();
    process.wait_for_group().await
}
