//! The namespaces in which a commit asks to prune its set.

use std::collections::BTreeSet;

use quorus_rules::plural;

use crate::{DEFAULT_NAMESPACE, Problem};

/// In `Commit.prune_namespaces`, all namespaces of the set.
pub const ALL_NAMESPACES: &str = "*";

/// True if a commit asks to prune a namespace. Its set belongs to `home`, its definitions are in `named`, and it lists `further`.
pub fn is_asked(namespace: &str, home: &str, named: &BTreeSet<&str>, further: &[String]) -> bool {
    // Each command without `-n` has the default namespace, also one whose files are all for others.
    let is_chosen_home = namespace == home && (home != DEFAULT_NAMESPACE || named.is_empty());
    is_chosen_home || named.contains(namespace) || further.iter().any(|one| one == namespace || one == ALL_NAMESPACES)
}

/// The warning that `count` members stay, because another pipeline may apply their namespace.
pub fn other_namespace(namespace: &str, count: usize) -> Problem {
    let message = format!(
        "namespace `{namespace}` keeps {} of the set: the files don't name it, and it is not known to have been applied together with them",
        plural(count, "definition")
    );
    let hint = format!("to delete there, add `--prune-namespace {namespace}`; if another pipeline applies it, give each its own set");
    Problem::error("set", "other-namespace", message).with_hint(hint).as_warning()
}
