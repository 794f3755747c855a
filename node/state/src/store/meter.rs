//! Meters: totals of this shard. They count what its attempts used of shared budgets, and how many of its runs were
//! good or bad for objectives. The total of a meter only rises.
//!
//! `[group]'U'[until][whose u8][name][key][unit]` -> total, 8 bytes. Written with the events that
//! the total follows from, deleted two days after `until`. In group 0 the same keys hold the totals of
//! all shards, see `system/flow/meters.rs`.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{Millis, Timestamp};
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyReader, KeyWriter},
    overlay::Overlay,
    reader::Reader,
};
use crate::{
    codec::CodecError,
    limits::{LimitRef, Meter, MeterOwner},
};

/// How long a meter is kept after its end, because a leader that was cut off reports its total
/// late.
const KEPT: Millis = Millis(2 * 24 * 60 * 60 * 1000);
/// Maximum number of expired meters that one change deletes. One change creates fewer, so expired
/// meters don't pile up.
const FORGOTTEN_AT_ONCE: usize = 4;
/// The same for a record that does nothing else.
const EXPIRED_AT_ONCE: usize = 1_000;

const OF_LIMIT: u8 = 0;
const OF_WORKFLOW: u8 = 1;
const OF_SLO: u8 = 2;

pub(crate) fn key(group: GroupId, meter: &Meter) -> Bytes {
    let (whose, name, key) = match &meter.owner {
        MeterOwner::Limit(LimitRef { limit, key }) => (OF_LIMIT, limit, key),
        MeterOwner::Workflow { namespace, workflow } => (OF_WORKFLOW, namespace, workflow),
        MeterOwner::Slo { namespace, slo } => (OF_SLO, namespace, slo),
    };
    KeyWriter::new(group, Family::Meter, 64).time(meter.until).byte(whose).text(name).text(key).last(meter.unit.as_bytes()).finish()
}

/// Returns the range of a limit's meters that end at `until`, for all values of the limit's key.
pub(crate) fn range_of_limit(group: GroupId, until: Timestamp, limit: &str) -> (Bytes, Bytes) {
    KeyWriter::new(group, Family::Meter, 32).time(until).byte(OF_LIMIT).text(limit).range()
}

pub(crate) fn parse(key: &[u8]) -> Result<Meter, StoreError> {
    let mut reader = KeyReader::new(key)?;
    let (until, whose, name, key) = (reader.time()?, reader.byte()?, reader.text()?, reader.text()?);
    let owner = match whose {
        OF_LIMIT => MeterOwner::Limit(LimitRef { limit: name, key }),
        OF_WORKFLOW => MeterOwner::Workflow { namespace: name, workflow: key },
        OF_SLO => MeterOwner::Slo { namespace: name, slo: key },
        other => return Err(CodecError::UnknownValue { what: "owner of a meter", value: other.into() }.into()),
    };
    Ok(Meter { until, owner, unit: reader.last_text()?.to_owned() })
}

/// Adds usage to the total of a meter. Does nothing if the meter has expired.
pub(crate) fn add(overlay: &mut Overlay<'_>, group: GroupId, time: Timestamp, meter: &Meter, amount: f64) -> Result<(), StoreError> {
    forget(overlay, group, time)?;
    if is_over(meter, time) {
        return Ok(());
    }
    let total = get(overlay, group, meter)? + amount;
    overlay.put(key(group, meter), Bytes::copy_from_slice(&total.to_be_bytes()));
    Ok(())
}

/// Returns the total of a meter in this shard; 0 if there is none.
pub(crate) fn get(reader: &(impl Reader + ?Sized), group: GroupId, meter: &Meter) -> Result<f64, StoreError> {
    reader.read(&key(group, meter))?.map_or(Ok(0.0), |bytes| decode(&bytes))
}

/// Returns all meters of the shard with their totals.
pub(crate) fn all(reader: &(impl Reader + ?Sized), group: GroupId) -> Result<Vec<(Meter, f64)>, StoreError> {
    let mut meters = Vec::new();
    reader.visit(&KeyWriter::new(group, Family::Meter, 0).range(), |key, value| {
        meters.push((parse(key)?, decode(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(meters)
}

/// Deletes a few expired meters.
pub(crate) fn forget(overlay: &mut Overlay<'_>, group: GroupId, time: Timestamp) -> Result<(), StoreError> {
    expired(&*overlay, group, time, FORGOTTEN_AT_ONCE)?.into_iter().for_each(|key| overlay.delete(key));
    Ok(())
}

/// Deletes many expired meters. Since format 6.
pub(crate) fn expire(overlay: &mut Overlay<'_>, group: GroupId, time: Timestamp) -> Result<(), StoreError> {
    expired(&*overlay, group, time, EXPIRED_AT_ONCE)?.into_iter().for_each(|key| overlay.delete(key));
    Ok(())
}

/// Returns the keys of at most `limit` expired meters, oldest first.
pub(crate) fn expired(reader: &(impl Reader + ?Sized), group: GroupId, time: Timestamp, limit: usize) -> Result<Vec<Bytes>, StoreError> {
    let mut keys = Vec::new();
    reader.visit(&KeyWriter::new(group, Family::Meter, 0).range(), |key, _| {
        if keys.len() == limit || !is_over(&parse(key)?, time) {
            return Ok(ControlFlow::Break(()));
        }
        keys.push(Bytes::copy_from_slice(key));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(keys)
}

/// Returns true if a meter has expired: its end is more than [`KEPT`] ago, and leaders no longer
/// report it.
pub(crate) fn is_over(meter: &Meter, time: Timestamp) -> bool {
    meter.until.plus(KEPT) <= time
}

fn decode(bytes: &[u8]) -> Result<f64, StoreError> {
    let length = CodecError::Length { what: "total of a meter", expected: 8, actual: bytes.len() };
    Ok(f64::from_be_bytes(bytes.try_into().map_err(|_| length)?))
}

#[cfg(test)]
mod tests {
    use quorus_raft::disk::MemoryDisk;

    use super::*;

    fn meter(until: i64, limit: &str) -> Meter {
        let owner = MeterOwner::Limit(LimitRef { limit: limit.into(), key: "eu".into() });
        Meter { until: Timestamp(until), owner, unit: "usd".into() }
    }

    #[test]
    fn a_meter_survives_its_key() {
        let workflow = MeterOwner::Workflow { namespace: "default".into(), workflow: "train".into() };
        let slo = MeterOwner::Slo { namespace: "default".into(), slo: "release-success".into() };
        for meter in [meter(5, "api"), Meter { owner: workflow, ..meter(7, "") }, Meter { owner: slo, ..meter(7, "") }] {
            assert_eq!(parse(&key(3, &meter)).unwrap(), meter);
        }
    }

    #[test]
    fn what_is_used_adds_up_and_is_forgotten_two_days_after_its_end() {
        let disk = MemoryDisk::new();
        let mut overlay = Overlay::new(&disk);
        let (one, other) = (meter(1_000, "api"), meter(2_000, "api"));
        for amount in [1.5, 2.0] {
            add(&mut overlay, 3, Timestamp(0), &one, amount).unwrap();
        }
        assert_eq!(get(&overlay, 3, &one).unwrap(), 3.5);
        add(&mut overlay, 3, Timestamp(1_000).plus(KEPT), &other, 1.0).unwrap();
        assert_eq!(all(&overlay, 3).unwrap(), [(other, 1.0)]);
        add(&mut overlay, 3, Timestamp(1_000).plus(KEPT), &one, 1.0).unwrap();
        assert_eq!(get(&overlay, 3, &one).unwrap(), 0.0, "too late");
    }
}
