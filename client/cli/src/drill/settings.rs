//! The settings of a drill: those of the file beside the workflow, and the flags, which come first.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::Deserialize;
use serde_json::Value;

use super::trials::Selection;
use crate::{
    base::{
        Failure,
        args::{duration, json_text},
        input::{Input, InputArgs},
        read,
    },
    trial::local::LocalArgs,
};

const MAX_WAIT: Duration = Duration::from_secs(1);
const SAMPLES: u16 = 2;
/// The end of the name of a file with settings, without the extension.
const SUFFIX: &str = ".drill";

const EXAMPLES: &str = "\
The steps are really executed, about five runs for each step. Use it only with test systems.
For each step, the drill tries a repetition, a failure before and after its effect, a cancellation, and a repeated undo.
It compares what --observe prints with a clean run, or with the state before it.
The flags can be in a file beside the workflow, such as order.drill.yaml.

Exit codes: 0 valid, 1 violated or an error, 2 wrong usage, 3 unknown.

Examples:
  quorus drill order.yaml --input n=1 --reset ./reset.sh --observe ./balances.sh
  quorus drill order.yaml --worker 'python3 worker.py' --allow-host localhost --junit drill.xml
  quorus drill order.yaml --only repeat:charge";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// Files or folders with the workflow and those that it starts
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Command that prints the state of the test systems
    #[arg(long, value_name = "COMMAND")]
    observe: Option<String>,
    /// Command that restores the state of the test systems before each run
    #[arg(long, value_name = "COMMAND")]
    reset: Option<String>,
    /// Command that succeeds if no effect of a run is left; replaces the comparison after an undo that leaves traces
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Command that starts a worker of yours, which finds the node in QUORUS_ENDPOINTS; may be repeated
    #[arg(long, value_name = "COMMAND")]
    worker: Vec<String>,
    /// A host that `http`, `gate` and `emit` steps may call; may be repeated [default: none]
    #[arg(long, value_name = "HOST")]
    allow_host: Vec<String>,
    /// The workflow to start [default: the one that no other one starts]
    #[arg(long, short, value_name = "NAME")]
    workflow: Option<String>,
    #[command(flatten)]
    input: InputArgs,
    /// Give every approval that a run asks for
    #[arg(long)]
    approve: bool,
    /// Send this signal when a step waits for it; may be repeated
    #[arg(long, value_name = "NAME[=JSON]")]
    signal: Vec<String>,
    /// Longer waits, pauses and intervals are shortened to this [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_wait: Option<Duration>,
    /// How many executions of a step in a loop are tried [default: 2, the first and the last]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    samples: Option<u16>,
    /// Try only this step, fault or trial, such as charge, repeat or repeat:charge; may be repeated
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Leave this step, fault or trial out; may be repeated
    #[arg(long, value_name = "NAME")]
    skip: Vec<String>,
    /// Time limit of a run, and of each command [default: 10m; for a run with a fault, ten times that of the clean run, at least 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    run_timeout: Option<Duration>,
    /// File with the settings [default: NAME.drill.yaml beside the first PATH, or in that folder]
    #[arg(long, value_name = "FILE")]
    settings: Option<PathBuf>,
    /// Also write the results to this file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    #[command(flatten)]
    local: LocalArgs,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    files: Vec<String>,
    workdir: Option<String>,
    workflow: Option<String>,
    input: Option<Value>,
    input_file: Option<String>,
    observe: Option<String>,
    reset: Option<String>,
    check: Option<String>,
    workers: Vec<String>,
    allow_hosts: Vec<String>,
    approve: bool,
    signals: Vec<Signal>,
    max_wait: Option<String>,
    samples: Option<std::num::NonZeroU16>,
    skip: Vec<String>,
    run_timeout: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Signal {
    name: String,
    payload: Option<Value>,
}

