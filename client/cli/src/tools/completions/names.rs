//! `quorus __complete WORD...`: prints the runs, workflows or namespaces that can complete the last word of a command line.
//!
//! The exit code is 0 if the word is such a name, also if the cluster does not answer. Nothing is written to stderr. The
//! command is no part of the parser, so that help and shells don't offer it.

use std::{process::ExitCode, time::Duration};

use clap::{CommandFactory as _, FromArgMatches as _};
use quorus_sdk::Client;

use crate::{
    Cli,
    base::{
        Failure, Globals, args, client,
        latest::{self, LATEST},
        namespaces::{self, Scope},
    },
    definitions::workflows,
    output::term,
    runs::select::{Pages, word},
    security::login,
};

pub(crate) const COMMAND: &str = "__complete";

/// How long a shell waits for the cluster.
const PATIENCE: Duration = Duration::from_secs(1);
/// How many of the newest runs are offered.
const RUNS_MAX: usize = 50;
/// Marks the last word, so that it can be found among the parsed arguments.
const CURSOR: char = '\0';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Run,
    Workflow,
    Namespace,
}

/// The name that a person has begun to type.
#[derive(Debug)]
struct Begun {
    kind: Kind,
    /// What the word has before the name, such as `--workflow=`.
    before: String,
    text: String,
    globals: Globals,
}

pub(crate) fn run(words: &[String]) -> ExitCode {
    let Some(mut begun) = Begun::of(words) else { return ExitCode::FAILURE };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return ExitCode::FAILURE };
    let names = runtime.block_on(begun.names()).unwrap_or_default();
    // A lookup of a host may still be waiting.
    runtime.shutdown_background();
    // Shells get only characters that have no meaning for them.
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "._-:@".contains(c));
    let fitting = names.iter().filter(|name| name.starts_with(&begun.text) && is_plain(name));
    let lines: Vec<_> = fitting.map(|name| format!("{}{name}\n", begun.before)).collect();
    term::print(&lines.concat()).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

impl Begun {
    /// `None` if the last word is something else than a name that the cluster knows.
    fn of(words: &[String]) -> Option<Self> {
        let (last, earlier) = words.split_last().filter(|(last, _)| !last.starts_with('-') || last.contains('='))?;
        let line = ["quorus".to_owned()].into_iter().chain(earlier.iter().cloned()).chain([format!("{last}{CURSOR}")]);
        let mut program = Cli::command().ignore_errors(true);
        let matches = program.try_get_matches_from_mut(line).ok()?;
        let given = args::given(&program, &matches);
        let (argument, text) = given.into_iter().find_map(|(argument, value)| Some((argument, value.strip_suffix(CURSOR)?)))?;
        let is_workflow = argument.get_id() == "workflow"
            || argument.get_value_names().is_some_and(|names| names.iter().any(|name| name.as_str() == "WORKFLOW"));
        let kind = match matches.subcommand_name() {
            _ if argument.get_id() == "namespace" => Kind::Namespace,
            _ if latest::names_run(argument) => Kind::Run,
            Some("try") => return None,
            Some("workflows") if argument.is_positional() => Kind::Workflow,
            _ if is_workflow => Kind::Workflow,
            _ => return None,
        };
        let mut globals = Globals::from_arg_matches(&matches).ok()?;
        (globals.quiet, globals.timeout) = (true, globals.timeout.or(Some(PATIENCE)));
        Some(Self { kind, before: last.strip_suffix(text)?.to_owned(), text: text.to_owned(), globals })
    }

    async fn names(&mut self) -> Result<Vec<String>, Failure> {
        self.globals.resolve()?;
        self.globals.session = login::session(&self.globals).await;
        let client = client::connect(&self.globals)?;
        match self.kind {
            Kind::Namespace => namespaces::all(&client).await,
            Kind::Workflow => workflow_names(&client).await,
            Kind::Run if self.text.starts_with(&format!("{LATEST}:")) => {
                Ok(workflow_names(&client).await?.iter().map(|name| format!("{LATEST}:{name}")).collect())
            }
            Kind::Run if self.text.starts_with('@') => Ok(vec![LATEST.to_owned()]),
            Kind::Run => {
                let filter = if self.text.is_empty() { String::new() } else { format!("id={}*", word(&self.text)) };
                let runs = Pages::new(filter, RUNS_MAX).next(&client).await?.unwrap_or_default();
                Ok(runs.into_iter().map(|run| run.run_id).collect())
            }
        }
    }
}

async fn workflow_names(client: &Client) -> Result<Vec<String>, Failure> {
    let listed = workflows::all(client, Scope::default()).await?;
    Ok(listed.entries.into_iter().filter_map(|version| Some(version.workflow?.metadata?.name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begun(line: &str) -> Option<(Kind, String, String)> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        Begun::of(&words).map(|begun| (begun.kind, begun.before, begun.text))
    }

    #[test]
    fn the_place_of_a_word_says_what_it_names() {
        for (line, kind, before, text) in [
            ("runs logs -f ", Kind::Run, "", ""),
            ("runs skip re", Kind::Run, "", "re"),
            ("runs cancel a b", Kind::Run, "", "b"),
            ("runs list --workflow=a,re", Kind::Workflow, "--workflow=a,", "re"),
            ("run re", Kind::Workflow, "", "re"),
            ("workflow get ", Kind::Workflow, "", ""),
            ("runs describe -n s", Kind::Namespace, "", "s"),
            ("-n ", Kind::Namespace, "", ""),
        ] {
            assert_eq!(begun(line), Some((kind, before.to_owned(), text.to_owned())), "{line}");
        }
        for line in ["", "ru", "runs ", "runs logs r ", "runs logs -n", "start -f ", "try x -w ", "runs list --status "] {
            assert_eq!(begun(line), None, "{line}");
        }
    }
}
