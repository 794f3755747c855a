//! `quorus completions`: prints a script with which a shell completes this command.

use clap::CommandFactory;
use clap_complete::{Shell, generate};

use crate::cli::{Cli, base::Failure, output::term};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let mut script = Vec::new();
    generate(args.shell, &mut Cli::command(), "quorus", &mut script);
    term::print_bytes(&script)
}
