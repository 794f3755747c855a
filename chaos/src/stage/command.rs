//! The command `cluster`: starts, shows and stops a stage.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail};
use tokio::time::{Instant, sleep};

use super::{
    Card, DiskKind, Plan, Remote, Stage, TargetCluster,
    card::STAGE_CARD,
    dev::Dev,
    network::{self, Network},
    regions::{Places, REGION, Regions, RoundTrips},
    server::{self, Lifetime},
    target::TargetArgs,
    versions,
};
use crate::fault::FaultController;

/// How many nodes a stage has if nothing says it.
const NODES: u64 = 3;
/// How long the whole stage may take to start, also on a busy machine.
const UP_PATIENCE: Duration = Duration::from_secs(60);
/// How long a stage may take to stop, since its nodes shut down in order.
const DOWN_PATIENCE: Duration = Duration::from_secs(60);
/// How long the fault controller of a `quorusd dev` cluster stays without any request.
const KEEP_UNUSED: Duration = Duration::from_secs(60);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// A cluster for faults
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Verb {
    /// Start nodes and workers with a proxy on each link, and keep them until Ctrl-C
    Up(Box<UpArgs>),
    /// Stop a cluster that `up` started
    Down {
        /// Folder of the cluster [default: that of the stage in QUORUS_CHAOS_TARGET, else .quorus-stage]
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    /// Show which processes run, and which faults are in force
    Status {
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Run the fault controller for a cluster of `quorusd dev` (started when it is needed)
    #[command(hide = true)]
    Keep {
        /// Folder of the cluster
        #[arg(long)]
        dir: PathBuf,
    },
}

#[derive(Clone, Debug, clap::Args)]
struct UpArgs {
    /// Folder for data, logs, ledgers and the control socket
    #[arg(long, default_value = ".quorus-stage")]
    dir: PathBuf,
    /// Number of nodes [default: as many as --regions names, or 3]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: Option<u64>,
    /// Number of workers
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=64))]
    workers: u64,
    /// Number of tasks that each worker executes concurrently
    #[arg(long, default_value_t = 4)]
    concurrency: usize,
    /// Disks on which the nodes keep their data
    #[arg(long, default_value = "plain")]
    disks: DiskKind,
    /// Program and arguments of the workers, separated by spaces [default: quorus worker exec]. The
    /// program gets QUORUS_ENDPOINTS and --ledger FILE
    #[arg(long, value_name = "COMMAND")]
    worker_command: Option<String>,
    /// Folder with `quorusd` and `quorus` [default: that of this program]
    #[arg(long, env = "QUORUS_BIN_DIR", value_name = "DIR")]
    bin_dir: Option<PathBuf>,
    /// Programs with which single nodes begin, such as the `quorusd` of an older release [default:
    /// that of --bin-dir]. `fault upgrade` replaces them by the default
    #[arg(long, value_delimiter = ',', value_parser = versions::parse, value_name = "NODE=PATH,...")]
    programs: Vec<(u64, PathBuf)>,
    /// Network that connects the nodes
    #[arg(long, value_enum, default_value_t)]
    network: Network,
    /// Regions with their nodes, such as eu=1,2:us=3,4:ap=5. Nodes get the label `region` and the
    /// timing profile `region`, and messages to other regions are delayed
    #[arg(long, value_name = "REGION=NODE,...:...")]
    regions: Option<Regions>,
    /// Round trip between regions: 60ms for all, eu-us=80ms,eu-ap=200ms for single pairs, or both
    /// [default: 60ms]
    #[arg(long, value_name = "TIME")]
    rtt: Option<RoundTrips>,
    /// Region in which clients and workers stand [default: the first one]
    #[arg(long, value_name = "REGION")]
    workload_region: Option<String>,
    /// Seed of the proxies' random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Return when the cluster is ready; it runs until `down`
    #[arg(long)]
    detach: bool,
    /// Flags for each node, as `quorusd serve` takes them
    #[arg(last = true, value_name = "SERVE FLAGS")]
    flags: Vec<String>,
}

