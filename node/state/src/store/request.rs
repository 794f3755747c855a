//! Requests that started or changed runs. A repeated request is found here: it gets the same run as
//! answer and changes nothing.
//!
//! - `[group]'Q'[namespace 0][run id 0][request id]` -> `log.RequestEntry`.
//! - `[group]'q'[time][namespace 0][run id 0][request id]` -> nothing: an index by age.
//!
//! Each entry is kept for 7 days, even if its run is removed or its run id is used again. Later
//! requests then delete a few old entries at a time. The 7 days are counted by the times in the
//! events, not by a clock, so every replica deletes the same entries.
//!
//! The request id of a start is stored as the client sent it. The request id of a change is stored
//! with its method in front, see [`id_of_change`].

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Millis, RunUid, Timestamp};
use quorus_proto::log;
use quorus_raft::GroupId;

use super::{
    StoreError, id,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
};
use crate::codec;

/// How long a request is remembered. The API promises this time.
pub const REQUEST_KEPT: Millis = Millis(7 * 24 * 60 * 60 * 1000);

/// First character of the stored request ids of changes. A client may not begin the request id of a
/// start with it.
pub const CHANGE_MARK: char = '\u{1}';

/// Returns the request id of a change as it is stored. It contains the method, so a client may use
/// the same id for requests of different methods.
pub fn id_of_change(method: &str, request_id: &str) -> String {
    format!("{CHANGE_MARK}{method}{CHANGE_MARK}{request_id}")
}

/// The first 16 bytes of the SHA-256 of a request's content.
pub type RequestDigest = [u8; 16];

/// A stored request that started or changed a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// Uid of the run that the request started or changed.
    pub uid: RunUid,
    /// Time of the event that the request led to.
    pub time: Timestamp,
    /// Digest of a change's content. `None` for starts, whose content is in the run, and for
    /// changes that were stored in format 1.
    pub digest: Option<RequestDigest>,
}

pub(crate) fn key(group: GroupId, namespace: &str, run_id: &str, request_id: &str) -> Bytes {
    KeyWriter::new(group, Family::Request, namespace.len() + run_id.len() + request_id.len() + 2)
        .text(namespace)
        .text(run_id)
        .last(request_id.as_bytes())
        .finish()
}

pub(crate) fn age_key(group: GroupId, time: Timestamp, namespace: &str, run_id: &str, request_id: &str) -> Bytes {
    KeyWriter::new(group, Family::RequestAge, 8 + namespace.len() + run_id.len() + request_id.len() + 2)
        .time(time)
        .text(namespace)
        .text(run_id)
        .last(request_id.as_bytes())
        .finish()
}

/// Returns the range of the index by age from a time on, oldest first.
pub(crate) fn age_range(group: GroupId, from: Timestamp) -> (Bytes, Bytes) {
    let index = || KeyWriter::new(group, Family::RequestAge, 8);
    (index().time(from).finish(), index().range().1)
}

/// Returns the time in a key of the index by age, and the key of the request that it leads to.
pub(crate) fn parse_age_key(group: GroupId, age_key: &[u8]) -> Result<(Timestamp, Bytes), StoreError> {
    let mut reader = KeyReader::new(age_key)?;
    let time = reader.time()?;
    let namespace = reader.text()?;
    let run_id = reader.text()?;
    Ok((time, key(group, &namespace, &run_id, reader.last_text()?)))
}

pub(crate) fn encode(request: Request) -> Bytes {
    let digest = request.digest.map(|digest| Bytes::copy_from_slice(&digest)).unwrap_or_default();
    log::RequestEntry { run_uid: id::encode(request.uid), time_ms: request.time.0, digest }.encode_to_vec().into()
}

pub(crate) fn decode(bytes: Bytes) -> Result<Request, StoreError> {
    let proto: log::RequestEntry = codec::decode("request", bytes)?;
    Ok(Request {
        uid: id::decode(&proto.run_uid)?,
        time: Timestamp(proto.time_ms),
        digest: RequestDigest::try_from(&proto.digest[..]).ok(),
    })
}

pub(crate) fn get(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    namespace: &str,
    run_id: &str,
    request_id: &str,
) -> Result<Option<Request>, StoreError> {
    reader.read(&key(group, namespace, run_id, request_id))?.map(decode).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_key_leads_to_its_entry() {
        let age = age_key(3, Timestamp(-5), "team", "run", "req");
        assert_eq!(parse_age_key(3, &age).unwrap(), (Timestamp(-5), key(3, "team", "run", "req")));
    }

    #[test]
    fn older_requests_come_first() {
        assert!(age_key(3, Timestamp(1), "z", "z", "z") < age_key(3, Timestamp(2), "a", "a", "a"));
    }

    #[test]
    fn request_comes_back() {
        for digest in [None, Some([7; 16])] {
            let request = Request { uid: RunUid(77), time: Timestamp(5), digest };
            assert_eq!(decode(encode(request)).unwrap(), request);
        }
    }
}
