//! Judges a commit: first each definition by itself, and then in the state that would result.

use std::collections::{BTreeMap, BTreeSet};

use quorus_language::{
    DEFAULT_NAMESPACE, Library, Problem,
    applying::{Definition, SET_LABEL, pruning::ALL_NAMESPACES},
    scale::{self, OR_RAISE},
};
use quorus_node_request::{
    definitions::resource,
    wire::{
        RequestContext, SizeLimit,
        errors::{self, reason},
        limits,
    },
};
use quorus_node_service::{
    ServiceContext, quotas,
    system::{in_use, policies},
};
use quorus_node_state::{
    store::StoreError,
    system::{Commit, DefinitionKey, Draft, StoredDefinition, SystemAnswer, SystemCommand, WorkflowVersion},
};
use quorus_proto::v1::{self, DefinitionEffect as Effect, any_definition::Definition as Typed};
use quorus_text::plural;
use tonic::{Code, Status};

use super::{
    part::{self, Checked},
    pruning::Pruning,
    set::{Set, listed_label},
};
use crate::definitions::template_service;

/// Maximum number of definitions in a commit.
const DEFINITIONS_MAX: usize = 2_000;
/// Maximum size of its workflows, with their copies of templates.
const WORKFLOW_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum number of further namespaces that a commit prunes.
const PRUNED_NAMESPACES_MAX: usize = 100;

/// Why a commit is judged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Apply,
    Plan,
    /// Only the members that would be deleted are wanted.
    Deletions,
}

/// What a commit would do.
pub(super) struct Judgement {
    /// What group 0 has to apply. Unchanged definitions are left out.
    pub(super) commit: Commit,
    /// The warnings about the set.
    pub(super) warnings: Vec<v1::Problem>,
    entries: Vec<Entry>,
}

/// What a commit would do with one definition.
struct Entry {
    key: DefinitionKey,
    effect: Effect,
    version: u64,
    /// The warnings, or why the definition is refused.
    verdict: Result<Vec<v1::Problem>, Status>,
    /// The issuer of access rules.
    issuer: Option<v1::TokenIssuer>,
}

/// The definitions that the cluster has, each with the label of its set.
type Known = BTreeMap<DefinitionKey, Option<String>>;

/// A command, with the position of its entry and what is left to judge.
type Pending = (usize, SystemCommand, Option<Checked>);

impl Entry {
    fn new(key: DefinitionKey, effect: Effect) -> Self {
        Self { key, effect, version: 0, verdict: Ok(Vec::new()), issuer: None }
    }

    /// Keeps a refusal. An error that says nothing about the definition ends the judgement.
    fn note<T>(&mut self, checked: Result<T, Status>) -> Result<Option<T>, Status> {
        let status = match checked {
            Ok(value) => return Ok(Some(value)),
            Err(status) => status,
        };
        let is_refusal = matches!(status.code(), Code::InvalidArgument | Code::FailedPrecondition | Code::PermissionDenied);
        if !is_refusal && errors::reason_of(&status).as_deref() != Some(reason::QUOTA_EXCEEDED) {
            return Err(status);
        }
        self.verdict = Err(status);
        Ok(None)
    }
}

