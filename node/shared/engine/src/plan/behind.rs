//! Finds the approvals in the workflows that a step starts.
//!
//! A run does not know which approvals its child runs ask for. A person who skips a child run also
//! skips these approvals. So they are read from the definitions, whether the child run has asked
//! for them or not: a child run that was cancelled, refused or failed early has not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{ChildVersion, Plan, PlannedApproval, PlannedChild, PlannedKind, Role, StepId};

/// The approvals of each step that starts a workflow.
pub type ApprovalsBehind = BTreeMap<StepId, WorkflowApprovals>;

/// The approvals in a workflow, and in those that it starts.
#[derive(Clone, Debug, Default)]
pub struct WorkflowApprovals {
    /// The approvals that were found.
    pub approvals: Vec<PlannedApproval>,
    /// Name of a workflow whose definition is lost, if there is one. Nobody can tell which
    /// approvals it asked for.
    pub lost: Option<String>,
    /// True if a task of a worker has `on_crash: fail` there.
    pub fail_on_crash: bool,
}

/// The result of looking for a workflow's definition.
#[derive(Clone, Debug)]
pub enum FoundDefinition {
    /// The definition exists. This is its plan.
    Plan(Arc<Plan>),
    /// The definition was deleted or can't be read. It may have asked anybody for approval.
    Lost,
    /// The workflow never existed, so it can't be started and asks for no approval.
    Nothing,
}

impl PlannedChild {
    /// The version to start. `None` means the latest.
    pub(crate) fn version(&self, pinned: &BTreeMap<String, u64>) -> Option<u64> {
        match self.version {
            ChildVersion::Pinned => pinned.get(&self.name).copied(),
            ChildVersion::Latest => None,
            ChildVersion::Number(version) => Some(version),
        }
    }
}

/// The workflows that a step of this kind may start, each with its version.
fn started(kind: &PlannedKind, pinned: &BTreeMap<String, u64>) -> Vec<(String, Option<u64>)> {
    match kind {
        PlannedKind::Workflow(child) => vec![(child.name.clone(), child.version(pinned))],
        PlannedKind::Task(task) => task.children.iter().map(|name| (name.clone(), None)).collect(),
        _ => Vec::new(),
    }
}

/// The approvals behind each step of a plan, including those in further child workflows. `pinned`
/// has the versions that were fixed when the run was started. `find` looks up a version of a
/// workflow, or the latest one.
///
/// # Errors
/// Returns the errors of `find`.
pub fn approvals_behind<E>(
    plan: &Plan,
    pinned: &BTreeMap<String, u64>,
    mut find: impl FnMut(&str, Option<u64>) -> Result<FoundDefinition, E>,
) -> Result<ApprovalsBehind, E> {
    let mut behind = ApprovalsBehind::new();
    for step in &plan.steps {
        let mut next = started(&step.kind, pinned);
        if next.is_empty() {
            continue;
        }
        let (mut asked, mut seen) = (WorkflowApprovals::default(), BTreeSet::new());
        while let Some(workflow) = next.pop() {
            if seen.contains(&workflow) {
                continue;
            }
            let plan = match find(&workflow.0, workflow.1)? {
                FoundDefinition::Plan(plan) => plan,
                FoundDefinition::Lost => {
                    asked.lost = Some(workflow.0);
                    continue;
                }
                FoundDefinition::Nothing => continue,
            };
            seen.insert(workflow);
            asked.fail_on_crash |=
                plan.steps.iter().filter_map(|step| step.kind.task()).any(|task| task.fail_on_crash && task.builtin.is_none());
            // Approvals in `finally` and `on_attention` hold up nothing.
            for step in plan.steps.iter().filter(|step| step.role == Role::Body) {
                match &step.kind {
                    PlannedKind::Approval(approval) if !asked.approvals.contains(approval) => asked.approvals.push(approval.clone()),
                    kind => next.extend(started(kind, &BTreeMap::new())),
                }
            }
        }
        behind.insert(step.id.clone(), asked);
    }
    Ok(behind)
}
