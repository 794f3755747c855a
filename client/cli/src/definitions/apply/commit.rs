//! Has the cluster apply all definitions of a command, or none.

use quorus_language::applying::{Applied, Kind, SETS_OFF};
use quorus_sdk::{
    ApiError, Client, Error,
    v1::{self, DefinitionEffect as Effect},
};

use super::{
    Args,
    changes::{self, Change},
};
use crate::{
    base::{Failure, Format, Globals},
    definitions::{
        definition::{Name, Resource},
        set,
    },
    output::term,
};

/// The commit of some definitions.
pub(crate) fn of(resources: &[Resource], set: Option<&str>, globals: &Globals) -> v1::Commit {
    let definitions = resources.iter().map(|resource| resource.definition().any()).collect();
    v1::Commit { namespace: set::default_namespace(globals), definitions, set: set.unwrap_or_default().to_owned(), ..Default::default() }
}

/// What a commit would do.
pub(crate) async fn plan(client: &Client, commit: &v1::Commit, deletions_only: bool) -> Result<v1::PlanDefinitionsResponse, Error> {
    client.plan_definitions(v1::PlanDefinitionsRequest { commit: Some(commit.clone()), principal: None, deletions_only }).await
}

/// The definition that a change is about.
pub(crate) fn name(change: &v1::DefinitionChange) -> Result<Name, Failure> {
    let unknown = || Failure::error(format!("the set has a {}, which this program does not know", change.kind)).hint("upgrade `quorus`");
    Ok(Name { kind: Kind::named(&change.kind).ok_or_else(unknown)?, namespace: change.namespace.clone(), name: change.name.clone() })
}

pub(super) async fn run(
    client: &Client,
    (mut commit, plan): (v1::Commit, v1::PlanDefinitionsResponse),
    resources: &[Resource],
    args: &Args,
    globals: &Globals,
) -> Result<(), Failure> {
    let refusals = plan.changes.iter().enumerate().filter_map(|(position, change)| refusal(change, resources.get(position)));
    changes::report_all(refusals.collect())?;
    let planned = plan.changes.iter().map(planned).collect::<Result<Vec<_>, _>>()?;
    for text in plan.changes.iter().flat_map(consequences) {
        term::remark(globals, &format!("note: {text}"));
    }
    if !changes::agree(args, globals, &planned)? {
        for (change, (name, ..)) in plan.changes.iter().zip(&planned) {
            term::warn(
                globals,
                &warnings(name, change).iter().map(|text| format!("{} {}: {text}", name.kind, name.name)).collect::<Vec<_>>(),
            );
        }
        warn_of_set(globals, &plan.warnings);
        return Ok(());
    }
    let mut deleted: Vec<Name> = planned.into_iter().skip(resources.len()).map(|(name, ..)| name).collect();
    // The set may have got further members since the plan. Only `--yes` agrees to their deletion.
    let most = if args.yes { args.max_deletions } else { Some(deleted.len()) };
    commit.max_deletions = most.map(|most| u32::try_from(most).unwrap_or(u32::MAX));
    let done = client.apply_definitions(v1::ApplyDefinitionsRequest { commit: Some(commit), principal: None }).await?;

    // If the answer to a first try was lost, the second try finds nothing to do. So the plan counts, too.
    let mut answers = Vec::new();
    for ((mut change, before), resource) in done.changes.iter().cloned().zip(&plan.changes).zip(resources) {
        if change.effect() == Effect::Unchanged {
            change.effect = before.effect;
        }
        let name = resource.name();
        let (changed, version) = (change.effect() != Effect::Unchanged, change.version);
        changes::tell_applied(globals, &name, &Applied { changed, version, warnings: warnings(&name, &change), ..Applied::default() })?;
        if globals.output != Format::Table {
            answers.push(name.kind.answer_of(&change, done.revision, name.get(client, version).await.ok().as_ref()));
        }
    }
    for change in done.changes.iter().skip(resources.len()) {
        let name = name(change)?;
        term::warn(globals, &warnings(&name, change));
        if !deleted.contains(&name) {
            deleted.push(name);
        }
    }
    deleted.iter().try_for_each(|name| changes::tell_deleted(globals, name))?;
    warn_of_set(globals, &done.warnings);
    changes::print_answers(globals, answers, &deleted)
}

/// A change of the plan, with the version before it.
fn planned(change: &v1::DefinitionChange) -> Result<(Name, Change, u64), Failure> {
    let (what, version) = match change.effect() {
        Effect::Created => (Change::Create, 0),
        Effect::Updated | Effect::Unspecified => (Change::Update, change.version.saturating_sub(1)),
        Effect::Unchanged => (Change::Unchanged, change.version),
        Effect::Deleted => (Change::Delete, 0),
    };
    Ok((name(change)?, what, version))
}

/// Why the cluster refuses a change. A deletion has no `resource`.
fn refusal(change: &v1::DefinitionChange, resource: Option<&Resource>) -> Option<Failure> {
    let v1::DefinitionRefusal { code, reason, message, has_remedy } = change.refusal.clone()?;
    let is_in_use = reason == "WORKFLOW_IN_USE";
    let error = ApiError { reason, ..tonic::Status::new(code.into(), message).into() };
    let what = format!("{} {}", change.kind.to_lowercase(), change.name);
    let failure = Failure::from(Error::Api(error.into()));
    Some(match resource {
        Some(resource) => failure.within(&format!("{}: {what}", resource.source())),
        None if is_in_use && has_remedy == Some(true) => failure.hint(""),
        None if is_in_use => failure.hint("wait for the runs or cancel them, or apply the other changes now with --keep-in-use"),
        None => failure.within(&format!("{what} can't be deleted")),
    })
}

fn warnings(name: &Name, change: &v1::DefinitionChange) -> Vec<String> {
    change.warnings.iter().filter(|warning| warning.code != SETS_OFF).filter_map(|warning| name.kind.warning(warning)).collect()
}

/// What a change will set off, each with the name of its definition.
pub(crate) fn consequences(change: &v1::DefinitionChange) -> impl Iterator<Item = String> {
    change.warnings.iter().filter(|warning| warning.code == SETS_OFF).map(|v1::Problem { message, hint, .. }| {
        let separator = if hint.is_empty() { "" } else { "; " };
        format!("{} {}: {message}{separator}{hint}", change.kind.to_lowercase(), change.name)
    })
}

pub(crate) fn warn_of_set(globals: &Globals, warnings: &[v1::Problem]) {
    term::warn(globals, &warnings.iter().map(|warning| format!("{}; {}", warning.message, warning.hint)).collect::<Vec<_>>());
}
