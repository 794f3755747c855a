//! `quorus diff`: shows what `apply` would change.

use anstyle::{AnsiColor, Style};
use quorus_language::Severity;
use quorus_sdk::{Client, exit_code, v1};
use serde_json::{Value, json};
use similar::TextDiff;

use super::{
    apply::commit,
    definition::{Latest, Name, Resource},
    set, source, templates,
};
use crate::{
    base::{Failure, Format, Globals, client},
    output::{term, text::painted},
};

const OLD: Style = AnsiColor::Red.on_default();
const NEW: Style = AnsiColor::Green.on_default();
const PLACE: Style = AnsiColor::Cyan.on_default();

/// How a unified diff names the side that does not exist.
const NO_FILE: &str = "/dev/null";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File, folder, or - for stdin; may be repeated
    #[arg(long, short, required = true, value_name = "PATH")]
    file: Vec<String>,
    /// Name of the set that these definitions form; also shows what `apply --prune` would delete
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
    /// Also show deletions in this namespace, or `*` for all
    #[arg(long, requires = "set", value_name = "NAME")]
    prune_namespace: Vec<String>,
}

/// Shows the differences. Exit codes: 0 if there are none, 1 if there are some, 2 if the files have
/// mistakes or the cluster returns an error without an exit code of its own.
pub(crate) async fn run(args: &Args, globals: &Globals) -> Result<(), Failure> {
    let sources = source::read_all(&args.file).map_err(|failure| failure.with_code(exit_code::USAGE))?;
    let library = templates::with_cluster(&sources, globals).await.map_err(|failure| failure.or_code(exit_code::USAGE))?;
    let checked = source::check_with(&sources, &library, Severity::Warning, globals);
    checked.report().map_err(|_| Failure::silent(exit_code::USAGE))?;
    let client = client::connect(globals)?;
    let (mut text, mut values) = (String::new(), Vec::new());
    let failed = |failure: Failure| failure.or_code(exit_code::USAGE);
    let mut resources = checked.resources;
    for resource in &mut resources {
        resource.adopt_namespace(globals)?;
    }
    let mut stale = Vec::new();
    if let Some(name) = &args.set {
        set::join(&mut resources, name, globals);
        stale = set::stale(&client, &resources, name, &args.prune_namespace, globals).await.map_err(failed)?;
    }
    let named: Vec<Name> = resources.iter().map(|resource| resource.name().in_namespace(globals)).collect();
    for resource in &mut resources {
        let latest = resource.name().latest(&client).await.map_err(failed)?;
        let diff = compare(resource, latest.as_ref());
        let Name { kind, name, .. } = resource.name();
        let change = match (&latest, diff.is_empty()) {
            (None, _) => "create",
            (Some(_), true) => "unchanged",
            (Some(_), false) => "update",
        };
        let mut value = json!({"kind": kind.noun, "name": name, "change": change, "diff": diff});
        text.push_str(&coloured(&diff));
        if !diff.is_empty() && matches!(kind.noun, "trigger" | "schedule") {
            let notes = consequences(&client, resource, args, globals).await;
            text.extend(notes.iter().map(|note| format!("# {note}\n")));
            value["sets_off"] = json!(notes);
        }
        if let Some(behind) = templates::behind(&client, resource, &named).await.map_err(failed)? {
            text.extend(
                behind.iter().map(|workflow| format!("# workflow {workflow} is behind: it has an older copy of template {name}\n")),
            );
            value["behind"] = json!(behind);
        }
        values.push(value);
    }
    for name in stale {
        // Somebody may have deleted it since it was listed.
        let Some(latest) = name.latest(&client).await.map_err(failed)? else { continue };
        let diff = unified(&name, Some(&latest), "", NO_FILE);
        text.push_str(&coloured(&diff));
        values.push(json!({"kind": name.kind.noun, "name": name.name, "change": "delete", "diff": diff}));
    }
    let different = values.iter().any(|value| value["change"] != "unchanged");
    if globals.output == Format::Table {
        term::print(&text)?;
    } else {
        term::print_as(globals, || json!({"different": different, "definitions": Value::Array(values)}), String::new)?;
    }
    if different { Err(Failure::silent(exit_code::ERROR)) } else { Ok(()) }
}

/// What the change of a definition will set off. The cluster tells only those who may apply it.
async fn consequences(client: &Client, resource: &Resource, args: &Args, globals: &Globals) -> Vec<String> {
    let commit = v1::Commit { take_over: true, ..commit::of(std::slice::from_ref(resource), args.set.as_deref(), globals) };
    let plan = commit::plan(client, &commit, false).await.ok();
    match plan.as_ref().and_then(|plan| plan.changes.first()).filter(|change| change.refusal.is_none()) {
        Some(change) => commit::consequences(change).collect(),
        None => {
            let Name { kind, name, .. } = resource.name();
            term::remark(
                globals,
                &format!("the cluster does not say what the change of {kind} {name} sets off; see `quorus apply --dry-run`"),
            );
            Vec::new()
        }
    }
}

/// The differences between the cluster's definition and a new one, as a unified diff. Empty if
/// there are none. A definition that names no set remains in the set that it has on the cluster.
fn compare(resource: &mut Resource, latest: Option<&Latest>) -> String {
    if let Some(set) = latest.and_then(|latest| latest.set.as_deref())
        && resource.set().is_none()
    {
        resource.adopt_set(set);
    }
    unified(&resource.name(), latest, &resource.yaml(), resource.source())
}

/// A unified diff from the cluster's definition to the text `new` of the file `source`.
fn unified(Name { kind, name, .. }: &Name, latest: Option<&Latest>, new: &str, source: &str) -> String {
    let old = latest.map_or("", |latest| latest.yaml.as_str());
    let before = match latest.map(|latest| latest.version) {
        None => NO_FILE.to_owned(),
        // Only workflows have versions.
        Some(0) => format!("cluster: {kind} {name}"),
        Some(version) => format!("cluster: {kind} {name}, version {version}"),
    };
    let diff = TextDiff::from_lines(old, new);
    diff.unified_diff().context_radius(3).header(&before, source).to_string()
}

fn coloured(diff: &str) -> String {
    let style = |line: &str| match line.as_bytes().first() {
        Some(b'-') => Some(OLD),
        Some(b'+') => Some(NEW),
        Some(b'@') => Some(PLACE),
        _ => None,
    };
    diff.lines().map(|line| style(line).map_or_else(|| line.to_owned(), |style| painted(style, line)) + "\n").collect()
}
