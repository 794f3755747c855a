//! The help of `quorus` itself. clap lists commands only in one block, and global options only with all their details.

use std::fmt::Write as _;

use clap::{Arg, Command};

/// The commands, by what they are for.
const GROUPS: &[(&str, &[&str])] = &[
    ("to write workflows", &["init", "try", "validate", "plan", "test", "drill", "stub", "explain", "schema", "import"]),
    ("to apply definitions", &["diff", "apply", "workflows", "templates", "schedules", "calendars", "triggers"]),
    ("for runs", &["start", "runs", "approvals", "deadletters", "concurrency", "files", "namespaces"]),
    ("for workers", &["worker", "workers", "queues", "limits", "breakers"]),
    ("to observe", &["report", "slo", "maintenance", "notifiers", "audit", "mcp"]),
    ("for security", &["login", "auth", "secrets", "policies", "trust"]),
    ("for the cluster", &["cluster", "nodes", "regions", "backup", "restore", "bench"]),
    ("for this program", &["context", "api", "completions", "version"]),
];

/// Gives the program its help.
pub(crate) fn with_groups(program: Command) -> Command {
    let (header, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (purpose, names) in GROUPS {
        let _ = writeln!(template, "\n{header}Commands {purpose}:{header:#}");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(template, "  {literal}{:<13}{literal:#}{}", command.get_name(), briefly(&about));
        }
    }
    let _ = writeln!(template, "\n{header}Global options:{header:#}");
    for option in program.get_arguments().filter(|option| option.is_global_set()) {
        let help = option.get_help().map(ToString::to_string).unwrap_or_default();
        let _ = writeln!(template, "  {literal}{:<17}{literal:#}{}", flags(option), briefly(&help));
    }
    template.push_str("\n`quorus COMMAND --help` explains a command, and all options. Begin with `quorus init`.\n");
    program.help_template(template)
}

fn flags(option: &Arg) -> String {
    let short = option.get_short().map_or_else(|| "    ".to_owned(), |short| format!("-{short}, "));
    format!("{short}--{}", option.get_long().unwrap_or_default())
}

/// A description without its details, which follow a semicolon or stand in brackets.
fn briefly(description: &str) -> &str {
    description.split([';', '[', '(']).next().unwrap_or_default().trim_end()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn each_command_is_in_one_group() {
        let program = Cli::command();
        let mut all: Vec<_> = program.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
