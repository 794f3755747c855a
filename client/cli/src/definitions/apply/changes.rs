//! Shows the plan of `quorus apply`, asks for a confirmation, and says what was done.

use std::io::{self, BufRead, IsTerminal};

use anstyle::{AnsiColor, Style};
use quorus_language::applying::Applied;
use serde_json::{Value, json};

use super::Args;
use crate::{
    base::{Failure, Format, Globals},
    definitions::{definition::Name, set},
    output::{
        table, term,
        text::{painted, plural},
    },
};

/// The planned change of one definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Create,
    Update,
    Unchanged,
    Delete,
}

/// Ends a dry run, or asks whether the changes are wanted. Each change has the version before it. True if they are to be made.
pub(super) fn agree(args: &Args, globals: &Globals, changes: &[(Name, Change, u64)]) -> Result<bool, Failure> {
    let stale: Vec<_> = changes.iter().filter(|(_, change, _)| *change == Change::Delete).map(|(name, ..)| name.clone()).collect();
    if args.dry_run.is_some() {
        let row = |(name, change, version): &(Name, Change, u64)| {
            let more =
                if *change == Change::Delete { elsewhere(name, globals).unwrap_or_default() } else { version_text(*change, *version) };
            (name.clone(), format!("would be {}", change.done()), more)
        };
        show(changes.iter().map(row).collect(), globals)?;
        return set::check_deletions(&stale, args.max_deletions).map(|()| false);
    }
    set::check_deletions(&stale, args.max_deletions)?;
    confirm(args, globals, changes).map(|()| true)
}

/// Names the namespace of a definition, unless it is that of the command.
fn elsewhere(name: &Name, globals: &Globals) -> Option<String> {
    (!name.namespace.is_empty() && name.namespace != set::default_namespace(globals)).then(|| format!("namespace {}", name.namespace))
}

pub(super) fn tell_applied(globals: &Globals, Name { kind, name, .. }: &Name, applied: &Applied) -> Result<(), Failure> {
    let what = if applied.changed { "applied" } else { "unchanged" };
    let version = if applied.version == 0 { String::new() } else { format!(", version {}", applied.version) };
    print_line(globals, &format!("{kind} {name} {what}{version}"))?;
    term::warn(globals, &applied.warnings);
    Ok(())
}

pub(super) fn tell_deleted(globals: &Globals, name: &Name) -> Result<(), Failure> {
    let place = elsewhere(name, globals).map(|place| format!(" ({place})")).unwrap_or_default();
    print_line(globals, &format!("{} {} deleted{place}", name.kind, name.name))
}

/// Prints the answers of the cluster, unless the output is for people.
pub(super) fn print_answers(globals: &Globals, mut answers: Vec<Value>, deleted: &[Name]) -> Result<(), Failure> {
    let is_single = answers.len() == 1 && deleted.is_empty();
    let all = || if is_single { answers.pop().unwrap_or(Value::Null) } else { json!({"applied": answers, "deleted": names(deleted)}) };
    term::print_as(globals, all, String::new)
}

/// Shows the plan and asks for a confirmation, if there is a person at the terminal. Without a
/// confirmation or `--yes`, nothing is deleted.
fn confirm(args: &Args, globals: &Globals, changes: &[(Name, Change, u64)]) -> Result<(), Failure> {
    let deletions = changes.iter().filter(|(_, change, _)| *change == Change::Delete).count();
    let others = changes.iter().filter(|(_, change, _)| matches!(change, Change::Create | Change::Update)).count();
    if args.yes || deletions + others == 0 || (changes.len() == 1 && deletions == 0) {
        return Ok(());
    }
    let person = io::stdin().is_terminal() && io::stderr().is_terminal();
    if !person && deletions == 0 {
        return Ok(());
    }
    let rows = changes.iter().map(|(name, change, version)| {
        let what = painted(change.style(), change.word());
        [what, name.kind.to_string(), name.name.clone(), version_text(*change, *version), elsewhere(name, globals).unwrap_or_default()]
    });
    term::note(&table::table_with(["CHANGE", "KIND", "NAME", "VERSION", "IN"], &["IN"], rows));
    if !person {
        let message = format!("{} would be deleted, and there is no terminal to confirm it", plural(deletions, "definition"));
        return Err(Failure::usage(message).hint("say --yes if that is right"));
    }
    term::note(&format!("{} to make. Go on? [y/N] ", plural(deletions + others, "change")));
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    term::remark(globals, "nothing was changed");
    Err(Failure::silent(quorus_sdk::exit_code::ERROR))
}

impl Change {
    fn word(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Unchanged => "unchanged",
            Self::Delete => "delete",
        }
    }

    fn done(self) -> &'static str {
        match self {
            Self::Create => "created",
            Self::Update => "updated",
            Self::Unchanged => "unchanged",
            Self::Delete => "deleted",
        }
    }

    fn style(self) -> Style {
        match self {
            Self::Create => AnsiColor::Green.on_default(),
            Self::Update => AnsiColor::Yellow.on_default(),
            Self::Unchanged => Style::new(),
            Self::Delete => AnsiColor::Red.on_default(),
        }
    }
}

fn version_text(change: Change, version: u64) -> String {
    match change {
        // The next version number is not known here: after a deletion, the cluster continues with
        // the old numbers.
        Change::Create | Change::Delete => String::new(),
        // Only workflows have versions. The others have 0.
        _ if version == 0 => String::new(),
        Change::Update => format!("{version} -> {}", version + 1),
        Change::Unchanged => version.to_string(),
    }
}

pub(super) fn show(rows: Vec<(Name, String, String)>, globals: &Globals) -> Result<(), Failure> {
    let value = || json!({"plan": rows.iter().map(|(name, what, _)| json!({"kind": name.kind.noun, "name": name.name, "change": what})).collect::<Vec<_>>()});
    let line = |(name, what, more): &(Name, String, String)| {
        let more = if more.is_empty() { String::new() } else { format!(" ({more})") };
        format!("{} {} {what}{more}\n", name.kind, name.name)
    };
    term::print_as(globals, value, || rows.iter().map(line).collect())
}

fn print_line(globals: &Globals, line: &str) -> Result<(), Failure> {
    if globals.output == Format::Table && !globals.quiet { term::print(&format!("{line}\n")) } else { Ok(()) }
}

fn names(names: &[Name]) -> Vec<Value> {
    names.iter().map(|name| json!({"kind": name.kind.noun, "namespace": name.namespace, "name": name.name})).collect()
}

/// Prints all failures except the last one, and returns the last one as the result of the command.
pub(super) fn report_all(mut failures: Vec<Failure>) -> Result<(), Failure> {
    let Some(last) = failures.pop() else { return Ok(()) };
    for failure in failures {
        let _ = failure.report();
    }
    Err(last)
}
