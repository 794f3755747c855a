//! `quorus worker`: runs a worker, which executes tasks.

pub(crate) mod containers;

use std::{path::PathBuf, time::Duration};

use clap::Subcommand;
use quorus_executors::{self as executors, Exec, exec::CAPTURE_BYTES_DEFAULT};
use quorus_sdk::{Error, Ledger, Price, Secrets, Worker, WorkerBuilder, WorkerError};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

use super::{
    base::{
        Failure, Globals,
        args::{duration, host_name, key_value},
        client,
        failure::{INTERRUPTED, unusable_credential},
    },
    output::term,
    runs::files::StorageArgs,
};

/// How long a node may take to say how the worker's name must begin.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Pause before the nodes are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// Default of `--shutdown-grace`.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);
/// The default in a pod. Kubernetes kills it after 30 s, and commands have 10 s to stop by default.
const SHUTDOWN_GRACE_IN_POD: Duration = Duration::from_secs(20);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run commands: executes tasks of type `exec`
    Exec {
        #[command(flatten)]
        common: Common,
        /// How much of stdout and of stderr is kept, in bytes; workflows may then read what was cut [default: all that
        /// fits into the 2 MiB of an output]
        #[arg(long, value_name = "BYTES")]
        capture_bytes: Option<usize>,
        #[command(flatten)]
        files: StorageArgs,
    },
    /// Run containers with podman or Docker: executes tasks of type `quorus.container`
    #[command(after_help = "Example:\n  quorus worker container --allow-image debian --max-memory 2GiB --concurrency 4")]
    Container(Box<containers::ContainerArgs>),
    /// Run pods in Kubernetes: executes tasks of type `quorus.container`
    #[command(after_help = "Example:\n  quorus worker pod --allow-image debian --kube-namespace steps --concurrency 20")]
    Pod(Box<containers::PodArgs>),
    /// Remove the containers of a worker when their leases end; `quorus worker container` starts it
    #[command(hide = true)]
    Guard(containers::GuardArgs),
    /// Copy the files of the step in a pod; the pods of `quorus worker pod` run it
    #[command(hide = true)]
    Transfer(containers::TransferArgs),
    /// Do the work of a shipped template; its steps run this
    #[command(hide = true)]
    Template { name: executors::library::Name },
    /// Stand in for the programs of an imported workflow: executes tasks of type `replay` by waiting
    Replay {
        #[command(flatten)]
        common: Common,
        /// Factor from recorded to waited time
        #[arg(long, default_value_t = 1.0, value_name = "FACTOR")]
        time_scale: f64,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Common {
    /// Queues to take tasks from, separated by commas [default: default; for replay: replay]
    #[arg(long, value_delimiter = ',', value_name = "LIST")]
    queue: Vec<String>,
    /// How many tasks to execute at a time; a task with `slots: 4` counts as four
    #[arg(long, short, default_value_t = 1, value_name = "NUMBER")]
    concurrency: usize,
    /// Name for people; several processes may have the same one [default: host, process id and a random part, after the
    /// prefix that the worker's key requires]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Write the begin and end of every attempt there, durably
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,
    /// Folder with a file for each secret that tasks may refer to; `QUORUS_SECRET_<NAME>` in the environment comes first
    #[arg(long, env = "QUORUS_SECRETS_DIR", value_name = "DIR", hide_env_values = true)]
    secrets_dir: Option<PathBuf>,
    /// Label of the worker, as key=value; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    /// What this worker costs, as in usd=1.10/h. Each attempt adds the part for its time and its share of --concurrency to its
    /// usage; may be repeated for other units
    #[arg(long, value_name = "UNIT=AMOUNT/TIME")]
    price: Vec<Price>,
    /// How long running tasks may take to end when the worker is stopped; it then stops the others and gives them back [default: 30s;
    /// in Kubernetes: 20s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    shutdown_grace: Option<Duration>,
    /// Stop at once when stdin ends; for `quorus try` and `quorusd dev`
    #[arg(long, hide = true)]
    attached: bool,
}

/// The requests to stop.
struct Signals {
    /// Stop in order.
    stop: CancellationToken,
    /// Stop at once.
    forced: CancellationToken,
}

impl Command {
    /// False for the commands that workers start themselves.
    pub(crate) fn asks_a_cluster(&self) -> bool {
        !matches!(self, Self::Guard(_) | Self::Transfer(_) | Self::Template { .. })
    }
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    start_log();
    let signals = stop_signals()?;
    match command {
        Command::Exec { common, capture_bytes, files } => {
            let settings = match capture_bytes {
                None => Exec::default(),
                // This keeps the same bytes as the default, but the flag also allows the cut.
                Some(CAPTURE_BYTES_DEFAULT) => Exec { capture_bytes: usize::MAX },
                Some(capture_bytes) => Exec { capture_bytes },
            };
            let storage = files.open()?;
            let execute = move |context| executors::exec::exec_with_files(context, settings, storage.clone());
            serve(builder(&common, globals, "default")?.register(executors::exec::TASK_TYPE, execute), &common, None, globals, signals)
                .await
        }
        Command::Container(args) => Box::pin(containers::run_containers(*args, globals, signals)).await,
        Command::Pod(args) => Box::pin(containers::run_pods(*args, globals, signals)).await,
        Command::Guard(args) => {
            containers::guard(args).await;
            Ok(())
        }
        Command::Transfer(args) => Box::pin(containers::transfer(args, signals)).await,
        Command::Template { name } => {
            let ended = signals.stop.run_until_cancelled(Box::pin(executors::library::run(name))).await;
            ended.ok_or_else(|| Failure::error("stopped"))?.map_err(|failure| Failure::new(failure.0 as u8, failure.1))
        }
        Command::Replay { common, time_scale } => {
            if !time_scale.is_finite() || time_scale < 0.0 {
                return Err(Failure::usage(format!("--time-scale is {time_scale}, expected 0 or more")));
            }
            let builder = builder(&common, globals, executors::replay::TASK_TYPE)?
                .register(executors::replay::TASK_TYPE, move |context| executors::replay(context, time_scale));
            serve(builder, &common, None, globals, signals).await
        }
    }
}

/// Runs the worker until it is stopped. `earlier_name` is the name that it had before a restart.
async fn serve(
    builder: WorkerBuilder,
    common: &Common,
    earlier_name: Option<String>,
    globals: &Globals,
    signals: Signals,
) -> Result<(), Failure> {
    let Signals { stop, forced } = signals;
    if common.attached {
        cancel_at_end_of_input(forced.clone());
    }
    let name = match &common.name {
        Some(name) => name.clone(),
        None => match stop.run_until_cancelled(default_name(globals, earlier_name)).await {
            Some(name) => name?,
            None => return Ok(()),
        },
    };
    let worker = builder.name(name).build()?;
    tokio::select! {
        result = worker.run(stop.cancelled_owned()) => Ok(result?),
        // Dropping the worker kills the commands that it runs.
        () = forced.cancelled_owned() => Err(Failure::new(INTERRUPTED, "stopped without waiting for running tasks")),
    }
}

fn cancel_at_end_of_input(token: CancellationToken) {
    std::thread::spawn(move || {
        // An error ends the input, too.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        token.cancel();
    });
}

/// The name of a worker without `--name`. It begins with the prefix that the worker's key requires. Only the cluster
/// knows the prefix, so this function waits until a node answers.
async fn default_name(globals: &Globals, earlier: Option<String>) -> Result<String, Failure> {
    let name = earlier.unwrap_or_else(|| format!("{}-{}-{:04x}", host_name(), std::process::id(), rand::random::<u16>()));
    if globals.connector()?.is_none() {
        // Only clusters with encrypted connections check keys.
        return Ok(name);
    }
    // The client would report an outage outside of the log, so it is quiet.
    let client = client::connect(&Globals { quiet: true, timeout: globals.timeout.or(Some(ANSWER_WITHIN)), ..globals.clone() })?;
    let mut is_told = false;
    loop {
        match client.who_am_i().await {
            Ok(known) => return Ok(with_prefix(&known.name_prefix, name)),
            Err(error) if !may_end(&error) => return Err(error.into()),
            Err(error) if !is_told => {
                tracing::warn!(%error, "no node answers. The worker waits for one, because its key may require a certain name");
                is_told = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// True if a call failed because no node answered, and a later call may succeed without a change of the settings.
fn may_end(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. } | Error::TimedOut { .. }) && !matches!(error.reason(), "NOT_GRPC" | "NOT_TRUSTED")
}

fn with_prefix(prefix: &str, name: String) -> String {
    if name.starts_with(prefix) { name } else { format!("{}-{name}", prefix.trim_end_matches('-')) }
}

fn builder(common: &Common, globals: &Globals, default_queue: &str) -> Result<WorkerBuilder, Failure> {
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let grace = common.shutdown_grace.unwrap_or(if is_in_pod { SHUTDOWN_GRACE_IN_POD } else { SHUTDOWN_GRACE });
    let mut builder = Worker::builder(globals.endpoints.iter().cloned()).concurrency(common.concurrency).shutdown_grace(grace);
    let queues = if common.queue.is_empty() { vec![default_queue.to_owned()] } else { common.queue.clone() };
    for queue in queues {
        builder = builder.queue(queue);
    }
    if let Some(region) = &globals.region {
        builder = builder.region(region);
    }
    if let Some(connector) = globals.connector()? {
        builder = builder.connector(connector);
    }
    for (key, value) in &common.label {
        builder = builder.label(key, value);
    }
    builder = common.price.iter().cloned().fold(builder, WorkerBuilder::price);
    builder = builder.secrets(Secrets::with_folder(common.secrets_dir.clone()));
    if let Some(encryption) = &globals.encryption {
        crate::base::encrypted::warn_for_commands(globals);
        builder = builder.encryption(encryption.clone());
    }
    if let Some(path) = &common.ledger {
        builder = builder.ledger(Ledger::open(path).map_err(|error| Failure::error(error.to_string()))?);
    }
    Ok(builder)
}

/// The first SIGTERM or Ctrl-C stops the worker in order, and the second one at once.
fn stop_signals() -> Result<Signals, Failure> {
    let (stop, forced) = (CancellationToken::new(), CancellationToken::new());
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(on_hangups(signal(SignalKind::hangup())?, stop.clone(), term::stdout_is_terminal() || term::stderr_is_terminal()));
    let tokens = [stop.clone(), forced.clone()];
    tokio::spawn(async move {
        for token in tokens {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            token.cancel();
        }
    });
    Ok(Signals { stop, forced })
}

/// In a terminal, SIGHUP means that the terminal was closed. Elsewhere, as under `nohup`, it must not stop the worker.
async fn on_hangups(mut hangup: Signal, stop: CancellationToken, has_terminal: bool) {
    while hangup.recv().await.is_some() {
        if has_terminal {
            tracing::info!(signal = "SIGHUP", "stops in order");
            stop.cancel();
        } else {
            tracing::info!(signal = "SIGHUP", "goes on: SIGTERM stops the worker");
        }
    }
}

/// Starts the log: readable text on a terminal, otherwise JSON. `QUORUS_LOG` sets the level.
fn start_log() {
    let filter = EnvFilter::try_from_env("QUORUS_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    // The report of a failed write would panic if the terminal was closed.
    let builder = tracing_subscriber::fmt().log_internal_errors(false).with_env_filter(filter).with_writer(std::io::stderr);
    let terminal = term::stderr_is_terminal();
    if terminal { builder.with_target(false).init() } else { builder.json().flatten_event(true).init() }
}

impl From<WorkerError> for Failure {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Invalid(message) => Self::usage(message),
            WorkerError::Endpoint(error) => error.into(),
            WorkerError::Refused(error) => {
                let failure = Self::new(error.exit_code(), format!("the node refused the worker: {error}"));
                failure.hint(unusable_credential(&error.reason).unwrap_or_default())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_name_begins_as_the_key_demands() {
        let name = |prefix| with_prefix(prefix, "vm-1".to_owned());
        assert_eq!(["", "vm", "builders", "builders-"].map(name), ["vm-1", "vm-1", "builders-vm-1", "builders-vm-1"]);
    }
}
