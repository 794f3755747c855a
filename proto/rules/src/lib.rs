//! The rules that nodes and clients must apply alike. It is pure and small, so that a client needs no engine for them.
//!
//! - `placement`: which id and which shard a run gets.
//! - `payload`: which values can be stored.
//! - `duration`: how durations are written.
//! - `filter`: how texts are written in a filter of runs.
//! - `pause`: how long to wait before the next try.
//! - `words`: how messages cut texts and count things.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod duration;
pub mod filter;
mod pause;
mod payload;
mod placement;
mod words;

pub use duration::{DurationError, parse_duration};
pub use pause::{Backoff, doubling_pause};
pub use payload::{PAYLOAD_BYTES_MAX, PayloadFault, check_payload, is_json, wide_integers_as_texts};
pub use placement::{RunHash, derived_run_id};
pub use words::{cut, plural, violation};

/// Begin of the text that stands for an encrypted value. After it come the id of the key, a colon,
/// the encrypted data and `}}`.
pub const ENCRYPTED_MARKER: &str = "{{quorus.encrypted:";

/// Maximum length of the name of a unit of usage.
const UNIT_CHARS_MAX: usize = 200;

/// True if this is a valid name of a unit.
pub fn is_unit(name: &str) -> bool {
    !name.is_empty() && name.len() <= UNIT_CHARS_MAX && name.chars().all(|character| character.is_ascii_graphic())
}

/// Longest id or name, in characters.
pub const NAME_CHARS_MAX: usize = 200;

/// True if the text can be the name of a run, a queue or a namespace.
pub fn is_name(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | ':');
    !text.is_empty() && text.len() <= NAME_CHARS_MAX && text.chars().all(allowed)
}
