//! Encodes events. The leader encodes an event once; every replica stores the same bytes.

mod from_proto;
mod policy;
mod to_proto;

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Event, Timestamp};
use quorus_proto::log::{self, event::Kind, outcome};

use super::{CodecError, decode};

/// An input or output with this many bytes or more is a value of its decision. For a smaller one, a row of its own would
/// cost more than the copies.
pub const VALUE_BYTES_MIN: usize = 512;

/// The number of a decision's last values among which equal data is searched. A few are enough, because an output and the
/// inputs that repeat it follow each other.
const VALUES_COMPARED: usize = 4;

/// Encodes an event with all its data.
pub fn encode_event(event: &Event) -> Bytes {
    to_message(event).encode_to_vec().into()
}

/// Encodes an event of a decision in format 5. A large input or output is added to `values`, unless it is there already.
pub fn encode_event_of(event: &Event, values: &mut Vec<Bytes>) -> Bytes {
    let mut message = to_message(event);
    if let Some(payload) = message.kind.as_mut().and_then(input_or_output).filter(|payload| payload.data.len() >= VALUE_BYTES_MIN) {
        let data = std::mem::take(&mut payload.data);
        let known = (0..values.len()).rev().take(VALUES_COMPARED).find(|index| values[*index] == data);
        let index = known.unwrap_or_else(|| {
            values.push(data);
            values.len() - 1
        });
        message.value = u32::try_from(index + 1).unwrap_or(u32::MAX);
    }
    message.encode_to_vec().into()
}

fn to_message(event: &Event) -> log::Event {
    log::Event { time_ms: event.time.0, kind: Some(to_proto::kind(&event.kind)), value: 0 }
}

/// Decodes an event that has all its data. Fails if this version does not know its kind.
pub fn decode_event(bytes: Bytes) -> Result<Event, CodecError> {
    decode_event_of(bytes, &[])
}

/// Decodes an event of a decision with these values.
pub fn decode_event_of(bytes: Bytes, values: &[Bytes]) -> Result<Event, CodecError> {
    decode_event_with(bytes, |number| {
        values.get(number as usize - 1).cloned().ok_or(CodecError::Missing { what: "decision", field: "value" })
    })
}

/// Decodes an event. `value` returns a value of the event's decision, by its number from 1.
pub(crate) fn decode_event_with<E: From<CodecError>>(bytes: Bytes, value: impl FnOnce(u32) -> Result<Bytes, E>) -> Result<Event, E> {
    let proto: log::Event = decode("event", bytes)?;
    let mut kind = proto.kind.ok_or(CodecError::UnknownKind { what: "event" })?;
    if proto.value > 0 {
        input_or_output(&mut kind).ok_or(CodecError::Missing { what: "event", field: "input or output" })?.data = value(proto.value)?;
    }
    Ok(Event { time: Timestamp(proto.time_ms), kind: from_proto::kind(kind)? })
}

/// The payload that `Event.value` is about. This is part of the format: no kind may change it.
fn input_or_output(kind: &mut Kind) -> Option<&mut log::Payload> {
    match kind {
        Kind::RunStarted(event) => event.run.as_mut()?.input.as_mut(),
        Kind::StepQueued(log::StepQueued { input, .. })
        | Kind::StepLeased(log::StepLeased { input, .. })
        | Kind::ScopeStarted(log::ScopeStarted { input, .. })
        | Kind::ChildRequested(log::ChildRequested { input, .. }) => input.as_mut(),
        Kind::AttemptEnded(event) => match event.outcome.as_mut()?.kind.as_mut()? {
            outcome::Kind::Succeeded(succeeded) => succeeded.output.as_mut(),
            _ => None,
        },
        Kind::StepEnded(log::StepEnded { output, .. }) | Kind::RunEnded(log::RunEnded { output, .. }) => output.as_mut(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorus_engine::{EventKind, Outcome, Payload};

    use super::*;
    use crate::codec::arbitrary;

    proptest! {
        #[test]
        fn every_event_survives_the_log(event in arbitrary::event()) {
            prop_assert_eq!(decode_event(encode_event(&event)).unwrap(), event);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_event(bytes.into());
        }
    }

    #[test]
    fn an_output_that_the_next_step_gets_is_one_value() {
        let payload = |byte: u8, bytes: usize| Some(Payload { data: vec![byte; bytes].into(), encoding: "raw".into() });
        let queued = |input| EventKind::StepQueued {
            step: "b".into(),
            route: None,
            input,
            queue: "q".into(),
            priority: 3,
            schedule_deadline: None,
            step_deadline: None,
        };
        let outcome = Outcome::Succeeded(payload(1, VALUE_BYTES_MIN));
        let ended = EventKind::AttemptEnded { step: "a".into(), attempt: 1, outcome, retry_at: None, in_doubt: false };
        let kinds = [ended, queued(payload(2, VALUE_BYTES_MIN)), queued(payload(1, VALUE_BYTES_MIN)), queued(payload(3, 9)), queued(None)];
        let (events, mut values) = (kinds.map(|kind| Event { time: Timestamp(1), kind }), Vec::new());
        let encoded = events.each_ref().map(|event| encode_event_of(event, &mut values));
        assert_eq!(values, [vec![1; VALUE_BYTES_MIN], vec![2; VALUE_BYTES_MIN]]);
        assert!(encoded.iter().all(|event| event.len() < 50));
        crate::codec::golden::check("event_with_value_v5", &encoded[1]);
        assert_eq!(decode_event(encoded[0].clone()), Err(CodecError::Missing { what: "decision", field: "value" }));
        assert_eq!(encoded.map(|event| decode_event_of(event, &values).unwrap()), events);
    }

    #[test]
    fn an_event_kind_from_the_future_is_an_error() {
        // The second field has number 99 and is empty: a kind of event that this version does not
        // know.
        let bytes = Bytes::from_static(&[0x08, 0x01, 0x9a, 0x06, 0x00]);
        let error = decode_event(bytes).unwrap_err();
        assert_eq!(error, CodecError::UnknownKind { what: "event" });
        assert!(error.to_string().contains("newer version"));
    }

    #[test]
    fn payloads_stay_slices_of_the_record() {
        let event = Event {
            time: Timestamp(1),
            kind: EventKind::StepCheckpointed {
                step: "a".into(),
                attempt: 1,
                checkpoint: Payload { data: vec![7; 4096].into(), encoding: String::new() },
            },
        };
        let bytes = encode_event(&event);
        let range = bytes.as_ptr_range();
        let EventKind::StepCheckpointed { checkpoint, .. } = decode_event(bytes.clone()).unwrap().kind else { panic!("another kind") };
        assert!(range.contains(&checkpoint.data.as_ptr()));
    }
}
