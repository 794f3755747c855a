//! `quorus worker container` and `quorus worker pod`, and the two commands that they start themselves.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use data_encoding::HEXLOWER;
use quorus_executors::container::{
    self, Containers, EngineSettings, Extras, ImagePattern, PodSettings, PodTemplate, Profiles, Pull, Rules, RunVolumes, Settings,
    Transfer, WorkerState, run_option,
};
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use super::{Common, Signals};
use crate::{
    base::{Failure, Globals, args::duration, client, read},
    output::term,
    runs::files::StorageArgs,
};

/// A claim on a pod is renewed five times in this time.
const ORPHAN_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// What both commands have.
#[derive(Debug, clap::Args)]
struct Both {
    /// Images that steps may use: a name for all its tags, a pattern such as registry.example.org/team/*, or *; may be repeated
    #[arg(long, required = true, value_name = "PATTERN")]
    allow_image: Vec<ImagePattern>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    files: StorageArgs,
    /// The most cores that a step may ask for, and what it gets if it does not ask [default: no limit]
    #[arg(long, value_name = "CORES", value_parser = cpu)]
    max_cpu: Option<u64>,
    /// The most memory that a step may ask for, and what it gets if it does not ask [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = memory)]
    max_memory: Option<u64>,
    /// Folder with a file for each profile that steps may name: volumes, account, Secrets, placement, GPUs
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,
    /// Let the steps of a run share a volume, which is deleted after the run
    #[arg(long)]
    run_volumes: bool,
    /// How long the volume of a run that has not succeeded is kept for a retry
    #[arg(long, default_value = "24h", value_name = "DURATION", value_parser = duration, requires = "run_volumes")]
    keep_volumes: Duration,
    /// How long a step may wait for its image, or for room in Kubernetes
    #[arg(long, default_value = "10m", value_name = "DURATION", value_parser = duration)]
    start_timeout: Duration,
    /// Folder by which the worker finds its containers after a restart [default: one below $STATE_DIRECTORY or
    /// ~/.local/state/quorus]
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,
    /// When the worker is stopped, end at once and leave the containers to its successor. They are removed if none comes
    #[arg(long, conflicts_with = "shutdown_grace")]
    keep_running: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ContainerArgs {
    #[command(flatten)]
    both: Both,
    /// podman, docker, or the path of one of them [default: podman if it is installed, else docker]
    #[arg(long, value_name = "PROGRAM")]
    engine: Option<PathBuf>,
    /// When images are pulled
    #[arg(long, value_enum, default_value = "missing", value_name = "WHEN")]
    pull: Pull,
    /// An option of `podman run` or `docker run` for all containers, as in --run-option=--network=none; may be repeated
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true, value_parser = run_option)]
    run_option: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PodArgs {
    #[command(flatten)]
    both: Both,
    /// Context of the kubeconfig [default: the current one, or the service account]
    #[arg(long, value_name = "NAME")]
    kube_context: Option<String>,
    /// Namespace of Kubernetes for the pods [default: that of the context]
    #[arg(long, value_name = "NAME")]
    kube_namespace: Option<String>,
    /// A Pod with what all pods get: volumes, service account, node selector, privileges
    #[arg(long, value_name = "FILE")]
    template: Option<PathBuf>,
    /// Let no profile replace the node selector or the node name of the template
    #[arg(long, requires = "template")]
    strict_placement: bool,
    /// An image with this version of `quorus`, with which pods copy their files and read their results
    #[arg(long, value_name = "IMAGE")]
    files_image: Option<String>,
    /// A Secret with the variables AWS_* for these copies; steps don't get them
    #[arg(long, value_name = "NAME")]
    files_secret: Option<String>,
    /// How long a pod goes on without a worker; keep it above the lease of the cluster, so that the next attempt adopts the pod
    #[arg(long, default_value = "50s", value_name = "DURATION", value_parser = duration)]
    orphan_timeout: Duration,
    /// Size of the volume of a run
    #[arg(long, default_value = "10GiB", value_name = "SIZE", value_parser = size, requires = "run_volumes")]
    volume_size: u64,
    /// Storage class of these volumes [default: that of Kubernetes]
    #[arg(long, value_name = "NAME", requires = "run_volumes")]
    volume_class: Option<String>,
    /// Ask for volumes that several machines can mount (ReadWriteMany) [default: the steps of a run share a machine]
    #[arg(long, requires = "run_volumes")]
    shared_volumes: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct GuardArgs {
    engine: PathBuf,
    state: PathBuf,
}

#[derive(Debug, clap::Args)]
pub(crate) struct TransferArgs {
    #[arg(value_parser = ["fetch", "store", "keep"])]
    direction: String,
    file: PathBuf,
}

fn cpu(text: &str) -> Result<u64, String> {
    quorus_engine::container_cpu(text).ok_or_else(|| "expected a number of cores, such as 2 or 0.5".to_owned())
}

fn memory(text: &str) -> Result<u64, String> {
    quorus_engine::container_memory(text).ok_or_else(|| "expected a size of at least 6MiB, such as 512MiB or 4GiB".to_owned())
}

fn size(text: &str) -> Result<u64, String> {
    let tebibytes =
        text.trim_end_matches('B').strip_suffix("Ti").and_then(|number| number.trim().parse::<u64>().ok()?.checked_mul(1 << 40));
    tebibytes.map_or_else(|| memory(text), Ok)
}

pub(super) async fn run_containers(args: ContainerArgs, globals: &Globals, signals: Signals) -> Result<(), Failure> {
    let (state, settings) = args.both.open("container", globals)?;
    let program = engine(args.engine)?;
    let engine = EngineSettings { program: program.clone(), pull: args.pull, options: args.run_option };
    let containers = Containers::of_engine_with(settings, engine, args.both.extras()?).await.map_err(Failure::error)?;
    let guard = GuardArgs { engine: program, state: state.folder().to_owned() };
    tokio::select! {
        biased;
        failure = keep_guard(&guard) => Err(failure),
        result = args.both.serve(containers, state, globals, signals) => result,
    }
}

pub(super) async fn run_pods(args: PodArgs, globals: &Globals, signals: Signals) -> Result<(), Failure> {
    if args.orphan_timeout < ORPHAN_TIMEOUT_MIN {
        return Err(Failure::usage(format!("--orphan-timeout must be at least {}s", ORPHAN_TIMEOUT_MIN.as_secs())));
    }
    let mut template = match &args.template {
        Some(path) => read::yaml_file(path)?.parse().map_err(|why: String| Failure::usage(format!("{}: {why}", path.display())))?,
        None => PodTemplate::default(),
    };
    if args.strict_placement {
        template.require_placement();
    }
    let mut extras = args.both.extras()?;
    if let Some(volumes) = &mut extras.volumes {
        (volumes.size, volumes.class, volumes.is_shared) = (args.volume_size, args.volume_class, args.shared_volumes);
    }
    let (state, settings) = args.both.open("pod", globals)?;
    let pods = PodSettings {
        context: args.kube_context,
        namespace: args.kube_namespace,
        template,
        files_image: args.files_image,
        files_secret: args.files_secret,
        orphan_timeout: args.orphan_timeout,
    };
    let Some(containers) = signals.stop.run_until_cancelled(Containers::of_kubernetes_with(settings, pods, extras)).await else {
        return Ok(());
    };
    args.both.serve(containers.map_err(Failure::error)?, state, globals, signals).await
}

impl Both {
    fn extras(&self) -> Result<Extras, Failure> {
        let volumes = self.run_volumes.then_some(RunVolumes { keep: self.keep_volumes, size: 0, class: None, is_shared: false });
        Ok(Extras { profiles: self.profiles.as_deref().map(read_profiles).transpose()?.unwrap_or_default(), volumes })
    }

    fn open(&self, kind: &str, globals: &Globals) -> Result<(WorkerState, Settings), Failure> {
        let storage = self.files.open()?;
        let state = match &self.state {
            Some(folder) => open_state(folder)?.ok_or_else(|| {
                Failure::usage(format!("another worker uses {}", folder.display())).hint("give each worker a `--state` of its own")
            })?,
            None => default_state(kind, &format!("{:?}", (&globals.endpoints, &self.common.queue, &self.common.name)))?,
        };
        let rules = Rules { images: self.allow_image.clone(), cpu_max: self.max_cpu, memory_max: self.max_memory };
        let settings = Settings { rules, storage, start_timeout: self.start_timeout, state: state.folder().to_owned() };
        Ok((state, settings))
    }

    async fn serve(self, containers: Containers, state: WorkerState, globals: &Globals, signals: Signals) -> Result<(), Failure> {
        tracing::info!(state = %state.folder().display(), "the worker keeps its state in this folder");
        let earlier_name = state.name().map(str::to_owned);
        let executor = containers.clone();
        let builder = super::builder(&self.common, globals, "default")?;
        let builder = builder.state(state).register(container::TASK_TYPE, move |context| executor.clone().execute(context));
        let (stop, keeps) = (signals.stop.clone(), self.keep_running);
        // The client would report an outage outside of the log, so it is quiet.
        let cluster = client::connect(&Globals { quiet: true, ..globals.clone() })?;
        let result = tokio::select! {
            biased;
            () = stop.cancelled(), if keeps => None,
            result = super::serve(builder, &self.common, earlier_name, globals, signals) => Some(result),
            never = containers.maintain_with(&cluster) => match never {},
        };
        let Some(result) = result else {
            containers.leave_all().await;
            tracing::info!("worker stopped, and its containers go on");
            return Ok(());
        };
        if self.common.attached {
            containers.remove_all_with_volumes().await
        } else {
            containers.remove_all().await
        }
        result
    }
}

/// Reads the files of YAML or JSON in a folder. Hidden ones are skipped, which the volume of a ConfigMap has.
fn read_profiles(folder: &Path) -> Result<Profiles, Failure> {
    let wrong = |path: &Path, why: String| Failure::usage(format!("--profiles {}: {why}", path.display()));
    let mut profiles = Profiles::default();
    for entry in std::fs::read_dir(folder).map_err(|error| wrong(folder, error.to_string()))? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let is_profile =
            path.extension().is_some_and(|ending| ["yaml", "yml", "json"].iter().any(|known| ending.eq_ignore_ascii_case(known)));
        if is_profile && !name.starts_with('.') {
            let profile = read::yaml_file(&path)?.parse().map_err(|why| wrong(&path, why))?;
            if profiles.0.insert(name.clone(), profile).is_some() {
                return Err(wrong(folder, format!("there are two files for the profile `{name}`")));
            }
        }
    }
    if profiles.0.is_empty() { Err(wrong(folder, "there is no file NAME.yaml".to_owned())) } else { Ok(profiles) }
}

