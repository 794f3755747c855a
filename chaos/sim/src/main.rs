//! `quorus-planted`: the commands `sim` and `mutants` of `quorus-chaos`, without its game days. `make mutants` builds it from the sources
//! with the planted bugs.

use std::process::ExitCode;

use clap::Parser;
use quorus_sim::{command, mutants};

#[derive(Parser)]
enum Verb {
    Sim(command::Args),
    Mutants(mutants::Args),
}

fn main() -> ExitCode {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = match Verb::parse() {
        Verb::Sim(args) => command::run(args),
        Verb::Mutants(args) => runtime().map_err(Into::into).and_then(|runtime| runtime.block_on(mutants::run(args))),
    };
    done.unwrap_or_else(|error| {
        anstream::eprintln!("error: {error:#}");
        // Nothing was proven.
        ExitCode::from(2)
    })
}
