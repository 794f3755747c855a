//! Stores when the buckets of rates are full again, so that a new limit coordinator knows which tokens are left. A bucket
//! without a row is full. Every replica applies these rules by itself, so they never change.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorus_engine::Timestamp;
use quorus_proto::log;

use super::FlowState;
use crate::{
    codec,
    limits::LimitRef,
    store::{
        StoreError,
        key::{Family, KeyWriter},
        overlay::Overlay,
        reader::Reader,
    },
    system::SYSTEM_GROUP,
};

/// Stores the later one of each bucket's new and stored time. So a repeated or late command frees no tokens. Deletes the
/// bucket if that time has passed.
pub(super) fn reserve(overlay: &mut Overlay<'_>, now: Timestamp, buckets: Vec<(LimitRef, Timestamp)>) -> Result<(), StoreError> {
    for (limit, full_at) in buckets {
        let key = KeyWriter::new(SYSTEM_GROUP, Family::RateBucket, 64).text(&limit.limit).last(limit.key.as_bytes()).finish();
        let stored = overlay.get(&key)?.map(decode).transpose()?;
        let full_at = stored.map_or(full_at, |(_, stored)| stored.max(full_at));
        if full_at <= now {
            overlay.delete(key);
        } else {
            overlay.put(key, to_proto(&limit, full_at).encode_to_vec().into());
        }
    }
    Ok(())
}

/// Records that all buckets of all limits are empty now. For the activation of format 4: tokens were used before without
/// a record.
pub(in crate::system) fn empty_all(overlay: &mut Overlay<'_>, now: Timestamp) -> Result<(), StoreError> {
    let limits = FlowState::read(&*overlay)?.limits;
    let empty = limits.iter().filter_map(|(name, stored)| Some((LimitRef::all_keys_of(name), now.plus(stored.limit.rate?.time_to_fill()))));
    reserve(overlay, now, empty.collect())
}

/// All stored buckets, and when each is full again.
pub(in crate::system) fn all(reader: &(impl Reader + ?Sized)) -> Result<Vec<(LimitRef, Timestamp)>, StoreError> {
    let mut buckets = Vec::new();
    reader.visit(&KeyWriter::new(SYSTEM_GROUP, Family::RateBucket, 0).range(), |_, value| {
        buckets.push(decode(Bytes::copy_from_slice(value))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(buckets)
}

pub(super) fn to_proto(limit: &LimitRef, full_at: Timestamp) -> log::RateBucket {
    log::RateBucket { limit: limit.limit.clone(), key: limit.key.clone(), full_at_ms: full_at.0 }
}

pub(super) fn from_proto(bucket: log::RateBucket) -> (LimitRef, Timestamp) {
    (LimitRef { limit: bucket.limit, key: bucket.key }, Timestamp(bucket.full_at_ms))
}

fn decode(bytes: Bytes) -> Result<(LimitRef, Timestamp), StoreError> {
    Ok(from_proto(codec::decode("bucket of a rate", bytes)?))
}

#[cfg(test)]
mod tests {
    use quorus_engine::{Millis, Principal};
    use quorus_raft::disk::MemoryDisk;

    use super::*;
    use crate::{
        limits::{LimitSpec, RateSpec},
        system::flow::switches,
    };

    #[test]
    fn a_bucket_keeps_its_latest_time_and_is_deleted_once_that_has_passed() {
        let disk = MemoryDisk::new();
        let mut overlay = Overlay::new(&disk);
        let limit = LimitRef { limit: "api".into(), key: "eu".into() };
        for (now, full_at, stored) in [(0, 50, Some(50)), (10, 30, Some(50)), (49, 49, Some(50)), (50, 50, None)] {
            reserve(&mut overlay, Timestamp(now), vec![(limit.clone(), Timestamp(full_at))]).unwrap();
            assert_eq!(all(&overlay).unwrap(), Vec::from_iter(stored.map(|time| (limit.clone(), Timestamp(time)))), "at {now}");
        }
    }

    #[test]
    fn rates_from_before_the_format_begin_empty() {
        let disk = MemoryDisk::new();
        let mut overlay = Overlay::new(&disk);
        let rate = Some(RateSpec { count: 3, per: Millis(3_000), burst: 2 });
        for (name, rate) in [("api", rate), ("other", None)] {
            let limit = LimitSpec { name: name.into(), rate, ..LimitSpec::default() };
            switches::put_limit(&mut overlay, 1, Timestamp(0), limit, Principal::default()).unwrap();
        }
        empty_all(&mut overlay, Timestamp(5)).unwrap();
        assert_eq!(all(&overlay).unwrap(), [(LimitRef::all_keys_of("api"), Timestamp(2_005))]);
    }
}
