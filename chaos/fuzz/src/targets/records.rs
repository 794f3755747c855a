//! Stored bytes. They are read as each kind of record and row.
//!
//! Whatever can be read can be written again, and then reads back as the same. Otherwise replicas that have read it would
//! differ from those that get a snapshot.

use bytes::Bytes;
use quorus_node_state::{
    codec::{self, CodecError},
    formats::Format,
    limits::LimitSpec,
    system::{SystemAnswer, SystemCommand},
};

use crate::{Target, seeds};

pub(super) const TARGET: Target = Target { name: "records", check, seeds: seeds::golden, words };

fn words() -> Vec<String> {
    // The headers of formats, and a field with the length of a uid and of a digest.
    seeds::words("\0\x02 \0\x03 \0\x04 \x100123456789abcdef ␣0123456789abcdef0123456789abcdef")
}

fn check(input: &[u8]) -> bool {
    let input = &Bytes::copy_from_slice(input);
    [
        round_trip("record", input, codec::decode_record, |record| codec::encode_record(&record, Format::NEWEST)),
        round_trip("head", input, codec::decode_head, |(head, notes)| codec::encode_head(&head, notes)),
        round_trip("info", input, codec::decode_info, |info| codec::encode_info_without_input(&info)),
        round_trip("step", input, codec::decode_step, |(step, values)| codec::encode_step(step, values)),
        round_trip("signal", input, codec::decode_signal, |signal| codec::encode_signal(&signal)),
        round_trip("limit", input, LimitSpec::decode, |limit| limit.encode()),
        round_trip("event", input, codec::decode_event, |event| codec::encode_event(&event)),
        round_trip("command", input, SystemCommand::decode, |(time, command)| command.encode(time, Format::NEWEST)),
        round_trip("answer", input, SystemAnswer::decode, |answer| answer.encode()),
    ]
    .contains(&true)
}

/// True if the input can be read. Bytes are compared, because a value with NaN does not equal itself.
fn round_trip<T>(what: &str, input: &Bytes, decode: fn(Bytes) -> Result<T, CodecError>, encode: fn(T) -> Bytes) -> bool {
    let Ok(written) = decode(input.clone()).map(encode) else { return false };
    match decode(written.clone()) {
        Ok(read) => assert_eq!(encode(read), written, "{what}"),
        // A command that activates a newer format is written in that format, so that this version stops.
        Err(CodecError::NewerFormat { .. }) => {}
        Err(error) => panic!("the {what} that was written can't be read: {error}"),
    }
    true
}
