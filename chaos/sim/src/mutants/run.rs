//! The command `mutants`: simulates every mutant and prints the table.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use quorus_mutants::{Mutant, PLANTED, VARIABLE};
use tokio::process::Command;

use super::{
    Outcome,
    outcome::{self, Judged},
    recorded::{self, Recorded},
};
use crate::features::Features;

/// Simulates clusters with a planted bug, one bug after another, until an invariant catches it
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The first seed of a search
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Largest number of seeds per mutant
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Number of seeds that are simulated before their verdicts are read
    #[arg(long, default_value_t = 2)]
    batch: u64,
    /// Simulated minutes per seed
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Gives the seeds of a search these features in place of their own; an empty text means none
    #[arg(long)]
    features: Option<Features>,
    /// Simulates only these mutants
    #[arg(long, value_delimiter = ',', value_parser = mutant)]
    only: Vec<Mutant>,
    /// Searches seeds for every mutant instead of trying the recorded ones first
    #[arg(long)]
    search: bool,
    /// Writes the seeds that caught their mutants to this file. The other mutants keep their recorded seeds
    #[arg(long)]
    record: Option<PathBuf>,
    /// Folder for the results [default: a temporary folder]
    #[arg(long)]
    results: Option<PathBuf>,
    /// Lists the mutants without simulating anything
    #[arg(long)]
    list: bool,
}

fn mutant(name: &str) -> Result<Mutant, String> {
    let names = || Mutant::ALL.map(Mutant::name).join(", ");
    Mutant::named(name).ok_or_else(|| format!("there is no such mutant; there are: {}", names()))
}

/// Runs the command. The exit code is 0 if an expected invariant caught every mutant, 1 if one was
/// not caught so, and 2 if nothing was proven.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let mutants = if args.only.is_empty() { Mutant::ALL.to_vec() } else { args.only.clone() };
    if args.list {
        let rows = mutants.iter().map(|mutant| listed(*mutant)).collect::<Vec<_>>();
        anstream::print!("{}", table(["MUTANT", "INVARIANTS", "WHAT IS BROKEN"], &rows));
        return Ok(ExitCode::SUCCESS);
    }
    ensure!(PLANTED, "this program has no mutants in it; use `make mutants`");
    ensure!(args.seeds > 0 && args.batch > 0, "nothing is proven without seeds");
    let temporary = tempfile::tempdir()?;
    let folder = args.results.clone().unwrap_or_else(|| temporary.path().to_owned());

    let known = if args.search { Vec::new() } else { recorded::all()? };
    let known: Vec<Recorded> = known.into_iter().filter(|recorded| mutants.contains(&recorded.mutant)).collect();
    let mut tried = try_recorded(&known, &folder).await?;
    let (mut outcomes, mut caught) = (Vec::new(), Vec::new());
    for mutant in mutants {
        let mut outcome = Outcome::new(mutant);
        if let Some((recorded, judged)) = tried.remove(&mutant) {
            outcome.add(&judged);
            if outcome.is_proven() {
                caught.push(recorded);
            } else {
                outcome.moved = Some(recorded.seed);
            }
        }
        // Another invariant may be violated first. All seeds are tried until an expected one is
        // violated.
        let mut done = 0;
        while done < args.seeds && !outcome.is_proven() {
            let seeds = args.some(done);
            let judged = simulate(&seeds, Some(mutant), &folder.join(mutant.name())).await;
            outcome.add(&judged.with_context(|| format!("simulating {}", mutant.name()))?);
            done += seeds.count;
            if let Some(by) = outcome.caught.as_ref().filter(|by| by.as_expected) {
                caught.push(Recorded { mutant, seed: by.seed, minutes: args.minutes, features: args.features.clone() });
            }
        }
        let [name, _, by, seed, seeds, _] = outcome.row();
        anstream::eprintln!("{name}: {by}, seed {seed}, seeds tried: {seeds}");
        outcomes.push(outcome);
    }
    must_hold(&caught, &folder.join("control")).await?;
    let rows = outcomes.iter().map(Outcome::row).collect::<Vec<_>>();
    let not_proven = outcomes.iter().filter(|outcome| !outcome.is_proven()).count();
    let told = table(["MUTANT", "EXPECTED", "CAUGHT BY", "SEED", "SEEDS TRIED", "WHAT IS BROKEN"], &rows)
        + &format!("{} mutants, {not_proven} not caught by an invariant that is made for them\n", outcomes.len());
    if args.results.is_some() {
        write(&folder.join("mutants.json"), &serde_json::to_vec_pretty(&outcomes)?)?;
        write(&folder.join("mutants.txt"), told.as_bytes())?;
    }
    if let Some(path) = &args.record {
        let latest: BTreeMap<_, _> = recorded::all()?.into_iter().chain(caught).map(|recorded| (recorded.mutant, recorded)).collect();
        write(path, latest.values().map(recorded::line).collect::<String>().as_bytes())?;
    }
    anstream::print!("{told}");
    Ok(if not_proven == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn jobs() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Simulates the recorded seeds with their mutants, several at a time.
async fn try_recorded(known: &[Recorded], folder: &Path) -> anyhow::Result<BTreeMap<Mutant, (Recorded, Vec<Judged>)>> {
    let simulated = futures::stream::iter(known.to_vec()).map(|recorded| async move {
        let judged = simulate(&Seeds::of(&recorded), Some(recorded.mutant), &folder.join(recorded.mutant.name())).await?;
        anyhow::Ok((recorded.mutant, (recorded, judged)))
    });
    simulated.buffer_unordered(jobs()).try_collect().await.context("simulating recorded seeds")
}

/// Fails if a seed that caught a mutant violates an invariant without it, too.
async fn must_hold(caught: &[Recorded], folder: &Path) -> anyhow::Result<()> {
    let mut distinct: Vec<(Mutant, Seeds)> = Vec::new();
    for recorded in caught {
        let seeds = Seeds::of(recorded);
        if distinct.iter().all(|(_, known)| *known != seeds) {
            distinct.push((recorded.mutant, seeds));
        }
    }
    let checked = futures::stream::iter(distinct).map(|(mutant, seeds)| async move {
        let judged = simulate(&seeds, None, &folder.join(mutant.name())).await.context("simulating without a mutant")?;
        let violated = judged.iter().flat_map(Judged::violated).collect::<Vec<_>>().join(" ");
        ensure!(violated.is_empty(), "seed {} violates {violated} without {}, so the catch proves nothing", seeds.first, mutant.name());
        anyhow::Ok(())
    });
    checked.buffer_unordered(jobs()).try_collect().await
}

fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    std::fs::write(path, bytes).with_context(|| format!("writing {}", path.display()))
}

