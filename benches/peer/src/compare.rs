//! Compares both systems in rounds. In each round each system starts with empty data, works and
//! stops, so that no measurement pays for what another one left behind.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::Deserialize as _;

use crate::{
    load::Load,
    ours::Ours,
    peer::Peer,
    report::{Measured, Report, Side},
    steady::{Held, Period, Steady},
};

/// The options of `compare`.
#[derive(Clone, Debug, clap::Args, serde::Serialize)]
pub(crate) struct Args {
    /// The peer's server program
    #[arg(long, value_name = "PATH")]
    server: PathBuf,
    /// The version of that program, for the result
    #[arg(long, value_name = "VERSION")]
    server_version: String,
    /// The load tool of Quorus, in the same folder as `quorusd`
    #[arg(long, value_name = "PATH")]
    quorus_bench: PathBuf,
    /// A folder for data and logs; the data is deleted after each round
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// How many rounds; the two systems take turns in going first
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// How many runs are open at a time; each number is one measurement
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 256, 1_024], default_value_if("steady", "true", "256"))]
    concurrency: Vec<usize>,
    /// Steps of each run
    #[arg(long, default_value_t = 10)]
    steps: usize,
    /// The file for the result as JSON
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    #[serde(skip_serializing_if = "Steady::is_off")]
    long_load: Steady,
}

/// Compares both systems, writes the JSON file and prints the table.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let report = tokio::select! {
        report = rounds(&args) => report?,
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted; there is no result"),
    };
    let json = serde_json::to_string_pretty(&report)?;
    fs::write(&args.out, json + "\n").with_context(|| format!("writing {}", args.out.display()))?;
    print!("{}", report.table());
    println!("\nas JSON: {}", args.out.display());
    Ok(())
}

async fn rounds(args: &Args) -> anyhow::Result<Report<'_>> {
    let mut report = Report::begin(args);
    for round in 1..=args.rounds {
        let folder = args.folder.join(format!("round-{round}"));
        // Left behind by an earlier comparison that was interrupted.
        if folder.exists() {
            fs::remove_dir_all(&folder).with_context(|| format!("emptying {}", folder.display()))?;
        }
        fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        // The nodes get absolute paths.
        let folder = folder.canonicalize()?;
        for ours in [round % 2 == 0, round % 2 == 1] {
            let measured = match (args.long_load.steady, ours) {
                (true, _) => long_loads(args, round, ours, &folder, &mut report).await,
                (false, true) => quorus(args, round, &folder, &mut report.debug_build).await,
                (false, false) => peer(args, round, &folder).await,
            };
            report.samples.extend(measured.with_context(|| format!("round {round}; logs are in {}", folder.display()))?);
        }
        fs::remove_dir_all(&folder).with_context(|| format!("removing {}", folder.display()))?;
    }
    Ok(report)
}

async fn peer(args: &Args, round: u32, folder: &Path) -> anyhow::Result<Vec<Measured>> {
    let mut peer = Peer::start(&args.server, folder, None).await.context("the peer")?;
    let mut all = Vec::new();
    for concurrency in args.concurrency.iter().copied() {
        for side in [Side::PeerRun, Side::PeerCall] {
            let handler = if side == Side::PeerRun { "run" } else { "call" };
            let sample = Load::of(concurrency, args.steps).drive(&peer.ingresses, handler).await;
            let sample = sample.with_context(|| format!("the peer's `{handler}` with {concurrency} clients"))?;
            peer.must_live()?;
            all.push(Measured::told(round, side, sample, peer.rss_bytes()));
        }
    }
    peer.stop().await?;
    Ok(all)
}

async fn quorus(args: &Args, round: u32, folder: &Path, debug_build: &mut bool) -> anyhow::Result<Vec<Measured>> {
    let mut ours = Ours::start(&args.quorus_bench, folder).await?;
    let mut all = Vec::new();
    for concurrency in args.concurrency.iter().copied() {
        let sample = ours.drive(&args.quorus_bench, Load::of(concurrency, args.steps)).await;
        let sample = sample.with_context(|| format!("Quorus with {concurrency} clients"))?;
        all.push(Measured::told(round, Side::Quorus, sample, ours.rss_bytes()));
    }
    *debug_build |= ours.debug_build;
    ours.stop().await?;
    Ok(all)
}

/// Holds a long load for each concurrency, each on a new cluster. Adds the loads to the report, and
/// returns the figures of their second halves.
async fn long_loads(args: &Args, round: u32, ours: bool, folder: &Path, report: &mut Report<'_>) -> anyhow::Result<Vec<Measured>> {
    let (side, folder) = (if ours { Side::Quorus } else { Side::PeerRun }, folder.join("long-load"));
    let mut all = Vec::new();
    for concurrency in args.concurrency.iter().copied() {
        eprintln!("round {round}  {}: a long load with {concurrency} clients", side.system());
        fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        let load = Load::of(concurrency, args.steps);
        let held = if ours {
            hold_quorus(args, round, load, &folder, &mut report.debug_build).await
        } else {
            hold_peer(args, round, load, &folder).await
        };
        let (held, rss_bytes) = held.with_context(|| format!("{} with {concurrency} clients", side.system()))?;
        all.push(Measured::told(round, side, held.second_half, rss_bytes));
        report.long_loads.push(held);
        // The data may take many gigabytes, which the next load needs.
        fs::remove_dir_all(&folder).with_context(|| format!("removing {}", folder.display()))?;
    }
    Ok(all)
}

/// Returns the load, and the resident memory of each node after it.
async fn hold_peer(args: &Args, round: u32, load: Load, folder: &Path) -> anyhow::Result<(Held, Vec<Option<u64>>)> {
    let options = args.long_load;
    let mut peer = Peer::start(&args.server, folder, Some(options.retention)).await?;
    let measured = tokio::try_join!(load.hold(&peer, options), options.usage(peer.pids(), peer.folders.clone()));
    // If a node has died, that is a better error than the failed run.
    peer.must_live()?;
    let ((periods, usage), rss_bytes) = (measured?, peer.rss_bytes());
    peer.stop().await?;
    Ok((Held::new(round, Side::PeerRun, load, &options, &periods, &usage)?, rss_bytes))
}

/// Returns the load, and the resident memory of each node after it.
async fn hold_quorus(
    args: &Args,
    round: u32,
    load: Load,
    folder: &Path,
    debug_build: &mut bool,
) -> anyhow::Result<(Held, Vec<Option<u64>>)> {
    let options = args.long_load;
    let mut ours = Ours::start(&args.quorus_bench, folder).await?;
    let usage = options.usage(ours.pids(), ours.folders.clone());
    let (result, usage) = tokio::try_join!(ours.hold(&args.quorus_bench, load, options), usage)?;
    let rss_bytes = ours.rss_bytes();
    *debug_build |= ours.debug_build;
    ours.stop().await?;
    let periods = Vec::<Period>::deserialize(&result["periods"]).context("reading our periods")?;
    let mut held = Held::new(round, Side::Quorus, load, &options, &periods, &usage)?;
    held.quorus_bench = Some(result);
    Ok((held, rss_bytes))
}