impl Judgement {
    pub(super) async fn of(
        context: &ServiceContext,
        request_context: &RequestContext,
        commit: &v1::Commit,
        claimed: Option<&v1::Principal>,
        purpose: Purpose,
    ) -> Result<Self, Status> {
        let mut home = commit.namespace.clone();
        limits::check_namespace(&mut home)?;
        let definitions = definitions(commit, &home)?;
        context.port.read_barrier().await?;
        let (judged_at, before) = (context.system.revision(), context.draft(&[])?);
        let set = if commit.set.is_empty() { None } else { Some(Set::new(&home, &commit.set, before.sets().map_err(broken)?)) };
        let named: BTreeSet<DefinitionKey> = definitions.iter().map(|(key, _)| key.clone()).collect();
        let of_definitions: BTreeSet<&str> = named.iter().filter(|key| !key.kind.is_shared).map(|key| key.namespace.as_str()).collect();
        let mut namespaces = of_definitions.clone();
        namespaces.extend(set.iter().flat_map(Set::namespaces));
        namespaces.extend(commit.prune_namespaces.iter().map(String::as_str).filter(|namespace| *namespace != ALL_NAMESPACES));
        let mut known = known(&before, &namespaces).map_err(broken)?;
        let namespaces = namespaces.into_iter().map(str::to_owned).collect();
        let mut judged = Self { commit: Commit { judged_at, namespaces, ..Commit::default() }, warnings: Vec::new(), entries: Vec::new() };
        let damaged = judged.note_damage(&before, &mut known, |key| set.is_some() || named.contains(key)).map_err(broken)?;

        // Workflows get the templates of the commit, or else those of the cluster.
        let mut library = Library::new(&home);
        let templates =
            definitions.iter().filter(|(key, _)| key.kind.noun == "template").filter_map(|(_, template)| template.any().definition);
        templates.for_each(|typed| {
            if let Typed::Template(template) = typed {
                library.add(template)
            }
        });
        let mut workflow_bytes = 0;
        let mut pending: Vec<Pending> = Vec::new();
        for (key, mut definition) in definitions.into_iter().filter(|_| purpose != Purpose::Deletions) {
            let mut entry = Entry::new(key.clone(), Effect::Unspecified);
            let label = known.get(&key).and_then(Option::as_deref);
            let checked = async {
                part::permitted(&key, "Apply")?;
                join(&mut definition, &key, label, set.as_ref(), commit.take_over)?;
                let mut typed = definition.any().definition.ok_or_else(|| Status::internal("a definition was lost"))?;
                if let Typed::Workflow(workflow) = &mut typed {
                    // What one namespace may use, another one may not.
                    template_service::complete(&mut library.clone(), &before, workflow)?;
                    workflow_bytes += prost::Message::encoded_len(&*workflow);
                }
                if let Typed::Access(access) = &typed {
                    entry.issuer = access.spec.as_ref().and_then(|spec| spec.issuer.clone());
                }
                Checked::of(context, &key, typed, part::principal(&key, claimed)).await
            };
            let checked = checked.await;
            check_size(workflow_bytes)?;
            pending.extend(entry.note(checked)?.map(|(checked, command)| (judged.entries.len(), command, Some(checked))));
            judged.entries.push(entry);
            // The judgement ends here if its caller has left.
            tokio::task::yield_now().await;
        }
        if let Some(set) = &set {
            let is_member = |(key, label): &(&DefinitionKey, &Option<String>)| {
                label.as_ref().is_some_and(|label| set.other_owner(key, label).is_none())
            };
            let lacking = known.iter().filter(is_member).map(|(key, _)| key).filter(|key| !named.contains(*key));
            // A list can be outdated, so only a label is reason enough to delete.
            let (unreadable, lacking): (Vec<_>, Vec<_>) = lacking.partition(|key| damaged.contains(*key));
            let mut pruning = Pruning::of(commit, set, &of_definitions, lacking);
            if commit.keep_in_use {
                pruning.keep_in_use(context, request_context, &before, set).await?;
            }
            judged.commit.sets = set.changed(named.iter().chain(pruning.kept).chain(unreadable), &of_definitions);
            judged.warnings.extend(pruning.warnings);
            for key in pruning.deleted {
                let mut entry = Entry::new(key.clone(), Effect::Deleted);
                let command = part::permitted(key, "Delete").and_then(|()| part::deletion(key, part::principal(key, claimed)));
                pending.extend(entry.note(command)?.map(|command| (judged.entries.len(), command, None)));
                judged.entries.push(entry);
            }
        }
        if purpose != Purpose::Deletions {
            judged.judge_result(context, request_context, (&before, &known), pending, purpose).await?;
        }
        Ok(judged)
    }

