//! Converts engine values to stored bytes, and back.
//!
//! Engine types have no stored form of their own, so the engine stays pure and its types can
//! change. The stored form is `quorus.log.v1`, to which fields and messages are only added. Every
//! value can be encoded. Decoding fails with a [`CodecError`] if this version does not know a
//! value, because a newer version wrote it. A replica then stops: if it guessed instead, replicas
//! would differ.
//!
//! Invariants: decoding an encoded value gives the same value (property tests). Encodings never
//! change (golden bytes in `golden/`). The data of payloads is never copied: it remains a slice of
//! the bytes that it was decoded from.
//!
//! Read next: `store` for the keys of these values, `replica` for the code that writes them.

mod error;
mod event;
mod function;
mod head;
mod info;
mod journal;
mod lifecycle;
mod named;
mod outcome;
mod repairs;
mod status;
mod step;
mod usage;
mod value;

#[cfg(test)]
pub(crate) mod arbitrary;
#[cfg(test)]
pub(crate) mod golden;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
pub(crate) mod kinds;
#[cfg(test)]
pub(crate) mod released;

pub use error::CodecError;
pub(crate) use error::decode;
pub(crate) use event::decode_event_with;
pub use event::{VALUE_BYTES_MIN, decode_event, decode_event_of, encode_event, encode_event_of};
pub use head::{HeadNotes, decode_head, encode_head};
pub use info::{decode_info, encode_info_without_input, info_from_proto, info_to_proto};
pub(crate) use lifecycle::uid_from_proto;
pub use lifecycle::{decode_signal, encode_signal, uid_to_proto};
pub(crate) use named::encode_named;
pub use named::{decode_named, decode_record, encode_record};
pub use status::{
    outcome_kind_from_proto, run_status_from_proto, run_status_to_proto, skip_cause_from_proto, skip_cause_to_proto,
    step_status_from_proto, step_status_to_proto,
};
pub(crate) use step::encode_kept_step;
pub use step::{StepValues, decode_step, encode_step};
pub use value::{
    ValueAt, decode_payload, digest_from_proto, encode_payload, failure_from_proto, failure_to_proto, payload_from_proto, payload_to_proto,
    principal_from_proto, principal_to_proto, worker_from_proto, worker_to_proto,
};