fn open_state(folder: &Path) -> Result<Option<WorkerState>, Failure> {
    WorkerState::open(folder).map_err(|error| {
        Failure::error(format!("the worker can't keep its state in {}: {error}", folder.display()))
            .hint("`--state DIR` names another folder")
    })
}

/// The first free folder for workers of this description. So a worker that is started in the same way finds it again.
fn default_state(kind: &str, description: &str) -> Result<WorkerState, Failure> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let of_user = || variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state"))).map(|all| all.join("quorus"));
    let Some(parent) = variable("STATE_DIRECTORY").or_else(of_user) else {
        return Err(Failure::usage("the worker has no folder for its state, because HOME is not set").hint("name one with `--state DIR`"));
    };
    let hash = HEXLOWER.encode(&Sha256::digest(description.as_bytes())[..4]);
    let mut number = 1;
    loop {
        if let Some(state) = open_state(&parent.join(format!("{kind}-{hash}-{number}")))? {
            return Ok(state);
        }
        number += 1;
    }
}

pub(crate) fn engine(given: Option<PathBuf>) -> Result<PathBuf, Failure> {
    match given {
        // Some calls have another working folder.
        Some(path) if path.components().count() > 1 => Ok(std::path::absolute(path)?),
        Some(name) => Ok(name),
        None => {
            let path = std::env::var_os("PATH").unwrap_or_default();
            let found =
                ["podman", "docker"].into_iter().find(|name| std::env::split_paths(&path).any(|folder| folder.join(name).is_file()));
            let missing = || Failure::error("neither podman nor docker was found").hint("install one of them, or name it with `--engine`");
            found.map(PathBuf::from).ok_or_else(missing)
        }
    }
}

