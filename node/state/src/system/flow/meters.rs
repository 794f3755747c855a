//! Meters in group 0: adds up what all shards have used of shared budgets. Every replica applies
//! these rules by itself, so they never change.
//!
//! A shard reports its own total, which only rises. So a repeated or late report changes nothing.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use prost::Message;
use quorus_engine::Timestamp;
use quorus_proto::log;

use crate::{
    codec,
    limits::{Meter, MeterOwner},
    store::{StoreError, meter, overlay::Overlay, reader::Reader},
    system::SYSTEM_GROUP,
};

/// Records the totals of a shard. Returns false if none of them has risen.
pub(super) fn report(overlay: &mut Overlay<'_>, time: Timestamp, shard: u32, totals: Vec<(Meter, f64)>) -> Result<bool, StoreError> {
    meter::forget(overlay, SYSTEM_GROUP, time)?;
    let mut changed = false;
    for (meter, total) in totals {
        let key = meter::key(SYSTEM_GROUP, &meter);
        let mut stored = overlay.get(&key)?.map(decode).transpose()?.unwrap_or_default();
        let known = stored.totals.entry(shard).or_default();
        if total > *known && !meter::is_over(&meter, time) {
            *known = total;
            overlay.put(key, stored.encode_to_vec().into());
            changed = true;
        }
    }
    Ok(changed)
}

/// What all shards together have used of a budget.
pub(in crate::system) fn used(reader: &(impl Reader + ?Sized), meter: &Meter) -> Result<f64, StoreError> {
    reader.read(&meter::key(SYSTEM_GROUP, meter))?.map_or(Ok(0.0), sum)
}

/// What all shards together have used of a limit's budget, by the values of the limit's key.
/// `until` is the end of the budget's period.
pub(in crate::system) fn of_limit(
    reader: &(impl Reader + ?Sized),
    until: Timestamp,
    limit: &str,
    unit: &str,
) -> Result<BTreeMap<String, f64>, StoreError> {
    let mut by_key = BTreeMap::new();
    reader.visit(&meter::range_of_limit(SYSTEM_GROUP, until, limit), |key, value| {
        let found = meter::parse(key)?;
        if let MeterOwner::Limit(of) = found.owner
            && found.unit == unit
        {
            by_key.insert(of.key, sum(Bytes::copy_from_slice(value))?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(by_key)
}

fn sum(bytes: Bytes) -> Result<f64, StoreError> {
    Ok(decode(bytes)?.totals.values().sum())
}

fn decode(bytes: Bytes) -> Result<log::StoredMeter, StoreError> {
    Ok(codec::decode("meter", bytes)?)
}
