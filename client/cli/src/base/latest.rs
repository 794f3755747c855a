//! `@latest` and `@latest:WORKFLOW`: names for the run that started last. No id of a run has an `@`.
//!
//! They are replaced before a command is executed, in each argument whose value is called `RUN`. So commands only see ids.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
};

use clap::{Arg, ArgMatches, Command};
use quorus_sdk::{Client, exit_code, v1};

use super::{Failure, Globals, args, client};
use crate::{
    output::{term, text::age},
    runs::select::{Pages, word},
};

pub(crate) const LATEST: &str = "@latest";

/// The ids that names stand for.
pub(crate) type Ids = BTreeMap<String, String>;

/// The names that a command line has in the place of ids.
pub(crate) fn names_in(program: &Command, matches: &ArgMatches) -> BTreeSet<String> {
    let given = args::given(program, matches).into_iter();
    given.filter(|(argument, value)| names_run(argument) && value.starts_with('@')).map(|(_, value)| value.to_owned()).collect()
}

pub(crate) fn names_run(argument: &Arg) -> bool {
    argument.get_value_names().is_some_and(|names| names.iter().any(|name| name.as_str() == "RUN"))
}

/// Looks the names up, and tells the person which runs they are.
pub(crate) async fn find(names: BTreeSet<String>, globals: &Globals) -> Result<Ids, Failure> {
    let mut ids = Ids::new();
    for name in names {
        let filter = filter(&name)?;
        let client = client::connect(globals)?;
        let Some(run) = newest(&client, filter).await? else {
            let message = format!("there is no run for {name} in namespace {}", client.options().namespace);
            return Err(Failure::new(exit_code::NOT_FOUND, message).hint("see `quorus runs list -A`"));
        };
        term::remark(globals, &format!("{name} is run {} of {}, started {} ago", run.run_id, run.workflow, age(run.started_at.as_ref())));
        ids.insert(name, run.run_id);
    }
    Ok(ids)
}

fn filter(name: &str) -> Result<String, Failure> {
    match name.split_once(':') {
        // Otherwise a run that was just started would soon be replaced by its children, or by a poll.
        None if name == LATEST => Ok(format!("parent=\"\" {}", quorus_views::report::WITHOUT_POLLS)),
        Some((LATEST, workflow)) if !workflow.is_empty() => Ok(format!("workflow={}", word(workflow))),
        _ => Err(Failure::usage(format!("`{name}` names no run")).hint("write its id, @latest, or @latest:WORKFLOW")),
    }
}

async fn newest(client: &Client, filter: String) -> Result<Option<v1::Run>, Failure> {
    // An older list may miss the latest run, and a command would then change another one.
    let mut pages = Pages::new(filter, usize::MAX).page_size(10).max_staleness(Some(prost_types::Duration::default()));
    while let Some(page) = pages.next(client).await? {
        if let Some(run) = page.into_iter().find(|run| !quorus_views::report::is_redrive(run)) {
            return Ok(Some(run));
        }
    }
    Ok(None)
}

/// The same program, but it reads each of the names as its id.
pub(crate) fn reading(program: Command, ids: &Ids) -> Command {
    let replacing = |argument: Arg| {
        if !names_run(&argument) {
            return argument;
        }
        let ids = ids.clone();
        argument.value_parser(move |text: &str| Ok::<_, Infallible>(ids.get(text).map_or(text, String::as_str).to_owned()))
    };
    program.mut_args(replacing).mut_subcommands(|command| reading(command, ids))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn only_arguments_that_name_runs_are_replaced() {
        let line = ["quorus", "runs", "cancel", "a", "@latest", "--reason", "@latest"];
        let names = names_in(&Cli::command(), &Cli::command().get_matches_from(line));
        assert_eq!(Vec::from_iter(names), [LATEST]);
        let matches = reading(Cli::command(), &Ids::from([(LATEST.to_owned(), "r".to_owned())])).get_matches_from(line);
        let cancel = matches.subcommand_matches("runs").unwrap().subcommand_matches("cancel").unwrap();
        assert_eq!(cancel.get_many::<String>("ids").unwrap().collect::<Vec<_>>(), ["a", "r"]);
        assert_eq!(cancel.get_one::<String>("reason").unwrap(), LATEST);
    }

    #[test]
    fn other_names_are_refused() {
        assert_eq!(filter("@latest:etl").unwrap(), "workflow=etl");
        assert!(["@last", "@latest:", "@latestx"].map(filter).iter().all(Result::is_err));
    }
}
