//! Tests the record that deletes expired meters.

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_proto::log::Record;
use quorus_raft::disk::{Batch, Durability, Table};

use super::{
    fencing::epoch,
    shard::{GROUP, Shard, entry},
};
use crate::{
    limits::{LimitRef, Meter, MeterOwner},
    store::meter,
};

#[test]
fn a_record_deletes_only_the_expired_meters() {
    let (mut shard, mut batch, now) = (Shard::new(), Batch::new(), Timestamp(800_000_000));
    let owner = MeterOwner::Limit(LimitRef { limit: "api".into(), key: "eu".into() });
    let ending = |until: i64| Meter { until: Timestamp(until), owner: owner.clone(), unit: "usd".into() };
    for until in (1..20).chain([now.0]) {
        batch.put(Table::State, meter::key(GROUP, &ending(until)), Bytes::copy_from_slice(&1_f64.to_be_bytes()));
    }
    shard.disk.write(batch, Durability::Buffered).unwrap();
    assert!(shard.store.expired_meter(now).unwrap().is_some());
    shard.apply(&[entry(1, &epoch(1)), entry(2, &Record { term: 1, expire_meters_at_ms: now.0, ..Record::default() })]);
    assert_eq!(shard.store.meters().unwrap(), [(ending(now.0), 1.0)]);
    assert_eq!(shard.store.expired_meter(now).unwrap(), None);
}
