//! Tests that the indexes always equal what the heads and steps say.

use std::{collections::BTreeSet, ops::ControlFlow};

use bytes::Bytes;
use proptest::prelude::*;
use quorus_engine::{RunUid, StepId, StepStatus, Timestamp};
use quorus_raft::disk::{Batch, Durability, Table};

use super::{
    shard::{GROUP, Shard},
    world::{NAMESPACE, World, ops},
};
use crate::{
    codec,
    codec::HeadNotes,
    query::{Condition, RunFilter},
    store::{
        Coverage, PlaceEntry, RunPlace, Timer, head,
        index::{listed::ListIndex, open, search},
        key::{Family, KeyWriter},
        reader::Reader,
        row_of,
    },
};

/// The entries of the timer index, the outbox index, and the indexes of open and of awaiting steps.
#[derive(Debug, Default, PartialEq)]
struct Indexes {
    timers: BTreeSet<Timer>,
    open: BTreeSet<(RunUid, StepId)>,
    owed: BTreeSet<RunPlace>,
    awaiting: BTreeSet<RunPlace>,
    search: BTreeSet<Bytes>,
}

/// Computes the expected index entries from the whole state.
fn recomputed(shard: &Shard, world: &World) -> Indexes {
    let Indexes { mut timers, mut open, mut owed, mut awaiting, mut search } = Indexes::default();
    for uid in world.runs.keys().chain(&world.purged) {
        let Some(run) = shard.store.load_run(*uid).unwrap() else { continue };
        if head::get(&*shard.disk, GROUP, *uid).unwrap().unwrap().1.indexed {
            let row = row_of(&run.info, &run.head);
            let key = |(field, value)| ListIndex::Search(field, value).key(GROUP, NAMESPACE, row.started_at, *uid);
            search.extend(search::entries(&row, &row.search).map(key));
        } else {
            assert!(shard.store.search_coverage().unwrap() < Coverage::AllRuns);
            assert!(shard.store.unindexed_runs(None, usize::MAX).unwrap().runs.contains(uid));
        }
        timers.extend(run.head.timers().map(|(kind, due)| Timer { due, uid: *uid, kind, step: None }));
        for (id, state) in &run.steps {
            timers.extend(state.timers().map(|(kind, due)| Timer { due, uid: *uid, kind, step: Some(id.clone()) }));
            if open::is_open(state) {
                open.insert((*uid, id.clone()));
            }
            let place = RunPlace { uid: *uid, step: Some(id.clone()) };
            if state.owes().is_some() {
                owed.insert(place.clone());
            }
            if state.status == StepStatus::Awaiting {
                awaiting.insert(place);
            }
            assert!(!run.head.status.is_final() || !state.status.is_open(), "an ended run has no step that goes on");
        }
        if run.head.owes().next().is_some() {
            owed.insert(RunPlace { uid: *uid, step: None });
        }
        assert!(!run.head.status.is_final() || run.head.timers().next().is_none(), "an ended run has no timer");
    }
    Indexes { timers, open, owed, awaiting, search }
}

/// Reads the stored index entries in small pages.
fn stored(shard: &Shard) -> Indexes {
    let timers = shard.store.timers_after(None, Timestamp(i64::MAX), usize::MAX).unwrap().into_iter().map(|entry| entry.timer).collect();
    let mut indexes = Indexes { timers, ..Indexes::default() };
    let open = |step: crate::store::OpenStep| {
        assert!(open::is_open(&step.state));
        indexes.open.insert((step.uid, step.step));
        ControlFlow::Continue(())
    };
    shard.store.open_steps(open).unwrap();
    let mut open_in_pages: BTreeSet<(RunUid, StepId)> = BTreeSet::new();
    loop {
        let page = shard.store.open_steps_after(open_in_pages.last().map(|(uid, _)| *uid), 2, false).unwrap();
        let is_last = page.len() < 2;
        open_in_pages.extend(page.into_iter().map(|step| (step.uid, step.step)));
        if is_last {
            break;
        }
    }
    assert_eq!(open_in_pages, indexes.open);
    let pages = |page: &dyn Fn(Option<&RunPlace>) -> Vec<PlaceEntry>| {
        let mut places = BTreeSet::new();
        loop {
            let entries = page(places.last());
            assert!(entries.iter().all(|entry| places.last().is_none_or(|last| *last < entry.place)), "in order");
            if entries.is_empty() {
                return places;
            }
            places.extend(entries.into_iter().map(|entry| entry.place));
        }
    };
    indexes.owed = pages(&|after| shard.store.owed_after(after, 2).unwrap());
    let searched = |key: &[u8], _: &[u8]| {
        indexes.search.insert(Bytes::copy_from_slice(key));
        Ok(ControlFlow::Continue(()))
    };
    shard.store.disk().visit(&KeyWriter::new(GROUP, Family::Search, 0).range(), searched).unwrap();
    indexes.awaiting = pages(&|after| shard.store.awaiting_after(after, 2).unwrap());
    indexes
}

