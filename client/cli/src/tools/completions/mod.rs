//! `quorus completions`: prints a script with which a shell completes this command.
//!
//! clap generates the part for commands and options. The files beside this one add the names that the cluster knows, which
//! they get from `names.rs`.

pub(crate) mod names;

use clap::CommandFactory;
use clap_complete::{Shell, generate};

use crate::{Cli, base::Failure, output::term};

/// The first line of the function that clap generates for bash and zsh.
const FUNCTION: &str = "\n_quorus() {\n";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The shell; bash, zsh and fish also complete runs, workflows and namespaces
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    term::print_bytes(script(args.shell).as_bytes())
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    generate(shell, &mut Cli::command(), "quorus", &mut script);
    let script = String::from_utf8_lossy(&script);
    let beginning_with = |lines: &str| format!("\n{script}").replacen(FUNCTION, &format!("{FUNCTION}{lines}"), 1).split_off(1);
    match shell {
        Shell::Bash => beginning_with(include_str!("names.bash")),
        Shell::Zsh => beginning_with(include_str!("names.zsh")),
        Shell::Fish => format!("{script}{}", include_str!("names.fish")),
        _ => script.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_shells_ask_for_names() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            assert!(script(shell).contains(&format!("quorus {} ", names::COMMAND)), "{shell}");
        }
    }
}
