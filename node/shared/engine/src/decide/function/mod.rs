//! The decisions about a task that is a durable function. `docs/design/journal.md` has the contract with workers.

mod blocked;
mod children;
mod ending;
mod journal;
mod rounds;
mod suspend;
mod waits;

pub(super) use journal::append;
pub(super) use waits::poll;

use super::Decider;
use crate::{
    EventKind, FunctionChange, JournalState,
    run::{Instance, States},
};

impl<'d> Decider<'_, 'd, '_> {
    pub(super) fn journal_of(&self, instance: &Instance<'d>) -> Option<&JournalState> {
        self.draft.current(instance)?.journal.as_deref()
    }

    fn change_function(&mut self, instance: &Instance<'d>, change: FunctionChange) {
        self.push(EventKind::FunctionChanged { step: instance.id.clone(), change: Box::new(change) });
    }
}
