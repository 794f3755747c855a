//! How far each step of a run is undone. All views take this from here, so that they agree.

use std::collections::BTreeMap;

use quorus_proto::v1::{self, PlannedStep, StepState};
use quorus_views::states;

use super::{Subject, definition::Definition};
use crate::{
    graph::{Look, Rollback},
    visitor::Visitor,
};

/// The steps and items that a rollback has reached, by their paths.
#[derive(Debug, Default)]
pub(crate) struct Rollbacks(BTreeMap<String, Rollback>);

impl Rollbacks {
    /// `unlisted` has items, and steps in them, that the run may not list.
    pub(crate) fn new(run: &v1::Run, plan: &[PlannedStep], unlisted: &[StepState]) -> Self {
        Self(states::rollbacks(run, plan, unlisted))
    }

    pub(crate) async fn read(visitor: &Visitor, run: &v1::Run) -> Self {
        let subject = Subject { namespace: &run.namespace, run_id: &run.run_id, run_uid: run.run_uid.clone() };
        Self::new(run, &Definition::steps_for_states(visitor, &subject, run).await, &[])
    }

    pub(crate) fn of(&self, path: &str) -> Rollback {
        self.0.get(path).copied().unwrap_or_default()
    }

    pub(crate) fn look(&self, state: &StepState) -> Look {
        Look::of(state, self.of(&state.step))
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{CompensationState, StepStatus};

    use super::{
        super::testing::{partly_undone, step},
        *,
    };

    #[test]
    fn each_of_ten_thousand_items_has_its_own_rollback() {
        let (mut run, plan) = partly_undone();
        run.undone = (0..5_000).map(|position| format!("hosts[{position}].patch")).collect();
        let item = |position: usize| {
            let compensation = if position < 5_000 { CompensationState::Unspecified } else { CompensationState::Completed }.into();
            StepState { kind: "item".into(), compensation, ..step(&format!("hosts[{position}]"), StepStatus::Succeeded) }
        };
        let rollbacks = Rollbacks::new(&run, &plan, &(0..10_000).map(item).collect::<Vec<_>>());
        assert_eq!(["hosts[4999]", "hosts[5000]"].map(|path| rollbacks.of(path)), [Rollback::None, Rollback::Complete]);
    }
}
