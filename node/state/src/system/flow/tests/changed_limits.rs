//! Tests of a concurrency limit that changes while runs of the earlier version are active.

use super::*;
use crate::system::ClusterInfo;

fn group() -> Group {
    let mut group = Group::new();
    group.apply_records(&[SystemCommand::RegisterCluster(ClusterInfo { format: Format::V4, ..ClusterInfo::default() })]);
    group
}

/// The request of a run that was started with this version of the workflow.
fn ask(uid: u128, (version, limit): (u64, u32), on_conflict: SlotConflict) -> FlowCommand {
    let begins = Some(Timestamp(i64::try_from(uid).unwrap()));
    FlowCommand::AcquireSlot { key: key("k"), limit, version, run: run(uid, 0), on_conflict, begins, change: false }
}

/// The limit of the key, and how many runs hold it.
fn in_use(group: &Group) -> (u32, u64) {
    let keys = group.store.slot_keys("default", "deploy", None, 1).unwrap();
    (keys[0].limit, keys[0].held)
}

#[test]
fn a_changed_limit_stays_when_runs_of_the_old_version_get_their_turn() {
    for (old, new) in [(1, 3), (3, 1)] {
        let mut group = group();
        for uid in 1..=8 {
            group.slot(ask(uid, (1, old), SlotConflict::Queue));
        }
        group.slot(ask(9, (2, new), SlotConflict::Queue));
        for uid in 1..=3 {
            group.slot(release(uid, 0));
            // A run asks again when it gets its turn.
            group.slot(ask(uid + 1, (1, old), SlotConflict::Queue));
        }
        assert_eq!(in_use(&group), (new, u64::from(new)));
        assert_eq!(group.store.slot_of(RunUid(8)).unwrap().unwrap().limit, new);
    }
}

#[test]
fn neither_a_late_start_nor_the_end_of_a_pause_brings_the_old_limit_back() {
    let mut group = group();
    group.slot(ask(1, (2, 1), SlotConflict::Queue));
    assert_eq!(group.slot(ask(2, (1, 3), SlotConflict::Queue)).status, SlotStatus::Waiting);
    group.apply_all(&[pause_workflow("deploy", true), pause_workflow("deploy", false)]);
    assert_eq!(in_use(&group), (1, 1));
}

#[test]
fn a_run_that_raises_the_limit_is_not_refused_while_there_is_room() {
    let mut group = group();
    for uid in 1..=2 {
        group.slot(ask(uid, (1, 1), SlotConflict::Queue));
    }
    assert_eq!(group.slot(ask(3, (2, 3), SlotConflict::Reject)).status, SlotStatus::Held);
    assert_eq!(in_use(&group), (3, 3));
}
