//! Two pipelines prune one set across namespaces. A namespace that was applied apart, and a workflow in use, must stay.
//!
//! A commit whose answer was lost may be applied at any later time. So each round has its own set and namespaces, and only the
//! answers are judged: what they keep is the same after any repetition of earlier commits.

use std::sync::Arc;

use quorus_check::record::Shape;
use quorus_sdk::v1;
use serde_json::json;

use crate::{
    activities::{Activity, Caller, Driver, definition, shape, start_request, step, workflow},
    scene::Scene,
    story::Story,
};

/// The workflow with an open run.
const BUSY: &str = "pruned-busy";
/// The codes of the warnings about a namespace of another pipeline, and about a workflow in use.
const APART: &str = "other-namespace";
const IN_USE: &str = "deletion-delayed";

struct Pruning;

pub(crate) fn new(_: &Scene, _: &Story) -> Arc<dyn Activity> {
    Arc::new(Pruning)
}

impl Activity for Pruning {
    fn shapes(&self) -> Vec<Shape> {
        vec![shape(BUSY, vec![step("go", "signal", &[])], super::SUCCEEDED)]
    }

    fn drive(&self, caller: Caller) -> Driver<'_> {
        Box::pin(async move {
            let mut number = 0;
            while caller.pause(4_000).await {
                number += 1;
                round(&caller, &format!("pruned-{number}")).await?;
                caller.story.count("pruning.rounds", 1);
            }
            Ok(())
        })
    }
}

async fn round(caller: &Caller, set: &str) -> anyhow::Result<()> {
    let all = [("named", "stays"), ("together", "idle"), ("together", BUSY)];
    prune(caller, set, &[("apart", "other")], &[]).await?;
    let min_revision = prune(caller, set, &all, &[APART]).await?;

    let together = caller.within(&format!("{set}-together"));
    together.start_with(v1::StartRunRequest { min_revision, ..start_request(BUSY, set, &json!({})) }).await;
    prune(caller, set, &all[..1], &[APART, IN_USE]).await?;

    together.signal(set, "go", set, None).await;
    together.wait_until(set, |_| false).await;
    prune(caller, set, &all[..1], &[APART]).await.map(drop)
}

/// Applies workflows, given by the end of their namespace and their name. `expected` has the reasons for which others must stay.
/// Returns the revision.
async fn prune(caller: &Caller, set: &str, members: &[(&str, &str)], expected: &[&str]) -> anyhow::Result<u64> {
    let texts = members.iter().map(|(end, name)| workflow(&format!("{set}-{end}/{name}"), "steps: [{id: go, signal: {name: go}}]"));
    let definitions = texts.map(|text| definition(&text)).collect::<anyhow::Result<_>>()?;
    let commit = v1::Commit { definitions, set: set.to_owned(), prune: true, keep_in_use: true, ..Default::default() };
    let request = v1::ApplyDefinitionsRequest { commit: Some(commit), principal: None };
    let answer = caller.insist(&format!("commit of {set}"), || caller.client.apply_definitions(request.clone())).await;
    let kept: Vec<&str> =
        answer.warnings.iter().map(|warning| warning.code.as_str()).filter(|code| [APART, IN_USE].contains(code)).collect();
    let deleted: Vec<_> = answer.changes.iter().filter(|change| change.effect() == v1::DefinitionEffect::Deleted).collect();
    let story = &caller.story;
    if kept != expected || deleted.iter().any(|change| !change.namespace.ends_with("-together")) {
        story.find(format!("pruning: {members:?} of {set} must warn of {expected:?}; it warned of {kept:?}, and deleted {deleted:?}"));
    }
    story.count("pruning.deleted", deleted.len());
    story.count("pruning.kept_apart", usize::from(kept.contains(&APART)));
    story.count("pruning.kept_in_use", usize::from(kept.contains(&IN_USE)));
    caller.pause(4_000).await;
    Ok(answer.revision)
}
