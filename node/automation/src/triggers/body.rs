//! Reads the bodies of POST requests, and limits how much memory they take together.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderMap, StatusCode, header},
};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use quorus_node_base::net::compression::{self, NotUnpacked};
use quorus_node_request::wire::errors::reason;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout_at},
};

use super::answer::HookError;

/// Longest body, in bytes. This is enough for a notification of Alertmanager with some thousand
/// alerts.
const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Each permit is for this many bytes of a body.
const PART_BYTES: usize = 1024 * 1024;
/// How long a sender may take for the bytes of one permit.
const PART_WITHIN: Duration = Duration::from_secs(10);

/// Reads a body. `held` is the permit for its first bytes. More permits are added to it as the body
/// grows.
pub(crate) async fn read<'r>(
    headers: &HeaderMap,
    body: Body,
    room: &'r Semaphore,
    held: &mut SemaphorePermit<'r>,
) -> Result<Bytes, HookError> {
    let too_large = || {
        let message = format!("the body is larger than {BODY_BYTES_MAX} bytes");
        HookError::new(StatusCode::PAYLOAD_TOO_LARGE, reason::PAYLOAD_TOO_LARGE, message)
    };
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()).and_then(|text| text.parse::<usize>().ok());
    if announced.is_some_and(|length| length > BODY_BYTES_MAX) {
        return Err(too_large());
    }
    let mut chunks = body.into_data_stream();
    let mut bytes = BytesMut::new();
    let mut until = Instant::now() + PART_WITHIN;
    loop {
        // The event may be valid, so the answer asks the sender to repeat it.
        let late = |_| HookError::new(StatusCode::SERVICE_UNAVAILABLE, reason::INVALID_EVENT, "the body did not come in time");
        let Some(chunk) = timeout_at(until, chunks.next()).await.map_err(late)? else { return Ok(bytes.freeze()) };
        let broken = |error| HookError::new(StatusCode::BAD_REQUEST, reason::INVALID_EVENT, format!("the body can't be read: {error}"));
        bytes.extend_from_slice(&chunk.map_err(broken)?);
        if bytes.len() > BODY_BYTES_MAX {
            return Err(too_large());
        }
        while bytes.len() > held.num_permits() * PART_BYTES {
            held.merge(room.try_acquire().map_err(|_| HookError::busy())?);
            until = Instant::now() + PART_WITHIN;
        }
    }
}

/// Unpacks a body that is compressed. `held` gets the permits for the additional bytes.
pub(crate) fn unpack<'r>(
    headers: &HeaderMap,
    body: Bytes,
    room: &'r Semaphore,
    held: &mut SemaphorePermit<'r>,
) -> Result<Bytes, HookError> {
    let unpacked = compression::unpack(headers, body, BODY_BYTES_MAX).map_err(|why| match why {
        NotUnpacked::TooLarge(_) => HookError::new(StatusCode::PAYLOAD_TOO_LARGE, reason::PAYLOAD_TOO_LARGE, format!("the body {why}")),
        _ => HookError::invalid(format!("the body {why}")),
    })?;
    while unpacked.len() > held.num_permits() * PART_BYTES {
        held.merge(room.try_acquire().map_err(|_| HookError::busy())?);
    }
    Ok(unpacked)
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, io::Read};

    use flate2::{Compression, read::GzEncoder};
    use futures::stream;

    use super::*;

    /// Reads a body with this many parts, and without a `Content-Length`.
    async fn read_parts(parts: usize, room: &Semaphore) -> Result<(usize, usize), (u16, String)> {
        let mut held = room.try_acquire().unwrap();
        let body = Body::from_stream(stream::iter((0..parts).map(|_| Ok::<_, Infallible>(Bytes::from_static(&[b'x'; PART_BYTES])))));
        let read = read(&HeaderMap::new(), body, room, &mut held).await;
        read.map(|bytes| (bytes.len(), held.num_permits())).map_err(|error| (error.status.as_u16(), error.reason))
    }

    #[tokio::test]
    async fn a_body_takes_room_as_it_grows() {
        let room = Semaphore::new(8);
        assert_eq!(read_parts(0, &room).await, Ok((0, 1)));
        assert_eq!(read_parts(8, &room).await, Ok((8 * PART_BYTES, 8)));
        assert_eq!(read_parts(9, &room).await, Err((413, "PAYLOAD_TOO_LARGE".to_owned())));
        let _others = room.try_acquire_many(6).unwrap();
        assert_eq!(read_parts(2, &room).await, Ok((2 * PART_BYTES, 2)));
        assert_eq!(read_parts(3, &room).await, Err((503, "OVERLOADED".to_owned())));
        assert_eq!(room.available_permits(), 2);
    }

    #[test]
    fn a_compressed_body_counts_with_its_unpacked_size() {
        let mut part = Vec::new();
        GzEncoder::new(&vec![b'x'; PART_BYTES][..], Compression::fast()).read_to_end(&mut part).unwrap();
        let room = Semaphore::new(8);
        let unpacked = |coding: &str, parts: usize| {
            let headers = HeaderMap::from_iter([(header::CONTENT_ENCODING, coding.parse().unwrap())]);
            let mut held = room.try_acquire().unwrap();
            let unpacked = unpack(&headers, part.repeat(parts).into(), &room, &mut held);
            unpacked.map(|bytes| (bytes.len(), held.num_permits())).map_err(|error| error.status.as_u16())
        };
        assert_eq!([unpacked("gzip", 2), unpacked("gzip", 9), unpacked("br", 1)], [Ok((2 * PART_BYTES, 2)), Err(413), Err(422)]);
    }

    #[tokio::test]
    async fn a_body_that_is_announced_as_too_large_is_not_read() {
        let room = Semaphore::new(1);
        let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, (BODY_BYTES_MAX + 1).into())]);
        let never = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
        let error = read(&headers, never, &room, &mut room.try_acquire().unwrap()).await.unwrap_err();
        assert_eq!(error.status, StatusCode::PAYLOAD_TOO_LARGE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_that_is_too_slow_should_come_back() {
        let room = Semaphore::new(1);
        let never = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
        let error = read(&HeaderMap::new(), never, &room, &mut room.try_acquire().unwrap()).await.unwrap_err();
        assert_eq!(error.status, StatusCode::SERVICE_UNAVAILABLE);
    }
}
