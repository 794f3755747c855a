//! `quorus apply`: creates and changes definitions on the cluster.
//!
//! First all files are read and checked, on this machine and by the cluster, and all mistakes are
//! reported together. Then the command makes a plan of the changes, and asks the person at the
//! terminal to confirm it. Only after that does it change anything. Definitions that were already
//! applied do not change again, so an interrupted command can be repeated.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, IsTerminal},
};

use anstyle::{AnsiColor, Style};
use clap::ValueEnum;
use quorus_client::{
    Client,
    v1::{self, apply_workflow_request::Definition},
};
use quorus_proto::REASON_CHARS_MAX;
use quorus_spec::{
    Loaded, Severity,
    applying::{Kind, depths},
};
use serde_json::{Value, json};

use super::{
    definition::{Name, Resource},
    diff, set, source,
};
use crate::cli::{
    base::{Failure, Format, Globals, client},
    output::{
        table, term,
        text::{painted, plural},
    },
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File, folder, or - for stdin; may be repeated
    #[arg(long, short, required = true, value_name = "PATH")]
    file: Vec<String>,
    /// Show the plan and change nothing. The cluster also checks it, unless the value is `client`
    #[arg(long, value_enum, value_name = "WHO", num_args = 0..=1, require_equals = true, default_missing_value = "server", hide_possible_values = true, help = "Show the plan and change nothing: checked by the `server` [default], or by the `client` alone")]
    dry_run: Option<DryRun>,
    /// Name of the set that these definitions form, recorded with each as a label
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
    /// Delete what the set had before and has no longer
    #[arg(long, requires = "set")]
    prune: bool,
    /// Change nothing if more definitions than this would be deleted
    #[arg(long, requires = "prune", value_name = "NUMBER")]
    max_deletions: Option<usize>,
    /// Why, such as a commit; shown by `audit list` and `workflows versions`
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    reason: Option<String>,
    /// Don't ask
    #[arg(long, short)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DryRun {
    Client,
    Server,
}

/// The planned change of one definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Create,
    Update,
    Unchanged,
    Delete,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let checked = source::check(&source::read_all(&args.file)?, Severity::Error, globals);
    // Apply nothing if any definition has a mistake.
    checked.report()?;
    let mut resources = in_order(checked.resources, globals)?;
    if let Some(name) = &args.set {
        set::join(&mut resources, name, globals);
    }
    if args.dry_run == Some(DryRun::Client) {
        let rows = resources.iter().map(|resource| (resource.name(), "valid".to_owned(), resource.source().to_owned()));
        return show(rows.collect(), globals);
    }
    let client = client::connect_with_reason(globals, args.reason.clone())?;
    let mut changes = Vec::new();
    let mut failures = Vec::new();
    for resource in &mut resources {
        let latest = resource.name().latest(&client).await?;
        let diff = diff::compare(resource, latest.as_ref());
        let change = match (&latest, diff.is_empty()) {
            (None, _) => Change::Create,
            (Some(_), true) => Change::Unchanged,
            (Some(_), false) => Change::Update,
        };
        if let Err(error) = resource.apply(&client, true).await {
            let Name { kind, name, .. } = resource.name();
            failures.push(error.within(&format!("{}: {kind} {name}", resource.source())));
        }
        changes.push((resource.name(), change, latest.map_or(0, |latest| latest.version)));
    }
    let (denials, failures): (Vec<_>, Vec<_>) = failures.into_iter().partition(Failure::is_policy_denial);
    report_all(failures)?;
    let stale =
        if args.prune { set::stale(&client, &resources, args.set.as_deref().unwrap_or_default(), globals).await? } else { Vec::new() };
    changes.extend(stale.iter().map(|name| (name.clone(), Change::Delete, 0)));
    // The old policies have judged. They must not stop the change of a policy that would allow the workflows.
    if changes.iter().any(|(name, change, _)| name.kind.noun == "policy" && matches!(change, Change::Update | Change::Delete)) {
        for denial in denials {
            term::remark(globals, &format!("warning: unless the changes of policies allow it, {}", denial.text()));
        }
    } else {
        report_all(denials)?;
    }
    if args.dry_run.is_some() {
        let rows =
            changes.into_iter().map(|(name, change, version)| (name, format!("would be {}", change.done()), version_text(change, version)));
        show(rows.collect(), globals)?;
        return set::check_deletions(&stale, args.max_deletions);
    }
    set::check_deletions(&stale, args.max_deletions)?;
    confirm(&args, globals, &changes)?;
    let mut answers = Vec::new();
    let mut failures = Vec::new();
    // Workflows are judged by the policies as this command leaves them.
    let (shared, others) = resources.split_at(resources.partition_point(|resource| resource.name().kind.is_shared));
    let (stale_policies, stale_others): (Vec<_>, Vec<_>) = stale.iter().partition(|name| name.kind.noun == "policy");
    for (resources, deleted) in [(shared, stale_policies), (others, stale_others)] {
        for resource in resources {
            let applied = resource.apply(&client, false).await?;
            let Name { kind, name, .. } = resource.name();
            let what = if applied.changed { "applied" } else { "unchanged" };
            let version = if applied.version == 0 { String::new() } else { format!(", version {}", applied.version) };
            print_line(globals, &format!("{kind} {name} {what}{version}"))?;
            warn(globals, &applied.warnings);
            answers.push(applied.value);
        }
        for name in deleted {
            match name.prune(&client).await {
                Ok(()) => print_line(globals, &format!("{} {} deleted", name.kind, name.name))?,
                Err(error) => failures.push(Failure::from(error).within(&format!("{} {}", name.kind, name.name))),
            }
        }
    }
    if globals.output != Format::Table {
        let single = answers.len() == 1 && stale.is_empty();
        let all = if single { answers.pop().unwrap_or(Value::Null) } else { json!({"applied": answers, "deleted": names(&stale)}) };
        term::print_as(globals, || all, String::new)?;
    }
    report_all(failures)
}

