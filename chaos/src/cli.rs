//! The command line of `quorus-chaos`.
//!
//! Exit codes: 0 for a valid verdict or a completed command; 1 if an invariant is violated or an
//! action failed; 2 if nothing was proven or the tool itself failed.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;
use clap::Parser;
use quorus_check::{
    recheck,
    record::{export, folder::Folder},
};
use quorus_sim::{self, mutants};

use crate::{conformance, disk, experiment::verbs, fault, load, report, stage};

/// Exit code if nothing was proven or the tool itself failed.
const UNKNOWN: u8 = 2;

/// Game days for Quorus: injects faults into a cluster, and proves that nothing was lost, orphaned
/// or executed twice.
#[derive(Debug, Parser)]
#[command(name = "quorus-chaos", version, propagate_version = true, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Runs a game day: a cluster, a workload, faults, healing, a verdict and a report
    Run(Box<verbs::RunArgs>),
    /// Lists experiments
    List(verbs::ListArgs),
    /// Reports all errors in experiment files
    Validate(verbs::ValidateArgs),
    /// Renders the report of a results folder again
    Report(report::ReportArgs),
    /// Judges a results folder again: prints a verdict for each invariant with counterexamples, and
    /// writes results.json
    Recheck(recheck::Args),
    /// Shows what a results folder contains
    Show {
        /// The results folder
        dir: PathBuf,
    },
    Sim(quorus_sim::command::Args),
    /// Simulates clusters with a planted bug, one bug after another, until an invariant catches it
    Mutants(mutants::Args),
    Cluster(stage::command::Args),
    Fault(fault::command::FaultArgs),
    Heal(fault::command::HealArgs),
    Probe(fault::command::ProbeArgs),
    Nemesis(fault::command::NemesisArgs),
    Gap(fault::gap::Args),
    /// Injects faults into the disk of a node: loss of power, no space, slow or failing syncs,
    /// damaged files
    Disk(disk::verb::DiskArgs),
    /// Sets the clock of a node
    Clock(disk::verb::ClockArgs),
    /// Drives a running cluster with random workflows, and records the outcomes
    Workload(load::verb::Args),
    Services(load::services::Args),
    Fill(load::fill::Args),
    Due(load::due::Args),
    Bench(load::bench::Args),
    /// Executes the tasks of a workload, and records every execution in a ledger
    Worker(load::worker::Args),
    Conformance(conformance::Args),
    /// Exports every replica of every shard of a running cluster into a results folder
    Export(export::Args),
}

/// Parses the command line, runs the command and returns its exit code.
pub fn main() -> ExitCode {
    let done = match Arguments::parse().verb {
        Verb::Run(args) => wait_for(verbs::run(*args)),
        Verb::List(args) => verbs::list(&args),
        Verb::Validate(args) => verbs::validate(&args),
        Verb::Report(args) => report::report(&args),
        Verb::Recheck(args) => wait_for(recheck::run(args)),
        Verb::Show { dir } => show(&dir),
        Verb::Sim(args) => quorus_sim::command::run(args),
        Verb::Mutants(args) => wait_for(mutants::run(args)),
        Verb::Cluster(args) => wait_for(stage::command::run(args)),
        Verb::Fault(args) => wait_for(fault::command::fault(args)),
        Verb::Heal(args) => wait_for(fault::command::heal(args)),
        Verb::Probe(args) => wait_for(fault::command::probe(args)),
        Verb::Nemesis(args) => wait_for(fault::command::nemesis(args)),
        Verb::Gap(args) => wait_for(fault::gap::run(args)),
        Verb::Disk(args) => disk::verb::disk(&args),
        Verb::Clock(args) => disk::verb::clock(&args),
        Verb::Workload(args) => wait_for(load::verb::run(args)),
        Verb::Services(args) => wait_for(load::services::run(args)),
        Verb::Fill(args) => wait_for(load::fill::run(args)),
        Verb::Due(args) => wait_for(load::due::run(args)),
        Verb::Bench(args) => wait_for(load::bench::run(args)),
        Verb::Worker(args) => wait_for(load::worker::run(args)),
        Verb::Conformance(args) => conformance::run(args),
        Verb::Export(args) => wait_for(export::run(args)),
    };
    done.unwrap_or_else(|error: anyhow::Error| {
        anstream::eprintln!("error: {error:#}");
        ExitCode::from(UNKNOWN)
    })
}

/// Runs an asynchronous command on a single-threaded runtime. Child processes are killed when the
/// thread that started them ends, so they must be started from the main thread, which lives as long
/// as the program.
fn wait_for(verb: impl Future<Output = anyhow::Result<ExitCode>>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("starting the runtime")?;
    runtime.block_on(verb)
}

fn show(dir: &Path) -> anyhow::Result<ExitCode> {
    let evidence = Folder::open(dir).read()?;
    anstream::println!("{}: seed {}, commit {}", evidence.setup.title, evidence.setup.seed, evidence.setup.commit);
    anstream::println!(
        "{} operations, {} lines of ledger, {} lines about faults, {} replicas",
        evidence.operations.len(),
        evidence.ledger.len(),
        evidence.faults.len(),
        evidence.replicas.len()
    );
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::Value;

    use super::*;
    use crate::experiment::{
        library,
        model::Provider,
        read,
        scope::{Scope, plain},
    };

    #[test]
    fn the_commands_of_all_shipped_experiments_are_understood() {
        for entry in library::shipped() {
            let experiment = read::read(&entry.text).0.unwrap();
            let scope = Scope::load(&experiment, &BTreeMap::new()).unwrap();
            let probes = experiment.hypothesis.iter().flat_map(|hypothesis| &hypothesis.probes);
            for activity in probes.chain(&experiment.method).chain(&experiment.rollbacks) {
                let Provider::Process { path, arguments } = &activity.provider else { continue };
                let Value::Array(arguments) = scope.fill(arguments) else { panic!("{}: {}", entry.name, activity.name) };
                if path == "quorus-chaos" {
                    let line = std::iter::once(path.clone()).chain(arguments.iter().map(plain));
                    let parsed = Arguments::try_parse_from(line);
                    assert!(parsed.is_ok(), "{}: {}: {}", entry.name, activity.name, parsed.unwrap_err());
                }
            }
        }
    }
}
