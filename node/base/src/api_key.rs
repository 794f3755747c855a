//! API keys: `quorus_ID_SECRET`, with 16 hexadecimal digits and 256 random bits. The cluster only has their SHA-256.
//! A slow hash would protect nothing more, because nobody can guess the bits.

use sha2::{Digest, Sha256};

/// How all keys begin, so that people and scanners recognise them.
pub const PREFIX: &str = "quorus_";
/// Number of hexadecimal digits in the id of an API key.
const ID_DIGITS: usize = 16;

/// The hash by which the cluster knows a key.
pub fn hash(key: &str) -> [u8; 32] {
    Sha256::digest(key.as_bytes()).into()
}

/// The id of a key; `None` if the text is no key.
pub fn id(key: &str) -> Option<&str> {
    let (id, secret) = key.strip_prefix(PREFIX)?.split_once('_')?;
    (is_id(id) && !secret.is_empty()).then_some(id)
}

/// True if a text can be the id of a key. It is safe as the name of a file.
pub fn is_id(text: &str) -> bool {
    text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
}

/// Makes a key from random bits. Returns its id, and the whole key.
pub fn new(id: [u8; 8], secret: [u8; 32]) -> (String, String) {
    let id = data_encoding::HEXLOWER.encode(&id);
    let key = format!("{PREFIX}{id}_{}", data_encoding::HEXLOWER.encode(&secret));
    (id, key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_its_id() {
        let (name, key) = new([0xab; 8], [7; 32]);
        assert_eq!((id(&key), name.as_str()), (Some("abababababababab"), "abababababababab"));
        for bad in ["quorus_", "quorus_ab_cd", "quorus_../../etc/passwd_x", "abababababababab_7", "quorus_abababababababab_"] {
            assert_eq!(id(bad), None, "{bad}");
        }
    }
}