/// Refuses a reason that the cluster would cut.
fn reason(text: &str) -> Result<String, String> {
    match text.chars().count() {
        count if count > REASON_CHARS_MAX => Err(format!("a reason has at most {REASON_CHARS_MAX} characters, and this one has {count}")),
        _ => Ok(text.to_owned()),
    }
}

/// Sets the namespace of each definition, and sorts the definitions in the order in which they must
/// be applied.
pub(crate) fn in_order(mut resources: Vec<Resource>, globals: &Globals) -> Result<Vec<Resource>, Failure> {
    for resource in &mut resources {
        resource.adopt_namespace(globals)?;
    }
    let children: BTreeMap<String, Vec<String>> =
        resources.iter().map(|resource| (resource.name().name, resource.children().into_iter().map(str::to_owned).collect())).collect();
    // Child workflows come before their parents. Otherwise the order of the files is kept.
    let depths = depths(&children);
    resources.sort_by_cached_key(|resource| (resource.rank(), depths.get(resource.name().name.as_str()).copied()));
    Ok(resources)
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
        [what, name.kind.to_string(), name.name.clone(), version_text(*change, *version)]
    });
    term::note(&table::table(["CHANGE", "KIND", "NAME", "VERSION"], rows));
    if !person {
        let message = format!("{} would be deleted, and nobody is there to ask", plural(deletions, "definition"));
        return Err(Failure::usage(message).hint("say --yes if that is right"));
    }
    term::note(&format!("{} to make. Go on? [y/N] ", plural(deletions + others, "change")));
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    term::remark(globals, "nothing was changed");
    Err(Failure::silent(quorus_client::exit_code::ERROR))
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

fn show(rows: Vec<(Name, String, String)>, globals: &Globals) -> Result<(), Failure> {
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
    names.iter().map(|name| json!({"kind": name.kind.noun, "name": name.name})).collect()
}

/// Prints all failures except the last one, and returns the last one as the result of the command.
fn report_all(mut failures: Vec<Failure>) -> Result<(), Failure> {
    let Some(last) = failures.pop() else { return Ok(()) };
    for failure in failures {
        failure.report();
    }
    Err(last)
}

/// Applies one workflow, for commands that start it afterwards.
pub(crate) async fn apply(client: &Client, globals: &Globals, loaded: Loaded) -> Result<v1::ApplyWorkflowResponse, Failure> {
    let mut resource = Resource::Workflow { source: String::new(), loaded: Box::new(loaded) };
    resource.adopt_namespace(globals)?;
    let Resource::Workflow { loaded, .. } = resource else { return Err(Failure::usage("only a workflow can be started")) };
    let request = v1::ApplyWorkflowRequest { definition: Some(Definition::Workflow(loaded.workflow)), dry_run: false, principal: None };
    let answer = client.apply_workflow(request).await?;
    warn(globals, &Kind::of::<v1::Workflow>().applied(&quorus_spec::render::dynamic(&answer)).warnings);
    Ok(answer)
}

fn warn(globals: &Globals, warnings: &[String]) {
    for warning in warnings {
        term::remark(globals, &format!("warning: {warning}"));
    }
}
