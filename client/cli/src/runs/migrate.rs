//! `quorus runs migrate`: moves runs to another version of their workflow, and shows which steps
//! change. With `--dry-run` it only shows them.

use std::collections::{BTreeMap, BTreeSet};

use quorus_sdk::{Client, v1};
use serde_json::{Value, json};

use super::{
    bulk::{self, Targets, Verb},
    lifecycle::Why,
};
use crate::{
    base::{Failure, Globals},
    output::{render, term, text::plural},
};

/// Maximum number of runs that are listed for each migration. The JSON output has all of them.
const RUNS_SHOWN: usize = 20;

pub(crate) async fn run(client: &Client, globals: &Globals, targets: Targets, workflow_version: u64, why: &Why) -> Result<(), Failure> {
    let request = |run_id: String, dry_run| {
        let (reason, principal) = (why.reason.clone(), why.principal(globals));
        v1::MigrateRunRequest { run_id, workflow_version, dry_run, reason, principal, ..Default::default() }
    };
    let verb = Verb::of_runs("migrate", "migrated", "status=open");
    if targets.ids.is_empty() && !targets.select.is_empty() && targets.dry_run {
        let found = bulk::found(client, &targets, verb).await?.into_iter().map(|run| (run.run_id.clone(), run.run_id)).collect();
        let mut migrations = Migrations::default();
        let look = |client: Client, run_id| {
            let request = request(run_id, true);
            async move { client.migrate_run(request).await }
        };
        let mut summary = bulk::carry_out(globals, client, &targets, found, look, |answer| migrations.add(answer)).await;
        summary.done = migrations.runs_to_migrate();
        let can = Verb { done: "can be migrated", ..verb };
        term::print_as(globals, || migrations.value(&summary), || migrations.text() + &summary.text(can, "can't"))?;
        return summary.result();
    }
    if targets.ids.is_empty() || !targets.select.is_empty() {
        return bulk::each(globals, targets, verb, |client, run| {
            let request = request(run.run_id, false);
            async move { client.migrate_run(request).await.map(|answer| answer.run) }
        })
        .await;
    }
    for id in &targets.ids {
        let answer = client.migrate_run(request(id.clone(), targets.dry_run)).await?;
        term::print_as(globals, || render::value(&answer), || describe(&answer, targets.dry_run))?;
    }
    Ok(())
}

/// Describes what a migration changed in a run, or would change.
fn describe(answer: &v1::MigrateRunResponse, dry_run: bool) -> String {
    let run = answer.run.clone().unwrap_or_default();
    let what = if dry_run { "can be moved" } else { "was moved" };
    format!("run {} {what} to version {} of {}\n", run.run_id, answer.workflow_version, run.workflow) + &Steps::of(answer).text()
}

/// The steps in which two versions of a workflow differ.
#[derive(Debug, Default)]
struct Steps {
    added: Vec<String>,
    removed: Vec<String>,
    changed: Vec<String>,
}

impl Steps {
    fn of(answer: &v1::MigrateRunResponse) -> Self {
        Self { added: answer.added.clone(), removed: answer.removed.clone(), changed: answer.changed.clone() }
    }

    fn text(&self) -> String {
        let marked = [("+", &self.added), ("-", &self.removed), ("~", &self.changed)];
        marked.iter().flat_map(|(mark, steps)| steps.iter().map(move |step| format!("  {mark} {step}\n"))).collect()
    }
}

/// A migration: the workflow, its current version, and the new version.
type Migration = (String, u64, u64);

/// The changes of many runs, grouped by migration. Runs with the same migration have the same
/// changes.
#[derive(Debug, Default)]
struct Migrations(BTreeMap<Migration, (Steps, BTreeSet<String>)>);

impl Migrations {
    fn add(&mut self, answer: v1::MigrateRunResponse) {
        let run = answer.run.as_ref();
        let migration = run.map(|run| (run.workflow.clone(), run.workflow_version, answer.workflow_version)).unwrap_or_default();
        let (_, runs) = self.0.entry(migration).or_insert_with(|| (Steps::of(&answer), BTreeSet::new()));
        runs.extend(answer.run.map(|run| run.run_id));
    }

    /// Number of runs that would get another version.
    fn runs_to_migrate(&self) -> usize {
        self.0.iter().filter(|((_, from, to), _)| from != to).map(|(_, (_, runs))| runs.len()).sum()
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for ((workflow, from, to), (steps, runs)) in &self.0 {
            let count = plural(runs.len(), "run");
            let what = if from == to { format!("at version {to} already") } else { format!("from version {from} to {to}") };
            let mut named = runs.iter().take(RUNS_SHOWN).map(String::as_str).collect::<Vec<_>>().join(", ");
            if runs.len() > RUNS_SHOWN {
                named.push_str(&format!(" and {} more", runs.len() - RUNS_SHOWN));
            }
            text.push_str(&format!("{count} of {workflow} {what}: {named}\n{}", steps.text()));
        }
        text
    }

    fn value(&self, summary: &bulk::Summary) -> Value {
        let migration = |((workflow, from, to), (steps, runs)): (&Migration, &(Steps, BTreeSet<String>))| {
            let Steps { added, removed, changed } = steps;
            json!({"workflow": workflow, "from_version": from, "workflow_version": to, "added": added, "removed": removed, "changed": changed, "runs": runs})
        };
        let migrations: Vec<_> = self.0.iter().map(migration).collect();
        json!({"migrations": migrations, "refused": summary.failed, "skipped": summary.skipped, "left": summary.left})
    }
}

/// Says that a repaired run does not use the latest version of its workflow.
pub(crate) async fn tell_of_newer_version(client: &Client, globals: &Globals, run: &v1::Run) {
    let request = v1::GetWorkflowRequest { namespace: run.namespace.clone(), name: run.workflow.clone(), version: 0 };
    // The repair was carried out, so it is no error if the workflow can't be read.
    if !globals.quiet
        && let Ok(latest) = client.get_workflow(request).await
        && let Some(quorus_text::Reason { sentence: text, .. }) = quorus_text::newer_version(run, latest.version)
    {
        term::remark(globals, &text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_runs_are_told_by_the_way_that_they_go() {
        let mut migrations = Migrations::default();
        let run = |run_id: String, workflow_version| v1::Run { run_id, workflow: "release".into(), workflow_version, ..v1::Run::default() };
        for number in 10..40 {
            let run = Some(run(format!("r{number}"), 1));
            migrations.add(v1::MigrateRunResponse {
                run,
                workflow_version: 3,
                added: vec!["tell".into()],
                changed: vec!["build".into()],
                ..Default::default()
            });
        }
        migrations.add(v1::MigrateRunResponse { run: Some(run("new".into(), 3)), workflow_version: 3, ..Default::default() });
        let named = (10..30).map(|number| format!("r{number}")).collect::<Vec<_>>().join(", ");
        let expected = format!(
            "30 runs of release from version 1 to 3: {named} and 10 more\n  + tell\n  ~ build\n1 run of release at version 3 already: new\n"
        );
        assert_eq!((migrations.runs_to_migrate(), migrations.text()), (30, expected));
        let value = migrations.value(&bulk::Summary::default());
        assert_eq!(value["migrations"][0]["runs"].as_array().map(Vec::len), Some(30), "JSON has all of them");
    }
}
