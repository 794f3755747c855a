//! Finds out what people have done about the failed items of a run.
//!
//! The store knows only that an item is settled. Whether it was redriven or discarded is in the notes that these
//! requests add to the history. So the answer needs no other shard, and outlives the run of the redrive.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{EventKind, KindName, RunUid, StepId};
use quorus_node_state::store::{ShardStore, StoreError};
use quorus_proto::v1;

use super::redrive::redrive_id;

/// The history is read from its end, in parts of these numbers of events. Notes that are further back are not found.
const PARTS: [u64; 6] = [16, 128, 1024, 4096, 8192, 8192];
/// The most bytes of one read, and the largest number of reads.
const READ_BYTES: usize = 1024 * 1024;
const READS_MAX: usize = 32;

/// The note about a redrive. Stored histories have this text, so it must not change.
pub(super) fn redrive_note(item: &str, run_id: &str, reason: &str) -> String {
    format!("does {item} again in run {run_id}: {reason}")
}

/// The note about a discard. Stored histories have this text, so it must not change.
pub(super) fn discard_note(item: &str, reason: &str) -> String {
    format!("discarded the dead letter {item}: {reason}")
}

/// The item of a note, and the run if it is about a redrive.
fn subject(note: &str) -> Option<(&str, Option<&str>)> {
    let (what, _reason) = note.split_once(": ")?;
    let redrive = || what.strip_prefix("does ")?.split_once(" again in run ").map(|(item, run_id)| (item, Some(run_id)));
    what.strip_prefix("discarded the dead letter ").map(|item| (item, None)).or_else(redrive)
}

/// The note for a user's remark. It is quoted if a node of any version would take it for a redrive or a discard.
pub fn remark_note(text: &str) -> String {
    if subject(text).is_some() { format!("\"{text}\"") } else { text.to_owned() }
}

/// What the notes of a history say. They are added from the last one to the first one.
#[derive(Default)]
struct Notes {
    /// The id that the redrive of each item has. A note with another id is an old remark, or about another generation.
    run_ids: BTreeMap<String, String>,
    /// The items that have a redrive.
    redrives: BTreeSet<String>,
    /// For each item, true if its last note is about a discard.
    is_discarded: BTreeMap<String, bool>,
}

impl Notes {
    fn add(&mut self, note: &str) {
        let Some((item, run_id)) = subject(note) else { return };
        if run_id.is_none() || run_id == self.run_ids.get(item).map(String::as_str) {
            self.is_discarded.entry(item.to_owned()).or_insert(run_id.is_none());
            self.redrives.extend(run_id.map(|_| item.to_owned()));
        }
    }

    /// Reads back to the end of the run, after which items are redriven, and further until the settled items are explained.
    fn read(store: &ShardStore, uid: RunUid, settled: &BTreeSet<String>, run_ids: BTreeMap<String, String>) -> Result<Self, StoreError> {
        let mut notes = Self { run_ids, ..Self::default() };
        let Some(head) = store.run_head(uid)? else { return Ok(notes) };
        let (mut end, mut seeks_end, mut reads) = (head.seq + 1, head.status.is_final(), 0);
        for size in PARTS {
            if !seeks_end && settled.iter().all(|item| notes.is_discarded.contains_key(item)) {
                break;
            }
            let begin = end.saturating_sub(size).max(1);
            let (mut from, mut found) = (begin, Vec::new());
            while from < end && reads < READS_MAX {
                let events = store.history_within(uid, from, (end - from) as usize, READ_BYTES)?;
                (from, reads) = (events.last().map_or(end, |(sequence, _)| sequence + 1), reads + 1);
                for (_, event) in events {
                    match event.kind {
                        EventKind::RunAnnotated { text, .. } => found.push(text),
                        EventKind::RunEnded { .. } => seeks_end = false,
                        _ => {}
                    }
                }
            }
            found.iter().rev().for_each(|note| notes.add(note));
            end = begin;
        }
        Ok(notes)
    }

    /// A settled item whose note was not found gets a repair without any field.
    fn repair(&self, item: &str, is_settled: bool) -> Option<v1::ItemRepair> {
        let redrive = self.run_ids.get(item).filter(|_| self.redrives.contains(item)).cloned();
        let discarded = is_settled && self.is_discarded.get(item) == Some(&true);
        let redriven = is_settled && !discarded && redrive.is_some();
        (is_settled || redrive.is_some()).then(|| v1::ItemRepair { redrive_run_id: redrive.unwrap_or_default(), redriven, discarded })
    }
}

/// Sets `repair` of the failed items among these steps of a run.
///
/// # Errors
/// If the disk fails, or holds data that this version can't read.
pub fn add_item_repairs(store: &ShardStore, uid: RunUid, steps: &mut [v1::StepState]) -> Result<(), StoreError> {
    let items: Vec<_> = steps.iter_mut().filter(|step| step.kind == KindName::Item && step.status() == v1::StepStatus::Failed).collect();
    if items.is_empty() {
        return Ok(());
    }
    let mut settled = BTreeSet::new();
    for item in &items {
        if store.discarded_generation(uid, &StepId::from(item.step.as_str()))? == Some(item.generation) {
            settled.insert(item.step.clone());
        }
    }
    let run_ids = items.iter().map(|item| (item.step.clone(), redrive_id(uid, &StepId::from(item.step.as_str()), item.generation)));
    let notes = Notes::read(store, uid, &settled, run_ids.collect())?;
    for item in items {
        item.repair = notes.repair(&item.step, settled.contains(&item.step)).map(Box::new);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_note_says_how_an_item_was_settled() {
        let repair = |texts: &[&String], is_settled| {
            let mut notes = Notes { run_ids: BTreeMap::from([("a[1]".to_owned(), "r".to_owned())]), ..Notes::default() };
            texts.iter().rev().for_each(|text| notes.add(text));
            notes.repair("a[1]", is_settled).map(|repair| (repair.redrive_run_id, repair.redriven, repair.discarded))
        };
        let (redrive, discard) = (redrive_note("a[1]", "r", ""), discard_note("a[1]", "gone: for good"));
        assert_eq!(repair(&[&redrive], false), Some(("r".into(), false, false)));
        assert_eq!(repair(&[&discard, &redrive], true), Some(("r".into(), true, false)));
        assert_eq!(repair(&[&redrive, &discard], true), Some(("r".into(), false, true)));
        assert_eq!(repair(&[], true), Some((String::new(), false, false)));
        assert_eq!(repair(&[&redrive_note("a[1]", "of another generation", ""), &discard], false), None);
        // Remarks change nothing. The first one is as older versions stored it.
        for remark in [redrive_note("a[1]", "other", "by hand"), remark_note(&redrive)] {
            assert_eq!(repair(&[&discard, &remark], true), Some((String::new(), false, true)));
        }
        assert_eq!(repair(&[&redrive, &remark_note(&discard)], true), Some(("r".into(), true, false)));
        assert_eq!(remark_note("does it work: yes"), "does it work: yes");
    }
}