    /// Returns the damaged workflows that matter, and warns of them. Their labels can't be read, and come from the lists of the sets.
    fn note_damage(
        &mut self,
        before: &Draft<'_>,
        known: &mut Known,
        matters: impl Fn(&DefinitionKey) -> bool,
    ) -> Result<BTreeSet<DefinitionKey>, StoreError> {
        let mut damaged = BTreeSet::new();
        for (key, label) in known.iter_mut().filter(|(key, label)| key.kind.is_workflow() && label.is_none() && matters(key)) {
            let Some(version) = before.workflow(&key.namespace, &key.name, 0)?.filter(WorkflowVersion::is_damaged) else { continue };
            *label = listed_label(before.sets()?, key);
            damaged.insert(key.clone());
            if part::permitted(key, "List").is_ok() {
                let problem = Problem::error("set", "damaged-workflow", version.reason);
                self.warnings.push(resource::wire(problem.with_hint("use `quorus workflows delete`, not `--prune`").as_warning()));
            }
        }
        Ok(damaged)
    }

    /// Judges the definitions in the state after the commands.
    async fn judge_result(
        &mut self,
        context: &ServiceContext,
        request_context: &RequestContext,
        (before, known): (&Draft<'_>, &Known),
        pending: Vec<Pending>,
        purpose: Purpose,
    ) -> Result<(), Status> {
        let after = context.draft(&pending.iter().map(|(_, command, _)| command.clone()).collect::<Vec<_>>())?;
        let deleted: Vec<_> = self.entries.iter().filter(|entry| entry.effect == Effect::Deleted).map(|entry| &entry.key).collect();
        let users = in_use::users(&after, &deleted)?;
        let mut former_users = in_use::users(before, &deleted.iter().copied().filter(|key| key.kind.is_workflow()).collect::<Vec<_>>())?;
        former_users.values_mut().for_each(|users| users.retain(|user| user.kind.is_workflow() && !deleted.contains(&user)));
        let mut counted = BTreeSet::new();
        for ((position, command, checked), answer) in pending.into_iter().zip(&after.answers) {
            let entry = &mut self.entries[position];
            let key = &entry.key;
            let verdict = if let Some(checked) = checked {
                entry.effect = match (known.contains_key(key), answer.has_changed()) {
                    (_, false) => Effect::Unchanged,
                    (true, true) => Effect::Updated,
                    (false, true) => Effect::Created,
                };
                if let SystemAnswer::WorkflowApplied(applied) = answer {
                    entry.version = applied.version;
                }
                // The first definition that a namespace changes stands for all of them.
                let room = match key.kind.noun {
                    "policy" if entry.effect == Effect::Created => policies::check_count(&after.resources.policies),
                    _ if key.kind.is_shared || !answer.has_changed() || !counted.insert(key.namespace.clone()) => Ok(()),
                    _ => quotas::check_definitions(context, &key.namespace, before, &after),
                };
                room.and_then(|()| checked.judge(context, &after, purpose == Purpose::Plan))
            } else if key.kind.noun == "template" {
                template_service::still_copied(&after, &part::plain(key))
            } else {
                match in_use::check_users(context, request_context, key, users.get(key).map(Vec::as_slice).unwrap_or_default()).await {
                    Ok(warnings) if warnings.is_empty() => {
                        in_use::open_parents(context, request_context, key, former_users.get(key).map(Vec::as_slice).unwrap_or_default())
                            .await
                    }
                    checked => checked,
                }
            };
            if let Some(warnings) = entry.note(verdict)? {
                entry.verdict = Ok(warnings);
            }
            self.commit.changes.extend(answer.has_changed().then_some(command));
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Fails if the commit can't be applied.
    pub(super) fn refusal(&self, max_deletions: Option<u32>) -> Result<(), Status> {
        let mut refused = self.entries.iter().filter_map(|entry| Some((&entry.key, entry.verdict.as_ref().err()?)));
        if let Some((key, status)) = refused.next() {
            let more = match refused.count() {
                0 => String::new(),
                more => format!(", and {more} more that PlanDefinitions lists"),
            };
            let message = format!("nothing was changed because of {key}{more}: {}", status.message());
            return Err(errors::status(status.code(), &errors::reason_of(status).unwrap_or_default(), message));
        }
        let deletions = self.entries.iter().filter(|entry| entry.effect == Effect::Deleted).count();
        let Some(most) = max_deletions.filter(|most| deletions > *most as usize) else { return Ok(()) };
        let message = format!("nothing was changed: {} would be deleted, and the commit allows {most}", plural(deletions, "definition"));
        Err(errors::status(Code::FailedPrecondition, reason::TOO_MANY_DELETIONS, message))
    }

    /// True if the commit has a definition that the leaders of shards must know: a policy, a limit, a notifier, or a trigger while
    /// some follow runs.
    pub(super) fn concerns_leaders(&self, context: &ServiceContext) -> bool {
        let is_followed = |key: &DefinitionKey| context.system.triggers().followers.contains_key(&key.namespace);
        self.entries.iter().any(|Entry { key, .. }| match key.kind.noun {
            "policy" | "limit" | "notifier" => true,
            "trigger" => is_followed(key),
            _ => false,
        })
    }

    /// Adds a warning for each issuer of tokens that does not work.
    pub(super) async fn try_issuers(&mut self, context: &ServiceContext) {
        for Entry { key, verdict, issuer, .. } in &mut self.entries {
            if let (Some(issuer), Ok(warnings)) = (issuer, verdict) {
                let found = context.access.try_issuer(&key.name, issuer).await.into_iter();
                warnings.extend(found.map(|message| resource::wire(Problem::error("spec.issuer", "issuer", message).as_warning())));
            }
        }
    }

    /// The changes and the warnings for the caller.
    pub(super) fn shown(self, size_limit: SizeLimit) -> (Vec<v1::DefinitionChange>, Vec<v1::Problem>) {
        let with_warnings = self.entries.iter().filter(|entry| entry.verdict.as_ref().is_ok_and(|warnings| !warnings.is_empty()));
        let share = size_limit.half().share(with_warnings.count().max(1));
        let change = |Entry { key, effect, version, verdict, .. }| {
            let DefinitionKey { kind, namespace, name } = key;
            let mut change =
                v1::DefinitionChange { kind: kind.name.to_owned(), namespace, name, effect: effect.into(), version, ..Default::default() };
            match verdict {
                Ok(warnings) => change.warnings = warnings,
                Err(status) => {
                    let (code, reason) = (status.code().into(), errors::reason_of(&status).unwrap_or_default());
                    let has_remedy = Some(errors::has_remedy(&status));
                    change.refusal = Some(v1::DefinitionRefusal { code, reason, message: status.message().to_owned(), has_remedy });
                }
            }
            share.problems(&mut change.warnings);
            change
        };
        (self.entries.into_iter().map(change).collect(), self.warnings)
    }
}

fn check_size(workflow_bytes: usize) -> Result<(), Status> {
    let max = scale::limit(WORKFLOW_BYTES_MAX);
    if workflow_bytes > max {
        let what = format!("have more than {} MiB with their copies of templates; divide them into several sets, {OR_RAISE}", max >> 20);
        return Err(errors::invalid_field("commit.definitions", what));
    }
    Ok(())
}

fn broken(error: StoreError) -> Status {
    errors::internal(&error)
}

/// The definitions of a commit, each in its namespace.
fn definitions(commit: &v1::Commit, home: &str) -> Result<Vec<(DefinitionKey, Definition)>, Status> {
    let invalid = |field: &str, what: String| errors::invalid(vec![(format!("commit.{field}"), what)]);
    if !(1..=DEFINITIONS_MAX).contains(&commit.definitions.len()) {
        let what = format!("has {}, and must have 1 to {DEFINITIONS_MAX}; divide them into several sets", commit.definitions.len());
        return Err(invalid("definitions", what));
    }
    if commit.set.len() > limits::NAME_CHARS_MAX || (commit.prune && commit.set.is_empty()) {
        return Err(invalid("set", format!("must have at most {} characters, and is required to prune", limits::NAME_CHARS_MAX)));
    }
    if !commit.prune && (commit.keep_in_use || !commit.prune_namespaces.is_empty()) {
        return Err(invalid("prune", "is required for `prune_namespaces` and `keep_in_use`".to_owned()));
    }
    if commit.prune_namespaces.len() > PRUNED_NAMESPACES_MAX {
        return Err(invalid("prune_namespaces", format!("must have at most {PRUNED_NAMESPACES_MAX} names; `{ALL_NAMESPACES}` means all")));
    }
    if let Some(position) = commit.prune_namespaces.iter().position(|name| name != ALL_NAMESPACES && !limits::is_name(name)) {
        return Err(invalid(&format!("prune_namespaces[{position}]"), limits::NAME_RULE.to_owned()));
    }
    let (mut found, mut keys) = (Vec::new(), BTreeSet::new());
    for (position, any) in commit.definitions.iter().enumerate() {
        let field = format!("definitions[{position}]");
        let mut definition = Definition::of_any(any).ok_or_else(|| invalid(&field, "has no kind that this version knows".to_owned()))?;
        // The default namespace is not written into a workflow. So the same text gives the same version with and without it.
        if !definition.kind.is_shared && definition.metadata.namespace.is_empty() && home != DEFAULT_NAMESPACE {
            home.clone_into(&mut definition.metadata.namespace);
        }
        let key = DefinitionKey {
            kind: definition.kind,
            namespace: definition.namespace().unwrap_or_default(),
            name: definition.metadata.name.clone(),
        };
        if !key.kind.is_shared && !limits::is_name(&key.namespace) {
            return Err(invalid(&format!("{field}.metadata.namespace"), limits::NAME_RULE.to_owned()));
        }
        if !keys.insert(key.clone()) {
            return Err(invalid(&field, format!("is {key} for the second time")));
        }
        found.push((key, definition));
    }
    Ok(found)
}

/// The definitions of some namespaces, and the shared ones.
fn known(state: &Draft<'_>, namespaces: &BTreeSet<&str>) -> Result<Known, StoreError> {
    let labelled = |definition: StoredDefinition| (definition.key.clone(), definition.set_label());
    let mut known: Known = state.shared_definitions()?.into_iter().map(labelled).collect();
    for namespace in namespaces {
        known.extend(state.definitions(Some(namespace))?.into_iter().map(labelled));
    }
    Ok(known)
}

/// Gives a definition the label of its set. `label` is the one that it has in the cluster, which stays if nothing names another.
fn join(definition: &mut Definition, key: &DefinitionKey, label: Option<&str>, set: Option<&Set>, take_over: bool) -> Result<(), Status> {
    let owner = label.and_then(|label| match set {
        Some(set) => set.other_owner(key, label),
        None => definition.set().filter(|written| *written != label).map(|_| format!("set `{label}`")),
    });
    if let Some(owner) = owner.filter(|_| !take_over) {
        return Err(errors::status(Code::FailedPrecondition, reason::OWNED_BY_OTHER_SET, format!("it belongs to {owner}")));
    }
    if let Some(label) = set.map(|set| set.label(key)).or(definition.set().or(label).map(str::to_owned)) {
        definition.metadata.labels.insert(SET_LABEL.to_owned(), label);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workflows_beyond_32_mib_are_refused_with_the_remedy() {
        assert!(check_size(32 << 20).is_ok());
        let refusal = check_size((32 << 20) + 1).unwrap_err();
        assert_eq!(refusal.code(), Code::InvalidArgument);
        assert!(refusal.message().contains("several sets"), "{refusal}");
    }
}
