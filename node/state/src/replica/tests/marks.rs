//! Tests that the state includes the highest backup mark of the records.

use quorus_proto::log::Record;

use super::shard::{Shard, entry};

fn record(mark: u64) -> Record {
    Record { term: 1, mark, ..Record::default() }
}

#[test]
fn the_state_includes_the_highest_mark() {
    let mut shard = Shard::new();
    let empty = shard.digest();
    shard.apply(&[entry(1, &record(0))]);
    assert_eq!((shard.store.mark().unwrap(), shard.digest()), (0, empty), "without a backup there is no row");
    shard.apply(&[entry(2, &record(7)), entry(3, &record(5))]);
    assert_eq!(shard.store.mark().unwrap(), 7);
    let mut reopened = Shard::on(shard.disk.clone());
    reopened.apply(&[entry(4, &record(6))]);
    assert_eq!(reopened.store.mark().unwrap(), 7);
    reopened.apply(&[entry(5, &record(8))]);
    assert_eq!(reopened.store.mark().unwrap(), 8);
}
