//! Applies definitions one by one, for clusters before format 5.
//!
//! Definitions that were already applied do not change again, so an interrupted command can be repeated.

use quorus_sdk::Client;

use super::{
    Args,
    changes::{self, Change, report_all},
};
use crate::{
    base::{Failure, Globals},
    definitions::{
        definition::{Name, Resource},
        diff, set,
    },
    output::term,
};

pub(super) async fn run(client: &Client, mut resources: Vec<Resource>, args: &Args, globals: &Globals) -> Result<(), Failure> {
    if args.keep_in_use {
        term::remark(globals, "warning: --keep-in-use has no effect until the cluster has format 5");
    }
    let mut changes = Vec::new();
    let mut failures = Vec::new();
    for resource in &mut resources {
        let latest = resource.name().latest(client).await?;
        let diff = diff::compare(resource, latest.as_ref());
        let change = match (&latest, diff.is_empty()) {
            (None, _) => Change::Create,
            (Some(_), true) => Change::Unchanged,
            (Some(_), false) => Change::Update,
        };
        if let Err(error) = resource.apply(client, true).await {
            let Name { kind, name, .. } = resource.name();
            failures.push(error.within(&format!("{}: {kind} {name}", resource.source())));
        }
        changes.push((resource.name(), change, latest.map_or(0, |latest| latest.version)));
    }
    let (denials, failures): (Vec<_>, Vec<_>) = failures.into_iter().partition(Failure::is_policy_denial);
    report_all(failures)?;
    let stale = if args.prune {
        set::stale_in_lists(client, &resources, args.set.as_deref().unwrap_or_default(), &args.prune_namespace, globals).await?
    } else {
        Vec::new()
    };
    changes.extend(stale.iter().map(|name| (name.clone(), Change::Delete, 0)));
    // The old policies have judged. They must not stop the change of a policy that would allow the workflows.
    if changes.iter().any(|(name, change, _)| name.kind.noun == "policy" && matches!(change, Change::Update | Change::Delete)) {
        for denial in denials {
            term::remark(globals, &format!("warning: unless the changes of policies allow it, {}", denial.text()));
        }
    } else {
        report_all(denials)?;
    }
    if changes.iter().filter(|(_, change, _)| *change != Change::Unchanged).count() > 1 {
        term::remark(
            globals,
            "warning: until the cluster has format 5, definitions are applied one by one, and a failure leaves a part applied",
        );
    }
    if !changes::agree(args, globals, &changes)? {
        return Ok(());
    }
    let mut answers = Vec::new();
    let mut failures = Vec::new();
    // Workflows are judged by the policies as this command leaves them.
    let (shared, others) = resources.split_at(resources.partition_point(|resource| resource.name().kind.is_shared));
    let (stale_policies, stale_others): (Vec<_>, Vec<_>) = stale.iter().partition(|name| name.kind.noun == "policy");
    for (resources, deleted) in [(shared, stale_policies), (others, stale_others)] {
        for resource in resources {
            let applied = resource.apply(client, false).await?;
            changes::tell_applied(globals, &resource.name(), &applied)?;
            answers.push(applied.value);
        }
        for name in deleted {
            match name.prune(client).await {
                Ok(()) => changes::tell_deleted(globals, name)?,
                Err(error) => failures.push(Failure::from(error).within(&format!("{} {}", name.kind, name.name))),
            }
        }
    }
    changes::print_answers(globals, answers, &stale)?;
    report_all(failures)
}
