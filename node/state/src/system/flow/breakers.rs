//! Stores the breakers that are not closed, so that a new limit coordinator goes on with them. Every replica applies these
//! rules by itself, so they never change.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorus_engine::Timestamp;
use quorus_proto::log;

use super::switches;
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

fn of_limit(name: &str) -> KeyWriter {
    KeyWriter::new(SYSTEM_GROUP, Family::Breaker, 64).text(name)
}

/// Stores until when each breaker is open, and deletes those that have closed.
pub(super) fn store(overlay: &mut Overlay<'_>, breakers: Vec<(LimitRef, Option<Timestamp>)>) -> Result<(), StoreError> {
    for (limit, open_until) in breakers {
        let key = of_limit(&limit.limit).last(limit.key.as_bytes()).finish();
        if open_until.is_some() && switches::has_limit(overlay, &limit.limit)? {
            overlay.put(key, to_proto(&limit, open_until).encode_to_vec().into());
        } else {
            overlay.delete(key);
        }
    }
    Ok(())
}

/// Deletes the breakers of a limit.
pub(super) fn delete_all(overlay: &mut Overlay<'_>, name: &str) -> Result<(), StoreError> {
    let closed = read(&*overlay, of_limit(name))?.into_iter().map(|(limit, _)| (limit, None)).collect();
    store(overlay, closed)
}

/// All breakers that are not closed, and until when each is open.
pub(in crate::system) fn all(reader: &(impl Reader + ?Sized)) -> Result<Vec<(LimitRef, Timestamp)>, StoreError> {
    read(reader, KeyWriter::new(SYSTEM_GROUP, Family::Breaker, 0))
}

fn read(reader: &(impl Reader + ?Sized), prefix: KeyWriter) -> Result<Vec<(LimitRef, Timestamp)>, StoreError> {
    let mut breakers = Vec::new();
    reader.visit(&prefix.range(), |_, value| {
        let (limit, open_until) = from_proto(codec::decode("breaker", Bytes::copy_from_slice(value))?);
        breakers.extend(open_until.map(|time| (limit, time)));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(breakers)
}

pub(super) fn to_proto(limit: &LimitRef, open_until: Option<Timestamp>) -> log::StoredBreaker {
    log::StoredBreaker { limit: limit.limit.clone(), key: limit.key.clone(), open_until_ms: open_until.map(|time| time.0) }
}

pub(super) fn from_proto(breaker: log::StoredBreaker) -> (LimitRef, Option<Timestamp>) {
    (LimitRef { limit: breaker.limit, key: breaker.key }, breaker.open_until_ms.map(Timestamp))
}

#[cfg(test)]
mod tests {
    use quorus_engine::Principal;
    use quorus_raft::disk::MemoryDisk;

    use super::*;
    use crate::limits::LimitSpec;

    #[test]
    fn a_breaker_is_stored_until_it_closes_or_its_limit_is_deleted() {
        let disk = MemoryDisk::new();
        let mut overlay = Overlay::new(&disk);
        for name in ["api", "apis"] {
            let limit = LimitSpec { name: name.into(), ..LimitSpec::default() };
            switches::put_limit(&mut overlay, 1, Timestamp(0), limit, Principal::default()).unwrap();
        }
        let of = |limit: &str, key: &str| LimitRef { limit: limit.into(), key: key.into() };
        let open = [of("api", "eu"), of("api", "us"), of("apis", ""), of("gone", "")].map(|limit| (limit, Some(Timestamp(5))));
        store(&mut overlay, open.into()).unwrap();
        store(&mut overlay, vec![(of("api", "us"), None)]).unwrap();
        assert_eq!(all(&overlay).unwrap(), [(of("api", "eu"), Timestamp(5)), (of("apis", ""), Timestamp(5))]);
        delete_all(&mut overlay, "api").unwrap();
        assert_eq!(all(&overlay).unwrap(), [(of("apis", ""), Timestamp(5))]);
        assert_eq!(
            to_proto(&of("a", "b"), Some(Timestamp(5))).encode_to_vec(),
            b"\x0a\x01a\x12\x01b\x18\x05",
            "the stored bytes never change"
        );
    }
}
