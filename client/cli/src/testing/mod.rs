//! `quorus test`: runs workflows with scripted outcomes, in virtual time and without a cluster.
//!
//! - `file.rs` defines the format of a test file, together with `outcome.rs`, `action.rs` and
//!   `expect.rs`.
//! - `world.rs` simulates a run, `act.rs` carries out the actions of the test, and `gate.rs`
//!   simulates the executor of gates.
//! - `trace.rs` records what the run did, `check.rs` compares this with the expectations, and
//!   `report.rs` prints the results.
//! - `policies.rs` has the policies that judge the run, and the expectations for them.

mod act;
mod action;
mod check;
mod expect;
mod file;
mod gate;
mod outcome;
mod policies;
mod report;
mod suite;
mod trace;
mod world;

use std::{path::PathBuf, sync::Mutex, time::Instant};

use quorus_sdk::exit_code;
use serde_json::json;

use self::suite::Suite;
use super::{
    base::{Failure, Format, Globals},
    output::{term, text::plural},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Folders with `*.test.yaml` files, or such files
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Only tests whose file and name contain this text
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Write a report in the form of JUnit
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Show what happened in each test, not only in those that fail
    #[arg(long)]
    trace: bool,
}

/// Runs the tests. Exit codes: 0 if all passed, 1 if some failed, 2 if there are no tests.
pub(crate) fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    let files = suite::find(&args.paths)?;
    let began = Instant::now();
    let suites = play_all(&files, args);
    let (passed, failed) = suites
        .iter()
        .flat_map(|suite| &suite.results)
        .fold((0, 0), |(passed, failed), result| if result.passed() { (passed + 1, failed) } else { (passed, failed + 1) });
    let broken = suites.iter().filter(|suite| !suite.broken.is_empty()).count();
    if let Some(path) = &args.junit {
        std::fs::write(path, report::junit(&suites)?)
            .map_err(|error| Failure::error(format!("can't write `{}`: {error}", path.display())))?;
    }
    match globals.output {
        Format::Table => report::show(&suites, args.trace, globals)?,
        Format::Json | Format::Yaml => {
            let value = json!({"passed": passed, "failed": failed, "broken": broken, "files": suites.iter().map(report::value).collect::<Vec<_>>()});
            term::print_as(globals, || value, String::new)?;
        }
    }
    if passed + failed + broken == 0 {
        return Err(Failure::usage("there is no test to run").hint("tests are files `*.test.yaml`; does --filter leave any?"));
    }
    if globals.output == Format::Table && !globals.quiet {
        let broken = if broken == 0 { String::new() } else { format!(", {} could not be read", plural(broken, "file")) };
        term::print(&format!("\n{} passed, {failed} failed{broken} ({:.1?})\n", passed, began.elapsed()))?;
    }
    if failed + broken == 0 { Ok(()) } else { Err(Failure::silent(exit_code::ERROR)) }
}

/// Runs several files at the same time. The results have the order of the files.
fn play_all(files: &[PathBuf], args: &Args) -> Vec<Suite> {
    let next = Mutex::new(files.iter().enumerate());
    let done = Mutex::new(Vec::with_capacity(files.len()));
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(files.len().max(1));
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                loop {
                    let claimed = lock(&next).next();
                    let Some((index, path)) = claimed else { return };
                    let suite = Suite::play(path, args.filter.as_deref());
                    lock(&done).push((index, suite));
                }
            });
        }
    });
    let mut done = done.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    done.sort_by_key(|(index, _)| *index);
    done.into_iter().map(|(_, suite)| suite).collect()
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
