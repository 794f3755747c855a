//! What became of items that failed for good. Their run keeps its result, so their status stays `failed`.

use std::collections::BTreeMap;

use quorus_engine::{KindName, StepId};
use quorus_proto::v1::{ItemRepair, Run, StepState, StepStatus};

/// Why a failed item no longer needs a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// Another run has executed it again, and has succeeded.
    Redriven,
    /// Somebody has given it up.
    Discarded,
    /// One of the two. The node did not find out which.
    Unknown,
}

impl Settled {
    /// `None` if the item is not settled. That includes one whose redrive has not succeeded yet.
    pub fn of(state: &StepState) -> Option<Self> {
        match state.repair.as_deref()? {
            ItemRepair { redriven: true, .. } => Some(Self::Redriven),
            ItemRepair { discarded: true, .. } => Some(Self::Discarded),
            repair => repair.redrive_run_id.is_empty().then_some(Self::Unknown),
        }
    }

    /// The word for people.
    pub fn word(self) -> &'static str {
        match self {
            Self::Redriven => "redriven",
            Self::Discarded => "discarded",
            Self::Unknown => "settled",
        }
    }
}

/// The failed items of a container, by what became of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Items {
    /// Those that are not known to be redriven or discarded.
    pub failed: u32,
    /// See [`Settled::Redriven`].
    pub redriven: u32,
    /// See [`Settled::Discarded`].
    pub discarded: u32,
}

impl Items {
    /// Counts the items of a step of this run.
    pub fn of(run: &Run, container: &StepState) -> Self {
        let Some(scope) = container.scope.as_ref().filter(|scope| scope.failed > 0) else { return Self::default() };
        let items = || run.steps.iter().filter(|item| item.kind == KindName::Item && item.parent == container.step);
        let count = |wanted| items().filter(|item| Settled::of(item) == Some(wanted)).count() as u32;
        let (redriven, discarded) = (count(Settled::Redriven), count(Settled::Discarded));
        Self { failed: scope.failed.saturating_sub(redriven + discarded), redriven, discarded }
    }

    /// The settled ones, such as `2 redriven, 1 discarded`. Empty if there are none.
    pub fn settled(self) -> String {
        let counts = [(self.redriven, Settled::Redriven), (self.discarded, Settled::Discarded)].into_iter().filter(|(count, _)| *count > 0);
        counts.map(|(count, settled)| format!("{count} {}", settled.word())).collect::<Vec<_>>().join(", ")
    }
}

/// Prepares a run for people. The failed steps in an item get the `repair` of that item, and a loop is marked as redriven
/// if all of its failed items are.
pub fn mark_repairs(run: &mut Run) {
    let repairs: BTreeMap<_, _> = run.steps.iter().filter_map(|item| Some((item.step.clone(), item.repair.clone()?))).collect();
    if repairs.is_empty() {
        return;
    }
    let repair = |step: &StepState| match step.status() {
        StepStatus::Failed => {
            std::iter::successors(Some(StepId::from(step.step.as_str())), StepId::within).find_map(|id| repairs.get(id.as_str()).cloned())
        }
        _ => {
            let items = Items::of(run, step);
            (items.redriven > 0 && items.failed + items.discarded == 0)
                .then(|| Box::new(ItemRepair { redriven: true, ..Default::default() }))
        }
    };
    let found: Vec<_> = run.steps.iter().map(repair).collect();
    run.steps.iter_mut().zip(found).for_each(|(step, repair)| step.repair = repair);
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::ScopeCounts;

    use super::{
        super::{Rollback, of_step},
        *,
    };

    #[test]
    fn the_steps_of_an_item_and_its_loop_share_its_repair() {
        let failed = |step: &str| StepState { step: step.into(), status: StepStatus::Failed.into(), ..StepState::default() };
        let marked = |second: ItemRepair| {
            let item = |step, repair| StepState { kind: "item".into(), parent: "a".into(), repair: Some(Box::new(repair)), ..failed(step) };
            let scope = Some(ScopeCounts { total: 9, failed: 2, ..ScopeCounts::default() });
            let of_loop = StepState { scope, status: StepStatus::Succeeded.into(), ..failed("a") };
            let first = item("a[1]", ItemRepair { redriven: true, ..ItemRepair::default() });
            let mut run = Run { steps: vec![of_loop, first, failed("a[1].b"), item("a[2]", second), failed("a[2].b")], ..Run::default() };
            mark_repairs(&mut run);
            let words: Vec<_> = run.steps[1..].iter().map(|step| of_step(step, Rollback::None)).collect();
            (Settled::of(&run.steps[0]), Items::of(&run, &run.steps[0]).settled(), words.join("; "))
        };
        let begun = ItemRepair { redrive_run_id: "redrive-1".into(), ..ItemRepair::default() };
        assert_eq!(marked(begun.clone()), (None, "1 redriven".into(), "redriven; redriven; failed; failed".into()));
        assert_eq!(marked(ItemRepair { discarded: true, ..begun.clone() }).2, "redriven; redriven; failed, discarded; failed, discarded");
        assert_eq!(marked(ItemRepair { redriven: true, ..begun }).0, Some(Settled::Redriven));
    }
}
