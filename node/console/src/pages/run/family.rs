//! The child runs of a run, their children and so on, and what they have used.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::v1;

use crate::visitor::Visitor;

/// The largest number of calls for one page, and of parents in the filter of one call.
const READS: usize = 12;
const PARENTS_AT_ONCE: usize = 100;

/// The descendants of a run.
#[derive(Debug, Default)]
pub(super) struct Family {
    pub(super) runs: usize,
    /// What they have used, without the run itself.
    pub(super) usage: BTreeMap<String, f64>,
    /// True if there may be more, which were not read.
    pub(super) is_partial: bool,
}

impl Family {
    pub(super) async fn read(visitor: &Visitor, run: &v1::Run) -> Self {
        let mut family = Self::default();
        // A run does not list the steps in items that have succeeded.
        let may_have_children = run.steps.iter().any(|step| step.child.is_some() || step.journal.is_some() || step.scope.is_some());
        let mut parents = Vec::from_iter(may_have_children.then(|| run.run_id.clone()));
        // Earlier runs with the same ids have children, too.
        let mut uids = BTreeSet::from([run.run_uid.clone()]);
        let mut request = v1::ListRunsRequest { namespace: run.namespace.clone(), page_size: 1000, ..Default::default() };
        for _ in 0..READS {
            if request.page_token.is_empty() {
                let ids: Vec<_> = parents.drain(..parents.len().min(PARENTS_AT_ONCE)).map(|id| quoted(&id)).collect();
                if ids.is_empty() {
                    return family;
                }
                request.filter = format!("parent={}", ids.join(","));
            }
            let Ok(answer) = visitor.api.runs().list_runs(request.clone()).await else { return Self { is_partial: true, ..family } };
            let answer = answer.into_inner();
            for child in answer.runs {
                if child.parent.is_some_and(|parent| uids.contains(&parent.run_uid)) && uids.insert(child.run_uid) {
                    family.runs += 1;
                    child.usage.into_iter().for_each(|(unit, amount)| *family.usage.entry(unit).or_default() += amount);
                    parents.push(child.run_id);
                }
            }
            request.page_token = answer.next_page_token;
        }
        Self { is_partial: !parents.is_empty() || !request.page_token.is_empty(), ..family }
    }
}

/// A text as a value in a filter.
pub(super) fn quoted(text: &str) -> String {
    quorus_engine::filter::quoted_unless(text, |letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
}