#[derive(Debug)]
pub(super) struct Settings {
    /// The file that was read.
    pub(super) file: Option<PathBuf>,
    /// The folder in which all commands run.
    workdir: Option<PathBuf>,
    pub(super) paths: Vec<String>,
    pub(super) workflow: Option<String>,
    pub(super) input: Input,
    pub(super) observe: String,
    pub(super) reset: String,
    pub(super) check: Option<String>,
    pub(super) workers: Vec<String>,
    pub(super) hosts: Vec<String>,
    pub(super) approve: bool,
    /// In the form of `--signal`.
    pub(super) signals: Vec<String>,
    pub(super) max_wait: Duration,
    pub(super) selection: Selection,
    pub(super) run_timeout: Option<Duration>,
    /// An absolute path.
    pub(super) junit: Option<PathBuf>,
}

impl Settings {
    pub(super) fn read(mut args: Args) -> Result<(Self, LocalArgs), Failure> {
        let first = PathBuf::from(&args.paths[0]);
        if args.paths.iter().any(|path| path == "-") || args.input.reads_stdin() {
            return Err(Failure::usage("a drill reads nothing from stdin, so that a command can repeat each trial").hint("name a file"));
        }
        let path = match args.settings.take() {
            Some(path) => Some(path),
            None if is_settings(&first) => Some(first.clone()),
            None => beside(&first)?,
        };
        if is_settings(&first) {
            args.paths[0] = workflow_of(&first).display().to_string();
        }
        let file = path.as_deref().map(File::read).transpose()?.unwrap_or_default();
        let name = path.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        let relative = |given: &String| path.as_deref().unwrap_or(&first).with_file_name("").join(given);
        let time = |field: &str, text: Option<String>| {
            text.map(|text| duration(&text).map_err(|why| Failure::usage(format!("{name}: `{field}`: {why}")))).transpose()
        };
        let required = |flag: &str, purpose: &str, command: Option<String>| {
            command.filter(|command| !command.trim().is_empty()).ok_or_else(|| {
                let hint = format!("give `--{flag} COMMAND`, or `{flag}:` in NAME.drill.yaml beside the workflow");
                Failure::usage(format!("a drill needs a command that {purpose}")).hint(hint)
            })
        };
        let whole = match (&file.input, &file.input_file) {
            (Some(_), Some(_)) => return Err(Failure::usage(format!("{name}: give either `input` or `input_file`"))),
            (None, Some(given)) => Some(json_text("input_file", &format!("@{}", relative(given).display()))?),
            (input, None) => input.as_ref().map(Value::to_string),
        };
        // A file may be named twice, or be in a named folder.
        let is_named = |file: &PathBuf| args.paths.iter().any(|path| is_within(file, Path::new(path)));
        let further: Vec<String> =
            file.files.iter().map(relative).filter(|file| !is_named(file)).map(|file| file.display().to_string()).collect();
        let signal = |Signal { name, payload }| payload.map_or_else(|| name.clone(), |payload| format!("{name}={payload}"));
        let or = |flags: Vec<String>, of_file: Vec<String>| if flags.is_empty() { of_file } else { flags };
        let hosts = or(args.allow_host, file.allow_hosts);
        hosts.iter().try_for_each(|host| check_host(host))?;
        let junit = args.junit.map(|path| writable(&path)).transpose()?;
        let settings = Self {
            workdir: path.as_ref().map(|_| relative(&file.workdir.unwrap_or_else(|| ".".to_owned()))),
            paths: [args.paths, further].concat(),
            workflow: args.workflow.or(file.workflow),
            input: args.input.read()?.or(whole),
            observe: required("observe", "prints the state of the test systems", args.observe.or(file.observe))?,
            reset: required("reset", "restores the state of the test systems", args.reset.or(file.reset))?,
            check: args.check.or(file.check),
            workers: or(args.worker, file.workers),
            hosts,
            approve: args.approve || file.approve,
            signals: or(args.signal, file.signals.into_iter().map(signal).collect()),
            max_wait: args.max_wait.or(time("max_wait", file.max_wait)?).unwrap_or(MAX_WAIT).max(Duration::from_millis(1)),
            selection: Selection {
                samples: args.samples.or(file.samples.map(Into::into)).unwrap_or(SAMPLES).into(),
                only: args.only,
                skip: [args.skip, file.skip].concat(),
            },
            run_timeout: args.run_timeout.or(time("run_timeout", file.run_timeout)?),
            junit,
            file: path,
        };
        Ok((settings, args.local))
    }

