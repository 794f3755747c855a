//! Remembers which runs can't begin because of something that can end without any message to their leader: the days
//! of a calendar, the spent budget of an objective, or a paused workflow whose runs are not all resumed at once.
//!
//! Only their workflows are remembered, so that this takes little memory and time for any number of runs.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use quorus_engine::RunInfo;
use quorus_node_state::{slo::is_change, store::StoreError};

/// The runs of a workflow that are held back together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeldRuns {
    pub(super) namespace: String,
    pub(super) workflow: String,
    /// True for the runs that are changes, false for the others.
    pub(super) are_changes: bool,
}

impl HeldRuns {
    /// The runs that are held back together with this one.
    pub(super) fn with(info: &RunInfo) -> Self {
        Self { namespace: info.namespace.clone(), workflow: info.workflow.clone(), are_changes: is_change(info) }
    }
}

/// The runs of a shard that are held back. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct HeldBack(Arc<Mutex<BTreeSet<HeldRuns>>>);

impl HeldBack {
    pub(super) fn add(&self, runs: HeldRuns) {
        self.0.lock().insert(runs);
    }

    /// Forgets the runs that are no longer held back. Returns true if there were any: then all runs of the shard have to be
    /// looked at again.
    pub(super) fn forget_released(&self, is_held: impl Fn(&HeldRuns) -> Result<bool, StoreError>) -> Result<bool, StoreError> {
        let known = self.0.lock().clone();
        let mut any = false;
        for runs in known {
            if !is_held(&runs)? {
                self.0.lock().remove(&runs);
                any = true;
            }
        }
        Ok(any)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_looked_at_again_once_when_nothing_holds_them_back_any_more() {
        let runs = |workflow: &str| HeldRuns { namespace: "default".into(), workflow: workflow.into(), are_changes: true };
        let held = HeldBack::default();
        for workflow in ["deploy", "migrate", "deploy"] {
            held.add(runs(workflow));
        }
        let released = |name: &'static str| held.forget_released(|runs| Ok(runs.workflow != name)).unwrap();
        assert!(!released("other"));
        assert!(released("deploy"));
        assert!(!released("deploy"), "it is forgotten");
        assert!(released("migrate"));
    }
}