/// Consecutive seeds that one process simulates.
#[derive(PartialEq)]
struct Seeds {
    first: u64,
    count: u64,
    minutes: f64,
    features: Option<Features>,
}

impl Seeds {
    fn of(recorded: &Recorded) -> Self {
        Self { first: recorded.seed, count: 1, minutes: recorded.minutes, features: recorded.features.clone() }
    }
}

impl Args {
    /// The next batch of seeds, after `done` seeds were simulated.
    fn some(&self, done: u64) -> Seeds {
        Seeds { first: self.seed + done, count: self.batch.min(self.seeds - done), minutes: self.minutes, features: self.features.clone() }
    }
}

/// Simulates seeds in another process, and reads their verdicts.
async fn simulate(seeds: &Seeds, mutant: Option<Mutant>, folder: &Path) -> anyhow::Result<Vec<Judged>> {
    let Seeds { first, count, minutes, features } = seeds;
    // The folder is used for these seeds only, so that no old verdict is read.
    let folder = folder.join(format!("from-{first}"));
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("removing {}", folder.display()))?;
    }
    std::fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["sim", "--no-shrink", "--seed", &first.to_string(), "--seeds", &count.to_string()]);
    command.args(["--minutes", &minutes.to_string(), "--results"]).arg(&folder);
    if let Some(features) = features {
        command.args(["--features", &features.to_string()]);
    }
    command.env(VARIABLE, mutant.map_or("", Mutant::name));
    command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    let status = command.status().await.context("starting a simulation")?;
    let mut judged = outcome::read(&folder)?;
    if let Some(mutant) = mutant {
        // A bug can make a background task fail, which ends the simulation. Another seed may still catch it.
        for seed in *first..first + count {
            if judged.iter().all(|known| known.seed != seed) {
                anstream::eprintln!("{}: seed {seed} ended without a verdict", mutant.name());
                judged.push(Judged::unknown(seed));
            }
        }
    }
    ensure!(!judged.is_empty(), "the simulation of seeds {first} to {} left no results.json; it ended with {status}", first + count - 1);
    Ok(judged)
}

fn listed(mutant: Mutant) -> [String; 3] {
    [mutant.name().to_owned(), mutant.invariants().join(" "), mutant.what().to_owned()]
}

fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    quorus_text::aligned(std::iter::once(&head.map(str::to_owned)).chain(rows))
}
