//! Random texts for inputs and outputs, like those of `quorus bench steady`: each one is new, and has 64 different characters.

use std::hash::{BuildHasher as _, RandomState};

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// A text that has this number of bytes as JSON, with its two quotation marks.
pub(crate) fn random(bytes: usize) -> String {
    text(bytes.saturating_sub(2))
}

/// Another text of the same size.
pub(crate) fn like(value: &str) -> String {
    text(value.len())
}

fn text(characters: usize) -> String {
    // Each `RandomState` has other keys, also in other processes.
    let state = RandomState::new();
    let bytes = (0..characters.div_ceil(8)).flat_map(|index| state.hash_one(index).to_le_bytes());
    bytes.take(characters).map(|byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()])).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_value_has_its_size_as_json() {
        for bytes in (2..40).chain([1_024]) {
            assert_eq!(serde_json::to_string(&like(&random(bytes))).unwrap().len(), bytes);
        }
    }

    #[test]
    fn values_use_the_whole_alphabet_and_repeat_nothing() {
        let value = random(16_386);
        let both = like(&value) + &value;
        assert_eq!(value.bytes().collect::<BTreeSet<_>>().len(), ALPHABET.len());
        assert_eq!(both.as_bytes().chunks(16).collect::<BTreeSet<_>>().len(), both.len() / 16);
    }
}
