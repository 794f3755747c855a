//! `quorus apply`: creates and changes definitions on the cluster.
//!
//! First all files are read and checked, on this machine and by the cluster, and all mistakes are
//! reported together. Then the command makes a plan of the changes, and asks the person at the
//! terminal to confirm it. Only after that does it change anything.
//!
//! - `commit` has the cluster apply all definitions or none.
//! - `changes` shows the plan, and what was done.

mod changes;
pub(super) mod commit;

use std::collections::BTreeMap;

use clap::ValueEnum;
use quorus_language::{
    Loaded, Severity,
    applying::{Kind, depths},
};
use quorus_proto::REASON_CHARS_MAX;
use quorus_sdk::{
    Client,
    v1::{self, apply_workflow_request::Definition},
};

use super::{definition::Resource, set, source, templates};
use crate::{
    base::{Failure, Globals, client},
    output::term,
};

/// A node may need longer for more definitions than a call usually takes.
const QUICK_DEFINITIONS_MAX: usize = 50;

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
    /// Delete the members of the set that are not in the files
    #[arg(long, requires = "set")]
    prune: bool,
    /// Also prune this namespace, or `*` for all; may be repeated. By default, one that the files don't name is pruned only if it was
    /// last applied together with one that they name
    #[arg(long, requires = "prune", value_name = "NAME")]
    prune_namespace: Vec<String>,
    /// Keep removed workflows that have open runs, and apply the rest
    #[arg(long, requires = "prune")]
    keep_in_use: bool,
    /// Change nothing if more definitions than this would be deleted
    #[arg(long, requires = "prune", value_name = "NUMBER")]
    max_deletions: Option<usize>,
    /// Take definitions that belong to another set
    #[arg(long)]
    take_over: bool,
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

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let sources = source::read_all(&args.file)?;
    let library = match args.dry_run {
        Some(DryRun::Client) => templates::of_files(&sources, globals).partial().warning_of_repeats(),
        _ => templates::with_cluster(&sources, globals).await?,
    };
    let checked = source::check_with(&sources, &library, Severity::Error, globals);
    // Apply nothing if any definition has a mistake.
    checked.report()?;
    let mut resources = in_order(checked.resources, globals)?;
    if let Some(name) = &args.set {
        set::join(&mut resources, name, globals);
    }
    if args.dry_run == Some(DryRun::Client) {
        let rows = resources.iter().map(|resource| (resource.name(), "valid".to_owned(), resource.source().to_owned()));
        return changes::show(rows.collect(), globals);
    }
    let client = if resources.len() > QUICK_DEFINITIONS_MAX { client::connect_for_long_calls(globals)? } else { client::connect(globals)? };
    let client = args.reason.iter().fold(client, |client, reason| client.with_reason(reason));
    let commit = v1::Commit {
        prune: args.prune,
        prune_namespaces: args.prune_namespace.clone(),
        keep_in_use: args.keep_in_use,
        take_over: args.take_over,
        ..commit::of(&resources, args.set.as_deref(), globals)
    };
    let plan = commit::plan(&client, &commit, false).await?;
    commit::run(&client, (commit, plan), &resources, &args, globals).await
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

/// Applies one workflow, for commands that start it afterwards.
pub(crate) async fn apply(client: &Client, globals: &Globals, loaded: Loaded) -> Result<v1::ApplyWorkflowResponse, Failure> {
    let mut resource = Resource::Workflow { source: String::new(), loaded: Box::new(loaded) };
    resource.adopt_namespace(globals)?;
    let Resource::Workflow { loaded, .. } = resource else { return Err(Failure::usage("only a workflow can be started")) };
    let request = v1::ApplyWorkflowRequest { definition: Some(Definition::Workflow(loaded.workflow)), ..Default::default() };
    let answer = client.apply_workflow(request).await?;
    term::warn(globals, &Kind::of::<v1::Workflow>().applied(&quorus_language::render::dynamic(&answer)).warnings);
    Ok(answer)
}
