//! Journal: a worker appends what the calls of its function have returned.

use crate::{
    AttemptRef, EventKind, JOURNAL_BYTES_MAX, JOURNAL_ENTRIES_MAX, JournalEntry, JournalKind, JournalState, PUBLISHED_NAMES_MAX, Rejection,
    decide::Decider,
    run::{Instance, States},
};

/// The format of stored data that brought journals.
pub(super) const FORMAT: u32 = 5;

/// Entries that the journal has already are ignored, because a worker repeats an append until it is acknowledged.
pub(in crate::decide) fn append(
    decider: &mut Decider<'_, '_, '_>,
    attempt: &AttemptRef,
    offset: u32,
    entries: &[JournalEntry],
) -> Result<(), Rejection> {
    let (instance, state) = decider.live(attempt)?;
    let empty = JournalState::default();
    let journal = state.journal.as_deref().unwrap_or(&empty);
    let refused = |why: String| Err(Rejection::JournalRefused(why));
    if decider.context.format < FORMAT {
        return refused(format!("journals need format {FORMAT}; upgrade all nodes"));
    }
    let Some(known) = journal.length.checked_sub(offset) else {
        return refused(format!("the append begins after {offset} entries, but the journal has only {}", journal.length));
    };
    let new = entries.get(known as usize..).unwrap_or_default();
    if new.is_empty() {
        return Ok(());
    }
    if let Some(why) = lacks_room(journal, new) {
        return refused(why);
    }
    for entry in new {
        decider.journal(&instance, entry.clone());
    }
    Ok(())
}

/// Why the journal can't take these entries. `None` if it can.
pub(super) fn lacks_room(journal: &JournalState, new: &[JournalEntry]) -> Option<String> {
    const REMEDY: &str = "Record references in place of large values, or give parts of the work to child runs";
    if journal.length as usize + new.len() > JOURNAL_ENTRIES_MAX as usize {
        return Some(format!("a journal has at most {JOURNAL_ENTRIES_MAX} entries. {REMEDY}"));
    }
    if journal.bytes + new.iter().map(JournalEntry::bytes).sum::<u64>() > JOURNAL_BYTES_MAX {
        return Some(format!("a journal has at most {} MiB. {REMEDY}", JOURNAL_BYTES_MAX >> 20));
    }
    let published = new.iter().filter(|entry| entry.kind == JournalKind::Publish).map(|entry| &entry.name);
    let names: std::collections::BTreeSet<_> = published.filter(|name| !journal.published.contains_key(*name)).collect();
    (journal.published.len() + names.len() > PUBLISHED_NAMES_MAX)
        .then(|| format!("a function publishes at most {PUBLISHED_NAMES_MAX} names. Publish several values as one object"))
}

impl<'d> Decider<'_, 'd, '_> {
    pub(super) fn journal(&mut self, instance: &Instance<'d>, entry: JournalEntry) {
        let Some(state) = self.draft.current(instance) else { return };
        let (attempt, previous) = (state.attempt, state.journal.as_ref().map_or(0, |journal| journal.last));
        self.push(EventKind::StepJournaled { step: instance.id.clone(), attempt, previous, entry: Box::new(entry) });
    }
}
