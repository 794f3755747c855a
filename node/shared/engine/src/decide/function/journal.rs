//! Journal: a worker appends what the calls of its function have returned.

use crate::{
    AttemptRef, EventKind, JOURNAL_BYTES_MAX, JOURNAL_ENTRIES_MAX, JournalEntry, JournalKind, JournalState, OPEN_WAITS_MAX,
    PUBLISHED_NAMES_MAX, Rejection,
    decide::Decider,
    run::{Instance, States},
};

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
    let Some(known) = journal.length.checked_sub(offset) else {
        return refused(format!("the append begins after {offset} entries, but the journal has only {}", journal.length));
    };
    if known > 0 && journal.polled > 0 && entries.len() + journal.polled as usize > known as usize {
        return refused("the append would replace the answer to a poll".to_owned());
    }
    let new = entries.get(known as usize..).unwrap_or_default();
    if new.is_empty() {
        return Ok(());
    }
    if let Some(why) = lacks_room(journal, new).or_else(|| new.iter().find_map(|entry| decider.objection_to_entry(&instance, entry))) {
        return refused(why);
    }
    for entry in new {
        // A worker adds a duration to this time, and the leader's clock judges the sum.
        let started_at = if entry.kind == JournalKind::Begin { Some(decider.context.now) } else { entry.started_at };
        decider.journal(&instance, JournalEntry { started_at, ..entry.clone() });
        if entry.kind == JournalKind::Cancel {
            decider.cancel_begun_child(&instance, entry.begin);
        }
    }
    if decider.start_children(&instance) {
        decider.settle();
    }
    Ok(())
}

/// Why the journal can't take these entries. `None` if it can.
pub(super) fn lacks_room(journal: &JournalState, new: &[JournalEntry]) -> Option<String> {
    const REMEDY: &str = "Record references in place of large values, give parts of the work to child runs, or continue with a new input";
    if journal.length as usize + new.len() > JOURNAL_ENTRIES_MAX as usize {
        return Some(format!("a journal has at most {JOURNAL_ENTRIES_MAX} entries. {REMEDY}"));
    }
    if journal.bytes + new.iter().map(JournalEntry::bytes).sum::<u64>() > JOURNAL_BYTES_MAX {
        return Some(format!("a journal has at most {} MiB. {REMEDY}", JOURNAL_BYTES_MAX >> 20));
    }
    let children = journal.children.iter().filter(|child| child.entry.begin > 0).count();
    if children + new.iter().filter(|entry| !entry.child.is_empty()).count() > OPEN_WAITS_MAX {
        return Some(format!("a function has at most {OPEN_WAITS_MAX} child runs at a time. Wait for some before you start more"));
    }
    let published = new.iter().filter(|entry| entry.kind == JournalKind::Publish).map(|entry| &entry.name);
    let names: std::collections::BTreeSet<_> = published.filter(|name| !journal.published.contains_key(*name)).collect();
    (journal.published.len() + names.len() > PUBLISHED_NAMES_MAX)
        .then(|| format!("a function publishes at most {PUBLISHED_NAMES_MAX} names. Publish several values as one object"))
}

impl<'d> Decider<'_, 'd, '_> {
    fn objection_to_entry(&self, instance: &Instance<'d>, entry: &JournalEntry) -> Option<String> {
        // A refusal would lose the results of the steps that run meanwhile. So the child of a repairable function waits.
        self.objection_to_child(instance, &entry.child, None, false).filter(|_| !entry.repairable)
    }

    /// Appends an entry that only nodes write.
    pub(in crate::decide) fn mark_journal(&mut self, instance: &Instance<'d>, kind: JournalKind) {
        let now = Some(self.context.now);
        self.journal(instance, JournalEntry { kind, started_at: now, ended_at: now, ..JournalEntry::default() });
    }

    pub(super) fn journal(&mut self, instance: &Instance<'d>, entry: JournalEntry) {
        let Some(state) = self.draft.current(instance) else { return };
        let (attempt, previous) = (state.attempt, state.journal.as_ref().map_or(0, |journal| journal.last));
        self.push(EventKind::StepJournaled { step: instance.id.clone(), attempt, previous, entry: Box::new(entry) });
    }
}
