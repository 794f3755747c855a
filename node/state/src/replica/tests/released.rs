//! Tests that nothing is written that programs of earlier releases can't read, neither to the log nor
//! to the state, as long as they may still come back.

use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};
use quorus_raft::{StateMachine, disk::Batch};

use super::{
    shard::Shard,
    world::{World, ops},
};
use crate::{codec::released, formats::Format};

#[test]
fn what_format_1_writes_is_what_the_first_release_reads() {
    let mut runner = TestRunner::deterministic();
    // Repeat as often as the test in `coverage`, which needs 400 histories to see every kind of
    // event.
    for _ in 0..400 {
        let world = World::of_format(&ops(200).new_tree(&mut runner).unwrap().current(), Format::V1);
        world.entries.iter().for_each(|entry| released::reads_record(&entry.record));
        let mut batch = Batch::new();
        Shard::new().replica.apply(&world.entries, &mut batch).unwrap();
        released::reads_rows(&batch);
    }
}

#[test]
fn the_state_is_written_without_the_write_ahead_log_only_in_format_3() {
    for (format, is_unlogged) in [(Format::V1, false), (Format::V2, false), (Format::V3, true)] {
        assert_eq!(Shard::new().replica.in_format(move || format).is_unlogged(), is_unlogged, "{format}");
    }
}
