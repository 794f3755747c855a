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

/// The format of stored data that brought journals.
const FORMAT_OF_JOURNALS: u32 = 5;

impl<'d> Decider<'_, 'd, '_> {
    /// True if the format has blocked functions, several waits, rounds and the entries that end no call.
    pub(super) fn has_newer_functions(&self) -> bool {
        self.context.format >= 6
    }

    pub(super) fn journal_of(&self, instance: &Instance<'d>) -> Option<&JournalState> {
        self.draft.current(instance)?.journal.as_deref()
    }

    fn change_function(&mut self, instance: &Instance<'d>, change: FunctionChange) {
        self.push(EventKind::FunctionChanged { step: instance.id.clone(), change: Box::new(change) });
    }
}