    /// Changes to the folder in which all commands run. The paths of flags keep their meaning.
    pub(super) fn enter_folder(&self, local: &mut LocalArgs) -> Result<(), Failure> {
        let Some(folder) = &self.workdir else { return Ok(()) };
        let engine = local.engine.as_mut().filter(|engine| engine.components().count() > 1);
        for path in [local.secrets_dir.as_mut(), local.profiles.as_mut(), engine].into_iter().flatten() {
            *path = std::path::absolute(&*path)?;
        }
        std::env::set_current_dir(folder).map_err(|error| Failure::error(format!("can't change to {}: {error}", folder.display())))
    }
}

impl File {
    fn read(path: &Path) -> Result<Self, Failure> {
        let wrong = |why: String| Failure::usage(format!("{}: {why}", path.display()));
        let file: Self = read::yaml(&read::yaml_file(path)?).map_err(|error| wrong(read::yaml_mistake(&error)))?;
        if file.api_version != quorus_language::API_VERSION || file.kind != "Drill" {
            return Err(wrong(format!("expected `api_version: {}` and `kind: Drill`", quorus_language::API_VERSION)));
        }
        Ok(file)
    }
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

fn is_settings(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    stem(path).to_lowercase().ends_with(SUFFIX) && matches!(extension.as_str(), "yaml" | "yml" | "json")
}

/// `x.yaml` for `x.drill.yaml`, or `x.yml` if only that exists.
fn workflow_of(settings: &Path) -> PathBuf {
    let name = stem(Path::new(&stem(settings)));
    let files = ["yaml", "yml", "json"].map(|extension| settings.with_file_name(format!("{name}.{extension}")));
    files.iter().find(|file| file.exists()).unwrap_or(&files[0]).clone()
}

/// The file with the settings for a workflow's file, or the only one in a folder.
fn beside(path: &Path) -> Result<Option<PathBuf>, Failure> {
    let folder = if path.is_dir() { path.to_owned() } else { path.with_file_name("") };
    let entries = std::fs::read_dir(Path::new(".").join(&folder)).into_iter().flatten().flatten();
    let belongs = |file: &PathBuf| is_settings(file) && (path.is_dir() || stem(Path::new(&stem(file))) == stem(path));
    let mut found: Vec<PathBuf> = entries.map(|entry| folder.join(entry.file_name())).filter(belongs).collect();
    found.sort();
    if found.len() > 1 {
        let names: Vec<String> = found.iter().map(|file| file.display().to_string()).collect();
        return Err(
            Failure::usage("there are several files with settings").hint(format!("choose one with --settings: {}", names.join(", ")))
        );
    }
    Ok(found.pop())
}

fn is_within(file: &Path, named: &Path) -> bool {
    matches!((file.canonicalize(), named.canonicalize()), (Ok(file), Ok(named)) if file.starts_with(&named))
}

fn check_host(host: &str) -> Result<(), Failure> {
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || matches!(c, '.' | '-' | '_'));
    if is_name || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    Err(Failure::usage(format!("`{host}` is no host")).hint("write one name or address without a port, such as localhost or 10.0.0.7"))
}

/// Tries the path now, and removes the file: after the drill, a wrong path would lose its result, and an old file would pass for its result.
fn writable(path: &Path) -> Result<PathBuf, Failure> {
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(path, ""));
    // A device such as /dev/stdout stays.
    let created = created.and_then(|()| if path.symlink_metadata()?.is_file() { std::fs::remove_file(path) } else { Ok(()) });
    created.and_then(|_| std::path::absolute(path)).map_err(|error| Failure::usage(format!("--junit {}: {error}", path.display())))
}
