//! Finds out what people have done about the failed items of a run.
//!
//! The store knows only that an item is settled. Whether it was redriven or discarded is in the notes that these
//! requests add to the history. So the answer needs no other shard, and outlives the run of the redrive.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{EventKind, KindName, NoteKind, RunUid, StepId};
use quorus_node_state::store::{ShardStore, StoreError};
use quorus_proto::v1;

use super::redrive::redrive_id;

/// The history is read from its end, in parts of these numbers of events. Notes that are further back are not found.
const PARTS: [u64; 6] = [16, 128, 1024, 4096, 8192, 8192];
/// The most bytes of one read, and the largest number of reads.
const READ_BYTES: usize = 1024 * 1024;
const READS_MAX: usize = 32;

/// The note about a redrive. Before format 6 it is read again, so it must not change.
pub(super) fn redrive_note(item: &str, run_id: &str, reason: &str) -> String {
    format!("does {item} again in run {run_id}: {reason}")
}

/// The note about a discard. Before format 6 it is read again, so it must not change.
pub(super) fn discard_note(item: &str, reason: &str) -> String {
    format!("discarded the dead letter {item}: {reason}")
}

/// The kind of a note that was stored before format 6, which has only its text.
fn old_kind(text: &str) -> NoteKind {
    let what = text.split_once(": ").map_or("", |(what, _reason)| what);
    match what.strip_prefix("does ").and_then(|rest| rest.split_once(" again in run ")) {
        Some((item, run_id)) => NoteKind::Redrive(item.into(), run_id.to_owned()),
        None => what.strip_prefix("discarded the dead letter ").map_or(NoteKind::Remark, |item| NoteKind::Discard(item.into())),
    }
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
    fn add(&mut self, text: &str, kind: Option<NoteKind>) {
        match kind.unwrap_or_else(|| old_kind(text)) {
            NoteKind::Discard(item) => {
                self.is_discarded.entry(item.to_string()).or_insert(true);
            }
            NoteKind::Redrive(item, run_id) if self.run_ids.get(item.as_str()) == Some(&run_id) => {
                self.is_discarded.entry(item.to_string()).or_insert(false);
                self.redrives.insert(item.to_string());
            }
            NoteKind::Redrive(..) | NoteKind::Remark => {}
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
                        EventKind::RunAnnotated { text, kind, .. } => found.push((text, kind)),
                        EventKind::RunEnded { .. } => seeks_end = false,
                        _ => {}
                    }
                }
            }
            found.into_iter().rev().for_each(|(text, kind)| notes.add(&text, kind));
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
            texts.iter().rev().for_each(|text| notes.add(text, None));
            notes.repair("a[1]", is_settled).map(|repair| (repair.redrive_run_id, repair.redriven, repair.discarded))
        };
        let (redrive, discard) = (redrive_note("a[1]", "r", ""), discard_note("a[1]", "gone: for good"));
        assert_eq!(repair(&[&redrive], false), Some(("r".into(), false, false)));
        assert_eq!(repair(&[&discard, &redrive], true), Some(("r".into(), true, false)));
        assert_eq!(repair(&[&redrive, &discard], true), Some(("r".into(), false, true)));
        assert_eq!(repair(&[], true), Some((String::new(), false, false)));
        assert_eq!(repair(&[&redrive_note("a[1]", "of another generation", ""), &discard], false), None);
        assert_eq!(repair(&[&discard, &redrive_note("a[1]", "other", "a remark")], true), Some((String::new(), false, true)));
    }

    #[test]
    fn a_remark_changes_no_item_whatever_its_words() {
        let mut notes = Notes { run_ids: BTreeMap::from([("a[1]".to_owned(), "r".to_owned())]), ..Notes::default() };
        notes.add(&discard_note("a[1]", "by hand"), Some(NoteKind::Remark));
        notes.add("", Some(NoteKind::Redrive("a[1]".into(), "r".into())));
        assert_eq!(notes.repair("a[1]", true), Some(v1::ItemRepair { redrive_run_id: "r".into(), redriven: true, discarded: false }));
    }
}
