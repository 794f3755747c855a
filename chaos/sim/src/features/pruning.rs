//! The feature in which two pipelines prune one set across namespaces during the faults (ADR 0135).
//!
//! A commit whose answer was lost may be applied at any later time. So each round has its own set and namespaces, and only the
//! answers are judged: what they keep is the same after any repetition of earlier commits.

use std::{sync::Arc, time::Duration};

use quorus_sdk::{Client, v1};

use super::Feature;
use crate::{
    load::work::insist,
    scene::Scene,
    story::{self, Story},
};

/// The workflow with an open run. The prefix keeps that run out of the evidence.
const BUSY: &str = "unrecorded-busy";
/// The codes of the warnings about a namespace of another pipeline, and about a workflow in use.
const APART: &str = "other-namespace";
const IN_USE: &str = "deletion-delayed";
const PAUSE: Duration = Duration::from_secs(1);

/// I19 would miss the unrecorded runs in the old cluster.
pub(crate) fn is_active(scene: &Scene) -> bool {
    scene.features.has(Feature::Pruning) && !scene.features.has(Feature::Backup)
}

/// Plays rounds until the faults end.
pub(crate) async fn run(client: Client, scene: Arc<Scene>, story: Story) {
    let mut number = 0;
    while story::now() < scene.turmoil {
        number += 1;
        round(&client, &story, &format!("pruned-{number}")).await;
        story.count("pruning.rounds", 1);
    }
}

async fn round(client: &Client, story: &Story, set: &str) {
    let all = [("named", "stays"), ("together", "idle"), ("together", BUSY)];
    prune(client, story, set, &[("apart", "other")], &[]).await;
    prune(client, story, set, &all, &[APART]).await;

    let (namespace, run_id) = (format!("{set}-together"), set.to_owned());
    let get = v1::GetRunRequest { namespace: namespace.clone(), run_id: run_id.clone(), ..Default::default() };
    let cancel = v1::CancelRunRequest { namespace: namespace.clone(), run_id: run_id.clone(), ..Default::default() };
    let start = v1::StartRunRequest { namespace, run_id, request_id: set.to_owned(), workflow: BUSY.to_owned(), ..Default::default() };
    insist(&format!("{set}: start"), story, || client.start_run(start.clone())).await;
    prune(client, story, set, &all[..1], &[APART, IN_USE]).await;

    while !client.get_run(get.clone()).await.is_ok_and(|run| run.status() == v1::RunStatus::Cancelled) {
        // The next read shows whether this has worked.
        let _ = client.cancel_run(cancel.clone()).await;
        tokio::time::sleep(PAUSE).await;
    }
    prune(client, story, set, &all[..1], &[APART]).await;
}

/// Applies workflows, given by the end of their namespace and their name. `expected` has the reasons for which others must stay.
async fn prune(client: &Client, story: &Story, set: &str, members: &[(&str, &str)], expected: &[&str]) {
    let definitions = members.iter().map(|(end, name)| definition(&format!("{set}-{end}"), name)).collect();
    let commit = v1::Commit { definitions, set: set.to_owned(), prune: true, keep_in_use: true, ..Default::default() };
    let request = v1::ApplyDefinitionsRequest { commit: Some(commit), principal: None };
    let answer = insist(&format!("{set}: commit"), story, || client.apply_definitions(request.clone())).await;
    let kept: Vec<&str> =
        answer.warnings.iter().map(|warning| warning.code.as_str()).filter(|code| [APART, IN_USE].contains(code)).collect();
    let deleted: Vec<_> = answer.changes.iter().filter(|change| change.effect() == v1::DefinitionEffect::Deleted).collect();
    if kept != expected || deleted.iter().any(|change| !change.namespace.ends_with("-together")) {
        story.find(format!("pruning: {members:?} of {set} must warn of {expected:?}; it warned of {kept:?}, and deleted {deleted:?}"));
    }
    story.count("pruning.deleted", deleted.len());
    story.count("pruning.kept_apart", usize::from(kept.contains(&APART)));
    story.count("pruning.kept_in_use", usize::from(kept.contains(&IN_USE)));
    tokio::time::sleep(PAUSE).await;
}

/// A workflow whose runs stay open.
fn definition(namespace: &str, name: &str) -> v1::AnyDefinition {
    let spec = "{steps: [{id: go, signal: {name: go}}]}";
    let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}, namespace: {namespace}}}\nspec: {spec}");
    let workflow = quorus_language::load(&text, name).ok().map(|loaded| loaded.workflow);
    v1::AnyDefinition { definition: workflow.map(v1::any_definition::Definition::Workflow) }
}
