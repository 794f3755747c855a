//! Sets: definitions that are applied together, so that `apply --prune` and `diff --set` know which ones were removed from
//! the files.

use std::collections::{BTreeSet, HashSet};

use quorus_language::applying::pruning;
use quorus_sdk::{Client, v1};

use super::apply::commit;
use super::definition::{Name, Resource};
use crate::{
    base::{Failure, Globals},
    output::{term, text::plural},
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
    match commit::plan(client, &commit, true).await? {
        Some(plan) => {
            commit::warn_of_set(globals, &plan.warnings);
            plan.changes.iter().map(commit::name).collect()
        }
        None => stale_in_lists(client, resources, set, further, globals).await,
    }
}

/// Like [`stale`], for clusters before format 5. Only searches the namespaces that the files or the options name.
pub(super) async fn stale_in_lists(
    client: &Client,
    resources: &[Resource],
    set: &str,
    further: &[String],
    globals: &Globals,
) -> Result<Vec<Name>, Failure> {
    let default = default_namespace(globals);
    let kept: HashSet<Name> = resources.iter().map(|resource| resource.name().in_namespace(globals)).collect();
    let named: BTreeSet<&str> = kept.iter().filter(|name| !name.kind.is_shared).map(|name| name.namespace.as_str()).collect();
    let mut namespaces: BTreeSet<&str> = further.iter().chain([&default]).map(String::as_str).chain(named.iter().copied()).collect();
    if namespaces.remove(pruning::ALL_NAMESPACES) {
        term::remark(globals, "warning: until the cluster has format 5, `*` finds no further namespaces; name each of them");
    }
    let mut stale = Vec::new();
    for namespace in namespaces {
        let found = Name::of_set(client, Some(namespace), set).await?;
        if pruning::is_asked(namespace, &default, &named, further) {
            let found = found.into_iter().map(|name| Name { namespace: namespace.to_owned(), ..name });
            stale.extend(found.filter(|name| !kept.contains(name)));
        } else if !found.is_empty() {
            let warning = pruning::other_namespace(namespace, found.len());
            term::warn(globals, &[format!("{}; {}", warning.message, warning.hint.as_deref().unwrap_or_default())]);
        }
    }
    // Shared definitions come last, because other definitions may use them.
    let shared = Name::of_set(client, None, &shared_set(globals, set)).await?;
    stale.extend(shared.into_iter().filter(|name| !kept.contains(name)));
    Ok(stale)
}

/// Fails if more definitions would be deleted than `--max-deletions` allows.
pub(crate) fn check_deletions(stale: &[Name], max: Option<usize>) -> Result<(), Failure> {
    let Some(max) = max.filter(|max| stale.len() > *max) else { return Ok(()) };
    let names: Vec<_> = stale.iter().map(|name| format!("{} {}", name.kind, name.name)).collect();
    let count = plural(stale.len(), "definition");
    let message = format!("nothing was changed: {count} would be deleted, and --max-deletions allows {max}: {}", names.join(", "));
    Err(Failure::error(message).hint(format!("restore their files, or allow the deletions with --max-deletions {}", stale.len())))
}
