//! Decides which of the members that a commit lacks are deleted, and says why the others stay.
//!
//! Two pipelines may give their sets the same name. So a commit prunes a namespace that it lacks only if that was last
//! committed together with one that it has. In doubt, members stay with a warning.

use std::collections::{BTreeMap, BTreeSet};

use quorus_language::{
    Problem,
    applying::{Kind, pruning},
};
use quorus_node_request::{definitions::resource, wire::RequestContext};
use quorus_node_service::{ServiceContext, system::in_use};
use quorus_node_state::system::{DefinitionKey, Draft};
use quorus_proto::v1;
use quorus_text::plural;
use tonic::{Code, Status};

use super::{part, set::Set};

/// The members of a set that a commit lacks.
#[derive(Default)]
pub(super) struct Pruning<'k> {
    pub(super) deleted: Vec<&'k DefinitionKey>,
    pub(super) kept: Vec<&'k DefinitionKey>,
    pub(super) warnings: Vec<v1::Problem>,
}

impl<'k> Pruning<'k> {
    /// `named` has the namespaces of the commit's definitions.
    pub(super) fn of(commit: &v1::Commit, set: &Set, named: &BTreeSet<&str>, lacking: Vec<&'k DefinitionKey>) -> Self {
        if !commit.prune {
            return Self { kept: lacking, ..Self::default() };
        }
        let together = set.applied_with(named);
        let is_pruned =
            |namespace: &str| together.contains(namespace) || pruning::is_asked(namespace, set.home(), named, &commit.prune_namespaces);
        let (mut found, mut hidden, mut apart) = (Self::default(), 0_usize, BTreeMap::<&str, usize>::new());
        for key in lacking {
            if part::permitted(key, "List").is_err() {
                hidden += 1;
                found.kept.push(key);
            } else if key.kind.is_shared || is_pruned(&key.namespace) {
                found.deleted.push(key);
            } else {
                *apart.entry(&key.namespace).or_default() += 1;
                found.kept.push(key);
            }
        }
        if hidden > 0 {
            let message = format!("the set has {} that the commit lacks, and that you may not see", plural(hidden, "definition"));
            found.warn("not-pruned", message, "they are not deleted");
        }
        found.warnings.extend(apart.into_iter().map(|(namespace, count)| resource::wire(pruning::other_namespace(namespace, count))));
        found
    }

    /// Keeps the workflows that have open runs, and all that the versions of open runs name, because these runs may still need it.
    pub(super) async fn keep_in_use(
        &mut self,
        context: &ServiceContext,
        request_context: &RequestContext,
        before: &Draft<'_>,
        set: &Set,
    ) -> Result<(), Status> {
        let mut kept = Vec::new();
        let mut by_namespace = BTreeMap::<String, Vec<&'k DefinitionKey>>::new();
        for namespace in set.namespaces().collect::<BTreeSet<_>>() {
            let workflows = DefinitionKey { kind: Kind::of::<v1::Workflow>(), namespace: namespace.to_owned(), name: String::new() };
            if part::permitted(&workflows, "List").is_err() {
                continue;
            }
            for &key in &self.deleted {
                let may_be_named = matches!(key.kind.noun, "limit" | "secret") || (key.kind.is_workflow() && key.namespace == namespace);
                if may_be_named && part::permitted(key, "Delete").is_ok() {
                    by_namespace.entry(namespace.to_owned()).or_default().push(key);
                }
            }
        }
        for (namespace, keys) in by_namespace {
            let named = in_use::named_by_open_runs(context, request_context, before, &namespace).await?;
            for key in keys {
                let message = match &named {
                    Some(named) => named.get(key).map(|run| format!("in namespace `{namespace}`, the open run `{run}` may need {key}")),
                    None => Some(format!(
                        "open runs of namespace `{namespace}` may need {key}: they are too many to check, or one has a damaged workflow"
                    )),
                };
                kept.extend(message.map(|message| (key, message)));
            }
        }
        for key in self.deleted.clone() {
            if !key.kind.is_workflow() || part::permitted(key, "Delete").is_err() {
                continue;
            }
            match in_use::check_runs(context, request_context, &key.namespace, &key.name).await {
                Err(status) if status.code() == Code::FailedPrecondition => {
                    kept.push((key, format!("in namespace `{}`, {}", key.namespace, status.message())));
                }
                checked => checked?,
            }
        }
        if kept.is_empty() {
            return Ok(());
        }
        let users = in_use::users(before, &self.deleted)?;
        while let Some((key, message)) = kept.pop() {
            let Some(position) = self.deleted.iter().position(|deleted| *deleted == key) else { continue };
            self.kept.push(self.deleted.remove(position));
            self.warn("deletion-delayed", message, "it stays in the set; to delete it, prune again after the runs, with the same flags");
            let named = self.deleted.iter().copied().filter(|used| users.get(*used).is_some_and(|users| users.contains(key)));
            kept.extend(named.map(|used| (used, format!("{used} is named by {key}, which open runs may need"))));
        }
        Ok(())
    }

    fn warn(&mut self, code: &'static str, message: String, hint: &str) {
        self.warnings.push(resource::wire(Problem::error("set", code, message).with_hint(hint).as_warning()));
    }
}
