//! Checks that records of format 1 give the rows that the first release wrote.
//!
//! One replica may have applied such a record with that release, and another one applies it today. If one of these
//! checks fails, they would differ: see [`crate::formats`] for how to tie a new field or row to its format.
//!
//! `golden/format_1.binpb` holds the descriptors of `quorus.log.v1` and its imports, as they were
//! released with format 1. It never changes.

use std::{path::PathBuf, sync::LazyLock};

use bytes::Bytes;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, ReflectMessage, Value};
use quorus_raft::disk::{Batch, Op, Table};

use crate::system::SYSTEM_GROUP;

static FORMAT_1: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/codec/golden/format_1.binpb");
    let bytes = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    DescriptorPool::decode(&*bytes).unwrap()
});

/// Bytes fields that hold encoded messages, with the type of these messages.
const ENCODED: [(&str, &str); 2] =
    [("quorus.log.v1.RunBatch.events", "quorus.log.v1.Event"), ("quorus.log.v1.HistoryChunk.events", "quorus.log.v1.Event")];

/// Returns the type of the message in a row of the state, by the family of its key; `None` if the
/// value is no message. The families are listed in [`crate::store`], in [`crate::system`] and in
/// its flow control.
fn row(group: &[u8], family: u8) -> Option<&'static str> {
    let of_system = group == SYSTEM_GROUP.to_be_bytes();
    Some(match family {
        // A shard stores the total of a meter as a plain number.
        b'U' if !of_system => return None,
        b'E' => "quorus.log.v1.Epoch",
        b'R' => "quorus.log.v1.RunInfo",
        b'h' => "quorus.log.v1.RunHead",
        b'P' => "quorus.v1.Payload",
        b'S' => "quorus.log.v1.StepState",
        b'H' => "quorus.log.v1.HistoryChunk",
        b'G' => "quorus.log.v1.SignalState",
        b'I' => "quorus.log.v1.RunListEntry",
        b'Q' => "quorus.log.v1.RequestEntry",
        b'U' => "quorus.log.v1.StoredMeter",
        b'C' => "quorus.log.v1.Cluster",
        b'L' => "quorus.log.v1.StoredWorkflow",
        b'W' => "quorus.log.v1.StoredWorkflowVersion",
        b'K' => "quorus.log.v1.StoredSchedule",
        b'Y' => "quorus.v1.Firing",
        b'j' => "quorus.log.v1.StoredTrigger",
        b'k' => "quorus.log.v1.StoredSlotKey",
        b'c' => "quorus.log.v1.StoredSlotClaim",
        b's' => "quorus.log.v1.StoredSecret",
        b'l' => "quorus.log.v1.StoredLimit",
        b'p' | b'w' | b'o' => "quorus.log.v1.StoredSwitch",
        b'N' | b'T' | b'O' | b'X' | b'A' | b'B' | b'b' | b'a' | b'J' | b'Z' | b'q' | b'D' | b'V' | b'e' | b'z' | b'f' => return None,
        other => panic!("format 1 has no rows of the family {:?}", char::from(other)),
    })
}

/// Panics if the first release can't read this record of group 0's log.
pub(crate) fn reads_system_record(record: &Bytes) {
    reads("quorus.log.v1.SystemRecord", record);
}

/// Panics if a batch has a row that the first release can't read.
pub(crate) fn reads_rows(batch: &Batch) {
    for op in batch.ops() {
        let Op::Put(Table::State, key, value) = op else { continue };
        if let Some(message) = row(&key[..4], key[4]) {
            reads(message, value);
        }
    }
}

fn reads(message: &str, bytes: &Bytes) {
    if let Some(unknown) = unknown_to_format_1(message, bytes) {
        panic!(
            "written while format 1 is active, but unknown to it: {unknown}. See node/state/src/formats for how it waits for its format"
        );
    }
}

/// Returns the first part of a message that the first release would drop or refuse.
fn unknown_to_format_1(message: &str, bytes: &Bytes) -> Option<String> {
    let Some(descriptor) = FORMAT_1.get_message_by_name(message) else { return Some(format!("message {message}")) };
    match DynamicMessage::decode(descriptor.clone(), bytes.clone()) {
        Ok(decoded) => in_message(&descriptor, &decoded),
        Err(error) => Some(format!("{message} that is malformed ({error})")),
    }
}

fn in_message(descriptor: &MessageDescriptor, message: &DynamicMessage) -> Option<String> {
    if let Some(field) = message.unknown_fields().next() {
        return Some(format!("field {} of {}", field.number(), descriptor.full_name()));
    }
    message.fields().find_map(|(field, value)| {
        let encoded = ENCODED.iter().find(|(name, _)| *name == field.full_name()).map(|(_, message)| *message);
        in_value(value, encoded).or_else(|| {
            let choice = field.kind().as_enum().cloned()?;
            let unknown = |value: &Value| value.as_enum_number().filter(|number| choice.get_value(*number).is_none());
            let number = value.as_list().and_then(|list| list.iter().find_map(unknown)).or_else(|| unknown(value))?;
            Some(format!("value {number} of {}", choice.full_name()))
        })
    })
}

fn in_value(value: &Value, encoded: Option<&str>) -> Option<String> {
    match value {
        Value::Message(message) => in_message(&message.descriptor(), message),
        Value::List(values) => values.iter().find_map(|value| in_value(value, encoded)),
        Value::Map(values) => values.values().find_map(|value| in_value(value, encoded)),
        Value::Bytes(bytes) => encoded.and_then(|message| unknown_to_format_1(message, bytes)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorus_proto::log;

    use super::*;

    #[test]
    fn what_format_1_does_not_know_is_named() {
        let cluster = |format| Bytes::from(log::Cluster { format, ..log::Cluster::default() }.encode_to_vec());
        assert_eq!(unknown_to_format_1("quorus.log.v1.Cluster", &cluster(0)), None);
        assert_eq!(unknown_to_format_1("quorus.log.v1.Cluster", &cluster(2)).unwrap(), "field 7 of quorus.log.v1.Cluster");
        let command = log::system_record::Command::ActivateFormat(log::ActivateFormat { format: 2 });
        let record = log::SystemRecord { time_ms: 1, command: Some(command), ..Default::default() }.encode_to_vec().into();
        assert_eq!(unknown_to_format_1("quorus.log.v1.SystemRecord", &record).unwrap(), "field 12 of quorus.log.v1.SystemRecord");
        // A record with an event of the unknown kind 99.
        let events = vec![Bytes::from_static(&[0x9a, 0x06, 0x00])];
        let batches = vec![log::RunBatch { events, ..log::RunBatch::default() }];
        let record = log::Record { batches, ..log::Record::default() }.encode_to_vec().into();
        assert_eq!(unknown_to_format_1("quorus.log.v1.Record", &record).unwrap(), "field 99 of quorus.log.v1.Event");
        let status = Bytes::from(log::StepState { status: 77, ..log::StepState::default() }.encode_to_vec());
        assert!(unknown_to_format_1("quorus.log.v1.StepState", &status).unwrap().starts_with("value 77 of"));
    }
}
