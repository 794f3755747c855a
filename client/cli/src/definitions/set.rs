//! Sets: definitions that are applied together, so that `apply --prune` and `diff --set` know which ones were removed from
//! the files.

use quorus_sdk::{Client, v1};

use super::apply::commit;
use super::definition::{Name, Resource};
use crate::{
    base::{Failure, Globals},
    output::text::plural,
};

/// Makes the definitions members of a set.
pub(crate) fn join(resources: &mut [Resource], set: &str, globals: &Globals) {
    for resource in resources {
        resource.adopt_set(&if resource.name().kind.is_shared { shared_set(globals, set) } else { set.to_owned() });
    }
}

/// The namespace of definitions that name none.
pub(super) fn default_namespace(globals: &Globals) -> String {
    globals.namespace.clone().unwrap_or_else(|| quorus_language::DEFAULT_NAMESPACE.to_owned())
}

/// The name of a set in definitions that the whole cluster shares. It contains the namespace,
/// because each namespace has its own sets, and must not delete definitions of another one's sets.
fn shared_set(globals: &Globals, set: &str) -> String {
    format!("{}/{set}", default_namespace(globals))
}

/// Finds definitions that the cluster has in the set, but that the files do not have. `further` is `--prune-namespace`.
pub(crate) async fn stale(
    client: &Client,
    resources: &[Resource],
    set: &str,
    further: &[String],
    globals: &Globals,
) -> Result<Vec<Name>, Failure> {
    let commit = v1::Commit { prune: true, prune_namespaces: further.to_vec(), ..commit::of(resources, Some(set), globals) };
    let plan = commit::plan(client, &commit, true).await?;
    commit::warn_of_set(globals, &plan.warnings);
    plan.changes.iter().map(commit::name).collect()
}

/// Fails if more definitions would be deleted than `--max-deletions` allows.
pub(crate) fn check_deletions(stale: &[Name], max: Option<usize>) -> Result<(), Failure> {
    let Some(max) = max.filter(|max| stale.len() > *max) else { return Ok(()) };
    let names: Vec<_> = stale.iter().map(|name| format!("{} {}", name.kind, name.name)).collect();
    let count = plural(stale.len(), "definition");
    let message = format!("nothing was changed: {count} would be deleted, and --max-deletions allows {max}: {}", names.join(", "));
    Err(Failure::error(message).hint(format!("restore their files, or allow the deletions with --max-deletions {}", stale.len())))
}
