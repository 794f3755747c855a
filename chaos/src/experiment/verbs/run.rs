//! `quorus-chaos run`: carries out a whole game day.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use quorus_chaos_base::process::installed;
use quorus_check::record::{OwnRuns, folder::Folder};
use quorus_text::shell_word;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use super::super::{
    activity::Dry,
    day::{
        collect::{self, About},
        rate::Given,
        show::Show,
        stages::Day,
        target::Target,
        tools::Tools,
    },
    game_day::{GameDay, Load},
    journal::now,
    library,
    model::{Experiment, HypothesisStrategy, RollbackStrategy},
    player::{Options, Stops},
    read,
    scope::{convert, plain},
};
use crate::{
    report::{self, material::Material, summary::Summary},
    stage::{
        network::{self, Network},
        versions,
    },
};

/// Exit code if nothing was proven.
const UNKNOWN: u8 = 2;

/// The command line of `run`.
#[derive(Debug, clap::Args)]
pub struct RunArgs {
    /// A file, or the name of a shipped experiment (see `list`)
    pub experiment: String,
    /// The cluster for the faults: stage (a new private cluster), stage:DIR, dev:DIR (a cluster of
    /// `quorusd dev`), HOST:PORT,… (your own cluster, with QUORUS_KEY and QUORUS_CA_FILE if it is secure), or none (only carries out the activities)
    #[arg(long, default_value = "stage")]
    pub target: Target,
    /// Folder for the results. Each game day gets a subfolder
    #[arg(long, default_value = "results")]
    pub results: PathBuf,
    /// Seed of all random choices: the workload, the targets of faults, and their times
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of runs of the workload [default: as the experiment says, or fewer at a lower rate]
    #[arg(long)]
    pub runs: Option<u64>,
    /// Started runs per second [default: as the experiment says, or fewer if the cluster is too slow for that]
    #[arg(long)]
    pub rate: Option<u64>,
    /// Mix of workflows [default: as the experiment says]
    #[arg(long, value_parser = ["small", "default", "heavy"])]
    pub mix: Option<String>,
    /// Number of nodes of a private stage [default: as the experiment says]
    #[arg(long)]
    pub nodes: Option<u64>,
    /// Network that connects the nodes of a private stage [default: as the experiment says]
    #[arg(long, value_enum)]
    pub network: Option<Network>,
    /// Programs with which single nodes of a private stage begin, such as the `quorusd` of an older
    /// release [default: as the experiment says, else the one beside this program]
    #[arg(long, value_delimiter = ',', value_parser = versions::parse, value_name = "NODE=PATH,...")]
    pub programs: Vec<(u64, PathBuf)>,
    /// Program and arguments of the workers of a private stage, separated by spaces. They must execute
    /// `chaos.work`, as the programs of the conformance suite do [default: as the experiment says, else
    /// `quorus-chaos worker`]
    #[arg(long, value_name = "COMMAND")]
    pub worker_command: Option<String>,
    /// Starts no workload, because another program provides one. Then there is no verdict, unless runs are selected
    #[arg(long)]
    pub no_workload: bool,
    /// Starts no workload, and judges your own runs that match this filter, as in `quorus runs list --filter`, and their child runs. An
    /// empty filter selects all runs of the namespace [default: as the experiment says; all runs if the target has addresses]
    #[arg(long, value_name = "FILTER")]
    pub runs_of: Option<String>,
    /// Namespace of your own runs
    #[arg(long, env = "QUORUS_NAMESPACE", default_value = "default", value_name = "NAME", hide_env_values = true)]
    pub namespace: String,
    /// Keeps a private stage running at the end
    #[arg(long)]
    pub keep: bool,
    /// Allows targets outside of this machine
    #[arg(long)]
    pub allow_remote: bool,
    /// Also writes the journal to this file
    #[arg(long)]
    pub journal_path: Option<PathBuf>,
    /// Dry run that leaves out probes, actions, activities (both of them) or pause
    #[arg(long, num_args = 0..=1, default_missing_value = "activities")]
    pub dry: Option<Dry>,
    /// When rollbacks are carried out [default: as the experiment says]
    #[arg(long)]
    pub rollback_strategy: Option<RollbackStrategy>,
    /// When the hypothesis is tested [default: as the experiment says]
    #[arg(long)]
    pub hypothesis_strategy: Option<HypothesisStrategy>,
    /// Seconds between two tests of the hypothesis during the method
    #[arg(long, default_value_t = 1.0)]
    pub hypothesis_frequency: f64,
    /// Ends the method at the first failed test of the hypothesis
    #[arg(long)]
    pub fail_fast: bool,
    /// Sets a configuration value: name=value, or name:type=value with the type str, int, float,
    /// bool or json
    #[arg(long = "var", value_parser = variable)]
    pub vars: Vec<(String, Value)>,
}