/// Copies a shard to the layout of an older version, which had an index entry for each open step.
fn with_an_entry_for_each_open_step(shard: &Shard) -> Shard {
    let mut batch = Batch::new();
    let open = |step: crate::store::OpenStep| {
        let (head, notes) = head::get(&*shard.disk, GROUP, step.uid).unwrap().unwrap();
        let notes = HeadNotes { steps_open: None, ..notes };
        batch.put(Table::State, head::key(GROUP, step.uid), codec::encode_head(&head, notes));
        batch.delete(Table::State, open::key(GROUP, step.uid));
        let entry = [open::key(GROUP, step.uid).as_ref(), step.step.as_str().as_bytes()].concat();
        batch.put(Table::State, entry, Bytes::new());
        ControlFlow::Continue(())
    };
    shard.store.open_steps(open).unwrap();
    shard.disk.write(batch, Durability::Buffered).unwrap();
    Shard::on(shard.disk.clone())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn indexes_equal_what_the_state_says_after_every_record(ops in ops(70)) {
        let world = World::of(&ops);
        let mut shard = Shard::new();
        for (position, entry) in world.entries.iter().enumerate() {
            shard.apply(std::slice::from_ref(entry));
            if position % 4 != 0 && position + 1 != world.entries.len() {
                continue;
            }
            prop_assert_eq!(stored(&shard), recomputed(&shard, &world));
        }
    }

    #[test]
    fn open_steps_of_an_older_version_are_found_and_counted(ops in ops(70), at: prop::sample::Index) {
        let world = World::of(&ops);
        let mut shard = Shard::new();
        let (before, after) = world.entries.split_at(at.index(world.entries.len() + 1));
        shard.apply(before);
        let mut shard = with_an_entry_for_each_open_step(&shard);
        prop_assert_eq!(stored(&shard), recomputed(&shard, &world));
        for entry in after {
            shard.apply(std::slice::from_ref(entry));
        }
        prop_assert_eq!(stored(&shard), recomputed(&shard, &world));
    }

    #[test]
    fn timers_come_in_pages_and_the_next_one_is_known(ops in ops(70), limit in 1usize..4) {
        let world = World::of(&ops);
        let mut shard = Shard::new();
        shard.apply(&world.entries);
        let all = shard.store.timers_after(None, Timestamp(i64::MAX), usize::MAX).unwrap();
        let mut paged = Vec::new();
        loop {
            let after = paged.last().map(|entry: &crate::store::TimerEntry| &entry.timer);
            let page = shard.store.timers_after(after, Timestamp(i64::MAX), limit).unwrap();
            prop_assert!(page.len() <= limit);
            if page.is_empty() {
                break;
            }
            paged.extend(page);
        }
        prop_assert_eq!(&paged, &all);
        for entry in &all {
            let info = shard.store.info_without_input(entry.timer.uid).unwrap().unwrap();
            let value = shard.disk.get(Table::State, &crate::store::index::timer::key(GROUP, &entry.timer)).unwrap().unwrap();
            prop_assert_eq!((&entry.namespace, !value.is_empty()), (&info.namespace, info.timers_have_namespace));
        }
        for (position, entry) in all.iter().enumerate() {
            let due = entry.timer.due;
            let until: Vec<_> = all.iter().filter(|other| other.timer.due <= due).cloned().collect();
            prop_assert_eq!(shard.store.timers_after(None, due, usize::MAX).unwrap(), until);
            let later = all[position..].iter().find(|other| other.timer.due > due).map(|other| other.timer.clone());
            prop_assert_eq!(&shard.store.next_timer_after(due, Timestamp(i64::MAX)).unwrap(), &later);
            if let Some(later) = later {
                prop_assert_eq!(shard.store.next_timer_after(due, Timestamp(later.due.0 - 1)).unwrap(), None);
                prop_assert_eq!(shard.store.next_timer_after(due, later.due).unwrap(), Some(later));
            }
            let run = &world.runs[&entry.timer.uid];
            prop_assert_eq!((entry.namespace.as_str(), &shard.store.run_id_of(&entry.timer).unwrap().unwrap()), (NAMESPACE, &run.info().run_id));
        }
    }

    #[test]
    fn the_list_shows_each_run_with_its_status(ops in ops(70), limit in 1usize..4) {
        let world = World::of(&ops);
        let mut shard = Shard::new();
        for chunk in world.entries.chunks(3) {
            shard.apply(chunk);
        }
        let mut statuses: Vec<_> = world.runs.values().map(|run| run.head().status).collect();
        statuses.sort();
        statuses.dedup();
        for status in statuses {
            let filter = RunFilter::all(NAMESPACE).and(Condition::Status { negated: false, any: [status].into() });
            let mut listed = BTreeSet::new();
            let mut after = None;
            loop {
                let page = shard.store.list_runs(&filter, after, limit).unwrap();
                for run in page.runs {
                    prop_assert_eq!(shard.store.run_head(run.cursor.uid).unwrap().map(|head| head.status), Some(status));
                    listed.insert(run.cursor.uid);
                }
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            let expected: BTreeSet<_> =
                world.runs.iter().filter(|(_, run)| run.head().seq > 0 && run.head().status == status).map(|(uid, _)| *uid).collect();
            prop_assert_eq!(listed, expected);
        }
    }
}
