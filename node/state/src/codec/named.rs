//! Messages with a format header.
//!
//! From format 2 on, a zero byte and the number of the format (a varint) precede the message. No
//! protobuf message begins with a zero byte, since no field has the number 0. So the first release,
//! which knows no formats, rejects such a message as malformed and stops. Without the header it
//! would silently drop the fields that it does not know.

use bytes::{Buf, Bytes};
use prost::{
    Message,
    encoding::{decode_varint, encode_varint, encoded_len_varint},
};
use quorus_proto::log;

use super::{CodecError, decode};
use crate::formats::Format;

/// First byte of the format header. No protobuf message begins with it.
const MARK: u8 = 0;

/// Encodes a record of a shard's log.
pub fn encode_record(record: &log::Record, format: Format) -> Bytes {
    encode_named(record, format)
}

/// Decodes a record of a shard's log.
pub fn decode_record(bytes: Bytes) -> Result<log::Record, CodecError> {
    decode_named("record", bytes)
}

/// Encodes a message with its format header. Messages in format 1 have no header.
pub(crate) fn encode_named(message: &impl Message, format: Format) -> Bytes {
    if format == Format::V1 {
        return message.encode_to_vec().into();
    }
    let number = u64::from(format.number());
    let mut bytes = Vec::with_capacity(1 + encoded_len_varint(number) + message.encoded_len());
    bytes.push(MARK);
    encode_varint(number, &mut bytes);
    #[expect(clippy::unwrap_used, reason = "a vector has room for everything")]
    message.encode(&mut bytes).unwrap();
    bytes.into()
}

/// Decodes a message with or without a format header. Fails if this version can't read the format.
pub fn decode_named<M: Message + Default>(what: &'static str, mut bytes: Bytes) -> Result<M, CodecError> {
    if bytes.first() == Some(&MARK) {
        bytes.advance(1);
        let number = decode_varint(&mut bytes).map_err(|source| CodecError::Malformed { what, source })?;
        let format = Format::from_number(u32::try_from(number).unwrap_or(u32::MAX));
        if format > Format::NEWEST {
            return Err(CodecError::NewerFormat { format });
        }
    }
    decode(what, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> log::Record {
        log::Record {
            term: 3,
            purges: vec![log::PurgeRun { run_uid: Bytes::from_static(&[7; 16]), expected_seq: 9, counted_bytes: None }],
            ..log::Record::default()
        }
    }

    #[test]
    fn a_record_names_its_format_unless_it_is_the_first() {
        let (first, second) = (encode_record(&record(), Format::V1), encode_record(&record(), Format::V2));
        assert_eq!(first, record().encode_to_vec());
        assert_eq!((&second[..2], &second[2..]), (&[0, 2][..], &*first));
        for bytes in [first, second] {
            assert_eq!(decode_record(bytes).unwrap(), record());
        }
    }

    #[test]
    fn a_program_that_knows_no_formats_refuses_it() {
        // The first release does not know the header, and decodes all bytes as a message.
        assert!(log::Record::decode(encode_record(&record(), Format::V2)).is_err());
        assert!(log::Record::decode(encode_record(&log::Record::default(), Format::V2)).is_err());
    }

    #[test]
    fn a_format_from_the_future_is_named() {
        let newer = Format::from_number(Format::NEWEST.number() + 1);
        let error = decode_record(Bytes::from(vec![0, u8::try_from(newer.number()).unwrap(), 8, 3])).unwrap_err();
        assert_eq!(error, CodecError::NewerFormat { format: newer });
        assert!(error.to_string().contains(&newer.to_string()), "{error}");
    }
}
