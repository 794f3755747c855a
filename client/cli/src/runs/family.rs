//! Finds the descendants of a run, for commands with `--children`.

use std::collections::BTreeMap;

use quorus_sdk::{Client, v1::Run};
use quorus_text::{plural, usage};
use quorus_views::states::run_status;
use serde_json::{Value, json};

use super::select::{Pages, word};
use crate::{
    base::Failure,
    output::{render, table},
};

/// The children of a run, their children and so on. Parents come first. Children of earlier runs with the same id are left out.
pub(super) async fn descendants(client: &Client, run: &Run) -> Result<Vec<Run>, Failure> {
    let (mut found, mut parents) = (Vec::<Run>::new(), vec![run.clone()]);
    while !parents.is_empty() {
        let mut children = Vec::new();
        for parents in parents.chunks(PARENTS_AT_ONCE) {
            let ids: Vec<_> = parents.iter().map(|parent| word(&parent.run_id)).collect();
            let mut pages = Pages::new(format!("parent={}", ids.join(",")), usize::MAX);
            while let Some(page) = pages.next(client).await? {
                let is_child =
                    |run: &Run| run.parent.as_ref().is_some_and(|link| parents.iter().any(|parent| parent.run_uid == link.run_uid));
                children.extend(page.into_iter().filter(is_child));
            }
        }
        children.sort_by_key(|child| child.started_at.map(|at| (at.seconds, at.nanos)));
        found.extend(children.iter().cloned());
        parents = children;
    }
    Ok(found)
}

/// True if a step of the run has started a child. False also if that can't be found out.
pub(super) async fn has_children(client: &Client, run: &Run) -> bool {
    if run.steps.iter().any(|step| step.child.is_some()) {
        return true;
    }
    // A run does not list the items that have succeeded.
    let first = async { Pages::new(format!("parent={}", word(&run.run_id)), 1).next(client).await };
    run.steps.iter().any(|step| step.scope.is_some() || step.journal.is_some())
        && first.await.is_ok_and(|page| page.is_some_and(|page| !page.is_empty()))
}

/// Keeps a filter short.
const PARENTS_AT_ONCE: usize = 16;

/// What a run and its descendants have used together.
pub(super) fn total(run: &Run, descendants: &[Run]) -> BTreeMap<String, f64> {
    let mut total = BTreeMap::new();
    for (unit, amount) in descendants.iter().chain([run]).flat_map(|run| &run.usage) {
        *total.entry(unit.clone()).or_default() += amount;
    }
    total
}

/// The descendants for people, with what all have used.
pub(super) fn text(run: &Run, descendants: &[Run]) -> String {
    let row = |child: &Run| {
        let parent = child.parent.as_ref().map(|link| link.run_id.clone()).unwrap_or_default();
        [child.run_id.clone(), child.workflow.clone(), run_status(child.status()), parent, usage(&child.usage)]
    };
    let sum = table::facts([("Children", plural(descendants.len(), "run")), ("Used with children", usage(&total(run, descendants)))]);
    format!("{sum}\n{}", table::table_with(["CHILD", "WORKFLOW", "STATUS", "PARENT", "USED"], &["USED"], descendants.iter().map(row)))
}

/// Adds the descendants to the JSON of a run.
pub(super) fn add_to(value: &mut Value, run: &Run, descendants: &[Run]) {
    value["children"] = descendants.iter().map(render::value).collect();
    value["usage_with_children"] = json!(total(run, descendants));
}