fn variable(text: &str) -> anyhow::Result<(String, Value)> {
    let (name, value) = text.split_once('=').with_context(|| format!("`{text}` is not name=value"))?;
    let (name, kind) = name.split_once(':').unwrap_or((name, ""));
    Ok((name.to_owned(), convert(value, kind)?))
}

/// Carries out a game day. The exit code is 0 if everything holds, 1 if an invariant is violated or
/// the hypothesis no longer holds after the method, and 2 if nothing was proven.
pub async fn run(args: RunArgs) -> anyhow::Result<ExitCode> {
    let entry = library::find(&args.experiment)?;
    let (experiment, findings) = read::read(&entry.text);
    anstream::eprint!("{}", findings.render(&entry.label()));
    let Some(mut experiment) = experiment else { bail!("{} can't be run; correct the errors above", entry.label()) };
    let day = &mut experiment.game_day;
    day.workload.runs = args.runs.unwrap_or(day.workload.runs);
    day.workload.rate = args.rate.unwrap_or(day.workload.rate);
    if let Some(mix) = &args.mix {
        day.workload.mix.clone_from(mix);
    }
    day.stage.nodes = args.nodes.unwrap_or(day.stage.nodes);
    day.stage.network = args.network.unwrap_or(day.stage.network);
    if !args.programs.is_empty() {
        day.stage.programs = versions::by_node(&args.programs, day.stage.nodes)?;
    }
    if let Some(command) = &args.worker_command {
        day.stage.worker_command.clone_from(command);
    }
    if !day.stage.worker_command.is_empty() && args.target != Target::Private {
        bail!("only a private stage starts workers with `{}`: leave out --target, or that command", day.stage.worker_command);
    }
    let own_runs = own_runs(&args, day)?;
    if args.target == Target::Private && !day.stage.flags.iter().any(|flag| flag.starts_with("--bin-dir")) {
        installed("quorusd").and(installed("quorus"))?;
    }
    if args.target == Target::Private && day.stage.network == Network::Namespaces && !network::is_inside() {
        match network::enter()? {}
    }
    let results = new_folder(&args.results, &entry.name)?;
    std::fs::write(results.file("experiment.json"), serde_json::to_vec_pretty(&experiment.raw)?).context("writing experiment.json")?;
    let this = std::env::current_exe().context("finding this program")?;
    let environment = vec![("QUORUS_CHAOS_SEED".to_owned(), args.seed.to_string())];
    let show = Arc::new(Show::new(false));
    show.part(&format!("{}: {}", entry.name, experiment.title));
    show.say(&format!("results: {}", results.path().display()));
    let mut about = About {
        experiment: entry.name.clone(),
        seed: args.seed,
        git_sha: collect::git_sha(),
        programs: collect::programs(&this, &experiment.game_day.stage.programs),
        processors: std::thread::available_parallelism().map_or(0, usize::from),
        kernel: std::fs::read_to_string("/proc/sys/kernel/osrelease").map(|text| text.trim().to_owned()).unwrap_or_default(),
        game_day: experiment.game_day.clone(),
        target: if args.target == Target::Private { String::new() } else { args.target.to_string() },
        no_workload: args.no_workload || own_runs.is_some() || args.target == Target::None || args.dry.is_some(),
        again: again(&args, None),
        begun: now(),
        ..About::default()
    };
    std::fs::write(results.file("git-sha"), format!("{}\n", about.git_sha)).context("writing git-sha")?;
    std::fs::write(results.file("seed"), format!("{}\n", args.seed)).context("writing seed")?;
    let stops = Stops::default();
    let signals = tokio::spawn(listen(stops.clone(), show.clone()));
    let day = Day {
        options: options(&args, &experiment, environment.clone()),
        experiment,
        target: args.target.clone(),
        allow_remote: args.allow_remote,
        no_workload: args.no_workload,
        own_runs,
        given: Given { rate: args.rate.is_some(), runs: args.runs.is_some() },
        keep: args.keep,
        results: results.clone(),
        about: about.clone(),
        tools: Tools { program: this, environment },
        stops,
        show: show.clone(),
    };
    let outcome = day.hold().await;
    signals.abort();
    if let Some(journal) = &outcome.journal {
        results.write_json("journal.json", journal)?;
        results.seal(["journal.json".to_owned()])?;
        if journal.deviated && outcome.judgement.is_some() {
            quorus_check::recheck::judge_folder(&results)?;
        }
        if let Some(path) = &args.journal_path {
            std::fs::write(path, serde_json::to_vec_pretty(journal)?).with_context(|| format!("writing {}", path.display()))?;
        }
    }
    results.write_lines("harness.jsonl", &outcome.harness_errors)?;
    if let Some(choice) = outcome.choice {
        about.again = again(&args, Some(&choice.load));
        about.game_day.workload = choice.load.clone();
        about.choice = Some(choice);
    }
    about.seconds = show.elapsed().as_secs_f64();
    about.lines = show.lines();
    results.write_json("about.json", &about)?;
    let material = Material::read(results.path())?;
    let summary = Summary::of(&material);
    show.summary(&summary);
    match report::write(results.path(), &material, &summary) {
        Ok(path) => show.say(&format!("report: {}", path.display())),
        Err(error) => show.warn(&format!("no report: {error:#}")),
    }
    Ok(ExitCode::from(match summary.verdict {
        "valid" | "none" => 0,
        "violated" | "deviated" => 1,
        _ => UNKNOWN,
    }))
}

