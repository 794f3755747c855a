//! Random JSON values for inputs and outputs.
//!
//! Each one is new. Equal or regular values would be compressed, and would cost a node less than those of users.

use std::sync::{
    LazyLock,
    atomic::{AtomicU64, Ordering},
};

use quorus_bench_options::Shape;
use quorus_chaos_base::random::Rng;
use quorus_proto::v1::Payload;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// A member of the list in an object. Each `#` becomes a digit other than 0, and each `*` a character of the alphabet.
const ITEM: &[u8] = br##"{"id":######,"name":"********************","tags":["******","******"],"spec":{"size":####,"ready":true}}"##;
const BEFORE_ITEMS: &[u8] = br#"{"items":["#;
const AFTER_ITEMS: &[u8] = br#"],"note":""#;

/// A value with this number of bytes, at least 2. If they are too few for an object, it is a text.
pub(crate) fn random(shape: Shape, bytes: usize) -> Payload {
    static MADE: AtomicU64 = AtomicU64::new(0);
    // Clients and workers may be processes of their own.
    static PROCESS: LazyLock<u64> = LazyLock::new(|| std::process::id().into());
    let mut rng = Rng::for_purpose(*PROCESS << 40 | MADE.fetch_add(1, Ordering::Relaxed), "payload");
    let mut data = Vec::with_capacity(bytes + 8);
    let room = bytes.checked_sub(BEFORE_ITEMS.len() + AFTER_ITEMS.len() + 2).filter(|_| shape == Shape::Object);
    if let Some(room) = room {
        data.extend(BEFORE_ITEMS);
        for number in 0..room / (ITEM.len() + 1) {
            data.extend((number > 0).then_some(b','));
            data.extend(ITEM.iter().map(|byte| match byte {
                b'#' => b"123456789"[rng.index(9)],
                b'*' => ALPHABET[rng.index(ALPHABET.len())],
                other => *other,
            }));
        }
        data.extend(AFTER_ITEMS);
    } else {
        data.push(b'"');
    }
    let end: &[u8] = if room.is_some() { b"\"}" } else { b"\"" };
    let text_ends = bytes.saturating_sub(end.len()).max(data.len());
    let text_begins = data.len();
    while data.len() < text_ends {
        data.extend_from_slice(&rng.draw().to_le_bytes());
    }
    data.truncate(text_ends);
    for byte in &mut data[text_begins..] {
        *byte = ALPHABET[usize::from(*byte) % ALPHABET.len()];
    }
    data.extend(end);
    Payload { data: data.into(), encoding: "json".to_owned() }
}

/// Another value of the same shape and size.
pub(crate) fn like(value: &Payload) -> Payload {
    random(if value.data.starts_with(b"{") { Shape::Object } else { Shape::Text }, value.data.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_json_of_its_size_and_differs_from_the_next() {
        for (shape, bytes) in (2..400).chain([16_384]).flat_map(|bytes| [(Shape::Text, bytes), (Shape::Object, bytes)]) {
            let value = random(shape, bytes);
            let next = like(&value);
            let json: serde_json::Value = serde_json::from_slice(&next.data).unwrap();
            assert_eq!((value.data.len(), next.data.len()), (bytes, bytes));
            assert_eq!(json.is_object(), shape == Shape::Object && bytes >= 22, "{json}");
            assert!(bytes < 30 || value != next);
        }
    }
}
