//! Counts the bytes that the entries of a run hold, and decides which steps wait because of them.
//!
//! A leader has the whole run in memory, and a termination ends all open entries in one decision. Each value has a limit,
//! and so has each loop, but their product has none. So further steps wait while the open ones are large or many.
//!
//! Invariant: a step waits only for entries that can end without it. It waits for tasks and child runs, or, if it is an item,
//! for the other items of its loop.

use std::ops::Bound;

use super::{EntryKey, Instance, States, entry_at, index::Index};
use crate::{Payload, PlannedKind, StepState};

/// While the open tasks and child runs of a run have this many bytes of inputs and checkpoints, further ones wait.
pub const OPEN_BYTES_MAX: usize = 32 * 1024 * 1024;
/// While a run has this many open entries, each loop executes one item at a time.
pub const OPEN_ENTRIES_MAX: usize = 32_000;

/// What an entry counts for without its values, so that many small ones are bounded, too.
const ENTRY_BYTES: usize = 256;

/// What some entries hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sizes {
    /// Number of the open entries.
    open: usize,
    /// Bytes of open tasks and child runs.
    working: usize,
    /// Bytes of the lists of open loops.
    lists: usize,
    /// Bytes of all entries and their values, those of ended entries and of unread signals included.
    pub(crate) kept: usize,
}

fn bytes(payload: Option<&Payload>) -> usize {
    payload.map_or(0, |payload| payload.data.len())
}

/// The bytes of an entry that count against [`OPEN_BYTES_MAX`].
pub fn open_bytes(state: &StepState) -> usize {
    if state.status.is_open() && state.scope.is_none() { bytes(state.input.as_ref()) + bytes(state.checkpoint.as_ref()) } else { 0 }
}

impl Sizes {
    pub(crate) fn of(state: &StepState) -> Self {
        let is_open = state.status.is_open();
        let details = state.failure.as_ref().and_then(|failure| failure.details.as_ref());
        let for_child = state.suspension().and_then(|wait| wait.child_input.as_ref());
        let values = [state.input.as_ref(), state.checkpoint.as_ref(), state.output.as_ref(), details, for_child];
        let of_function = state.journal.as_ref().map_or(0, |journal| {
            let children = journal.children.iter().map(|child| ENTRY_BYTES + bytes(child.entry.value.as_ref())).sum::<usize>();
            children + bytes(journal.input.as_ref()) + bytes(journal.closing.as_ref().and_then(|end| end.output.as_ref()))
        });
        Self {
            open: usize::from(is_open),
            working: open_bytes(state),
            lists: if is_open && state.scope.is_some() { bytes(state.input.as_ref()) } else { 0 },
            kept: ENTRY_BYTES + of_function + values.into_iter().map(bytes).sum::<usize>(),
        }
    }

    /// Replaces the part of one entry.
    pub(crate) fn replace(&mut self, before: Self, after: Self) {
        let replace = |sum: &mut usize, before: usize, after: usize| *sum = (*sum + after).saturating_sub(before);
        replace(&mut self.open, before.open, after.open);
        replace(&mut self.working, before.working, after.working);
        replace(&mut self.lists, before.lists, after.lists);
        replace(&mut self.kept, before.kept, after.kept);
    }

    pub(crate) fn of_signal(payload: Option<&Payload>) -> Self {
        Self { kept: bytes(payload), ..Self::default() }
    }

    /// True if some steps may have to wait.
    pub(crate) fn is_full(&self) -> bool {
        self.working >= OPEN_BYTES_MAX || self.lists >= OPEN_BYTES_MAX || self.open >= OPEN_ENTRIES_MAX
    }
}

impl Index<'_> {
    /// The first ready entry that need not wait for room, and that `may_begin`.
    pub(crate) fn first_with_room(&self, states: &impl States, may_begin: impl Fn(&Instance<'_>) -> bool) -> Option<EntryKey> {
        let plan = states.plan();
        let mut ready = self.ready.from(Bound::Unbounded).map(|(place, ())| place);
        let found = ready.find(|place| {
            let instance = entry_at(plan, &place.0, place.1).and_then(|id| Instance::of(plan, &id));
            instance.is_none_or(|instance| may_begin(&instance) && !self.lacks_room(states, &instance))
        });
        found.cloned()
    }

    fn lacks_room(&self, states: &impl States, instance: &Instance<'_>) -> bool {
        if !self.sizes.is_full() || !instance.goes_forward() {
            return false;
        }
        let is_working_full = self.sizes.working >= OPEN_BYTES_MAX;
        if instance.item.is_some() {
            return is_working_full || self.tallies.get(&instance.scope).is_some_and(|tally| tally.open > 0);
        }
        // The steps that a guard watches may have begun.
        let around = instance.step.parent.map(|parent| &states.plan().steps[parent].kind);
        let is_guard = matches!(around, Some(PlannedKind::Group(group)) if group.guard.is_some_and(|guard| states.plan().steps[guard].id == instance.step.id));
        is_working_full && !is_guard && matches!(instance.step.kind, PlannedKind::Task(_) | PlannedKind::Workflow(_))
    }
}