/// The runs that are judged instead of a workload, if any. Fails if the flags contradict that.
fn own_runs(args: &RunArgs, day: &GameDay) -> anyhow::Result<Option<OwnRuns>> {
    let filter = args.runs_of.as_ref().or(day.runs_of.as_ref());
    if filter.is_none() && (args.no_workload || !matches!(args.target, Target::Addresses(_))) {
        return Ok(None);
    }
    if filter.is_some() && args.target == Target::Private {
        bail!("this game day judges your own runs, and a new private cluster has none; name your cluster with --target ADDRESSES");
    }
    if args.runs.is_some() || args.rate.is_some() || args.mix.is_some() {
        bail!("this game day judges your own runs, and starts no workload; leave out --runs, --rate and --mix");
    }
    let (namespace, safe_to_repeat) = (args.namespace.clone(), day.safe_to_repeat.clone());
    Ok(Some(OwnRuns { namespace, filter: filter.cloned().unwrap_or_default(), safe_to_repeat, began_us: 0 }))
}

fn options(args: &RunArgs, experiment: &Experiment, environment: Vec<(String, String)>) -> Options {
    Options {
        rollbacks: args.rollback_strategy.or(experiment.rollback_strategy).unwrap_or(RollbackStrategy::Default),
        hypothesis: args.hypothesis_strategy.or(experiment.hypothesis_strategy).unwrap_or(HypothesisStrategy::Default),
        frequency: Duration::from_secs_f64(args.hypothesis_frequency.clamp(0.05, 3600.0)),
        fail_fast: args.fail_fast,
        dry: args.dry,
        vars: args.vars.iter().cloned().collect::<BTreeMap<_, _>>(),
        environment,
    }
}

/// Creates the folder `results/<experiment>/<utc>`. A second game day in the same second gets a
/// number.
fn new_folder(results: &std::path::Path, name: &str) -> anyhow::Result<Folder> {
    let at = chrono::Utc::now().format("%Y-%m-%dT%H-%M-%SZ").to_string();
    let parent = results.join(name);
    let path =
        (0..).map(|number| if number == 0 { parent.join(&at) } else { parent.join(format!("{at}-{number}")) }).find(|path| !path.exists());
    let path = path.with_context(|| format!("finding a free name in {}", parent.display()))?;
    Folder::create(std::path::absolute(path)?)
}

/// The command line that repeats the game day. `chosen` is the workload, if a measurement has decided it.
fn again(args: &RunArgs, chosen: Option<&Load>) -> String {
    let (runs, rate) = chosen.map_or((args.runs, args.rate), |load| (Some(load.runs), Some(load.rate)));
    let mut line = format!("quorus-chaos run {} --seed {}", args.experiment, args.seed);
    let target = (args.target != Target::Private).then(|| args.target.to_string());
    let namespace = (args.namespace != "default").then(|| args.namespace.clone());
    for (name, value) in [("target", target), ("runs-of", args.runs_of.clone()), ("namespace", namespace)] {
        if let Some(value) = value {
            line.push_str(&format!(" --{name} {}", shell_word(&value)));
        }
    }
    for (name, is_set) in [(" --allow-remote", args.allow_remote), (" --no-workload", args.no_workload)] {
        if is_set {
            line.push_str(name);
        }
    }
    for (name, value) in [("runs", runs), ("rate", rate), ("nodes", args.nodes)] {
        if let Some(value) = value {
            line.push_str(&format!(" --{name} {value}"));
        }
    }
    if args.network == Some(Network::Namespaces) {
        line.push_str(" --network namespaces");
    }
    if !args.programs.is_empty() {
        line.push_str(&format!(" --programs {}", versions::flag(&args.programs.iter().cloned().collect())));
    }
    if let Some(command) = &args.worker_command {
        line.push_str(&format!(" --worker-command '{command}'"));
    }
    if let Some(mix) = &args.mix {
        line.push_str(&format!(" --mix {mix}"));
    }
    for (name, value) in &args.vars {
        line.push_str(&format!(" --var {}", shell_word(&format!("{name}={}", plain(value)))));
    }
    line
}

/// The first Ctrl-C ends the method, the second one also the rollbacks.
async fn listen(stops: Stops, show: Arc<Show>) {
    let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) else { return };
    for stop in [&stops.method, &stops.rollbacks] {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        show.bad("interrupted: ending in order; once more to leave the rest out");
        stop.cancel();
    }
}
