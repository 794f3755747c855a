//! The commands `fault`, `heal`, `probe` and `nemesis`. Each writes JSON to standard output and
//! reports its success by the exit code, so that any tool can use them.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};
use quorus_chaos_base::{random::Rng, view::View};
use quorus_check::record::figure;

use super::{
    catalogue::{Bounds, KINDS, Kind, Parameter, Scope},
    measure::Meter,
    name::FaultName,
    nemesis::Nemesis,
    order::Order,
    overload::sustained::Sustained,
    probes::Question,
    select::{EXAMPLES, Known, Selector},
};
use crate::stage::{Target, target::TargetArgs};

/// Inject a fault
#[derive(Clone, Debug, clap::Args)]
pub struct FaultArgs {
    #[command(subcommand)]
    action: FaultAction,
}

/// The subcommands of `fault`: `list`, and one for each kind in the catalogue.
#[derive(Clone, Debug)]
enum FaultAction {
    List {
        json: bool,
    },
    Make {
        order: Order,
        target: TargetArgs,
        wait: bool,
        measure: Option<Measure>,
    },
    Sustain {
        order: Order,
        target: TargetArgs,
        sustained: Sustained,
    },
    /// Makes a fault, `again` more times, and measures what users notice of it.
    Pauses {
        order: Order,
        target: TargetArgs,
        again: u64,
    },
}

/// What is measured while a fault is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Measure {
    /// How many runs are started per second as load.
    starts_per_second: u64,
}

/// Heal faults before their time is over
#[derive(Clone, Debug, clap::Args)]
pub struct HealArgs {
    /// Id of the fault to heal [default: all]
    #[arg(long, conflicts_with = "all")]
    fault: Option<u64>,
    /// Heal all faults
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    target: TargetArgs,
}

/// Ask a question about the cluster; exit code 0 for yes, 1 for no
#[derive(Clone, Debug, clap::Args)]
pub struct ProbeArgs {
    #[command(subcommand)]
    question: Question,
    #[command(flatten)]
    target: GlobalTarget,
    /// Repeat the question until the answer is yes, at most for this time
    #[arg(long, default_value = "0s", value_parser = duration, global = true)]
    within: Duration,
    /// Also record the answer for the verdict of a game day: the figure NAME.no is 0 for yes and 1 for no
    #[arg(long, value_name = "NAME", value_parser = figure::measurement, global = true)]
    figure: Option<String>,
}

/// The flags of [`TargetArgs`], which are also accepted after the question.
#[derive(Clone, Debug, clap::Args)]
struct GlobalTarget {
    /// The cluster: stage:DIR (of `cluster up`), dev:DIR (of `quorusd dev`), or host:port,…
    #[arg(long, env = "QUORUS_CHAOS_TARGET", default_value = crate::stage::target::DEFAULT, value_name = "TARGET", global = true)]
    target: Target,
    /// Allow addresses outside of this machine
    #[arg(long, global = true)]
    allow_remote: bool,
}

