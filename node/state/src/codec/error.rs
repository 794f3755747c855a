//! Errors of stored bytes that can't be decoded.

use crate::formats::Format;

/// Why stored bytes can't be decoded. This is never the answer to a client's request: a replica
/// that gets this error stops.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum CodecError {
    /// The bytes are damaged, or were never an encoded message.
    #[error("stored {what} is malformed")]
    Malformed {
        /// Name of the value that was decoded.
        what: &'static str,
        /// The error of the protobuf decoder.
        #[source]
        source: prost::DecodeError,
    },
    /// A `oneof` field has no member that this version knows.
    #[error("stored {what} is of a kind that this version does not know: written by a newer version")]
    UnknownKind {
        /// Name of the value that was decoded.
        what: &'static str,
    },
    /// An enum field has a number that this version does not know.
    #[error("stored {what} has the value {value}, which this version does not know: written by a newer version")]
    UnknownValue {
        /// Name of the value that was decoded.
        what: &'static str,
        /// The number that this version does not know.
        value: i32,
    },
    /// The message was written in a format that this version can't read.
    #[error("written in {format}, and this program (quorusd {version}) reads only {newest} and older ones", newest = Format::NEWEST, version = env!("CARGO_PKG_VERSION"))]
    NewerFormat {
        /// The format that the message belongs to.
        format: Format,
    },
    /// A field that every version writes is missing.
    #[error("stored {what} has no {field}")]
    Missing {
        /// Name of the value that was decoded.
        what: &'static str,
        /// Name of the missing field.
        field: &'static str,
    },
    /// A field of fixed length has another length.
    #[error("stored {what} has {actual} bytes instead of {expected}")]
    Length {
        /// Name of the value that was decoded.
        what: &'static str,
        /// The fixed length in bytes.
        expected: usize,
        /// The length that was found, in bytes.
        actual: usize,
    },
}

/// Decodes a message of the log or the state. Its byte fields remain slices of `bytes`.
pub(crate) fn decode<M: prost::Message + Default>(what: &'static str, bytes: bytes::Bytes) -> Result<M, CodecError> {
    M::decode(bytes).map_err(|source| CodecError::Malformed { what, source })
}