/// Starts the guard, and again whenever it was killed. Returns only if the first start fails.
async fn keep_guard(args: &GuardArgs) -> Failure {
    let program = std::env::current_exe().unwrap_or_else(|_| "quorus".into());
    let mut has_started = false;
    loop {
        let mut command = tokio::process::Command::new(&program);
        command.args(["worker", "guard"]).arg(&args.engine).arg(&args.state).stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
        match command.spawn() {
            Ok(mut guard) => {
                has_started = true;
                // The end of its input tells the guard that the worker has ended.
                let _input = guard.stdin.take();
                let status = guard.wait().await;
                tracing::warn!(?status, "the guard of the containers has ended, and is started again");
            }
            Err(error) if has_started => tracing::warn!(%error, "the guard of the containers can't be started"),
            Err(error) => return Failure::error(format!("the guard of the containers can't be started: {error}")),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The guard ignores the signals that stop a worker, because its work begins when the worker has ended.
pub(super) async fn guard(args: GuardArgs) {
    let worker_ended = CancellationToken::new();
    super::cancel_at_end_of_input(worker_ended.clone());
    container::guard(args.engine, &args.state, worker_ended).await;
}

pub(super) async fn transfer(args: TransferArgs, signals: Signals) -> Result<(), Failure> {
    let transfer: Transfer =
        serde_json::from_str(&read::file(&args.file)?).map_err(|error| Failure::usage(format!("{}: {error}", args.file.display())))?;
    if let Some(line) = (args.direction == "store").then(|| transfer.results()).flatten() {
        term::print(&format!("{line}\n"))?;
    }
    let result = match args.direction.as_str() {
        "fetch" => signals.stop.run_until_cancelled(transfer.fetch()).await,
        "store" => signals.stop.run_until_cancelled(transfer.store()).await,
        _ => {
            signals.stop.cancelled().await;
            Some(transfer.keep().await)
        }
    };
    let result = result.ok_or_else(|| Failure::error("stopped"))?;
    term::print(&format!("{}\n", serde_json::json!(result)))?;
    result.map(drop).map_err(Failure::from)
}