/// Runs the command.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.verb {
        Verb::Up(args) if args.network == Network::Namespaces && !network::is_inside() => match network::enter()? {},
        Verb::Up(args) if args.detach => detach(&args).await,
        Verb::Up(args) => up(*args).await,
        Verb::Down { dir } => {
            let of_target = || Some(PathBuf::from(std::env::var("QUORUS_CHAOS_TARGET").ok()?.strip_prefix("stage:")?));
            down(&dir.or_else(of_target).unwrap_or_else(|| ".quorus-stage".into())).await
        }
        Verb::Status { target } => {
            let report = target.remote().await?.report().await?;
            anstream::println!("{}", serde_json::to_string_pretty(&report)?);
            Ok(if report.ended_by_themselves.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Verb::Keep { dir } => {
            let dev = Dev::open(&dir)?;
            let folder = dev.folder().to_owned();
            let controller = FaultController::new(TargetCluster::Dev(dev))?;
            server::serve(&controller, &folder, Lifetime::WhileUsed(KEEP_UNUSED), say).await?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn up(args: UpArgs) -> anyhow::Result<ExitCode> {
    if let Ok(card) = Card::read(&args.dir)
        && Remote::connect(&card.socket).await.is_ok()
    {
        bail!("{} is up already (pid {}); stop it with: quorus-chaos cluster down --dir {0}", args.dir.display(), card.pid);
    }
    let regions = args.regions.unwrap_or_default();
    let nodes = args.nodes.unwrap_or(if regions.is_empty() { NODES } else { regions.count() });
    let plan = Plan {
        first_programs: versions::by_node(&args.programs, nodes)?,
        places: Places::new(regions, args.rtt.unwrap_or_default(), &args.workload_region.unwrap_or_default(), nodes)?,
        folder: args.dir,
        nodes,
        workers: args.workers,
        concurrency: args.concurrency,
        worker_command: args.worker_command.iter().flat_map(|command| command.split_whitespace()).map(str::to_owned).collect(),
        flags: args.flags,
        disks: args.disks,
        programs: args.bin_dir,
        network: args.network,
        seed: args.seed,
    };
    let stage = Stage::up(&plan, UP_PATIENCE).await?;
    let (folder, card) = (stage.folder().to_owned(), stage.card());
    let controller = FaultController::new(TargetCluster::Stage(Box::new(stage)))?;
    card.write(&folder)?;
    show(&card, &folder);
    let served = server::serve(&controller, &folder, Lifetime::UntilStopped, say).await;
    say("stopping the cluster");
    controller.down().await;
    // Removed last, because `cluster down` waits until this file is gone.
    let _ = fs::remove_file(folder.join(STAGE_CARD));
    served.map(|()| ExitCode::SUCCESS)
}

/// Starts the same command again as a background process, and waits until the stage is up.
async fn detach(args: &UpArgs) -> anyhow::Result<ExitCode> {
    fs::create_dir_all(&args.dir).with_context(|| format!("creating {}", args.dir.display()))?;
    let log_path = args.dir.join("stage.log");
    let log = fs::File::create(&log_path).with_context(|| format!("opening {}", log_path.display()))?;
    let before = Card::read(&args.dir).ok().map(|card| card.pid);
    let mut command = std::process::Command::new(std::env::current_exe().context("finding this program")?);
    command.args(std::env::args_os().skip(1).filter(|argument| argument != "--detach"));
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().context("starting the stage")?;
    let deadline = Instant::now() + UP_PATIENCE * 2;
    loop {
        if let Some(status) = child.try_wait()? {
            let text = fs::read_to_string(&log_path).unwrap_or_default();
            bail!("the stage did not come up ({status}): {}", text.trim_end());
        }
        if let Ok(card) = Card::read(&args.dir)
            && card.pid == child.id()
            && Some(card.pid) != before
            && Remote::connect(&card.socket).await.is_ok()
        {
            show(&card, &args.dir);
            return Ok(ExitCode::SUCCESS);
        }
        if Instant::now() > deadline {
            child.kill()?;
            bail!("the stage is not up after {} s; see {}", (UP_PATIENCE * 2).as_secs(), log_path.display());
        }
        sleep(LOOK_AGAIN).await;
    }
}

async fn down(folder: &Path) -> anyhow::Result<ExitCode> {
    let card = Card::read(folder)?;
    let Ok(mut remote) = Remote::connect(&card.socket).await else {
        // The owner of the stage was killed, and its child processes with it.
        fs::remove_file(folder.join(STAGE_CARD)).context("removing the card of the stage")?;
        say("the stage had stopped already");
        return Ok(ExitCode::SUCCESS);
    };
    remote.down().await?;
    let deadline = Instant::now() + DOWN_PATIENCE;
    while folder.join(STAGE_CARD).exists() {
        if Instant::now() > deadline {
            bail!("not down after {} s (pid {})", DOWN_PATIENCE.as_secs(), card.pid);
        }
        sleep(LOOK_AGAIN).await;
    }
    Ok(ExitCode::SUCCESS)
}

fn show(card: &Card, folder: &Path) {
    anstream::println!("The stage is up: {} nodes, {} workers, {} links.\n", card.nodes.len(), card.workers.len(), card.links.len());
    for node in &card.nodes {
        let region = if node.region.is_empty() { String::new() } else { format!(" {:<8}", node.region) };
        let pid = node.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        let (data, program) = (node.data.display(), node.program.display());
        anstream::println!("  node {}{region}  pid {pid:<8} grpc {:<16} http {:<16} {data}  {program}", node.id, node.grpc, node.http);
    }
    anstream::println!("\n  export QUORUS_ENDPOINTS={}", card.endpoints.join(","));
    if !card.region.is_empty() {
        anstream::println!("  export {REGION}={}", card.region);
    }
    anstream::println!("  export QUORUS_CHAOS_TARGET={}\n", target_of(folder));
    if network::is_inside() {
        anstream::println!("All of it is in a network of its own; to get there: nsenter --target {} --net\n", card.pid);
    }
    anstream::println!("Break something: quorus-chaos fault kill --node leader --for 5s");
}

fn target_of(folder: &Path) -> String {
    format!("stage:{}", folder.canonicalize().unwrap_or_else(|_| folder.to_owned()).display())
}

fn say(line: &str) {
    anstream::eprintln!("stage: {line}");
}