/// Inject random faults, one after another, drawn from a seed
#[derive(Clone, Debug, clap::Args)]
pub struct NemesisArgs {
    /// Seed of all random choices
    #[arg(long)]
    seed: u64,
    /// Kinds of faults, separated by commas; `servers` are the kinds that need neither workers nor
    /// simulated disks, `disks` those that need simulated disks
    #[arg(long, default_value = "servers")]
    kinds: String,
    /// Average time from one fault to the next
    #[arg(long, default_value = "8s", value_parser = duration)]
    interval: Duration,
    /// End after this number of faults
    #[arg(long, required_unless_present = "duration")]
    count: Option<u64>,
    /// End after this time
    #[arg(long, value_parser = duration)]
    duration: Option<Duration>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs `fault`.
pub async fn fault(args: FaultArgs) -> anyhow::Result<ExitCode> {
    match args.action {
        FaultAction::List { json: true } => anstream::println!("{}", serde_json::to_string_pretty(KINDS)?),
        FaultAction::List { json: false } => anstream::print!("{}", table()),
        FaultAction::Sustain { order, target, sustained } => return sustained.run(&order, &target).await,
        FaultAction::Pauses { order, target, again } => match super::pauses::measure(order, &target, again).await {
            Ok(figures) => anstream::println!("{}", serde_json::to_string(&figures)?),
            Err(error) => return Ok(failed(&error)),
        },
        FaultAction::Make { mut order, target, wait, measure } => {
            let mut remote = target.remote().await?;
            let meter = match measure {
                Some(measure) => {
                    let nodes = target.nodes()?;
                    let all = nodes.iter().map(|(node, _)| *node).collect();
                    let known = Known { all, leaders: View::take(nodes).await.leaders(), ..Known::default() };
                    Some(Meter::start(&target, &measured_nodes(&mut order, &known)?, measure.starts_per_second).await?)
                }
                None => None,
            };
            let made = match remote.make(&order).await {
                Ok(made) => made,
                Err(error) => return Ok(failed(&error)),
            };
            anstream::println!("{}", serde_json::to_string(&made)?);
            if wait && made.for_ms.is_some() {
                // The fault is tied to the connection, so it is healed if this process ends now.
                tokio::select! {
                    ended = remote.wait(made.fault) => {
                        if let Err(error) = ended {
                            return Ok(failed(&error));
                        }
                    }
                    _ = tokio::signal::ctrl_c() => {
                        anstream::eprintln!("healing the fault");
                        return Ok(ExitCode::FAILURE);
                    }
                }
            }
            if let Some(meter) = meter {
                anstream::println!("{}", serde_json::to_string(&meter.finish(&made.kind).await?)?);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The nodes whose shards are measured. A join affects the shards of all nodes. The measurement begins before the fault,
/// so a leader is chosen here, and the order gets its number.
fn measured_nodes(order: &mut Order, known: &Known) -> anyhow::Result<Vec<u64>> {
    if order.kind == FaultName::Join.as_str() {
        return Ok(known.all.clone());
    }
    match order.target.as_deref().map(str::parse) {
        Some(Ok(Selector::These(nodes))) => Ok(nodes),
        Some(Ok(leader @ Selector::Leader(_))) => {
            let nodes = leader.choose(known, &mut Rng::new(order.seed))?;
            order.target = nodes.first().map(u64::to_string);
            Ok(nodes)
        }
        _ => {
            anstream::eprintln!("warning: no gap is measured for this target; to measure it, give --node a number or `leader`");
            Ok(Vec::new())
        }
    }
}

/// Runs `heal`.
pub async fn heal(args: HealArgs) -> anyhow::Result<ExitCode> {
    let mut remote = args.target.remote().await?;
    let healed = match args.fault {
        Some(fault) => remote.heal(fault).await.map(|made| vec![made]),
        None => remote.heal_all().await,
    };
    match healed {
        Ok(healed) => anstream::println!("{}", serde_json::to_string(&healed)?),
        Err(error) => return Ok(failed(&error)),
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `probe`.
pub async fn probe(args: ProbeArgs) -> anyhow::Result<ExitCode> {
    let target = TargetArgs { target: args.target.target, allow_remote: args.target.allow_remote };
    let answered = args.question.ask(&target, args.within).await.and_then(|answer| {
        args.figure.iter().try_for_each(|name| record(&target, name, answer.yes))?;
        Ok(answer)
    });
    match answered {
        Ok(answer) => {
            anstream::println!("{}", answer.value);
            Ok(if answer.yes { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Err(error) => Ok(failed(&error)),
    }
}

/// Adds an answer to the figures in the cluster's folder.
fn record(target: &TargetArgs, name: &str, yes: bool) -> anyhow::Result<()> {
    let folder = target.folder().context("--figure needs a cluster with a folder: --target stage:DIR or dev:DIR")?;
    figure::add(folder, [(format!("{name}.no"), u64::from(!yes))])
}

/// Runs `nemesis`.
pub async fn nemesis(args: NemesisArgs) -> anyhow::Result<ExitCode> {
    let target = if matches!(args.target.target, Target::Dev(_)) { "dev" } else { "stage" };
    let kinds = Nemesis::kinds_of(&args.kinds, target)?;
    let nemesis = Nemesis { seed: args.seed, kinds, interval: args.interval, count: args.count, duration: args.duration };
    let summary = tokio::select! {
        summary = nemesis.run(&args.target, |line| anstream::eprintln!("{line}")) => summary,
        // The fault in force is tied to the connection, which is dropped here.
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    match summary {
        Ok(summary) => {
            anstream::eprintln!("{summary}");
            anstream::println!("{}", serde_json::to_string(&summary)?);
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => Ok(failed(&error)),
    }
}

fn failed(error: &anyhow::Error) -> ExitCode {
    anstream::eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

fn table() -> String {
    let mut lines = vec![format!("{:<18} {:<17} {:<11} {:<10} WHAT", "KIND", "ON", "FOR", "NEEDS")];
    for kind in KINDS {
        let lasts = if kind.lasting { format!("{} s", kind.for_ms / 1000) } else { "an event".to_owned() };
        let needs = if kind.needs.contains(&"dev") { "any" } else { kind.needs.first().copied().unwrap_or_default() };
        lines.push(format!("{:<18} {:<17} {lasts:<11} {needs:<10} {}; undone: {}", kind.name, kind.target, kind.about, kind.undone));
        for parameter in kind.parameters {
            lines.push(format!("{:<59} --{} [{}] {}", "", parameter.name, parameter.default, parameter.about));
        }
    }
    lines.join("\n") + "\n"
}

/// Parses a duration such as `10s`, `250ms` or `2m`, as the workflow language does.
pub fn duration(text: &str) -> Result<Duration, String> {
    quorus_engine::parse_duration(text).map_err(|error| format!("{error}; {}", error.hint))
}

impl Subcommand for FaultAction {
    fn augment_subcommands(command: Command) -> Command {
        let json = Arg::new("json").long("json").action(clap::ArgAction::SetTrue).help("As JSON");
        let list = Command::new("list").about("List the faults").arg(json);
        KINDS
            .iter()
            .map(command_of)
            .fold(command.subcommand_required(true).arg_required_else_help(true).subcommand(list), Command::subcommand)
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        name == "list" || KINDS.iter().any(|kind| kind.name.as_str() == name)
    }
}

impl FromArgMatches for FaultAction {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (name, matches) = matches.subcommand().ok_or_else(|| clap::Error::new(clap::error::ErrorKind::MissingSubcommand))?;
        if name == "list" {
            return Ok(Self::List { json: matches.get_flag("json") });
        }
        let kind = Kind::of(name).map_err(|error| clap::Error::raw(clap::error::ErrorKind::InvalidSubcommand, format!("{error}\n")))?;
        let given = |parameter: &Parameter| Some((parameter.name.to_owned(), matches.get_one::<String>(parameter.name)?.clone()));
        let parameters: BTreeMap<String, String> = kind.parameters.iter().filter_map(given).collect();
        kind.settle(&parameters).map_err(|error| clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{error:#}\n")))?;
        let wait = matches.get_flag("wait");
        let order = Order {
            kind: name.to_owned(),
            target: matches.get_one::<String>("node").cloned(),
            for_ms: kind
                .lasting
                .then(|| matches.get_one::<Duration>("for"))
                .flatten()
                .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            seed: matches.get_one::<u64>("seed").copied().unwrap_or(1),
            parameters,
            allow_majority: matches.get_flag("allow-majority"),
            tied: wait,
        };
        if kind.name == FaultName::Overload
            && let Some(times) = matches.get_many::<u64>("times")
        {
            let sustained = Sustained { times: times.copied().collect(), judge: matches.get_flag("judge") };
            return Ok(Self::Sustain { order, target: TargetArgs::from_arg_matches(matches)?, sustained });
        }
        if kind.lasting && matches.get_flag("pauses") {
            let again = matches.get_one::<u64>("again").copied().unwrap_or(0);
            return Ok(Self::Pauses { order, target: TargetArgs::from_arg_matches(matches)?, again });
        }
        let starts_per_second = matches.get_one::<u64>("starts-per-second").copied().unwrap_or(0);
        let measure = matches.get_flag("measure").then_some(Measure { starts_per_second });
        Ok(Self::Make { order, target: TargetArgs::from_arg_matches(matches)?, wait, measure })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn command_of(kind: &'static Kind) -> Command {
    let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).action(clap::ArgAction::SetTrue).help(help);
    let of_regions = kind.scope == Scope::Regions;
    let aliases: &[&'static str] = if of_regions { &["region"] } else { &["worker", "on"] };
    let targets = if of_regions { "A region, such as eu".to_owned() } else { format!("Targets: {EXAMPLES}; a link: 1>3") };
    let who = format!("{targets} [default: {}]", kind.target);
    let mut command = Command::new(kind.name.as_str())
        .after_help(format!("Undone: {}.", kind.undone))
        .arg(Arg::new("node").long("node").visible_aliases(aliases.iter().copied()).value_name("WHO").help(who))
        .arg(
            Arg::new("seed")
                .long("seed")
                .value_parser(clap::value_parser!(u64))
                .value_name("N")
                .help("Seed of the random choices [default: 1]"),
        )
        .arg(flag("allow-majority", "Allow more targets than a minority of the nodes"))
        .arg(flag("wait", "Return when it is over, and undo it if this command is interrupted"))
        .arg(
            flag("measure", "Measure elections, copies of shards, and for how long shards of --node NUMBER or leader don't answer")
                .requires("wait"),
        )
        .arg(
            Arg::new("starts-per-second")
                .long("starts-per-second")
                .value_parser(clap::value_parser!(u64).range(1..=100_000))
                .value_name("N")
                .requires("measure")
                .help("Start this many small runs per second during the fault"),
        );
    if kind.lasting {
        let help = format!("How long, at most 10m [default: {} ms]", kind.for_ms);
        command = command.arg(Arg::new("for").long("for").value_parser(duration).value_name("TIME").help(help));
        let pauses = flag("pauses", "Measure how long starts, steps and timers pause; --node is leader, follower, a number or a region");
        let again = Arg::new("again").long("again").value_parser(clap::value_parser!(u64)).value_name("N").requires("pauses");
        command = command
            .arg(pauses.requires("wait").conflicts_with("measure"))
            .arg(again.help("Make the fault so many more times, on the same node"));
    }
    for parameter in kind.parameters {
        command = command.arg(argument_of(parameter));
    }
    if kind.name == FaultName::Overload {
        let times = Arg::new("times")
            .long("times")
            .value_parser(clap::value_parser!(u64).range(1..=20))
            .value_delimiter(',')
            .value_name("N,...")
            .conflicts_with_all(["count", "clients", "measure"])
            .help("Measure the capacity, offer these multiples of it, each for the time of --for, and print figures");
        let judge = flag("judge", "Judge the figures as the experiment `overload` does, and don't record them; exit code 1 if one fails");
        command = command.arg(times).arg(judge.requires("times").conflicts_with_all(["count", "clients", "measure"]));
    }
    // `augment_args` sets a description, which must be that of the fault.
    <TargetArgs as clap::Args>::augment_args(command).about(kind.about)
}

fn argument_of(parameter: &'static Parameter) -> Arg {
    let range = match parameter.bounds {
        Bounds::Number(least, most) => format!("{least} to {most}; "),
        Bounds::Word(words) => format!("{}; ", words.join(", ")),
        Bounds::Selector => String::new(),
    };
    Arg::new(parameter.name)
        .long(parameter.name)
        .value_name("VALUE")
        .help(format!("{} [{range}default: {}]", parameter.about, parameter.default))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: FaultArgs,
    }

    #[derive(Debug, Parser)]
    struct Probe {
        #[command(flatten)]
        args: ProbeArgs,
    }

    #[test]
    fn every_kind_is_a_command_with_its_own_flags() {
        use clap::CommandFactory as _;
        Line::command().debug_assert();
        Probe::command().debug_assert();
        let line = ["fault", "latency", "--delay-ms", "250", "--node", "1>3", "--for", "2m", "--seed", "9", "--target", "stage:x"];
        let FaultAction::Make { order, target, wait, measure } = Line::try_parse_from(line).unwrap().args.action else {
            panic!("not a fault")
        };
        assert_eq!((order.for_ms, order.seed, order.target.as_deref(), wait), (Some(120_000), 9, Some("1>3"), false));
        assert_eq!(measure, None);
        assert_eq!(order.parameters, BTreeMap::from([("delay-ms".to_owned(), "250".to_owned())]));
        assert_eq!(target.target, Target::Stage("x".into()));
        let line = ["fault", "region-lost", "--region", "eu", "--how", "cut"];
        let FaultAction::Make { order, .. } = Line::try_parse_from(line).unwrap().args.action else { panic!("not a fault") };
        assert_eq!(order.target.as_deref(), Some("eu"));
        let line = ["fault", "drain", "--node", "2,3", "--wait", "--measure", "--starts-per-second", "50"];
        let FaultAction::Make { order, measure, .. } = Line::try_parse_from(line).unwrap().args.action else { panic!("not a fault") };
        assert_eq!((order.target.as_deref(), measure), (Some("2,3"), Some(Measure { starts_per_second: 50 })));
        let line = ["fault", "overload", "--times", "2,5", "--for", "15s", "--judge"];
        let FaultAction::Sustain { order, sustained, .. } = Line::try_parse_from(line).unwrap().args.action else { panic!("a burst") };
        assert_eq!((order.for_ms, sustained), (Some(15_000), Sustained { times: vec![2, 5], judge: true }));
    }

    #[test]
    fn what_a_kind_does_not_know_is_refused_by_the_command_line() {
        for line in [
            &["fault", "kill", "--delay-ms", "1"][..],
            &["fault", "reset", "--for", "1s"],
            &["fault", "latency", "--delay-ms", "99999"],
            &["fault", "drain", "--measure"],
            &["fault", "overload", "--times", "2", "--count", "9"],
            &["fault", "overload", "--times", "0"],
            &["fault", "overload", "--judge"],
            &["fault", "sing"],
        ] {
            assert!(Line::try_parse_from(line).is_err(), "{line:?}");
        }
    }

    #[test]
    fn a_question_takes_the_target_before_and_after_itself() {
        for line in [["probe", "--target", "stage:x", "quiet"], ["probe", "quiet", "--target", "stage:x"]] {
            assert_eq!(Probe::try_parse_from(line).unwrap().args.target.target, Target::Stage("x".into()));
        }
    }

    #[test]
    fn an_answer_becomes_a_figure_of_the_cluster() {
        let line = ["probe", "leaders-home", "--figure", "home"];
        assert_eq!(Probe::try_parse_from(line).unwrap().args.figure.as_deref(), Some("home"));
        assert!(Probe::try_parse_from(["probe", "quiet", "--figure", "a.b"]).is_err());
        let folder = tempfile::tempdir().unwrap();
        let target = |target: Target| TargetArgs { target, allow_remote: false };
        let stage = target(Target::Stage(folder.path().to_owned()));
        for yes in [true, false] {
            record(&stage, "home", yes).unwrap();
        }
        let figures = figure::read(folder.path()).unwrap();
        assert_eq!(figures.iter().map(|one| (one.name.as_str(), one.value)).collect::<Vec<_>>(), [("home.no", 0), ("home.no", 1)]);
        let addresses = target(Target::Addresses(vec!["127.0.0.1:1".to_owned()]));
        assert!(record(&addresses, "home", true).unwrap_err().to_string().contains("stage:DIR"));
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1h 30m"), Ok(Duration::from_secs(5400)));
        for wrong in ["5", "s", "", "99999999999999999999s", "18446744073709551615m"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_fault_hits_the_nodes_that_are_measured() {
        let known = Known { all: vec![1, 2, 3], leaders: [(0, 1), (1, 2)].into(), ..Known::default() };
        for (named, nodes, hit) in [("leader", vec![2], "2"), ("leader:0", vec![1], "1"), ("node-2,3", vec![2, 3], "node-2,3")] {
            let line = Line::try_parse_from(["fault", "pause", "--node", named, "--wait", "--measure"]).unwrap();
            let FaultAction::Make { mut order, .. } = line.args.action else { panic!("not a fault") };
            assert_eq!(measured_nodes(&mut order, &known).unwrap(), nodes);
            assert_eq!(order.target.as_deref(), Some(hit));
        }
    }
}
