//! Refuses a request with too many steps before it is decoded. A step takes two bytes in a request, and more than a thousand in memory.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes, BytesMut};
use http_body::Frame;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorus_language::{
    WRITTEN_STEPS_MAX,
    render::POOL,
    scale::{self, OR_RAISE},
};
use tonic::{Status, body::Body};

use super::errors;

/// Maximum number of steps and definitions in a request.
const REQUEST_STEPS_MAX: usize = 200_000;
/// A flag and the length stand before each message of gRPC.
const HEAD_BYTES: usize = 5;

/// A body that fails in place of the last bytes of a message with too many steps. `message` is the full name of its type.
pub(crate) fn limited(message: String, body: Body) -> Body {
    Body::new(Limited { message, body, received: BytesMut::new() })
}

struct Limited {
    message: String,
    body: Body,
    /// The current message so far. The reader of the body limits its length.
    received: BytesMut,
}

impl http_body::Body for Limited {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            self.received.extend_from_slice(data);
        }
        while let Some(end) = self.received.get(1..HEAD_BYTES).map(|mut length| HEAD_BYTES + length.get_u32() as usize)
            && end <= self.received.len()
        {
            let whole = self.received.split_to(end);
            if end > 2 * WRITTEN_STEPS_MAX
                && let Err(what) = check(&self.message, &whole[HEAD_BYTES..])
            {
                return Poll::Ready(Some(Err(errors::invalid_field("request", what))));
            }
        }
        Poll::Ready(frame)
    }
}

fn check(message: &str, bytes: &[u8]) -> Result<(), String> {
    let mut open: Vec<_> = POOL.get_message_by_name(message).map(|descriptor| (descriptor, bytes)).into_iter().collect();
    let (mut count, mut of_definition) = (0, 0);
    let (count_max, written_max) = (scale::limit(REQUEST_STEPS_MAX), scale::limit(WRITTEN_STEPS_MAX));
    while let Some((descriptor, mut rest)) = open.pop() {
        if rest.is_empty() {
            continue;
        }
        let (number, content) = next_field(&mut rest).ok_or("is no valid message")?;
        let inner = descriptor.get_field(number).and_then(|field| field.kind().as_message().cloned());
        match inner.as_ref().map(|inner| inner.full_name()) {
            Some("quorus.v1.Step") => (count, of_definition) = (count + 1, of_definition + 1),
            Some("quorus.v1.AnyDefinition") => (count, of_definition) = (count + 1, 0),
            _ => {}
        }
        if of_definition > written_max {
            return Err(format!(
                "has a definition with more than {written_max} steps; for many items of one kind use `for_each`, {OR_RAISE}"
            ));
        }
        if count > count_max {
            return Err(format!("has more than {count_max} steps; apply the definitions in several sets, {OR_RAISE}"));
        }
        open.push((descriptor, rest));
        open.extend(inner.map(|inner| (inner, content)));
    }
    Ok(())
}

/// The number of a field, and its content if it has a length.
fn next_field<'b>(rest: &mut &'b [u8]) -> Option<(u32, &'b [u8])> {
    let (number, wire_type) = decode_key(rest).ok()?;
    let length = match wire_type {
        WireType::LengthDelimited => decode_varint(rest),
        _ => skip_field(wire_type, number, rest, DecodeContext::default()).map(|()| 0),
    };
    let length = usize::try_from(length.ok()?).ok()?;
    Some((number, rest.split_off(..length)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(number: u32, content: Vec<u8>) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::bytes::encode(number, &content, &mut bytes);
        bytes
    }

    async fn passes(spec: Vec<u8>) -> bool {
        let framed = [&[0][..], &u32::try_from(spec.len()).unwrap().to_be_bytes()[..], &spec[..]].concat();
        let parts: Vec<_> = framed.chunks(999).map(|part| Ok::<_, Status>(part.to_vec())).collect();
        let body = limited("quorus.v1.WorkflowSpec".to_owned(), Body::new(axum::body::Body::from_stream(futures::stream::iter(parts))));
        axum::body::to_bytes(axum::body::Body::new(body), usize::MAX).await.is_ok_and(|bytes| bytes == framed)
    }

    #[tokio::test]
    async fn steps_are_counted_at_any_depth_before_they_are_decoded() {
        let steps = |count| field(2, Vec::new()).repeat(count);
        assert!(passes(steps(WRITTEN_STEPS_MAX)).await);
        assert!(!passes([steps(1), field(24, field(2, steps(WRITTEN_STEPS_MAX)))].concat()).await);
    }
}
